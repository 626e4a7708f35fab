//! Finds the files that lost chunks affect, for `holdfast fsck` and for imports.

mod names;

use crate::Table;
use crate::records::Inode;
use crate::state::{Inventory, Layer, absolute};
use bytes::Bytes;
use holdfast_common::{ChunkId, InodeId};
use holdfast_proto::meta::{ChunkFile, Kind};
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
            ..ChunkFile::default()
        };
        found.into_iter().map(file).take_while(fits).collect()
    }

    /// Checks this copy against the disks. `present` is the table that it would replace, if that still serves. Reads all extents.
    #[must_use]
    pub fn import_loss(&self, inventory: &Inventory, present: Option<&Self>) -> ImportLoss {
        // The present table is about to delete the shards of chunks that it does not use.
        let stays = |chunk| present.is_none_or(|present| present.chunks.is_live(chunk));
        let mut loss = ImportLoss::default();
        for (id, inode) in
            self.namespace.inodes().iter().filter(|(_, inode)| inode.kind == Kind::File && inode.nlink > 0)
        {
            if self.chunks_of_file(id).all(|chunk| stays(chunk) && self.chunks.is_found(chunk, inventory)) {
                continue;
            }
            loss.files.push(id);
            let is_intact = |present: &Self| {
                present.namespace.inodes().get(&id).is_some_and(|now| is_unchanged(&inode, &now))
                    && present.chunks_of_file(id).all(|chunk| present.chunks.is_found(chunk, inventory))
            };
            loss.destroyed.extend(present.is_some_and(is_intact).then_some(id));
        }
        loss
    }

    /// One path of each of these files.
    #[must_use]
    pub fn paths(&self, files: &[InodeId]) -> Vec<Bytes> {
        files.iter().map(|inode| self.view().path_of(*inode).map(absolute).unwrap_or_default()).collect()
    }

    /// Without its inline chunks, which the table itself contains.
    fn chunks_of_file(&self, inode: InodeId) -> impl Iterator<Item = ChunkId> {
        self.extents
            .live(inode, 0, u64::MAX)
            .map(|(_, run)| run.chunk)
            .filter(|chunk| !self.chunks.inline().contains(chunk))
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

/// Whether the content is the same. The time of birth tells files apart that got one number in different incarnations.
fn is_unchanged(then: &Inode, now: &Inode) -> bool {
    now.nlink > 0 && (now.btime_ns, now.data_version) == (then.btime_ns, then.data_version)
}
