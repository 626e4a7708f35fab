//! The Object Locks that are in force, and their end ([decision 31](../../../../docs/internals/decisions/0031-object-lock.md)).

use super::namespace::Namespace;
use super::volume::{MILLISECOND_NS, Present, Volume};
use crate::level::LOCK_LEVEL;
use crate::tree::{Digest, Hasher, PackedTree};
use bytes::Bytes;
use holdfast_common::InodeId;
use holdfast_proto::Wire as _;
use holdfast_proto::meta::Kind;
use holdfast_proto::object::Lock;
use holdfast_proto::snapshot::LockRecord;
use std::ops::Bound::{Included, Unbounded};

/// Retention periods that one entry examines.
const EXPIRED_MAX: usize = 256;
/// The longest wait before a clock that is behind the running time is read again.
const RECHECK_MS_MAX: i64 = 600_000;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Locks {
    /// Encoded records.
    by_inode: PackedTree<InodeId, Bytes>,
    /// Those with a retention, by `due_ms`. Derived.
    by_due: PackedTree<(i64, InodeId), ()>,
    /// By `last_snapshot`. Derived.
    by_snapshot: PackedTree<(u64, InodeId), ()>,
}

crate::tree::paged!(Locks: by_inode, by_due, by_snapshot);

impl Digest for Locks {
    /// Builds that know no locks have the same digest of a table without any.
    fn feed(&self, to: &mut Hasher) {
        if !self.is_empty() {
            self.by_inode.feed(to);
        }
    }
}

fn decode(stored: Bytes) -> LockRecord {
    LockRecord::decode_shared(&stored).expect("the table has encoded it")
}

impl Locks {
    pub(crate) fn is_empty(&self) -> bool {
        self.by_inode.len() == 0
    }

    pub(crate) fn bytes(&self) -> usize {
        self.by_inode.bytes() + self.by_due.bytes() + self.by_snapshot.bytes()
    }

    pub(crate) fn records(&self) -> impl Iterator<Item = LockRecord> {
        self.by_inode.iter().map(|(_, stored)| decode(stored))
    }

    pub(crate) fn next_due(&self) -> Option<(i64, InodeId)> {
        self.by_due.iter().next().map(|(key, ())| key)
    }

    pub(crate) fn record(&self, inode: u64) -> Option<LockRecord> {
        self.by_inode.get(&InodeId(inode)).map(decode)
    }

    pub(crate) fn get(&self, inode: u64) -> Option<Lock> {
        self.record(inode)?.lock
    }

    pub(crate) fn are_all_in(&self, snapshot: u64) -> bool {
        self.by_snapshot.range(Included(&(snapshot, InodeId(0))), Unbounded).next().is_none()
    }

    /// `None` if it protects nothing, or is impossible.
    pub(crate) fn add(&mut self, record: LockRecord, namespace: &mut Namespace) -> Option<()> {
        let (id, lock) = (InodeId(record.inode), record.lock.filter(|it| it.has_retention() || it.is_held())?);
        namespace
            .inodes()
            .get(&id)
            .filter(|it| it.kind == Kind::File && it.nlink > 0 && !self.by_inode.contains(&id))?;
        self.by_inode.insert(id, record.encode_to_vec().into());
        self.by_snapshot.insert((record.last_snapshot, id), ());
        if lock.has_retention() {
            self.by_due.insert((record.due_ms, id), ());
        }
        namespace.ancestry_mut().count_pin(id, 1);
        Some(())
    }

    pub(crate) fn release(&mut self, id: InodeId, namespace: &mut Namespace) -> Option<LockRecord> {
        let record = decode(self.by_inode.get(&id)?);
        self.by_inode.remove(&id);
        self.by_snapshot.remove(&(record.last_snapshot, id));
        self.by_due.remove(&(record.due_ms, id));
        namespace.ancestry_mut().count_pin(id, -1);
        Some(record)
    }

    /// Ends retention periods that are over by both the running time and the clock.
    pub(crate) fn expire(&mut self, namespace: &mut Namespace, running_ms: i64, now_ns: i64) {
        for _ in 0..EXPIRED_MAX {
            let due = self.next_due().filter(|(due_ms, _)| *due_ms <= running_ms);
            let Some(mut record) = due.and_then(|(_, id)| self.release(id, namespace)) else { return };
            let lock = record.lock.unwrap_or_default();
            match lock.until_ms.saturating_sub(now_ns / MILLISECOND_NS) {
                ..=0 => record.lock = Some(Lock { is_held: lock.is_held, ..Lock::default() }),
                remaining_ms => record.due_ms = running_ms + remaining_ms.min(RECHECK_MS_MAX),
            }
            self.add(record, namespace);
        }
    }

    /// Whether an entry would find a retention period to examine.
    pub(crate) fn is_due(&self, volume: &Volume, now: Present) -> bool {
        let unrecorded_ns = volume.timeline().zip(now.reading).map_or(0, |(it, reading)| it.unrecorded_ns(reading));
        self.next_due().is_some_and(|(due_ms, _)| due_ms <= volume.running_ms() + unrecorded_ns / MILLISECOND_NS)
    }

    /// `None` if the table cannot enforce locks yet.
    pub(crate) fn count(&self, volume: &Volume) -> Option<u64> {
        (volume.feature_level() >= LOCK_LEVEL && volume.configuration().is_some()).then(|| self.by_inode.len() as u64)
    }
}
