//! Operations of callers, from beginning to outcome.

use super::effects::{Answer, Call, OpId, RequestId, Response};
use super::inode::{Freeze, Waiter};
use super::journal::Follower;
use super::naming::Name;
use super::pending::PendingWrite;
use super::readahead::Advice;
use super::sabotage::Sabotage;
use super::session::Phase;
use super::time::Moment;
use super::{Asker, Core};
use crate::{Error, FileHandle, OpenMode, Whence};
use holdfast_common::limits::{FLUSH_DEADLINE_MS, REQUEST_DEADLINE_MS};
use holdfast_common::{FileOffset, InodeId};
use holdfast_proto::meta::{CloseSession, Kind, ReadResponse, mutation, read_request};
use std::time::Duration;

/// The same for all, so that the oldest operation has the first deadline. Flushes and writes go on behind it while data becomes durable:
/// they are the oldest then.
const DEADLINE: Duration = Duration::from_millis(REQUEST_DEADLINE_MS as u64);
const FLUSH_DEADLINE: Duration = Duration::from_millis(FLUSH_DEADLINE_MS as u64);

#[derive(Debug)]
pub(super) struct Operation {
    begun: Moment,
    deadline: Moment,
    /// The end of the journal when it began.
    pub(super) position: u64,
    pub(super) state: State,
}

impl Operation {
    fn is_extended(&self) -> bool {
        self.deadline > self.begun + DEADLINE
    }
}

/// Event that an operation waits for.
#[derive(Debug)]
pub(super) enum State {
    /// The first session and the first groups.
    Starting,
    /// The answer to a request, or of the cache; with the name if that is looked up.
    Asked(Option<RequestId>, Option<Name>),
    /// The answer to a request that opens something, which is closed again if nobody waits for it.
    Opening(OpenMode, Option<Name>),
    /// To be admitted.
    Writing(Box<PendingWrite>),
    /// Generations of so many inodes.
    Flushing {
        left: usize,
        then: Then,
    },
    /// Other mounts, to drop their pages.
    Settling(InodeId, Then),
    /// Deferred changes, to become durable.
    Draining(Then),
    /// Its turn among the requests about locks, and the answer.
    Locking,
    /// Its turn to change an inode, or the answer.
    Changing(InodeId, Option<Box<mutation::Op>>),
    /// A part of a map.
    Planning {
        handle: FileHandle,
        offset: FileOffset,
        length_bytes: u64,
        advice: Advice,
        /// The size of its next request for the map.
        extents_count: u32,
    },
    Seeking(Seek),
}

/// An lseek(2) from `offset` that has searched up to `at`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Seek {
    pub(super) handle: FileHandle,
    pub(super) offset: FileOffset,
    pub(super) whence: Whence,
    pub(super) at: FileOffset,
}

/// Next step after a flush.
#[derive(Debug)]
pub(super) enum Then {
    Nothing,
    /// Tells of a lost write; `closing` leaves it to be told again.
    Report {
        handle: FileHandle,
        closing: bool,
    },
    Secured(InodeId),
    /// Makes deferred changes durable too.
    Drain,
    /// Reports lost changes, in particular those of this inode, or else gives this answer.
    Drained(Option<InodeId>, Answer),
    /// Reports both lost writes and lost changes.
    Synced(FileHandle),
    Change(InodeId, Box<mutation::Op>),
    /// Ends a write that had to be committed; so many writes of the inode had been lost before it.
    Written {
        inode: InodeId,
        losses_count: u64,
        sync: bool,
    },
    /// Asks for the map, and goes on in this state.
    Plan(InodeId, Box<State>),
    Answer(Result<Answer, Error>),
    Seek(Seek),
}

impl Core {
    pub(super) fn begin(&mut self, op: OpId, call: Call) {
        let (begun, deadline) = (self.now, self.now + DEADLINE);
        self.operations
            .insert(op, Box::new(Operation { begun, deadline, position: self.journal.end(), state: State::Starting }));
        self.dispatch(op, call).unwrap_or_else(|error| self.finish(op, Err(error)));
    }

