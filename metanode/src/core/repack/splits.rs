//! A look at all extents of a table: where files are badly split. One that was written once, in random order, wastes no room, and yet each of
//! its pages costs an extent and a read of its own.

use crate::table::{Remnant, Table};
use holdfast_common::{ChunkId, InodeId};
use std::collections::BTreeSet;
use std::ops::Range;

/// Extents from this length on are read about as fast as whole chunks.
const LONG_BYTES: u32 = 64 << 10;
/// Short extents in a row that are worth a new chunk. A file that is overwritten here and there has none such before its chunks are sparse.
const SHORT_COUNT_MIN: u64 = 64;
/// Extents looked at in one step.
const LOOKS_MAX: usize = 65_536;

/// Bytes of a file that are all in short extents, without a hole.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Stretch {
    pub(super) inode: InodeId,
    pub(super) bytes: Range<u64>,
}

/// Whether an extent begins in one of some ascending stretches.
pub(super) fn is_within(stretches: &[Stretch], remnant: &Remnant) -> bool {
    let place = (remnant.inode, remnant.file_offset);
    let next = stretches.partition_point(|stretch| (stretch.inode, stretch.bytes.end) <= place);
    stretches.get(next).is_some_and(|stretch| (stretch.inode, stretch.bytes.start) <= place)
}

/// Progress of the look.
#[derive(Debug, Default)]
pub(super) struct Splits {
    /// Chunks from this one on stay as they are.
    young: ChunkId,
    unreadable: BTreeSet<ChunkId>,
    /// Bytes that may still be found.
    room_bytes: u64,
    from: (InodeId, u64),
    /// The stretch that the next extent may go on with, and the count of its extents.
    open: Option<(Stretch, u64)>,
    found: Vec<Stretch>,
}

impl Splits {
    pub(super) fn new(young: ChunkId, unreadable: BTreeSet<ChunkId>, room_bytes: u64) -> Self {
        Self { young, unreadable, room_bytes, ..Self::default() }
    }

    /// Looks at the next extents. At the end: the stretches, ascending.
    pub(super) fn step(&mut self, table: &Table) -> Option<Vec<Stretch>> {
        for (looks, remnant) in table.remnants(self.from).enumerate() {
            if looks == LOOKS_MAX {
                self.from = (remnant.inode, remnant.file_offset);
                return None;
            }
            if self.may_move(table, &remnant) {
                self.note(&remnant);
            }
            if self.open.as_ref().is_some_and(|(open, _)| open.bytes.end - open.bytes.start >= self.room_bytes) {
                break;
            }
        }
        self.close();
        Some(std::mem::take(&mut self.found))
    }

    fn may_move(&self, table: &Table, Remnant { run, .. }: &Remnant) -> bool {
        // Bytes that several files share would be stored once for each.
        let is_own = || table.fill(run.chunk).is_some_and(|fill| fill.needed_bytes <= fill.stored_bytes);
        run.length_bytes < LONG_BYTES && run.chunk < self.young && !self.unreadable.contains(&run.chunk) && is_own()
    }

    fn note(&mut self, &Remnant { inode, file_offset, run }: &Remnant) {
        let end = file_offset + u64::from(run.length_bytes);
        match &mut self.open {
            Some((open, count)) if (open.inode, open.bytes.end) == (inode, file_offset) => {
                (open.bytes.end, *count) = (end, *count + 1);
            }
            _ => {
                self.close();
                self.open = Some((Stretch { inode, bytes: file_offset..end }, 1));
            }
        }
    }

    fn close(&mut self) {
        if let Some((stretch, SHORT_COUNT_MIN..)) = self.open.take() {
            self.room_bytes = self.room_bytes.saturating_sub(stretch.bytes.end - stretch.bytes.start);
            self.found.push(stretch);
        }
    }
}
