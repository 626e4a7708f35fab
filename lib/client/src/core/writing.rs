//! Takes data in, once there is memory, space and quota for it.

use super::Core;
use super::admission::{charge, is_counted};
use super::buffering::Buffering;
use super::effects::{Answer, OpId};
use super::inode::Freeze;
use super::operations::{State, Then};
use super::pending::{PendingWrite, Share, Space, charged_from};
use super::records::Key;
use super::time::Moment;
use crate::{Error, FileHandle, WriteAt};
use bytes::Bytes;
use holdfast_common::limits::{COMMIT_EXTENTS_MAX, FILE_BYTES_MAX};
use holdfast_common::{FileOffset, InodeId};
use holdfast_proto::classes::Target;

/// Dirty pieces of one file from which on it is flushed although they do not fill a chunk.
const DIRTY_PIECES_MAX: usize = COMMIT_EXTENTS_MAX / 2;

/// Next step of a waiting write.
pub(super) enum Step {
    Admitted,
    Waits,
    Fails(Error),
}

impl Core {
    pub(super) fn begin_write(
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
        // A mapped page was accepted when it was stored to.
        if self.now < self.session.full_until && !matches!(at, WriteAt::Mapped(_)) {
            return Err(Error::NoSpace);
        }
        let charge_bytes = charge(charged_from(at), length);
        let (space, share) = (Space::Fresh, Share::Fresh);
        let write = PendingWrite {
            handle,
            at,
            data,
            mtime_ns,
            kill_suid_sgid,
            payer: Bytes::new(),
            charge_bytes,
            target: Target::default(),
            space,
            freeing_until: self.now,
            share,
            is_throttled: true,
            begun: self.now,
            paused_until: self.now,
        };
        self.set(op, State::Writing(Box::new(write)));
        self.writers.push_back(op);
        Ok(())
    }

    /// Fails if a write at this offset would fail for a lost one.
    pub(crate) fn check_loss(&self, handle: FileHandle, offset: u64) -> Result<(), Error> {
        self.files.loss_before(handle, WriteAt::Offset(offset)).map_or(Ok(()), Err)
    }

    /// Admits waiting writes in their order, except that some pass the throttle first.
    pub(super) fn admit_writers(&mut self) {
        while let Some(op) = self.next_writer() {
            let Some(mut write) = self.take_write(op) else {
                self.writers.pop_front();
                continue;
            };
            match self.admit(op, &mut write) {
                Step::Waits => return self.set(op, State::Writing(write)),
                Step::Admitted => {
                    self.writers.pop_front();
                    let layout = write.target.layout;
                    self.reserving.in_use.insert(layout);
                    self.take_in(op, *write);
                    // Not only when they are used up: with little left, each close waits for its own commit.
                    if self.cover.take_worn(self.now) {
                        self.ask_space(self.memory.used_bytes() as u64, [layout].into());
                    }
                }
                Step::Fails(error) => {
                    self.writers.pop_front();
                    self.finish(op, Err(error));
                }
            }
        }
    }

    /// When the pause of the first waiting write ends.
    pub(super) fn writer_resumes_at(&self) -> Option<Moment> {
        Some(self.waiting_write(*self.writers.front()?)?.paused_until).filter(|at| *at > self.now)
    }

    fn take_write(&mut self, op: OpId) -> Option<Box<PendingWrite>> {
        let state = &mut self.operations.get_mut(&op)?.state;
        match std::mem::replace(state, State::Starting) {
            State::Writing(write) => Some(write),
            other => {
                *state = other;
                None
            }
        }
    }

    /// Whether the write has all it needs; asks for the first thing it has not.
    fn admit(&mut self, op: OpId, write: &mut PendingWrite) -> Step {
        if self.now < write.paused_until {
            return Step::Waits;
        }
        if !self.has_memory_for(write) {
            self.freeze_for_memory();
            return Step::Waits;
        }
        if let Some(error) = self.files.refuse_write(write.handle, write.at) {
            return Step::Fails(error);
        }
        if let Some(inode) = self.end_unknown(write.handle, write.at) {
            self.ask_map(inode, FileOffset(0), super::reading::NEARBY_EXTENTS);
            return Step::Waits;
        }
        if let Err(error) = self.check_mode(write) {
            return Step::Fails(error);
        }
        match self.target_of(write.handle) {
            Ok(target) if target == write.target => {}
            Ok(target) => (write.target, write.space) = (target, Space::Fresh),
            Err(error) => return Step::Fails(error),
        }
        match self.find_space(op, write) {
            Step::Admitted => self.find_quota(op, write),
            other => other,
        }
    }

    /// Ends an operation that waits for something it will not get.
    pub(super) fn fail(&mut self, op: OpId, error: Error) {
        self.writers.retain(|waiting| *waiting != op);
        self.finish(op, Err(error));
    }

