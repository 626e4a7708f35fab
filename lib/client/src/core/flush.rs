//! Write-back: freezing, jobs, commits, and what becomes of data that was refused or lost.

use super::effects::Note;
use super::inode::{Dropped, Freeze, Inode, Waiter};
use super::packer::pack_by_target;
use super::records::Key;
use super::sabotage::Sabotage;
use super::writeback::{Job, JobId, JobState, Payload, Work};
use super::{Asker, Core, code_of};
use crate::Error;
use holdfast_common::limits::SESSION_LEASE_MS;
use holdfast_common::{InodeId, Rights};
use holdfast_proto::meta::{
    Batch, ChunkRecord, Code, Commit, CommitResult, Extent, FileCommit, GetAttr, MutateResponse, ReadResponse,
    mutation, read_request,
};
use std::time::Duration;

/// Written data is on its way to the disks after this (D6).
pub(super) const DIRTY_AGE_MAX: Duration = Duration::from_secs(1);
/// With more than this unflushed, a close waits: the rest could not be out within seconds, nor a recall be answered soon.
const HELD_BACK_BYTES_MAX: usize = 32 << 20;
/// A session with less left has missed several keep-alives.
const SESSION_LEFT_MIN: Duration = Duration::from_millis(SESSION_LEASE_MS as u64 / 2);

impl Core {
    /// Whether a file's data may stay in memory beyond its close. Not when space is short, or the session may end before the data
    /// is out: close is the last to tell of that.
    pub(super) fn outlasts_close(&self, id: InodeId) -> bool {
        let used_bytes = self.memory.used_bytes();
        self.cache.may_hold_back(id)
            && !self.expects_outage()
            && self.session.lease_left(self.now) > Some(SESSION_LEFT_MIN)
            && used_bytes <= HELD_BACK_BYTES_MAX
            && self.cover.covers((used_bytes + HELD_BACK_BYTES_MAX) as u64, self.now)
            && self.files.get(id).is_some_and(|inode| !inode.was_truncated)
    }

    /// Freezes and queues, in one step, so that generations are queued in their order.
    pub(super) fn freeze(&mut self, id: InodeId, how: Freeze) {
        let Some(inode) = self.files.inode(id) else { return };
        let since = inode.dirty_since();
        let generations = inode.freeze(how);
        if let Some(since) = since.filter(|_| inode.dirty_since().is_none()) {
            self.dirty.remove(&(since, id));
        }
        self.queue(id, generations);
    }

    fn queue(&mut self, id: InodeId, generations: impl IntoIterator<Item = u64>) {
        let Some(inode) = self.files.inode(id) else { return };
        for generation in generations {
            if let Some(frozen) = inode.frozen(generation) {
                let (bytes, pieces_count) = (frozen.ranges.bytes(), frozen.ranges.ranges.len());
                self.writeback
                    .push(Work { inode: id, generation, bytes, pieces_count, lane: inode.lane }, frozen.is_in_range);
            }
        }
    }

    /// Starts flushing all that is dirty.
    pub(super) fn freeze_everything(&mut self) {
        for (_, inode) in std::mem::take(&mut self.dirty) {
            self.freeze(inode, Freeze::All);
        }
    }

    /// Starts flushing the files of which nothing is on its way. The others give memory back anyway, and commit one generation after another: with one
    /// for each write, they would never catch up.
    pub(super) fn freeze_for_memory(&mut self) {
        let is_still = |id: &InodeId| self.files.get(*id).is_some_and(|inode| !inode.is_flushing());
        let still: Vec<InodeId> = self.dirty.iter().map(|(_, id)| *id).filter(is_still).collect();
        still.into_iter().for_each(|id| self.freeze(id, Freeze::All));
    }

    /// Closed files go along with the first that is due, so that many share a chunk and a commit.
    pub(super) fn freeze_old(&mut self) {
        let is_closed = |id: &InodeId| self.files.get(*id).is_some_and(|inode| inode.handles.is_empty());
        if self.dirty.first().is_some_and(|(since, id)| *since + DIRTY_AGE_MAX <= self.now && is_closed(id)) {
            let closed: Vec<InodeId> = self.dirty.iter().map(|(_, id)| *id).filter(is_closed).collect();
            closed.into_iter().for_each(|id| self.freeze(id, Freeze::All));
        }
        while let Some((_, inode)) = self.dirty.first().copied().filter(|(since, _)| *since + DIRTY_AGE_MAX <= self.now)
        {
            self.freeze(inode, Freeze::All);
        }
    }

    pub(super) fn start_jobs(&mut self) {
        if self.writeback.is_idle() {
            self.throttle.idle_until(self.now);
        }
        self.writeback.large_jobs_max.get_or_insert_with(|| self.depth.flush_jobs());
        while let Some((id, job)) = self.writeback.start_job() {
            let works = job.works.clone();
            self.write_job(id, &works);
        }
    }

