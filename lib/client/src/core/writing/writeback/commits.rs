//! Commits of jobs whose data is durable, and what follows from the table's reply.

use super::WriteBack;
use super::jobs::{Job, JobState, Payload, Work};
use crate::Error;
use crate::core::cluster::depth::LARGE_JOBS_MIN;
use crate::core::files::inode::Inode;
use crate::core::{Answer, Asker, Core, Files, JobId, MutateResult, ReadResult, Recalls, Sabotage, code_of};
use holdfast_common::Rights;
use holdfast_common::limits::COMMIT_EXTENTS_MAX;
use holdfast_proto::lease::ByteRange;
use holdfast_proto::meta::{
    Batch, ChunkRecord, Code, Commit, CommitResult, Extent, FileCommit, GetAttr, MutateResponse, mutation, read_request,
};

/// A refused commit is written again as a whole.
const MERGED_BYTES_MAX: usize = 64 << 20;

/// The only work of a job whose chunks are durable.
fn only_work(job: &Job) -> Option<Work> {
    match (&job.works[..], job.state, &job.payload) {
        ([work], JobState::Ready, Payload::Chunks(_)) => Some(*work),
        _ => None,
    }
}

impl WriteBack {
    /// Extends a job that is about to commit by one that continues it. A stream is thus not limited to one chunk for each round trip
    /// (decision 20).
    fn merge_job(&mut self, id: JobId, next: JobId, files: &mut Files, recalls: &Recalls) -> Option<()> {
        let (first, second) = (only_work(self.jobs.job(id)?)?, only_work(self.jobs.job(next)?)?);
        let (bytes, pieces_count) = (first.bytes + second.bytes, first.pieces_count + second.pieces_count);
        let may = first.inode == second.inode
            && bytes <= MERGED_BYTES_MAX
            && pieces_count <= COMMIT_EXTENTS_MAX / 2
            && !recalls.is_recalled(first.inode);
        if !may || !files.inode(first.inode)?.merge_into_oldest(second.generation) {
            return None;
        }
        let (ended, job) = (self.jobs.end(next)?, self.jobs.job(id)?);
        job.works = vec![Work { bytes, pieces_count, ..first }];
        if let (Payload::Chunks(chunks), Payload::Chunks(more)) = (&mut job.payload, ended.payload) {
            chunks.extend(more);
        }
        Some(())
    }
}

impl Core {
    /// Commits jobs whose data is durable (R2), once the earlier generations and changes of their inodes have ended.
    pub(in crate::core) fn commit_ready(&mut self) {
        let (jobs_count, mut joining) = (self.writeback.jobs.jobs_count(), Vec::new());
        for id in self.writeback.jobs.ready() {
            let Some(job) = self.writeback.jobs.job(id) else { continue };
            let (works, is_inline) = (job.works.clone(), job.is_inline());
            let may = works.iter().all(|work| {
                let is_next = self.files.get(work.inode).is_none_or(|inode| inode.is_next(work.generation));
                is_next && !self.files.is_changing(work.inode)
            });
            if !may {
                continue;
            }
            if self.cluster.depth.flush_jobs() > LARGE_JOBS_MIN {
                for next in self.writeback.jobs.ready().into_iter().filter(|next| *next > id) {
                    self.writeback.merge_job(id, next, &mut self.files, &self.recalls);
                }
            }
            let works = self.writeback.jobs.job(id).map_or(works, |job| job.works.clone());
            match self.position_to_join(&works).filter(|_| is_inline) {
                None => self.commit(id, None),
                Some(position) => joining.push((position, id)),
            }
        }
        self.commit_with_batch(&joining);
        // Merged jobs have made room for others.
        if self.writeback.jobs.jobs_count() < jobs_count {
            self.start_jobs();
            self.commit_ready();
        }
    }

