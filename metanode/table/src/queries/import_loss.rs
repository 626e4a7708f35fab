//! The files of an export that an import cannot restore.

use crate::Table;
use crate::records::Inode;
use crate::state::inventory::Inventory;
use crate::state::view::paths::absolute;
use bytes::Bytes;
use holdfast_common::{ChunkId, InodeId};
use holdfast_proto::meta::Kind;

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

/// Whether the content is the same. The time of birth tells files apart that got one number in different incarnations.
fn is_unchanged(then: &Inode, now: &Inode) -> bool {
    now.nlink > 0 && (now.btime_ns, now.data_version) == (then.btime_ns, then.data_version)
}
