//! From frozen generations to committed ones: the queue, and the jobs that pack many files into chunks. Pure.
//!
//! Jobs are built from the queue in its order and run at the same time, but a generation commits only after those of its
//! inode before it (R8). While small jobs are under way, what else is to be flushed gathers in the queue and shares the next
//! job: group commit for small files. A short file that somebody waits for goes to the front, and does not share a job with bulk data.
//!
//! Data of leased ranges has its own queue and its own jobs. Other commits may wait for a mount that is waiting for this data (R17).

use super::packer::PlannedChunk;
use crate::core::cluster::depth::LARGE_JOBS_MIN;
use crate::core::files::changes::Change;
use crate::core::files::inode::{Frozen, Inode};
use crate::core::writing::shares::Claim;
use crate::core::{JobId, Moment, OpId};
use holdfast_common::limits::{CHUNK_BYTES_MAX, COMMIT_EXTENTS_MAX};
use holdfast_common::{Backoff, InodeId};
use holdfast_proto::meta::{ChunkRecord, Extent};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// Most bytes of one job: four chunks.
const JOB_BYTES_MAX: usize = 4 * CHUNK_BYTES_MAX as usize;
/// Generations of one job at most: as many files as one commit answers for.
const JOB_GENERATIONS_MAX: usize = 512;
/// A job below this is small; fewer of them run at once, so that more files share one.
pub(crate) const SMALL_JOB_BYTES: usize = 1 << 20;
/// Small jobs that run at once.
const SMALL_JOBS_MAX: usize = 2;
/// Inline jobs that run beside those. The metanodes sync them together; a job that waits here would miss that sync.
const INLINE_JOBS_MAX: usize = 16;
/// Inline data in one batch: half of a frame's header.
const JOINED_BYTES_MAX: usize = 512 << 10;
/// Most unflushed bytes of a file that passes bulk data.
pub(crate) const EXPEDITED_BYTES_MAX: usize = 256 << 10;
/// Pauses before what was refused is written anew.
const REWRITE_PAUSES: Backoff = Backoff::from_ms(20, 1_000);

/// One generation in the queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Work {
    pub(super) inode: InodeId,
    pub(super) generation: u64,
    pub(super) bytes: usize,
    pub(super) pieces_count: usize,
    /// See [`crate::core::writing::admission`].
    pub(super) lane: u32,
    pub(super) owner: u32,
}

impl Work {
    pub(super) fn of(inode: &Inode, frozen: &Frozen) -> Self {
        let (bytes, pieces_count) = (frozen.ranges.bytes(), frozen.ranges.ranges.len());
        Self {
            inode: inode.id,
            generation: frozen.generation,
            bytes,
            pieces_count,
            lane: inode.lane,
            owner: inode.owner(),
        }
    }

    fn claim(&self) -> Claim {
        Claim { inode: self.inode, owner: self.owner, bytes: self.bytes }
    }

    fn follows(&self, other: &Self) -> bool {
        self.inode == other.inode && self.generation > other.generation
    }
}

/// Event that a job waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum JobState {
    /// Until so many chunks are durable.
    Writing { left: usize },
    /// For the generations and changes before its own.
    Ready,
    /// For the table's answer.
    Committing,
    /// To be written anew: not before then, not before so many questions for attributes are answered, and if `groups` not
    /// before the groups are known anew.
    Refused { until: Moment, questions: usize, groups: bool },
}

/// Way by which a job's data becomes durable.
#[derive(Debug)]
pub(crate) enum Payload {
    /// In chunks on the datanodes, each with its record once it is there.
    Chunks(Vec<(PlannedChunk, Option<ChunkRecord>)>),
    /// In the commit itself: the extents of each work.
    Inline(Vec<Vec<Extent>>),
}

/// Generations on their way together.
#[derive(Debug)]
pub(crate) struct Job {
    pub(super) works: Vec<Work>,
    pub(super) payload: Payload,
    pub(super) state: JobState,
    is_small: bool,
    pub(super) lane: u32,
    is_in_range: bool,
    pub(super) pauses: Backoff,
    /// The change that was sent with the last commit.
    pub(super) sequel: Option<Sequel>,
}

/// A caller's change that ends a batch.
#[derive(Clone, Copy, Debug)]
pub(super) enum Sequel {
    Rename(OpId),
    Attributes(Change),
}

impl Sequel {
    pub(super) fn op(self) -> OpId {
        match self {
            Self::Rename(op) => op,
            Self::Attributes(change) => change.op,
        }
    }
}

impl Job {
    pub(super) fn is_inline(&self) -> bool {
        matches!(self.payload, Payload::Inline(_))
    }

