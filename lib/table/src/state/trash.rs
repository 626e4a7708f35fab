//! The entries of the trash, in the order of their removal.

pub(crate) mod ledger;

use super::extents::PAGE;
use super::getters;
use super::namespace::Namespace;
use crate::records::Inode;
use crate::tree::{Digest, Hasher, PackedTree};
use bytes::Bytes;
use holdfast_common::InodeId;
use holdfast_proto::Wire as _;
use holdfast_proto::volume::{Actor, Purge, Quota, Remover, Trashed};
use ledger::{Charge, Ledger, Usage, WHOLE};
use std::ops::Bound::{Excluded, Included, Unbounded};

/// Entries that one command purges.
pub const PURGED_MAX: usize = holdfast_proto::volume::Purge::IDS_MAX;
/// The longest name of a program on Linux.
const PROGRAM_BYTES_MAX: usize = 15;
/// Entries this close may belong to one deletion, which `trash restore` allows the same pause.
const PAUSE_NS: u64 = 30_000_000_000;
/// Marks the keys of `removers` that hold actors. A checkpoint identifies trees by position, so it cannot take another.
const ACTOR: u64 = 1 << 63;
/// Likewise marks the keys of `payers` that hold the encoded quota of a directory.
const QUOTA: u64 = 1 << 63;

/// The time, the inode with its former parent, and the path.
type Entry = ((i64, (InodeId, u64)), Bytes);

/// Removed names by id.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Trash {
    entries: PackedTree<u64, Entry>,
    /// The process id and program of the entries that have one. Under [`ACTOR`], the encoded actor of each entry that has
    /// another one than its predecessor.
    removers: PackedTree<u64, (u64, Bytes)>,
    /// The entries that a rename replaced.
    replaced: PackedTree<u64, ()>,
    /// The quotas of the entries that had any.
    payers: PackedTree<u64, Bytes>,
    /// The entries whose deletion has lost its preceding part.
    truncated: PackedTree<u64, ()>,
    ledger: Ledger,
    /// Derived.
    by_inode: PackedTree<(InodeId, u64), ()>,
}

crate::tree::paged!(Trash: entries, removers, replaced, payers, truncated, ledger, by_inode);

impl Digest for Trash {
    fn feed(&self, to: &mut Hasher) {
        self.entries.feed(to);
        // Replicas of earlier releases must compute the same digest.
        if self.removers.len() + self.replaced.len() > 0 {
            self.removers.feed(to);
            self.replaced.feed(to);
        }
        if self.payers.len() + self.truncated.len() > 0 {
            self.payers.feed(to);
            self.truncated.feed(to);
        }
    }
}

impl Trash {
    getters!(ledger: Ledger);

    pub(crate) fn has(&self, inode: InodeId) -> bool {
        self.count() > 0 && self.latest_of(inode).is_some()
    }

    pub(crate) fn latest_of(&self, inode: InodeId) -> Option<u64> {
        self.by_inode.at_or_before(&(inode, u64::MAX)).and_then(|((found, id), ())| (found == inode).then_some(id))
    }

    pub(crate) fn ids_of(&self, inode: InodeId) -> impl Iterator<Item = u64> {
        self.by_inode.range(Included(&(inode, 0_u64)), Included(&(inode, u64::MAX))).map(|((_, id), ())| id)
    }

    pub(crate) fn get(&self, id: u64) -> Option<Trashed> {
        self.entries_from(id).next().filter(|it| it.id == id)
    }

    pub(crate) fn entries_from(&self, id: u64) -> impl Iterator<Item = Trashed> {
        self.entries.range(Included(&id), Unbounded).map(|(id, ((removed_ns, (inode, parent)), path))| Trashed {
            id,
            removed_ns,
            inode: inode.0,
            path,
            parent,
            remover: self.removers.get(&id).map(|(pid, program)| Remover { pid: pid.try_into().unwrap_or(0), program }),
            was_replaced: self.replaced.contains(&id),
            payer: self.payers.get(&id).unwrap_or_default(),
            follows_purged: self.truncated.contains(&id),
            actor: Some(self.actor_of(id))
                .filter(|it| !it.is_empty())
                .and_then(|it| Actor::decode_shared(&it).ok())
                .map(Box::new),
            quota: self.payers.get(&(id | QUOTA)).and_then(|it| Quota::decode_shared(&it).ok()).map(Box::new),
        })
    }

