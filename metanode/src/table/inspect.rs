//! Answers for who inspects a whole table: `holdfast fsck`. What reads all of it is for a frozen copy.

use super::Table;
use super::records::Body;
use bytes::Bytes;
use holdfast_common::{ChunkId, InodeId};
use holdfast_proto::meta::{ChunkFile, ChunkRecord};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

/// Chunks of one page.
const CHUNKS_PAGE_MAX: usize = 1024;
/// Files of one page, and about how many bytes they may have: a frame's header holds 1 MiB.
const FILES_PAGE_MAX: usize = 8192;
const FILES_PAGE_BYTES_MAX: usize = 512 << 10;
/// Directories above a file that its path names at most: a broken table may have a circle.
const DEPTH_MAX: usize = 4096;

impl Table {
    /// Live chunks behind one, ascending, and whether others follow.
    pub(crate) fn live_chunks(&self, after: ChunkId, max_count: usize) -> (Vec<ChunkRecord>, bool) {
        let behind = self.chunks.range(Bound::Excluded(&after), Bound::Unbounded);
        let mut live = behind.filter(|(_, chunk)| chunk.live_bytes > 0).map(|(id, chunk)| chunk.record(id));
        let page = live.by_ref().take(max_count.clamp(1, CHUNKS_PAGE_MAX)).collect();
        (page, live.next().is_some())
    }

    /// Count of live chunks.
    pub(crate) fn live_count(&self) -> u64 {
        (self.chunks.len() - self.freed.len()) as u64
    }

    /// A page of the files that have bytes in these chunks, each with one of its paths. Reads all extents and names.
    pub(crate) fn files_of(&self, chunks: &BTreeSet<ChunkId>, after: (ChunkId, InodeId)) -> Vec<ChunkFile> {
        let mut found = BTreeSet::new();
        let pairs = self.extents.iter().chain(self.fresh.iter()).map(|((inode, _), run)| (run.chunk, inode));
        for pair in pairs.filter(|pair| *pair > after && chunks.contains(&pair.0)) {
            found.insert(pair);
            if found.len() > FILES_PAGE_MAX {
                found.pop_last();
            }
        }
        let names = self.names_above(&found.iter().map(|(_, inode)| *inode).collect());
        let mut bytes = 0;
        let fits = |file: &ChunkFile| {
            let fits = bytes < FILES_PAGE_BYTES_MAX;
            bytes += file.path.len();
            fits
        };
        let file = |(chunk, inode): (ChunkId, InodeId)| ChunkFile {
            chunk: chunk.0,
            inode: inode.0,
            path: path(inode, &names),
        };
        found.into_iter().map(file).take_while(fits).collect()
    }

    /// One name of each of these inodes, and of all directories above them. Reads all names.
    pub(super) fn names_above(&self, inodes: &BTreeSet<InodeId>) -> Names {
        let mut names = self.names_of(inodes);
        let above = names.values().flat_map(|(directory, _)| self.upwards(*directory)).collect();
        names.extend(self.names_of(&above));
        names
    }

    /// One name of each of these inodes, with its directory. Reads all names.
    fn names_of(&self, inodes: &BTreeSet<InodeId>) -> Names {
        let mut names = Names::new();
        for (key, dentry) in self.dentries.iter().filter(|(_, dentry)| inodes.contains(&dentry.inode)) {
            names.entry(dentry.inode).or_insert_with(|| (key.inode(), Bytes::copy_from_slice(key.name())));
        }
        names
    }

    /// A directory and those that it is in, but for the root.
    fn upwards(&self, directory: InodeId) -> impl Iterator<Item = InodeId> {
        let parent = |at: &InodeId| match &self.inodes.get(at)?.body {
            Body::Directory { parent, .. } => Some(*parent),
            _ => None,
        };
        std::iter::successors(Some(directory), parent).take_while(|at| *at != InodeId::ROOT).take(DEPTH_MAX)
    }
}

/// Name and directory of inodes.
type Names = BTreeMap<InodeId, (InodeId, Bytes)>;

/// Path of an inode; empty if it has no name.
pub(super) fn path(inode: InodeId, names: &Names) -> Bytes {
    let steps = std::iter::successors(names.get(&inode), |(directory, _)| names.get(directory));
    let mut steps: Vec<&[u8]> = steps.take(DEPTH_MAX).flat_map(|(_, name)| [&name[..], b"/"]).collect();
    steps.reverse();
    steps.concat().into()
}
