//! Incremental checkpoints (decision 4). The trees that grow with the files go into pages, derived ones included. The stream has
//! one block with their roots, and then the records of everything else.

use super::blocks::{BlockReader, BlockWriter, VERSION_PAGED};
use crate::level::PAGES_LEVEL;
use crate::tree::{Direction, PageIndex, PageSink, PageSource, Paged, Pager};
use crate::{RestoreError, Table};
use std::io::{self, Read, Write};

/// The parts that it skips are restored from records, or are not stored.
impl Paged for Table {
    fn visit(&mut self, pager: &mut Pager<'_>) -> io::Result<()> {
        let Self {
            namespace,
            extents,
            chunks,
            events,
            locks,
            trash,
            snapshots,
            volume: _,
            sessions: _,
            quotas: _,
            journal: _,
            scratch: _,
            pieces_max: _,
            broken_rule: _,
        } = self;
        let (names, details) = namespace.paged();
        let (data, rest): ([&mut dyn Paged; 2], [&mut dyn Paged; 4]) =
            ([extents, chunks], [events, locks, trash, snapshots]);
        names.into_iter().chain(data).chain(details).chain(rest).try_for_each(|part| part.visit(pager))
    }
}

impl Table {
    /// Whether [`Self::save_paged`] may be used, and needs at least one page.
    #[must_use]
    pub fn allows_pages(&self) -> bool {
        self.feature_level() >= PAGES_LEVEL && self.namespace.inodes().len() > 0
    }

    /// Writes a checkpoint that shares its unchanged pages with `base`, which may be of any table, or empty.
    ///
    /// # Errors
    /// Any error of `to` or `sink`.
    pub fn save_paged(&self, to: &mut dyn Write, sink: &mut dyn PageSink, base: &PageIndex) -> io::Result<PageIndex> {
        let (mut rest, mut roots) = (self.clone(), Vec::new());
        let index = Direction::Save { base, sink, roots: &mut roots }.run(&mut rest)?;
        let mut blocks = BlockWriter::start(to, VERSION_PAGED)?;
        blocks.put_block(&roots)?;
        rest.save_records(blocks).map(|()| index)
    }

    /// Reads such a checkpoint. The records in a page are not decoded: its checksum vouches for them.
    ///
    /// # Errors
    /// Any damage to the stream or to a page that it uses.
    pub fn restore_paged(from: &mut dyn Read, source: PageSource<'_>) -> Result<(Self, PageIndex), RestoreError> {
        let (mut blocks, VERSION_PAGED) = BlockReader::open(from)? else { return Err(RestoreError::Version) };
        let (mut table, roots) = (Self::default(), blocks.read_block()?);
        let index = Direction::Load { source, roots: &roots }.run(&mut table)?;
        table.restore_records(blocks).map(|()| (table, index))
    }
}