    /// Empty if there is none.
    fn actor_of(&self, id: u64) -> Bytes {
        let found = self.removers.at_or_before(&(id | ACTOR)).filter(|(key, _)| key & ACTOR != 0);
        found.map(|(_, (_, actor))| actor).unwrap_or_default()
    }

    /// Sets the actor of an entry, or forgets the entry. The next one keeps its own.
    fn set_actor(&mut self, id: u64, actor: Option<Bytes>) {
        let next = self.entries.range(Excluded(&id), Unbounded).next().map(|(next, _)| (next, self.actor_of(next)));
        self.removers.remove(&(id | ACTOR));
        for (id, actor) in actor.map(|it| (id, it)).into_iter().chain(next) {
            self.removers.remove(&(id | ACTOR));
            if self.actor_of(id) != actor {
                self.removers.insert(id | ACTOR, (0, actor));
            }
        }
    }

    pub(crate) fn newest_ns(&self) -> Option<i64> {
        let (id, _) = self.entries.at_or_before(&u64::MAX)?;
        self.entries_from(id).next().map(|it| it.removed_ns)
    }

    pub(crate) fn bytes(&self) -> usize {
        let details = self.removers.bytes() + self.replaced.bytes() + self.payers.bytes() + self.truncated.bytes();
        self.entries.bytes() + details + self.by_inode.bytes() + self.ledger.memory_bytes()
    }

    /// The mapped bytes of the files that only the trash keeps.
    pub fn size_bytes(&self) -> u64 {
        self.ledger.usage(WHOLE).0
    }

    /// The number of entries.
    pub fn count(&self) -> u64 {
        self.entries.len() as u64
    }

    pub(crate) fn inode_of(&self, id: u64) -> Option<InodeId> {
        self.entries.get(&id).map(|((_, (inode, _)), _)| inode)
    }

    /// `None` if the id is in use or too large.
    pub(crate) fn insert(&mut self, trashed: Trashed) -> Option<()> {
        let Trashed { id, removed_ns, inode, path, parent, remover, was_replaced, payer, follows_purged, actor, quota } =
            trashed;
        (id < ACTOR && !self.entries.contains(&id)).then(|| {
            self.set_actor(id, Some(actor.map(|it| it.encode_to_vec().into()).unwrap_or_default()));
            self.entries.insert(id, ((removed_ns, (InodeId(inode), parent)), path));
            if let Some(Remover { pid, mut program }) = remover {
                program.truncate(PROGRAM_BYTES_MAX);
                self.removers.insert(id, (pid.into(), program));
            }
            if was_replaced {
                self.replaced.insert(id, ());
            }
            if !payer.is_empty() {
                self.payers.insert(id, payer);
            }
            if let Some(quota) = quota {
                self.payers.insert(id | QUOTA, quota.encode_to_vec().into());
            }
            if follows_purged {
                self.truncated.insert(id, ());
            }
            self.by_inode.insert((InodeId(inode), id), ());
        })
    }

    /// Returns the time of the entry.
    pub(crate) fn remove(&mut self, id: u64) -> Option<i64> {
        let ((removed_ns, (inode, _)), _) = self.entries.remove(&id)?;
        self.removers.remove(&id);
        self.set_actor(id, None);
        self.replaced.remove(&id);
        self.payers.remove(&id);
        self.payers.remove(&(id | QUOTA));
        self.truncated.remove(&id);
        self.by_inode.remove(&(inode, id));
        Some(removed_ns)
    }

    /// Brings the ledger up to date with an inode and its entries.
    pub(crate) fn recount(&mut self, number: InodeId, inode: Option<Inode>) {
        let charge = self.charge_of(number, inode);
        self.ledger.set(number, charge);
    }

    fn charge_of(&self, number: InodeId, inode: Option<Inode>) -> Option<Charge> {
        inode.filter(|it| it.nlink == 0).zip(self.latest_of(number)).map(|(inode, id)| Charge {
            id,
            uid: inode.uid.into(),
            bytes: inode.mapped_pages.saturating_mul(PAGE),
            payer: self.payers.get(&id).unwrap_or_default(),
        })
    }

