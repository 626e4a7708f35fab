//! Answers for who inspects a whole table: `holdfast fsck`. What reads all of it is for a frozen copy.

use crate::Table;
use crate::state::extents::Layer;
use crate::state::view::paths::absolute;
use holdfast_common::{ChunkId, InodeId};
use holdfast_proto::meta::ChunkFile;
use holdfast_proto::snapshots::tag_of;
use std::collections::BTreeSet;

/// Files of one page, and about how many bytes they may have: a frame's header holds 1 MiB.
const FILES_PAGE_MAX: usize = 8192;
const FILES_PAGE_BYTES_MAX: usize = 512 << 10;

impl Table {
    /// A page of the files that have bytes in these chunks, each with one of its paths.
    pub fn files_of(&self, chunks: &BTreeSet<ChunkId>, after: (ChunkId, InodeId)) -> Vec<ChunkFile> {
        let mut found = BTreeSet::new();
        let trees = [self.extents.base(), self.extents.layer(Layer::Fresh), self.snapshots.past_extents().runs()];
        for chunk in chunks.range(after.0..).copied() {
            let extents = trees.into_iter().flat_map(|runs| runs.referring_to(chunk, (InodeId(0), 0)));
            for pair in extents.map(|((inode, _), _)| (chunk, inode)).filter(|pair| *pair > after) {
                found.insert(pair);
                if found.len() > FILES_PAGE_MAX {
                    found.pop_last();
                }
            }
            if found.len() == FILES_PAGE_MAX {
                break;
            }
        }
        let mut bytes = 0;
        let fits = |file: &ChunkFile| {
            let fits = bytes < FILES_PAGE_BYTES_MAX;
            bytes += file.path.len();
            fits
        };
        let file = |(chunk, inode): (ChunkId, InodeId)| ChunkFile {
            chunk: chunk.0,
            inode: inode.0,
            path: self
                .view()
                .path_of(inode)
                .filter(|_| tag_of(inode) == 0)
                .or_else(|| self.view().path_of_past(inode))
                .map(absolute)
                .unwrap_or_default(),
        };
        found.into_iter().map(file).take_while(fits).collect()
    }
}
