//! Recognizes the files that an interrupted rollback has created, so that the next one leaves them.

use crate::attributes::xattrs_of;
use crate::contents::{next_data, open_to_read};
use crate::error::Result;
use crate::names::{Inode, stat};
use holdfast_client::FileSystem;
use holdfast_common::InodeId;
use holdfast_proto::meta::{Attr, Kind};

/// Whether two files of snapshots, each with one name, have equal attributes and share all their data.
/// With `has_versions`, the copy of an object has another version ID and no lock.
pub(super) async fn is_restored(
    fs: &FileSystem,
    present: InodeId,
    wanted: InodeId,
    has_versions: bool,
) -> Result<bool> {
    let (old, mut new) = (stat(fs, present).await?, stat(fs, wanted).await?);
    let are_versions = has_versions && old.was_put() && new.was_put();
    if are_versions {
        new = new.as_version(old.object().version);
    }
    let essence = |it: &Inode| {
        let Attr { kind, nlink, mode, uid, gid, flags, size_bytes, mtime_ns, .. } = it.attr;
        (kind, nlink, mode, uid, gid, flags, size_bytes, mtime_ns, it.record.clone())
    };
    // A lock may not be in force yet.
    let is_plain = new.attr.kind() == Kind::File && new.attr.nlink == 1 && !new.has_lock();
    Ok(is_plain
        && essence(&old) == essence(&new)
        && xattrs_of(fs, present).await? == xattrs_of(fs, wanted).await?
        // The ETags are equal.
        && (are_versions || shares_data(fs, present, wanted, new.attr.size_bytes).await?))
}

async fn shares_data(fs: &FileSystem, one: InodeId, other: InodeId, size_bytes: u64) -> Result<bool> {
    let (one, other) = (open_to_read(fs, one).await?, open_to_read(fs, other).await?);
    let mut start = 0;
    while start < size_bytes {
        let found = next_data(fs, one, start..size_bytes).await?;
        // Inline data has no address.
        let is_inline = found.0.iter().any(|it| it.chunk == 0);
        if is_inline || found != next_data(fs, other, start..size_bytes).await? {
            break;
        }
        start = found.1;
    }
    fs.release(one).await?;
    fs.release(other).await?;
    Ok(start >= size_bytes)
}
