//! Enforces the Object Lock in a file's record, and reports the locks in force.

use crate::Table;
use crate::level::LOCK_LEVEL;
use crate::state::MILLISECOND_NS;
use holdfast_common::InodeId;
use holdfast_proto::object::Lock;
use holdfast_proto::snapshot::LockRecord;

impl Table {
    /// The number of files that Object Lock retains; `None` if the table cannot enforce locks yet.
    pub fn locked_count(&self) -> Option<u64> {
        self.locks.count(&self.volume)
    }

    /// Whether Object Lock keeps an inode in its place: a retained file, a directory above one, or the `.s3` of their bucket.
    pub fn is_retained(&self, inode: InodeId) -> bool {
        self.lock_guard().is_retained(inode)
    }

    /// Whether a copy of this table is older, and lacks one of its locks. The newest of several copies is never outdated.
    pub fn outdates_locks_of(&self, copy: &Self) -> bool {
        let position =
            |it: &Self| (it.configuration().map(|it| it.incarnation), it.volume.running_ms(), it.last_time_ns());
        // After an earlier import, the same number may belong to another inode.
        let content = |table: &Self, inode| {
            table.namespace.inodes().get(&InodeId(inode)).map(|it| (it.btime_ns, it.data_version))
        };
        let is_kept = |LockRecord { inode, lock, .. }: LockRecord| {
            let (ours, theirs) = (lock.unwrap_or_default(), copy.locks.get(inode).unwrap_or_default());
            theirs.outlasts(&ours)
                && (theirs.is_held() || !ours.is_held())
                && content(self, inode) == content(copy, inode)
        };
        position(copy) < position(self) && !self.locks.records().all(is_kept)
    }

    /// Enforces the lock in a file's record, in place of the former one. The caller has checked that change.
    pub(super) fn enforce_lock(&mut self, id: InodeId, sender_ms: Option<i64>, now_ns: i64) {
        let former = self.locks.release(id, &mut self.namespace).unwrap_or_default();
        let is_lockable =
            self.feature_level() >= LOCK_LEVEL && self.namespace.inodes().get(&id).is_some_and(|it| it.nlink > 0);
        let Some(mut lock) = self.view().declared_lock(id).filter(|_| is_lockable) else { return };
        let old = former.lock.unwrap_or_default();
        let remaining_ms = lock.until_ms.saturating_sub(sender_ms.unwrap_or(now_ns / MILLISECOND_NS));
        let mut due_ms = self.volume.running_ms().saturating_add(remaining_ms);
        if old.has_retention() && lock.outlasts(&old) {
            // Otherwise an extension under a clock that has jumped would shorten it.
            due_ms = due_ms.max(former.due_ms);
        } else if remaining_ms <= 0 {
            lock = Lock { is_held: lock.is_held, ..Lock::default() };
        }
        let is_stronger = !old.outlasts(&lock) || (lock.is_held() && !old.is_held());
        let last_snapshot = if is_stronger { self.volume.last_snapshot } else { former.last_snapshot };
        self.locks.add(LockRecord { inode: id.0, lock: Some(lock), due_ms, last_snapshot }, &mut self.namespace);
    }
}
