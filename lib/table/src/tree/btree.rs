//! A copy-on-write B+tree from bytes to bytes. It is not generic, so that it is compiled once for all kinds of records.
//!
//! No node is empty, and all leaves are at one depth. Where leaves end depends on the history and differs between replicas, so
//! nothing but the layout of a checkpoint may depend on it.

use super::page::{Page, Record, record_bytes};
use smallvec::SmallVec;
use std::ops::Bound;
use std::sync::Arc;

/// Only a leaf with a single record is larger. A change moves, or copies, up to this many bytes.
const LEAF_BYTES_MAX: usize = 2048;
pub(super) const CHILDREN_MAX: usize = 64;
/// Each [`super::PackedTree`] checks its type of key against this at compile time.
pub(super) const KEY_BYTES_MAX: usize = 768;
/// A leaf is halved until its parts fit, and only one part of each halving can be too large.
const SIBLINGS_MAX: usize = LEAF_BYTES_MAX.ilog2() as usize;

const _: () = assert!((CHILDREN_MAX + SIBLINGS_MAX) * KEY_BYTES_MAX <= 1 << 16, "an overfull branch fits a page");

#[derive(Clone, Default)]
pub(super) struct ByteTree {
    pub(super) root: Option<Node>,
    pub(super) count: usize,
    /// Of all records, as leaves store them.
    pub(super) bytes: usize,
}

#[derive(Clone)]
pub(super) enum Node {
    Leaf(Page),
    Branch(Arc<Branch>),
}

#[derive(Clone)]
pub(super) struct Branch {
    /// Separator `i` is above all keys of child `i`, and not above any key of child `i + 1`.
    pub(super) separators: Page,
    pub(super) children: Vec<Node>,
}

/// New right neighbors of a node that was split, each behind its separator.
type Siblings = Vec<(Vec<u8>, Node)>;

/// The leaf in which a key belongs, and the ways to its neighbors.
struct Position<'a> {
    leaf: &'a Page,
    /// The subtree that ends with the previous leaf.
    previous: Option<&'a Node>,
    /// A key that belongs in the next leaf.
    next: Option<&'a [u8]>,
}

impl ByteTree {
    pub(super) fn len(&self) -> usize {
        self.count
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn get(&self, key: &[u8]) -> Option<&[u8]> {
        let leaf = self.locate(key)?.leaf;
        Some(leaf.record(leaf.search(key).ok()?).1)
    }

    /// The record with the largest key that is not above `key`.
    pub(super) fn at_or_before(&self, key: &[u8]) -> Option<Record<'_>> {
        let Position { leaf, previous, .. } = self.locate(key)?;
        leaf.rank(key).checked_sub(1).map(|index| leaf.record(index)).or_else(|| previous.map(Node::last))
    }

    pub(super) fn range(&self, from: Bound<&[u8]>, to: Bound<&[u8]>) -> Cursor<'_> {
        Cursor { end: to.map(SmallVec::from_slice), ..self.seek(from) }
    }

    pub(super) fn iter(&self) -> Cursor<'_> {
        self.seek(Bound::Unbounded)
    }

    fn seek(&self, from: Bound<&[u8]>) -> Cursor<'_> {
        let key = if let Bound::Included(key) | Bound::Excluded(key) = from { key } else { &[] };
        let position = self.locate(key);
        let index = position.as_ref().map_or(0, |position| match position.leaf.search(key) {
            Ok(index) if matches!(from, Bound::Excluded(_)) => index + 1,
            Ok(index) | Err(index) => index,
        });
        Cursor { tree: self, position, index, end: Bound::Unbounded }
    }

    fn locate(&self, key: &[u8]) -> Option<Position<'_>> {
        let (mut node, mut previous, mut next) = (self.root.as_ref()?, None, None);
        loop {
            let Branch { separators, children } = match node {
                Node::Leaf(leaf) => return Some(Position { leaf, previous, next }),
                Node::Branch(branch) => &**branch,
            };
            let index = separators.rank(key);
            if index > 0 {
                previous = Some(&children[index - 1]);
            }
            if index < separators.len() {
                next = Some(separators.key(index));
            }
            node = &children[index];
        }
    }

    /// `replaced` is shown the former value, if there was one.
    pub(super) fn insert(&mut self, key: &[u8], value: &[u8], replaced: &mut dyn FnMut(&[u8])) {
        assert!(key.len() <= KEY_BYTES_MAX, "a key of {} bytes", key.len());
        self.count += 1;
        self.bytes += record_bytes((key, value));
        let root = self.root.get_or_insert_with(|| Node::Leaf(Page::of(&[])));
        let siblings = root.insert((key, value), &mut |former| {
            self.count -= 1;
            self.bytes -= record_bytes((key, former));
            replaced(former);
        });
        if !siblings.is_empty() {
            let mut branch = Branch { separators: Page::of(&[]), children: vec![root.clone()] };
            branch.adopt(0, siblings);
            *root = Node::Branch(Arc::new(branch));
        }
    }

    /// Copies the shared branches above the key's place even if the key is absent.
    pub(super) fn remove(&mut self, key: &[u8]) {
        let Some(bytes) = self.root.as_mut().and_then(|root| root.remove(key)) else { return };
        self.count -= 1;
        self.bytes -= bytes;
        self.root.take_if(|root| root.fill().0 == 0);
        while let Some(Node::Branch(branch)) = &self.root
            && let [only] = &branch.children[..]
        {
            self.root = Some(only.clone());
        }
    }
}

