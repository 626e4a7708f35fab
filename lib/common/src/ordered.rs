//! An ordered map, an ordered set and a sort that are cheap to compile. Pure.
//!
//! rustc compiles a `BTreeMap` again for each pair of types, and the standard sort for each comparison. The servers have
//! hundreds of each. These have the same interfaces, and a fraction of the code.

mod iterators;
mod set;
mod sort;
#[cfg(test)]
mod tests;

pub use iterators::{IntoIter, Iter, IterMut, Keys, Values};
pub use set::OrderedSet;
pub use sort::Order;

use iterators::Entries;
use std::borrow::Borrow;
use std::cmp::Ordering;
use std::ops::{Bound, Index, RangeBounds};

/// A map in ascending order of its keys, with the methods of `BTreeMap`.
///
/// It is a sorted list of short sorted leaves. A lookup is two binary searches. An insertion moves a part of one leaf, and a
/// split also moves the list, so an index of tens of millions of entries needs a `BTreeMap`.
#[derive(Clone)]
pub struct OrderedMap<K, V> {
    /// A leaf is empty only if it is the only one: a map that is often empty does not allocate each time.
    leaves: Vec<Vec<(K, V)>>,
    len: usize,
}

/// The index of a leaf, and a slot in it or at its end.
type Position = (usize, usize);

/// The place of a key in a map, whether it has a value or not.
pub struct Entry<'a, K, V> {
    map: &'a mut OrderedMap<K, V>,
    key: K,
    found: Result<Position, Position>,
}

#[expect(missing_docs, reason = "the methods are those of `BTreeMap`")]
impl<K, V> OrderedMap<K, V> {
    /// A leaf has about a page of entries.
    const LEAF_MAX: usize = if size_of::<(K, V)>() <= 32 { 128 } else { 16 + 3072 / size_of::<(K, V)>() };

    pub const fn new() -> Self {
        Self { leaves: Vec::new(), len: 0 }
    }

    pub fn len(&self) -> usize {
        self.len
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub fn clear(&mut self) {
        *self = Self::new();
    }

    pub fn iter(&self) -> Iter<'_, K, V> {
        Iter(Entries::all(self.leaves.iter(), self.len))
    }

    pub fn iter_mut(&mut self) -> IterMut<'_, K, V> {
        IterMut(Entries::all(self.leaves.iter_mut(), self.len))
    }

    pub fn keys(&self) -> Keys<'_, K, V> {
        Keys(self.iter().0)
    }

    pub fn values(&self) -> Values<'_, K, V> {
        Values(self.iter().0)
    }

    pub fn values_mut(&mut self) -> iterators::ValuesMut<'_, K, V> {
        iterators::ValuesMut(self.iter_mut().0)
    }

    pub fn into_keys(self) -> iterators::IntoKeys<K, V> {
        iterators::IntoKeys(self.into_iter().0)
    }

    pub fn into_values(self) -> iterators::IntoValues<K, V> {
        iterators::IntoValues(self.into_iter().0)
    }

    pub fn first_key_value(&self) -> Option<(&K, &V)> {
        let (key, value) = self.leaves.first()?.first()?;
        Some((key, value))
    }

    pub fn last_key_value(&self) -> Option<(&K, &V)> {
        let (key, value) = self.leaves.last()?.last()?;
        Some((key, value))
    }

    pub fn pop_first(&mut self) -> Option<(K, V)> {
        if self.is_empty() { None } else { Some(self.remove_at((0, 0))) }
    }

    pub fn pop_first_if(&mut self, is_taken: impl FnOnce(&K) -> bool) -> Option<(K, V)> {
        if is_taken(self.first_key_value()?.0) { self.pop_first() } else { None }
    }

    pub fn pop_last(&mut self) -> Option<(K, V)> {
        let slot = self.leaves.last()?.len().checked_sub(1)?;
        Some(self.remove_at((self.leaves.len() - 1, slot)))
    }

    pub fn retain(&mut self, mut keep: impl FnMut(&K, &mut V) -> bool) {
        self.retain_entries(&mut |(key, value)| keep(key, value));
    }

    #[inline(never)]
    fn retain_entries(&mut self, keep: &mut dyn FnMut(&mut (K, V)) -> bool) {
        self.leaves.retain_mut(|leaf| {
            self.len -= leaf.len();
            leaf.retain_mut(&mut *keep);
            self.len += leaf.len();
            Self::trim(leaf);
            !leaf.is_empty()
        });
    }

    /// Leaves are not merged, so one that is mostly unused returns its memory.
    fn trim(leaf: &mut Vec<(K, V)>) {
        if leaf.capacity() > 4 * leaf.len() + 8 {
            leaf.shrink_to(2 * leaf.len());
        }
    }

    #[inline(never)]
    fn insert_at(&mut self, (mut leaf, mut slot): Position, entry: (K, V)) -> &mut V {
        if self.leaves.is_empty() {
            self.leaves.reserve_exact(1);
            self.leaves.push(Vec::new());
        } else if self.leaves[leaf].len() == Self::LEAF_MAX {
            // Ascending keys leave full leaves behind.
            let is_append = slot == Self::LEAF_MAX && leaf + 1 == self.leaves.len();
            let kept = if is_append { slot } else { Self::LEAF_MAX / 2 };
            let upper = self.leaves[leaf].split_off(kept);
            self.leaves.insert(leaf + 1, upper);
            if slot >= kept {
                (leaf, slot) = (leaf + 1, slot - kept);
            }
        }
        self.len += 1;
        let leaf = &mut self.leaves[leaf];
        if leaf.len() == leaf.capacity() {
            leaf.reserve_exact(leaf.len().max(1).min(Self::LEAF_MAX - leaf.len()));
        }
        leaf.insert(slot, entry);
        &mut leaf[slot].1
    }

    #[inline(never)]
    fn remove_at(&mut self, (leaf, slot): Position) -> (K, V) {
        let entry = self.leaves[leaf].remove(slot);
        self.len -= 1;
        if self.leaves[leaf].is_empty() && self.leaves.len() > 1 {
            self.leaves.remove(leaf);
        } else {
            Self::trim(&mut self.leaves[leaf]);
        }
        entry
    }
}