    pub(super) fn commit(&mut self, id: JobId, mut batch: Option<Batch>) {
        let Some(job) = self.writeback.jobs.job(id) else { return };
        job.state = JobState::Committing;
        let (works, is_inline, extents, chunks) = (job.works.clone(), job.is_inline(), job.extents(), job.records());
        let files =
            works.iter().zip(extents).map(|(work, extents)| self.file_commit(work, extents, is_inline)).collect();
        works.iter().for_each(|work| self.files.set_committing(work.inode, true));
        let asker = if batch.is_some() { Asker::Batch(Some(id)) } else { Asker::Commit(id) };
        let sequel = if is_inline { self.add_sequel(&works, &mut batch) } else { None };
        self.writeback.jobs.job(id).into_iter().for_each(|job| job.sequel = sequel);
        let change = match batch {
            Some(batch) => mutation::Op::Batch(Batch { files, ..batch }),
            None => mutation::Op::Commit(Commit { chunks, files, closed: Vec::new() }),
        };
        self.mutate_as(sequel.and_then(|it| self.operations.uid(it.op())), change, asker);
    }

    fn file_commit(&self, work: &Work, extents: Vec<Extent>, is_inline: bool) -> FileCommit {
        let inode = self.files.get(work.inode).expect("an inode stays while something of it is unflushed");
        let frozen = inode.frozen(work.generation).expect("a generation stays until its job has ended it");
        let was_held_back = frozen.is_in_range || self.cache.rights(work.inode).contains(Rights::HOLD_BACK);
        let inline = || self.writeback.inlining.inline_of(inode, frozen, &self.cache, self.settings.sabotage);
        let (extents, inlines) = if is_inline { inline().into_iter().unzip() } else { (extents, Vec::new()) };
        let mut inlines = inlines.into_iter();
        FileCommit {
            inode: work.inode.0,
            truncate_generation: inode.truncate_generation(),
            extents,
            size_at_least: frozen.ranges.end().0,
            mtime_ns: frozen.mtime_ns,
            quota_bytes: frozen.charged_bytes,
            payer: Some(inode.payer.charged.clone()),
            kill_suid_sgid: frozen.kill_suid_sgid,
            appends: frozen.appends,
            was_held_back,
            is_written_through: self.recalls.has_leases() && !was_held_back,
            inline: inlines.next(),
            more_inline: inlines.collect(),
            uid: frozen.uid,
            is_mapped: frozen.is_mapped,
            is_unfinished: frozen.is_unfinished,
            is_first_overwrite: frozen.is_first_overwrite,
        }
    }

    pub(in crate::core) fn commit_answered(&mut self, id: JobId, answer: MutateResult) {
        let Some(job) = self.writeback.jobs.job(id) else { return };
        let (works, is_inline, extents, chunks) = (job.works.clone(), job.is_inline(), job.extents(), job.records());
        let sequel = job.sequel.take();
        works.iter().for_each(|work| self.files.set_committing(work.inode, false));
        let answer = match answer {
            // A metanode's disk may be full. The datanodes take the data then.
            Err(Error::Refused { .. }) if is_inline => Ok(MutateResponse::default()),
            other => other,
        };
        let mut again = Vec::new();
        match answer {
            Ok(mut response) => {
                let bytes = works.iter().map(|work| work.bytes).sum();
                self.admission.throttle.flushed(bytes, self.admission.lanes.moving_bytes(), self.now);
                if response.is_inline_crowded {
                    self.writeback.inlining.crowded(self.now);
                }
                // A file without a result in the reply is written again.
                let unsaid = CommitResult { code: Code::RewriteChunk.into(), attr: None };
                let results = std::mem::take(&mut response.commits).into_iter().chain(std::iter::repeat(unsaid));
                for ((work, result), extents) in works.iter().zip(results).zip(&extents) {
                    if !self.committed(work, &result, &chunks, extents) {
                        again.push((*work, result));
                    }
                }
                if let Some(sequel) = sequel {
                    self.sequel_answered(sequel, response);
                }
            }
            Err(error) => works.iter().for_each(|work| self.lose(*work, &error)),
        }
        if !chunks.is_empty() {
            let is_refused = again.iter().any(|(_, result)| code_of(result.code) == Ok(Code::RewriteChunk));
            let has_reduced_parity = chunks.iter().any(|chunk| self.cluster.has_reduced_parity(chunk));
            self.cluster.members.note_commit(has_reduced_parity, is_refused, self.now);
        }
        match self.writeback.jobs.job(id) {
            Some(job) if !again.is_empty() => {
                job.works = again.iter().map(|(work, _)| *work).collect();
                self.refused(id, &again);
            }
            _ => drop(self.writeback.jobs.end(id)),
        }
        works.iter().for_each(|work| self.progressed(work.inode));
    }

