//! Copies ranges between two open files, at equal offsets and with their holes.

use crate::error::{Error, Result};
use crate::job::Job;
use bytes::Bytes;
use futures::future::try_join_all;
use holdfast_client::{FallocateMode, FileHandle, FileSystem, OpenMode, Whence};
use holdfast_common::InodeId;
use holdfast_common::limits::{CHUNK_BYTES_MAX, INLINE_BYTES_MAX};
use std::ops::Range;

/// The longest read.
const WINDOW_BYTES: u64 = 1 << 20;
/// One file's concurrent reads are started at either of these limits.
const BATCH_BYTES: u64 = CHUNK_BYTES_MAX as u64;
const BATCH_READS: usize = 32;

pub(super) struct Transfer<'a> {
    job: &'a Job,
    from: &'a FileSystem,
    to: &'a FileSystem,
    reader: FileHandle,
    writer: FileHandle,
    /// The destination's size at the start. No hole needs to be punched beyond it.
    former_bytes: u64,
}

fn length_of(range: &Range<u64>) -> u32 {
    u32::try_from(range.end - range.start).expect("at most a window")
}

impl<'a> Transfer<'a> {
    pub(super) async fn open(
        job: &'a Job,
        (from, source): (&'a FileSystem, InodeId),
        (to, copy): (&'a FileSystem, InodeId),
    ) -> Result<Self> {
        let reader = from.open(source, OpenMode { read: true, ..OpenMode::default() }).await?;
        let writer = to.open(copy, OpenMode { write: true, ..OpenMode::default() }).await?;
        Ok(Self { job, from, to, reader, writer, former_bytes: to.open_file(writer)?.1.size_bytes })
    }

    pub(super) async fn close(self) -> Result<()> {
        self.to.fsync(self.writer).await?;
        self.to.release(self.writer).await?;
        Ok(self.from.release(self.reader).await?)
    }

    /// Within one volume.
    pub(super) async fn share(&self, Range { mut start, end }: Range<u64>) -> Result<()> {
        while start < end {
            let mut bytes = self.to.copy_range((self.reader, start), (self.writer, start), end - start, false).await?;
            self.job.totals.lock().shared_bytes += bytes;
            if bytes == 0 {
                // The table has no space for another copy of inline data.
                bytes = (end - start).min(INLINE_BYTES_MAX as u64);
                self.send(Vec::from_iter(Some(start..start + bytes))).await?;
            }
            start += bytes;
        }
        Ok(())
    }

    /// The ranges ascend, and data is written in that order.
    pub(super) async fn send(&self, ranges: Vec<Range<u64>>) -> Result<()> {
        let mut batch = Vec::new();
        for Range { mut start, end } in ranges {
            let mut hole_start = start;
            while start < end {
                let (parts, next) = self.next_data(start..end).await?;
                for part in parts {
                    self.punch(hole_start..part.start).await?;
                    hole_start = part.end;
                    batch.push(part);
                    if batch.len() >= BATCH_READS
                        || batch.iter().map(|it| it.end - it.start).sum::<u64>() >= BATCH_BYTES
                    {
                        self.send_batch(std::mem::take(&mut batch)).await?;
                    }
                }
                start = next;
            }
            self.punch(hole_start..end).await?;
        }
        self.send_batch(batch).await
    }

    /// The data in the first window of a range, and where to continue.
    async fn next_data(&self, range: Range<u64>) -> Result<(Vec<Range<u64>>, u64)> {
        let window = range.start..range.end.min(range.start + WINDOW_BYTES);
        let mut parts: Vec<Range<u64>> = Vec::new();
        for part in self.from.data_ranges(self.reader, window.start, length_of(&window)).await? {
            let start = parts.pop_if(|last| last.end == part.start).map_or(part.start, |last| last.start);
            parts.push(start..part.end);
        }
        if !parts.is_empty() || window.end == range.end {
            return Ok((parts, window.end));
        }
        match self.from.seek(self.reader, window.end, Whence::Data).await {
            Err(holdfast_client::Error::NoSuchOffset) => Ok((parts, range.end)),
            next => Ok((parts, next?)),
        }
    }

    async fn punch(&self, hole: Range<u64>) -> Result<()> {
        let bytes = hole.end.min(self.former_bytes).saturating_sub(hole.start);
        if bytes > 0 {
            self.to.fallocate(self.writer, hole.start, bytes, FallocateMode::PunchHole, false).await?;
        }
        Ok(())
    }

    async fn send_batch(&self, batch: Vec<Range<u64>>) -> Result<()> {
        let reads: Vec<_> = batch.into_iter().map(|range| self.read(range)).collect();
        for (offset, data) in try_join_all(reads).await? {
            self.to.write(self.writer, offset, data, false).await?;
        }
        Ok(())
    }

    async fn read(&self, range: Range<u64>) -> Result<(u64, Bytes)> {
        let bytes = length_of(&range);
        self.job.admit(bytes).await;
        let data = self.from.read_without_readahead(self.reader, range.start, bytes).await?.concat();
        self.job.totals.lock().sent_bytes += u64::from(bytes);
        if data.len() == bytes as usize { Ok((range.start, data.into())) } else { Err(Error::SnapshotGone) }
    }
}