impl PartialEq for ByteTree {
    fn eq(&self, other: &Self) -> bool {
        self.count == other.count && self.iter().eq(other.iter())
    }
}

impl Eq for ByteTree {}

/// Ascending records. It descends from the root for each leaf, and so needs no stack.
pub(super) struct Cursor<'a> {
    tree: &'a ByteTree,
    position: Option<Position<'a>>,
    index: usize,
    end: Bound<SmallVec<[u8; 24]>>,
}

impl<'a> Iterator for Cursor<'a> {
    type Item = Record<'a>;

    fn next(&mut self) -> Option<Record<'a>> {
        let position = self.position.as_mut()?;
        if self.index == position.leaf.len() {
            *position = self.tree.locate(position.next?)?;
            self.index = 0;
        }
        let record = position.leaf.record(self.index);
        self.index += 1;
        let is_within = match &self.end {
            Bound::Included(end) => record.0 <= end.as_slice(),
            Bound::Excluded(end) => record.0 < end.as_slice(),
            Bound::Unbounded => true,
        };
        is_within.then_some(record)
    }
}

impl Node {
    /// Its records or its separators.
    pub(super) fn page(&self) -> &Page {
        match self {
            Self::Leaf(leaf) => leaf,
            Self::Branch(branch) => &branch.separators,
        }
    }

    pub(super) fn children(&self) -> &[Self] {
        match self {
            Self::Leaf(_) => &[],
            Self::Branch(branch) => &branch.children,
        }
    }

    /// Its size and its limit, in bytes for a leaf and in children for a branch.
    fn fill(&self) -> (usize, usize) {
        match self {
            Self::Leaf(leaf) => (leaf.used_bytes(), LEAF_BYTES_MAX),
            Self::Branch(branch) => (branch.children.len(), CHILDREN_MAX),
        }
    }

    fn last(&self) -> Record<'_> {
        match self {
            Self::Leaf(leaf) => leaf.record(leaf.len() - 1),
            Self::Branch(branch) => branch.children[branch.separators.len()].last(),
        }
    }

    fn insert(&mut self, record: Record<'_>, replaced: &mut dyn FnMut(&[u8])) -> Siblings {
        let branch = match self {
            Self::Leaf(leaf) => return insert_in_leaf(leaf, record, replaced),
            Self::Branch(branch) => Branch::change(branch),
        };
        let index = branch.separators.rank(record.0);
        let siblings = branch.children[index].insert(record, replaced);
        if siblings.is_empty() {
            return siblings;
        }
        branch.adopt(index, siblings);
        if branch.children.len() > CHILDREN_MAX { branch.split() } else { Siblings::new() }
    }

    /// Returns the size of the removed record. The caller drops a node that is left empty.
    fn remove(&mut self, key: &[u8]) -> Option<usize> {
        match self {
            Self::Leaf(leaf) => {
                let index = leaf.search(key).ok()?;
                let bytes = record_bytes(leaf.record(index));
                leaf.remove(index);
                Some(bytes)
            }
            Self::Branch(branch) => {
                let branch = Branch::change(branch);
                let index = branch.separators.rank(key);
                let bytes = branch.children[index].remove(key)?;
                branch.compact(index);
                Some(bytes)
            }
        }
    }

    fn merged(&self, separator: Record<'_>, right: &Self) -> Self {
        match (self, right) {
            (Self::Leaf(left), Self::Leaf(right)) => Self::Leaf(Page::of(&[left.records(), right.records()].concat())),
            (Self::Branch(left), Self::Branch(right)) => {
                let separators = [left.separators.records(), vec![separator], right.separators.records()].concat();
                let children = [&left.children[..], &right.children[..]].concat();
                Self::Branch(Arc::new(Branch { separators: Page::of(&separators), children }))
            }
            _ => unreachable!("all leaves are at one depth"),
        }
    }
}

impl Branch {
    /// The only way to a mutable branch. The version of its separators stands for its whole subtree.
    fn change(shared: &mut Arc<Self>) -> &mut Self {
        let branch = Arc::make_mut(shared);
        branch.separators.renew_version();
        branch
    }

