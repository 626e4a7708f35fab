//! The extent maps of all files.
//!
//! Dead intervals are ranges of a file in which the extents of the base tree are there and count no more. An operation that would
//! take away more pieces than one entry may (docs/internals/decisions/0003) makes the range dead instead, and the leader frees what is in
//! it in steps. What is committed into a dead interval goes to a tree of its own, the fresh extents, until the leader has
//! freed that far and moves it over; so no commit has to clear its place first, and old bytes never show.
//!
//! What readers see is the base outside dead intervals, and the fresh extents, each of which lies in one of them. Until they
//! are freed, extents in dead intervals count in mapped pages and in the live bytes of their chunks. Too many dead intervals
//! or fresh extents of one file let its operations wait (UNAVAILABLE) until the leader has caught up.

mod edit;
#[cfg(test)]
mod tests;

pub(crate) use edit::{Editor, Effect};

use super::intervals::Intervals;
use super::runs::{PAGE, Runs, extent_record, intersecting, run};
use crate::records::Run;
use crate::tree::{Digest, Hasher};
use holdfast_common::InodeId;
use holdfast_proto::meta::Code;
use holdfast_proto::snapshot::snapshot_record::Record;
use holdfast_proto::snapshot::{AllocationRecord, DeadRecord};
use std::ops::{Bound, Range};

/// Most pieces of a file that one fallocate walks over; the client asks again for the rest of its range.
const ALLOCATE_PIECES_MAX: usize = 4096;

/// Tree that an extent is in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Layer {
    /// The map, but where it is dead.
    Base,
    /// Extents that were committed into dead intervals.
    Fresh,
}

/// Pages of a range that are neither touched nor allocated.
pub(crate) struct FreePages {
    /// Ascending and apart.
    runs: Vec<Range<u64>>,
    /// End of the walk: the end of the range unless there were too many pieces.
    pub(crate) reached: u64,
}

impl FreePages {
    pub(crate) fn count(&self) -> u64 {
        self.runs.iter().map(|run| run.end - run.start).sum()
    }
}

/// Where the bytes of each file are, and which of its pages are allocated.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ExtentMaps {
    base: Runs,
    /// Bytes in which the base counts no more, and is not freed yet.
    dead: Intervals,
    fresh: Runs,
    /// Pages that fallocate set aside, and that no extent touches.
    allocated: Intervals,
    /// Derived: their number.
    allocated_pages: u64,
}

crate::tree::paged!(ExtentMaps: base, dead, fresh, allocated, allocated_pages);

impl Digest for ExtentMaps {
    fn feed(&self, to: &mut Hasher) {
        let Self { base, dead, fresh, allocated, allocated_pages: _ } = self;
        base.feed(to);
        dead.0.feed(to);
        fresh.feed(to);
        allocated.0.feed(to);
    }
}

impl ExtentMaps {
    pub(crate) fn layer(&self, layer: Layer) -> &Runs {
        if layer == Layer::Base { &self.base } else { &self.fresh }
    }

    pub(crate) fn base(&self) -> &Runs {
        &self.base
    }

    pub(crate) fn dead(&self) -> &Intervals {
        &self.dead
    }

    pub(crate) fn allocated(&self) -> &Intervals {
        &self.allocated
    }

    pub(crate) fn allocated_pages(&self) -> u64 {
        self.allocated_pages
    }

    /// Bytes that fallocate set aside and nothing was written to yet.
    #[must_use]
    pub fn allocated_bytes(&self) -> u64 {
        self.allocated_pages.saturating_mul(PAGE)
    }

    pub(crate) fn bytes(&self) -> usize {
        self.base.bytes() + self.fresh.bytes() + self.dead.0.bytes() + self.allocated.0.bytes()
    }

    /// Every extent that refers to a chunk, visible or not.
    pub(crate) fn all(&self) -> impl Iterator<Item = ((InodeId, u64), Run)> {
        self.base.iter().chain(self.fresh.iter())
    }

    /// Whether nothing of a file waits to be freed.
    pub fn is_settled(&self, inode: InodeId) -> bool {
        self.dead.0.len() == 0 || self.dead.within(inode, 0..u64::MAX).next().is_none()
    }

    /// Inodes that have dead intervals, ascending, at most `max_count`.
    pub fn inodes_with_dead(&self, max_count: usize) -> Vec<InodeId> {
        let first_from = |inode| Some(self.dead.0.range(Bound::Included(&(inode, 0)), Bound::Unbounded).next()?.0.0);
        std::iter::successors(first_from(InodeId(0)), |last| first_from(InodeId(last.0 + 1))).take(max_count).collect()
    }

    /// The part of a range from its first to its last extent in the base.
    pub(crate) fn base_span(&self, inode: InodeId, from: u64, to: u64) -> Range<u64> {
        let Some((first, _)) = intersecting(&self.base, inode, from, to).next() else { return 0..0 };
        let end = self.base.at_or_before(&(inode, to - 1)).map_or(to, |((_, offset), run)| run.end(offset));
        first.max(from)..end.min(to)
    }

    /// From a file's first to its last dead byte.
    pub(crate) fn dead_span(&self, inode: InodeId) -> Range<u64> {
        self.dead.within(inode, 0..u64::MAX).next().map_or(0, |it| it.start)..self.dead.end_before(inode, u64::MAX)
    }

    /// The layer that readers see at an offset, and up to where.
    fn layer_at(&self, inode: InodeId, at: u64) -> (Layer, u64) {
        let dead = self.dead.within(inode, at..u64::MAX).next().unwrap_or(u64::MAX..u64::MAX);
        if dead.start <= at { (Layer::Fresh, dead.end) } else { (Layer::Base, dead.start) }
    }

