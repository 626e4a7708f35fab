//! Brings chunks to their members.

use super::Core;
use super::effects::{Note, PackChunk, PutChunk, WriteId};
use super::packer::PlannedChunk;
use super::sabotage::Sabotage;
use super::writeback::{JobId, SMALL_JOB_BYTES};
use super::writes::{self, AfterFull, Ended, Put, Stripe};
use crate::{CallFailed, Error};
use holdfast_chunk::Packed;
use holdfast_common::ChunkId;
use holdfast_proto::data::PutShardResponse;
use holdfast_proto::meta::{BlockGroup, ChunkRecord};
use holdfast_proto::storage::Compression;
use std::time::Duration;

/// A shard's deadline is 8 times the 99th percentile (R16) within these. The floor is above R16's 50 ms, because one
/// machine that carries a whole cluster stalls longer than that in a sync without anybody being ill.
const SHARD_DEADLINE_MIN: Duration = Duration::from_millis(500);
pub(super) const SHARD_DEADLINE_MAX: Duration = Duration::from_secs(5);
/// Failed attempts at a chunk after which its deadline doubles, and how often it does: a disk that is slow must get there.
const FAILURES_BEFORE_DOUBLING: u32 = 2;
const DOUBLINGS_MAX: u32 = 2;
/// Pause when too few members are usable, or one has too much to do.
const MEMBERS_PAUSE: Duration = Duration::from_millis(100);

impl Core {
    /// Takes the data out of a job's chunk, and starts writing it.
    pub(super) fn write_chunk(&mut self, job: JobId, index: usize, chunk: &mut PlannedChunk, flags: u32) {
        let write = self.writes.begin(job, index, chunk.target.layout, flags);
        let (pieces, compression) = (std::mem::take(&mut chunk.pieces), chunk.target.compression);
        if self.settings.encrypts || compression != Compression::None {
            return self.out.packs.push(PackChunk { write, pieces, compression });
        }
        self.packed(write, Packed { encoding: None, pieces, length_bytes: chunk.length_bytes });
    }

    /// The write may have been given up meanwhile.
    pub(super) fn packed(&mut self, id: WriteId, packed: Packed) {
        if let Some(write) = self.writes.get_mut(id) {
            write.packed = Some(packed);
            self.attempt(id);
        }
    }

    fn find_stripe(&self, id: WriteId, chunk: ChunkId, length_bytes: u32) -> Option<Stripe> {
        let choose =
            |layout| writes::choose_stripe(&self.members, layout, self.mode_of(layout), chunk, length_bytes, self.now);
        self.layouts_of(id).into_iter().find_map(choose)
    }

    /// Starts an attempt at a chunk, or waits for what it lacks.
    pub(super) fn attempt(&mut self, id: WriteId) {
        let Some(write) = self.writes.get(id) else { return };
        let Some(Packed { encoding, pieces, length_bytes }) = write.packed.clone() else { return };
        let doublings = write.failures_count.saturating_sub(FAILURES_BEFORE_DOUBLING).min(DOUBLINGS_MAX);
        let lane = self.writeback.lane_of(write.job);
        let is_probe = self.lanes.is_stalled(lane);
        if is_probe && self.writes.putting_jobs().any(|job| self.writeback.lane_of(job) == lane) {
            return self.pause_write(id);
        }
        let Some(chunk) = self.session.next_chunk(self.now) else {
            self.writes.without_id.insert(id);
            return self.reserve_chunks();
        };
        let Some(mut stripe) = self.find_stripe(id, chunk, length_bytes) else {
            self.lanes.set_stalled(lane, self.has_lanes());
            self.ask_groups();
            return self.pause_write(id);
        };
        let mut parity_shards = u32::from(stripe.geometry.parity_shards());
        if self.settings.sabotage == Sabotage::ParityNarrowed {
            parity_shards = stripe.widen(self.mode_of(stripe.group.layout), length_bytes);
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
            encoding,
        };
        let mut awaited = stripe.members.clone();
        if self.settings.sabotage == Sabotage::CommitsBeforeDurable {
            awaited.truncate(1);
        }
        self.writes.put(id, record.clone(), awaited);
        self.out.puts.push(PutChunk {
            write: id,
            record,
            geometry: stripe.geometry,
            members: stripe.members,
            pieces,
            is_small: is_probe || (length_bytes as usize) < SMALL_JOB_BYTES,
            session: self.session_id(),
            timeout: (self.put_latency.estimate() * 8).clamp(SHARD_DEADLINE_MIN, SHARD_DEADLINE_MAX) * (1 << doublings),
        });
    }

