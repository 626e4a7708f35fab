//! Changes of extent maps, and the exact counts that go with them.
//!
//! Extents of one tree and file never overlap. A page counts as mapped if any extent of the tree touches it, or if it is
//! allocated (R29). Live bytes of a chunk are the bytes that extents name (R11); the operation that takes the last one puts the
//! chunk on the freed list.

use crate::level::{OBJECTS_LEVEL, STRICT_LEVEL};
use crate::records::Run;
use crate::records::item::Part;
use crate::sabotage::Sabotage;
use crate::state::extents::{Editor, Effect, ExtentMaps};
use crate::{Broken, Outcome, Table, broken};
use holdfast_common::{ChunkId, InodeFlags, InodeId};
use holdfast_proto::meta::{FreeDead, MutateResponse, ReapOrphans};
use holdfast_proto::snapshots::tag_of;
use std::fmt::Debug;

/// Most pieces of files that one entry takes away: some milliseconds of apply. Of the build, not of the contents.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PiecesMax(pub(crate) usize);

impl Default for PiecesMax {
    fn default() -> Self {
        Self(4096)
    }
}

impl PartialEq for PiecesMax {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for PiecesMax {}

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
            let mut past = self.past_extents.read(self.extents.base(), (inode, id), from..to, steps_max);
            let runs = Vec::from_iter(std::iter::from_fn(|| past.next_data()).take(max_count + 1));
            (runs, past.reached())
        };
        let reached = runs.get(max_count).map_or(reached, |(offset, _)| *offset);
        runs.truncate(max_count);
        (runs, reached)
    }

    /// Most pieces that one entry may take away; without a bound before feature level 1.
    pub(crate) fn pieces_budget(&self) -> usize {
        if self.feature_level() >= STRICT_LEVEL { self.pieces_max.0 } else { usize::MAX }
    }

    /// Changes a file's map, and applies the effects. Chunks that are left without live bytes go to `emptied`.
    pub(crate) fn edit_map<T>(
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
    pub(crate) fn unmap(&mut self, inode: InodeId, from: u64, to: u64, now_ns: i64) -> Outcome<()> {
        let mut emptied = Vec::new();
        let stop = self.charge_saved(inode, |maps| maps.base_span(inode, from, to));
        let mut budget = if stop.is_some() { 0 } else { self.pieces_budget() };
        self.edit_map(inode, &mut emptied, |map| map.clear(from, to, &mut budget))?;
        self.free_emptied(&emptied, now_ns)?;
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
        self.free_emptied(&emptied, now_ns)?;
        Ok(MutateResponse::default())
    }

    /// Counts a new reference.
    pub(crate) fn refer(&mut self, run: Run) -> Result<(), Broken> {
        self.note_referenced(run.chunk);
        self.acquire(run.chunk, run.length_bytes.into())
    }

    /// An extent names so many bytes of the chunk.
    pub(crate) fn acquire(&mut self, id: ChunkId, bytes: u64) -> Result<(), Broken> {
        if self.inline.contains(&id) {
            return self.count_inline(id, bytes, 0);
        }
        let Some(mut chunk) = self.chunks.get_mut(&id) else {
            return broken(format!("chunk {id} is not there"));
        };
        if chunk.live_bytes == 0 && bytes > 0 {
            self.stripes.count(&chunk, true);
        }
        chunk.live_bytes += bytes;
        let changed = chunk.clone();
        drop(chunk);
        self.count_fill(id, &changed, changed.live_bytes - bytes);
        Ok(())
    }

    pub(crate) fn release(&mut self, id: ChunkId, bytes: u64, emptied: &mut Vec<ChunkId>) -> Result<(), Broken> {
        if self.inline.contains(&id) {
            return self.count_inline(id, 0, bytes);
        }
        if self.breaks(Sabotage::SharedChunksFreed) {
            emptied.push(id);
        }
        let Some(mut chunk) = self.chunks.get_mut(&id) else {
            return broken(format!("chunk {id} is not there"));
        };
        let Some(rest) = chunk.live_bytes.checked_sub(bytes) else {
            return broken(format!("chunk {id} has fewer live bytes than its extents"));
        };
        if chunk.live_bytes > 0 && rest == 0 {
            self.stripes.count(&chunk, false);
        }
        chunk.live_bytes = rest;
        let changed = chunk.clone();
        drop(chunk);
        self.count_fill(id, &changed, rest + bytes);
        self.note_released(id);
        if rest == 0 {
            emptied.push(id);
        }
        Ok(())
    }

    /// Puts those of the chunks that are without live bytes on the freed list. Last step of an operation: a chunk that
    /// one file of a commit lets go may be named again by the next.
    pub(crate) fn free_emptied(&mut self, emptied: &[ChunkId], now_ns: i64) -> Result<(), Broken> {
        let shared_too = self.breaks(Sabotage::SharedChunksFreed);
        for id in emptied {
            let Some(mut chunk) = self.chunks.get_mut(id) else {
                return broken(format!("chunk {id} is not there"));
            };
            if (chunk.live_bytes == 0 || shared_too) && chunk.freed_ns == 0 {
                chunk.freed_ns = now_ns;
                self.freed.insert((now_ns, *id), ());
            }
        }
        Ok(())
    }

    fn change_mapped_pages(&mut self, inode: InodeId, added: u64, gone: u64) -> Result<(), Broken> {
        if added == gone {
            return Ok(());
        }
        let change = |pages: u64| pages.saturating_add(added).checked_sub(gone);
        let (of_inode, of_table) = (change(self.known(inode)?.mapped_pages), change(self.counters.mapped_pages));
        let (Some(of_inode), Some(of_table)) = (of_inode, of_table) else {
            return broken("mapped pages do not add up");
        };
        self.change_charge(inode, |it| it.mapped_pages = of_inode)?;
        self.counters.mapped_pages = of_table;
        Ok(())
    }

    /// Frees orphans, or as much of them as the bound on extents allows; the rest stays an orphan.
    pub(crate) fn reap_orphans(&mut self, op: &ReapOrphans, now_ns: i64) -> Outcome<MutateResponse> {
        let mut budget = usize::try_from(op.max_extents).unwrap_or(usize::MAX);
        for id in op.inodes.iter().copied().map(InodeId) {
            if !self.orphans.contains(&id) {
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
            self.free_emptied(&emptied, now_ns)?;
            if !is_gone {
                break;
            }
            self.drop_xattrs(id);
            self.orphans.remove(&id);
            self.ancestry.remove_orphan(id);
            self.inodes.remove(&id);
            self.versions.removed(&self.snapshots, id, Part::Inode, &[]);
        }
        Ok(MutateResponse::default())
    }
}