    /// Packs the works into chunks and starts writing them, unless they go inline.
    fn write_job(&mut self, id: JobId, works: &[Work]) {
        let inline = self.inline_extents(works);
        let Some(job) = self.writeback.job(id) else { return };
        if let Some(extents) = inline {
            return (job.payload, job.state) = (Payload::Inline(extents), JobState::Ready);
        }
        let frozen = works.iter().map(|work| self.files.get(work.inode)?.frozen(work.generation));
        let files = frozen.map(|frozen| frozen.map(|it| (it.target, it.ranges.ranges.as_slice())).unwrap_or_default());
        let mut plan = pack_by_target(&Vec::from_iter(files));
        for (index, chunk) in plan.iter_mut().enumerate() {
            let first = chunk.extents.first().and_then(|extent| self.files.get(works[extent.file].inode));
            self.write_chunk(id, index, chunk, first.map_or(0, Inode::flags));
        }
        if let Some(job) = self.writeback.job(id) {
            job.state = JobState::Writing { left: plan.len() };
            job.payload = Payload::Chunks(plan.into_iter().map(|planned| (planned, None)).collect());
        }
    }

    /// One of the job's chunks is durable.
    pub(super) fn chunk_written(&mut self, id: JobId, index: usize, record: ChunkRecord) {
        let Some(job) = self.writeback.job(id) else { return };
        let (JobState::Writing { left }, Payload::Chunks(chunks)) = (job.state, &mut job.payload) else { return };
        chunks[index].1 = Some(record);
        self.lanes.set_stalled(job.lane, false);
        job.state = if left > 1 { JobState::Writing { left: left - 1 } } else { JobState::Ready };
    }

    /// Commits what is durable (R2), when nothing of its inodes stands before it.
    pub(super) fn commit_ready(&mut self) {
        let jobs_count = self.writeback.jobs_count();
        for id in self.writeback.ready() {
            let Some(job) = self.writeback.job(id) else { continue };
            let (works, is_inline) = (job.works.clone(), job.is_inline());
            let may = works.iter().all(|work| {
                let is_next = self.files.inode(work.inode).is_none_or(|inode| inode.is_next(work.generation));
                is_next && !self.files.is_changing(work.inode)
            });
            if !may {
                continue;
            }
            self.merge_following(id);
            let works = self.writeback.job(id).map_or(works, |job| job.works.clone());
            match self.position_to_join(&works).filter(|_| is_inline) {
                None => self.commit(id, &works, None),
                Some(position) => match self.journal.batch_through(position) {
                    None => self.journal.hurry(position),
                    batch => self.commit(id, &works, batch),
                },
            }
        }
        // Merged jobs have made room for others.
        if self.writeback.jobs_count() < jobs_count {
            self.start_jobs();
            self.commit_ready();
        }
    }

    fn commit(&mut self, id: JobId, works: &[Work], batch: Option<Batch>) {
        let Some(job) = self.writeback.job(id) else { return };
        job.state = JobState::Committing;
        let (is_inline, extents, chunks) = (job.is_inline(), job.extents(), job.records());
        let files =
            works.iter().zip(extents).map(|(work, extents)| self.file_commit(work, extents, is_inline)).collect();
        self.set_committing(works, true);
        match batch {
            Some(batch) => self.mutate(mutation::Op::Batch(Batch { files, ..batch }), Asker::Batch(Some(id))),
            None => self.mutate(mutation::Op::Commit(Commit { chunks, files }), Asker::Commit(id)),
        };
    }

    fn file_commit(&self, work: &Work, extents: Vec<Extent>, is_inline: bool) -> FileCommit {
        let inode = self.files.get(work.inode).expect("an inode stays while something of it is unflushed");
        let frozen = inode.frozen(work.generation).expect("a generation stays until its job has ended it");
        let was_held_back = frozen.is_in_range || self.cache.rights(work.inode).contains(Rights::HOLD_BACK);
        let (inline_extent, inline) = is_inline.then(|| self.inline_of(inode, &frozen.ranges)).unzip();
        FileCommit {
            inode: work.inode.0,
            truncate_generation: inode.truncate_generation(),
            extents: inline_extent.map_or(extents, |only| vec![only]),
            size_at_least: frozen.ranges.end().0,
            mtime_ns: frozen.mtime_ns,
            quota_bytes: frozen.charged_bytes,
            payer: Some(inode.payer.charged.clone()),
            kill_suid_sgid: frozen.kill_suid_sgid,
            appends: frozen.appends,
            was_held_back,
            is_written_through: self.watching.is_on && !was_held_back,
            inline,
        }
    }

