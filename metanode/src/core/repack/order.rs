//! The order to make a new chunk: where its shards go, and what its datanode is told.

use super::batch::{Batch, Part, Purpose};
use super::targets::now_s;
use crate::core::heal::Question;
use crate::core::rebuild::{nodes, ranked_sources};
use crate::core::sweep::issued;
use crate::core::view::View;
use bytes::Bytes;
use holdfast_chunk::header;
use holdfast_common::limits::SOURCES_MAX;
use holdfast_common::proof::{Claim, ClusterSecret, NonceKey};
use holdfast_common::{ChunkId, DiskId, Incarnation, NodeId, Nonce};
use holdfast_erasure::{CodeMode, Geometry, Stripe, choose_stripe};
use holdfast_proto::Wire;
use holdfast_proto::data::{Cut, LostShard, RepackRequest, RepackedPart, Rewrite, ShardSource, SourceChunk};
use holdfast_proto::meta::{BlockGroup, ChunkRecord, GroupSlot};
use holdfast_proto::storage::Secret;
use holdfast_proto::stores::dated_nonce;
use holdfast_table::{Health, Table};
use std::collections::BTreeSet;

/// Most bytes of a request without the nodes' addresses. A frame's header holds 1 MiB.
const REQUEST_BYTES_MAX: usize = 896 << 10;
/// New chunks under way at a time: one for so many disks, but no more than their nodes build at once.
const DISKS_PER_ORDER: usize = 3;
const ORDERS_PER_NODE: usize = 2;
pub(super) const ORDERS_MIN: usize = 4;
/// The leader has as many chunk ids at a time.
const ORDERS_MAX: usize = 64;
/// Open block groups whose disks are counted.
const COUNTED_GROUPS_MAX: usize = 256;

/// The disks for a new chunk.
pub(super) struct Placement {
    mode: CodeMode,
    group: BlockGroup,
    usable: Vec<u8>,
    /// If the data is stored as it is.
    stripe: Stripe,
}

impl Placement {
    /// The stripe for so many encoded bytes.
    pub(super) fn geometry(&self, length_bytes: u32) -> Geometry {
        Geometry::new(self.mode, length_bytes, self.usable.len()).unwrap_or(self.stripe.geometry)
    }
}

/// Whether the leader can have the volume's chunks decoded and encoded.
pub(super) fn has_key(view: &impl View) -> bool {
    !view.table(|table| table.storage().is_encrypted) || view.known(|known| known.volume_key(view.volume()).is_some())
}

/// The disks that may take a shard. Each choice includes the earlier ones.
#[derive(Clone, Copy, PartialEq)]
enum Disks {
    WithSpace,
    /// Those that are full for clients.
    AlsoFull,
    /// Those that are being drained. A drain without a destination lasts indefinitely, and inline data must not wait for it.
    AlsoLeaving,
}

impl Disks {
    /// In order of preference.
    fn choices(purpose: Purpose) -> &'static [Self] {
        match purpose {
            Purpose::Spill => &[Self::WithSpace, Self::AlsoFull, Self::AlsoLeaving],
            _ if purpose.converts() => &[Self::WithSpace],
            _ => &[Self::WithSpace, Self::AlsoFull],
        }
    }
}

/// How many new chunks the disks of a layout can take at once.
pub(super) fn orders_max(layout: u32, view: &impl View) -> usize {
    if let Some(store) = view.table(|table| table.storage().store_of(layout)) {
        return (view.known(|known| known.servers_count(store)) * ORDERS_PER_NODE).clamp(ORDERS_MIN, ORDERS_MAX);
    }
    let mut disks = view.table(|table| {
        let groups = table.open_groups(layout).into_iter().take(COUNTED_GROUPS_MAX).filter_map(|id| table.group(id));
        BTreeSet::from_iter(groups.flat_map(|group| group.slots).map(|slot| (NodeId(slot.node), DiskId(slot.disk))))
    });
    view.known(|known| disks.retain(|(node, disk)| known.is_well(*node, *disk)));
    let nodes = BTreeSet::from_iter(disks.iter().map(|(node, _)| *node));
    (disks.len() / DISKS_PER_ORDER).min(nodes.len() * ORDERS_PER_NODE).clamp(ORDERS_MIN, ORDERS_MAX)
}

