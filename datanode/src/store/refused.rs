//! Batches that ran out of space (R29) after some of their bytes may have reached the disk. On a copy-on-write file system that can happen in
//! any call, also in the sync, or in the punch that removes a partial write.
//!
//! The sync is not repeated, because the kernel may have dropped the dirty pages. The batch is refused, and its ranges are punched and synced
//! before the next append or checkpoint: the durable watermark of either would vouch for them. After a crash in between they are above the
//! watermark, like any torn write. Reads go on meanwhile.

use std::sync::atomic::Ordering;

use holdfast_storage::BLOCK_BYTES;

use super::batch::{Batch, Written};
use super::types::ShardError;
use super::{Cursor, Store};

impl Store {
    /// An empty batch, once records may be appended.
    pub(super) fn begin_batch(&mut self) -> Result<Batch, ShardError> {
        self.erase_refused()?;
        self.check_open_segments();
        Ok(Batch::default())
    }

    /// Takes back what a batch has written. The next one begins where it began, because a gap in a small segment would be damage.
    pub(super) fn refuse(&mut self, written: Vec<Written>) {
        self.shared.unapplied_bytes.store(0, Ordering::Relaxed);
        for Written { segment, range } in &written {
            let open = self.cursor_mut(segment.header.kind).as_mut();
            if let Some(cursor) = open.filter(|cursor| cursor.segment.header.number == segment.header.number) {
                *cursor = Cursor::new(segment.clone(), range.start);
            }
        }
        self.refused.extend(written);
    }

    pub(super) fn has_refused_in(&self, segment: u32) -> bool {
        self.refused.iter().any(|written| written.segment.header.number == segment)
    }

    /// Erases the records of a refused batch, durably.
    pub(super) fn erase_refused(&mut self) -> Result<(), ShardError> {
        while let Some(Written { segment, range }) = self.refused.last() {
            if !self.shared.is_nameless(segment) {
                // Small segments are written in whole pages.
                let length_bytes = range.end.next_multiple_of(BLOCK_BYTES) - range.start;
                let erased = segment.file.punch(range.start, length_bytes).and_then(|()| segment.file.sync_data());
                erased.map_err(|error| self.shared.unchanged("erasing refused records", &error))?;
            }
            self.refused.pop();
        }
        Ok(())
    }
}