    /// Marks the entry that continues the deletion of a purged one.
    pub(crate) fn mark_successor(&mut self, id: u64, uid: u32, removed_ns: i64) {
        let next = self.ledger.next_after((WHOLE, uid.into()), id).and_then(|(next, _)| self.get(next));
        if let Some(next) = next.filter(|it| it.removed_ns.abs_diff(removed_ns) <= PAUSE_NS) {
            self.truncated.insert(next.id, ());
        }
    }

    /// The next entries that must go for a pool to fit into `limit`. A file is freed only with all of its entries.
    pub(crate) fn beyond(&self, pool: u64, limit: Usage) -> Option<Purge> {
        let inodes = self.ledger.victims(pool, limit, PURGED_MAX).into_iter().filter_map(|id| self.inode_of(id));
        let ids = Vec::from_iter(inodes.flat_map(|inode| self.ids_of(inode)).take(PURGED_MAX));
        (!ids.is_empty()).then_some(Purge { ids })
    }

    /// The next entries that must go for the trash to have at most this size.
    pub fn shrink_to(&self, size_bytes: u64) -> Option<Purge> {
        self.beyond(WHOLE, (size_bytes, u64::MAX))
    }

    /// The oldest entries, as far as they have expired.
    pub(crate) fn expired(&self, retention_s: u64, age_ns: impl Fn(i64) -> i64) -> Option<Purge> {
        let is_due = |it: &Trashed| u64::try_from(age_ns(it.removed_ns) / 1_000_000_000).unwrap_or(0) >= retention_s;
        let ids: Vec<_> = self.entries_from(0).take(PURGED_MAX).take_while(is_due).map(|it| it.id).collect();
        (!ids.is_empty()).then_some(Purge { ids })
    }

    pub(crate) fn adds_up(&self, namespace: &Namespace) -> bool {
        self.ledger.matches(self.entries_from(0).filter_map(|entry| {
            let inode = InodeId(entry.inode);
            Some((inode, self.charge_of(inode, namespace.inodes().get(&inode)).filter(|it| it.id == entry.id)?))
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Entry n was removed at second n.
    fn trash_of(inodes: &[u64]) -> Trash {
        let mut trash = Trash::default();
        for (id, &inode) in (1u64..).zip(inodes) {
            let (removed_ns, remover) = (id.cast_signed() * 1_000_000_000, Some(Remover::default()));
            trash.insert(Trashed { id, inode, removed_ns, remover, was_replaced: true, ..Trashed::default() }).unwrap();
        }
        trash
    }

    #[test]
    fn an_inode_stays_until_its_last_entry_is_removed() {
        let mut trash = trash_of(&[7, 7]);
        assert_eq!(trash.insert(Trashed { id: 2, inode: 8, ..Trashed::default() }), None);
        assert_eq!((trash.remove(2), trash.remove(2)), (Some(2_000_000_000), None));
        assert!(trash.has(InodeId(7)) && !trash.has(InodeId(8)));
        trash.remove(1);
        assert_eq!(trash, Trash::default());
    }

    #[test]
    fn the_oldest_entries_expire_by_age() {
        let trash = trash_of(&[7, 8, 9]);
        let due = |retention_s| trash.expired(retention_s, |removed_ns| 10_000_000_000 - removed_ns).map(|it| it.ids);
        assert_eq!([due(10), due(9)], [None, Some(vec![1])]);
    }

    #[test]
    fn entries_keep_their_actors_and_store_one_for_each_run() {
        let (mut trash, mut random) = (Trash::default(), holdfast_common::Random::new(1));
        let mut expected = std::collections::BTreeMap::new();
        for _ in 0..2000 {
            let (id, uid) = (random.below(12), u32::try_from(random.below(3)).unwrap());
            let actor = (uid > 0).then(|| Box::new(Actor { uid: Some(uid), ..Actor::default() }));
            if trash.insert(Trashed { id, actor: actor.clone(), ..Trashed::default() }).is_some() {
                expected.insert(id, actor);
            } else {
                (_, _) = (trash.remove(id), expected.remove(&id));
            }
            assert!(trash.entries_from(0).map(|it| it.actor).eq(expected.values().cloned()));
            let mut runs = Vec::from_iter([None].into_iter().chain(expected.values().cloned()));
            runs.dedup();
            assert_eq!(trash.removers.len(), runs.len() - 1);
        }
    }
}
