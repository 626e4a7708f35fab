//! Copies that move no byte: extents of the target lead to the chunks of the source. Chunks never change, and count every extent that
//! names them (R11), so that neither file ever sees what happens to the other. An inline chunk belongs to one file: the target gets one of its own.

use super::attributes::may_have_size;
use super::namespace::with_attr;
use crate::level::HISTORY_LEVEL;
use crate::records::Run;
use crate::state::{PAGE, STEPS_MAX, weight};
use crate::{Outcome, Table};
use holdfast_common::InodeId;
use holdfast_proto::meta::{Code, CopyRange, MutateResponse};
use holdfast_proto::snapshots::{live, tag_of};

/// Most extents that one entry copies: 4 GiB of a file that was written in one go.
const EXTENTS_MAX: usize = 1024;

impl Table {
    pub(super) fn copy_range(&mut self, op: &CopyRange, now_ns: i64) -> Outcome<MutateResponse> {
        let id = InodeId(op.inode);
        let stop = self.count_saved(id, |_| op.offset..op.offset.saturating_add(op.length_bytes)).and_then(|it| it.1);
        let (runs, covered_bytes) = self.plan_copy(op, stop.map_or(u64::MAX, |stop| stop - op.offset))?;
        if covered_bytes == 0 {
            return Ok(with_attr(self.namespace.known(id)?.attr(id)));
        }
        let end = op.offset + covered_bytes;
        self.before_edit(id, self.harm_from(id, op.offset, op.is_first_overwrite), now_ns)?;
        self.unmap(id, op.offset, end, now_ns)?;
        self.share_runs(InodeId(op.from_inode), id, runs)?;
        self.kill_capability(id);
        let mut inode = self.edited_mut(id)?;
        inode.size_bytes = inode.size_bytes.max(end);
        if op.kill_suid_sgid {
            inode.kill_suid_sgid();
        }
        inode.touch(now_ns);
        Ok(MutateResponse { covered_bytes, ..with_attr(inode.attr(id)) })
    }

    /// Maps extents of `from` into an empty range of a file.
    pub(super) fn share_runs(&mut self, from: InodeId, id: InodeId, runs: Vec<(u64, Run)>) -> Outcome<()> {
        for (offset, mut run) in runs {
            if let Some(inline) = self.chunks.inline_of(run.chunk).cloned() {
                run.chunk = self.chunks.add_inline(id, offset..run.end(offset), inline);
            }
            // The range is empty now: nothing more is taken away.
            self.edit_map(id, &mut Vec::new(), |map| map.map(offset, run, &mut 0))?;
            self.edit_map(id, &mut Vec::new(), |map| map.deallocate(offset / PAGE..run.end(offset).div_ceil(PAGE)))?;
        }
        self.note_lender(live(from));
        Ok(())
    }

    /// Checks everything. Answers the new extents by their offsets in the target, and the length of their range.
    fn plan_copy(&self, op: &CopyRange, max_bytes: u64) -> Outcome<(Vec<(u64, Run)>, u64)> {
        let (id, from) = (InodeId(op.inode), InodeId(op.from_inode));
        let source = self.view().inode(from)?;
        // A snapshot holds no data outside its directory.
        if tag_of(from) != 0 && self.view().entrance_of(from).is_none() {
            return Err(Code::Stale.into());
        }
        may_have_size(source.kind, 0)?;
        let wanted_bytes = op.length_bytes.min(source.size_bytes.saturating_sub(op.from_offset));
        may_have_size(self.view().inode(id)?.kind, op.offset.saturating_add(wanted_bytes))?;
        if wanted_bytes == 0 {
            return Ok((Vec::new(), 0));
        }
        if id == from && op.offset.abs_diff(op.from_offset) < wanted_bytes {
            return Err(Code::Invalid.into());
        }
        self.extents.may_cut(id, self.pieces_max.0)?;
        let end = op.from_offset + wanted_bytes.min(max_bytes);
        let steps_max = if self.feature_level() >= HISTORY_LEVEL { STEPS_MAX } else { usize::MAX };
        let (visible, mut reached) = self.visible_runs(from, (op.from_offset, end), EXTENTS_MAX, steps_max);
        let (mut runs, mut room_bytes) = (Vec::new(), self.chunks.inline_room_bytes());
        for (offset, run) in visible {
            let (start, run) = run.part(offset, op.from_offset, end)?;
            let Some(left_bytes) = room_bytes.checked_sub(self.chunks.inline_of(run.chunk).map_or(0, weight)) else {
                reached = start;
                break;
            };
            room_bytes = left_bytes;
            runs.push((start - op.from_offset + op.offset, run));
        }
        let ranges = runs.iter().map(|(offset, run)| (*offset, run.end(*offset)));
        let more_pages =
            self.extents.newly_mapped_pages(id, ranges, self.pieces_budget()).saturating_sub(self.uncharged_room(id));
        if more_pages > 0
            && !self.scratch.ignores_quotas
            && !self.fits_quota(self.sessions.reservations().total_bytes(), more_pages)
        {
            return Err(Code::Quota.into());
        }
        Ok((runs, reached - op.from_offset))
    }
}
