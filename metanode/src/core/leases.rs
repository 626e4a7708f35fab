//! Leases and locks: rights of sessions to inodes, as one leader knows them in one term (D5, decision 21). Nothing of it is replicated.
//!
//! The types in `state` own the state. [`Leases`] holds one of each, and a [`Lessor`] coordinates them with the metadata table.
//!
//! No request waits *in* the leases. One that finds a lease in its way has it recalled and is told "not yet"; its caller keeps it, and
//! tries again when it is [woken](Leases::take_wakeups) or time has passed. So a request that is lost, doubled or given up
//! leaves nothing to clean up, and holds up no other (R17).

mod barrier;
mod bypass;
mod claims;
mod deferring;
mod grants;
mod listing;
mod locking;
mod mappings;
mod prefetch;
mod programs;
mod ranges;
mod reclaiming;
mod shared;
mod state;
mod suspension;
mod switching;
#[cfg(test)]
mod tests;
mod watching;

pub(crate) use claims::Claim;
pub(crate) use grants::listed_max;
pub(crate) use shared::{LeaseAccess, SharedLessor};
pub(crate) use state::lease_table::LeaseLimit;
pub(crate) use state::wakeups::{BLOCKED_LANE, LANES, lane_of, lane_of_inode};

use crate::lease_records::Lease;
use crate::sabotage::Sabotage;
use holdfast_common::{InodeId, Rights, SessionId, Term};
use holdfast_proto::lease::{Recall, RecallKind};
use holdfast_proto::meta::Kind;
use holdfast_table::Table;
use state::census::Census;
use state::claims::Claims;
use state::contests::Contests;
use state::directories::Directories;
use state::lease_table::LeaseTable;
use state::loads::Loads;
use state::locks::Locks;
use state::quota_recalls::QuotaRecalls;
use state::rates::{RateShares, UserShares};
use state::recalls::{ANSWER_TIMEOUT_MS, Pending, Recalls};
use state::recovery::{Bypass, Recovery};
use state::sessions::{LAPSE_MS, Sessions};
use state::suspensions::{Suspensions, is_suspension};
use state::wakeups::Wakeups;
use std::collections::BTreeSet;

/// Longest time for which a request is kept. Its client then asks again, well before it would take the leader for dead.
const KEPT_MS_MAX: u64 = 500;

/// Times of a request that may be tried several times.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Waited {
    pub(crate) came_ms: u64,
    /// Taken *before* the read barrier of this try: the process may stand still behind it, and lead no more.
    pub(crate) tried_ms: u64,
}

impl Waited {
    pub(crate) fn since(came_ms: u64) -> Self {
        Self { came_ms, tried_ms: came_ms }
    }

    fn ms(self) -> u64 {
        self.tried_ms - self.came_ms
    }

    pub(crate) fn is_over(self) -> bool {
        self.ms() >= KEPT_MS_MAX
    }
}

/// Leases and locks of one table.
#[derive(Debug, Default)]
pub(crate) struct Leases {
    term: Term,
    sessions: Sessions,
    suspensions: Suspensions,
    recovery: Recovery,
    bypass: Bypass,
    leases: LeaseTable,
    recalls: Recalls,
    claims: Claims,
    contests: Contests,
    directories: Directories,
    locks: Locks,
    quotas: QuotaRecalls,
    census: Census,
    rates: RateShares,
    user_rates: UserShares,
    loads: Loads,
    outage: barrier::Outage,
    wakeups: Wakeups,
    sabotage: Sabotage,
}

impl Leases {
    pub(crate) fn new(limit: LeaseLimit, last_stamp: u64, sabotage: Sabotage) -> Self {
        Self { leases: LeaseTable::new(limit, last_stamp), sabotage, ..Self::default() }
    }

    /// Whether a session that has ended may still rely on its cache.
    pub(crate) fn has_promises(&self, now_ms: u64) -> bool {
        self.leases.showing_names(InodeId(0), InodeId(u64::MAX), now_ms).next().is_some()
            || self.recovery.has_former_cache(SessionId(0), now_ms)
    }

