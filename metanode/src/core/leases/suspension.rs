//! Sessions whose clients are silent. They keep what they hold until another session needs it (R20, decision 37).
//!
//! Their leases and locks stay in place. Nobody waits for their caches, whose recalls they hear when they resume. Whoever waits for
//! anything else marks the session as needed, and the upkeep then ends it.

use super::{Lease, Leases, Lessor};
use crate::lease_records::READING;
use crate::sabotage::Sabotage;
use holdfast_common::limits::SESSION_LEASE_MS;
use holdfast_common::{InodeId, Rights, SessionId};
use holdfast_proto::lease::RecallKind;
use holdfast_proto::meta::{SessionInfo, SessionKind};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};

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
pub(super) struct Suspensions {
    /// The suspended sessions, each with the start of its suspension.
    since_ms: BTreeMap<SessionId, u64>,
    /// When each has last resumed, or asked to.
    resumed_ms: BTreeMap<SessionId, u64>,
    needs: BTreeMap<SessionId, Need>,
    /// A request has waited for the sessions that have not attached. Concurrent lookups set it.
    are_absent_needed: AtomicBool,
}

impl Leases {
    pub(crate) fn is_suspended(&self, session: SessionId) -> bool {
        self.suspensions.since_ms.contains_key(&session)
    }

    pub(crate) fn suspended(&self) -> impl Iterator<Item = SessionId> {
        self.suspensions.since_ms.keys().copied()
    }

    pub(crate) fn suspend(&mut self, session: SessionId, now_ms: u64) {
        self.suspensions.since_ms.insert(session, now_ms);
        self.stir_blocked();
    }

    /// Returns whether a suspension has ended.
    pub(crate) fn resume(&mut self, session: SessionId, now_ms: u64) -> bool {
        if !self.is_suspended(session) || self.has_revoked_right(session) {
            return false;
        }
        self.suspensions.resumed_ms.insert(session, now_ms);
        if self.is_recorded(session) {
            return false;
        }
        self.suspensions.since_ms.remove(&session);
        self.local_locks.needed.remove(&session);
        self.stirred = u128::MAX;
        true
    }

    /// Whether a later leader might take the session for suspended.
    pub(crate) fn is_recorded(&self, session: SessionId) -> bool {
        self.recorded.contains_key(&session)
    }

    /// Whether a session has asked to resume, too recently for another suspension.
    pub(super) fn is_returning(&self, session: SessionId, now_ms: u64) -> bool {
        self.suspensions.resumed_ms.get(&session).is_some_and(|at_ms| now_ms < at_ms + u64::from(SESSION_LEASE_MS))
    }

    /// Whether a silent session must make way. Just after another one has resumed, it gets a moment to do so too.
    pub(crate) fn is_needed(&self, session: SessionId, now_ms: u64) -> bool {
        let is_due = |need: &Need| now_ms >= need.first_ms + RETURN_SPREAD_MS || !self.is_any_returning(now_ms);
        self.suspensions.needs.get(&session).is_some_and(is_due) && !self.breaks(Sabotage::SuspendedWritersIgnored)
    }

    pub(super) fn is_any_returning(&self, now_ms: u64) -> bool {
        self.suspensions.resumed_ms.values().any(|at_ms| now_ms < at_ms + RETURN_SPREAD_MS)
    }

    /// The time for which a session could have answered what it was asked at `asked_ms`.
    pub(super) fn time_to_answer_ms(&self, session: SessionId, asked_ms: u64, now_ms: u64) -> u64 {
        let from_ms = self.suspensions.resumed_ms.get(&session).map_or(asked_ms, |at_ms| asked_ms.max(*at_ms));
        if self.is_suspended(session) { 0 } else { now_ms.saturating_sub(from_ms) }
    }

    /// Whether others may act as if a session did not have its lease on an inode. Not if it may have a lock: a later leader lets the
    /// only user of a file lock it without waiting for absent sessions.
    pub(super) fn is_void(&self, session: SessionId, inode: InodeId) -> bool {
        let only_reads = || {
            READING.contains(self.rights(session, inode))
                && self.locks.on(inode.0).iter().all(|lock| lock.session != session.0)
                && self.local_locks.holder(inode) != Some(session)
        };
        self.is_suspended(session) && (only_reads() || self.breaks(Sabotage::SuspendedWritersIgnored))
    }

