//! Requests that wait are spread over lanes, so that a change of the leases wakes few of them.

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

#[derive(Debug, Default)]
pub(crate) struct Wakeups {
    /// A bit for each lane.
    lanes: u128,
    /// The first inode in the way of the current request.
    obstacle: Option<InodeId>,
    /// The last barrier for which all watches were woken.
    announced_barrier: u64,
}

impl Wakeups {
    pub(crate) fn take_lanes(&mut self) -> u128 {
        std::mem::take(&mut self.lanes)
    }

    pub(crate) fn take_obstacle(&mut self) -> Option<InodeId> {
        self.obstacle.take()
    }

    /// Returns `is_clear`.
    pub(crate) fn note_way(&mut self, inode: InodeId, is_clear: bool) -> bool {
        self.obstacle = self.obstacle.or((!is_clear).then_some(inode));
        is_clear
    }

    pub(crate) fn wake(&mut self, lane: usize) {
        self.lanes |= 1 << lane;
    }

    pub(crate) fn wake_inode(&mut self, inode: InodeId) {
        self.lanes |= (1 << lane_of_inode(inode)) | (1 << BLOCKED_LANE);
    }

    /// Wakes all requests but watches.
    pub(crate) fn wake_blocked(&mut self) {
        self.lanes |= (u128::MAX << FIRST_INODE_LANE) | (1 << BLOCKED_LANE);
    }

    pub(crate) fn wake_all(&mut self) {
        self.lanes = u128::MAX;
    }

    pub(crate) fn announce_barrier(&mut self, barrier: u64) {
        if std::mem::replace(&mut self.announced_barrier, barrier) != barrier {
            self.wake_all();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn watches_are_woken_once_for_a_barrier_and_never_with_blocked_requests() {
        let (mut wakeups, watch) = (Wakeups::default(), 1_u128 << lane_of(SessionId(62)));
        for wanted in [watch, 0] {
            wakeups.announce_barrier(1);
            wakeups.wake_blocked();
            assert_eq!(wakeups.take_lanes() & watch, wanted);
        }
    }

    #[test]
    fn the_obstacle_is_the_first_inode_that_was_not_clear() {
        let mut wakeups = Wakeups::default();
        (1..4).for_each(|inode| _ = wakeups.note_way(InodeId(inode), inode == 1));
        assert_eq!([wakeups.take_obstacle(), wakeups.take_obstacle()], [Some(InodeId(2)), None]);
    }
}
