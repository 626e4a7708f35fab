//! The calls in progress: what each waits for, and its deadline.
//!
//! An operation ends with one outcome among the effects, at its deadline at the latest. Abandoning it releases what it holds.

mod calls;

use super::asyncdirs::journal::Follower;
use super::{Answer, Core, Moment, OpId, State};
use crate::Error;
use holdfast_common::limits::{FLUSH_DEADLINE_MS, REQUEST_DEADLINE_MS};
use std::collections::BTreeMap;
use std::time::Duration;

/// Flushes and writes that make progress may take this many timeouts.
const FLUSH_TIMEOUTS: u32 = FLUSH_DEADLINE_MS / REQUEST_DEADLINE_MS;

#[derive(Debug)]
struct Operation {
    begun: Moment,
    /// The timeout is the same for all calls, so that the oldest has the first deadline, unless it was extended.
    deadline: Moment,
    is_extended: bool,
    is_read: bool,
    position: u64,
    uid: Option<u32>,
    state: State,
}

#[derive(Debug, Default)]
pub(crate) struct Operations(BTreeMap<OpId, Box<Operation>>);

impl Operations {
    pub(super) fn contains(&self, op: OpId) -> bool {
        self.0.contains_key(&op)
    }

    pub(super) fn newest(&self) -> OpId {
        self.0.last_key_value().map_or(OpId(0), |(op, _)| *op)
    }

    /// The end of the journal when the operation began.
    pub(super) fn position(&self, op: OpId) -> Option<u64> {
        Some(self.0.get(&op)?.position)
    }

    /// Its caller, if the volume records that.
    pub(super) fn uid(&self, op: OpId) -> Option<u32> {
        self.0.get(&op)?.uid
    }

    pub(super) fn state(&self, op: OpId) -> Option<&State> {
        Some(&self.0.get(&op)?.state)
    }

    pub(super) fn states(&self) -> impl Iterator<Item = &State> {
        self.0.values().map(|operation| &operation.state)
    }

    pub(super) fn state_mut(&mut self, op: OpId) -> Option<&mut State> {
        Some(&mut self.0.get_mut(&op)?.state)
    }

    pub(super) fn set(&mut self, op: OpId, state: State) {
        if let Some(current) = self.state_mut(op) {
            *current = state;
        }
    }

    pub(super) fn take_state(&mut self, op: OpId) -> Option<State> {
        Some(std::mem::replace(self.state_mut(op)?, State::Starting))
    }

    /// The operation with the earliest deadline: one that was extended, which are the oldest, or the first of the others.
    fn first_due(&self) -> Option<(OpId, &Operation)> {
        let extended_count = self.0.iter().take_while(|(_, it)| it.is_extended).count();
        self.0.iter().take(extended_count + 1).map(|(op, it)| (*op, &**it)).min_by_key(|(_, it)| it.deadline)
    }

    fn ids_where(&self, is_meant: impl Fn(&Operation) -> bool) -> Vec<OpId> {
        self.0.iter().filter(|(_, operation)| is_meant(operation)).map(|(op, _)| *op).collect()
    }

    pub(super) fn next_deadline(&self) -> Option<Moment> {
        self.first_due().map(|(_, operation)| operation.deadline)
    }
}

impl Core {
    /// Ends an operation, if it has not ended.
    pub(super) fn finish(&mut self, op: OpId, outcome: Result<Answer, Error>) {
        if self.operations.0.remove(&op).is_some() {
            self.out.outcomes.push((op, outcome));
        }
    }

    /// Releases what an operation holds, because its caller is gone. A mutation that was sent continues (R8).
    pub(super) fn abandon(&mut self, op: OpId) {
        let Some(operation) = self.operations.0.remove(&op) else { return };
        match operation.state {
            State::Asked(request, _) => self.forget_request(request),
            State::Changing(inode, Some(_)) => self.files.cancel_change(inode, op),
            State::Draining(_) => self.asyncdirs.journal.forget(Follower::Op(op)),
            State::Writing(_) => self.admission.dequeue(op),
            // The kernel assumes that the change failed, and keeps its pages.
            State::Settling(inode, _) => self.cache.drop_pages(inode, &mut self.out),
            State::Locking => self.locks.abandon(op),
            State::Starting
            | State::Opening(..)
            | State::Flushing { .. }
            | State::Changing(_, None)
            | State::Planning { .. }
            | State::Seeking(_) => {}
        }
    }

