//! The way from an inode up to its directories, for sessions that are limited to one.

use super::hasher::{Digest, Hasher};
use super::tree::{PackedTree, Unpack};
use super::{RestoreError, Table};
use holdfast_common::InodeId;
use holdfast_proto::meta::SessionOwner;
use holdfast_proto::snapshot::OrphanScope;
use holdfast_proto::snapshot::snapshot_record::Record;
use std::ops::Bound::{Included, Unbounded};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Ancestry {
    /// (inode, directory) to the number of its names there. Derived from the dentries.
    parents: PackedTree<(InodeId, InodeId), u64>,
    /// The directories to which sessions are limited, with the number of those sessions. Derived from the sessions.
    scopes: PackedTree<InodeId, u64>,
    /// (orphan, scope that held its last name). Its last parent would not do: that may be removed while the orphan is open.
    orphans: PackedTree<(InodeId, InodeId), ()>,
}

impl Digest for Ancestry {
    fn feed(&self, to: &mut Hasher) {
        self.orphans.feed(to);
    }
}

fn count<K: Unpack + Digest + Copy>(counts: &mut PackedTree<K, u64>, key: K, change: i64) {
    match counts.get(&key).unwrap_or(0).saturating_add_signed(change) {
        0 => _ = counts.remove(&key),
        count => counts.insert(key, count),
    }
}

/// The second parts of the keys that begin with `inode`.
fn paired_with<V: Unpack + Digest>(
    tree: &PackedTree<(InodeId, InodeId), V>,
    inode: InodeId,
) -> impl Iterator<Item = InodeId> {
    tree.range(Included(&(inode, InodeId(0))), Unbounded)
        .map_while(move |((first, second), _)| (first == inode).then_some(second))
}

impl Ancestry {
    pub(super) fn count_name(&mut self, inode: InodeId, parent: InodeId, change: i64) {
        count(&mut self.parents, (inode, parent), change);
    }

    pub(super) fn count_session(&mut self, owner: &SessionOwner, change: i64) {
        if let Some(limits) = owner.limits.filter(|limits| limits.directory != 0) {
            count(&mut self.scopes, InodeId(limits.directory), change);
        }
    }

    /// A directory and those above it. The bound guards against a cycle in a damaged table.
    fn upward(&self, directory: InodeId) -> impl Iterator<Item = InodeId> {
        std::iter::successors(Some(directory), |below| paired_with(&self.parents, *below).next())
            .take(self.parents.len() + 1)
    }

    /// Whether an inode is `scope`, has a name below it, or lost its last name there.
    pub(super) fn is_within(&self, inode: InodeId, scope: InodeId) -> bool {
        inode == scope
            || paired_with(&self.parents, inode).any(|parent| self.upward(parent).any(|above| above == scope))
            || self.orphans.contains(&(inode, scope))
    }

    pub(super) fn add_orphan(&mut self, inode: InodeId, last_parent: InodeId) {
        if self.scopes.len() > 0 {
            let scopes: Vec<_> = self.upward(last_parent).filter(|above| self.scopes.contains(above)).collect();
            scopes.into_iter().for_each(|scope| self.orphans.insert((inode, scope), ()));
        }
    }

    pub(super) fn remove_orphan(&mut self, inode: InodeId) {
        let scopes: Vec<_> = paired_with(&self.orphans, inode).collect();
        scopes.into_iter().for_each(|scope| _ = self.orphans.remove(&(inode, scope)));
    }

    pub(super) fn bytes(&self) -> usize {
        self.parents.bytes() + self.orphans.bytes()
    }

    pub(super) fn records(&self) -> impl Iterator<Item = Record> {
        self.orphans
            .iter()
            .map(|((inode, scope), ())| Record::OrphanScope(OrphanScope { inode: inode.0, directory: scope.0 }))
    }
}

impl Table {
    pub(super) fn restore_orphan_scope(
        &mut self,
        OrphanScope { inode, directory }: OrphanScope,
    ) -> Result<(), RestoreError> {
        if !self.has_owners() || !self.is_orphan(InodeId(inode)) {
            return Err(RestoreError::Malformed("the scope of an inode that is no orphan"));
        }
        self.ancestry.orphans.insert((InodeId(inode), InodeId(directory)), ());
        Ok(())
    }

    pub(super) fn ancestry_is_consistent(&self) -> bool {
        let mut derived = Ancestry { orphans: self.ancestry.orphans.clone(), ..Ancestry::default() };
        self.dentries.iter().for_each(|(key, dentry)| derived.count_name(dentry.inode, key.inode(), 1));
        self.sessions
            .iter()
            .filter_map(|(_, session)| session.owner.as_ref())
            .for_each(|owner| derived.count_session(owner, 1));
        derived == self.ancestry && derived.orphans.iter().all(|((inode, _), ())| self.is_orphan(inode))
    }
}
