//! The parts of a chunk that cannot be read. Pure.
//!
//! A client reads a page from its data shard, or else reconstructs it from the same page of any d other shards.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_common::limits::PAGE_BYTES;
use holdfast_proto::control::Cluster;
use holdfast_proto::meta::{ChunkPart, ChunkRecord, Readability};
use holdfast_proto::stores::is_store;

use super::report::{Fault, Finding, Reason};

/// For each damaged shard that could be examined, the offsets of its bad pages.
pub(super) type BadPages = BTreeMap<u32, BTreeSet<u32>>;

/// Whether a disk may answer again: nobody has declared it, or its node, gone for good.
pub(super) fn may_return(cluster: &Cluster, disk: u64) -> bool {
    let mut nodes = cluster.nodes.iter().filter(|node| !node.removed && !node.removed_disks.contains(&disk));
    is_store(disk) || nodes.any(|node| node.disks.iter().any(|it| it.disk == disk) || node.member_disks.contains(&disk))
}

/// The one part of a chunk that has no shards.
pub(super) fn all_lost(record: &ChunkRecord) -> ChunkPart {
    ChunkPart { chunk: record.chunk, start: 0, end: record.length_bytes, readability: Readability::Lost.into() }
}

/// The stored bytes of a chunk, cut where their readability changes.
pub(super) fn of(finding: &Finding, bad_pages: &BadPages, may_return: impl Fn(u64) -> bool) -> Vec<ChunkPart> {
    let (record, shard_bytes) = (&finding.chunk, finding.chunk.shard_length_bytes);
    let state_of = |fault: &Fault, offset| match (fault.reason, bad_pages.get(&fault.shard)) {
        (Reason::Damaged, Some(bad)) if !bad.contains(&offset) => Readability::Readable,
        (Reason::Damaged, None) | (Reason::Archived, _) => Readability::Offline,
        (Reason::Unreachable, _) if may_return(fault.disk) => Readability::Offline,
        _ => Readability::Lost,
    };
    // A page is as readable as the worst of the d best shards.
    let reconstructed = |offset| {
        let mut states = vec![Readability::Readable; finding.shards_left()];
        states.extend(finding.faults.iter().map(|fault| state_of(fault, offset)));
        states.sort_unstable();
        states.get((record.data_shards as usize).wrapping_sub(1)).copied().unwrap_or(Readability::Lost)
    };
    let mut parts: Vec<ChunkPart> = Vec::new();
    for start in (0..record.length_bytes).step_by(PAGE_BYTES as usize) {
        let Some((shard, offset)) = start.checked_div(shard_bytes).zip(start.checked_rem(shard_bytes)) else { break };
        let own = finding.faults.iter().find(|fault| fault.shard == shard);
        let state = own.map_or(Readability::Readable, |fault| state_of(fault, offset).min(reconstructed(offset)));
        let end = start.saturating_add(PAGE_BYTES);
        match parts.last_mut() {
            Some(last) if last.readability() == state => last.end = end,
            _ => parts.push(ChunkPart { chunk: record.chunk, start, end, readability: state.into() }),
        }
    }
    parts
}

#[cfg(test)]
mod tests {
    use super::*;
    use Readability::{Lost, Offline, Readable};
    use Reason::{Damaged, Missing, Unreachable};
    use holdfast_proto::control::{Disk, Node};

    /// The pages of a chunk with the code 2+1 and two pages a shard. The disk of shard 0 has been removed.
    fn pages(faults: &[(u32, Reason)], bad_pages: &[(u32, u32)]) -> Vec<Readability> {
        let (length_bytes, shard_length_bytes, slots) = (4 * PAGE_BYTES - 1, 2 * PAGE_BYTES, vec![0, 1, 2].into());
        let chunk = ChunkRecord { data_shards: 2, length_bytes, shard_length_bytes, slots, ..ChunkRecord::default() };
        let faults = faults.iter().map(|&(shard, reason)| Fault { shard, disk: shard.into(), reason }).collect();
        let bad_pages = bad_pages.iter().map(|(shard, page)| (*shard, [page * PAGE_BYTES].into())).collect();
        let parts = of(&Finding { chunk, faults }, &bad_pages, |disk| disk != 0);
        parts.iter().flat_map(|it| vec![it.readability(); ((it.end - it.start) / PAGE_BYTES) as usize]).collect()
    }

    #[test]
    fn a_surviving_data_shard_stays_readable() {
        assert_eq!(pages(&[(1, Missing), (2, Missing)], &[]), [Readable, Readable, Lost, Lost]);
        assert_eq!(pages(&[(0, Unreachable), (2, Missing)], &[]), [Lost, Lost, Readable, Readable]);
    }

    #[test]
    fn nothing_is_lost_that_the_return_of_a_disk_would_bring_back() {
        assert_eq!(pages(&[(0, Missing), (2, Unreachable)], &[]), [Offline, Offline, Readable, Readable]);
        assert_eq!(pages(&[(0, Missing), (1, Unreachable), (2, Missing)], &[]), [Lost, Lost, Offline, Offline]);
        assert_eq!(pages(&[(0, Damaged), (2, Missing)], &[]), [Offline, Offline, Readable, Readable]);
    }

    #[test]
    fn damage_costs_only_the_pages_that_are_bad_in_too_many_shards() {
        let faults = [(0, Damaged), (1, Damaged)];
        assert_eq!(pages(&faults, &[(0, 0), (1, 1)]), [Readable; 4]);
        assert_eq!(pages(&faults, &[(0, 1), (1, 1)]), [Readable, Lost, Readable, Lost]);
    }

    #[test]
    fn a_disk_may_return_until_it_or_its_node_is_removed() {
        let node = |disk, removed, removed_disks| Node {
            disks: vec![Disk { disk, ..Disk::default() }],
            removed,
            removed_disks,
            ..Node::default()
        };
        let nodes = vec![node(1, false, vec![]), node(2, true, vec![]), node(3, false, vec![3])];
        let cluster = Cluster { nodes, ..Cluster::default() };
        assert_eq!([1, 2, 3, 4].map(|disk| may_return(&cluster, disk)), [true, false, false, false]);
    }
}
