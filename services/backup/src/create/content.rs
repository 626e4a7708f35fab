//! An open file of a snapshot: where it has data, and that data.

use crate::archive::Node;
use crate::error::{Error, Result};
use bytes::Bytes;
use futures::FutureExt as _;
use holdfast_client::{FileHandle, FileSystem, OpenMode, Whence};
use holdfast_common::InodeId;
use holdfast_proto::volume::Span;
use std::sync::Arc;
use tokio::runtime::Handle;

/// The part of a file whose map is examined at once.
const WINDOW_BYTES: u32 = 4 << 20;
/// Up to this size, files share blocks, so that the client's cache serves their neighbors.
const SMALL_BYTES_MAX: u64 = 64 << 10;
/// Most ranges of a new file. For tar, they must all precede its data.
const SPANS_MAX: usize = 1 << 18;

pub(super) struct Content {
    fs: FileSystem,
    runtime: Handle,
    handle: FileHandle,
    pub(super) inode: InodeId,
    size_bytes: u64,
    path: Bytes,
}

impl Drop for Content {
    fn drop(&mut self) {
        let (fs, handle) = (self.fs.clone(), self.handle);
        self.runtime.spawn(async move { fs.release(handle).await });
    }
}

/// The length of a range, up to a limit.
pub(super) fn length_within(span: Span, limit: u32) -> u32 {
    u32::try_from(span.end - span.start).unwrap_or(limit).min(limit)
}

/// Appends a range, and joins it with the last one if at most `gap_bytes` lie between them.
pub(super) fn append(spans: &mut Vec<Span>, span: Span, gap_bytes: u64) {
    match spans.last_mut() {
        _ if span.start == span.end => {}
        Some(last) if span.start - last.end <= gap_bytes => last.end = span.end,
        _ => spans.push(span),
    }
}

/// Fills the smallest holes until the list is short enough.
fn shorten(spans: &mut Vec<Span>, gap_bytes: &mut u64, count_max: usize) {
    while spans.len() > count_max {
        *gap_bytes = 2 * *gap_bytes + 1;
        for span in std::mem::take(spans) {
            append(spans, span, *gap_bytes);
        }
    }
}

impl Content {
    pub(super) async fn open(fs: &FileSystem, inode: InodeId, node: &Node) -> Result<Arc<Self>> {
        let handle = fs.open(inode, OpenMode { read: true, ..OpenMode::default() }).await?;
        let (size_bytes, path) = (node.size_bytes, node.place.path());
        Ok(Arc::new(Self { fs: fs.clone(), runtime: Handle::current(), handle, inode, size_bytes, path }))
    }

    /// Ranges that cover all data.
    pub(super) async fn map(&self) -> Result<Vec<Span>> {
        let (mut rest, mut spans, mut gap_bytes) = (Span { start: 0, end: self.size_bytes }, Vec::new(), 0);
        while rest.start < rest.end {
            for span in self.next_data(&mut rest).await? {
                append(&mut spans, span, gap_bytes);
            }
            shorten(&mut spans, &mut gap_bytes, SPANS_MAX);
        }
        Ok(spans)
    }

    /// Advances the start of a range, and returns the data that it has passed.
    pub(super) async fn next_data(&self, rest: &mut Span) -> Result<Vec<Span>> {
        let length = length_within(*rest, WINDOW_BYTES);
        let ranges = self.fs.data_ranges(self.handle, rest.start, length).await?;
        rest.start += u64::from(length);
        if ranges.is_empty() && rest.start < rest.end {
            rest.start = match self.fs.seek(self.handle, rest.start, Whence::Data).await {
                Err(holdfast_client::Error::NoSuchOffset) => rest.end,
                next => next?.clamp(rest.start, rest.end),
            };
        }
        Ok(ranges.into_iter().map(|range| Span { start: range.start, end: range.end }).collect())
    }

    pub(super) async fn read(self: Arc<Self>, offset: u64, length: u32) -> Result<Vec<Bytes>> {
        let reading = if self.size_bytes <= SMALL_BYTES_MAX {
            self.fs.read(self.handle, offset, length).boxed()
        } else {
            self.fs.read_without_readahead(self.handle, offset, length).boxed()
        };
        let pieces = reading.await.map_err(|error| Error::from(error).at(&self.path))?;
        let is_whole = pieces.iter().map(Bytes::len).sum::<usize>() == length as usize;
        if is_whole { Ok(pieces) } else { Err(holdfast_mirror::Error::SnapshotGone.into()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_map_loses_its_smallest_holes() {
        let span = |(start, end)| Span { start, end };
        let mut spans = Vec::from([(0, 1), (3, 4), (100, 101), (110, 111), (900, 901)].map(span));
        shorten(&mut spans, &mut 0, 3);
        assert_eq!(spans, [(0, 4), (100, 111), (900, 901)].map(span));
    }
}
