//! Takes and deletes snapshots, saves the extents that they need, and merges deleted ones.

use crate::level::HISTORY_LEVEL;
use crate::records::{HOLE, Run};
use crate::sabotage::Sabotage;
use crate::state::{Catalog, ExtentMaps};
use crate::{Broken, Denial, Outcome, Table};
use holdfast_common::{InodeFlags, InodeId, SessionId};
use holdfast_proto::meta::Code;
use holdfast_proto::volume::{Schedule, Snapshot};
use std::ops::Range;

/// Records that one entry merges.
const MERGED_MAX: usize = 1024;

impl Table {
    /// The snapshots and their schedules.
    pub fn snapshots(&self) -> &Catalog {
        &self.snapshots
    }

    pub(crate) fn take_snapshot(&mut self, wanted: &Snapshot, now_ns: i64) -> Outcome<u64> {
        let directory = self.view().live_directory(wanted.directory)?;
        let spare_ids = self.volume.spare_ids_for(wanted);
        let wanted =
            Snapshot { created_ns: now_ns, next_inode: self.next_inode().0, spare_ids, serial: 0, ..wanted.clone() };
        let first_id = self.volume.last_snapshot.saturating_add(u64::from(spare_ids) + 1);
        let level = self.feature_level();
        let id =
            self.snapshots.catalog_mut().add(wanted, first_id..u64::MAX, self.extents.dead().0.len() > 0, level)?;
        self.volume.set_last_snapshot(id);
        self.mark_directory(directory, now_ns);
        Ok(id)
    }

    pub(super) fn delete_snapshot(&mut self, id: u64, session: SessionId, now_ns: i64) -> Outcome<()> {
        let is_free = !self.volume.is_snapshot_held(id, session);
        Denial::unless(is_free, Code::NotEmpty, "the snapshot is held; see 'holdfast snapshot list'")?;
        let shown = self.replica().map(|it| it.shown);
        self.snapshots.catalog_mut().delete(id, shown).map(|directory| self.mark_directory(directory, now_ns))?;
        self.volume.drop_snapshot_holds(|it| it.snapshot == id);
        Ok(())
    }

    pub(crate) fn set_schedule(&mut self, schedule: &Schedule, now_ns: i64) -> Outcome<()> {
        let (directory, level) = (self.view().live_directory(schedule.directory)?, self.feature_level());
        self.snapshots.catalog_mut().set_schedule(schedule, level).map(|()| self.mark_directory(directory, now_ns))
    }

    /// A schedule sets the flag too, because the leader's own entries do not wait for recalls.
    pub(super) fn mark_directory(&mut self, directory: InodeId, now_ns: i64) {
        let has_any = self.snapshots.in_directory(directory).next().is_some()
            || self.snapshots.schedules().any(|it| it.directory == directory.0);
        if let Some(mut inode) = self.namespace.inode_mut(directory) {
            let is_marked = has_any && inode.nlink > 0;
            inode.flags.set(InodeFlags::SNAPSHOTS, is_marked);
        }
        self.volume.note_snapshots_changed(now_ns);
    }

    /// [`View::keeper`](crate::state::view::View::keeper), cached for the many extents of one file.
    fn keeper(&mut self, inode: InodeId, id: u64) -> Option<u64> {
        self.snapshots.latest_with(inode, id)?;
        if self.scratch.keeper.is_none_or(|(asked, _)| asked != (inode, id)) {
            self.scratch.keeper = Some(((inode, id), self.view().keeper(inode, id)));
        }
        self.scratch.keeper?.1
    }

    /// A change passes the saved pieces of its range, and fills the gaps between them. This charges them to the entry.
    /// If they are too many, returns the offset at which the change must stop, which is past the start of the range.
    pub(super) fn charge_saved(
        &mut self,
        inode: InodeId,
        bytes: impl FnOnce(&ExtentMaps) -> Range<u64>,
    ) -> Option<u64> {
        let (count, stop) = self.count_saved(inode, bytes)?;
        self.scratch.saved_count += count;
        stop
    }

    /// The charge and the result of [`Self::charge_saved`]. `None` if no bound applies.
    pub(crate) fn count_saved(
        &mut self,
        inode: InodeId,
        bytes: impl FnOnce(&ExtentMaps) -> Range<u64>,
    ) -> Option<(usize, Option<u64>)> {
        if self.feature_level() < HISTORY_LEVEL {
            return None;
        }
        let keeper = self.keeper(inode, u64::MAX)?;
        let id = self.snapshots.unmerged_layer(inode, keeper, self.volume.feature_level()).unwrap_or(keeper);
        // Twice the pages of a mount's largest flush job.
        let left = (2 * self.pieces_max.0).saturating_sub(self.scratch.saved_count);
        let bytes = Some(bytes(&self.extents)).filter(|it| !it.is_empty())?;
        Some(self.snapshots.past_extents().count(inode, id, &bytes, left.max(1)))
    }

    /// Saves what the snapshots before `end` have read through this extent.
    pub(crate) fn save_run(&mut self, inode: InodeId, end: u64, offset: u64, run: Run) -> Result<(), Broken> {
        let Some(id) = self.keeper(inode, end) else { return Ok(()) };
        let id = if end == u64::MAX {
            self.snapshots.unmerged_layer(inode, id, self.volume.feature_level()).unwrap_or(id)
        } else {
            id
        };
        let chunk = if self.breaks(Sabotage::PastExtentsDropped) { HOLE } else { run.chunk };
        let saved_bytes = self.snapshots.save(inode, id..end, offset, Run { chunk, ..run })?;
        if saved_bytes > 0 {
            self.chunks.acquire(chunk, saved_bytes.into())?;
        }
        Ok(())
    }

    /// Merges some records of a deleted snapshot into older ones. It is the oldest, so no other deleted one lies in between.
    pub(crate) fn merge_history(&mut self, now_ns: i64) -> Outcome<()> {
        let Some(id) = self.snapshots.oldest_deleted() else { return Ok(()) };
        let (mut budget, mut emptied) = (MERGED_MAX.min(self.pieces_budget()), Vec::new());
        while budget > 0
            && let Some(extent @ (inode, offset, _)) = self.snapshots.past_extents().first_of(id)
        {
            let heir = self.keeper(inode, id).unwrap_or(0);
            let run = self.snapshots.take_front(extent, (id, heir), &mut budget)?;
            self.save_run(inode, id, offset, run)?;
            if run.chunk != HOLE {
                self.release(run.chunk, run.length_bytes.into(), &mut emptied)?;
            }
        }
        self.chunks.free_emptied(&emptied, now_ns)?;
        self.snapshots.merge(id, budget, |item| self.namespace.live_value(item).is_some());
        Ok(())
    }

    pub(crate) fn note_lender(&mut self, inode: InodeId) {
        if self.volume.records_lenders() {
            self.snapshots.note_lender(inode);
        }
    }
}
