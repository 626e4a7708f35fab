//! Changes of extent maps, and the exact counts that go with them.
//!
//! Extents of one tree and file never overlap. A page counts as mapped if any extent of the tree touches it, or if it is
//! allocated (R29). Live bytes of a chunk are the bytes that extents name (R11); the operation that takes the last one puts the
//! chunk on the freed list.

use crate::level::{OBJECTS_LEVEL, STRICT_LEVEL};
use crate::records::Run;
use crate::state::{Editor, Effect, ExtentMaps};
use crate::{Broken, Outcome, Table, broken};
use holdfast_common::{ChunkId, InodeFlags, InodeId};
use holdfast_proto::meta::{ExpireHolds, FreeDead, MutateResponse, ReapOrphans};
use holdfast_proto::snapshots::tag_of;

impl Table {
    /// The extent maps of the live files.
    pub fn extents(&self) -> &ExtentMaps {
        &self.extents
    }

    /// The extents with bytes in `from..to`, of a live file or of one in a snapshot, and the offset up to which the list is complete.
    /// That is past `from`, unless the range is empty or `max_count` is 0.
    pub(crate) fn visible_runs(
        &self,
        inode: InodeId,
        (from, to): (u64, u64),
        max_count: usize,
        steps_max: usize,
    ) -> (Vec<(u64, Run)>, u64) {
        let (mut runs, reached) = if tag_of(inode) == 0 {
            (Vec::from_iter(self.extents.live(inode, from, to).take(max_count + 1)), to)
        } else {
            let id = self.snapshots.snapshot_of(inode).map_or(u64::MAX, |snapshot| snapshot.id);
            let mut past = self.snapshots.past_extents().read(self.extents.base(), (inode, id), from..to, steps_max);
            let runs = Vec::from_iter(std::iter::from_fn(|| past.next_data()).take(max_count + 1));
            (runs, past.reached())
        };
        let reached = runs.get(max_count).map_or(reached, |(offset, _)| *offset);
        runs.truncate(max_count);
        (runs, reached)
    }

    /// Most pieces that one entry may take away; without a bound before feature level 1.
    pub(super) fn pieces_budget(&self) -> usize {
        if self.feature_level() >= STRICT_LEVEL { self.pieces_max.0 } else { usize::MAX }
    }

