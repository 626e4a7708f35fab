//! Starts flush jobs, which make written data durable (D6), and gives up data that is lost (R22).

use super::jobs::{JobState, Payload, Work};
use super::packer::pack_by_target;
use crate::Error;
use crate::core::files::inode::{Freeze, Inode, Waiter};
use crate::core::{Core, JobId, Key, Note, Sabotage};
use holdfast_common::InodeId;
use holdfast_proto::meta::ChunkRecord;

impl Core {
    pub(in crate::core) fn start_jobs(&mut self) {
        if self.writeback.jobs.jobs_count() == 0 {
            self.admission.throttle.idle_until(self.now);
        }
        self.writeback.jobs.large_jobs_max.get_or_insert_with(|| self.cluster.depth.flush_jobs());
        while let Some((id, _)) = self.writeback.jobs.start_job() {
            self.write_job(id);
        }
    }

    /// Packs the works into chunks and starts writing them, unless they go inline.
    fn write_job(&mut self, id: JobId) {
        let works = self.writeback.jobs.job(id).map(|job| job.works.clone()).unwrap_or_default();
        let inline = self.inline_extents(&works);
        let Some(job) = self.writeback.jobs.job(id) else { return };
        if let Some(extents) = inline {
            return (job.payload, job.state) = (Payload::Inline(extents), JobState::Ready);
        }
        let frozen = works.iter().map(|work| self.files.frozen(work.inode, work.generation));
        let files = frozen.map(|frozen| frozen.map(|it| (it.target, it.ranges.ranges.as_slice())).unwrap_or_default());
        let mut plan = pack_by_target(&Vec::from_iter(files));
        for (index, chunk) in plan.iter_mut().enumerate() {
            let first = chunk.extents.first().and_then(|extent| self.files.get(works[extent.file].inode));
            self.write_chunk(id, index, chunk, first.map_or(0, Inode::flags));
        }
        if let Some(job) = self.writeback.jobs.job(id) {
            job.state = JobState::Writing { left: plan.len() };
            job.payload = Payload::Chunks(plan.into_iter().map(|planned| (planned, None)).collect());
        }
    }

    /// One of the job's chunks is durable.
    pub(super) fn chunk_written(&mut self, id: JobId, index: usize, record: ChunkRecord) {
        let Some(job) = self.writeback.jobs.job(id) else { return };
        let (JobState::Writing { left }, Payload::Chunks(chunks)) = (job.state, &mut job.payload) else { return };
        chunks[index].1 = Some(record);
        self.admission.lanes.set_stalled(job.lane, false);
        job.state = if left > 1 { JobState::Writing { left: left - 1 } } else { JobState::Ready };
    }

    /// Writes refused jobs again, after their pause.
    pub(in crate::core) fn rewrite_rested(&mut self) {
        self.writeback.jobs.rested(self.now).into_iter().for_each(|id| self.write_job(id));
    }

    /// Gives up all data of a job, because the disks are full.
    pub(super) fn lose_job(&mut self, id: JobId, error: &Error) {
        self.writeback.chunks.forget_job(id);
        for work in self.writeback.jobs.end(id).map(|job| job.works).unwrap_or_default() {
            self.lose(work, error);
            self.progressed(work.inode);
        }
    }

    /// Gives up a generation, and with it all later data of its file: a later commit would extend the file over the lost
    /// bytes, and readers would get zeros for them.
    pub(super) fn lose(&mut self, work: Work, error: &Error) {
        self.stop_for_loss(error);
        let Some(inode) = self.files.inode(work.inode) else { return };
        if let Some(since) = inode.dirty_since() {
            self.writeback.dirty.remove(&(since, work.inode));
        }
        let ended = inode.drop_from(work.generation);
        self.writeback.jobs.forget_from(&work).into_iter().for_each(|job| self.writeback.chunks.forget_job(job));
        self.admission.release(self.files.get(work.inode), ended);
        self.files.doubt_after(work.inode, error);
        self.files.lost(work.inode, error);
        self.cache.drop_pages(work.inode, &mut self.out);
        let name = self.files.file_name(work.inode);
        self.out.notes.push(Note::Lost { inode: work.inode, name, bytes: ended.bytes as u64, error: error.clone() });
    }

    /// Everything unflushed belongs to the session that has ended, and is lost with it (R22).
    pub(in crate::core) fn drop_unflushed(&mut self) {
        self.writeback.jobs.clear();
        self.writeback.chunks.clear();
        self.writeback.dirty.clear();
        // The next session may be of a restored table, which gives the same versions again.
        self.writeback.inlining.bases.clear();
        for id in self.files.unflushed() {
            let dropped = self.files.inode(id).map(|inode| inode.drop_unflushed()).unwrap_or_default();
            self.admission.release(self.files.get(id), dropped);
            self.files.lost(id, &Error::SessionLost);
            if let Some(inode) = self.files.get(id)
                && self.settings.sabotage == Sabotage::FrozenWrittenUnderNext
            {
                self.writeback.queue(inode, 0..inode.frozen_through());
            }
            let (name, bytes) = (self.files.file_name(id), dropped.bytes as u64);
            self.out.notes.push(Note::Lost { inode: id, name, bytes, error: Error::SessionLost });
            self.progressed(id);
        }
    }

    /// Resumes everything that waits for an inode, after one of its generations or changes has ended.
    pub(in crate::core) fn progressed(&mut self, id: InodeId) {
        self.files.touched.push(Key::Inode(id));
        match self.files.get(id).filter(|inode| inode.is_dirty_due) {
            Some(inode) if inode.awaits_dirty() && !self.gathers_syncs(id) => {
                self.writeback.expedite(id, &mut self.files)
            }
            Some(inode) if !inode.is_flushing() => self.writeback.freeze(id, Freeze::All, &mut self.files),
            _ => {}
        }
        let Some(inode) = self.files.inode(id) else { return };
        let (waiters, readers) = (inode.take_waiters(), inode.map_fetch.take_waiters());
        for waiter in waiters {
            match waiter {
                Waiter::Op(op) => self.flushed(op),
                Waiter::Releases(count) => (0..count).for_each(|_| self.session.inodes.close(id)),
            }
        }
        for op in readers {
            self.plan(op);
        }
        self.next_barrier(id);
        self.files.forget_unchanged(id);
        self.files.forget_unused(id);
        self.trim(id);
        self.end_recalls((id, 0)..=(id, u64::MAX));
    }
}
