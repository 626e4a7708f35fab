//! Puts the shards of a chunk on its members, and tries elsewhere after a failure (R16).

use super::chunks::{AfterFull, ChunkWrite, Ended, Put, choose_stripe, judge};
use super::jobs::SMALL_JOB_BYTES;
use super::packer::PlannedChunk;
use crate::core::cluster::members::Member;
use crate::core::effects::{PackChunk, PutChunk, WriteId};
use crate::core::{Core, JobId, Note, Sabotage};
use crate::{CallFailed, Error};
use holdfast_chunk::Packed;
use holdfast_common::ChunkId;
use holdfast_proto::data::PutShardResponse;
use holdfast_proto::meta::ChunkRecord;
use holdfast_proto::storage::Compression;
use std::time::Duration;

/// A shard's deadline is 8 times the 99th percentile (R16) within these. The floor is above R16's 50 ms, because one
/// machine that carries a whole cluster stalls longer than that in a sync without anybody being ill.
const SHARD_DEADLINE_MIN: Duration = Duration::from_millis(500);
pub(crate) const SHARD_DEADLINE_MAX: Duration = Duration::from_secs(5);
/// Failed attempts at a chunk after which its deadline doubles, and how often it does: a disk that is slow must get there.
const FAILURES_BEFORE_DOUBLING: u32 = 2;
const DOUBLINGS_MAX: u32 = 2;
/// Pause when too few members are usable, or one has too much to do.
const MEMBERS_PAUSE: Duration = Duration::from_millis(100);

impl Core {
    /// Takes the data out of a job's chunk, and starts writing it.
    pub(super) fn write_chunk(&mut self, job: JobId, index: usize, chunk: &mut PlannedChunk, flags: u32) {
        let write = self.writeback.chunks.begin(job, index, chunk.target.layout, flags);
        let (pieces, compression) = (std::mem::take(&mut chunk.pieces), chunk.target.compression);
        if self.settings.encrypts || compression != Compression::None {
            return self.out.packs.push(PackChunk { write, pieces, compression });
        }
        self.packed(write, Packed { encoding: None, pieces, length_bytes: chunk.length_bytes });
    }

    /// The write may have been given up meanwhile.
    pub(in crate::core) fn packed(&mut self, id: WriteId, packed: Packed) {
        if let Some(write) = self.writeback.chunks.get_mut(id) {
            write.packed = Some(packed);
            self.attempt(id);
        }
    }

    /// Starts an attempt at a chunk, or waits for what it lacks.
    pub(super) fn attempt(&mut self, id: WriteId) {
        let Some(write) = self.writeback.chunks.get(id) else { return };
        let Some(Packed { encoding, pieces, length_bytes }) = write.packed.clone() else { return };
        let doublings = write.failures_count.saturating_sub(FAILURES_BEFORE_DOUBLING).min(DOUBLINGS_MAX);
        let lane = self.writeback.jobs.lane_of(write.job);
        let is_probe = self.admission.lanes.is_stalled(lane);
        if is_probe && self.writeback.chunks.putting_jobs().any(|job| self.writeback.jobs.lane_of(job) == lane) {
            return self.pause_write(id);
        }
        let Some(chunk) = self.writeback.chunk_ids.next(self.now) else {
            self.writeback.chunks.without_id.insert(id);
            return self.reserve_chunks();
        };
        let choose = |layout| {
            choose_stripe(&self.cluster.members, layout, self.cluster.mode_of(layout), chunk, length_bytes, self.now)
        };
        let Some(mut stripe) = self.cluster.layouts_of(write.layout, write.flags).into_iter().find_map(choose) else {
            self.admission.lanes.set_stalled(lane, self.cluster.has_several_layouts());
            self.ask_groups();
            return self.pause_write(id);
        };
        let mut parity_shards = u32::from(stripe.geometry.parity_shards());
        if self.settings.sabotage == Sabotage::ParityNarrowed {
            parity_shards = stripe.widen(self.cluster.mode_of(stripe.group.layout), length_bytes);
        }
        let attempt = self.random.bits();
        let record = ChunkRecord {
            chunk: chunk.0,
            nonce: self.settings.nonce_key.nonce(chunk, attempt).0,
            group: stripe.group.group,
            epoch: stripe.group.epoch,
            length_bytes,
            data_shards: u32::from(stripe.geometry.data_shards()),
            parity_shards,
            slots: stripe.members.iter().map(|member| member.slot).collect::<Vec<u8>>().into(),
            shard_length_bytes: stripe.geometry.shard_length_bytes(),
            inline: None,
            excerpt: None,
            encoding,
        };
        let mut awaited = stripe.members.clone();
        if self.settings.sabotage == Sabotage::CommitsBeforeDurable {
            awaited.truncate(1);
        }
        self.writeback.chunks.put(id, record.clone(), awaited);
        self.out.puts.push(PutChunk {
            write: id,
            record,
            geometry: stripe.geometry,
            members: stripe.members,
            pieces,
            is_small: is_probe || (length_bytes as usize) < SMALL_JOB_BYTES,
            session: self.session_id(),
            timeout: (self.writeback.put_latency.estimate() * 8).clamp(SHARD_DEADLINE_MIN, SHARD_DEADLINE_MAX)
                * (1 << doublings),
        });
    }

