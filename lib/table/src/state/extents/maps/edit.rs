//! Changes of one file's map. Their consequences for chunks, snapshots and the inode are returned as effects.

use super::{ExtentMaps, Layer};
use crate::records::{HOLE, Run};
use crate::state::extents::runs::{Runs, intersecting, pages_of_hole, split_off};
use crate::{Broken, broken};
use holdfast_common::InodeId;
use smallvec::SmallVec;
use std::ops::Range;

/// Effects must be applied in order: a snapshot takes its reference to a chunk before the file releases its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Effect {
    /// The base no longer has this extent or hole at this offset.
    Replaced(u64, Run),
    PagesAdded(u64),
    PagesRemoved(u64),
    /// The file now refers to these bytes of a chunk.
    Acquired(Run),
    Released(Run),
}

pub(crate) struct Editor<'a> {
    maps: &'a mut ExtentMaps,
    inode: InodeId,
    /// Overwriting one extent has six.
    effects: SmallVec<[Effect; 8]>,
}

impl<'a> Editor<'a> {
    pub(crate) fn new(maps: &'a mut ExtentMaps, inode: InodeId) -> Self {
        Self { maps, inode, effects: SmallVec::new() }
    }

    pub(crate) fn finish(self) -> SmallVec<[Effect; 8]> {
        self.effects
    }

    /// Makes `offset..` lead to the run, replacing what was there.
    pub(crate) fn map(&mut self, offset: u64, run: Run, budget: &mut usize) -> Result<(), Broken> {
        let (mut at, end) = (offset, run.end(offset));
        self.clear(offset, end, budget)?;
        while at < end {
            let (layer, to) = self.maps.layer_at(self.inode, at);
            let (start, part) = run.part(offset, at, to)?;
            self.insert(layer, start, part);
            at = part.end(start);
        }
        self.effects.push(Effect::Acquired(run));
        Ok(())
    }

    /// Removes what is visible in `from..to`, or makes the range dead if that exceeds the budget.
    pub(crate) fn clear(&mut self, from: u64, to: u64, budget: &mut usize) -> Result<(), Broken> {
        let pieces: Vec<_> = self.maps.live(self.inode, from, to).take(budget.saturating_add(1)).collect();
        if pieces.len() > *budget {
            return self.bury(from, to);
        }
        *budget -= pieces.len();
        let is_settled = self.maps.is_settled(self.inode);
        for (offset, run) in pieces {
            if is_settled {
                let (_, part) = self.take_part(Layer::Base, (offset, run), from..to)?;
                self.effects.push(Effect::Released(part));
            } else {
                // Beside a dead interval a piece may be a part of its extent, which must be looked up then.
                self.cut(self.maps.layer_at(self.inode, offset).0, offset.max(from), run.end(offset).min(to))?;
            }
        }
        Ok(())
    }

    /// Makes a range dead; fresh extents in it go at once, of which there are not many.
    fn bury(&mut self, from: u64, to: u64) -> Result<(), Broken> {
        self.cut(Layer::Fresh, from, to)?;
        // Behind the last extent there is nothing to free.
        let last = self.maps.base.at_or_before(&(self.inode, u64::MAX)).filter(|((owner, _), _)| *owner == self.inode);
        let end = last.map_or(0, |((_, offset), run)| run.end(offset).min(to));
        if from < end {
            self.maps.dead.insert(self.inode, from..end);
        }
        Ok(())
    }

    /// Makes a nonempty range dead even where it is a hole, so that a write to it leaves the base to the leader.
    pub(crate) fn defer(&mut self, bytes: Range<u64>) -> Result<(), Broken> {
        self.cut(Layer::Fresh, bytes.start, bytes.end)?;
        self.maps.dead.insert(self.inode, bytes);
        Ok(())
    }

    /// Frees extents in dead intervals before `stop` within the budget, and moves fresh ones to the base as far as it came.
    pub(crate) fn free_dead(&mut self, stop: u64, budget: &mut usize) -> Result<(), Broken> {
        while *budget > 0 {
            let Some(dead) = self.maps.dead.within(self.inode, 0..stop).next() else { break };
            let reach = |layer| {
                let last = intersecting(self.maps.layer(layer), self.inode, dead.start, dead.end).nth(*budget - 1);
                last.map_or(dead.end, |(offset, run)| run.end(offset).min(dead.end))
            };
            let reached = reach(Layer::Base).min(reach(Layer::Fresh)).min(stop);
            let freed = self.cut(Layer::Base, dead.start, reached)?;
            let moved = self.take(Layer::Fresh, dead.start, reached)?;
            moved.iter().for_each(|(offset, run)| self.insert_joined(*offset, *run));
            self.maps.dead.remove(self.inode, dead.start..reached);
            *budget -= (freed + moved.len()).clamp(1, *budget);
        }
        Ok(())
    }

    /// Points a part of the base to a copy of its data.
    pub(crate) fn relocate(&mut self, offset: u64, to: Run) -> Result<(), Broken> {
        self.cut(Layer::Base, offset, to.end(offset))?;
        self.insert_joined(offset, to);
        self.effects.push(Effect::Acquired(to));
        Ok(())
    }

