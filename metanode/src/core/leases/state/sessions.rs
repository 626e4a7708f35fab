//! The sessions that have contacted this leader, and what their watches have reported.

use holdfast_common::limits::CACHE_VALIDITY_MS;
use holdfast_common::{InodeId, SessionId};
use holdfast_proto::lease::Watch;
use std::collections::BTreeMap;

/// A renewal has run out after this, also by a clock that is a tenth slower.
pub(crate) const LAPSE_MS: u64 = CACHE_VALIDITY_MS as u64 / 10 * 11;

#[derive(Debug, Default)]
struct Session {
    is_attached: bool,
    /// Its last renewal has run out by then.
    cache_expiry_ms: u64,
    /// The number of its newest watch.
    last_watch: u64,
    is_watch_parked: bool,
    /// The last barrier that it has flushed for. Every watch of a client reports it.
    flushed_barrier: Option<u64>,
    /// Its host is shutting down.
    is_leaving: bool,
    /// See [`Watch::programs`].
    programs: Vec<u64>,
}

#[derive(Debug, Default)]
pub(crate) struct Sessions(BTreeMap<SessionId, Session>);

impl Sessions {
    pub(crate) fn ids(&self) -> impl Iterator<Item = SessionId> {
        self.0.keys().copied()
    }

    pub(crate) fn contains(&self, session: SessionId) -> bool {
        self.0.contains_key(&session)
    }

    pub(crate) fn is_attached(&self, session: SessionId) -> bool {
        self.0.get(&session).is_some_and(|it| it.is_attached)
    }

    pub(crate) fn is_leaving(&self, session: SessionId) -> bool {
        self.0.get(&session).is_some_and(|it| it.is_leaving)
    }

    pub(crate) fn runs(&self, session: SessionId, program: InodeId) -> bool {
        self.0.get(&session).is_some_and(|it| it.programs.contains(&program.0))
    }

    pub(crate) fn cache_expiry_ms(&self, session: SessionId) -> u64 {
        self.0.get(&session).map_or(0, |it| it.cache_expiry_ms)
    }

    pub(crate) fn renew_cache(&mut self, session: SessionId, expiry_ms: u64) {
        self.0.entry(session).and_modify(|it| it.cache_expiry_ms = expiry_ms);
    }

    pub(crate) fn note_attach(&mut self, session: SessionId, is_last_page: bool) {
        self.0.entry(session).or_default().is_attached = is_last_page;
    }

    pub(crate) fn is_superseded(&self, session: SessionId, watch: &Watch) -> bool {
        self.0.get(&session).is_some_and(|it| watch.number < it.last_watch)
    }

    /// Records the newest watch. Returns whether it supersedes one that is parked.
    pub(crate) fn note_watch(&mut self, session: SessionId, watch: &Watch, is_parked: bool) -> bool {
        let Some(it) = self.0.get_mut(&session) else { return false };
        let supersedes = watch.number > it.last_watch && it.is_watch_parked;
        (it.last_watch, it.is_watch_parked, it.is_leaving) = (watch.number, is_parked, watch.is_leaving);
        it.programs.clone_from(&watch.programs);
        supersedes
    }

    /// Returns whether the barrier is later than any that the session has reported.
    pub(crate) fn note_flush(&mut self, session: SessionId, barrier: u64) -> bool {
        let known = &mut self.0.entry(session).or_default().flushed_barrier;
        std::mem::replace(known, Some(barrier).max(*known)) < Some(barrier)
    }

    pub(crate) fn has_flushed(&self, session: SessionId, barrier: u64) -> bool {
        self.0.get(&session).is_some_and(|it| it.flushed_barrier.is_none_or(|flushed| flushed >= barrier))
    }

    pub(crate) fn remove_ended(&mut self, is_live: impl Fn(SessionId) -> bool) -> Vec<SessionId> {
        self.0.extract_if(.., |session, _| !is_live(*session)).map(|(session, _)| session).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: SessionId = SessionId(1);
    const B: SessionId = SessionId(2);

    #[test]
    fn a_session_is_attached_by_its_last_page_and_forgotten_when_it_ends() {
        let mut sessions = Sessions::default();
        sessions.renew_cache(A, 9);
        assert!(!sessions.contains(A));
        sessions.note_attach(A, false);
        sessions.note_attach(B, true);
        sessions.renew_cache(B, 9);
        assert_eq!([A, B].map(|it| (sessions.is_attached(it), sessions.cache_expiry_ms(it))), [(false, 0), (true, 9)]);
        assert_eq!(sessions.remove_ended(|it| it == A), [B]);
        assert_eq!((Vec::from_iter(sessions.ids()), sessions.cache_expiry_ms(B)), (vec![A], 0));
    }

    #[test]
    fn only_a_later_watch_supersedes_a_parked_one() {
        let mut sessions = Sessions::default();
        sessions.note_attach(A, true);
        let watch = |number| Watch { number, programs: vec![number], ..Watch::default() };
        let watches = [(1, true), (1, true), (2, false), (3, true)];
        assert_eq!(watches.map(|it| sessions.note_watch(A, &watch(it.0), it.1)), [false, false, true, false]);
        assert_eq!([2, 3].map(|it| sessions.is_superseded(A, &watch(it))), [true, false]);
        assert_eq!([2, 3].map(|it| sessions.runs(A, InodeId(it))), [false, true]);
    }

    #[test]
    fn a_late_report_does_not_lower_the_flushed_barrier() {
        let mut sessions = Sessions::default();
        assert!(!sessions.has_flushed(A, 0));
        assert_eq!([0, 2, 2, 1].map(|it| sessions.note_flush(A, it)), [true, true, false, false]);
        assert_eq!([2, 3].map(|it| sessions.has_flushed(A, it)), [true, false]);
    }
}