    /// Undoes an outcome that reached no caller: closes the handle, or keeps the loss for the next report.
    pub(super) fn undelivered(&mut self, outcome: Result<Answer, Error>) {
        match outcome {
            Ok(Answer::Opened(_, handle)) => {
                if let Ok(inode) = self.release_handle(handle) {
                    self.progressed(inode);
                }
            }
            Ok(Answer::Told(handle, error)) => self.files.tell_again(handle, error),
            Err(Error::SessionLost) => self.asyncdirs.lost.report_again(),
            Ok(_) | Err(_) => {}
        }
    }

    /// Longest time that any call takes, even while data is being flushed.
    pub(crate) fn longest_call(&self) -> Duration {
        self.settings.timeout.saturating_mul(FLUSH_TIMEOUTS)
    }

    /// Time left for a sync of the whole mount. Even a hard mount has the default deadlines for it, because sync(2) and unmounting
    /// hold up the whole host.
    pub(crate) fn time_left_for_sync(&self, begun: Moment, now: Moment) -> Duration {
        let stalled_at = self.writeback.flushed_at().max(begun) + Duration::from_millis(REQUEST_DEADLINE_MS.into());
        stalled_at.min(begun + Duration::from_millis(FLUSH_DEADLINE_MS.into())).since(now)
    }

    /// The new deadline of an overdue flush or write, if data has become durable recently.
    fn extension(&self, operation: &Operation) -> Option<Moment> {
        let timeout = self.settings.timeout;
        let until =
            (self.writeback.flushed_at() + timeout).min(operation.begun + timeout.saturating_mul(FLUSH_TIMEOUTS));
        let waits_for_data = match &operation.state {
            State::Writing(write) => self.admission.waits_for_flush(write, &self.files, &self.cluster),
            state => matches!(state, State::Flushing { .. }),
        };
        (waits_for_data && until > self.now).then_some(until)
    }

    /// Fails the operations whose deadline has passed.
    pub(super) fn end_overdue(&mut self) {
        while self.is_stranded()
            && let Some((op, _)) = self.operations.first_due()
        {
            self.abort(op, Error::TimedOut("the host is shutting down, and the cluster does not respond".to_owned()));
        }
        while let Some((op, operation)) = self.operations.first_due().filter(|(_, it)| it.deadline <= self.now) {
            let why = match &operation.state {
                State::Writing(write) => write.wanting(),
                State::Flushing { .. } => "written data has not been flushed yet; it remains buffered",
                State::Settling(..) => "another mount did not invalidate its cached pages",
                _ => "the metadata leader did not respond",
            };
            match (self.extension(operation), self.operations.0.get_mut(&op)) {
                (Some(until), Some(operation)) => (operation.deadline, operation.is_extended) = (until, true),
                _ => self.abort(op, Error::TimedOut(why.to_owned())),
            }
        }
    }

    fn abort(&mut self, op: OpId, error: Error) {
        self.abandon(op);
        self.out.outcomes.push((op, Err(error)));
    }

    pub(super) fn abort_all(&mut self, error: &Error) {
        self.abort_where(|_| true, error);
    }

    pub(super) fn abort_where(&mut self, is_meant: impl Fn(&State) -> bool, error: &Error) {
        self.operations.ids_where(|it| is_meant(&it.state)).into_iter().for_each(|op| self.abort(op, error.clone()));
    }

    pub(super) fn abort_all_but_reads(&mut self, error: &Error) {
        self.operations.ids_where(|it| !it.is_read).into_iter().for_each(|op| self.abort(op, error.clone()));
    }

    /// Ends an operation with an error. It may be a write that waits for admission.
    pub(super) fn fail(&mut self, op: OpId, error: Error) {
        self.admission.dequeue(op);
        self.finish(op, Err(error));
    }

    /// Ends the wait for the first session and the first groups.
    pub(super) fn end_starting(&mut self, outcome: &Result<(), Error>) {
        for op in self.operations.ids_where(|it| matches!(it.state, State::Starting)) {
            self.finish(op, outcome.clone().map(|()| Answer::Done));
        }
    }
}

#[cfg(test)]
mod tests;