    /// Takes in the nodes that were split off a child.
    fn adopt(&mut self, child: usize, siblings: Siblings) {
        self.children.reserve_exact(siblings.len());
        for (index, (separator, node)) in (child..).zip(siblings) {
            self.separators.insert(index, (&separator, &[]));
            self.children.insert(index + 1, node);
        }
    }

    fn split(&mut self) -> Siblings {
        let (kept, separators) = (self.children.len() / 2, self.separators.records());
        let right = Self { separators: Page::of(&separators[kept..]), children: self.children.split_off(kept) };
        let separator = separators[kept - 1].0.to_vec();
        self.separators = Page::of(&separators[..kept - 1]);
        self.children.shrink_to_fit();
        vec![(separator, Node::Branch(Arc::new(right)))]
    }

    /// Drops a child that is empty, and merges one below a third of its limit with a neighbor that has room. Records are never
    /// borrowed from a full neighbor: a small node has a small allocation.
    fn compact(&mut self, child: usize) {
        let (size, limit) = self.children[child].fill();
        let fits = |left: &usize| self.children[*left].fill().0 + self.children[left + 1].fill().0 <= limit;
        if size == 0 {
            self.children.remove(child);
            if !self.children.is_empty() {
                self.separators.remove(child.saturating_sub(1));
            }
        } else if size < limit / 3
            && let Some(left) = (child.saturating_sub(1)..self.separators.len().min(child + 1)).find(fits)
        {
            let right = self.children.remove(left + 1);
            self.children[left] = self.children[left].merged(self.separators.record(left), &right);
            self.separators.remove(left);
        }
    }
}

fn insert_in_leaf(leaf: &mut Page, record: Record<'_>, replaced: &mut dyn FnMut(&[u8])) -> Siblings {
    let place = leaf.search(record.0);
    let former = place.ok().map(|index| leaf.record(index)).inspect(|(_, value)| replaced(value));
    if leaf.used_bytes() + record_bytes(record) - former.map_or(0, record_bytes) <= LEAF_BYTES_MAX {
        match place {
            Ok(index) => leaf.set_value(index, record.1),
            Err(index) => leaf.insert(index, record),
        }
        return Siblings::new();
    }
    let mut records = leaf.records();
    match place {
        Ok(index) => records[index] = record,
        Err(index) => records.insert(index, record),
    }
    let mut leaves = leaves_of(&records);
    *leaf = leaves.remove(0);
    leaves.into_iter().map(|leaf| (leaf.key(0).to_vec(), Node::Leaf(leaf))).collect()
}

/// Halves records by size until each part fits a leaf. One large record among small ones gives three parts.
fn leaves_of(records: &[Record<'_>]) -> Vec<Page> {
    let total_bytes: usize = records.iter().copied().map(record_bytes).sum();
    if total_bytes <= LEAF_BYTES_MAX || records.len() == 1 {
        return vec![Page::of(records)];
    }
    let mut bytes = 0;
    let first_half = records.iter().take_while(|record| {
        bytes += record_bytes(**record);
        bytes <= total_bytes / 2
    });
    let (left, right) = records.split_at(first_half.count().max(1));
    [leaves_of(left), leaves_of(right)].concat()
}

#[cfg(test)]
impl ByteTree {
    /// Asserts the invariants. Returns the depth, and the allocations of the leaves.
    pub(super) fn check(&self) -> (usize, Vec<&[u8]>) {
        let mut leaves = Vec::new();
        let depth = self.root.as_ref().map_or(0, |root| root.check(&[], &mut leaves));
        assert_eq!((self.count, self.bytes), (self.iter().count(), self.iter().map(record_bytes).sum()));
        (depth, leaves)
    }
}

#[cfg(test)]
impl Node {
    fn check<'a>(&'a self, lowest: &[u8], leaves: &mut Vec<&'a [u8]>) -> usize {
        let Branch { separators, children } = match self {
            Self::Branch(branch) => &**branch,
            Self::Leaf(leaf) => {
                assert!(leaf.len() == 1 || (1..=LEAF_BYTES_MAX).contains(&leaf.used_bytes()));
                assert!(leaf.key(0) >= lowest && leaf.records().is_sorted_by(|a, b| a.0 < b.0));
                leaves.push(leaf.allocation());
                return 1;
            }
        };
        assert!(children.len() == separators.len() + 1 && children.len() <= CHILDREN_MAX);
        let depth = children[0].check(lowest, leaves);
        for index in 0..separators.len() {
            assert!(children[index].last().0 < separators.key(index));
            assert_eq!(children[index + 1].check(separators.key(index), leaves), depth);
        }
        depth + 1
    }
}
