//! The steps from one tree to another. Inodes that both trees have keep their identity, wherever they are
//! ([decision 29](../../../docs/internals/decisions/0029-replication.md)).
//!
//! A plan depends only on its two snapshots, so a repeated attempt makes the same one.

mod restored;

use self::restored::is_restored;
use crate::diff::{Cursor, Diff};
use crate::error::{Error, Result};
use crate::gateways::{Kept, STORE, VERSIONS};
use crate::names::{Name, join, split, trail};
use crate::records::each_record;
use crate::side::{Node, Side};
use bytes::Bytes;
use futures::FutureExt as _;
use holdfast_common::InodeId;
use holdfast_proto::snapshots::live;
use holdfast_spill::{Map, Packed, Store};
use std::collections::{BTreeMap, BTreeSet};

/// A directory entry in one of the trees.
#[derive(Clone, Debug)]
pub(crate) struct Link {
    /// 0 for the top.
    pub(crate) parent: InodeId,
    pub(crate) path: Bytes,
    pub(crate) node: Node,
}

impl Link {
    pub(crate) fn name(&self) -> Bytes {
        split(&self.path).1
    }

    pub(crate) fn place(&self) -> Name {
        (self.parent, self.name())
    }

    fn top(side: Side<'_>) -> Self {
        Self { parent: InodeId(0), path: Bytes::new(), node: Node::directory(side.top) }
    }

    fn child(&self, name: &[u8], node: Node) -> Self {
        Self { parent: self.node.inode, path: join(&self.path, name), node }
    }
}

/// An entry of the base, and the entry of the target that it becomes.
#[derive(Clone, Debug)]
pub(crate) struct Pair {
    pub(crate) old: Link,
    pub(crate) new: Link,
}

impl Packed for Link {
    fn pack(&self, to: &mut Vec<u8>) {
        self.parent.pack(to);
        self.path.pack(to);
        self.node.pack(to);
    }

    fn unpack(from: &mut Bytes) -> Option<Self> {
        Some(Self { parent: Packed::unpack(from)?, path: Packed::unpack(from)?, node: Packed::unpack(from)? })
    }
}

impl Packed for Pair {
    fn pack(&self, to: &mut Vec<u8>) {
        self.old.pack(to);
        self.new.pack(to);
    }

    fn unpack(from: &mut Bytes) -> Option<Self> {
        Some(Self { old: Packed::unpack(from)?, new: Packed::unpack(from)? })
    }
}

/// The names in the base and in the target of an inode that both have. Neither list is empty.
type Common = (Vec<Link>, Vec<Link>);

/// A name that leads to different inodes in the base and in the target.
type Entry = (Option<Link>, Option<Link>);

pub(crate) struct Plan<'a> {
    pub(crate) diff: Diff<'a>,
    pub(crate) base: Side<'a>,
    pub(crate) target: Side<'a>,
    pub(crate) kept: Kept,
    /// Inodes that stay and have changed, by their numbers in the target. They include the parents of all additions.
    pub(crate) updates: Map<InodeId, Pair>,
    /// One rename for each of them that loses a name and gains another. Either end may be deep in a removed or added tree.
    pub(crate) moves: Map<InodeId, Pair>,
    /// Names that leave directories which stay, by a removal or by a move.
    pub(crate) removals: Map<Name, Link>,
    /// Names that enter such directories, by depth, parent and inode.
    pub(crate) additions: Map<(Vec<u64>, Bytes), Link>,
    /// Directories of the base that take the part of another directory, which has their name in the target.
    successors: Map<InodeId, InodeId>,
    /// The changed inodes that both trees have.
    staying: Map<InodeId, Common>,
    is_empty: bool,
    pub(crate) scratch: Store,
}

impl<'a> Plan<'a> {
    /// Makes a snapshot's directory exactly equal to the target.
    pub(crate) async fn of(diff: Diff<'a>) -> Result<Self> {
        Self::between(diff, Side::whole(diff.fs, diff.base), Side::whole(diff.fs, diff.target), Kept::default()).await
    }