    /// The records of its chunks that are durable.
    pub(super) fn records(&self) -> Vec<ChunkRecord> {
        match &self.payload {
            Payload::Chunks(chunks) => {
                let used = chunks.iter().filter(|(planned, _)| !planned.extents.is_empty());
                used.filter_map(|(_, record)| record.clone()).collect()
            }
            Payload::Inline(_) => Vec::new(),
        }
    }

    /// The extents of each work, in the order of works.
    pub(super) fn extents(&self) -> Vec<Vec<Extent>> {
        let chunks = match &self.payload {
            Payload::Chunks(chunks) => chunks,
            Payload::Inline(extents) => return extents.clone(),
        };
        let mut files = vec![Vec::new(); self.works.len()];
        for (planned, record) in chunks.iter().filter_map(|(planned, record)| Some((planned, record.as_ref()?))) {
            for extent in &planned.extents {
                files[extent.file].push(Extent {
                    file_offset: extent.file_offset.0,
                    length_bytes: u64::from(extent.length_bytes),
                    chunk: record.chunk,
                    chunk_offset: extent.chunk_offset,
                });
            }
        }
        files
    }

    /// Takes out a work that follows the lost one. Its bytes stay in their chunks, unreferenced.
    fn forget_from(&mut self, lost: &Work) {
        let Some(at) = self.works.iter().position(|work| work.follows(lost)) else { return };
        self.works.remove(at);
        match &mut self.payload {
            // It is packed again from its works.
            _ if matches!(self.state, JobState::Refused { .. }) => {}
            Payload::Inline(extents) => drop(extents.remove(at)),
            Payload::Chunks(chunks) => {
                for (planned, _) in chunks {
                    planned.extents.retain(|extent| extent.file != at);
                    planned.extents.iter_mut().for_each(|extent| extent.file -= usize::from(extent.file > at));
                }
            }
        }
    }

    /// Until when it waits to be written anew, if only time is wanting.
    fn rests_until(&self) -> Option<Moment> {
        match self.state {
            JobState::Refused { until, questions: 0, groups: false } => Some(until),
            JobState::Refused { .. } | JobState::Writing { .. } | JobState::Ready | JobState::Committing => None,
        }
    }
}

/// Generations that wait for a job.
#[derive(Debug, Default)]
struct Lane {
    queue: VecDeque<Work>,
    /// Works at the front of the queue that were expedited.
    expedited_count: usize,
}

impl Lane {
    /// Moves an inode's works ahead of all that were not expedited, if they are short.
    fn expedite(&mut self, inode: InodeId) {
        let own = self.queue.iter().filter(|work| work.inode == inode);
        if own.map(|work| work.bytes).sum::<usize>() > EXPEDITED_BYTES_MAX {
            return;
        }
        for at in self.expedited_count..self.queue.len() {
            if self.queue[at].inode == inode
                && let Some(work) = self.queue.remove(at)
            {
                self.queue.insert(self.expedited_count, work);
                self.expedited_count += 1;
            }
        }
    }

    /// The works of the next job, if a small or a large one may start, and whether it is small. Jobs always take from the front, so that none
    /// waits for a generation of its lane that has no job yet.
    fn next_works(&mut self, admits_small: bool, admits_large: bool) -> Option<(bool, Vec<Work>)> {
        let bytes: usize = self.queue.iter().take(JOB_GENERATIONS_MAX).map(|work| work.bytes).sum();
        let (is_small, count) = match (bytes >= SMALL_JOB_BYTES, admits_small) {
            (false, true) if !self.queue.is_empty() => (true, JOB_GENERATIONS_MAX),
            (true, true) if self.expedited_count > 0 => (true, self.expedited_count.min(JOB_GENERATIONS_MAX)),
            (true, _) if admits_large => (false, JOB_GENERATIONS_MAX),
            _ => return None,
        };
        let works = self.take_works(count);
        self.expedited_count = self.expedited_count.saturating_sub(works.len());
        Some((is_small, works))
    }

    /// Takes from the front of the queue what fits one job, but always one generation, and never two of one inode: the
    /// second waits for the first to be committed, which would then wait for its own job.
    fn take_works(&mut self, count_max: usize) -> Vec<Work> {
        let mut works: Vec<Work> = Vec::new();
        let mut inodes = BTreeSet::new();
        let (mut bytes, mut pieces_count) = (0, 0);
        while let Some(next) = self.queue.front() {
            bytes += next.bytes;
            pieces_count += next.pieces_count;
            let full = bytes > JOB_BYTES_MAX || pieces_count > COMMIT_EXTENTS_MAX / 2 || works.len() >= count_max;
            if (full && !works.is_empty()) || !inodes.insert(next.inode) {
                break;
            }
            works.extend(self.queue.pop_front());
        }
        works
    }

    fn forget_from(&mut self, lost: &Work) {
        self.expedited_count -= self.queue.iter().take(self.expedited_count).filter(|work| work.follows(lost)).count();
        self.queue.retain(|work| !work.follows(lost));
    }
}

