//! The way from an inode up to its directories, for paths, quotas, and sessions that are limited to a directory.

use super::Namespace;
use crate::RestoreError;
use crate::level::OWNERS_LEVEL;
use crate::records::Link;
use crate::tree::{Digest, Hasher, PackedTree, adjust, fingerprint};
use holdfast_common::InodeId;
use holdfast_proto::meta::SessionOwner;
use holdfast_proto::snapshot::OrphanScope;
use holdfast_proto::snapshot::snapshot_record::Record;
use std::ops::Bound::{Included, Unbounded};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Ancestry {
    /// The names of each inode. Derived from the dentries.
    parents: PackedTree<(InodeId, Link), ()>,
    /// The directories that have a quota or to which sessions are limited, with the number of these. Derived.
    scopes: PackedTree<InodeId, u64>,
    /// (orphan, scope that held its last name). Its last parent would not do: that may be removed while the orphan is open.
    orphans: PackedTree<(InodeId, InodeId), ()>,
    /// 1 for a file that Object Lock retains; for a directory, the number of its entries that are listed here. Derived.
    pins: PackedTree<InodeId, u64>,
}

crate::tree::paged!(Ancestry: parents, orphans, pins; scopes);

impl Digest for Ancestry {
    fn feed(&self, to: &mut Hasher) {
        self.orphans.feed(to);
    }
}

/// Orphans that are searched for a scope.
const SEARCHED_MAX: usize = 1 << 16;

impl Ancestry {
    pub(super) fn add_link(&mut self, inode: InodeId, link: Link) {
        self.parents.insert((inode, link), ());
        if self.is_pinned(inode) {
            self.count_pin(link.0, 1);
        }
    }

    pub(super) fn remove_link(&mut self, inode: InodeId, link: Link) {
        self.parents.remove(&(inode, link));
        if self.is_pinned(inode) {
            self.count_pin(link.0, -1);
        }
    }

    pub(crate) fn is_pinned(&self, inode: InodeId) -> bool {
        self.pins.len() > 0 && self.pins.contains(&inode)
    }

    /// Goes upward only while a count leaves or reaches zero.
    pub(crate) fn count_pin(&mut self, inode: InodeId, change: i64) {
        let mut pending = vec![inode];
        while let Some(inode) = pending.pop() {
            let (former, count) = adjust(&mut self.pins, inode, change);
            if (former == 0) != (count == 0) {
                pending.extend(self.links(inode, Link::default()).map(|(parent, _)| parent));
            }
        }
    }

    pub(crate) fn links(&self, inode: InodeId, from: Link) -> impl Iterator<Item = Link> {
        self.parents
            .range(Included(&(inode, from)), Unbounded)
            .map_while(move |((owner, link), ())| (owner == inode).then_some(link))
    }

    /// The inode of each name, ascending.
    pub(crate) fn named(&self) -> impl Iterator<Item = InodeId> {
        self.parents.iter().map(|((inode, _), ())| inode)
    }

    /// Whether the pins are those of these locked files.
    fn pins_match(&self, locked: impl Iterator<Item = InodeId>) -> bool {
        let above = self.pins.iter().flat_map(|(inode, _)| self.links(inode, Link::default())).map(|link| link.0);
        fingerprint(locked.chain(above).map(|inode| (inode, 1))) == fingerprint(self.pins.iter())
            && self.pins.iter().all(|(_, count)| count > 0)
    }

    /// Each directory once.
    pub(crate) fn parents_of(&self, inode: InodeId) -> impl Iterator<Item = InodeId> {
        let mut from = Some(0);
        std::iter::from_fn(move || {
            let (parent, _) = self.links(inode, (InodeId(from?), 0)).next()?;
            from = parent.0.checked_add(1);
            Some(parent)
        })
    }

    pub(crate) fn count_scope(&mut self, directory: InodeId, change: i64) {
        adjust(&mut self.scopes, directory, change);
    }

    pub(crate) fn count_session(&mut self, owner: &SessionOwner, change: i64) {
        if let Some(limits) = owner.limits.filter(|limits| limits.directory != 0) {
            self.count_scope(InodeId(limits.directory), change);
        }
    }

