//! A tree of extents. Those of one file never overlap.

mod index;

pub(crate) use index::Runs;
pub use index::{Fragmented, RANGE_BYTES};

use crate::records::Run;
use crate::{Broken, broken};
use holdfast_common::limits::PAGE_BYTES;
use holdfast_common::{ChunkId, InodeId};
use holdfast_proto::snapshot::ExtentRecord;
use std::ops::{Bound, Range};

pub(crate) const PAGE: u64 = PAGE_BYTES as u64;

impl Run {
    #[inline]
    pub(crate) fn end(&self, file_offset: u64) -> u64 {
        file_offset + u64::from(self.length_bytes)
    }

    /// The part of a run at `offset` that lies in `from..to`, with its place.
    pub(crate) fn part(&self, offset: u64, from: u64, to: u64) -> Result<(u64, Self), Broken> {
        let (start, end) = (offset.max(from), self.end(offset).min(to));
        let (skipped, length) = (start.checked_sub(offset), end.checked_sub(start));
        let (Some(skipped), Some(length)) = (skipped, length) else {
            return broken("a part outside its extent");
        };
        let chunk_offset = self.chunk_offset + narrow(skipped)?;
        Ok((start, Self { length_bytes: narrow(length)?, chunk_offset, chunk: self.chunk }))
    }
}

/// The extents of an inode that have bytes in `from..to`, ascending.
///
/// Most ranges of a commit have one extent or none. One descent of the tree finds that, and a walk takes three more.
pub(crate) fn intersecting(runs: &Runs, inode: InodeId, from: u64, to: u64) -> impl Iterator<Item = (u64, Run)> {
    let last_until = |byte| {
        let ((owner, offset), run) = runs.at_or_before(&(inode, byte))?;
        (owner == inode && run.end(offset) > from).then_some((offset, run))
    };
    let last = to.checked_sub(1).and_then(last_until);
    let before = last.filter(|(offset, _)| *offset > from).map(|(offset, _)| {
        let first = last_until(from).map_or(from, |(first, _)| first);
        runs.range(Bound::Included(&(inode, first)), Bound::Excluded(&(inode, offset)))
    });
    before.into_iter().flatten().map(|((_, offset), run)| (offset, run)).chain(last)
}

/// Removes the part of an extent that lies in the range, and returns it.
pub(crate) fn split_off(
    runs: &mut Runs,
    inode: InodeId,
    (offset, run): (u64, Run),
    Range { start: from, end: to }: Range<u64>,
) -> Result<(u64, Run), Broken> {
    if offset < from {
        runs.insert((inode, offset), run.part(offset, offset, from)?.1);
    } else {
        runs.remove(&(inode, offset));
    }
    if run.end(offset) > to {
        runs.insert((inode, to), run.part(offset, to, run.end(offset))?.1);
    }
    run.part(offset, from, to)
}

pub(crate) fn extent_record(inode: InodeId, file_offset: u64, run: &Run) -> ExtentRecord {
    ExtentRecord {
        inode: inode.0,
        file_offset,
        length_bytes: run.length_bytes,
        chunk: run.chunk.0,
        chunk_offset: run.chunk_offset,
    }
}

pub(crate) fn run(record: &ExtentRecord) -> Run {
    Run { length_bytes: record.length_bytes, chunk_offset: record.chunk_offset, chunk: ChunkId(record.chunk) }
}

/// Count of the pages of `from..to` that no extent touches, given that none has bytes in the range: only the first and
/// the last page can be touched from outside.
pub(super) fn pages_of_hole(runs: &Runs, inode: InodeId, from: u64, to: u64) -> u64 {
    let (first, end) = (from / PAGE, to.div_ceil(PAGE));
    let touched = |page: u64| {
        let start = page.saturating_mul(PAGE);
        u64::from(intersecting(runs, inode, start, start.saturating_add(PAGE)).next().is_some())
    };
    match end - first {
        0 => 0,
        pages if from.is_multiple_of(PAGE) && to.is_multiple_of(PAGE) => pages,
        1 => 1 - touched(first),
        pages => pages - touched(first) - touched(end - 1),
    }
}

fn narrow(length: u64) -> Result<u32, Broken> {
    u32::try_from(length).or_else(|_| broken("an extent longer than a chunk"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_range_finds_the_extents_that_have_bytes_in_it() {
        const FILE: InodeId = InodeId(5);
        let run = |length_bytes| Run { length_bytes, chunk_offset: 0, chunk: ChunkId(1) };
        let extents = [(1, run(3)), (4, run(1)), (7, run(4))];
        let mut runs = Runs::default();
        runs.insert((InodeId(4), 0), run(20));
        runs.insert((InodeId(6), 0), run(20));
        for (offset, run) in extents {
            runs.insert((FILE, offset), run);
        }
        for (from, to) in (0..13).flat_map(|from| (from..13).chain([u64::MAX]).map(move |to| (from, to))) {
            let wanted = extents.into_iter().filter(|(offset, run)| *offset < to && run.end(*offset) > from);
            assert!(intersecting(&runs, FILE, from, to).eq(wanted), "{from}..{to}");
        }
    }
}