    pub(crate) async fn between(diff: Diff<'a>, base: Side<'a>, target: Side<'a>, kept: Kept) -> Result<Self> {
        let scratch = Store::default();
        let mut plan = Self {
            diff,
            base,
            target,
            kept,
            updates: scratch.map(),
            moves: scratch.map(),
            removals: scratch.map(),
            additions: scratch.map(),
            successors: scratch.map(),
            staying: scratch.map(),
            is_empty: false,
            scratch,
        };
        plan.build().boxed().await?;
        plan.is_empty = plan.updates.is_empty()?;
        Ok(plan)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.is_empty
    }

    /// The number in the target of a directory of the base, if it stays.
    pub(crate) fn successor(&self, directory: InodeId) -> Result<InodeId> {
        let is_displaced = directory == self.target.top && directory != self.base.top;
        Ok(self.successors.get(&directory)?.unwrap_or(if is_displaced { InodeId(0) } else { directory }))
    }

    /// The path of a directory of the base that the plan removes.
    pub(crate) async fn removed_path(&self, directory: InodeId) -> Result<Option<Bytes>> {
        let Some(path) = self.base.paths(directory).await?.pop() else { return Ok(None) };
        let stays = self.kept.has_path(&path) || !self.target.paths(self.successor(directory)?).await?.is_empty();
        Ok((!stays).then_some(path))
    }

    /// A name of an inode in the base that the plan leaves alone.
    pub(crate) async fn stable_link(&self, inode: InodeId) -> Result<Option<Link>> {
        let Some((old, new)) = self.common(inode).await? else { return Ok(None) };
        let wanted = BTreeSet::from_iter(new.iter().map(Link::place));
        for link in old {
            if wanted.contains(&(self.successor(link.parent)?, link.name())) {
                return Ok(Some(link));
            }
        }
        Ok(None)
    }

    async fn build(&self) -> Result<()> {
        let (inodes, names) = self.list_changes().await?;
        each_record(&inodes, |inode, ()| self.note_if_staying(inode).boxed()).await?;
        let replaced = &self.scratch.map::<InodeId, Pair>();
        if self.base.top != self.target.top {
            self.classify((Some(Link::top(self.base)), Some(Link::top(self.target))), replaced).await?;
        }
        each_record(&names, |name, ()| self.compare_name(name, replaced).boxed()).await?;
        while !replaced.is_empty()? {
            let entries = &self.scratch.map::<Name, Entry>();
            each_record(replaced, |_, pair| self.list_entries(pair, entries).boxed()).await?;
            replaced.visit(|inode, _| replaced.remove(&inode)).await?;
            each_record(entries, |_, entry| self.classify(entry, replaced).boxed()).await?;
        }
        self.staying.visit(|_, common| self.note_move(common)).await?;
        self.keep_store().await
    }

    /// The changed inodes and entries of the whole volume.
    async fn list_changes(&self) -> Result<(Map<InodeId>, Map<Name>)> {
        let (inodes, names) = (self.scratch.map::<InodeId, ()>(), self.scratch.map::<Name, ()>());
        let mut cursor = Cursor::default();
        while let Some(page) = self.diff.next_differences(&mut cursor).await? {
            for it in page {
                inodes.insert(&InodeId(it.inode), &())?;
                if !it.name.is_empty() {
                    names.insert(&(InodeId(it.inode), it.name), &())?;
                }
            }
        }
        if self.base.top != self.target.top {
            // One top may lie below the other. Its entries have then moved without a change.
            for side in [self.base, self.target] {
                side.visit_entries(side.top, |_, node| inodes.insert(&node.inode, &())).await?;
            }
            inodes.remove(&self.base.top)?;
            inodes.remove(&self.target.top)?;
        }
        Ok((inodes, names))
    }

    async fn note_if_staying(&self, inode: InodeId) -> Result<()> {
        let Some((old, new)) = self.common(inode).await? else { return Ok(()) };
        self.updates.insert(&inode, &Pair { old: old[0].clone(), new: new[0].clone() })?;
        Ok(self.staying.insert(&inode, &(old, new))?)
    }

    async fn common(&self, inode: InodeId) -> Result<Option<Common>> {
        let old = self.links(self.base, inode).await?;
        let new = if old.is_empty() { Vec::new() } else { self.links(self.target, inode).await? };
        Ok((!new.is_empty()).then_some((old, new)))
    }