    /// The scopes among a directory and those above it.
    pub(crate) fn scopes_above(&self, directory: InodeId) -> impl Iterator<Item = InodeId> {
        (self.scopes.len() > 0)
            .then(|| self.upward(directory))
            .into_iter()
            .flatten()
            .filter(|above| self.scopes.contains(above))
    }

    /// The scopes above an inode's names, or above its last one. They may repeat.
    pub(crate) fn scopes_of(&self, inode: InodeId) -> impl Iterator<Item = InodeId> {
        self.parents_of(inode).flat_map(|parent| self.scopes_above(parent)).chain(self.last_scopes(inode))
    }

    fn last_scopes(&self, orphan: InodeId) -> impl Iterator<Item = InodeId> {
        self.orphans
            .range(Included(&(orphan, InodeId(0))), Unbounded)
            .map_while(move |((owner, scope), ())| (owner == orphan).then_some(scope))
    }

    pub(crate) fn may_have_orphans(&self, scope: InodeId) -> bool {
        self.orphans.len() > SEARCHED_MAX || self.orphans.iter().any(|((_, its), ())| its == scope)
    }

    /// A directory and those above it. The bound guards against a cycle in a damaged table.
    pub(crate) fn upward(&self, directory: InodeId) -> impl Iterator<Item = InodeId> {
        std::iter::successors(Some(directory), |below| self.parents_of(*below).next()).take(self.parents.len() + 1)
    }

    /// Whether an inode is `scope`, has a name below it, or lost its last name there.
    pub(crate) fn is_within(&self, inode: InodeId, scope: InodeId) -> bool {
        inode == scope
            || self.parents_of(inode).any(|parent| self.upward(parent).any(|above| above == scope))
            || self.orphans.contains(&(inode, scope))
    }

    pub(crate) fn add_orphan(&mut self, inode: InodeId, last_parent: InodeId) {
        let scopes: Vec<_> = self.scopes_above(last_parent).collect();
        scopes.into_iter().for_each(|scope| self.orphans.insert((inode, scope), ()));
    }

    pub(super) fn remove_orphan(&mut self, inode: InodeId) {
        let scopes: Vec<_> = self.last_scopes(inode).collect();
        scopes.into_iter().for_each(|scope| _ = self.orphans.remove(&(inode, scope)));
    }

    pub(crate) fn bytes(&self) -> usize {
        self.parents.bytes() + self.orphans.bytes() + self.pins.bytes()
    }

    pub(crate) fn records(&self) -> impl Iterator<Item = Record> {
        self.orphans
            .iter()
            .map(|((inode, scope), ())| Record::OrphanScope(OrphanScope { inode: inode.0, directory: scope.0 }))
    }
}

impl Namespace {
    pub(crate) fn restore_orphan_scope(
        &mut self,
        OrphanScope { inode, directory }: OrphanScope,
        level: u32,
    ) -> Result<(), RestoreError> {
        if level < OWNERS_LEVEL || !self.orphans.contains(&InodeId(inode)) {
            return Err(RestoreError::Malformed("the scope of an inode that is no orphan"));
        }
        self.ancestry.orphans.insert((InodeId(inode), InodeId(directory)), ());
        Ok(())
    }

    /// Whether the ancestry matches the names, these locked files, and the scopes that are counted in `derived`.
    pub(crate) fn ancestry_matches(&self, derived: &Ancestry, locked: impl Iterator<Item = InodeId>) -> bool {
        let ancestry = &self.ancestry;
        let mut links = self.dentries.iter().map(|(key, dentry)| (dentry.inode, (key.inode(), dentry.cookie)));
        derived.scopes == ancestry.scopes
            && ancestry.parents.len() == self.dentries.len()
            && links.all(|link| ancestry.parents.contains(&link))
            && ancestry.pins_match(locked)
            && ancestry.orphans.iter().all(|((inode, _), ())| self.inodes.get(&inode).is_some_and(|it| it.nlink == 0))
    }
}