    /// The leases beside their table, at a moment.
    pub(super) fn at<'a>(&'a mut self, table: &'a Table, reaping: &'a BTreeSet<InodeId>, now_ms: u64) -> Lessor<'a> {
        Lessor { all: self, table, reaping, now_ms, stamp: 0, needs_exclusive: false }
    }

    /// The same for one of many concurrent lookups.
    pub(super) fn shared_at<'a>(
        &'a self,
        table: &'a Table,
        reaping: &'a BTreeSet<InodeId>,
        now_ms: u64,
    ) -> SharedLessor<'a> {
        Lessor { all: self, table, reaping, now_ms, stamp: 0, needs_exclusive: false }
    }

    pub(crate) fn last_stamp(&self) -> u64 {
        self.leases.last_stamp()
    }

    /// Lanes whose requests may go on since the last call, a bit for each.
    pub(crate) fn take_wakeups(&mut self) -> u128 {
        self.wakeups.take_lanes()
    }

    /// The first inode that has blocked a request since the last call. None while sessions attach: each wakes all blocked
    /// requests, whose retries are slowed only if they share a lane.
    pub(crate) fn take_obstacle(&mut self) -> Option<InodeId> {
        self.wakeups.take_obstacle().filter(|_| self.recovery.absent().is_empty())
    }

    fn breaks(&self, rule: Sabotage) -> bool {
        self.sabotage == rule
    }

    /// Other sessions that have any of these rights, without the suspended ones that only cache the inode.
    fn others(&self, than: SessionId, inode: InodeId, with: Rights) -> impl Iterator<Item = SessionId> {
        self.leases.holders(than, inode, with).filter(move |it| !self.is_void(*it, inode))
    }
}

/// The leases while their table stands still.
pub(crate) struct Lessor<'a, L = &'a mut Leases> {
    all: L,
    pub(crate) table: &'a Table,
    /// Orphans whose reaping is proposed.
    reaping: &'a BTreeSet<InodeId>,
    now_ms: u64,
    /// Of the grants that are being made.
    stamp: u64,
    /// A step was left out because the access is shared. The answer must be discarded.
    pub(crate) needs_exclusive: bool,
}