    fn dispatch(&mut self, op: OpId, call: Call) -> Result<(), Error> {
        if self.session.phase == Phase::Closed {
            return Err(Error::SessionLost);
        }
        self.denial_of(&call).map_or(Ok(()), Err)?;
        match call {
            Call::Start => self.start(),
            Call::Ask(question) => self.begin_question(op, question),
            Call::Mutate(change) => self.begin_mutation(op, change),
            Call::Barrier { inode, op: change } => {
                self.foresee(&change);
                self.begin_barrier(op, inode, Box::new(change));
            }
            Call::Create { request, mode } => self.begin_create(op, request, mode),
            Call::Open { inode, mode } => self.begin_open(op, inode, mode),
            Call::Write { handle, at, data, mtime_ns, kill_suid_sgid } => {
                self.begin_write(op, handle, at, data, mtime_ns, kill_suid_sgid)?
            }
            Call::Flush { handle, closing } => {
                let inode = self.files.file(handle)?.inode;
                self.journal.hurry(if closing { 0 } else { self.journal.end() });
                if !closing && self.deferring.is_on {
                    self.deferring.commit_points.note_sync(inode);
                }
                let flush = if closing { Self::flush_for_close } else { Self::flush };
                flush(self, op, inode, Then::Report { handle, closing });
                // Not left to the tick: an inline commit is then sent by the caller's own thread.
                self.start_jobs();
                self.commit_ready();
            }
            Call::Commit(inode) => self.flush(op, inode, Then::Nothing),
            Call::Secure(inode) => self.flush(op, inode, Then::Secured(inode)),
            Call::Lock(request) => self.begin_lock(op, request)?,
            Call::Release { handle } => self.begin_release(op, handle)?,
            Call::Plan { handle, offset, length_bytes, reading } => {
                self.begin_plan(op, handle, offset, length_bytes, reading)?
            }
            Call::Seek { handle, offset, whence } => {
                let inode = self.files.file(handle)?.inode;
                self.flush(op, inode, Then::Seek(Seek { handle, offset, whence, at: offset }));
            }
            Call::SyncDirectory(inode) => self.drain(op, Then::Drained(Some(inode), Answer::Done)),
            Call::Sync => self.sync(op, Then::Drain),
            Call::Handover(step) => self.begin_handover(op, step),
            Call::Close => {
                self.session.close_for_good();
                self.begin_mutation(op, mutation::Op::CloseSession(CloseSession {}));
            }
        }
        Ok(())
    }

    /// A mount without access can still close files, and be unmounted.
    fn denial_of(&self, call: &Call) -> Option<Error> {
        self.denied.as_ref().filter(|_| !matches!(call, Call::Release { .. } | Call::Sync | Call::Close)).cloned()
    }

    pub(super) fn set(&mut self, op: OpId, state: State) {
        if let Some(operation) = self.operations.get_mut(&op) {
            operation.state = state;
        }
    }

    /// Ends an operation, if it has not ended.
    pub(super) fn finish(&mut self, op: OpId, outcome: Result<Answer, Error>) {
        if self.operations.remove(&op).is_some() {
            self.out.outcomes.push((op, outcome));
        }
    }

    /// Nobody waits for it: what it holds comes back now. What was sent goes on (R8).
    pub(super) fn abandon(&mut self, op: OpId) {
        let Some(operation) = self.operations.remove(&op) else { return };
        match operation.state {
            State::Asked(request, _) => self.forget_request(request),
            State::Changing(inode, Some(_)) => {
                self.files.changes(inode).waiting.retain(|waiting| *waiting != op);
            }
            State::Draining(_) => self.journal.forget(Follower::Op(op)),
            State::Writing(_) => self.writers.retain(|waiting| *waiting != op),
            // The kernel takes the change for failed, and keeps its pages.
            State::Settling(inode, _) => self.drop_pages(inode),
            State::Starting
            | State::Opening(..)
            | State::Flushing { .. }
            | State::Locking
            | State::Changing(_, None)
            | State::Planning { .. }
            | State::Seeking(_) => {}
        }
    }

    /// Takes back what an outcome gave away, because nobody waits for it: the handle is closed, the lost write is told
    /// to somebody else.
    pub(super) fn undelivered(&mut self, outcome: Result<Answer, Error>) {
        match outcome {
            Ok(Answer::Opened(_, handle)) => {
                if let Ok(inode) = self.release_handle(handle) {
                    self.progressed(inode);
                }
            }
            Ok(Answer::Told(handle, error)) => self.files.tell_again(handle, error),
            Err(Error::SessionLost) => self.lost_changes.report_again(),
            Ok(_) | Err(_) => {}
        }
    }

    /// The operation with the first deadline. Those that were extended are the oldest; of the others the first one has it.
    fn first_due(&self) -> Option<(&OpId, &Operation)> {
        let extended_count = self.operations.iter().take_while(|(_, operation)| operation.is_extended()).count();
        let candidates = self.operations.iter().take(extended_count + 1).map(|(op, operation)| (op, &**operation));
        candidates.min_by_key(|(_, operation)| operation.deadline)
    }

    pub(super) fn next_deadline(&self) -> Option<Moment> {
        self.first_due().map(|(_, operation)| operation.deadline)
    }

