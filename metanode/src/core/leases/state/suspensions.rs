//! The sessions whose clients are silent, and whether others need what they hold (R20, decision 37).
//!
//! The table records suspensions, so that a new leader need not wait for a dead client again. A session's number there only rises, and
//! is odd while it is suspended. A new leader takes that as proof that the client's lease has run out. So the session resumes only once
//! the table has an even number that no proposed one exceeds.

use super::recalls::ANSWER_TIMEOUT_MS;
use holdfast_common::SessionId;
use holdfast_common::limits::SESSION_LEASE_MS;
use std::collections::{BTreeMap, BTreeSet};

/// A waiting request is repeated well within this.
const NEED_MS: u64 = 3_000;
/// Clients that were cut off together return within this of each other.
const RETURN_SPREAD_MS: u64 = 3_000;

#[derive(Clone, Copy, Debug)]
struct Need {
    first_ms: u64,
    last_ms: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Suspensions {
    /// The suspended sessions, each with the start of its suspension.
    since_ms: BTreeMap<SessionId, u64>,
    /// When each has last resumed, or asked to.
    resumed_ms: BTreeMap<SessionId, u64>,
    needs: BTreeMap<SessionId, Need>,
    /// For each session that may not resume yet, the highest number that the table has or may get.
    recorded: BTreeMap<SessionId, u64>,
    /// Those that held something which another session has used. They must end.
    refuted: BTreeSet<SessionId>,
}

pub(crate) fn is_suspension(number: u64) -> bool {
    !number.is_multiple_of(2)
}

impl Suspensions {
    pub(crate) fn contains(&self, session: SessionId) -> bool {
        self.since_ms.contains_key(&session)
    }

    pub(crate) fn sessions(&self) -> impl Iterator<Item = SessionId> {
        self.since_ms.keys().copied()
    }

    pub(crate) fn duration_ms(&self, session: SessionId, now_ms: u64) -> Option<u64> {
        self.since_ms.get(&session).map(|since_ms| now_ms.saturating_sub(*since_ms))
    }

    pub(crate) fn suspend(&mut self, session: SessionId, now_ms: u64) {
        self.since_ms.insert(session, now_ms);
    }

    /// Returns whether a suspension has ended.
    pub(crate) fn resume(&mut self, session: SessionId, now_ms: u64) -> bool {
        if !self.contains(session) {
            return false;
        }
        self.resumed_ms.insert(session, now_ms);
        !self.is_recorded(session) && self.since_ms.remove(&session).is_some()
    }

    pub(crate) fn is_any_returning(&self, now_ms: u64) -> bool {
        self.resumed_ms.values().any(|at_ms| now_ms < at_ms + RETURN_SPREAD_MS)
    }

    /// The time for which a session could have answered what it was asked at `asked_ms`.
    pub(crate) fn time_to_answer_ms(&self, session: SessionId, asked_ms: u64, now_ms: u64) -> u64 {
        let from_ms = self.resumed_ms.get(&session).map_or(asked_ms, |at_ms| asked_ms.max(*at_ms));
        if self.contains(session) { 0 } else { now_ms.saturating_sub(from_ms) }
    }

    /// A request waits for something that these sessions hold, and cannot do without.
    pub(crate) fn need<'a>(&mut self, sessions: impl IntoIterator<Item = &'a SessionId>, now_ms: u64) {
        for session in sessions {
            self.needs.entry(*session).or_insert(Need { first_ms: now_ms, last_ms: now_ms }).last_ms = now_ms;
        }
    }

    /// Whether a silent session must make way. Just after another one has resumed, it gets a moment to do so too.
    pub(crate) fn is_needed(&self, session: SessionId, now_ms: u64) -> bool {
        let is_due = |need: &Need| now_ms >= need.first_ms + RETURN_SPREAD_MS || !self.is_any_returning(now_ms);
        self.needs.get(&session).is_some_and(is_due)
    }

    pub(crate) fn refute(&mut self, session: SessionId) {
        self.refuted.insert(session);
    }

    pub(crate) fn is_refuted(&self, session: SessionId) -> bool {
        self.refuted.contains(&session)
    }

    /// Whether a later leader might take the session for suspended.
    pub(crate) fn is_recorded(&self, session: SessionId) -> bool {
        self.recorded.contains_key(&session)
    }

    /// Takes in a session's number in the table. Returns the highest that the table has or may get.
    pub(crate) fn follow_record(&mut self, session: SessionId, applied: u64) -> u64 {
        let highest = self.recorded.remove(&session).map_or(applied, |proposed| applied.max(proposed));
        if highest != applied || is_suspension(applied) {
            self.recorded.insert(session, highest);
        }
        highest
    }

    /// The number that the table lacks. It is named again until the table has it.
    pub(crate) fn due_record(&mut self, session: SessionId, applied: u64, now_ms: u64) -> Option<u64> {
        let highest = self.follow_record(session, applied);
        let is_returning = self.resumed_ms.get(&session).is_some_and(|at| now_ms < at + u64::from(SESSION_LEASE_MS));
        let is_silent = self.contains(session) && !is_returning;
        let number = highest.saturating_add((is_suspension(highest) != is_silent).into());
        (number > applied).then_some(number).inspect(|number| _ = self.recorded.insert(session, *number))
    }

    pub(crate) fn forget_records(&mut self, is_live: impl Fn(SessionId) -> bool) {
        self.recorded.retain(|session, _| is_live(*session));
        self.refuted.retain(|session| is_live(*session));
    }

    pub(crate) fn tidy(&mut self, is_live: impl Fn(SessionId) -> bool, now_ms: u64) {
        self.since_ms.retain(|session, _| is_live(*session));
        self.resumed_ms.retain(|session, at_ms| is_live(*session) && now_ms <= *at_ms + ANSWER_TIMEOUT_MS);
        self.needs.retain(|session, need| self.since_ms.contains_key(session) || now_ms < need.last_ms + NEED_MS);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: SessionId = SessionId(1);
    const B: SessionId = SessionId(2);

    #[test]
    fn a_session_resumes_only_once_the_table_has_outbid_its_proposed_suspension() {
        let mut suspensions = Suspensions::default();
        suspensions.suspend(A, 0);
        assert_eq!(suspensions.due_record(A, 0, 0), Some(1));
        assert!(!suspensions.resume(A, 10));
        assert_eq!([0, 1, 2].map(|applied| suspensions.due_record(A, applied, 10)), [Some(2), Some(2), None]);
        assert!(suspensions.resume(A, 20) && !suspensions.contains(A));
    }

    #[test]
    fn a_needed_session_gets_a_moment_after_another_has_resumed() {
        let mut suspensions = Suspensions::default();
        [A, B].into_iter().for_each(|session| suspensions.suspend(session, 0));
        suspensions.need(&[B], 100);
        assert_eq!([A, B].map(|it| suspensions.is_needed(it, 100)), [false, true]);
        assert!(suspensions.resume(A, 200));
        assert_eq!([99, 100].map(|it| suspensions.is_needed(B, it + RETURN_SPREAD_MS)), [false, true]);
        assert_eq!([A, B].map(|it| suspensions.time_to_answer_ms(it, 50, 500)), [300, 0]);
    }

    #[test]
    fn the_need_for_a_running_session_lapses() {
        let mut suspensions = Suspensions::default();
        suspensions.suspend(A, 0);
        suspensions.need(&[A, B], 0);
        suspensions.tidy(|_| true, NEED_MS);
        assert_eq!([A, B].map(|it| suspensions.is_needed(it, NEED_MS)), [true, false]);
    }
}
