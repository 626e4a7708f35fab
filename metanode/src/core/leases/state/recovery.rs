//! The grace period of a new leader, in which the sessions of former terms reclaim what they hold (R19).

use super::sessions::LAPSE_MS;
use crate::lease_records::NotedInodes;
use holdfast_common::{InodeId, SessionId};
use holdfast_proto::lease::Unsettled;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};

/// Time between two rounds of the upkeep that counts against absent sessions. A leader that stood still could not hear them.
const ROUND_MS_MAX: u64 = 2000;

#[derive(Debug, Default)]
pub(crate) struct Recovery {
    /// Sessions from former terms that have not attached. They may hold anything of files below `first_new`.
    absent: BTreeSet<SessionId>,
    /// Those of them that a former leader may have allowed to defer changes.
    deferring: BTreeSet<SessionId>,
    first_new: InodeId,
    /// Time for which they were waited for, as of `tidied_ms`.
    waited_ms: u64,
    tidied_ms: u64,
    /// Times at which the caches expire that a former leader has renewed.
    cache_expiry_ms: BTreeMap<SessionId, u64>,
    /// The writes that attaches have reported, until all sessions have attached.
    unsettled: Vec<(SessionId, Unsettled)>,
}

impl Recovery {
    /// Begins to wait for `absent`. Inodes from `first_new` on are created in this term.
    pub(crate) fn new(
        absent: BTreeSet<SessionId>,
        may_defer: impl Fn(SessionId) -> bool,
        first_new: InodeId,
        now_ms: u64,
    ) -> Self {
        let deferring = absent.iter().copied().filter(|session| may_defer(*session)).collect();
        let cache_expiry_ms = absent.iter().map(|session| (*session, now_ms + LAPSE_MS)).collect();
        Self { absent, deferring, first_new, tidied_ms: now_ms, cache_expiry_ms, ..Self::default() }
    }

    pub(crate) fn absent(&self) -> &BTreeSet<SessionId> {
        &self.absent
    }

    /// The start of the wait, without the time for which the leader stood still.
    pub(crate) fn waiting_since_ms(&self) -> u64 {
        self.tidied_ms.saturating_sub(self.waited_ms)
    }

    /// Whether another absent session may hold an inode: any, if `is_file`, or else one that defers changes.
    pub(crate) fn may_hold(&self, asker: SessionId, inode: InodeId, is_file: impl FnOnce() -> bool) -> bool {
        let has_other = |sessions: &BTreeSet<SessionId>| sessions.iter().any(|session| *session != asker);
        inode < self.first_new && has_other(&self.absent) && (has_other(&self.deferring) || is_file())
    }

    /// Whether another session may still show what a former leader granted.
    pub(crate) fn has_former_cache(&self, asker: SessionId, now_ms: u64) -> bool {
        self.cache_expiry_ms.iter().any(|(session, expiry_ms)| *session != asker && now_ms < *expiry_ms)
    }

    /// Stops waiting for a session, except for the cache that it has reported.
    pub(crate) fn complete(&mut self, session: SessionId, cache_expiry_ms: Option<u64>) {
        self.absent.remove(&session);
        self.deferring.remove(&session);
        self.cache_expiry_ms.remove(&session);
        self.cache_expiry_ms.extend(cache_expiry_ms.map(|expiry_ms| (session, expiry_ms)));
    }

    pub(crate) fn unsettled(&self) -> &[(SessionId, Unsettled)] {
        &self.unsettled
    }

    pub(crate) fn note_unsettled(&mut self, writer: SessionId, write: Unsettled) {
        self.unsettled.push((writer, write));
    }

    pub(crate) fn forget_ended(&mut self, is_live: impl Fn(SessionId) -> bool) {
        self.absent.retain(|session| is_live(*session));
        self.deferring.retain(|session| is_live(*session));
        self.cache_expiry_ms.retain(|session, _| is_live(*session));
    }