/// The queues and the jobs of one mount.
#[derive(Debug, Default)]
pub(crate) struct Jobs {
    /// Each lane has a queue for ordinary data, and one for that of leased ranges.
    lanes: BTreeMap<(u32, bool), Lane>,
    jobs: BTreeMap<JobId, Job>,
    next_job: u64,
    pub(super) large_jobs_max: Option<usize>,
}

impl Jobs {
    pub(super) fn push(&mut self, work: Work, is_in_range: bool) {
        let Lane { queue, expedited_count } = self.lanes.entry((work.lane, is_in_range)).or_default();
        queue.insert(work.claim().place(queue.len(), *expedited_count, |at| queue[at].claim()), work);
    }

    pub(super) fn jobs_count(&self) -> usize {
        self.jobs.len()
    }

    pub(super) fn expedite(&mut self, inode: InodeId) {
        self.lanes.values_mut().for_each(|lane| lane.expedite(inode));
    }

    /// The next job that may run now.
    pub(super) fn start_job(&mut self) -> Option<(JobId, &mut Job)> {
        let large_max = self.large_jobs_max.unwrap_or(LARGE_JOBS_MIN);
        let ((lane, is_in_range), (is_small, works)) = self.lanes.iter_mut().find_map(|(&key, lane)| {
            let own = || self.jobs.values().filter(|job| (job.lane, job.is_in_range) == key);
            let running = |is_small| own().filter(|job| job.is_small == is_small && !job.is_inline()).count();
            let admits_small =
                running(true) < SMALL_JOBS_MAX && own().filter(|job| job.is_inline()).count() < INLINE_JOBS_MAX;
            Some((key, lane.next_works(admits_small, running(false) < large_max)?))
        })?;
        Some(self.add(works, is_small, (lane, is_in_range)))
    }

    /// Makes a job of works that were in no queue.
    pub(super) fn add_inline(&mut self, works: Vec<Work>, extents: Vec<Vec<Extent>>) -> JobId {
        let lane = works.first().map_or(0, |work| work.lane);
        let (id, job) = self.add(works, true, (lane, false));
        (job.payload, job.state) = (Payload::Inline(extents), JobState::Ready);
        id
    }

    fn add(&mut self, works: Vec<Work>, is_small: bool, (lane, is_in_range): (u32, bool)) -> (JobId, &mut Job) {
        let id = JobId(self.next_job);
        self.next_job += 1;
        let job = Job {
            works,
            payload: Payload::Chunks(Vec::new()),
            state: JobState::Writing { left: 0 },
            is_small,
            lane,
            is_in_range,
            pauses: REWRITE_PAUSES,
            sequel: None,
        };
        (id, self.jobs.entry(id).or_insert(job))
    }

    /// Moves the works of one inline job into another, if they fit. Both are ready, and have different files.
    pub(super) fn join_inline(&mut self, id: JobId, other: JobId) {
        let works = || [id, other].into_iter().filter_map(|id| self.jobs.get(&id)).flat_map(|job| &job.works);
        if works().map(|work| work.bytes).sum::<usize>() <= JOINED_BYTES_MAX
            && works().map(|work| work.pieces_count).sum::<usize>() <= JOB_GENERATIONS_MAX
            && let Some(Job { works, payload: Payload::Inline(more), .. }) = self.jobs.remove(&other)
            && let Some(Job { works: own, payload: Payload::Inline(extents), .. }) = self.jobs.get_mut(&id)
        {
            own.extend(works);
            extents.extend(more);
        }
    }

    pub(super) fn job(&mut self, id: JobId) -> Option<&mut Job> {
        self.jobs.get_mut(&id)
    }

    pub(super) fn lane_of(&self, id: JobId) -> u32 {
        self.jobs.get(&id).map_or(0, |job| job.lane)
    }

    /// Jobs that wait for their turn to commit, the oldest first.
    pub(super) fn ready(&self) -> Vec<JobId> {
        self.jobs.iter().filter(|(_, job)| job.state == JobState::Ready).map(|(id, _)| *id).collect()
    }

    /// Refused jobs whose pause is over and whose questions are answered.
    pub(super) fn rested(&self, now: Moment) -> Vec<JobId> {
        let rested = self.jobs.iter().filter(|(_, job)| job.rests_until().is_some_and(|until| until <= now));
        rested.map(|(id, _)| *id).collect()
    }

    /// The groups are known anew: no job need wait for them.
    pub(crate) fn groups_learnt(&mut self) {
        for job in self.jobs.values_mut() {
            if let JobState::Refused { groups, .. } = &mut job.state {
                *groups = false;
            }
        }
    }