/// Block group and stripe for a new chunk, always with full parity; `None` if no group can take it.
pub(super) fn place(
    chunk: ChunkId,
    layout: u32,
    length_bytes: u32,
    purpose: Purpose,
    view: &impl View,
) -> Option<Placement> {
    let table = view.table(Table::clone);
    let (mode, groups) = (holdfast_chunk::mode(table.storage().layout(layout)?)?, table.open_groups(layout));
    let record = |index: usize| table.group(groups[index]).unwrap_or_default();
    let (stripe, disks) = Disks::choices(purpose).iter().find_map(|&disks| {
        let stripe =
            choose_stripe(mode, chunk, length_bytes, groups.len(), |group| usable(&record(group), disks, view));
        Some((stripe?, disks))
    })?;
    // A narrower stripe takes more space.
    let widest = Geometry::new(mode, length_bytes, mode.width())?.data_shards();
    let narrowest = match purpose {
        Purpose::Reclaim | Purpose::Spill | Purpose::Salvage => 1,
        Purpose::Protect => widest.div_ceil(2),
        Purpose::Defragment | Purpose::Convert => widest,
    };
    let group = record(stripe.group);
    (stripe.geometry.data_shards() >= narrowest).then(|| Placement {
        mode,
        usable: usable(&group, disks, view),
        group,
        stripe,
    })
}

/// Slots of a block group that may take a shard.
fn usable(group: &BlockGroup, disks: Disks, view: &impl View) -> Vec<u8> {
    let is_usable = |(index, slot): &(u8, &GroupSlot)| {
        let (key, member) = ((group.group.into(), *index), (NodeId(slot.node), DiskId(slot.disk)));
        slot.disk != 0
            && view.known(|known| match known.health_in(view.volume(), key, member) {
                Health::Serving => disks != Disks::WithSpace || !known.is_full(member),
                Health::Leaving => disks == Disks::AlsoLeaving,
                Health::Away | Health::Lost => false,
            })
    };
    (0u8..).zip(&group.slots).filter(is_usable).map(|(index, _)| index).collect()
}

/// The order to make a batch's chunk, to the node of its first shard, and the chunk's record unless that node chooses it.
/// `None` without the volume's key.
pub(super) fn request(
    chunk: ChunkId,
    batch: &Batch,
    Placement { group, usable, stripe, .. }: &Placement,
    urgent: bool,
    view: &impl View,
    secret: &ClusterSecret,
) -> Option<(Option<ChunkRecord>, Question)> {
    let (volume, table) = (view.volume(), view.table(Table::clone));
    let derived = NonceKey::derive(&secret.0).nonce(chunk, view.stamp_ns().cast_unsigned());
    let dated = table.storage().store_of(group.layout).map(|_| Nonce(dated_nonce(now_s(view), derived.0)));
    let nonce = dated.unwrap_or(derived);
    let mut record = ChunkRecord {
        chunk: chunk.0,
        nonce: nonce.0,
        group: group.group,
        epoch: group.epoch,
        ..ChunkRecord::default()
    };
    let proof = Some(issued(volume, secret.prove(volume, Incarnation::FIRST, Claim::Repack(chunk, nonce))));
    let mut request =
        RepackRequest { proof, urgent, inline_parts: batch.inline_parts.clone(), ..RepackRequest::default() };
    let member = |(shard, slot): (u8, &u8)| {
        let GroupSlot { disk, node, .. } = group.slots[usize::from(*slot)];
        ShardSource { shard: shard.into(), disk, node: view.known(|known| known.server_of(NodeId(node), chunk.0)).0 }
    };
    if table.storage().version > 0 || batch.chunks.values().any(|(record, _)| record.encoding.is_some()) {
        request.members = usable.iter().copied().zip(usable).map(member).collect();
        request.rewrite = Some(Box::new(rewrite(&table, view, batch, (chunk, derived))?));
    } else {
        request.members = (0..).zip(&stripe.slots).map(member).collect();
        request.parts = batch.parts.iter().map(|part| stored_part(&table, view, batch, part)).collect();
        record.data_shards = stripe.geometry.data_shards().into();
        record.parity_shards = stripe.geometry.parity_shards().into();
        record.shard_length_bytes = stripe.geometry.shard_length_bytes();
        (record.length_bytes, record.slots) = (batch.length_bytes, stripe.slots.clone().into());
    }
    request.header = Some(header(volume, &record, 0));
    if batch.purpose == Purpose::Salvage {
        // An offline source would make a lost page look like a passing failure.
        source_lists(&mut request).for_each(|list| list.retain(|source| serves(source, view)));
    }
    // A batch allows for one source for each shard. Slots that are being healed have more, the least likely last.
    for count in (1..SOURCES_MAX).rev().step_by(4) {
        if request.encoded_len() <= REQUEST_BYTES_MAX {
            break;
        }
        source_lists(&mut request).for_each(|list| list.truncate(count));
    }
    let members = request.members.clone();
    request.nodes = nodes(source_lists(&mut request).flat_map(|list| &*list).chain(&members), view);
    let node = NodeId(member((0, stripe.slots.first()?)).node);
    Some((request.rewrite.is_none().then_some(record), Question::Repack(node, request)))
}