    pub(in crate::core) fn resume_writes(&mut self) {
        while let Some((at, id)) = self.writeback.chunks.paused.first().copied().filter(|(at, _)| *at <= self.now) {
            self.writeback.chunks.paused.remove(&(at, id));
            self.attempt(id);
        }
    }

    /// The next attempt waits: for members, or for room.
    fn pause_write(&mut self, id: WriteId) {
        self.writeback.chunks.paused.insert((self.now + MEMBERS_PAUSE, id));
    }

    /// Continues a write whose attempt met a full disk. Unreachable disks are waited for, and do not count as full.
    fn go_on_without_full(&mut self, id: WriteId, job: JobId, layouts: &[u32]) {
        let members = &self.cluster.members;
        let is_ignored = self.settings.sabotage == Sabotage::RoomElsewhereIgnored;
        let has_room = |layout, full: &_| members.have_room(layout, self.cluster.least_members(layout), full, self.now);
        let have_room = |full: &_| !is_ignored && layouts.iter().any(|layout| has_room(*layout, full));
        match self.writeback.chunks.after_full(id, have_room) {
            AfterFull::Again => self.attempt(id),
            AfterFull::Later => self.pause_write(id),
            AfterFull::Lost => self.lose_job(job, &Error::NoSpace),
        }
    }

    /// Takes note of a member's answer at once: others know it before the slowest has answered. Returns whether a tick is needed.
    pub(in crate::core) fn put_answered(
        &mut self,
        id: WriteId,
        chunk: ChunkId,
        shard: u8,
        elapsed: Duration,
        answer: &Result<PutShardResponse, CallFailed>,
    ) -> bool {
        let jobs_max = self.cluster.depth.flush_jobs();
        let is_resized = self.writeback.jobs.large_jobs_max.replace(jobs_max) != Some(jobs_max);
        let Some(member) = self.writeback.chunks.awaited(id, chunk, shard) else { return true };
        let said = judge(answer);
        let is_news = is_resized || said != Put::Stored || self.cluster.members.has_complaint(member.disk);
        match said {
            Put::Stored => {
                self.writeback.put_latency.add(elapsed);
                self.cluster.members.works(member.disk);
            }
            Put::Full => self.cluster.members.full(member.disk, self.now),
            Put::Failed => {
                if answer.is_err() {
                    self.writeback.put_latency.add(elapsed);
                    self.cluster.members.suspect(member.node, self.now);
                }
                self.cluster.members.failed(member.disk, self.now);
            }
            Put::BelowFloor => self.writeback.chunk_ids.discard(),
            Put::Misplaced => self.ask_groups(),
            Put::Busy => {}
        }
        if said != Put::Stored {
            let detail = answer.as_ref().map_or_else(ToString::to_string, |response| response.detail.clone());
            let Member { disk, address, .. } = member;
            self.out.notes.push(Note::Again(format!("chunk {chunk}, disk {disk} at {address}: {said:?} {detail}")));
        }
        let Some(&ChunkWrite { job, index, layout, flags, .. }) = self.writeback.chunks.get(id) else { return true };
        match self.writeback.chunks.answered(id, shard, said) {
            None => return is_news,
            Some(Ended::Written(record)) => self.chunk_written(job, index, record),
            Some(Ended::Burnt(Put::Full)) => self.go_on_without_full(id, job, &self.cluster.layouts_of(layout, flags)),
            Some(Ended::Burnt(Put::Busy | Put::Misplaced)) => self.pause_write(id),
            Some(Ended::Burnt(Put::Stored | Put::Failed | Put::BelowFloor)) => {
                if self.settings.sabotage == Sabotage::BurntChunkUsedAgain {
                    self.writeback.chunk_ids.use_again(chunk);
                }
                self.attempt(id);
            }
        }
        true
    }
}
