//! A short read for a thread that must wait for neither disk nor lock. Anything unusual gives `None`, and is left to
//! [`Reader::read`], which alone judges errors and damage.

use std::sync::Arc;

use bytes::Bytes;
use holdfast_common::Buffer;
use holdfast_storage::DiskFile;

use super::Reader;
use super::index::Entry;
use super::read::{RangeLayout, verify};
use super::segment::{PinnedSegment, SegmentKind};
use super::types::{ReadData, ReadRange};

/// Verifying more would hold up other requests for longer than a change of threads takes.
const SHORT_BYTES_MAX: u32 = 64 << 10;

/// A located range.
pub(crate) struct ShortRead<'a> {
    reader: &'a Reader,
    range: &'a ReadRange,
    segment: PinnedSegment,
    entry: Entry,
    layout: RangeLayout,
    /// The header, and the range too if one read covers both.
    head: Option<Bytes>,
    pages: Option<Bytes>,
    has_missed: bool,
}

/// A part of a segment file that the page cache lacks.
pub(crate) struct Miss {
    pub(crate) file: Arc<dyn DiskFile>,
    pub(crate) offset: u64,
    pub(crate) buffer: Buffer,
    /// It is aligned for direct I/O, and was not read lately.
    pub(crate) may_bypass_cache: bool,
}

impl Reader {
    pub(crate) fn locate_short<'a>(&'a self, range: &'a ReadRange) -> Option<ShortRead<'a>> {
        let end = range.end().filter(|_| range.length_bytes <= SHORT_BYTES_MAX && !self.is_failed())?;
        let state = self.shared.state.try_read()?;
        let entry = state.index.get(&range.key).filter(|entry| entry.nonce == range.nonce)?;
        if end > entry.shard_length_bytes || state.volumes.get(&range.key.chunk.volume).dropped {
            return None;
        }
        let segment = PinnedSegment::try_new(&state.segments[&entry.at.segment])?;
        let layout = RangeLayout::of(&segment, &entry, range);
        Some(ShortRead { reader: self, range, segment, entry, layout, head: None, pages: None, has_missed: false })
    }
}

impl ShortRead<'_> {
    /// Reads from the page cache up to the first part that is not there. The caller loads that, and passes it to [`Self::fill`].
    pub(crate) fn next_miss(&mut self) -> Option<Miss> {
        while self.pages.is_none() {
            let (skipped, count) = match self.head {
                None if self.is_one_read() => (0, self.layout.pages.end),
                None => (0, self.layout.header_bytes),
                Some(_) => (self.layout.pages.start, self.layout.pages.len()),
            };
            let (offset, mut buffer) = (self.entry.at.offset + skipped as u64, Buffer::new(count));
            if !self.segment.file.read_cached(offset, &mut buffer) {
                // Headers are never found on a file system with a cache of its own, such as ZFS, so that is not bypassed.
                let is_header_cached = self.head.is_some() && !self.has_missed;
                let may_bypass_cache = is_header_cached && !self.reader.shared.recent_short_reads.note(self.range);
                self.has_missed = true;
                return Some(Miss { file: self.segment.file.clone(), offset, buffer, may_bypass_cache });
            }
            self.fill(buffer);
        }
        None
    }

    pub(crate) fn fill(&mut self, buffer: Buffer) {
        let bytes = buffer.freeze();
        if self.head.is_some() {
            self.pages = Some(bytes);
        } else {
            self.pages = self.is_one_read().then(|| bytes.slice(self.layout.pages.start..));
            self.head = Some(bytes);
        }
    }

    /// The range, if it is complete and verifies.
    pub(crate) fn finish(mut self) -> Option<ReadData> {
        let (shared, head, pages) = (&self.reader.shared, self.head.take()?, self.pages.take()?);
        let data =
            verify(&self.segment, &self.entry, self.range, (&head[..self.layout.header_bytes], pages), shared.sabotage)
                .ok()?;
        if self.has_missed {
            shared.unread_places.clear();
        }
        Some(data)
    }

    fn is_one_read(&self) -> bool {
        self.segment.header.kind == SegmentKind::Small || self.range.offset == 0
    }
}