    /// The extents that readers see and that have bytes in `from..to`, ascending; whole, but for what is dead.
    pub(crate) fn live(&self, inode: InodeId, from: u64, to: u64) -> impl Iterator<Item = (u64, Run)> {
        let (mut unmasked, mut at) = (self.is_settled(inode).then(|| intersecting(&self.base, inode, from, to)), from);
        std::iter::from_fn(move || {
            if let Some(base) = &mut unmasked {
                return base.next();
            }
            while at < to {
                let (layer, end) = self.layer_at(inode, at);
                if let Some((offset, run)) = intersecting(self.layer(layer), inode, at, end.min(to)).next() {
                    // A base extent may reach into dead intervals on both sides.
                    let start = if layer == Layer::Fresh { 0 } else { self.dead.end_before(inode, at) };
                    return run.part(offset, start, end).ok().inspect(|(offset, run)| at = run.end(*offset));
                }
                at = end;
            }
            None
        })
    }

    /// Whether an operation may cut the file: what it may have to take away at once is bounded.
    pub(crate) fn may_cut(&self, inode: InodeId, max_pieces: usize) -> Result<(), Code> {
        let is_full = !self.is_settled(inode)
            && (self.dead.within(inode, 0..u64::MAX).nth(max_pieces).is_some()
                || intersecting(&self.fresh, inode, 0, u64::MAX).nth(max_pieces).is_some());
        if is_full { Err(Code::Unavailable) } else { Ok(()) }
    }

    /// Pages that these ranges, ascending and apart, would map and that are not charged yet. Where there are more pieces than
    /// the entry may look at, all are taken for new.
    pub(crate) fn newly_mapped_pages(
        &self,
        inode: InodeId,
        ranges: impl Iterator<Item = (u64, u64)>,
        mut budget: usize,
    ) -> u64 {
        let (mut counted, mut next) = (0, 0);
        for (from, to) in ranges {
            let (first, end) = (next.max(from / PAGE), to.div_ceil(PAGE));
            if end > first {
                let charged = self.count_live_pages(inode, first..end, &mut budget);
                counted += (end - first) - charged - self.count_allocated(inode, first..end);
                next = end;
            }
        }
        counted
    }

    fn count_live_pages(&self, inode: InodeId, pages: Range<u64>, budget: &mut usize) -> u64 {
        let (mut counted, mut next) = (0, pages.start);
        for (offset, run) in self.live(inode, pages.start.saturating_mul(PAGE), pages.end.saturating_mul(PAGE)) {
            let Some(rest) = budget.checked_sub(1) else { break };
            *budget = rest;
            let from = next.max(offset / PAGE);
            let to = pages.end.min(run.end(offset).div_ceil(PAGE));
            if to > from {
                counted += to - from;
                next = to;
            }
        }
        counted
    }

    fn count_allocated(&self, inode: InodeId, pages: Range<u64>) -> u64 {
        let within = |interval: Range<u64>| interval.end.min(pages.end) - interval.start.max(pages.start);
        self.allocated.within(inode, pages.clone()).map(within).sum()
    }

    pub(crate) fn free_pages(&self, inode: InodeId, pages: Range<u64>) -> FreePages {
        let mut free = FreePages { runs: Vec::new(), reached: pages.start };
        for _ in 0..ALLOCATE_PIECES_MAX {
            let taken = self.next_charged(inode, free.reached..pages.end).unwrap_or(pages.end..pages.end);
            if taken.start > free.reached {
                free.runs.push(free.reached..taken.start);
            }
            free.reached = taken.end.min(pages.end);
            if free.reached == pages.end {
                break;
            }
        }
        free
    }

    /// The first pages of the range that an extent touches or that are allocated.
    fn next_charged(&self, inode: InodeId, pages: Range<u64>) -> Option<Range<u64>> {
        let (from, to) = (pages.start.saturating_mul(PAGE), pages.end.saturating_mul(PAGE));
        let touched = self.live(inode, from, to).next();
        let touched = touched.map(|(offset, run)| (offset / PAGE).max(pages.start)..run.end(offset).div_ceil(PAGE));
        let allocated = self.allocated.within(inode, pages.clone()).next();
        let allocated = allocated.map(|interval| interval.start.max(pages.start)..interval.end);
        touched.into_iter().chain(allocated).min_by_key(|taken| taken.start)
    }

    pub(crate) fn records(&self) -> impl Iterator<Item = Record> {
        let extents = self.base.iter().map(|((inode, at), run)| Record::Extent(extent_record(inode, at, &run)));
        let dead = self.dead.0.iter().map(|((inode, from), to)| Record::Dead(DeadRecord { inode: inode.0, from, to }));
        let fresh = self.fresh.iter().map(|((inode, at), run)| Record::FreshExtent(extent_record(inode, at, &run)));
        let allocated = self.allocated.0.iter().map(|((inode, first_page), end)| {
            Record::Allocation(AllocationRecord { inode: inode.0, first_page, pages_count: end - first_page })
        });
        extents.chain(dead).chain(fresh).chain(allocated)
    }

    /// `None` if the record is impossible.
    pub(crate) fn restore(&mut self, record: &Record) -> Option<()> {
        match record {
            Record::Extent(it) => self.base.insert((InodeId(it.inode), it.file_offset), run(it)),
            Record::FreshExtent(it) => self.fresh.insert((InodeId(it.inode), it.file_offset), run(it)),
            Record::Dead(it) => self.dead.0.insert((InodeId(it.inode), it.from), it.to),
            Record::Allocation(it) => {
                let end = it.first_page.checked_add(it.pages_count)?;
                self.allocated_pages = self.allocated_pages.checked_add(it.pages_count)?;
                self.allocated.0.insert((InodeId(it.inode), it.first_page), end);
            }
            _ => return None,
        }
        Some(())
    }
}