    /// Returns whether the generation has ended. Otherwise it is written again.
    fn committed(&mut self, work: &Work, result: &CommitResult, chunks: &[ChunkRecord], extents: &[Extent]) -> bool {
        let frozen = self.files.frozen(work.inode, work.generation);
        match (code_of(result.code), frozen.and_then(|frozen| frozen.tentative)) {
            (Ok(Code::Ok), _) => {
                let is_inline = chunks.is_empty();
                // Files that are synced once would displace the bases of logs. A delta would reveal which bytes of an encrypted page
                // have changed.
                if let Some((attr, frozen)) = result.attr.zip(frozen)
                    && is_inline
                    && work.generation > 0
                    && !self.settings.encrypts
                {
                    self.writeback.inlining.set_base(work.inode, attr.data_version, frozen);
                }
                if let Some(attr) = result.attr.filter(|_| frozen.is_some_and(|it| it.appends)) {
                    let (start, end) = (attr.size_bytes.saturating_sub(work.bytes as u64), attr.size_bytes);
                    self.recalls.note_unsettled(work.inode, ByteRange { start, end });
                }
                let keeps_map = is_inline && self.settings.sabotage == Sabotage::MapKeptUnderInline;
                let extents = if keeps_map { &[] } else { extents };
                self.out.spent.extend(frozen.map(|it| it.ranges.clone()));
                let commit = |inode: &mut Inode| inode.committed(work.generation, result.attr, chunks, extents);
                let ended = self.files.change_map(work.inode, commit);
                self.admission.release(self.files.get(work.inode), ended.unwrap_or_default());
                self.writeback.flushed_at = self.now;
            }
            // The write was never accepted, so nothing is lost and later generations stay.
            (Ok(Code::Quota), Some(op)) => {
                self.discard(work);
                self.cache.drop_pages(work.inode, &mut self.out);
                self.finish(op, Ok(Answer::Undercharged));
            }
            // The file was truncated meanwhile, or the chunk cannot be used.
            (Ok(Code::Truncated | Code::RewriteChunk), _) => return false,
            // Nobody can read the file any more.
            (Ok(Code::NotFound | Code::Stale), _) => self.discard(work),
            (Ok(code), _) => self.lose(*work, &Error::Refused { code, detail: "commit".to_owned() }),
            (Err(error), _) => self.lose(*work, &error),
        }
        true
    }

    /// Ends a generation without a commit, and without a loss to report.
    fn discard(&mut self, work: &Work) {
        let ended = self.files.inode(work.inode).map(|inode| {
            inode.edit.begin(inode.size_bytes());
            inode.end(work.generation)
        });
        self.admission.release(self.files.get(work.inode), ended.unwrap_or_default());
    }

    /// Schedules the rewrite of refused generations: after a pause, and with fresh attributes, groups and chunk ids. A vacated slot,
    /// a raised floor or another mount's truncation thus only delay the writer.
    fn refused(&mut self, id: JobId, again: &[(Work, CommitResult)]) {
        let mut unknown = Vec::new();
        for (work, result) in again {
            match result.attr {
                Some(attributes) => drop(self.files.see(attributes)),
                None => unknown.push(work.inode),
            }
        }
        if again.iter().any(|(_, result)| code_of(result.code) == Ok(Code::RewriteChunk)) {
            if self.writeback.jobs.job(id).is_some_and(|job| job.is_inline()) {
                self.writeback.inlining.refused(self.now);
            } else {
                self.writeback.chunk_ids.discard();
                self.ask_groups();
            }
        }
        if let Some(job) = self.writeback.jobs.job(id) {
            let until = self.now + job.pauses.next_pause();
            job.state =
                JobState::Refused { until, questions: unknown.len(), groups: self.cluster.is_fetching_groups() };
        }
        for inode in unknown {
            self.ask(read_request::Op::GetAttr(GetAttr { inode: inode.0, is_stat: false }), Asker::Refused(id));
        }
    }

    pub(in crate::core) fn refused_answered(&mut self, id: JobId, answer: ReadResult) {
        if let Some(attributes) = answer.ok().and_then(|response| response.attr) {
            self.files.see(attributes);
        }
        if let Some(JobState::Refused { questions, .. }) = self.writeback.jobs.job(id).map(|job| &mut job.state) {
            *questions = questions.saturating_sub(1);
        }
    }
}
