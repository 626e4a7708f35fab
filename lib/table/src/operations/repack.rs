//! Repacking (R10, decision 16): finds the extents that remain in chunks, and moves them to a new chunk.

use crate::level::REPACKING_LEVEL;
use crate::records::{HOLE, Run};
use crate::sabotage::Sabotage;
use crate::state::{Fragmented, InlineChunk, intersecting};
use crate::{Broken, Outcome, Table};
use holdfast_common::limits::COMMIT_EXTENTS_MAX;
use holdfast_common::{ChunkId, InodeId};
use holdfast_proto::meta::{ChunkRecord, Code, CommitResult, Move, MutateResponse, Repack};
use holdfast_proto::snapshots::{tag_of, tagged};
use std::ops::{Bound, Range};

/// An extent that leads to a chunk.
#[derive(Clone, Debug, PartialEq)]
pub struct Remnant {
    /// Tagged if a snapshot holds the extent.
    pub inode: InodeId,
    /// Where the extent begins.
    pub file_offset: u64,
    /// Its place in the chunk.
    pub run: Run,
}

impl Table {
    /// Content, size and times of the files stay: not even their data version rises.
    pub(crate) fn repack(&mut self, op: &Repack, now_ns: i64) -> Outcome<MutateResponse> {
        let record = op.chunk.as_ref().ok_or(Code::Invalid)?;
        if self.feature_level() < REPACKING_LEVEL || op.moves.len() > COMMIT_EXTENTS_MAX {
            return Err(Code::Invalid.into());
        }
        self.scratch.is_relocating = true;
        let mut touched = Vec::new();
        let verdict = self.chunks.accept_chunk(record, None, &mut touched, self.volume.feature_level())?;
        let (mut budget, mut covered_bytes) = (self.pieces_budget(), 0);
        if verdict.is_ok() {
            for step in &op.moves {
                covered_bytes += self.pass_over(step, record, (&mut budget, &mut touched), now_ns)?;
            }
        }
        self.chunks.free_emptied(&touched, now_ns)?;
        let code = verdict.err().unwrap_or(Code::Ok).into();
        let commits = vec![CommitResult { code, attr: None }];
        Ok(MutateResponse { commits, covered_bytes, ..MutateResponse::default() })
    }

    /// Leads to the new chunk what is still where it was when it was read, and answers how many bytes. A file of which something waits to be
    /// freed is left as it is, and so is what is beyond the entry's bound.
    pub(super) fn pass_over(
        &mut self,
        step: &Move,
        chunk: &ChunkRecord,
        (budget, touched): (&mut usize, &mut Vec<ChunkId>),
        now_ns: i64,
    ) -> Result<u64, Broken> {
        let inode = InodeId(step.inode);
        let end = step.file_offset.checked_add(step.length_bytes.into());
        let chunk_end = step.chunk_offset.checked_add(step.length_bytes).filter(|end| *end <= chunk.plain_bytes());
        let (Some(end), Some(_)) = (end, chunk_end) else { return Ok(0) };
        if !self.extents.is_settled(inode) {
            return Ok(0);
        }
        let is_past = tag_of(inode) != 0;
        let runs = if is_past { self.snapshots.past_extents().runs() } else { self.extents.base() };
        let pieces: Vec<(u64, Run)> = intersecting(runs, inode, step.file_offset, end).take(*budget).collect();
        *budget -= pieces.len();
        let mut passed = 0;
        for (offset, run) in pieces.into_iter().filter(|(_, run)| run.chunk != HOLE) {
            let (start, part) = run.part(offset, offset.max(step.file_offset), run.end(offset).min(end))?;
            let Ok(skipped) = u32::try_from(start - step.file_offset) else { continue };
            let is_there =
                part.chunk.0 == step.from_chunk && part.chunk_offset.checked_sub(skipped) == Some(step.from_offset);
            if !is_there && !self.breaks(Sabotage::RepackedUnseen) {
                continue;
            }
            self.chunks.retain_if_held(part.chunk, &self.volume, now_ns)?;
            let moved = Run { chunk: ChunkId(chunk.chunk), chunk_offset: step.chunk_offset + skipped, ..part };
            if is_past {
                self.snapshots.relocate(inode, (offset, run), start, moved)?;
                self.release(part.chunk, part.length_bytes.into(), touched)?;
                self.refer(moved)?;
            } else {
                self.edit_map(inode, touched, |map| map.relocate(start, moved))?;
            }
            passed += u64::from(moved.length_bytes);
        }
        Ok(passed)
    }

    /// Time of the last change.
    #[must_use]
    pub fn last_time_ns(&self) -> i64 {
        self.volume.last_time_ns()
    }

    /// Extents from a place on, in the order of files. Those that snapshots hold come last, under tagged numbers.
    /// Saved holes come too, with chunk 0, so that the caller can stop among them.
    pub fn remnants(&self, from: (InodeId, u64)) -> impl Iterator<Item = Remnant> {
        let extents = self
            .extents
            .base()
            .range(Bound::Included(&from), Bound::Unbounded)
            .chain(self.snapshots.past_extents().runs().range(Bound::Included(&from), Bound::Unbounded));
        extents.map(|((inode, file_offset), run)| Remnant { inode, file_offset, run })
    }

    /// Those of them that have bytes in a range of one file.
    pub fn remnants_in(&self, inode: InodeId, bytes: Range<u64>) -> impl Iterator<Item = Remnant> {
        let runs = if tag_of(inode) == 0 { self.extents.base() } else { self.snapshots.past_extents().runs() };
        let data = intersecting(runs, inode, bytes.start, bytes.end).filter(|(_, run)| run.chunk != HOLE);
        data.map(move |(file_offset, run)| Remnant { inode, file_offset, run })
    }

    /// Those of them that lie in a chunk, in a stable order. `after` is the place of the last one that was read, or zeros.
    pub fn references(&self, chunk: ChunkId, after: (InodeId, u64)) -> impl Iterator<Item = Remnant> {
        let past = self.snapshots.past_extents().runs().referring_to(chunk, after);
        let all = self.extents.base().referring_to(chunk, after).chain(past);
        all.map(|((inode, file_offset), run)| Remnant { inode, file_offset, run })
    }

    /// The ranges of live files with several fragments. The most fragmented come first, by powers of two.
    pub fn fragmented(&self, after: Option<Fragmented>) -> impl Iterator<Item = Fragmented> {
        self.extents.base().fragmented(after)
    }

    /// The extents that lead to inline chunks, in the order of files. Those of a file of which something waits to be freed are left out.
    pub fn inline_remnants(&self) -> Vec<Remnant> {
        let mut remnants = Vec::new();
        for (id, InlineChunk { inode, span, live_bytes, .. }) in
            self.chunks.inline().iter().filter(|(_, chunk)| self.extents.is_settled(chunk.inode))
        {
            // Inline data is recent, so the search ends long before the oldest layer.
            let past = self
                .snapshots
                .past_extents()
                .newest_layers(*inode)
                .map(|id| (self.snapshots.past_extents().runs(), tagged(id, *inode)));
            let mut found_bytes = 0;
            for (runs, inode) in std::iter::once((self.extents.base(), *inode)).chain(past) {
                for (file_offset, run) in
                    intersecting(runs, inode, span.start, span.end).filter(|(_, run)| run.chunk == *id)
                {
                    found_bytes += u64::from(run.length_bytes);
                    remnants.push(Remnant { inode, file_offset, run });
                }
                if found_bytes >= *live_bytes {
                    break;
                }
            }
        }
        remnants.sort_by_key(|remnant| (remnant.inode, remnant.file_offset));
        remnants
    }
}
