//! Requests that only show attributes. They see what a suspended or stalled session has committed, and do not end it (decision 37).
//!
//! No lease on such an inode comes with the answer, so the next request sees the rest as soon as the session has flushed it.

use super::{LeaseAccess, Leases, Lessor, Pending};
use holdfast_common::{InodeId, Rights, SessionId};
use holdfast_proto::lease::ByteRange;
use holdfast_proto::meta::Kind;

impl Leases {
    /// The sessions that are heard, but have not flushed in time, as of the last round of the upkeep.
    pub(crate) fn stalled(&self) -> impl Iterator<Item = SessionId> {
        self.recalls.stalled().iter().copied()
    }

    fn cannot_flush(&self, holder: SessionId, inode: InodeId, now_ms: u64) -> bool {
        let age_ms = |it: &Pending| self.suspensions.time_to_answer_ms(holder, it.issued_ms, now_ms);
        self.is_suspended(holder) || self.recalls.is_stalled_on(holder, inode, age_ms)
    }
}

impl<L: LeaseAccess> Lessor<'_, L> {
    pub(crate) fn may_have_open(&self, session: SessionId, inode: InodeId) -> bool {
        self.all.leases.rights(session, inode).contains(Rights::READ)
    }

    /// As [`Self::may_look`], but it waits only for sessions that can flush, and ends none.
    pub(crate) fn may_stat(&mut self, session: SessionId, inode: InodeId) -> bool {
        let holders = self.buffering(session, inode, ByteRange::ALL);
        if !holders.iter().all(|holder| self.all.cannot_flush(*holder, inode, self.now_ms)) {
            return self.exclusively(|it| !it.recall_buffers(session, inode, ByteRange::ALL)).unwrap_or(false);
        }
        !self.may_be_held(session, inode)
            || self.all.recovery.absent().iter().all(|it| *it == session || self.all.is_suspended(*it))
    }

    /// For an inode that a walk has met. It has also read the names of a directory.
    pub(crate) fn may_list(&mut self, session: SessionId, inode: InodeId) -> bool {
        match self.table.kind_of(inode) {
            Some(Kind::Directory) => self.may_look(session, inode),
            _ => self.may_stat(session, inode),
        }
    }

    /// Whether another session may have changes of an inode that [`Self::may_stat`] has let through.
    pub(crate) fn may_be_outdated(&self, session: SessionId, inode: InodeId) -> bool {
        !self.buffering(session, inode, ByteRange::ALL).is_empty() || self.is_in_doubt(session, inode)
    }

    /// The other sessions that may have changes of these bytes only in their memory.
    pub(super) fn buffering(&self, session: SessionId, inode: InodeId, bytes: ByteRange) -> Vec<SessionId> {
        let is_in_the_way = |holder: &SessionId| {
            self.all.leases.rights(*holder, inode).intersects(Rights::HOLD_BACK | Rights::DEFER)
                || self.all.leases.ranges(*holder, inode).held.overlaps(bytes)
        };
        self.all.others(session, inode, Rights::BUFFERING).filter(is_in_the_way).collect()
    }
}