    pub(super) fn need_absent(&self) {
        self.suspensions.are_absent_needed.store(true, Ordering::Relaxed);
    }

    pub(crate) fn describe_suspensions(&self, sessions: &mut [SessionInfo], now_ms: u64) {
        for info in sessions {
            let since_ms = self.suspensions.since_ms.get(&SessionId(info.session));
            info.suspended_ms = since_ms.map(|since_ms| now_ms.saturating_sub(*since_ms));
        }
    }
}

impl Lessor<'_> {
    /// A request waits for something that this session holds, and cannot do without.
    pub(super) fn need(&mut self, session: SessionId) {
        let first = Need { first_ms: self.now_ms, last_ms: self.now_ms };
        self.all.suspensions.needs.entry(session).or_insert(first).last_ms = self.now_ms;
    }

    /// Needs those of the sessions that are suspended. False if none is.
    pub(super) fn need_suspended(&mut self, sessions: Vec<SessionId>) -> bool {
        let suspended = Vec::from_iter(sessions.into_iter().filter(|it| self.all.is_suspended(*it)));
        suspended.iter().for_each(|session| self.need(*session));
        !suspended.is_empty()
    }

    /// A job lists the sessions to learn whether another job has died, and then takes over its work. False if no command is suspended.
    pub(crate) fn need_commands(&mut self) -> bool {
        let is_command = |session: &SessionId| self.table.session_kind(*session) == Some(SessionKind::Command);
        self.need_suspended(self.all.suspended().filter(is_command).collect())
    }

    /// The space of an orphan is needed.
    pub(crate) fn need_orphan(&mut self, orphan: InodeId) {
        self.need_suspended(self.keepers_of(orphan));
    }

    /// The sessions that may have an orphan open.
    pub(super) fn keepers_of(&self, orphan: InodeId) -> Vec<SessionId> {
        let holders = self.all.holders_of(SessionId(0), orphan, Rights::READ | Rights::DEFER);
        holders.chain(self.all.absent.iter().copied()).chain(self.all.census.referrers(orphan)).collect()
    }

    /// Replaces a lease. Suspended sessions, whose caches were ignored for a right to buffer, drop them when they resume.
    pub(super) fn set_lease(&mut self, session: SessionId, inode: InodeId, lease: Lease) {
        self.all.set(session, inode, lease);
        let is_ignoring = lease.rights.intersects(Rights::BUFFERING) && !self.all.suspensions.since_ms.is_empty();
        if !is_ignoring || self.all.breaks(Sabotage::SuspendedCachesKept) {
            return;
        }
        let ignored = self.all.holders_of(session, inode, READING).filter(|it| self.all.is_void(*it, inode));
        for holder in Vec::from_iter(ignored) {
            for (right, kind) in [(Rights::CACHE, RecallKind::Cache), (Rights::READ, RecallKind::Pages)] {
                if self.all.rights(holder, inode).contains(right) {
                    self.send_once(holder, inode, kind);
                }
            }
        }
    }

    pub(super) fn tidy_suspensions(&mut self) {
        let is_wanted = self.all.suspensions.are_absent_needed.swap(false, Ordering::Relaxed);
        self.all.bypass.is_wanted = is_wanted && self.table.marks_sessions();
        if is_wanted && !self.table.marks_sessions() {
            Vec::from_iter(self.all.absent.iter().copied()).into_iter().for_each(|session| self.need(session));
        }
        let (Suspensions { since_ms, resumed_ms, needs, .. }, table) = (&mut self.all.suspensions, self.table);
        since_ms.retain(|session, _| table.has_session(*session));
        resumed_ms.retain(|session, at_ms| table.has_session(*session) && self.now_ms <= *at_ms + super::PATIENCE_MS);
        needs.retain(|session, need| since_ms.contains_key(session) || self.now_ms < need.last_ms + NEED_MS);
    }
}