    /// Time until which an overdue flush or write goes on, because data has become durable since.
    fn extension(&self, operation: &Operation) -> Option<Moment> {
        let until = (self.flushed_at + DEADLINE).min(operation.begun + FLUSH_DEADLINE);
        let waits_for_data = match &operation.state {
            State::Writing(write) => (write.is_throttled || !self.has_memory_for(write)) && !self.is_stalled(write),
            state => matches!(state, State::Flushing { .. }),
        };
        (waits_for_data && until > self.now).then_some(until)
    }

    pub(super) fn end_overdue(&mut self) {
        while self.is_stranded()
            && let Some((&op, _)) = self.first_due()
        {
            self.abandon(op);
            self.out.outcomes.push((op, Err(Error::TimedOut("the cluster has shut down".to_owned()))));
        }
        while let Some((op, operation)) = self.first_due().filter(|(_, first)| first.deadline <= self.now) {
            let op = *op;
            if let Some(until) = self.extension(operation) {
                if let Some(operation) = self.operations.get_mut(&op) {
                    operation.deadline = until;
                }
                continue;
            }
            let why = match &operation.state {
                State::Writing(write) => write.wanting(),
                State::Flushing { .. } => "written data has not been flushed yet; it remains buffered",
                State::Settling(..) => "another mount did not invalidate its cached pages",
                _ => "the metadata leader did not respond",
            };
            self.abandon(op);
            self.out.outcomes.push((op, Err(Error::TimedOut(why.to_owned()))));
        }
    }

    /// The answer to a request is the outcome, with attributes as this mount must show them.
    pub(super) fn op_answered(&mut self, op: OpId, answer: Result<Response, Error>) {
        let outcome = self.outcome_of(op, answer);
        self.finish(op, outcome);
    }

    pub(super) fn outcome_of(&mut self, op: OpId, answer: Result<Response, Error>) -> Result<Answer, Error> {
        answer.map(|response| match response {
            Response::Read(mut response) => {
                self.show_deferred(&mut response);
                self.files.see_read(&mut response);
                self.see_name(op, &response);
                Answer::Read(response)
            }
            Response::Mutate(mut response) => {
                self.files.see_mutated(&mut response);
                Answer::Mutated(response)
            }
        })
    }

    fn begin_question(&mut self, op: OpId, question: read_request::Op) {
        let name = match &question {
            read_request::Op::Lookup(lookup) => Some((lookup.parent, lookup.name.clone())),
            _ => None,
        };
        let name = name.map(|(parent, name)| Name { parent: InodeId(parent), name });
        let cached = self.cached(&question);
        let id = cached.is_none().then(|| self.ask(question, Asker::Op(op)));
        self.set(op, State::Asked(id, name));
        if let Some(answer) = cached {
            self.op_answered(op, answer.map(|response| Response::Read(Box::new(response))));
        }
    }

    /// Remembers the name that a lookup found a file by.
    fn see_name(&mut self, op: OpId, response: &ReadResponse) {
        let Some(attributes) = response.attr.as_ref().filter(|attributes| attributes.kind() == Kind::File) else {
            return;
        };
        let state = self.operations.get_mut(&op).map(|operation| &mut operation.state);
        if let Some(State::Asked(_, Some(name))) = state {
            let name = Name { parent: name.parent, name: std::mem::take(&mut name.name) };
            self.looked_up.add(InodeId(attributes.inode), name);
        }
    }

    /// Tells open inodes what the answer to a change will not.
    fn foresee(&mut self, change: &mutation::Op) {
        match change {
            mutation::Op::SetAttr(set) if set.size_bytes.is_some() => {
                self.files.inode(InodeId(set.inode)).into_iter().for_each(|inode| inode.was_truncated = true)
            }
            mutation::Op::NoteAccesses(noted) => {
                for access in &noted.accesses {
                    self.files
                        .inode(InodeId(access.inode))
                        .into_iter()
                        .for_each(|inode| inode.accessed(access.atime_ns));
                }
            }
            _ => {}
        }
    }

    fn begin_mutation(&mut self, op: OpId, change: mutation::Op) {
        self.foresee(&change);
        self.set(op, State::Asked(None, None));
        self.submit(op, change, Asker::Op(op));
    }

    /// Waits until everything written to the inode before has ended.
    pub(super) fn flush(&mut self, op: OpId, inode: InodeId, then: Then) {
        self.freeze(inode, Freeze::All);
        self.writeback.expedite(inode);
        if let (Then::Report { closing: false, .. }, Some(state)) = (&then, self.files.inode(inode)) {
            state.rhythm.was_fsynced = true;
        }
        let left = self.wait_for(op, inode);
        self.set(op, State::Flushing { left, then });
        if left == 0 {
            self.after_flush(op);
        }
    }

