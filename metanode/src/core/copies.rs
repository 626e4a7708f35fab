//! The report on a volume that a metanode sends to a restored volume manager (decision 7). Pure.

use super::reporting::plan_of;
use crate::machine::{incarnation_of, volume_of};
use holdfast_common::RaftGroupId;
use holdfast_consensus::{GroupStatus, Role};
use holdfast_proto::cluster::{GroupRecord, MemberRecord, SavedVolume, VolumeRecord};
use holdfast_proto::control::TableAssignment;
use holdfast_proto::meta::{BlockGroup, GroupSlot, GroupState};
use holdfast_proto::recovery::TableCopy;
use holdfast_table::Table;

pub(crate) fn table_copy(
    group: RaftGroupId,
    status: &GroupStatus,
    table: &Table,
    assignment: Option<TableAssignment>,
) -> TableCopy {
    // A new leader may not have applied its whole log yet.
    let is_leader = status.role == Role::Leader && status.applied == status.commit;
    let groups = if is_leader { table.groups() } else { Vec::new() };
    let settled = assignment.as_ref().and_then(plan_of).filter(|plan| status.members.fulfil(plan));
    TableCopy {
        volume: volume_of(group).0,
        saved: Some(assignment.map(saved_in).unwrap_or_default()),
        is_leader,
        incarnation: incarnation_of(group).0,
        members_plan: status.members.plan,
        settled_plan: settled.map_or(0, |plan| plan.number),
        next_group: table.capacity().next_group.0,
        groups: groups.iter().filter(|it| it.state() != GroupState::GroupRetired).map(group_record).collect(),
    }
}

/// An assignment from an earlier release has no saved record, but most of its contents.
fn saved_in(assignment: TableAssignment) -> SavedVolume {
    if let Some(saved) = assignment.saved {
        return *saved;
    }
    let record = VolumeRecord {
        volume: assignment.volume,
        incarnation: assignment.incarnation,
        name: assignment.name,
        data_shards: assignment.data_shards,
        parity_shards: assignment.parity_shards,
        quota_bytes: assignment.quota_bytes,
        replicas: assignment.replicas,
        plan: assignment.plan,
        // Of two replicas on a node, the later entry counts.
        known_replicas: [&assignment.founders[..], &assignment.voters].concat(),
        founders: assignment.founders,
        failure_domains: vec![0; assignment.storage.as_ref().map_or(0, |storage| storage.layouts.len())],
        storage: assignment.storage,
        ..VolumeRecord::default()
    };
    SavedVolume { record: Some(record), ..SavedVolume::default() }
}

fn group_record(group: &BlockGroup) -> GroupRecord {
    let holder = |slot: &GroupSlot| match slot.disk {
        0 => MemberRecord { disk: slot.former_disk, node: slot.former_node },
        disk => MemberRecord { disk, node: slot.node },
    };
    GroupRecord {
        group: group.group,
        members: group.slots.iter().map(holder).collect(),
        epoch: 0,
        layout: group.layout,
    }
}
