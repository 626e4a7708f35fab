//! Deduplication: lists extents, redirects them to equal data, and records the schedule and the latest run
//! ([decision 16](../../../../docs/internals/decisions/0016-repacking.md)). The sender vouches that the data is equal.

use super::repack::Remnant;
use crate::level::{HASHES_LEVEL, STORAGE_LEVEL};
use crate::records::Item;
use crate::{Denial, Outcome, Table};
use bytes::Bytes;
use holdfast_common::{ChunkId, InodeId, SessionId};
use holdfast_proto::dedupe::change::Step;
use holdfast_proto::dedupe::{Change, Phase, Progress, Redirect, Remap, Run, State, StoredExtent};
use holdfast_proto::meta::{ChunkRecord, Code, Move, MutateResponse};
use holdfast_proto::snapshots::live;
use holdfast_proto::volume::Report;

/// Extents examined for one page, which then takes at most 256 KiB.
const PAGE_EXTENTS_MAX: usize = if cfg!(test) { 3 } else { 4096 };

impl Table {
    /// `None` if the volume never had a run or a schedule.
    pub fn dedupe_state(&self) -> Option<State> {
        let mut state = self.volume.dedupe.clone()?;
        if state.running().is_some_and(|run| !self.has_session(SessionId(run.session))) {
            let progress = state.run.as_mut()?.progress.get_or_insert_default();
            (progress.phase, progress.error) = (Phase::Failed.into(), "interrupted".to_owned());
        }
        Some(state)
    }

    pub(crate) fn dedupe(
        &mut self,
        op: &Change,
        SessionId(session): SessionId,
        now_ns: i64,
    ) -> Outcome<MutateResponse> {
        let mut state = self.dedupe_state().unwrap_or_default();
        let runner = state.running().map(|run| run.session);
        match op.step.as_ref().filter(|_| self.feature_level() >= STORAGE_LEVEL).ok_or(Code::NotSupported)? {
            Step::Remap(op) => return self.remap(op, now_ns),
            Step::Schedule(new) => {
                (state.schedule, state.scheduled_ns) = ((new.interval_s > 0).then_some(*new), now_ns)
            }
            &Step::Begin(is_scheduled) => {
                Denial::unless(runner.is_none_or(|it| it == session), Code::Exists, "another run is in progress")?;
                Denial::unless(!is_scheduled || state.is_due(now_ns / 1_000_000_000), Code::Changed, "no run is due")?;
                state.run = Some(Run { session, is_scheduled, begun_ns: now_ns, updated_ns: now_ns, progress: None });
            }
            Step::Report(progress) => {
                let progress = &match self.feature_level() >= HASHES_LEVEL {
                    true => progress.clone(),
                    false => Progress { known_bytes: 0, hashes_error: String::new(), ..progress.clone() },
                };
                let run = state.run.as_mut().filter(|_| runner == Some(session)).ok_or(Code::Changed)?;
                let is_wanted = !run.is_scheduled || state.schedule.is_some() || progress.phase() >= Phase::Done;
                Denial::unless(is_wanted, Code::Changed, "the schedule was removed")?;
                Denial::unless(
                    progress.error.len().max(progress.hashes_error.len()) <= Progress::ERROR_BYTES_MAX,
                    Code::TooBig,
                    "the error is too long",
                )?;
                (run.progress, run.updated_ns) = (Some(progress.clone()), now_ns);
                if progress.phase() == Phase::Done {
                    state.succeeded_ns = now_ns;
                }
            }
        }
        self.volume.set_dedupe(state);
        Ok(MutateResponse::default())
    }

    /// Like a repack, it changes no attribute and saves no former value.
    fn remap(&mut self, op: &Remap, now_ns: i64) -> Outcome<MutateResponse> {
        if op.redirects.len() > Remap::REDIRECTS_MAX {
            return Err(Code::Invalid.into());
        }
        self.scratch.is_relocating = true;
        let former_count = self.extents_count();
        let (mut budget, mut emptied, mut covered_bytes) = (self.pieces_budget(), Vec::new(), 0);
        for redirect in op.redirects.iter().filter(|it| it.length_bytes > 0) {
            let Some(target) = self.remap_target(redirect) else { continue };
            let Redirect { inode, file_offset, length_bytes, from_chunk, from_offset, to_offset, .. } = *redirect;
            let step = Move { inode, file_offset, length_bytes, from_chunk, from_offset, chunk_offset: to_offset };
            covered_bytes += self.pass_over(&step, &target, (&mut budget, &mut emptied), now_ns)?;
            // A replica may have either of them.
            for lender in [inode, redirect.to_inode].into_iter().filter(|it| *it != 0) {
                self.note_lender(live(InodeId(lender)));
            }
        }
        self.chunks.free_emptied(&emptied, now_ns)?;
        let number = self.extents_count().saturating_sub(former_count) as u64;
        Ok(MutateResponse { covered_bytes, number, ..MutateResponse::default() })
    }

    /// A freed chunk is never revived: healing has skipped it, and its deletion may have begun.
    fn remap_target(&self, redirect: &Redirect) -> Option<ChunkRecord> {
        let id = ChunkId(redirect.to_chunk);
        let (from, to) = (self.chunks.get(&ChunkId(redirect.from_chunk))?, self.chunks.get(&id)?);
        let is_as_safe =
            self.layout_of(from.group) == self.layout_of(to.group) && to.parity_shards >= from.parity_shards;
        let record = to.record(id);
        let is_whole = (0..record.slots.len()).all(|shard| self.chunks.groups().has_member(&record, shard));
        (is_as_safe && is_whole && self.chunks.fill(id)?.live_bytes > 0).then_some(record)
    }

    /// Omits inline data and files with dead intervals, which cannot be redirected. A page may be empty.
    pub(crate) fn extents_page(&self, cursor: &Bytes) -> Result<Report, Code> {
        if self.feature_level() < STORAGE_LEVEL {
            return Err(Code::NotSupported);
        }
        let mut all = self.remnants((InodeId(Item::number(cursor, 0)), Item::number(cursor, 1)));
        let extents = all.by_ref().take(PAGE_EXTENTS_MAX).filter_map(|it| self.stored_extent(&it)).collect();
        let next = all.next().map(|it| [it.inode.0, it.file_offset].map(u64::to_be_bytes).concat().into());
        Ok(Report { extents, next, ..Report::default() })
    }

    fn stored_extent(&self, &Remnant { inode, file_offset, run }: &Remnant) -> Option<StoredExtent> {
        let chunk = self.chunks.get(&run.chunk).filter(|_| self.extents.is_settled(inode))?;
        // Reading a store costs money.
        self.storage().layout(self.layout_of(chunk.group)).filter(|layout| layout.is_local())?;
        Some(StoredExtent {
            inode: inode.0,
            file_offset,
            length_bytes: run.length_bytes,
            chunk: run.chunk.0,
            chunk_offset: run.chunk_offset,
            layout: self.layout_of(chunk.group),
            parity_shards: chunk.parity_shards.into(),
        })
    }
}