#[expect(missing_docs, reason = "the methods are those of `BTreeMap`")]
impl<K: Ord, V> OrderedMap<K, V> {
    /// Returns the position of a key, or where it would be inserted.
    #[inline(never)]
    fn find<Q: Ord + ?Sized>(&self, key: &Q) -> Result<Position, Position>
    where
        K: Borrow<Q>,
    {
        let Some((_, later)) = self.leaves.split_first() else { return Err((0, 0)) };
        let leaf = later.partition_point(|leaf| leaf[0].0.borrow() <= key);
        match self.leaves[leaf].binary_search_by(|(other, _)| other.borrow().cmp(key)) {
            Ok(slot) => Ok((leaf, slot)),
            Err(slot) => Err((leaf, slot)),
        }
    }

    /// Returns the start and the end of a range, or `None` if it is empty for certain.
    fn span<Q: Ord + ?Sized>(&self, start: Bound<&Q>, end: Bound<&Q>) -> Option<(Position, Position)>
    where
        K: Borrow<Q>,
    {
        let beside = |key, offset| self.find(key).map_or_else(|free| free, |(leaf, slot)| (leaf, slot + offset));
        let start = match start {
            Bound::Included(key) => beside(key, 0),
            Bound::Excluded(key) => beside(key, 1),
            Bound::Unbounded => (0, 0),
        };
        let end = match end {
            Bound::Included(key) => beside(key, 1),
            Bound::Excluded(key) => beside(key, 0),
            Bound::Unbounded => (self.leaves.len().checked_sub(1)?, self.leaves.last()?.len()),
        };
        (start < end).then_some((start, end))
    }