    /// Time at which [`Jobs::rested`] has another one.
    pub(super) fn wake(&self) -> Option<Moment> {
        self.jobs.values().filter_map(Job::rests_until).min()
    }

    pub(super) fn end(&mut self, id: JobId) -> Option<Job> {
        self.jobs.remove(&id)
    }

    /// Forgets the later works of a lost one's inode; none of them is being committed. Ends the jobs that held nothing else, and
    /// returns them.
    pub(super) fn forget_from(&mut self, lost: &Work) -> Vec<JobId> {
        self.lanes.values_mut().for_each(|lane| lane.forget_from(lost));
        self.jobs.values_mut().for_each(|job| job.forget_from(lost));
        self.jobs.extract_if(.., |_, job| job.works.is_empty()).map(|(id, _)| id).collect()
    }

    /// Forgets everything, after the session was lost.
    pub(super) fn clear(&mut self) {
        *self = Self { next_job: self.next_job, ..Self::default() };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn work(inode: u64, generation: u64, bytes: usize) -> Work {
        Work { inode: InodeId(inode), generation, bytes, pieces_count: 1, lane: 0, owner: 0 }
    }

    fn works(back: &mut Jobs) -> Vec<(u64, u64)> {
        back.start_job()
            .map(|(_, job)| job.works.iter().map(|w| (w.inode.0, w.generation)).collect())
            .unwrap_or_default()
    }

    #[test]
    fn small_files_share_a_job_and_two_generations_of_one_do_not() {
        let mut back = Jobs::default();
        for work in [work(1, 0, 10), work(2, 0, 10), work(1, 1, 10), work(3, 0, 10)] {
            back.push(work, false);
        }
        assert_eq!(works(&mut back), [(1, 0), (2, 0)]);
        assert_eq!(works(&mut back), [(1, 1), (3, 0)]);
    }

    #[test]
    fn data_of_a_leased_range_neither_shares_a_job_with_other_data_nor_waits_for_one() {
        let mut back = Jobs::default();
        (0..3).for_each(|generation| back.push(work(1, generation, 10), false));
        back.push(work(2, 0, 10), true);
        assert_eq!([(); 4].map(|()| works(&mut back)), [vec![(1, 0)], vec![(1, 1)], vec![(2, 0)], vec![]]);
    }

    #[test]
    fn two_small_or_four_large_jobs_run_at_once() {
        let mut back = Jobs::default();
        (0..6).for_each(|inode| back.push(work(inode, 0, JOB_BYTES_MAX), false));
        let ids: Vec<_> = std::iter::from_fn(|| back.start_job().map(|(id, _)| id)).collect();
        assert_eq!(ids.len(), 4);
        back.end(ids[0]);
        assert_eq!(works(&mut back), [(4, 0)]);
        let mut back = Jobs::default();
        (0..3).for_each(|generation| back.push(work(1, generation, 10), false));
        assert_eq!(std::iter::from_fn(|| back.start_job().map(|_| ())).count(), 2);
    }

    #[test]
    fn a_short_file_that_is_waited_for_passes_bulk_data_in_a_job_of_its_own() {
        let mut back = Jobs::default();
        (0..6).for_each(|generation| back.push(work(1, generation, SMALL_JOB_BYTES), false));
        (2..5).for_each(|inode| back.push(work(inode, 0, 10), false));
        assert_eq!(std::iter::from_fn(|| back.start_job().map(|_| ())).count(), LARGE_JOBS_MIN);
        [1, 4, 3, 4].into_iter().for_each(|inode| back.expedite(InodeId(inode)));
        assert_eq!((works(&mut back), works(&mut back)), (vec![(4, 0), (3, 0)], vec![]));
    }

    #[test]
    fn a_job_is_bounded_by_its_bytes_pieces_and_generations_and_never_empty() {
        let mut back = Jobs::default();
        back.push(work(1, 0, JOB_BYTES_MAX * 2), false);
        back.push(work(2, 0, JOB_BYTES_MAX), false);
        back.push(work(3, 0, 1), false);
        assert_eq!(works(&mut back), [(1, 0)], "one that is too large goes alone");
        assert_eq!(works(&mut back), [(2, 0)]);
        let mut back = Jobs::default();
        for inode in 1..=3 {
            back.push(Work { pieces_count: COMMIT_EXTENTS_MAX / 4, ..work(inode, 0, 10) }, false);
        }
        assert_eq!(works(&mut back), [(1, 0), (2, 0)], "half of what a commit takes, as cutting adds some");
        let mut back = Jobs::default();
        (0..JOB_GENERATIONS_MAX as u64 + 5).for_each(|inode| back.push(work(inode, 0, 1), false));
        assert_eq!((works(&mut back).len(), works(&mut back).len()), (JOB_GENERATIONS_MAX, 5));
    }
}
