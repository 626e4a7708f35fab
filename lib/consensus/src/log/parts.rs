//! The parts of the log that a restart would rely on, read back from the disk while memory still has all of them.

use std::io;

use super::batch::{FIRST_BATCH, Position, SegmentHeader, scan};
use super::segment::name;
use super::{Log, RecoveryError};
use crate::sabotage::Sabotage;
use holdfast_storage::Directory;

/// A segment that is needed, up to where it is durable: these bytes never change while it has its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Part {
    header: SegmentHeader,
    end: u32,
    /// Least length of its file. The one that is being written needs all: a start could not tell whether something is lost.
    bytes_min: u32,
}

impl Log {
    /// All of them, oldest first.
    pub(crate) fn parts(&self) -> Vec<Part> {
        let log = self.current.header.log;
        let part = |segment, end| Part { header: SegmentHeader { log, segment }, end, bytes_min: end };
        let closed = self.ends.range(self.durable_start..).map(|(segment, end)| part(*segment, *end));
        let (current, Position { segment, offset }) = (self.current.header.segment, self.durable);
        let open = part(current, if segment == current { offset } else { FIRST_BATCH });
        closed.chain([Part { bytes_min: self.current.bytes, ..open }]).collect()
    }

    /// Takes note that a segment is damaged: it is not written on, and [`Self::holders`] names the groups that need it, until none
    /// does. Says whether any does.
    pub(crate) fn leave(&mut self, segment: u64) -> bool {
        let needed = segment >= self.start;
        if needed {
            self.damaged = self.damaged.max(segment);
        }
        needed
    }
}

impl Part {
    pub(crate) fn segment(&self) -> u64 {
        self.header.segment
    }

    /// Reads it from the disk itself, and checks every byte that means anything.
    pub(crate) fn verify(&self, disk: &dyn Directory) -> Result<(), RecoveryError> {
        let Self { header, end, bytes_min } = *self;
        let damaged = |what| RecoveryError::Damaged { segment: header.segment, what };
        let file = disk.open(&name(header.segment)).map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => damaged("it is missing"),
            _ => error.into(),
        })?;
        file.forget_cached(0, end.into());
        let mut bytes = vec![0; end as usize];
        let read = file.read_at(0, &mut bytes)?;
        if SegmentHeader::decode(&bytes[..read]) != Ok(header) {
            return Err(damaged("invalid header"));
        }
        if file.length_bytes()? < bytes_min.into() {
            return Err(damaged("it is truncated"));
        }
        let scan = scan(header, &bytes[..read], Sabotage::None);
        let whole = end == FIRST_BATCH || scan.batches.last().is_some_and(|batch| batch.end == end);
        if whole { Ok(()) } else { Err(damaged("acknowledged data is unreadable")) }
    }
}