    /// Removes as much of an orphan's map before `stop` as the budget allows. True if nothing is left.
    pub(crate) fn reap(&mut self, stop: u64, budget: &mut usize) -> Result<bool, Broken> {
        for layer in [Layer::Base, Layer::Fresh] {
            let last = intersecting(self.maps.layer(layer), self.inode, 0, u64::MAX).take(*budget).last();
            let end = last.map_or(0, |(offset, run)| run.end(offset).min(stop));
            *budget = budget.saturating_sub(self.cut(layer, 0, end)?);
        }
        let is_mapped = |layer| intersecting(self.maps.layer(layer), self.inode, 0, u64::MAX).next().is_some();
        if is_mapped(Layer::Base) || is_mapped(Layer::Fresh) || self.thin_allocated(0..u64::MAX, *budget)? {
            return Ok(false);
        }
        self.deallocate(0..u64::MAX)?;
        let rest = self.maps.dead.within(self.inode, 0..u64::MAX).nth(*budget).map(|dead| dead.start);
        self.maps.dead.remove(self.inode, 0..rest.unwrap_or(u64::MAX));
        Ok(rest.is_none())
    }

    /// Allocates what is free in the range, and returns the page that it reached.
    pub(crate) fn allocate(&mut self, pages: Range<u64>) -> u64 {
        let free = self.maps.free_pages(self.inode, pages);
        free.runs.iter().for_each(|run| self.maps.allocated.insert(self.inode, run.clone()));
        self.maps.allocated_pages = self.maps.allocated_pages.saturating_add(free.count());
        self.effects.push(Effect::PagesAdded(free.count()));
        free.reached
    }

    pub(crate) fn deallocate(&mut self, pages: Range<u64>) -> Result<(), Broken> {
        let gone = self.maps.allocated.remove(self.inode, pages);
        let rest = self.maps.allocated_pages.checked_sub(gone);
        self.maps.allocated_pages = rest.map_or_else(|| broken("allocated pages do not add up"), Ok)?;
        self.effects.push(Effect::PagesRemoved(gone));
        Ok(())
    }

    /// If the range has more than `max_count` allocated intervals, removes that many and returns true.
    pub(crate) fn thin_allocated(&mut self, pages: Range<u64>, max_count: usize) -> Result<bool, Broken> {
        let Some(rest) = self.maps.allocated.within(self.inode, pages.clone()).nth(max_count) else { return Ok(false) };
        self.deallocate(pages.start..rest.start).map(|()| true)
    }

    fn layer_mut(&mut self, layer: Layer) -> (&mut Runs, InodeId) {
        (if layer == Layer::Base { &mut self.maps.base } else { &mut self.maps.fresh }, self.inode)
    }

    /// Adds an extent where its layer has none.
    fn insert(&mut self, layer: Layer, offset: u64, run: Run) {
        let (runs, inode) = self.layer_mut(layer);
        let pages = pages_of_hole(runs, inode, offset, run.end(offset));
        runs.insert((inode, offset), run);
        self.effects.extend((layer == Layer::Base).then_some(Effect::Replaced(offset, Run { chunk: HOLE, ..run })));
        self.effects.push(Effect::PagesAdded(pages));
    }

    /// The same for the base, joined with the extent that it continues.
    fn insert_joined(&mut self, offset: u64, run: Run) {
        let before = self.maps.base.at_or_before(&(self.inode, offset)).filter(|((owner, start), before)| {
            let goes_on = before.chunk_offset + before.length_bytes == run.chunk_offset;
            *owner == self.inode && before.end(*start) == offset && before.chunk == run.chunk && goes_on
        });
        self.insert(Layer::Base, offset, run);
        if let Some((key, before)) = before {
            self.maps.base.remove(&(self.inode, offset));
            self.maps.base.insert(key, Run { length_bytes: before.length_bytes + run.length_bytes, ..before });
        }
    }

    /// Removes the part of one extent that lies in the range, and returns it.
    fn take_part(&mut self, layer: Layer, extent: (u64, Run), bytes: Range<u64>) -> Result<(u64, Run), Broken> {
        let (runs, inode) = self.layer_mut(layer);
        let (start, part) = split_off(runs, inode, extent, bytes)?;
        let pages = pages_of_hole(runs, inode, start, part.end(start));
        self.effects.extend((layer == Layer::Base).then_some(Effect::Replaced(start, part)));
        self.effects.push(Effect::PagesRemoved(pages));
        Ok((start, part))
    }

    /// The same for all extents in `from..to`.
    fn take(&mut self, layer: Layer, from: u64, to: u64) -> Result<Vec<(u64, Run)>, Broken> {
        let hit: Vec<_> = intersecting(self.maps.layer(layer), self.inode, from, to).collect();
        hit.into_iter().map(|extent| self.take_part(layer, extent, from..to)).collect()
    }

    /// Also releases their chunks, and returns their number.
    fn cut(&mut self, layer: Layer, from: u64, to: u64) -> Result<usize, Broken> {
        let taken = self.take(layer, from, to)?;
        self.effects.extend(taken.iter().map(|(_, run)| Effect::Released(*run)));
        Ok(taken.len())
    }
}
