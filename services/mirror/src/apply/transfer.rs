//! Copies ranges between two open files, at equal offsets and with their holes.

use super::sent::{Place, Sent, Written};
use crate::attributes::writer_of;
use crate::contents::{WINDOW_BYTES, length_of, next_data, open_to_read};
use crate::error::{Error, Result};
use crate::job::Job;
use bytes::Bytes;
use futures::FutureExt as _;
use futures::channel::oneshot;
use futures::future::try_join_all;
use holdfast_client::{FallocateMode, FileHandle, FileSystem};
use holdfast_common::InodeId;
use holdfast_common::limits::{CHUNK_BYTES_MAX, INLINE_BYTES_MAX};
use holdfast_proto::meta::Extent;
use parking_lot::Mutex;
use std::ops::Range;

/// One file's concurrent reads are started at either of these limits.
const BATCH_BYTES: u64 = CHUNK_BYTES_MAX as u64;
const BATCH_READS: usize = 32;

pub(super) struct Transfer<'a> {
    job: &'a Job,
    from: &'a FileSystem,
    to: &'a FileSystem,
    reader: FileHandle,
    writer: FileHandle,
    copy: InodeId,
    /// The destination's size at the start. No hole needs to be punched beyond it.
    former_bytes: u64,
    /// The source's data that has not been counted as shared.
    uncounted_bytes: Mutex<u64>,
}

/// The next writes of a file, in their order. Other files may wait for it, so it waits for none of them.
struct Batch {
    /// An offset, and data for it that the destination has already.
    shared: Option<(u64, Place)>,
    reads: Vec<Range<u64>>,
    done: oneshot::Sender<()>,
    written: Written,
}

impl Default for Batch {
    fn default() -> Self {
        let (done, written) = oneshot::channel();
        Self { shared: None, reads: Vec::new(), done, written: written.shared() }
    }
}

impl Batch {
    /// Returns whether it is full.
    fn add_read(&mut self, range: Range<u64>) -> bool {
        let joined = self.reads.pop_if(|last| last.end == range.start && range.end - last.start <= WINDOW_BYTES);
        self.reads.push(joined.map_or(range.start, |last| last.start)..range.end);
        self.reads.len() >= BATCH_READS || self.reads.iter().map(|it| it.end - it.start).sum::<u64>() >= BATCH_BYTES
    }
}

impl<'a> Transfer<'a> {
    pub(super) async fn open(
        job: &'a Job,
        (from, source): (&'a FileSystem, InodeId),
        (to, copy): (&'a FileSystem, InodeId),
        writer: Option<FileHandle>,
    ) -> Result<Self> {
        let reader = open_to_read(from, source).await?;
        let writer = writer_of(to, copy, writer).await?;
        let former_bytes = to.open_file(writer)?.1.size_bytes;
        let uncounted_bytes = Mutex::new(from.open_file(reader)?.1.mapped_bytes);
        Ok(Self { job, from, to, reader, writer, copy, former_bytes, uncounted_bytes })
    }

    pub(super) async fn close(self, syncs: bool) -> Result<()> {
        if syncs {
            self.to.fsync(self.writer).await?;
        }
        self.to.release_unflushed(self.writer).await?;
        Ok(self.from.release(self.reader).await?)
    }

    /// Within one volume.
    pub(super) async fn share(&self, range: Range<u64>) -> Result<()> {
        self.share_from((self.reader, range.start), range).await
    }

    /// Fills a range from a file of the destination that has the same data at this offset.
    async fn share_from(&self, (lender, offset): (FileHandle, u64), range: Range<u64>) -> Result<()> {
        let Range { mut start, end } = range;
        while start < end {
            let from = (lender, offset + (start - range.start));
            let mut bytes = self.to.copy_range(from, (self.writer, start), end - start, false).await?;
            self.count_shared(bytes);
            if bytes == 0 {
                // The table has no space for another copy of inline data.
                let window = start..end.min(start + INLINE_BYTES_MAX as u64);
                bytes = window.end - start;
                let parts = self.from.data_ranges(self.reader, start, length_of(&window)).await?;
                // Only the holes: a resumed round takes every changed byte for final.
                let mut hole_start = start;
                for part in &parts {
                    self.punch(hole_start..part.start).await?;
                    hole_start = part.end;
                }
                self.punch(hole_start..window.end).await?;
                self.write(parts).await?;
            }
            start += bytes;
        }
        Ok(())
    }

    /// A shared range includes its holes, which are not counted.
    fn count_shared(&self, range_bytes: u64) {
        let (mut uncounted_bytes, mut totals) = (self.uncounted_bytes.lock(), self.job.totals.lock());
        let bytes = range_bytes.min(*uncounted_bytes);
        *uncounted_bytes -= bytes;
        totals.shared_bytes = totals.shared_bytes.saturating_add(bytes);
    }

    /// To another volume. The ranges ascend, and data is written in that order.
    pub(super) async fn send(&self, ranges: Vec<Range<u64>>, sent: &Mutex<Sent>) -> Result<()> {
        let mut batch = Batch::default();
        for Range { mut start, end } in ranges {
            let mut hole_start = start;
            while start < end {
                let (extents, next) = next_data(self.from, self.reader, start..end).await?;
                for extent in extents {
                    self.punch(hole_start..extent.file_offset).await?;
                    hole_start = extent.file_offset + extent.length_bytes;
                    self.add(&mut batch, extent, sent).await?;
                }
                start = next;
            }
            self.punch(hole_start..end).await?;
        }
        self.flush(&mut batch).await
    }

    async fn add(&self, batch: &mut Batch, mut extent: Extent, sent: &Mutex<Sent>) -> Result<()> {
        while extent.length_bytes > 0 {
            let start = extent.file_offset;
            let (bytes, known) = sent.lock().take(&mut extent, self.copy, Some(&batch.written));
            match known {
                Some(place) => self.add_shared(batch, start, place).await?,
                None if batch.add_read(start..start + bytes) => self.flush(batch).await?,
                None => {}
            }
        }
        Ok(())
    }

    async fn add_shared(&self, batch: &mut Batch, start: u64, mut place: Place) -> Result<()> {
        if !batch.reads.is_empty() {
            self.flush(batch).await?;
        }
        if let Some(written) = place.written.take()
            && written.await.is_err()
        {
            // The other file has failed, and its error ends the job.
            batch.add_read(start..start + place.length_bytes);
            return Ok(());
        }
        if !batch.shared.as_mut().is_some_and(|(at, last)| *at + last.length_bytes == start && last.join(&place)) {
            self.flush(batch).await?;
            batch.shared = Some((start, place));
        }
        Ok(())
    }

    async fn flush(&self, batch: &mut Batch) -> Result<()> {
        let Batch { shared, reads, done, .. } = std::mem::take(batch);
        if let Some((start, place)) = shared {
            let lender = open_to_read(self.to, place.inode).await?;
            self.share_from((lender, place.offset), start..start + place.length_bytes).boxed().await?;
            self.to.release(lender).await?;
        }
        self.write(reads).await?;
        // It fails only if nobody can wait for it.
        done.send(()).ok();
        Ok(())
    }

    async fn punch(&self, hole: Range<u64>) -> Result<()> {
        let bytes = hole.end.min(self.former_bytes).saturating_sub(hole.start);
        if bytes > 0 {
            self.to.fallocate(self.writer, hole.start, bytes, FallocateMode::PunchHole, false).await?;
        }
        Ok(())
    }

    async fn write(&self, ranges: Vec<Range<u64>>) -> Result<()> {
        let reads: Vec<_> = ranges.into_iter().map(|range| self.read(range)).collect();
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
