//! Admission: a write is accepted only when there is memory, disk space and quota for it. ENOSPC and EDQUOT are decided here.
//!
//! Writes are admitted in the order of [`super::shares`], and only the first one asks for what it lacks. The throttle and stalled lanes make exceptions.

mod cover;
mod demand;
mod lanes;
mod memory;
pub(crate) mod pending;
mod quota;
mod quota_reservations;
mod space;
pub(crate) mod throttle;

use super::shares::Claim;
use crate::core::files::charges::charge;
use crate::core::files::inode::{Dropped, Inode};
use crate::core::reading::NEARBY_EXTENTS;
use crate::core::{Answer, Cluster, Core, Files, Moment, OpId, Operations, PendingWrite, Settings, State};
use crate::{Error, FileHandle, WriteAt};
use bytes::Bytes;
use cover::Cover;
use holdfast_common::limits::FILE_BYTES_MAX;
use holdfast_common::{FileOffset, InodeId};
use holdfast_proto::classes::Target;
use lanes::Lanes;
use memory::Memory;
use pending::{Share, Space, charged_from};
use quota_reservations::QuotaReservations;
use space::Reserving;
use std::collections::VecDeque;
use throttle::Throttle;

#[derive(Debug, Default)]
pub(crate) struct Admission {
    /// Writes that wait, in order.
    writers: VecDeque<OpId>,
    space: Reserving,
    /// The leader is being asked for the quota account of a file.
    is_finding_payer: bool,
    pub(super) memory: Memory,
    pub(super) throttle: Throttle,
    pub(super) lanes: Lanes,
    pub(super) cover: Cover,
    pub(crate) quotas: QuotaReservations,
}

impl Admission {
    pub(crate) fn new(settings: &Settings, now: Moment) -> Self {
        let throttle = Throttle::new(settings.dirty_first_bytes, settings.dirty_bytes);
        let quotas = QuotaReservations::new(settings.limited, now);
        Self { memory: Memory::new(settings.dirty_bytes), throttle, quotas, ..Self::default() }
    }

    /// Sets the budget for unflushed data. Returns whether it is time to flush.
    pub(crate) fn resize(&mut self, dirty_bytes: usize) -> bool {
        self.memory.resize(dirty_bytes);
        self.throttle.resize(dirty_bytes);
        self.memory.is_pressed()
    }

    pub(crate) fn unflushed_bytes(&self) -> usize {
        self.memory.used_bytes()
    }

    /// Whether no write waits, and no data is unflushed.
    pub(crate) fn is_idle(&self) -> bool {
        self.unflushed_bytes() == 0 && self.writers.is_empty()
    }

    pub(crate) fn dequeue(&mut self, op: OpId) {
        self.writers.retain(|waiting| *waiting != op);
    }

    /// When quota is returned, or the first write resumes or asks for space again.
    pub(crate) fn wake(&self, operations: &Operations, now: Moment) -> Option<Moment> {
        let first = self.writers.front();
        let resumes_at = first.and_then(|op| operations.write(*op)).map(|it| it.paused_until).filter(|at| *at > now);
        [self.quotas.wake(), resumes_at, first.and(self.cover.stale_at(now))].into_iter().flatten().min()
    }

    /// Whether a write waits only for a flush that can make progress.
    pub(crate) fn waits_for_flush(&self, write: &PendingWrite, files: &Files, cluster: &Cluster) -> bool {
        (write.is_throttled || !self.has_memory_for(write, files, cluster)) && !self.is_stalled(write, files, cluster)
    }

    /// Accounts for a write that was buffered, over `replaced_bytes` of dirty data.
    pub(super) fn charge(&mut self, lane: u32, bytes: usize, replaced_bytes: usize, now: Moment) {
        self.lanes.add(lane, bytes);
        self.lanes.remove(lane, replaced_bytes);
        self.memory.take(bytes);
        self.memory.give_back(replaced_bytes);
        self.space.rate.add(bytes as u64, now);
    }

    /// Accounts for data that was committed or given up.
    pub(super) fn release(&mut self, inode: Option<&Inode>, ended: Dropped) {
        self.memory.give_back(ended.bytes);
        self.lanes.remove(inode.map_or(0, |inode| inode.lane), ended.bytes);
        self.cover.flushed(ended.bytes);
        if let Some(inode) = inode.filter(|_| ended.charged_bytes > 0) {
            self.quotas.of(&inode.payer.charged).flush(ended.charged_bytes);
        }
    }

    /// Reservations end with their session.
    pub(crate) fn end_session(&mut self) {
        self.cover.forget();
        self.quotas.forget();
    }
}

