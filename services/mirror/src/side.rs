//! One side of a comparison: a directory as a snapshot has it. Inodes have their live numbers, and paths start at that directory.

use crate::error::Result;
use crate::names::{Inode, find, paths_of, stat};
use bytes::Bytes;
use holdfast_client::{FileSystem, NodeKind};
use holdfast_common::InodeId;
use holdfast_proto::snapshots::{live, tagged};
use holdfast_proto::volume::Snapshot;
use holdfast_spill::Packed;
use holdfast_volume::Pages;

/// The inode at a path.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Node {
    /// Its live number.
    pub inode: InodeId,
    /// Whether it is a directory.
    pub is_directory: bool,
}

impl Node {
    pub(crate) fn of(inode: Inode) -> Self {
        Self { inode: live(inode.id), is_directory: inode.is_directory() }
    }

    pub(crate) fn directory(inode: InodeId) -> Self {
        Self { inode, is_directory: true }
    }
}

impl Packed for Node {
    fn pack(&self, to: &mut Vec<u8>) {
        self.inode.pack(to);
        self.is_directory.pack(to);
    }

    fn unpack(from: &mut Bytes) -> Option<Self> {
        Some(Self { inode: Packed::unpack(from)?, is_directory: Packed::unpack(from)? })
    }
}

#[derive(Clone, Copy)]
pub(crate) struct Side<'a> {
    fs: &'a FileSystem,
    snapshot: &'a Snapshot,
    /// The path from the snapshot's directory to the top.
    prefix: &'a [u8],
    pub(crate) top: InodeId,
}

/// The rest of a path that is `directory` or below it.
pub(crate) fn below<'p>(path: &'p [u8], directory: &[u8]) -> Option<&'p [u8]> {
    let rest = path.strip_prefix(directory)?;
    if directory.is_empty() || rest.is_empty() { Some(rest) } else { rest.strip_prefix(b"/") }
}

impl<'a> Side<'a> {
    pub(crate) fn whole(fs: &'a FileSystem, snapshot: &'a Snapshot) -> Self {
        Self { fs, snapshot, prefix: b"", top: InodeId(snapshot.directory) }
    }

    /// `None` unless the snapshot has a directory at this path.
    pub(crate) async fn part(fs: &'a FileSystem, snapshot: &'a Snapshot, prefix: &'a [u8]) -> Result<Option<Self>> {
        let top = find(fs, snapshot.root(), prefix).await?.filter(Inode::is_directory);
        Ok(top.map(|top| Self { fs, snapshot, prefix, top: live(top.id) }))
    }

    /// The number of an inode within the snapshot.
    pub(crate) fn id(self, inode: InodeId) -> InodeId {
        tagged(self.snapshot.id, inode)
    }

    pub(crate) async fn stat(self, inode: InodeId) -> Result<Inode> {
        stat(self.fs, self.id(inode)).await
    }

    pub(crate) async fn find(self, directory: InodeId, path: &[u8]) -> Result<Option<Inode>> {
        find(self.fs, self.id(directory), path).await
    }

    pub(crate) async fn paths(self, inode: InodeId) -> Result<Vec<Bytes>> {
        if live(inode).0 >= self.snapshot.next_inode {
            return Ok(Vec::new());
        }
        let all = paths_of(self.fs, self.id(inode)).await?;
        Ok(all.iter().filter_map(|path| Some(path.slice_ref(below(path, self.prefix)?))).collect())
    }

    pub(crate) async fn visit_entries(
        self,
        directory: InodeId,
        visit: impl Fn(Bytes, Node) -> holdfast_spill::Result<()>,
    ) -> Result<()> {
        let mut pages = Pages::of(self.id(directory));
        while let Some(page) = pages.next(self.fs).await? {
            for it in page {
                visit(it.name, Node { inode: live(it.inode), is_directory: it.kind == NodeKind::Directory })?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::below;

    #[test]
    fn a_prefix_consists_of_whole_names() {
        let rests = ["", "a", "ab", "ab/c", "ab/c/d"].map(|directory| below(b"ab/c", directory.as_bytes()));
        assert_eq!(rests, [Some("ab/c"), None, Some("c"), Some(""), None].map(|it| it.map(str::as_bytes)));
    }
}