    fn set_committing(&mut self, works: &[Work], committing: bool) {
        for work in works {
            if let Some(inode) = self.files.inode(work.inode) {
                inode.committing = committing;
            }
        }
    }

    pub(super) fn commit_answered(&mut self, id: JobId, answer: Result<MutateResponse, Error>) {
        let Some(job) = self.writeback.job(id) else { return };
        let (works, is_inline, extents, chunks) = (job.works.clone(), job.is_inline(), job.extents(), job.records());
        self.set_committing(&works, false);
        let answer = match answer {
            // A metanode's disk may be full. The datanodes take the data then.
            Err(Error::Refused { .. }) if is_inline => Ok(MutateResponse::default()),
            other => other,
        };
        let mut again = Vec::new();
        match answer {
            Ok(response) => {
                self.throttle.flushed(works.iter().map(|work| work.bytes).sum(), self.lanes.moving_bytes(), self.now);
                if response.is_inline_crowded {
                    self.inlining.crowded(self.now);
                }
                // A file without a result in the answer is written anew.
                let unsaid = CommitResult { code: Code::RewriteChunk.into(), attr: None };
                let results = response.commits.into_iter().chain(std::iter::repeat(unsaid));
                for ((work, result), extents) in works.iter().zip(results).zip(&extents) {
                    if !self.committed(work, &result, &chunks, extents) {
                        again.push((*work, result));
                    }
                }
            }
            Err(error) => works.iter().for_each(|work| self.lose(*work, &error)),
        }
        match self.writeback.job(id) {
            Some(job) if !again.is_empty() => {
                job.works = again.iter().map(|(work, _)| *work).collect();
                self.refused(id, &again);
            }
            _ => drop(self.writeback.end(id)),
        }
        works.iter().for_each(|work| self.progressed(work.inode));
    }

    /// Answers whether the generation has ended.
    fn committed(&mut self, work: &Work, result: &CommitResult, chunks: &[ChunkRecord], extents: &[Extent]) -> bool {
        let code = match code_of(result.code) {
            Ok(code) => code,
            Err(error) => {
                self.lose(*work, &error);
                return true;
            }
        };
        let tentative = self.files.get(work.inode).and_then(|inode| inode.frozen(work.generation)?.tentative);
        if let (Code::Quota, Some(op)) = (code, tentative) {
            // The write was never accepted, so nothing is lost and later generations stay.
            self.discard(work);
            self.drop_pages(work.inode);
            self.finish(op, Ok(super::Answer::Undercharged));
            return true;
        }
        match code {
            Code::Ok => {
                let is_inline = chunks.is_empty();
                if let Some(attr) = result.attr.filter(|_| is_inline) {
                    self.note_inlined(work, attr.data_version);
                }
                let keeps_map = is_inline && self.settings.sabotage == Sabotage::MapKeptUnderInline;
                let extents = if keeps_map { &[] } else { extents };
                let frozen = self.files.get(work.inode).and_then(|inode| inode.frozen(work.generation));
                self.out.spent.extend(frozen.map(|it| it.ranges.clone()));
                let commit = |inode: &mut Inode| inode.committed(work.generation, result.attr, chunks, extents);
                let ended = self.files.change_map(work.inode, commit);
                self.release(work.inode, ended.unwrap_or_default());
                self.flushed_at = self.now;
                true
            }
            // Somebody truncated meanwhile, or the chunk cannot be used: written anew, under what holds now.
            Code::Truncated | Code::RewriteChunk => false,
            // Nobody can read it any more.
            Code::NotFound | Code::Stale => {
                self.discard(work);
                true
            }
            code => {
                self.lose(*work, &Error::Refused { code, detail: "commit".to_owned() });
                true
            }
        }
    }

    /// Ends a generation without a commit, and without a loss to report.
    fn discard(&mut self, work: &Work) {
        let ended = self.files.inode(work.inode).map(|inode| inode.end(work.generation));
        self.release(work.inode, ended.unwrap_or_default());
    }

    /// Arranges that what was refused is written anew: after a pause, when it is known what holds now: attributes,
    /// groups, chunk ids above the floor. A vacated slot, a raised floor or another mount's truncation cost a writer
    /// nothing but time.
    fn refused(&mut self, id: JobId, again: &[(Work, CommitResult)]) {
        let mut unknown = Vec::new();
        for (work, result) in again {
            match result.attr {
                Some(attributes) => drop(self.files.see(attributes)),
                None => unknown.push(work.inode),
            }
        }
        if again.iter().any(|(_, result)| code_of(result.code) == Ok(Code::RewriteChunk)) {
            if self.writeback.job(id).is_some_and(|job| job.is_inline()) {
                self.inlining.refused(self.now);
            } else {
                self.session.leave_chunks();
                self.ask_groups();
            }
        }
        if let Some(job) = self.writeback.job(id) {
            let until = self.now + job.next_pause();
            job.state = JobState::Refused { until, questions: unknown.len(), groups: self.groups_asked };
        }
        for inode in unknown {
            self.ask(read_request::Op::GetAttr(GetAttr { inode: inode.0 }), Asker::Refused(id));
        }
    }

