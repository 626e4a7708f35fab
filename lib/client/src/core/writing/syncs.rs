//! Operations that wait until written data is committed.

use super::writeback::jobs::SMALL_JOB_BYTES;
use crate::core::files::inode::Waiter;
use crate::core::{Core, OpId, State, Then};
use holdfast_common::InodeId;
use holdfast_common::limits::SESSION_LEASE_MS;
use std::time::Duration;

/// With more unflushed data, a deferred close waits: it could not be flushed within seconds, which would delay recalls.
const HELD_BACK_BYTES_MAX: usize = 32 << 20;
/// A session with less left has missed several keep-alives.
const SESSION_LEFT_MIN: Duration = Duration::from_millis(SESSION_LEASE_MS as u64 / 2);

impl Core {
    /// Continues an operation once all earlier writes to the inode are committed or lost.
    pub(in crate::core) fn flush(&mut self, op: OpId, inode: InodeId, then: Then) {
        let is_fsync = matches!(then, Then::Report { closing: false, .. });
        let gathers = is_fsync && self.gathers_syncs(inode);
        if !gathers {
            self.writeback.expedite(inode, &mut self.files);
        }
        if let Some(state) = self.files.inode(inode) {
            state.rhythm.was_fsynced |= matches!(then, Then::Report { .. } | Then::Secured(..));
            state.is_dirty_due |= gathers;
        }
        let left = self.wait_for(op, inode);
        self.operations.set(op, State::Flushing { left, then });
        self.after_flush(op);
    }

    /// Whether a sync leaves a file's dirty data unfrozen while it waits for earlier ones. Generations commit one at a time, so
    /// concurrent callers must share one. Data for the datanodes can be written while one other generation commits.
    pub(super) fn gathers_syncs(&self, id: InodeId) -> bool {
        self.files.get(id).filter(|it| it.is_awaited() && self.cache.may_hold_back(id)).is_some_and(|inode| {
            let ahead_max = usize::from(!self.takes_inline(inode.dirty_bytes()));
            (1..SMALL_JOB_BYTES).contains(&inode.dirty_bytes()) && inode.generations_count() > ahead_max
        })
    }

    /// For the release of a handle, and for a close with `asyncdirs`. Any other close commits the file.
    pub(in crate::core) fn flush_for_close(&mut self, op: OpId, inode: InodeId, then: Then) {
        if self.outlasts_close(inode) { self.go_on(op, then) } else { self.flush(op, inode, then) }
    }

    /// Makes the operation wait for the inode's frozen generations, and for dirty data that is due. Returns 1 if there are any, or else 0.
    fn wait_for(&mut self, op: OpId, inode: InodeId) -> usize {
        let Some(state) = self.files.inode(inode) else { return 0 };
        let through = state.frozen_through() + u64::from(state.is_dirty_due);
        let waits = !state.has_ended(through);
        state.rhythm.note_sync(waits);
        if waits {
            state.wait(through, Waiter::Op(op));
            // A batch may carry the data, and its commit follows the file's changes in any case.
            self.asyncdirs.journal.hurry(self.cache.position_of(inode.0));
        }
        waits.into()
    }

    pub(in crate::core) fn sync(&mut self, op: OpId, then: Then) {
        self.asyncdirs.journal.hurry_all();
        self.writeback.freeze_everything(&mut self.files);
        let left = self.files.unflushed().into_iter().map(|inode| self.wait_for(op, inode)).sum();
        self.operations.set(op, State::Flushing { left, then });
        self.after_flush(op);
    }

    /// The generations of one file have ended.
    pub(super) fn flushed(&mut self, op: OpId) {
        let Some(State::Flushing { left, .. }) = self.operations.state_mut(op) else { return };
        *left -= 1;
        self.after_flush(op);
    }

    /// Continues an operation if it waits for no more files.
    fn after_flush(&mut self, op: OpId) {
        let is_done = matches!(self.operations.state(op), Some(State::Flushing { left: 0, .. }));
        let Some(Some(State::Flushing { then, .. })) = is_done.then(|| self.operations.take_state(op)) else { return };
        match then {
            Then::Written { inode, .. } => self.settle(op, inode, then),
            Then::Report { handle, .. } => {
                self.settle(op, self.files.of_handle(handle).map_or(InodeId(0), |it| it.id), then)
            }
            then => self.go_on(op, then),
        }
    }

    /// Whether a file's data may stay in memory across a change of its attributes, the release of a handle or a deferred close. It may
    /// not if space is short or the session is at risk, because no later call may be able to report a failure.
    pub(in crate::core) fn outlasts_close(&self, id: InodeId) -> bool {
        let used_bytes = self.admission.memory.used_bytes();
        self.cache.may_hold_back(id)
            && !self.rules.may_lose_access()
            && self.session.lease_left(self.now) > Some(SESSION_LEFT_MIN)
            && used_bytes <= HELD_BACK_BYTES_MAX
            && self.admission.cover.covers((used_bytes + HELD_BACK_BYTES_MAX) as u64, self.now)
            && self.files.get(id).is_some_and(|inode| !inode.was_truncated)
    }
}