    /// Changes a file's map, and applies the effects. Chunks that are left without live bytes go to `emptied`.
    pub(super) fn edit_map<T>(
        &mut self,
        inode: InodeId,
        emptied: &mut Vec<ChunkId>,
        edit: impl FnOnce(&mut Editor<'_>) -> Result<T, Broken>,
    ) -> Result<T, Broken> {
        let mut editor = Editor::new(&mut self.extents, inode);
        let result = edit(&mut editor)?;
        for effect in editor.finish() {
            match effect {
                Effect::Replaced(..) if self.scratch.is_relocating => {}
                Effect::Replaced(offset, run) => self.save_run(inode, u64::MAX, offset, run)?,
                Effect::PagesAdded(pages) => self.change_mapped_pages(inode, pages, 0)?,
                Effect::PagesRemoved(pages) => self.change_mapped_pages(inode, 0, pages)?,
                Effect::Acquired(run) => self.refer(run)?,
                Effect::Released(run) => self.release(run.chunk, run.length_bytes.into(), emptied)?,
            }
        }
        Ok(result)
    }

    /// Removes what is mapped in `from..to`, byte-precise, and frees chunks that nothing names any more; beyond the bound the
    /// leader does.
    pub(super) fn unmap(&mut self, inode: InodeId, from: u64, to: u64, now_ns: i64) -> Outcome<()> {
        let mut emptied = Vec::new();
        let stop = self.charge_saved(inode, |maps| maps.base_span(inode, from, to));
        let mut budget = if stop.is_some() { 0 } else { self.pieces_budget() };
        self.edit_map(inode, &mut emptied, |map| map.clear(from, to, &mut budget))?;
        self.chunks.free_emptied(&emptied, self.scratch.batch_ns.unwrap_or(now_ns))?;
        Ok(())
    }

    /// Frees extents in dead intervals, at most as many as the entry says, and moves fresh ones over as far as it came.
    pub(crate) fn free_dead(&mut self, op: &FreeDead, now_ns: i64) -> Outcome<MutateResponse> {
        let mut budget = usize::try_from(op.max_extents).unwrap_or(usize::MAX).min(self.pieces_max.0);
        let mut emptied = Vec::new();
        for inode in op.inodes.iter().copied().map(InodeId) {
            let stop = self.charge_saved(inode, |maps| maps.dead_span(inode)).unwrap_or(u64::MAX);
            self.edit_map(inode, &mut emptied, |map| map.free_dead(stop, &mut budget))?;
        }
        self.chunks.free_emptied(&emptied, now_ns)?;
        Ok(MutateResponse::default())
    }

    /// Counts a new reference.
    pub(super) fn refer(&mut self, run: Run) -> Result<(), Broken> {
        self.note_referenced(run.chunk);
        self.chunks.acquire(run.chunk, run.length_bytes.into())
    }

    fn change_mapped_pages(&mut self, inode: InodeId, added: u64, gone: u64) -> Result<(), Broken> {
        if added == gone {
            return Ok(());
        }
        match self.namespace.known(inode)?.mapped_pages.saturating_add(added).checked_sub(gone) {
            Some(pages) => self.change_charge(inode, &|it| it.mapped_pages = pages),
            None => broken("mapped pages do not add up"),
        }
    }

    /// Frees orphans, or as much of them as the bound on extents allows; the rest stays an orphan.
    pub(crate) fn reap_orphans(&mut self, op: &ReapOrphans, now_ns: i64) -> Outcome<MutateResponse> {
        let mut budget = usize::try_from(op.max_extents).unwrap_or(usize::MAX);
        for id in op.inodes.iter().copied().map(InodeId) {
            if !self.namespace.orphans().contains(&id) {
                continue;
            }
            // A file that has lost a part must get no name.
            self.known_mut(id)?.flags -= InodeFlags::LINKABLE;
            // A gateway that opens it under the next leader must not take the holes for its content.
            if self.feature_level() >= OBJECTS_LEVEL {
                self.known_mut(id)?.data_version += 1;
            }
            let mut emptied = Vec::new();
            let stop = self.charge_saved(id, |maps| maps.base_span(id, 0, u64::MAX)).unwrap_or(u64::MAX);
            let is_gone = self.edit_map(id, &mut emptied, |map| map.reap(stop, &mut budget))?;
            self.chunks.free_emptied(&emptied, now_ns)?;
            if !is_gone {
                break;
            }
            self.namespace.remove_inode(&mut self.snapshots, id);
        }
        Ok(MutateResponse::default())
    }

    /// Counts the end of a reference.
    pub(crate) fn release(&mut self, id: ChunkId, bytes: u64, emptied: &mut Vec<ChunkId>) -> Result<(), Broken> {
        if !self.chunks.inline().contains(&id) {
            self.note_released(id);
        }
        self.chunks.release(id, bytes, emptied)
    }

    pub(crate) fn expire_holds(&mut self, op: &ExpireHolds, now_ns: i64) -> Outcome<MutateResponse> {
        let unneeded = self.chunks.expire_holds(op, &self.volume, now_ns)?;
        unneeded.into_iter().try_for_each(|chunk| self.stop_retaining(chunk, now_ns))?;
        Ok(MutateResponse::default())
    }

    pub(crate) fn stop_retaining(&mut self, id: ChunkId, now_ns: i64) -> Result<(), Broken> {
        if self.chunks.holds().retains(id) {
            self.note_released(id);
        }
        self.chunks.stop_retaining(id, now_ns)
    }
}