    pub(super) fn flush_for_close(&mut self, op: OpId, inode: InodeId, then: Then) {
        if self.outlasts_close(inode) { self.go_on(op, then) } else { self.flush(op, inode, then) }
    }

    /// Has the operation told when the inode's generations have ended; 0 if they have, else 1.
    fn wait_for(&mut self, op: OpId, inode: InodeId) -> usize {
        let Some(state) = self.files.inode(inode) else { return 0 };
        let through = state.frozen_through();
        let waits = !state.has_ended(through);
        state.rhythm.note_sync(waits);
        if waits {
            state.wait(through, Waiter::Op(op));
        }
        waits.into()
    }

    pub(super) fn sync(&mut self, op: OpId, then: Then) {
        self.journal.hurry(self.journal.end());
        self.freeze_everything();
        let left = self.unflushed().into_iter().map(|inode| self.wait_for(op, inode)).sum();
        self.set(op, State::Flushing { left, then });
        if left == 0 {
            self.after_flush(op);
        }
    }

    /// The generations of one inode have ended.
    pub(super) fn flushed(&mut self, op: OpId) {
        if let Some(State::Flushing { left, .. }) = self.operations.get_mut(&op).map(|operation| &mut operation.state) {
            *left -= 1;
            if *left == 0 {
                self.after_flush(op);
            }
        }
    }

    pub(super) fn take_state(&mut self, op: OpId) -> Option<State> {
        Some(std::mem::replace(&mut self.operations.get_mut(&op)?.state, State::Starting))
    }

    fn after_flush(&mut self, op: OpId) {
        let Some(State::Flushing { then, .. }) = self.take_state(op) else { return };
        match then {
            Then::Written { inode, .. } => self.settle(op, inode, then),
            Then::Report { handle, .. } => {
                let inode = self.files.file(handle).map_or(InodeId(0), |file| file.inode);
                self.settle(op, inode, then);
            }
            then => self.go_on(op, then),
        }
    }

    pub(super) fn go_on(&mut self, op: OpId, then: Then) {
        match then {
            Then::Answer(outcome) => self.finish(op, outcome),
            Then::Written { inode, losses_count, sync } => {
                let hit = self.files.get(inode).filter(|state| state.losses_count > losses_count);
                let error = hit.map(|state| {
                    state.loss.as_ref().map_or(Error::WriteLost("see the log".into()), |loss| loss.error.clone())
                });
                match error {
                    None if sync => self.drain(op, Then::Drained(Some(inode), Answer::WrittenThrough)),
                    error => self.finish(op, error.map_or(Ok(Answer::WrittenThrough), Err)),
                }
            }
            Then::Plan(inode, state) => self.plan_anew(op, inode, *state),
            Then::Secured(inode) => {
                let unheard = self.files.hear(inode);
                self.finish(op, unheard.map_or(Ok(Answer::Done), Err));
            }
            Then::Nothing => self.finish(op, Ok(Answer::Done)),
            Then::Report { handle, closing: true } => {
                let outcome = self.report(handle, true);
                self.finish(op, outcome);
            }
            Then::Report { handle, closing: false } => self.drain(op, Then::Synced(handle)),
            Then::Synced(handle) => {
                let changes = self.lost_changes.report(op, self.files.of_handle(handle).map(|inode| inode.id));
                let outcome = match self.report(handle, false) {
                    // The file itself may be lost.
                    Ok(Answer::Done) if matches!(self.files.opened(handle), Err(Error::SessionLost)) => {
                        Err(Error::SessionLost)
                    }
                    Ok(Answer::Done) => changes.map(|()| Answer::Done),
                    lost => lost,
                };
                self.finish(op, outcome);
            }
            Then::Drain => self.drain(op, Then::Drained(None, Answer::Done)),
            Then::Drained(inode, answer) => {
                let outcome = self.lost_changes.report(op, inode).map(|()| answer);
                self.finish(op, outcome);
            }
            Then::Change(inode, change) => self.begin_change(op, inode, change),
            Then::Seek(seek) => self.seek_from(op, seek),
        }
    }

    /// The lost write that a handle has to tell of. A handle that was closed meanwhile tells nothing.
    fn report(&mut self, handle: FileHandle, closing: bool) -> Result<Answer, Error> {
        if self.settings.sabotage == Sabotage::LossUntold {
            return Ok(Answer::Done);
        }
        if closing {
            return self.files.told_by_close(handle).map_or(Ok(Answer::Done), Err);
        }
        Ok(self.files.tell(handle).map_or(Answer::Done, |error| Answer::Told(handle, error)))
    }
}