    /// Ends the first waiting write if it needs the end of this file, which the table refuses to tell. It would block all others.
    pub(super) fn fail_append(&mut self, id: InodeId, error: Error) {
        if let Some(&op) = self.writers.front()
            && let Some((handle, at)) = self.pending(op).map(|write| (write.handle, write.at))
            && self.end_unknown(handle, at) == Some(id)
        {
            self.fail(op, error);
        }
    }

    /// Takes the data of an admitted write in, in the same step: nobody can take what it was promised.
    fn take_in(&mut self, op: OpId, write: PendingWrite) {
        // Only the volume's quota refuses commits. A mapped page was accepted when it was stored to.
        let is_tentative =
            self.quotas.volume().is_limited() && write.is_undercharged() && !matches!(write.at, WriteAt::Mapped(_));
        let PendingWrite { handle, at, data, mtime_ns, kill_suid_sgid, payer, charge_bytes, target, .. } = write;
        let charge_bytes = if self.quotas.of(&payer).is_limited() { charge_bytes } else { 0 };
        let (length, now) = (data.len(), self.now);
        let (file, inode) = match self.files.opened(handle) {
            Ok(opened) => opened,
            Err(error) => return self.finish(op, Err(error)),
        };
        let (id, sync, losses_count) = (inode.id, file.mode.sync, inode.losses_count);
        let inode = self.files.get(id).expect("a handle keeps its inode");
        let buffering = if is_tentative { Buffering::Through } else { self.buffering(inode, at, length) };
        let (is_in_range, is_through) = (buffering == Buffering::Range, buffering == Buffering::Through);
        let is_held = is_in_range || buffering == Buffering::Exclusive;
        let mtime_ns = self.deferring.write_time_ns(mtime_ns, self.now);
        // It becomes the time of change too, which must rise.
        let mtime_ns = if is_held { mtime_ns.max(inode.attributes().ctime_ns.saturating_add(1)) } else { mtime_ns };
        let appends = is_through && self.watching.is_on && matches!(at, WriteAt::End { .. });
        if appends || is_tentative || inode.is_dirty_in_range != is_in_range || inode.dirty_target != target {
            self.freeze(id, Freeze::All);
        }
        self.note_use(id);
        let inode = self.files.inode(id).expect("a handle keeps its inode");
        (inode.is_dirty_in_range, inode.dirty_target) = (is_in_range, target);
        inode.lane = inode.kept_lane().unwrap_or(target.layout);
        let (offset, generation) = (inode.offset_of(at), inode.frozen_through());
        let written = match inode.write(offset, data, mtime_ns, kill_suid_sgid, charge_bytes, now) {
            Ok(written) => written,
            Err(error) => return self.finish(op, Err(error)),
        };
        inode.rhythm.note_write();
        // Nobody waits for a mapped page. With a commit for each, they would queue faster than they end, and delay all other calls.
        let is_batched = is_through && matches!(at, WriteAt::Mapped(_)) && inode.is_flushing();
        inode.is_dirty_due |= is_batched;
        let batch_bytes = self.throttle.batch_bytes(inode.is_flushing());
        self.lanes.add(inode.lane, length);
        self.lanes.remove(inode.lane, written.replaced_bytes);
        self.memory.take(length);
        self.reserving.rate.add(length as u64, now);
        self.memory.give_back(written.replaced_bytes);
        self.quotas.of(&payer).charge(charge_bytes, now);
        if written.first {
            self.dirty.insert((now, id));
            self.files.touched.push(Key::Inode(id));
        }
        if is_through && !is_batched {
            self.freeze(id, Freeze::All);
            for frozen in self.files.inode(id).into_iter().flat_map(|inode| inode.frozen_from(generation)) {
                (frozen.appends, frozen.tentative) = (appends, is_tentative.then_some(op));
            }
        } else if is_counted(offset, length as u64, charge_bytes) {
            // Which of its pages it was charged for is not known: what is written later goes into other generations.
            self.freeze(id, Freeze::All);
        } else if self.precedes_sync(id, length)
            || self.depth.settings.flush_from_bytes.is_some_and(|it| written.dirty_bytes >= it)
        {
            self.freeze(id, Freeze::All);
        } else if written.dirty_bytes >= batch_bytes || written.pieces_count >= DIRTY_PIECES_MAX {
            self.freeze(id, Freeze::FullChunks);
        }
        if self.memory.is_pressed() {
            self.freeze_for_memory();
        }
        if matches!(at, WriteAt::Mapped(_)) {
            self.check_mapped_write(id, generation);
            self.finish(op, Ok(Answer::Done));
        } else if is_through || (is_in_range && self.take_lost_pages(id)) {
            self.flush(op, id, Then::Written { inode: id, losses_count, sync });
        } else if sync {
            self.flush(op, id, Then::Report { handle, closing: false });
        } else {
            self.finish(op, Ok(Answer::Done));
        }
    }
}
