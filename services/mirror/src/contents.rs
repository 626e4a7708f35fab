//! Reads the extents of a file.

use crate::error::Result;
use holdfast_client::{FileHandle, FileSystem, OpenMode, Whence};
use holdfast_common::InodeId;
use holdfast_proto::meta::Extent;
use std::ops::Range;

/// The longest read.
pub(crate) const WINDOW_BYTES: u64 = 1 << 20;

pub(crate) fn length_of(range: &Range<u64>) -> u32 {
    u32::try_from(range.end - range.start).expect("at most a window")
}

pub(crate) async fn open_to_read(fs: &FileSystem, inode: InodeId) -> Result<FileHandle> {
    Ok(fs.open(inode, OpenMode { read: true, ..OpenMode::default() }).await?)
}

/// The data in the first window of a range, and where to continue.
pub(crate) async fn next_data(fs: &FileSystem, reader: FileHandle, range: Range<u64>) -> Result<(Vec<Extent>, u64)> {
    let window = range.start..range.end.min(range.start + WINDOW_BYTES);
    let extents = fs.data_extents(reader, window.start, length_of(&window)).await?;
    if !extents.is_empty() || window.end == range.end {
        return Ok((extents, window.end));
    }
    match fs.seek(reader, window.end, Whence::Data).await {
        Err(holdfast_client::Error::NoSuchOffset) => Ok((extents, range.end)),
        next => Ok((extents, next?)),
    }
}