    pub(super) fn resume_writes(&mut self) {
        while let Some((at, id)) = self.writes.paused.first().copied().filter(|(at, _)| *at <= self.now) {
            self.writes.paused.remove(&(at, id));
            self.attempt(id);
        }
    }

    /// The next attempt waits: for members, or for room.
    fn pause_write(&mut self, id: WriteId) {
        self.writes.paused.insert((self.now + MEMBERS_PAUSE, id));
    }

    /// The fewest disks that a chunk needs: 1 + m, unless its vacant slots amount to a zone outage.
    fn least_members(&self, layout: u32) -> usize {
        let least = |group: &BlockGroup| {
            let filled = (0..).zip(&group.slots).filter(|(_, at)| at.disk != 0).map(|(slot, _)| slot);
            self.mode_of(layout).least_slots(&Vec::from_iter(filled))
        };
        let groups = self.members.open_groups(layout).iter().filter_map(|id| self.members.group(*id));
        groups.map(|group| least(group)).min().unwrap_or(usize::MAX)
    }

    /// Goes on with a write whose attempt met a full disk. What is out of reach is waited for, not taken for full.
    fn go_on_without_full(&mut self, id: WriteId, job: JobId) {
        let layouts = Vec::from_iter(self.layouts_of(id).into_iter().map(|it| (it, self.least_members(it))));
        let (members, now) = (&self.members, self.now);
        let is_ignored = self.settings.sabotage == Sabotage::RoomElsewhereIgnored;
        let have_room = |full: &_| layouts.iter().any(|(layout, least)| members.have_room(*layout, *least, full, now));
        match self.writes.after_full(id, |full| !is_ignored && have_room(full)) {
            AfterFull::Again => self.attempt(id),
            AfterFull::Later => self.pause_write(id),
            AfterFull::Lost => self.lose_job(job, &Error::NoSpace),
        }
    }

    /// Takes note of a member's answer at once: others know it before the slowest has answered. Returns whether it stirs.
    pub(super) fn put_answered(
        &mut self,
        id: WriteId,
        chunk: ChunkId,
        shard: u8,
        elapsed: Duration,
        answer: &Result<PutShardResponse, CallFailed>,
    ) -> bool {
        let jobs_max = self.depth.flush_jobs();
        let is_resized = self.writeback.large_jobs_max.replace(jobs_max) != Some(jobs_max);
        let Some(member) = self.writes.awaited(id, chunk, shard) else { return true };
        let said = writes::judge(answer);
        let is_news = is_resized || said != Put::Stored || self.members.has_complaint(member.disk);
        match said {
            Put::Stored => {
                self.put_latency.add(elapsed);
                self.members.works(member.disk);
            }
            Put::Full => self.members.full(member.disk, self.now),
            Put::Failed => {
                if answer.is_err() {
                    self.put_latency.add(elapsed);
                }
                self.members.failed(member.disk, self.now);
            }
            Put::BelowFloor => self.session.leave_chunks(),
            Put::Misplaced => self.ask_groups(),
            Put::Busy => {}
        }
        if said != Put::Stored {
            let detail = answer.as_ref().map_or_else(ToString::to_string, |response| response.detail.clone());
            self.note(Note::Again(format!(
                "chunk {chunk}, disk {} at {}: {said:?} {detail}",
                member.disk, member.address
            )));
        }
        let Some(&writes::ChunkWrite { job, index, .. }) = self.writes.get(id) else { return true };
        match self.writes.answered(id, shard, said) {
            None => return is_news,
            Some(Ended::Written(record)) => self.chunk_written(job, index, record),
            Some(Ended::Burnt(Put::Full)) => self.go_on_without_full(id, job),
            Some(Ended::Burnt(Put::Busy | Put::Misplaced)) => self.pause_write(id),
            Some(Ended::Burnt(Put::Stored | Put::Failed | Put::BelowFloor)) => {
                if self.settings.sabotage == Sabotage::BurntChunkUsedAgain {
                    self.session.use_again(chunk);
                }
                self.attempt(id);
            }
        }
        true
    }
}