fn serves(source: &ShardSource, view: &impl View) -> bool {
    view.known(|known| known.is_well(NodeId(source.node), DiskId(source.disk)))
}

fn source_lists(request: &mut RepackRequest) -> impl Iterator<Item = &mut Vec<ShardSource>> {
    let of_parts = request.parts.iter_mut().filter_map(|part| Some(&mut part.shard.as_mut()?.sources));
    of_parts.chain(request.rewrite.iter_mut().flat_map(|rewrite| &mut rewrite.chunks).map(|chunk| &mut chunk.sources))
}

fn stored_part(table: &Table, view: &impl View, batch: &Batch, part: &Part) -> RepackedPart {
    let ((record, _), shard) = (&batch.chunks[&part.chunk], usize::from(part.shard));
    let lost = LostShard {
        header: Some(header(view.volume(), record, shard)),
        sources: ranked_sources(table, view, record, shard, None).0,
        equal_sources_count: 0,
        suspect_offset: 0,
        offset: part.offset,
        length_bytes: part.length_bytes,
    };
    RepackedPart { shard: Some(lost), cuts: part.cuts.clone() }
}

fn rewrite(table: &Table, view: &impl View, batch: &Batch, (chunk, nonce): (ChunkId, Nonce)) -> Option<Rewrite> {
    let mut rewrite = Rewrite {
        chunks: batch.chunks.values().map(|(record, cuts)| source_chunk(table, view, record, cuts.clone())).collect(),
        plain_bytes: batch.length_bytes,
        layout: table.storage().layout(batch.target.layout).cloned(),
        compression: batch.target.compression.into(),
        ..Rewrite::default()
    };
    if table.storage().is_encrypted {
        // The id is unique in the volume, and the nonce is unpredictable.
        rewrite.salt = Bytes::copy_from_slice([chunk.0, nonce.0].map(u64::to_le_bytes).as_flattened());
        rewrite.key = Some(chunk_key(view, &rewrite.salt)?);
    }
    Some(rewrite)
}

fn chunk_key(view: &impl View, salt: &[u8]) -> Option<Secret> {
    Some(view.known(|known| known.volume_key(view.volume()))?.chunk_key(salt).into_secret())
}

/// All that a datanode needs to read and decode ranges of a chunk.
fn source_chunk(table: &Table, view: &impl View, record: &ChunkRecord, cuts: Vec<Cut>) -> SourceChunk {
    let (sources, encoding) = (ranked_sources(table, view, record, 0, None).0, record.encoding.as_deref());
    SourceChunk {
        header: Some(header(view.volume(), record, 0)),
        encoding: encoding.cloned(),
        key: encoding.filter(|it| !it.salt.is_empty()).and_then(|it| chunk_key(view, &it.salt)),
        serving_count: sources.iter().take_while(|source| serves(source, view)).map(|_| 1).sum(),
        sources,
        cuts,
    }
}
