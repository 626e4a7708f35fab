//! What a slot's healing asks of others, as requests.

use super::{Question, Want};
use crate::core::rebuild::{self, Lost};
use crate::core::view::View;
use crate::sabotage::Sabotage;
use holdfast_common::GroupId;
use holdfast_common::proof::ClusterSecret;
use holdfast_proto::control::{GroupMember, ReplaceMemberRequest};
use holdfast_proto::data::RebuildShardsRequest;
use holdfast_proto::meta::{ChunkRecord, GroupSlot};
use holdfast_table::{Cause, Member, Wound};

/// Asks the volume manager for a disk that was not given up, apart from all that the group's other slots have, are to get, or had and may have again;
/// or tells it of the one that takes the slot now.
pub(super) fn replacement(
    wound: &Wound,
    (taken, given_up): (Option<Member>, Option<Member>),
    view: &impl View,
    sabotage: Sabotage,
) -> Want {
    let (GroupId(group), slot) = wound.slot;
    let found = view.table(|table| {
        let incarnation = table.configuration()?.incarnation;
        Some((incarnation, table.group(wound.slot.0)?.slots))
    });
    let Some((incarnation, slots)) = found else { return Want::Nothing };
    let others = || (0u8..).zip(&slots).filter(|(index, _)| *index != slot).map(|(_, slot)| slot);
    // One that is getting its slot back counts as the next one.
    let former = |slot: &GroupSlot| {
        let (disk, node) = (slot.former_disk, slot.former_node);
        (disk != 0 && disk != slot.next_disk).then_some(GroupMember { disk, node })
    };
    let present = |slot: &GroupSlot| {
        let coming = [(slot.disk, slot.node), (slot.next_disk, slot.next_node)].into_iter();
        let coming = coming.filter(|(disk, _)| *disk != 0).map(|(disk, node)| GroupMember { disk, node });
        coming.chain(former(slot).filter(|_| sabotage != Sabotage::FormersUncounted))
    };
    let own = wound.state.disks().chain(given_up).map(|(_, disk)| disk.0);
    Want::Ask(Box::new(Question::Replace(ReplaceMemberRequest {
        volume: view.volume().0,
        incarnation: incarnation.0,
        group,
        epoch: wound.epoch.0,
        slot: slot.into(),
        present: others().flat_map(present).collect(),
        avoid: own.chain(others().filter_map(former).map(|member| member.disk)).collect(),
        taken: taken.map(|(node, disk)| GroupMember { disk: disk.0, node: node.0 }),
        serves: wound.cause != Cause::Lost,
    })))
}

/// Has the next disk of a slot get the slot's shards of these chunks.
pub(super) fn rebuild(
    wound: &Wound,
    next: Member,
    chunks: &[ChunkRecord],
    view: &impl View,
    secret: &ClusterSecret,
) -> Want {
    let in_slot = |chunk: &ChunkRecord| {
        let shard = chunk.slots.iter().position(|slot| *slot == wound.slot.1)?;
        Some((chunk.clone(), shard))
    };
    let lost: Vec<Lost> = chunks.iter().filter_map(in_slot).collect();
    let order = rebuild::order(next, wound.changed, &lost, view, secret);
    let parity_shards = view.table(|table| table.chunks().groups().parity_of(wound.slot.0));
    let urgent = wound.cause == Cause::Lost && wound.unserved >= parity_shards;
    Want::Ask(Box::new(Question::Rebuild(next.0, RebuildShardsRequest { urgent, ..order })))
}