impl Lessor<'_> {
    /// To be called first, behind a read barrier of this term. False if a later term has begun.
    pub(crate) fn lead(&mut self, term: Term) -> bool {
        if term > self.all.term {
            let (table, sessions) = (self.table, self.table.sessions());
            let absent = sessions.iter().copied().filter(|_| table.gives_leases()).collect();
            *self.all = Leases {
                term,
                recovery: Recovery::new(absent, |it| table.may_defer(it), table.next_inode(), self.now_ms),
                bypass: Bypass::new(sessions.iter().copied().filter(|it| table.marked_term(*it) != 0).collect()),
                leases: self.all.leases.for_next_term(),
                // An entry that was let through in a former term may be proposed only now.
                claims: std::mem::take(&mut self.all.claims),
                sabotage: self.all.sabotage,
                ..Leases::default()
            };
            for session in sessions.into_iter().filter(|it| is_suspension(table.suspension_number(*it))) {
                self.all.suspend(session, self.now_ms);
                self.follow_record(session);
            }
        }
        term == self.all.term
    }

    /// Forgets what has run out, and keeps the bound. Returns the sessions that have not answered a recall, or attached, in time.
    pub(crate) fn tidy(&mut self) -> BTreeSet<SessionId> {
        let (table, now_ms) = (self.table, self.now_ms);
        self.forget_ended();
        self.all.recovery.tidy(now_ms);
        self.all.leases.tidy(now_ms);
        self.all.contests.tidy(now_ms);
        self.all.directories.tidy(now_ms);
        self.all.locks.tidy(now_ms);
        self.all.quotas.tidy(|it| table.is_orphan(it), now_ms);
        // A later leader could not cut the write-backs of pages that others have outdated.
        self.need_suspended(self.all.recalls.with_outdated().map(|it| it.session).collect());
        self.all.bypass.end_round();
        if self.all.bypass.was_wanted() && !table.marks_sessions() {
            self.all.suspensions.need(self.all.recovery.absent(), now_ms);
        }
        self.all.suspensions.tidy(|it| table.has_session(it), now_ms);
        if let Some((session, inodes)) = self.all.leases.excess(self.all.sessions.ids()) {
            inodes.into_iter().for_each(|inode| self.send_once(session, inode, RecallKind::Unused));
            self.need_suspended(vec![session]);
        }
        let Leases { suspensions, recovery, recalls, .. } = &mut *self.all;
        let age_ms = |session, asked_ms| suspensions.time_to_answer_ms(session, asked_ms, now_ms);
        let mut late = recalls.review(|it| age_ms(it.session, it.issued_ms));
        late.extend(
            recovery.absent().iter().filter(|it| age_ms(**it, recovery.waiting_since_ms()) > ANSWER_TIMEOUT_MS),
        );
        late
    }

    fn add_rights(&mut self, session: SessionId, inode: InodeId, rights: Rights) {
        let rights = self.all.leases.rights(session, inode) | rights;
        self.set_lease(session, inode, Lease { rights, stamp: self.all.last_stamp() });
    }

    /// Drops all that belongs to sessions which the table has ended.
    fn forget_ended(&mut self) {
        let (all, table) = (&mut *self.all, self.table);
        all.recovery.forget_ended(|it| table.has_session(it));
        for session in all.sessions.remove_ended(|it| table.has_session(it)) {
            all.leases.leave(session);
            all.recalls.leave(session);
            all.locks.leave(session);
            all.rates.leave(session);
            all.user_rates.leave(session);
            all.wakeups.wake(lane_of(session));
        }
        all.wakeups.wake_blocked();
        self.wake_waiters();
    }

    fn send(&mut self, session: SessionId, recall: Recall) {
        let (all, issued_ms) = (&mut *self.all, self.now_ms);
        let recall = Recall { stamp: all.leases.next_stamp(), ..recall };
        if all.sessions.contains(session) {
            let lapses_ms = all.sessions.cache_expiry_ms(session);
            let cached = all.leases.ranges(session, InodeId(recall.inode)).cached;
            all.recalls.issue(Pending { session, recall, issued_ms, lapses_ms, cached, ..Pending::default() });
            all.wakeups.wake(lane_of(session));
        }
    }

    fn send_once(&mut self, session: SessionId, inode: InodeId, kind: RecallKind) {
        if !self.all.recalls.contains(session, inode, kind) {
            self.send(session, recall_of(kind, inode));
        }
    }

    /// Recalls the leases of others that have one of these rights.
    fn recall(&mut self, asker: SessionId, inode: InodeId, with: Rights) {
        let mut recalled: BTreeSet<_> =
            self.all.recalls.of(inode, RecallKind::Cache).map(|pending| pending.session).collect();
        if self.all.breaks(Sabotage::SuspendedCachesKept) {
            recalled.extend(self.all.suspensions.sessions());
        }
        let holders: Vec<_> = self.all.leases.holders(asker, inode, with).filter(|it| !recalled.contains(it)).collect();
        holders.into_iter().for_each(|session| self.recall_cache(session, inode));
    }

    fn recall_cache(&mut self, session: SessionId, inode: InodeId) {
        self.send(session, recall_of(RecallKind::Cache, inode));
        if self.is_directory_for(session, inode) {
            let expiry_ms = self.all.sessions.cache_expiry_ms(session);
            self.all.leases.keep_names(session, inode, expiry_ms);
        }
    }
}

impl<L: LeaseAccess> Lessor<'_, L> {
    pub(crate) fn is_attached(&self, session: SessionId) -> bool {
        self.all.sessions.is_attached(session)
    }

    pub(crate) fn is_suspended(&self, session: SessionId) -> bool {
        self.all.is_suspended(session)
    }

    fn is_directory_for(&self, session: SessionId, inode: InodeId) -> bool {
        self.table.kind_of(self.table.shown(session, inode).inode) == Some(Kind::Directory)
    }

    /// Whether a session's request must wait for its keep-alive. Watches return revoked rights, for which the keep-alive waits.
    pub(crate) fn must_resume(&self, session: SessionId, watches: bool) -> bool {
        self.is_suspended(session) && !(watches && self.all.has_revoked_right(session))
    }
}

fn recall_of(kind: RecallKind, inode: InodeId) -> Recall {
    Recall { kind: kind.into(), inode: inode.0, ..Recall::default() }
}