impl Core {
    pub(in crate::core) fn begin_write(
        &mut self,
        op: OpId,
        handle: FileHandle,
        at: WriteAt,
        data: Bytes,
        mtime_ns: i64,
        kill_suid_sgid: bool,
    ) -> Result<(), Error> {
        let file = self.files.file(handle)?;
        if !file.mode.write {
            return Err(Error::BadHandle);
        }
        let at = match at {
            WriteAt::End { believed } if !file.mode.append => WriteAt::Offset(believed),
            at => at,
        };
        let length = data.len() as u64;
        if charged_from(at).0.checked_add(length).is_none_or(|end| end > FILE_BYTES_MAX) {
            return Err(Error::FileTooLarge);
        }
        if length == 0 {
            self.finish(op, Ok(Answer::Done));
            return Ok(());
        }
        // A mapped page was accepted when it was stored to, so a full table does not refuse it.
        if matches!(at, WriteAt::Mapped(_)) {
            self.check_write_back(handle)?;
        } else if self.writeback.chunk_ids.is_table_full(self.now) {
            return Err(Error::NoSpace);
        }

        let write = PendingWrite {
            handle,
            at,
            data,
            mtime_ns,
            kill_suid_sgid,
            payer: Bytes::new(),
            charge_bytes: charge(charged_from(at), length),
            target: Target::default(),
            space: Space::Fresh,
            freeing_until: self.now,
            share: Share::Fresh,
            is_throttled: true,
            begun: self.now,
            paused_until: self.now,
        };
        self.operations.set(op, State::Writing(Box::new(write)));
        let claim = |op| {
            let write = self.operations.write(op)?;
            Some(Claim::of(self.files.of_handle(write.handle)?, write.data.len()))
        };
        let writers = &mut self.admission.writers;
        let item = |at| claim(writers[at]).unwrap_or_default();
        let place = claim(op).map_or(writers.len(), |it| it.place(writers.len(), 0, item));
        writers.insert(place, op);
        Ok(())
    }

    /// Admits waiting writes until one lacks something.
    pub(in crate::core) fn admit_writers(&mut self) {
        while let Some(op) = self.next_writer() {
            let state = self.operations.write(op).is_some().then(|| self.operations.take_state(op));
            let Some(Some(State::Writing(mut write))) = state else {
                self.admission.writers.pop_front();
                continue;
            };
            let admitted = self.admit(op, &mut write);
            if admitted == Ok(false) {
                return self.operations.set(op, State::Writing(write));
            }
            self.admission.writers.pop_front();
            if let Err(error) = admitted {
                self.finish(op, Err(error));
                continue;
            }
            let layout = write.target.layout;
            self.admission.space.in_use.insert(layout);
            self.buffer_write(op, *write).unwrap_or_else(|error| self.finish(op, Err(error)));
            // Reservations are renewed early: with little left, each close waits for its own commit.
            if self.admission.cover.take_worn(self.now) {
                self.ask_space(self.admission.memory.used_bytes() as u64, vec![layout]);
            }
        }
    }

    /// Whether a write has all that it needs. If not, the first thing that it lacks is requested.
    fn admit(&mut self, op: OpId, write: &mut PendingWrite) -> Result<bool, Error> {
        if self.now < write.paused_until {
            return Ok(false);
        }
        if !self.admission.has_memory_for(write, &self.files, &self.cluster) {
            self.writeback.freeze_for_memory(&mut self.files);
            return Ok(false);
        }
        self.files.refuse_write(write.handle, write.at).map_or(Ok(()), Err)?;
        if let Some(inode) = self.files.end_unknown(write.handle, write.at) {
            self.ask_map(inode, FileOffset(0), NEARBY_EXTENTS);
            return Ok(false);
        }
        self.rules.check_mode(write.handle, write.at, &mut self.files)?;
        let flags = self.files.of_handle(write.handle).map(Inode::flags);
        if flags.is_some_and(|flags| self.cluster.awaits_class(flags)) {
            self.ask_groups();
            return Ok(false);
        }
        let target = self.cluster.target_of(flags)?;
        if target != write.target {
            (write.target, write.space) = (target, Space::Fresh);
        }
        Ok(self.find_space(op, write)? && self.find_quota(op, write)?)
    }

    /// Ends the first waiting write if it needs the end of this file, which the table refuses to tell. It would block all others.
    pub(in crate::core) fn fail_append(&mut self, id: InodeId, error: Error) {
        if let Some(&op) = self.admission.writers.front()
            && self.operations.write(op).and_then(|it| self.files.end_unknown(it.handle, it.at)) == Some(id)
        {
            self.fail(op, error);
        }
    }
}

#[cfg(test)]
mod tests;
