//! Connects a table's paged checkpoints to the page files of consensus.

use holdfast_consensus::{PageReader, PageWriter, Snapshot};
use holdfast_table::{PageIndex, PageSink, RestoreError, Table};
use parking_lot::Mutex;
use std::io::{self, Read, Write};
use std::sync::Arc;

/// A smaller table is one file, which is written whole: that takes about as much as the shortest log between two checkpoints.
const PAGED_BYTES_MIN: u64 = 4 << 20;

/// The number and the pages of the last checkpoint. It may have failed or been removed since, which consensus knows.
type Base = Arc<Mutex<Option<(u64, PageIndex)>>>;

/// The checkpoint format of one replica, and the state that it shares with the thread that writes.
#[derive(Debug)]
pub(crate) struct Paging {
    /// Set while its checkpoints are paged.
    base: Mutex<Option<Base>>,
    pub(crate) bytes_min: u64,
}

impl Default for Paging {
    fn default() -> Self {
        Self { base: Mutex::default(), bytes_min: PAGED_BYTES_MIN }
    }
}

impl Paging {
    pub(crate) fn freeze(&self, table: Table) -> Box<dyn Snapshot> {
        let is_paged = table.allows_pages() && table.memory_bytes() >= self.bytes_min;
        let mut base = self.base.lock();
        *base = is_paged.then(|| base.take().unwrap_or_default());
        Box::new(FrozenMachine { table, base: base.clone(), paged_bytes_min: self.bytes_min })
    }

    pub(crate) fn restore(&mut self, from: &mut dyn Read, pages: &PageReader) -> Result<Table, RestoreError> {
        let (table, index) = Table::restore_paged(from, &|file, offset, into| pages.read(file, offset, into))?;
        *self.base.get_mut() = Some(Base::new(Mutex::new(pages.checkpoint().zip(Some(index)))));
        Ok(table)
    }
}

struct FrozenMachine {
    table: Table,
    /// `None` if the checkpoint is to be one file.
    base: Option<Base>,
    paged_bytes_min: u64,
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
