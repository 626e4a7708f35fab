//! Node ids for the directories below an inherited `.snapshots/NAME` (decision 42).
//!
//! `a/.snapshots/s/b` and `a/b/.snapshots/s` are one inode. The kernel allows a directory only one place, and would move it at each
//! lookup, which changes `..` under a running walk. So below the second path, node ids also have a mark of the entrance `b`.

use holdfast_client::{Attributes, NodeKind};
use holdfast_common::InodeId;
use holdfast_fuse::answer::Entry;
use holdfast_fuse::{Errno, NodeId, Result};
use holdfast_proto::snapshots::{INDEX_TAG, live, tag_of, tagged};

use super::Adapter;

/// The highest bit of a live number. The eight below it are those of the entrance.
const MARKED: u64 = 1 << 43;
const NUMBER_BITS: u32 = 35;
const MARK_BITS: u64 = 2 * MARKED - (1 << NUMBER_BITS);

fn mark_in(node: NodeId) -> Option<u64> {
    (tag_of(InodeId(node.0)) != 0 && node.0 & MARKED != 0).then_some(node.0 & MARK_BITS)
}

fn mark_of(entrance: InodeId) -> u64 {
    MARKED | ((entrance.0 << NUMBER_BITS) & MARK_BITS)
}

pub(super) fn unmarked(node: NodeId) -> InodeId {
    InodeId(node.0 ^ mark_in(node).unwrap_or(0))
}

/// The entry for an inode below a mark. `None` if its own number looks marked. A directory with a high number stays unmarked.
fn marked(entry: Entry, mark: Option<u64>) -> Option<Entry> {
    let fits = entry.attributes.mode & libc::S_IFMT == libc::S_IFDIR && entry.node.0 & MARK_BITS == 0;
    let is_past = !matches!(tag_of(InodeId(entry.node.0)), 0 | INDEX_TAG);
    let node = NodeId(entry.node.0 | mark.filter(|_| fits && is_past).unwrap_or(0));
    mark_in(entry.node).is_none().then_some(Entry { node, ..entry })
}

/// The entry as a listing of this directory has it.
pub(super) fn listed_in(directory: NodeId, entry: Entry) -> Option<Entry> {
    marked(entry, mark_in(directory))
}

impl Adapter {
    /// The entry as a lookup in this directory has it.
    pub(super) async fn found_in(&self, directory: NodeId, found: &Attributes, entry: Entry) -> Result<Entry> {
        let mut mark = mark_in(directory);
        if tag_of(self.inode(directory)) == INDEX_TAG && found.kind == NodeKind::Directory {
            let parent = Box::pin(self.file_system.lookup(found.inode, b"..")).await;
            mark = (!parent.is_ok_and(|it| tag_of(it.inode) == INDEX_TAG)).then(|| mark_of(found.inode));
        }
        marked(entry, mark).ok_or(Errno::EOVERFLOW)
    }

    /// The entry of `.` or `..`, for a file handle.
    pub(super) async fn exported_entry(&self, node: NodeId, name: &[u8]) -> Result<Entry> {
        let inode = self.inode(node);
        let found = match name {
            b".." if mark_in(node) == Some(mark_of(live(inode))) => self.find_exported(tagged(INDEX_TAG, inode), b"."),
            _ => self.find_exported(inode, name),
        };
        listed_in(node, self.entry(&found.await?)).ok_or(Errno::ESTALE)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snapshot_shows_inodes_below_the_marks() {
        let entry = |tag, number| Entry { node: NodeId(tagged(tag, InodeId(number)).0), ..Entry::default() };
        let is_shown = |(tag, number)| marked(entry(tag, number), None).is_some();
        assert_eq!([(1, (1 << 43) - 1), (1, 1 << 43), (0, 1 << 43)].map(is_shown), [true, false, true]);
    }
}
