//! The order to make a new chunk: where its shards go, and what its datanode is told.

use super::batch::{Batch, Part};
use crate::core::heal::Question;
use crate::core::rebuild::{nodes, sources};
use crate::core::sweep::issued;
use crate::core::view::View;
use crate::table::{Health, Table};
use holdfast_chunk::header;
use holdfast_common::proof::{Claim, ClusterSecret, NonceKey};
use holdfast_common::{ChunkId, DiskId, Incarnation, NodeId, Nonce};
use holdfast_erasure::{CodeMode, Geometry, Stripe, choose_stripe};
use holdfast_proto::data::{LostShard, RepackRequest, RepackedPart, ShardSource};
use holdfast_proto::meta::{BlockGroup, ChunkRecord, GroupSlot, GroupState};

/// Block group and stripe for a new chunk: on disks that have room for clients' data, or, where there are too few of them, on others as well.
/// `None` if no group can take it.
pub(super) fn place(chunk: ChunkId, length_bytes: u32, view: &impl View) -> Option<(BlockGroup, Stripe)> {
    let (mode, mut groups) = view.table(|table| Some((mode_of(table)?, table.groups())))?;
    groups.retain(|group| group.state == i32::from(GroupState::GroupOpen));
    let stripe = [false, true].into_iter().find_map(|also_full| {
        choose_stripe(mode, chunk, length_bytes, groups.len(), |group| usable(&groups[group], also_full, view))
    })?;
    Some((groups.swap_remove(stripe.group), stripe))
}

fn mode_of(table: &Table) -> Option<CodeMode> {
    let configuration = table.configuration()?;
    CodeMode::new(configuration.data_shards.into(), configuration.parity_shards.into()).ok()
}

/// Whether a stripe is as it would be with all disks in service. A narrower one takes more room.
pub(super) fn is_widest(stripe: &Stripe, length_bytes: u32, view: &impl View) -> bool {
    let widest = view.table(mode_of).and_then(|mode| Geometry::new(mode, length_bytes, mode.width()));
    widest.is_some_and(|widest| widest.data_shards() == stripe.geometry.data_shards())
}

/// Slots of a block group whose disks serve, and stay.
fn usable(group: &BlockGroup, also_full: bool, view: &impl View) -> Vec<u8> {
    let is_usable = |(index, slot): &(u8, &GroupSlot)| {
        let (key, member) = ((group.group.into(), *index), (NodeId(slot.node), DiskId(slot.disk)));
        slot.disk != 0
            && view.known(|known| {
                known.health_in(view.volume(), key, member) == Health::Serving && (also_full || !known.is_full(member))
            })
    };
    (0u8..).zip(&group.slots).filter(is_usable).map(|(index, _)| index).collect()
}

/// The order to make a batch's chunk, to the node of its first shard, and the chunk's record.
pub(super) fn request(
    chunk: ChunkId,
    batch: &Batch,
    (group, stripe): (&BlockGroup, &Stripe),
    urgent: bool,
    view: &impl View,
    secret: &ClusterSecret,
) -> Option<(ChunkRecord, Question)> {
    let volume = view.volume();
    let record = ChunkRecord {
        chunk: chunk.0,
        nonce: NonceKey::derive(&secret.0).nonce(chunk, view.stamp_ns().cast_unsigned()).0,
        group: group.group,
        epoch: group.epoch,
        length_bytes: batch.length_bytes,
        data_shards: stripe.geometry.data_shards().into(),
        parity_shards: stripe.geometry.parity_shards().into(),
        slots: stripe.slots.clone().into(),
        shard_length_bytes: stripe.geometry.shard_length_bytes(),
        inline: None,
    };
    let member = |(shard, slot): (u32, &u8)| {
        let slot = group.slots.get(usize::from(*slot))?;
        Some(ShardSource { shard, disk: slot.disk, node: slot.node })
    };
    let members: Vec<ShardSource> = (0..).zip(&stripe.slots).filter_map(member).collect();
    let node = NodeId(members.first()?.node);
    let parts = view.table(|table| {
        let part = |part: &Part| {
            let (record, shard) = (batch.chunks.get(&part.chunk)?, usize::from(part.shard));
            let lost = LostShard {
                header: Some(header(volume, record, shard)),
                sources: sources(table, view, record, shard, None),
                offset: part.offset,
                length_bytes: part.length_bytes,
            };
            Some(RepackedPart { shard: Some(lost), cuts: part.cuts.clone() })
        };
        batch.parts.iter().filter_map(part).collect::<Vec<_>>()
    });
    let read = parts.iter().filter_map(|part| part.shard.as_ref()).flat_map(|lost| &lost.sources);
    let nodes = nodes(read.chain(&members), view);
    let mac = secret.prove(volume, Incarnation::FIRST, Claim::Repack(chunk, Nonce(record.nonce)));
    let header = Some(header(volume, &record, 0));
    let (proof, inline_parts) = (Some(issued(volume, mac)), batch.inline_parts.clone());
    let request = RepackRequest { header, members, parts, nodes, proof, urgent, inline_parts };
    Some((record, Question::Repack(node, request)))
}