    pub fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        let (leaf, slot) = self.find(key).ok()?;
        Some(&self.leaves[leaf][slot].1)
    }

    pub fn get_key_value<Q: Ord + ?Sized>(&self, key: &Q) -> Option<(&K, &V)>
    where
        K: Borrow<Q>,
    {
        let (leaf, slot) = self.find(key).ok()?;
        let (key, value) = &self.leaves[leaf][slot];
        Some((key, value))
    }

    pub fn get_mut<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<&mut V>
    where
        K: Borrow<Q>,
    {
        let (leaf, slot) = self.find(key).ok()?;
        Some(&mut self.leaves[leaf][slot].1)
    }

    pub fn contains_key<Q: Ord + ?Sized>(&self, key: &Q) -> bool
    where
        K: Borrow<Q>,
    {
        self.find(key).is_ok()
    }

    pub fn remove<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        let Ok(position) = self.find(key) else { return None };
        Some(self.remove_at(position).1)
    }

    pub fn remove_entry(&mut self, key: &K) -> Option<(K, V)> {
        Some(self.remove_at(self.find(key).ok()?))
    }

    #[inline(never)]
    pub fn insert(&mut self, key: K, value: V) -> Option<V> {
        match self.find(&key) {
            Ok((leaf, slot)) => return Some(std::mem::replace(&mut self.leaves[leaf][slot].1, value)),
            Err(position) => self.insert_at(position, (key, value)),
        };
        None
    }

    pub fn entry(&mut self, key: K) -> Entry<'_, K, V> {
        Entry { found: self.find(&key), map: self, key }
    }

    /// A range that ends before it starts is empty.
    pub fn range<Q: Ord + ?Sized>(&self, range: impl RangeBounds<Q>) -> Iter<'_, K, V>
    where
        K: Borrow<Q>,
    {
        Iter(Entries::between(&self.leaves, self.span(range.start_bound(), range.end_bound())))
    }

    pub fn range_mut<Q: Ord + ?Sized>(&mut self, range: impl RangeBounds<Q>) -> IterMut<'_, K, V>
    where
        K: Borrow<Q>,
    {
        let span = self.span(range.start_bound(), range.end_bound());
        IterMut(Entries::between_mut(&mut self.leaves, span))
    }

    /// Removes all matching entries of the range at once, even if the iterator is not consumed.
    pub fn extract_if(
        &mut self,
        range: impl RangeBounds<K>,
        mut is_taken: impl FnMut(&K, &mut V) -> bool,
    ) -> std::vec::IntoIter<(K, V)> {
        let mut taken = Vec::new();
        let Some(((mut leaf, mut slot), _)) = self.span(range.start_bound(), range.end_bound()) else {
            return taken.into_iter();
        };
        while let Some(entries) = self.leaves.get_mut(leaf) {
            match entries.get_mut(slot) {
                None => (leaf, slot) = (leaf + 1, 0),
                Some((key, _)) if !range.contains(key) => break,
                Some((key, value)) => {
                    if is_taken(key, value) {
                        taken.push(self.remove_at((leaf, slot)));
                    } else {
                        slot += 1;
                    }
                }
            }
        }
        taken.into_iter()
    }

    pub fn append(&mut self, other: &mut Self) {
        if self.is_empty() { std::mem::swap(self, other) } else { self.extend(std::mem::take(other)) }
    }

    #[must_use]
    pub fn split_off(&mut self, key: &K) -> Self {
        let Some(((leaf, slot), _)) = self.span(Bound::Included(key), Bound::Unbounded) else { return Self::new() };
        let mut leaves = self.leaves.split_off(leaf + 1);
        if slot < self.leaves[leaf].len() {
            leaves.insert(0, self.leaves[leaf].split_off(slot));
        }
        if slot == 0 {
            self.leaves.pop();
        }
        let len = leaves.iter().map(Vec::len).sum();
        self.len -= len;
        Self { leaves, len }
    }
}

#[expect(missing_docs, reason = "the methods are those of `btree_map::Entry`")]
impl<'a, K, V> Entry<'a, K, V> {
    pub fn or_insert_with(self, value: impl FnOnce() -> V) -> &'a mut V {
        match self.found {
            Ok((leaf, slot)) => &mut self.map.leaves[leaf][slot].1,
            Err(position) => self.map.insert_at(position, (self.key, value())),
        }
    }

    pub fn or_insert(self, value: V) -> &'a mut V {
        self.or_insert_with(|| value)
    }

    pub fn or_default(self) -> &'a mut V
    where
        V: Default,
    {
        self.or_insert_with(V::default)
    }

    pub fn and_modify(self, change: impl FnOnce(&mut V)) -> Self {
        if let Ok((leaf, slot)) = self.found {
            change(&mut self.map.leaves[leaf][slot].1);
        }
        self
    }
}

impl<K, V> Default for OrderedMap<K, V> {
    fn default() -> Self {
        Self::new()
    }
}

impl<K: PartialEq, V: PartialEq> PartialEq for OrderedMap<K, V> {
    fn eq(&self, other: &Self) -> bool {
        let mut others = other.iter();
        self.len == other.len && self.iter().all(|entry| others.next() == Some(entry))
    }
}

impl<K: Eq, V: Eq> Eq for OrderedMap<K, V> {}

impl<K: Ord, V: Ord> Ord for OrderedMap<K, V> {
    fn cmp(&self, other: &Self) -> Ordering {
        self.iter().cmp(other)
    }
}

impl<K: Ord, V: Ord> PartialOrd for OrderedMap<K, V> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl<K: std::fmt::Debug, V: std::fmt::Debug> std::fmt::Debug for OrderedMap<K, V> {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_map().entries(self).finish()
    }
}

impl<K: Ord + Borrow<Q>, Q: Ord + ?Sized, V> Index<&Q> for OrderedMap<K, V> {
    type Output = V;

    #[track_caller]
    fn index(&self, key: &Q) -> &V {
        self.get(key).expect("the map has the key")
    }
}

impl<K: Ord, V> Extend<(K, V)> for OrderedMap<K, V> {
    fn extend<I: IntoIterator<Item = (K, V)>>(&mut self, entries: I) {
        for (key, value) in entries {
            self.insert(key, value);
        }
    }
}

impl<K: Ord, V> FromIterator<(K, V)> for OrderedMap<K, V> {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(entries: I) -> Self {
        let mut map = Self::new();
        map.extend(entries);
        map
    }
}

impl<K: Ord, V, const N: usize> From<[(K, V); N]> for OrderedMap<K, V> {
    fn from(entries: [(K, V); N]) -> Self {
        Self::from_iter(entries)
    }
}
