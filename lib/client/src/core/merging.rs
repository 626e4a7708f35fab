//! Merges a stream's durable generations into one commit, so that it is not limited to one chunk for each round trip (decision 20).

use super::Core;
use super::writeback::{Job, JobId, JobState, LARGE_JOBS_MIN, Payload, Work};
use holdfast_common::limits::COMMIT_EXTENTS_MAX;

/// A refused commit is written again as a whole.
const MERGED_BYTES_MAX: usize = 64 << 20;

/// The only work of a job whose chunks are durable.
fn only_work(job: &Job) -> Option<Work> {
    match (&job.works[..], job.state, &job.payload) {
        ([work], JobState::Ready, Payload::Chunks(_)) => Some(*work),
        _ => None,
    }
}

impl Core {
    /// Extends a job that is about to commit by the ready jobs that continue it.
    pub(super) fn merge_following(&mut self, id: JobId) {
        if self.depth.flush_jobs() > LARGE_JOBS_MIN {
            for next in self.writeback.ready().into_iter().filter(|next| *next > id) {
                self.merge_job(id, next);
            }
        }
    }

    fn merge_job(&mut self, id: JobId, next: JobId) -> Option<()> {
        let (first, second) = (only_work(self.writeback.job(id)?)?, only_work(self.writeback.job(next)?)?);
        let (bytes, pieces_count) = (first.bytes + second.bytes, first.pieces_count + second.pieces_count);
        let may = first.inode == second.inode
            && bytes <= MERGED_BYTES_MAX
            && pieces_count <= COMMIT_EXTENTS_MAX / 2
            && !self.watching.is_recalled(first.inode);
        if !may || !self.files.inode(first.inode)?.merge_into_oldest(second.generation) {
            return None;
        }
        let (ended, job) = (self.writeback.end(next)?, self.writeback.job(id)?);
        job.works = vec![Work { bytes, pieces_count, ..first }];
        if let (Payload::Chunks(chunks), Payload::Chunks(more)) = (&mut job.payload, ended.payload) {
            chunks.extend(more);
        }
        Some(())
    }
}