    async fn links(&self, side: Side<'a>, inode: InodeId) -> Result<Vec<Link>> {
        let (mut paths, mut links) = (side.paths(inode).await?, Vec::new());
        paths.retain(|path| !self.kept.has_path(path));
        for path in paths {
            let found = trail(self.diff.fs, side.id(side.top), &path).await?.ok_or(Error::SnapshotGone)?;
            let parent = found.above.last().copied().map_or(InodeId(0), live);
            links.push(Link { parent, path, node: Node::of(found.last.ok_or(Error::SnapshotGone)?) });
        }
        Ok(links)
    }

    async fn compare_name(&self, (directory, name): Name, replaced: &Map<InodeId, Pair>) -> Result<()> {
        let Some((old, new)) = self.staying.get(&directory)? else { return Ok(()) };
        let before = self.base.find(directory, &name).await?.map(|it| old[0].child(&name, Node::of(it)));
        let after = self.target.find(directory, &name).await?.map(|it| new[0].child(&name, Node::of(it)));
        self.classify((before, after), replaced).await
    }

    async fn list_entries(&self, Pair { old, new }: Pair, entries: &Map<Name, Entry>) -> Result<()> {
        let key = |name: &Bytes| (new.node.inode, name.clone());
        let before = |name: Bytes, node| entries.merge(&key(&name), Some(old.child(&name, node)), None);
        self.base.visit_entries(old.node.inode, before).await?;
        let after = |name: Bytes, node| entries.merge(&key(&name), None, Some(new.child(&name, node)));
        self.target.visit_entries(new.node.inode, after).await
    }

    /// Records an entry. Directories whose entries must be compared in turn go to `replaced`.
    async fn classify(&self, (old, new): Entry, replaced: &Map<InodeId, Pair>) -> Result<()> {
        if old.iter().chain(&new).any(|it| self.kept.has_path(&it.path)) {
            return Ok(());
        }
        if let (Some(old), Some(new)) = (&old, &new) {
            let (before, after) = (old.node.inode, new.node.inode);
            if old.node == new.node {
                return Ok(());
            }
            let are_lone = !self.staying.contains(&before)? && !self.staying.contains(&after)?;
            if are_lone && old.node.is_directory && new.node.is_directory {
                let pair = Pair { old: old.clone(), new: new.clone() };
                self.successors.insert(&before, &after)?;
                self.updates.insert(&after, &pair)?;
                return Ok(replaced.insert(&after, &pair)?);
            }
            if are_lone
                && self.kept.has_restored_files
                && is_restored(self.diff.fs, self.base.id(before), self.target.id(after), self.kept.has_versions)
                    .boxed()
                    .await?
            {
                return Ok(());
            }
        }
        if let Some(old) = old {
            self.removals.insert(&old.place(), &old)?;
        }
        let Some(new) = new else { return Ok(()) };
        let depth = new.path.split(|byte| *byte == b'/').count() as u64;
        Ok(self.additions.insert(&(vec![depth, new.parent.0, new.node.inode.0], new.name()), &new)?)
    }

    fn note_move(&self, (old, new): Common) -> Result<()> {
        let (mut arriving, mut leaving) = (BTreeMap::from_iter(new.into_iter().map(|it| (it.place(), it))), None);
        for link in old {
            if arriving.remove(&(self.successor(link.parent)?, link.name())).is_none() {
                leaving = Some(link);
            }
        }
        let Some((old, (_, new))) = leaving.zip(arriving.pop_first()) else { return Ok(()) };
        let inode = new.node.inode;
        Ok(self.moves.insert(&inode, &Pair { old, new })?)
    }

    /// If the target is older than the bucket's `.s3`, that loses only its versions.
    async fn keep_store(&self) -> Result<()> {
        let Some(store) = self.removals.get(&(self.base.top, Bytes::from_static(STORE)))? else { return Ok(()) };
        if self.kept.bucket.is_none() || self.target.find(self.target.top, STORE).await?.is_some() {
            return Ok(());
        }
        self.removals.remove(&store.place())?;
        let versions = self.base.find(store.node.inode, VERSIONS).await?.map(|it| store.child(VERSIONS, Node::of(it)));
        Ok(versions.map_or(Ok(()), |it| self.removals.insert(&it.place(), &it))?)
    }
}