    pub(super) fn refused_answered(&mut self, id: JobId, answer: Result<ReadResponse, Error>) {
        if let Some(attributes) = answer.ok().and_then(|response| response.attr) {
            self.files.see(attributes);
        }
        if let Some(JobState::Refused { questions, .. }) = self.writeback.job(id).map(|job| &mut job.state) {
            *questions = questions.saturating_sub(1);
        }
    }

    pub(super) fn rewrite_rested(&mut self) {
        for id in self.writeback.rested(self.now) {
            let works = self.writeback.job(id).map(|job: &mut Job| job.works.clone()).unwrap_or_default();
            self.write_job(id, &works);
        }
    }

    /// The disks are full: what the job holds is lost.
    pub(super) fn lose_job(&mut self, id: JobId, error: &Error) {
        self.writes.forget_job(id);
        for work in self.writeback.end(id).map(|job| job.works).unwrap_or_default() {
            self.lose(work, error);
            self.progressed(work.inode);
        }
    }

    /// Gives up a generation, and with it all later data of its file: a later commit would extend the file over the lost
    /// bytes, and readers would get zeros for them.
    fn lose(&mut self, work: Work, error: &Error) {
        self.stop_for_loss(error);
        let Some(inode) = self.files.inode(work.inode) else { return };
        if let Some(since) = inode.dirty_since() {
            self.dirty.remove(&(since, work.inode));
        }
        let ended = inode.drop_from(work.generation);
        self.writeback.forget_from(&work).into_iter().for_each(|job| self.writes.forget_job(job));
        self.release(work.inode, ended);
        self.doubt_after(work.inode, error);
        self.files.lost(work.inode, error);
        self.drop_pages(work.inode);
        self.note(Note::Lost { inode: work.inode, bytes: ended.bytes as u64, error: error.clone() });
    }

    /// After an answer that nobody understands it is not known whether the table has changed the inode: it is to tell its size and
    /// map again.
    pub(super) fn doubt_after(&mut self, id: InodeId, error: &Error) {
        if let (Error::Unknown { .. }, Some(inode)) = (error, self.files.inode(id)) {
            inode.doubt();
        }
    }

    /// Everything unflushed belongs to the session that has ended, and is lost with it (R22).
    pub(super) fn drop_unflushed(&mut self) {
        self.writeback.clear();
        self.writes.clear();
        self.dirty.clear();
        // The next session may be of a restored table, which gives the same versions again.
        self.inlining.bases.clear();
        for id in self.unflushed() {
            let dropped = self.files.inode(id).map(|inode| inode.drop_unflushed()).unwrap_or_default();
            self.release(id, dropped);
            self.files.lost(id, &Error::SessionLost);
            if self.settings.sabotage == Sabotage::FrozenWrittenUnderNext {
                let through = self.files.inode(id).map_or(0, |inode| inode.frozen_through());
                self.queue(id, 0..through);
            }
            self.note(Note::Lost { inode: id, bytes: dropped.bytes as u64, error: Error::SessionLost });
            self.progressed(id);
        }
    }

    fn release(&mut self, id: InodeId, ended: Dropped) {
        self.memory.give_back(ended.bytes);
        self.lanes.remove(self.files.get(id).map_or(0, |inode| inode.lane), ended.bytes);
        self.cover.flushed(ended.bytes);
        if let Some(payer) =
            self.files.get(id).filter(|_| ended.charged_bytes > 0).map(|inode| inode.payer.charged.clone())
        {
            self.quotas.of(&payer).flush(ended.charged_bytes);
        }
    }

    /// Something of the inode has ended: whoever waited goes on.
    pub(super) fn progressed(&mut self, id: InodeId) {
        self.files.touched.push(Key::Inode(id));
        if let Some(inode) = self.files.inode(id).filter(|inode| inode.is_dirty_due && !inode.is_flushing()) {
            inode.is_dirty_due = false;
            self.freeze(id, Freeze::All);
        }
        let Some(inode) = self.files.inode(id) else { return };
        let (waiters, readers) = (inode.take_waiters(), inode.map_fetch.take_waiters());
        for waiter in waiters {
            match waiter {
                Waiter::Op(op) => self.flushed(op),
                Waiter::Releases(count) => (0..count).for_each(|_| self.session.close(id)),
            }
        }
        for op in readers {
            self.plan(op);
        }
        self.next_barrier(id);
        self.files.forget_unchanged(id);
        self.files.forget_unused(id);
        self.trim(id);
        self.end_duties((id, 0)..=(id, u64::MAX));
    }
}
