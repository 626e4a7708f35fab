//! Merges the layers of a file in the order of offsets, with bounded work
//! ([decision 28](../../../../../docs/internals/decisions/0028-snapshots.md)).
//!
//! The steps decide how far a copy gets. They depend only on the table's contents, and counting them differently needs a feature level.

use crate::records::{HOLE, Run};
use crate::state::extents::Runs;
use crate::tree::Records;
use holdfast_common::InodeId;
use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::ops::Bound::{Included, Unbounded};
use std::ops::Range;

/// Steps of one entry or read: a few milliseconds. Passing a record is one step.
pub(crate) const STEPS_MAX: usize = if cfg!(test) { 12 } else { 1 << 16 };
/// The cost of a search from the root of the tree.
const SEEK_STEPS: usize = 8;

/// A position in one layer.
struct Cursor<'a> {
    runs: &'a Runs,
    layer: InodeId,
    offset: u64,
    run: Run,
    rest: Records<'a, (InodeId, u64), Run>,
}

impl<'a> Cursor<'a> {
    /// At the first record that ends after `at`.
    fn seek(runs: &'a Runs, layer: InodeId, at: u64) -> Option<Self> {
        let covering = runs.at_or_before(&(layer, at)).filter(|(key, run)| key.0 == layer && run.end(key.1) > at);
        let first = covering.map_or((layer, at), |(key, _)| key);
        let mut rest = runs.range(Included(&first), Unbounded);
        let ((owner, offset), run) = rest.next()?;
        (owner == layer).then_some(Self { runs, layer, offset, run, rest })
    }

    fn end(&self) -> u64 {
        self.run.end(self.offset)
    }

    /// Moves to the next record that ends after `at`, and returns its offset.
    fn advance(&mut self, at: u64, steps: &mut usize) -> Option<u64> {
        *steps += 1;
        let ((owner, offset), run) = self.rest.next()?;
        if owner != self.layer {
            return None;
        }
        (self.offset, self.run) = (offset, run);
        if self.end() <= at {
            *steps += SEEK_STEPS;
            *self = Self::seek(self.runs, self.layer, at)?;
        }
        Some(self.offset)
    }
}

/// The extents and saved holes that no earlier layer covers, cut to a range. Besides its steps, it searches each layer at most twice.
pub(crate) struct Overlay<'a> {
    /// By rank: the first one covers all others.
    cursors: Vec<Cursor<'a>>,
    /// The offsets and ranks of the cursors that have not moved, descending. They would only deepen the heap.
    untouched: Vec<(u64, usize)>,
    /// The same for those that have moved past the position.
    ahead: BinaryHeap<Reverse<(u64, usize)>>,
    /// The ranks of the others. Each moves only once nothing covers it, so hidden records are not read.
    behind: BinaryHeap<Reverse<usize>>,
    left: Range<u64>,
    steps: usize,
    steps_max: usize,
}

impl<'a> Overlay<'a> {
    pub(crate) fn new(layers: impl Iterator<Item = (&'a Runs, InodeId)>, left: Range<u64>, steps_max: usize) -> Self {
        let (mut cursors, mut untouched) = (Vec::new(), Vec::new());
        let firsts = layers.filter_map(|(runs, layer)| Cursor::seek(runs, layer, left.start));
        for cursor in firsts.filter(|it| it.offset < left.end) {
            let covers_all = cursor.offset <= left.start && cursor.end() >= left.end;
            untouched.push((cursor.offset, cursors.len()));
            cursors.push(cursor);
            if covers_all {
                break;
            }
        }
        untouched.sort_by_key(|it| Reverse(*it));
        Self { cursors, untouched, ahead: BinaryHeap::new(), behind: BinaryHeap::new(), left, steps: 0, steps_max }
    }

    /// Everything before this offset has been returned. At the end of the iteration it is past the start of a nonempty range.
    pub(crate) fn reached(&self) -> u64 {
        self.left.start
    }

    /// The next extent that is no hole.
    pub(crate) fn next_data(&mut self) -> Option<(u64, Run)> {
        loop {
            let (offset, run) = self.next()?;
            if run.chunk != HOLE {
                return Some((offset, run));
            }
            self.pass_filled_holes();
        }
    }

    /// Passes the holes of one layer together with the extents of another that have filled them, until a third layer begins.
    /// A thin image consists of such pairs, and the heaps would double their cost.
    fn pass_filled_holes(&mut self) {
        let &[Reverse(one), Reverse(other)] = self.behind.as_slice() else { return };
        let ranks = [one.min(other), one.max(other)];
        let untouched = self.untouched.last().map_or(u64::MAX, |it| it.0);
        let limit = self.ahead.peek().map_or(u64::MAX, |it| it.0.0).min(untouched).min(self.left.end);
        let [upper, lower] = self.cursors.get_disjoint_mut(ranks).expect("each cursor has one place");
        while self.left.start < limit && upper.end() == self.left.start && lower.end() == self.left.start {
            let at = self.left.start;
            let offsets = [upper.advance(at, &mut self.steps), lower.advance(at, &mut self.steps)];
            let is_filled = matches!(offsets, [Some(hole), Some(extent)] if hole == extent) && upper.run.chunk == HOLE;
            if !is_filled || upper.end() > limit || self.steps > self.steps_max {
                self.behind.clear();
                self.ahead.extend(offsets.into_iter().zip(ranks).filter_map(|(at, rank)| Some(Reverse((at?, rank)))));
                return;
            }
            self.left.start = upper.end();
            // The pair costs less than one record that goes through the heaps.
            self.steps -= 1;
        }
    }

    /// Moves the nearest cursor to `behind` if its record starts before `limit`, and returns its offset and rank.
    fn enter_before(&mut self, limit: u64) -> Option<(u64, usize)> {
        let moved = self.ahead.peek().map_or(limit, |it| it.0.0);
        let (offset, rank) = match self.untouched.pop_if(|it| it.0 < limit.min(moved)) {
            Some(first) => first,
            None if moved < limit => self.ahead.pop()?.0,
            None => return None,
        };
        self.behind.push(Reverse(rank));
        Some((offset, rank))
    }

    /// The rank of the first layer that has a record at the position.
    fn top(&mut self) -> Option<usize> {
        let at = self.left.start;
        while self.enter_before(at + 1).is_some() {}
        loop {
            let rank = self.behind.peek()?.0;
            let cursor = &mut self.cursors[rank];
            if cursor.end() > at {
                return Some(rank);
            }
            match cursor.advance(at, &mut self.steps) {
                Some(offset) if offset <= at => return Some(rank),
                Some(offset) => self.ahead.push(Reverse((offset, rank))),
                None => {}
            }
            self.behind.pop();
        }
    }
}

impl Iterator for Overlay<'_> {
    type Item = (u64, Run);

    fn next(&mut self) -> Option<(u64, Run)> {
        while !self.left.is_empty() && self.steps <= self.steps_max {
            let Range { start, end } = self.left;
            let Some(rank) = self.top() else {
                self.left.start = self.enter_before(end).map_or(end, |(offset, _)| offset);
                continue;
            };
            let (offset, run) = (self.cursors[rank].offset, self.cursors[rank].run);
            let mut limit = end.min(run.end(offset));
            while let Some((other_offset, other_rank)) = self.enter_before(limit) {
                if other_rank < rank {
                    limit = other_offset;
                }
            }
            self.left.start = limit;
            return Some(run.part(offset, start, limit).expect("the record covers the position"));
        }
        None
    }
}
