//! The disks that a block group's shards depend on, for the fault tolerance and for safe stops.
//!
//! The state records one disk for each slot. That is the wrong one for part of a move, so the table's report of vacant slots takes precedence.

use holdfast_common::{DiskId, NodeId};
use holdfast_proto::control::{GroupMember, TableReport};

use crate::state::{GroupInfo, Member, VolumeInfo};

#[derive(Clone, Copy)]
pub(super) struct Slot {
    /// The disk that has all its shards.
    pub(super) holder: Option<Member>,
    /// If it is vacant: the disks that may become its member, or have since the report.
    pub(super) successors: Option<[Member; 2]>,
}

/// A volume's block groups on disks, with their slots.
pub(super) fn of_groups<'a>(
    info: &'a VolumeInfo,
    report: &'a TableReport,
) -> impl Iterator<Item = (&'a GroupInfo, impl Iterator<Item = Slot> + Clone)> {
    let member = |it: GroupMember| Member { disk: DiskId(it.disk), node: NodeId(it.node) };
    info.groups.iter().filter(|(_, group)| group.is_local()).map(move |(id, group)| {
        let slot = move |(index, &recorded): (u32, &Member)| match report
            .vacancies
            .binary_search_by_key(&(id.0, index), |it| (it.group, it.slot))
        {
            Ok(at) => Slot {
                holder: report.vacancies[at].former.map(member),
                successors: Some([recorded, report.vacancies[at].next.map_or(recorded, member)]),
            },
            Err(_) => Slot { holder: Some(recorded), successors: None },
        };
        (group, (0..).zip(&group.members).map(slot))
    })
}
