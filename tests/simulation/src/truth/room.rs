//! Want of room: whose disks become full, and what that excuses.

use holdfast_common::NodeId;
use holdfast_proto::meta::{BlockGroup, GroupSlot};

use crate::machines::CODE;

/// Knowledge of full disks.
#[derive(Default)]
pub(crate) struct Room {
    /// Machines whose disks may be full or out of service.
    may_lack: Vec<NodeId>,
    /// Too few disks of every group kept room at some time: a client may lose what it has taken in (R16).
    pub(crate) may_run_out: bool,
    /// Requests of clients that a table refused for want of space.
    pub(crate) refused_growth: u64,
}

impl Room {
    /// Disks of these machines may become full or go out of service from now on. Clients may not have heard of groups that are
    /// added later.
    pub(crate) fn begin(&mut self, may_lack: Vec<NodeId>, groups: &[BlockGroup]) {
        self.may_lack = may_lack;
        self.may_run_out = false;
        self.follow(groups);
    }

    /// A disk has refused a client. One that is not full does so while the stranger has reserved all of it.
    pub(crate) fn refused(&mut self, node: NodeId, groups: &[BlockGroup]) {
        if !self.may_lack.is_empty() && !self.may_lack.contains(&node) {
            self.may_lack.push(node);
            self.follow(groups);
        }
    }

    /// Slots have lost their disks or got others. One that has none has no room.
    pub(crate) fn follow(&mut self, groups: &[BlockGroup]) {
        let has_room = |slot: &&GroupSlot| slot.disk != 0 && !self.may_lack.contains(&NodeId(slot.node));
        let is_short = |group: &BlockGroup| group.slots.iter().filter(has_room).count() < 1 + CODE.1 as usize;
        self.may_run_out |= !self.may_lack.is_empty() && groups.iter().all(is_short);
    }
}
