//! Sets of bytes or pages of files.

use crate::tree::PackedTree;
use holdfast_common::InodeId;
use std::ops::{Bound, Range};

/// The end of each interval, by inode and start. Those of one file neither overlap nor touch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Intervals(pub(crate) PackedTree<(InodeId, u64), u64>);

crate::tree::paged!(Intervals: 0);

impl Intervals {
    /// The end of the last interval that begins at or before `at`, or 0.
    pub(super) fn end_before(&self, inode: InodeId, at: u64) -> u64 {
        self.0.at_or_before(&(inode, at)).filter(|((owner, _), _)| *owner == inode).map_or(0, |(_, end)| end)
    }

    /// The intervals that overlap a range, whole, ascending.
    pub(crate) fn within(&self, inode: InodeId, range: Range<u64>) -> impl Iterator<Item = Range<u64>> {
        let first = match self.0.at_or_before(&(inode, range.start)) {
            Some(((owner, start), end)) if owner == inode && end > range.start => start,
            _ => range.start,
        };
        let (first, last) = ((inode, first.min(range.end)), (inode, range.end));
        self.0.range(Bound::Included(&first), Bound::Excluded(&last)).map(|((_, start), end)| start..end)
    }

    /// Adds a range, joined with the intervals that it overlaps or touches.
    pub(super) fn insert(&mut self, inode: InodeId, mut range: Range<u64>) {
        for former in Vec::from_iter(self.within(inode, range.start.saturating_sub(1)..range.end.saturating_add(1))) {
            self.0.remove(&(inode, former.start));
            range = range.start.min(former.start)..range.end.max(former.end);
        }
        self.0.insert((inode, range.start), range.end);
    }

    /// Removes a range, and returns how much of it was in the set.
    pub(super) fn remove(&mut self, inode: InodeId, range: Range<u64>) -> u64 {
        let mut gone = 0;
        let hit = if range.is_empty() { Vec::new() } else { self.within(inode, range.clone()).collect() };
        for interval in hit {
            self.0.remove(&(inode, interval.start));
            for kept in [interval.start..range.start, range.end..interval.end].into_iter().filter(|it| !it.is_empty()) {
                self.0.insert((inode, kept.start), kept.end);
            }
            gone += interval.end.min(range.end).saturating_sub(interval.start.max(range.start));
        }
        gone
    }
}