    pub(crate) fn tidy(&mut self, now_ms: u64) {
        self.waited_ms += now_ms.saturating_sub(self.tidied_ms).min(ROUND_MS_MAX);
        self.tidied_ms = now_ms;
        self.cache_expiry_ms.retain(|_, expiry_ms| now_ms < *expiry_ms);
        if self.absent.is_empty() {
            self.unsettled.clear();
        }
    }
}

/// The inodes that sessions have used without waiting for the absent ones (decision 37).
#[derive(Debug, Default)]
pub(crate) struct Bypass {
    used: NotedInodes,
    /// The sessions that a former leader has marked. What it let others use is not known.
    inherited: BTreeSet<SessionId>,
    /// A request has waited for the absent sessions in this round. Concurrent lookups set it.
    is_wanted: AtomicBool,
    was_wanted: bool,
}

impl Bypass {
    pub(crate) fn new(inherited: BTreeSet<SessionId>) -> Self {
        Self { inherited, ..Self::default() }
    }

    pub(crate) fn used(&self) -> &NotedInodes {
        &self.used
    }

    /// Whether others may have used an inode that a marked session held.
    pub(crate) fn has_lost(&self, session: SessionId, inode: InodeId) -> bool {
        self.inherited.contains(&session) || self.used.may_contain(inode)
    }

    pub(crate) fn forget_uses(&mut self) {
        self.used = NotedInodes::default();
    }

    pub(crate) fn want(&self) {
        self.is_wanted.store(true, Ordering::Relaxed);
    }

    /// Whether a request has waited in the last round.
    pub(crate) fn was_wanted(&self) -> bool {
        self.was_wanted
    }

    pub(crate) fn end_round(&mut self) {
        self.was_wanted = std::mem::take(self.is_wanted.get_mut());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: SessionId = SessionId(1);
    const B: SessionId = SessionId(2);

    fn recovery() -> Recovery {
        Recovery::new([A, B].into(), |session| session == B, InodeId(10), 100)
    }

    #[test]
    fn absent_sessions_may_hold_old_files_and_deferring_ones_old_directories() {
        let mut recovery = recovery();
        let may_hold = |asker, inode, is_file| recovery.may_hold(asker, InodeId(inode), || is_file);
        assert!(may_hold(B, 9, true) && may_hold(A, 9, false));
        assert!(!may_hold(B, 9, false) && !may_hold(A, 10, true));
        recovery.forget_ended(|session| session == A);
        assert!(!recovery.may_hold(A, InodeId(9), || true));
    }

    #[test]
    fn an_attach_replaces_the_assumed_expiry_of_a_cache() {
        let mut recovery = recovery();
        assert_eq!([99, 100].map(|it| recovery.has_former_cache(A, it + LAPSE_MS)), [true, false]);
        recovery.complete(B, Some(200));
        assert_eq!([199, 200].map(|it| recovery.has_former_cache(A, it)), [true, false]);
        recovery.complete(A, None);
        assert!(recovery.absent().is_empty() && !recovery.has_former_cache(B, 100));
    }

    #[test]
    fn a_standstill_of_the_leader_is_not_counted_as_waiting() {
        let mut recovery = recovery();
        recovery.tidy(600);
        assert_eq!(recovery.waiting_since_ms(), 100);
        recovery.tidy(600 + ROUND_MS_MAX + 7000);
        assert_eq!(recovery.waiting_since_ms(), 7100);
    }

    #[test]
    fn a_session_that_a_former_leader_has_marked_may_have_lost_anything() {
        let mut bypass = Bypass::new([A].into());
        bypass.used().note(InodeId(5));
        assert_eq!([(A, 6), (B, 5), (B, 6)].map(|it| bypass.has_lost(it.0, InodeId(it.1))), [true, true, false]);
        bypass.want();
        for was_wanted in [false, true, false] {
            assert_eq!(bypass.was_wanted(), was_wanted);
            bypass.end_round();
        }
    }
}
