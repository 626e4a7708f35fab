//! The checks that precede every operation. All but the credential's decide by the operation's [effects](holdfast_proto::effects).

pub(crate) mod access;
pub(crate) mod crossing;
mod flags;
pub(crate) mod modes;
pub(crate) mod object_lock;
mod store;

use crate::{Denial, Table};
use holdfast_common::SessionId;
use holdfast_proto::effects::Effect;
use holdfast_proto::meta::mutation::Op;
use object_lock::LockGuard;

type Check = Result<(), Denial>;

impl Table {
    /// `was_buffered`: a mount has already reported the operation as done.
    /// Sessions remember refusals, so the order of the checks is part of the stored format.
    pub(crate) fn check_guards(
        &self,
        op: &Op,
        effects: &[Effect<'_>],
        session: SessionId,
        was_buffered: bool,
    ) -> Check {
        self.access_of(session).check_change(op)?;
        modes::check(self.view(), &self.quotas, effects, session, was_buffered)?;
        flags::check(self.view(), effects)?;
        // A mount of an earlier release may have deferred it.
        if !was_buffered && self.knows_only_files(session) {
            store::check_name(effects)?;
        }
        self.scratch.store.iter().try_for_each(|it| store::check(self.view(), it.directory, effects))?;
        object_lock::check(self.lock_guard(), effects, session)
    }

    /// Refuses retained files, and those in snapshots, read-only volumes and replicas.
    pub fn check_open_for_writing(&self, session: SessionId, inode: u64) -> Check {
        modes::permit(self.volume.mode_for(session, false), [inode; 2], || true)?;
        self.lock_guard().check_unlocked(inode, session)
    }

    /// The count for heartbeats. It is at least 1 while a bucket can get a lock, which the next heartbeat would report too late.
    pub fn reported_locked_count(&self) -> Option<u64> {
        let may_lock = self.view().store_directory().is_some_and(|it| self.view().is_locking_store(it))
            && !self.lock_guard().is_fenced();
        self.locked_count().map(|count| count.max(u64::from(may_lock)))
    }

    pub(crate) fn lock_guard(&self) -> LockGuard<'_> {
        let Self { locks, trash, sessions, scratch, .. } = self;
        LockGuard { view: self.view(), locks, trash, sessions, locking: scratch.locking.as_deref() }
    }
}
