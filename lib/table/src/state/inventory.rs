//! The shards of a volume that the disks hold now.

use crate::records::Member;
use holdfast_common::{ChunkId, DiskId, NodeId, Nonce};
use holdfast_proto::data::ShardSummary;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The numbers of a chunk's shards, each with a disk that has it.
type Placement = Arc<[(u8, DiskId)]>;

/// The undamaged shards of one volume on the disks that answered. About any other disk it says nothing.
///
/// The chunks of a block group have few distinct placements, so it takes 32 bytes for a chunk, however many shards that has.
#[derive(Debug, Default)]
pub struct Inventory {
    /// Ascending.
    chunks: Vec<(ChunkId, Nonce, Placement)>,
    placements: BTreeSet<Placement>,
    listed: BTreeMap<DiskId, NodeId>,
}

impl Inventory {
    /// Adds the shards that all disks have of the next range of chunks.
    ///
    /// # Panics
    /// If the range does not follow the earlier ones.
    pub fn add(&mut self, shards: Vec<(DiskId, ShardSummary)>) {
        let entry = |(disk, it): (DiskId, ShardSummary)| {
            Some((ChunkId(it.chunk), Nonce(it.nonce), u8::try_from(it.shard).ok().filter(|_| !it.damaged)?, disk))
        };
        let mut shards: Vec<_> = shards.into_iter().filter_map(entry).collect();
        shards.sort_unstable();
        assert!(self.chunks.last().zip(shards.first()).is_none_or(|(last, next)| last.0 < next.0), "ranges ascend");
        for copies in shards.chunk_by(|a, b| (a.0, a.1) == (b.0, b.1)) {
            let placement: Placement = copies.iter().map(|it| (it.2, it.3)).collect();
            let placement = self.placements.get(&placement).cloned().unwrap_or(placement);
            self.placements.insert(Arc::clone(&placement));
            self.chunks.push((copies[0].0, copies[0].1, placement));
        }
    }

    /// Records that a disk was listed to its end. Only then do its shards count.
    pub fn complete(&mut self, (node, disk): Member) {
        self.listed.insert(disk, node);
    }

    /// The node of a disk that answered.
    pub(super) fn node_of(&self, disk: DiskId) -> Option<NodeId> {
        self.listed.get(&disk).copied()
    }

    /// Every copy of a chunk's shards: the shard's number, and its disk.
    pub(crate) fn copies(&self, chunk: ChunkId, nonce: Nonce) -> impl Iterator<Item = (u8, DiskId)> {
        let found = self.chunks.binary_search_by_key(&(chunk, nonce), |it| (it.0, it.1));
        let placement = found.map(|at| &self.chunks[at].2[..]).unwrap_or_default();
        placement.iter().copied().filter(move |(_, disk)| self.listed.contains_key(disk))
    }
}
