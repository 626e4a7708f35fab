//! Orders to a disk to get shards that it lacks, from others of their chunks (D10).

use super::sweep::issued;
use super::view::View;
use holdfast_chunk::header;
use holdfast_common::limits::SOURCES_MAX;
use holdfast_common::proof::{Claim, ClusterSecret, ShardName};
use holdfast_common::{ChunkId, Incarnation, NodeId, Nonce};
use holdfast_proto::data::{LostShard, RebuildShardsRequest, ShardHeader, ShardSource, SourceNode};
use holdfast_proto::meta::ChunkRecord;
use holdfast_proto::stores::is_store;
use holdfast_table::{Member, Table};
use std::collections::BTreeSet;

/// Most shards of one order, and most of their bytes: what a datanode reads, rebuilds and syncs within seconds.
pub(crate) const ORDER_SHARDS_MAX: usize = 64;
pub(crate) const ORDER_BYTES_MAX: u64 = 16 << 20;

/// A shard of a live chunk that its disk lacks: the chunk, and the shard's number in it.
pub(crate) type Lost = (ChunkRecord, usize);

/// Has a disk get shards. `assigned`: the table's count of changes of groups by the last one of their group; 0 for a slot's member.
pub(crate) fn order(
    disk: Member,
    assigned: u64,
    lost: &[Lost],
    view: &impl View,
    secret: &ClusterSecret,
) -> RebuildShardsRequest {
    let volume = view.volume();
    let incarnation = Incarnation::FIRST;
    let shards: Vec<LostShard> = view.table(|table| {
        let of = |(chunk, shard): &Lost| {
            let (mut sources, equal_sources_count) = ranked_sources(table, view, chunk, *shard, Some(disk));
            // A member's damaged shard may have the only good copy of pages that are bad in the others.
            if assigned == 0 && sources.len() < SOURCES_MAX {
                let shard = u32::try_from(*shard).unwrap_or(u32::MAX);
                sources.push(ShardSource { shard, disk: disk.1.0, node: disk.0.0 });
            }
            LostShard {
                header: Some(header(volume, chunk, *shard)),
                sources,
                equal_sources_count,
                ..LostShard::default()
            }
        };
        lost.iter().map(of).collect()
    });
    let names: Vec<ShardName> = shards.iter().filter_map(|lost| lost.header.as_ref()).filter_map(name).collect();
    let mac = secret.prove(volume, incarnation, Claim::RebuildShards { disk: disk.1, assigned, shards: &names });
    let mut nodes = nodes(shards.iter().flat_map(|lost| &lost.sources), view);
    nodes.iter_mut().for_each(|source| source.is_remote = zones_differ(disk.0, NodeId(source.node), view));
    RebuildShardsRequest {
        disk: disk.1.0,
        volume: volume.0,
        incarnation: incarnation.0,
        assigned,
        proof: Some(issued(volume, mac)),
        shards,
        nodes,
        urgent: false,
    }
}

/// Where the nodes of these disks are reached.
pub(super) fn nodes<'a>(of: impl Iterator<Item = &'a ShardSource>, view: &impl View) -> Vec<SourceNode> {
    let nodes: BTreeSet<u64> = of.map(|source| source.node).collect();
    let place = |node| SourceNode {
        node,
        address: view.known(|known| known.address_text(NodeId(node)).to_owned()),
        is_remote: false,
    };
    nodes.into_iter().map(place).collect()
}

fn zones_differ(one: NodeId, other: NodeId, view: &impl View) -> bool {
    view.known(|known| known.zone_of(one) != known.zone_of(other))
}

fn name(header: &ShardHeader) -> Option<ShardName> {
    let shard = u8::try_from(header.shard).ok()?;
    Some(ShardName { chunk: ChunkId(header.chunk), shard, nonce: Nonce(header.nonce) })
}

/// Disks that may have shards of a chunk, the best first: those that serve, and of these one that has the lost shard itself, as it need only
/// be copied, then those in the zone of `but`. A disk that has left its slot may have the last copy of a shard whose slot has no member. `but`: the disk that lacks it.
/// Also returns how many of the first sources are equally good.
pub(super) fn ranked_sources(
    table: &Table,
    view: &impl View,
    chunk: &ChunkRecord,
    lost: usize,
    but: Option<Member>,
) -> (Vec<ShardSource>, u32) {
    let serves = |(node, disk): Member| view.known(|known| known.is_well(node, disk));
    let is_remote = |(node, _): Member| but.is_some_and(|(reader, _)| zones_differ(reader, node, view));
    let mut ranked = Vec::new();
    for shard in 0..chunk.slots.len() {
        // Only a slot's first disk is sure to have all of its shards.
        for (index, member) in
            table.chunks().groups().disks_of(chunk, shard).enumerate().filter(|(_, member)| Some(*member) != but)
        {
            ranked.push(((!serves(member), shard != lost, is_remote(member), index > 0), (shard, member)));
        }
    }
    ranked.sort_by_key(|(rank, _)| *rank);
    let equal_count = ranked.iter().take_while(|(rank, _)| *rank == ranked[0].0).count();
    let mut sources: Vec<(usize, Member)> = ranked.into_iter().map(|(_, source)| source).collect();
    let orphaned: Vec<usize> =
        (0..chunk.slots.len()).filter(|shard| !table.chunks().groups().has_member(chunk, *shard)).collect();
    if !orphaned.is_empty() {
        let mut left: Vec<Member> = table
            .chunks()
            .groups()
            .departed_disks()
            .filter(|member| serves(*member) && !is_store(member.1.0))
            .collect();
        // They may be more than one order names: each time others come first.
        let turn = usize::try_from(view.now_ms() / 1000).unwrap_or(0) % left.len().max(1);
        left.rotate_left(turn);
        sources.extend(left.iter().flat_map(|member| orphaned.iter().map(|shard| (*shard, *member))));
    }
    sources.retain(|(_, member)| Some(*member) != but);
    sources.truncate(SOURCES_MAX);
    let source = |(shard, (node, disk)): (usize, Member)| ShardSource {
        shard: u32::try_from(shard).unwrap_or(u32::MAX),
        disk: disk.0,
        node: view.known(|known| known.server_of(node, chunk.chunk)).0,
    };
    (sources.into_iter().map(source).collect(), u32::try_from(equal_count).unwrap_or(0))
}
