//! Connects a table's paged checkpoints to the page files of consensus.

use holdfast_consensus::{PageWriter, Snapshot};
use holdfast_table::{PageIndex, PageSink, Table};
use parking_lot::Mutex;
use std::io::{self, Write};
use std::sync::Arc;

/// A smaller table is one file, which is written whole: that takes less than the log between two checkpoints.
pub(super) const PAGED_BYTES_MIN: u64 = 4 << 20;

/// The number and the pages of the last checkpoint. It may have failed or been removed since, which consensus knows.
pub(super) type Base = Arc<Mutex<Option<(u64, PageIndex)>>>;

pub(super) struct FrozenMachine {
    pub(super) table: Table,
    /// `None` if the checkpoint is to be one file.
    pub(super) base: Option<Base>,
    pub(super) paged_bytes_min: u64,
}

impl Snapshot for FrozenMachine {
    fn write_to(&self, to: &mut dyn Write) -> io::Result<()> {
        self.table.save(to)
    }

    fn write_paged(&self, to: &mut dyn Write, pages: &mut PageWriter<'_>) -> io::Result<()> {
        let Some(base) = &self.base else { return self.write_to(to) };
        // After a failure the next attempt has no base, and so frees all dead pages of a full disk.
        let (checkpoint, index) = base.lock().take().unzip();
        let victims = pages.begin(checkpoint, self.table.memory_bytes(), self.paged_bytes_min);
        let (index, victims) = index.zip(victims).unwrap_or_default();
        let index = self.table.save_paged(to, &mut Sink { pages: &mut *pages, victims }, &index)?;
        *base.lock() = Some((pages.checkpoint(), index));
        Ok(())
    }
}

struct Sink<'a, 'b> {
    pages: &'a mut PageWriter<'b>,
    victims: Vec<u32>,
}

impl PageSink for Sink<'_, '_> {
    fn append(&mut self, page: &[u8]) -> io::Result<(u32, u32)> {
        self.pages.append(page)
    }

    fn release(&mut self, file: u32, length_bytes: u32) -> io::Result<()> {
        self.pages.release(file, length_bytes)
    }

    fn victims(&self) -> &[u32] {
        &self.victims
    }
}

#[cfg(test)]
mod tests;
