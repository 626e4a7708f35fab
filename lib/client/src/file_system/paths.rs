//! Paths of files, for people: from the name by which a file was opened, upwards by asking the table.

use super::FileSystem;
use super::traversal::Pages;
use crate::error::NAMED_MAX;
use crate::{NodeKind, UnflushedFile};
use bytes::Bytes;
use futures::future::BoxFuture;
use holdfast_common::InodeId;
use std::collections::BTreeMap;

/// Finds the paths of as many files as are named, one after the other. What is not found, or not before this is dropped, has none.
pub(super) async fn find(fs: &FileSystem, files: &mut [UnflushedFile]) {
    for file in files.iter_mut().take(NAMED_MAX) {
        file.path = path_of(fs, file.inode).await;
    }
}

/// Searches the tree below `top` for the inodes that are keys, and sets their relative paths. It may be dropped at any time.
pub(super) async fn search(fs: &FileSystem, top: InodeId, paths: &mut BTreeMap<InodeId, Option<Bytes>>) {
    let mut unread = vec![(Pages::of(top), Vec::new())];
    while paths.values().any(Option::is_none)
        && let Some((pages, prefix)) = unread.pop()
    {
        let (entries, rest) = pages.read(fs).await.unwrap_or_default();
        unread.extend(rest.map(|rest| (rest, prefix.clone())));
        for entry in entries {
            let path = [&prefix[..], &entry.name].concat();
            if entry.kind == NodeKind::Directory {
                unread.push((Pages::of(entry.inode), [&path[..], b"/"].concat()));
            }
            paths.entry(entry.inode).and_modify(|found| *found = Some(path.into()));
        }
    }
}

fn path_of(fs: &FileSystem, inode: InodeId) -> BoxFuture<'_, Option<Bytes>> {
    Box::pin(async move {
        let opened = fs.mounted.shell.with(|core, _| core.files.name_of(inode))?;
        // It may have been renamed or removed since.
        if fs.lookup(opened.parent, &opened.name).await.ok()?.inode != inode {
            return None;
        }
        let (mut directory, mut names) = (opened.parent, vec![opened.name]);
        while directory != InodeId::ROOT {
            let parent = fs.lookup(directory, b"..").await.ok()?.inode;
            // A credential's directory is its own parent.
            if parent == directory {
                break;
            }
            names.push(name_in(fs, parent, directory).await?);
            directory = parent;
        }
        let mut path = Vec::new();
        for name in names.iter().rev() {
            path.push(b'/');
            path.extend_from_slice(name);
        }
        Some(path.into())
    })
}

/// The name of a directory in the one above it.
async fn name_in(fs: &FileSystem, parent: InodeId, directory: InodeId) -> Option<Bytes> {
    let mut pages = Pages::of(parent);
    loop {
        if let Some(entry) = pages.next(fs).await.ok()??.into_iter().find(|entry| entry.inode == directory) {
            return Some(entry.name);
        }
    }
}
