//! Requests that wait are spread over lanes, so that a change of the leases wakes few of them.

use super::Leases;
use holdfast_common::{InodeId, SessionId};

pub(crate) const LANES: usize = u128::BITS as usize;
/// Lane of the requests that wait for no particular inode. Those of watches follow, and then those of inodes.
pub(crate) const BLOCKED_LANE: usize = 0;
const FIRST_INODE_LANE: usize = LANES / 2;

/// Lane of a session's watch.
pub(crate) fn lane_of(session: SessionId) -> usize {
    1 + usize::try_from(session.0).unwrap_or(0) % (FIRST_INODE_LANE - 1)
}

pub(crate) fn lane_of_inode(inode: InodeId) -> usize {
    FIRST_INODE_LANE + usize::try_from(inode.0).unwrap_or(0) % (LANES - FIRST_INODE_LANE)
}

impl Leases {
    /// Lanes whose requests may go on since the last call, a bit for each.
    pub(crate) fn take_stirred(&mut self) -> u128 {
        std::mem::take(&mut self.stirred)
    }

    /// The first inode that has blocked a request since the last call. None while sessions attach: each wakes all blocked
    /// requests, whose retries are slowed only if they share a lane.
    pub(crate) fn take_obstacle(&mut self) -> Option<InodeId> {
        self.obstacle.take().filter(|_| self.absent.is_empty())
    }

    /// Returns `is_clear`.
    pub(super) fn note_way(&mut self, inode: InodeId, is_clear: bool) -> bool {
        self.obstacle = self.obstacle.or((!is_clear).then_some(inode));
        is_clear
    }

    pub(super) fn stir_inode(&mut self, inode: InodeId) {
        self.stirred |= (1 << lane_of_inode(inode)) | (1 << BLOCKED_LANE);
    }

    /// Wakes all requests but watches.
    pub(super) fn stir_blocked(&mut self) {
        self.stirred |= (u128::MAX << FIRST_INODE_LANE) | (1 << BLOCKED_LANE);
    }
}
