//! The session with the metadata table: its lease, its keep-alives, and its replacement after a loss.
//!
//! | Phase | Meaning | Next |
//! |---|---|---|
//! | `Opening` | There is no session, and requests wait for one. | `Live`, when the table has opened it |
//! | `Live` | The lease holds. It counts from when the last answered keep-alive was sent (R20). | `Unsure`, when it runs out |
//! | `Unsure` | Caches are not trusted, unflushed data is kept, and keep-alives continue. | `Live`, with the next reply |
//! | `Closed` | The mount has closed the session, and opens no other. | |
//!
//! The leader suspends a silent session, and resumes it with its next keep-alive (decision 37).
//! A timeout never ends a session here. It is lost, and `Opening` again, when the table says that it has expired, denies access, or
//! refuses a deferred change. [`lifecycle`] lists what is lost with it. Its id and sequence numbers are kept with the requests.

mod keep_alive;
pub(crate) mod keys;
mod lifecycle;
mod membership;
pub(crate) mod open_inodes;
mod uses;

use super::{Call, Moment, RequestId};
use crate::Error;
use holdfast_common::limits::SESSION_LEASE_MS;
use membership::Enrolment;
use open_inodes::OpenInodes;
use std::time::Duration;
use uses::Uses;

/// Time for which a renewal guarantees the session.
const LEASE: Duration = Duration::from_millis(SESSION_LEASE_MS as u64);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    Opening,
    Live,
    Unsure,
    Closed,
}

#[derive(Debug, Default)]
pub(crate) struct Session {
    phase: Phase,
    lease_until: Moment,
    /// The keep-alive in flight, and when the next is due.
    keep_alive: Option<RequestId>,
    keep_alive_at: Moment,
    /// When the replacement of a lost session is requested.
    reopen_at: Option<Moment>,
    /// This mount has had a session, perhaps in an earlier process.
    was_open: bool,
    losses_count: u64,
    /// Calls fail with this until a session is opened: access is denied, the mount is fenced, or a loss has stopped it.
    failure: Option<Error>,
    stops_on_loss: bool,
    /// A lock was lost, and the mount has strict locks.
    pub(super) refuses_changes: bool,
    has_expired_cleanly: bool,
    /// Only reported, for `status`.
    pub(crate) needs_remount: bool,
    pub(crate) enrolment: Enrolment,
    pub(super) inodes: OpenInodes,
    pub(super) uses: Uses,
}

impl Session {
    /// Whether there is a session that the table may still have.
    pub(super) fn is_open(&self) -> bool {
        matches!(self.phase, Phase::Live | Phase::Unsure)
    }

    /// Time for which the table is certain to keep the session.
    pub(super) fn lease_left(&self, now: Moment) -> Option<Duration> {
        (self.phase == Phase::Live && now < self.lease_until).then(|| self.lease_until.since(now))
    }

    /// Whether the lease outlasts a suspension, during which nobody renews it, even if the successor hangs.
    pub(super) fn can_pause(&self, now: Moment) -> bool {
        self.lease_left(now) > Some(LEASE * 2 / 3)
    }

    pub(super) fn has_keep_alive_in_flight(&self) -> bool {
        self.keep_alive.is_some()
    }

    /// Sessions that were lost. A reply is outdated if this has risen since its request.
    pub(super) fn losses_count(&self) -> u64 {
        self.losses_count
    }

    pub(crate) fn failure(&self) -> Option<Error> {
        self.failure.clone()
    }

    /// See [`crate::FileSystem::stop_on_loss`].
    pub(crate) fn stop_on_loss(&mut self) {
        self.stops_on_loss = true;
    }

    /// See [`crate::FileSystem::has_expired_cleanly`].
    pub(crate) fn has_expired_cleanly(&self) -> bool {
        self.has_expired_cleanly
    }

    /// Fails if a call may not begin. A mount that has failed can still close files, and be unmounted.
    pub(super) fn admit(&self, call: &Call) -> Result<(), Error> {
        match call {
            _ if self.phase == Phase::Closed => Err(Error::SessionLost),
            Call::Release { .. } | Call::Sync | Call::Close => Ok(()),
            Call::Write { .. } | Call::Mutate(_) | Call::Barrier { .. } | Call::Create { .. } | Call::Replace(..)
                if self.refuses_changes =>
            {
                Err(Error::ReadOnly)
            }
            _ => self.failure().map_or(Ok(()), Err),
        }
    }

    pub(super) fn close(&mut self) {
        self.phase = Phase::Closed;
    }

    /// Continues the session of the previous process, for which a keep-alive sent at `probed_at` was answered.
    pub(super) fn resume(&mut self, probed_at: Moment, now: Moment) {
        self.was_open = true;
        self.renew(probed_at, now);
    }

    /// Replaces the session of a crashed process at the next step.
    pub(super) fn recover(&mut self, now: Moment) {
        (self.was_open, self.reopen_at) = (true, Some(now));
    }

    /// The next keep-alive, the end of the lease, or the request for a new session.
    pub(super) fn wake(&self) -> Option<Moment> {
        let expires_at = (self.phase == Phase::Live).then_some(self.lease_until);
        [self.next_keep_alive(), expires_at, self.reopen_at].into_iter().flatten().min()
    }

    fn next_keep_alive(&self) -> Option<Moment> {
        (self.is_open() && self.keep_alive.is_none()).then_some(self.keep_alive_at)
    }

    /// The table has answered a request that was sent at `sent`. If that is a whole lease ago, the session stays unsure.
    fn renew(&mut self, sent: Moment, now: Moment) {
        self.lease_until = self.lease_until.max(sent + LEASE);
        if self.phase == Phase::Opening || (self.phase == Phase::Unsure && now < self.lease_until) {
            self.phase = Phase::Live;
        }
    }

    /// Returns true once, when the lease has run out.
    fn lapse(&mut self, now: Moment) -> bool {
        let lapses = self.phase == Phase::Live && now >= self.lease_until;
        if lapses {
            self.phase = Phase::Unsure;
        }
        lapses
    }
}

#[cfg(test)]
mod tests;
