//! Returns versions that S3 clients have deleted from the trash to their histories.
//!
//! When the current version is deleted, the next one takes its path. The deletions of a key are therefore undone in reverse order.

use super::histories::{KEYS_MAX, current, history_path, newest, path_of_current, provide, retire};
use super::repair::repair;
use crate::error::Result;
use crate::names::{Inode, find, split, stat};
use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use holdfast_client::FileSystem;
use holdfast_common::InodeId;
use holdfast_proto::bucket::{Role, escaped_names, name_before};
use holdfast_proto::meta::Code;
use holdfast_proto::volume::Restore;
use holdfast_proto::volume::manage::Change;
use holdfast_volume::trash::Entry;
use holdfast_volume::unless;
use std::collections::BTreeMap;

/// The entries are in the order of their deletion. Returns how many were still in the trash.
pub async fn undelete(fs: &FileSystem, entries: &[&Entry]) -> Result<u64> {
    let mut keys = BTreeMap::<_, Vec<_>>::new();
    for entry in entries {
        let key = String::from_utf8_lossy(entry.role().name(path_of(entry).as_ref())).into_owned();
        keys.entry(key).or_default().push(*entry);
    }
    let undo_all = |(key, entries): (String, Vec<_>)| async move {
        let mut count = 0;
        for entry in entries.into_iter().rev() {
            count += u64::from(undo(fs, &key, entry).await.map_err(|error| error.at(key.as_bytes()))?);
        }
        // Versions that replaced each other without versioning all have the ID `null`.
        repair(fs, &key).await.map(|()| count)
    };
    stream::iter(keys).map(undo_all).buffer_unordered(KEYS_MAX).try_fold(0, async |sum, count| Ok(sum + count)).await
}

fn path_of(entry: &Entry) -> Bytes {
    Bytes::copy_from_slice(entry.path.as_os_str().as_encoded_bytes())
}

async fn undo(fs: &FileSystem, key: &str, entry: &Entry) -> Result<bool> {
    let (path, history) = (path_of(entry), history_path(key));
    let (was_older, present) = (matches!(entry.role(), Role::Version(_)), current(fs, key).await?);
    let top = name_before(&newest(fs, find(fs, InodeId::ROOT, &history).await?.map_or(InodeId(0), |it| it.id)).await?);
    // A gap before a delete marker is where the present version was.
    let was_latest = !was_older || (split(&path).1 < top && stat(fs, entry.inode).await?.object().is_delete_marker);
    let has_replaced = |it: &Inode| it.attr.btime_ns > entry.removed_ns;
    if let Some(file) = present.as_ref().filter(|it| was_latest && !has_replaced(it)) {
        retire(fs, &path_of_current(fs, key, file.id).await?, file.id, key, None).await?;
    }
    let to = match (was_older, find(fs, InodeId::ROOT, &path).await?.is_some()) {
        (true, false) => path,
        (false, _) if !present.as_ref().is_some_and(has_replaced) => free_place(fs, key, path).await?,
        _ => {
            let directory = provide(fs, InodeId::ROOT, &history).await?;
            [&history[..], b"/", name_before(&newest(fs, directory).await?).as_bytes()].concat().into()
        }
    };
    let (above, name) = split(&to);
    let restore = Restore { id: entry.id, parent: provide(fs, InodeId::ROOT, &above).await?.0, name, requester: None };
    Ok(unless(Code::NotFound, fs.manage(Change::Restore(restore)).await)?.is_some())
}

/// The former path, unless a directory has taken it, or a file that of a directory above it.
async fn free_place(fs: &FileSystem, key: &str, path: Bytes) -> Result<Bytes> {
    let mut existing = path.clone();
    loop {
        match find(fs, InodeId::ROOT, &existing).await? {
            None => existing = split(&existing).0,
            Some(found) if found.is_directory() && existing != path => return Ok(path),
            Some(_) => return Ok(escaped_names(key, 0).join("/").into()),
        }
    }
}
