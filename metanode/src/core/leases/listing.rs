//! Requests that only show attributes. They see what a suspended session has committed, and do not end it (decision 37).
//!
//! No lease on such an inode comes with the answer, so the next request sees the rest as soon as the session has resumed.

use super::{LeaseAccess, Lessor};
use holdfast_common::{InodeId, Rights, SessionId};
use holdfast_proto::lease::ByteRange;
use holdfast_proto::meta::Kind;

impl<L: LeaseAccess> Lessor<'_, L> {
    /// As [`Self::may_look`], but it waits only for sessions that are not suspended, and needs none.
    pub(crate) fn may_stat(&mut self, session: SessionId, inode: InodeId) -> bool {
        // A reader asks for the size to find the end of its open file.
        if self.all.rights(session, inode).contains(Rights::READ) {
            return self.may_look(session, inode);
        }
        let is_suspended = |other: &SessionId| self.all.is_suspended(*other);
        if !self.buffering(session, inode, ByteRange::ALL).iter().all(is_suspended) {
            return self.exclusively(|it| !it.recall_buffers(session, inode, ByteRange::ALL)).unwrap_or(false);
        }
        !self.may_be_held(session, inode) || self.all.absent.iter().all(|it| *it == session || is_suspended(it))
    }

    /// For an inode that a walk has met. It has also read the names of a directory.
    pub(crate) fn may_list(&mut self, session: SessionId, inode: InodeId) -> bool {
        match self.table.kind_of(inode) {
            Some(Kind::Directory) => self.may_look(session, inode),
            _ => self.may_stat(session, inode),
        }
    }

    /// Whether a suspended session may have changes of an inode that [`Self::may_stat`] has let through.
    pub(crate) fn may_be_outdated(&self, session: SessionId, inode: InodeId) -> bool {
        !self.buffering(session, inode, ByteRange::ALL).is_empty() || self.is_in_doubt(session, inode)
    }

    /// The other sessions that may have changes of these bytes only in their memory.
    pub(super) fn buffering(&self, session: SessionId, inode: InodeId, bytes: ByteRange) -> Vec<SessionId> {
        let is_in_the_way = |holder: &SessionId| {
            self.all.rights(*holder, inode).intersects(Rights::HOLD_BACK | Rights::DEFER)
                || self.all.ranges_of(*holder, inode).held.overlaps(bytes)
        };
        self.all.others(session, inode, Rights::BUFFERING).filter(is_in_the_way).collect()
    }
}
