//! The shards of a volume that the disks hold now, and what this means for an export: which of its files an import cannot restore.

use super::view::paths::absolute;
use crate::Table;
use crate::records::{Inode, Member};
use bytes::Bytes;
use holdfast_common::{ChunkId, DiskId, InodeId, NodeId, Nonce};
use holdfast_proto::data::ShardSummary;
use holdfast_proto::meta::Kind;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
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
    pub(crate) fn node_of(&self, disk: DiskId) -> Option<NodeId> {
        self.listed.get(&disk).copied()
    }

    /// Every copy of a chunk's shards: the shard's number, and its disk.
    pub(crate) fn copies(&self, chunk: ChunkId, nonce: Nonce) -> impl Iterator<Item = (u8, DiskId)> {
        let found = self.chunks.binary_search_by_key(&(chunk, nonce), |it| (it.0, it.1));
        let placement = found.map(|at| &self.chunks[at].2[..]).unwrap_or_default();
        placement.iter().copied().filter(move |(_, disk)| self.listed.contains_key(disk))
    }
}

/// Files that an import cannot restore, because too few shards of their data were found.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ImportLoss {
    /// All of them.
    pub files: Vec<InodeId>,
    /// Those that nobody has changed since the export, and that can be read now: the import would destroy them.
    pub destroyed: Vec<InodeId>,
}

impl Table {
    /// Checks this copy against the disks. `present` is the table that it would replace, if that still serves. Reads all extents.
    #[must_use]
    pub fn import_loss(&self, inventory: &Inventory, present: Option<&Self>) -> ImportLoss {
        // The present table is about to delete the shards of chunks that it does not use.
        let stays = |chunk| present.is_none_or(|present| present.is_live(chunk));
        let mut loss = ImportLoss::default();
        for (id, inode) in self.inodes.iter().filter(|(_, inode)| inode.kind == Kind::File && inode.nlink > 0) {
            if self.chunks_of_file(id).all(|chunk| stays(chunk) && self.is_found(chunk, inventory)) {
                continue;
            }
            loss.files.push(id);
            let is_intact = |present: &Self| {
                present.inodes.get(&id).is_some_and(|now| is_unchanged(&inode, &now))
                    && present.chunks_of_file(id).all(|chunk| present.is_found(chunk, inventory))
            };
            loss.destroyed.extend(present.is_some_and(is_intact).then_some(id));
        }
        loss
    }

    /// One path of each of these files.
    #[must_use]
    pub fn paths(&self, files: &[InodeId]) -> Vec<Bytes> {
        files.iter().map(|inode| self.path_of(*inode).map(absolute).unwrap_or_default()).collect()
    }

    /// Without its inline chunks, which the table itself contains.
    fn chunks_of_file(&self, inode: InodeId) -> impl Iterator<Item = ChunkId> {
        self.extents.live(inode, 0, u64::MAX).map(|(_, run)| run.chunk).filter(|chunk| !self.inline.contains(chunk))
    }

    /// Whether enough shards were found to read a chunk.
    pub(crate) fn is_found(&self, id: ChunkId, inventory: &Inventory) -> bool {
        self.chunks.get(&id).is_some_and(|chunk| {
            let shards: BTreeSet<u8> = inventory.copies(id, chunk.nonce).map(|(shard, _)| shard).collect();
            shards.len() >= usize::from(chunk.data_shards)
        })
    }
}

/// Whether the content is the same. The time of birth tells files apart that got one number in different incarnations.
fn is_unchanged(then: &Inode, now: &Inode) -> bool {
    now.nlink > 0 && (now.btime_ns, now.data_version) == (then.btime_ns, then.data_version)
}
