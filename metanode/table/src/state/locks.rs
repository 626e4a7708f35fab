//! The Object Locks that are in force, and their end ([decision 31](../../../../docs/internals/decisions/0031-object-lock.md)).

use super::volume::clock::Present;
use crate::Table;
use crate::level::LOCK_LEVEL;
use crate::tree::PackedTree;
use crate::tree::hasher::{Digest, Hasher};
use bytes::Bytes;
use holdfast_common::InodeId;
use holdfast_proto::meta::Kind;
use holdfast_proto::object::{Lock, Record};
use holdfast_proto::snapshot::LockRecord;
use prost::Message as _;
use std::fmt::Debug;
use std::ops::Bound::{Included, Unbounded};

pub(crate) const MILLISECOND_NS: i64 = 1_000_000;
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
    LockRecord::decode(stored).expect("the table has encoded it")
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
}

impl Table {
    /// The number of files that Object Lock retains; `None` if the table cannot enforce locks yet.
    pub fn locked_count(&self) -> Option<u64> {
        (self.feature_level() >= LOCK_LEVEL && self.configuration.is_some()).then(|| self.locks.by_inode.len() as u64)
    }

    /// Whether Object Lock keeps an inode in its place: a retained file, a directory above one, or the `.s3` of their bucket.
    pub fn is_retained(&self, inode: InodeId) -> bool {
        !self.locks.is_empty() && (self.ancestry.is_pinned(inode) || self.store_directory() == Some(inode))
    }

    /// Whether a copy of this table is older, and lacks one of its locks. The newest of several copies is never outdated.
    pub fn outdates_locks_of(&self, copy: &Self) -> bool {
        let position = |it: &Self| (it.configuration().map(|it| it.incarnation), it.running_ms(), it.last_time_ns());
        // After an earlier import, the same number may belong to another inode.
        let content = |table: &Self, inode| table.inodes.get(&InodeId(inode)).map(|it| (it.btime_ns, it.data_version));
        let is_kept = |LockRecord { inode, lock, .. }: LockRecord| {
            let (ours, theirs) = (lock.unwrap_or_default(), copy.locks.get(inode).unwrap_or_default());
            theirs.outlasts(&ours)
                && (theirs.is_held() || !ours.is_held())
                && content(self, inode) == content(copy, inode)
        };
        position(copy) < position(self) && !self.locks.records().all(is_kept)
    }

    pub(crate) fn stored_record(&self, id: InodeId) -> Record {
        Record::read(self.key_entry(id).unwrap_or_default().record)
    }

    /// Whether it is the `.s3` of a bucket with Object Lock.
    pub(crate) fn is_locking_store(&self, id: InodeId) -> bool {
        self.store_directory() == Some(id) && self.stored_record(id).settings.is_some_and(|it| it.object_lock.is_some())
    }

    pub(crate) fn store_directory(&self) -> Option<InodeId> {
        self.dentry(InodeId::ROOT, b".s3").map(|it| it.inode)
    }

    /// The lock in the record of a file that was not modified since.
    pub(crate) fn declared_lock(&self, id: InodeId) -> Option<Lock> {
        let entry = self.key_entry(id).ok().filter(|it| !it.is_modified)?;
        entry.attr.filter(|it| it.kind() == Kind::File).and(Record::read(entry.record).lock)
    }

    fn running_ms(&self) -> i64 {
        self.timeline().map_or(0, |it| it.running_ns / MILLISECOND_NS)
    }

    /// Enforces the lock in a file's record, in place of the former one. The caller has checked that change.
    pub(crate) fn enforce_lock(&mut self, id: InodeId, sender_ms: Option<i64>, now_ns: i64) {
        let former = self.release_lock(id).unwrap_or_default();
        let is_lockable = self.feature_level() >= LOCK_LEVEL && self.inodes.get(&id).is_some_and(|it| it.nlink > 0);
        let Some(mut lock) = self.declared_lock(id).filter(|_| is_lockable) else { return };
        let old = former.lock.unwrap_or_default();
        let remaining_ms = lock.until_ms.saturating_sub(sender_ms.unwrap_or(now_ns / MILLISECOND_NS));
        let mut due_ms = self.running_ms().saturating_add(remaining_ms);
        if old.has_retention() && lock.outlasts(&old) {
            // Otherwise an extension under a clock that has jumped would shorten it.
            due_ms = due_ms.max(former.due_ms);
        } else if remaining_ms <= 0 {
            lock = Lock { is_held: lock.is_held, ..Lock::default() };
        }
        let is_stronger = !old.outlasts(&lock) || (lock.is_held() && !old.is_held());
        let last_snapshot = if is_stronger { self.governance.last_snapshot } else { former.last_snapshot };
        self.add_lock(LockRecord { inode: id.0, lock: Some(lock), due_ms, last_snapshot });
    }

    /// `None` if it protects nothing, or is impossible.
    pub(crate) fn add_lock(&mut self, record: LockRecord) -> Option<()> {
        let (id, lock) = (InodeId(record.inode), record.lock.filter(|it| it.has_retention() || it.is_held())?);
        self.inodes
            .get(&id)
            .filter(|it| it.kind == Kind::File && it.nlink > 0 && !self.locks.by_inode.contains(&id))?;
        self.locks.by_inode.insert(id, record.encode_to_vec().into());
        self.locks.by_snapshot.insert((record.last_snapshot, id), ());
        if lock.has_retention() {
            self.locks.by_due.insert((record.due_ms, id), ());
        }
        self.ancestry.count_pin(id, 1);
        Some(())
    }

    pub(crate) fn release_lock(&mut self, id: InodeId) -> Option<LockRecord> {
        let record = decode(self.locks.by_inode.get(&id)?);
        self.locks.by_inode.remove(&id);
        self.locks.by_snapshot.remove(&(record.last_snapshot, id));
        self.locks.by_due.remove(&(record.due_ms, id));
        self.ancestry.count_pin(id, -1);
        Some(record)
    }

    /// Ends retention periods that are over by both the running time and the clock.
    pub(crate) fn expire_locks(&mut self, now_ns: i64) {
        for _ in 0..EXPIRED_MAX {
            let due = self.locks.next_due().filter(|(due_ms, _)| *due_ms <= self.running_ms());
            let Some(mut record) = due.and_then(|(_, id)| self.release_lock(id)) else { return };
            let lock = record.lock.unwrap_or_default();
            match lock.until_ms.saturating_sub(now_ns / MILLISECOND_NS) {
                ..=0 => record.lock = Some(Lock { is_held: lock.is_held, ..Lock::default() }),
                remaining_ms => record.due_ms = self.running_ms() + remaining_ms.min(RECHECK_MS_MAX),
            }
            self.add_lock(record);
        }
    }

    /// Whether an entry would find a retention period to examine.
    pub(crate) fn has_due_lock(&self, now: Present) -> bool {
        let unrecorded_ns = self.timeline().zip(now.reading).map_or(0, |(it, reading)| it.unrecorded_ns(reading));
        self.locks.next_due().is_some_and(|(due_ms, _)| due_ms <= self.running_ms() + unrecorded_ns / MILLISECOND_NS)
    }
}
