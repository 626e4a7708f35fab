//! The lease table: rights of sessions to inodes, as one leader knows them in one term (D5, decision 21). Nothing of it is replicated.
//!
//! No request waits *in* the table. One that finds a lease in its way has it recalled and is told "not yet"; its caller keeps it, and
//! tries again when the table is [stirred](Leases::take_stirred) or time has passed. So a request that is lost, doubled or given up
//! leaves nothing to clean up, and holds up no other (R17).

mod appends;
mod barrier;
mod bypass;
mod census;
mod claims;
mod contests;
mod deferring;
mod directories;
mod grants;
mod lanes;
mod limit;
mod listing;
mod local_locks;
mod mappings;
mod prefetch;
mod programs;
mod ranges;
mod rates;
mod scarcity;
mod shared;
mod succession;
mod suspension;
mod switching;
#[cfg(test)]
mod tests;
mod watching;

pub(crate) use claims::Claim;
pub(crate) use grants::listed_max;
pub(crate) use lanes::{BLOCKED_LANE, LANES, lane_of, lane_of_inode};
pub(crate) use limit::LeaseLimit;
pub(crate) use shared::{LeaseAccess, SharedLessor};

use crate::lease_records::{Lease, Records};
use crate::sabotage::Sabotage;
use bytes::Bytes;
use contests::Contests;
use directories::Directories;
use holdfast_common::limits::{CACHE_VALIDITY_MS, SESSION_LEASE_MS};
use holdfast_common::{InodeId, Rights, SessionId, Term};
use holdfast_proto::advisory_locks::LockTable;
use holdfast_proto::lease::{ByteRange, LockAnswer, Recall, RecallKind, Unsettled};
use holdfast_proto::meta::Kind;
use holdfast_table::{Need, Table};
use ranges::Ranges;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};

/// A renewal has run out after this, also by a clock that is a tenth slower.
const LAPSE_MS: u64 = CACHE_VALIDITY_MS as u64 / 10 * 11;
/// A session that leaves a recall unanswered for this long, or does not attach, is renewed no more: it expires after four leases in all (R20).
const PATIENCE_MS: u64 = 3 * SESSION_LEASE_MS as u64;
/// Time between two rounds of the upkeep that counts against absent sessions. A leader that stood still could not hear them.
const ROUND_MS_MAX: u64 = 2000;
/// Leases that are asked back in one round of the upkeep, when the table is nearly full.
const ASKED_BACK_MAX: usize = 4096;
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

/// A session that has begun to attach.
#[derive(Debug, Default)]
struct Holder {
    is_attached: bool,
    /// Its last renewal has run out by then.
    believes_until_ms: u64,
    /// Unanswered, by stamp.
    recalls: BTreeMap<u64, InodeId>,
    /// Number of its newest watch, and whether that is being kept.
    last_watch: (u64, bool),
    /// Number and answer of its last request about locks.
    last_lock: (u64, LockAnswer),
    /// The last barrier that it has flushed for. Every watch of a client reports it.
    flushed_barrier: Option<u64>,
    rates: rates::Reported,
    /// Its host is shutting down.
    is_leaving: bool,
    /// See [`holdfast_proto::lease::Watch::programs`].
    programs: Vec<u64>,
}

/// A recall that is not acknowledged.
#[derive(Debug)]
struct Pending {
    session: SessionId,
    recall: Recall,
    issued_ms: u64,
    /// From then on the session's cache is not believed without this recall: every later renewal carries it.
    lapses_ms: u64,
    /// For a recall of pages: the bytes that may be cached until it is acknowledged, and those that others have changed.
    cached: ByteRange,
    changed: Vec<ByteRange>,
    /// A request has waited for it.
    is_awaited: bool,
    /// Its kernel cannot drop the pages before a change of that session returns.
    is_blocked: bool,
}

/// A directory of which a session has no lease, while its kernel may still show names.
#[derive(Debug, Default)]
struct Fading {
    until_ms: u64,
    recalled: BTreeSet<Bytes>,
}

/// Leases and locks of one table.
#[derive(Debug, Default)]
pub(crate) struct Leases {
    term: Term,
    /// Orders all grants and recalls.
    pub(crate) stamp: AtomicU64,
    leases: Records,
    pub(crate) limit: LeaseLimit,
    holders: BTreeMap<SessionId, Holder>,
    rate_share: rates::Share,
    /// By inode and stamp.
    recalls: BTreeMap<(InodeId, u64), Pending>,
    fading: BTreeMap<(InodeId, SessionId), Fading>,
    /// Inodes and names that entries in the log are about to change, each with a stamp of its own.
    claims: BTreeMap<(InodeId, u64), (SessionId, Need)>,
    /// The keys of the claims that write mapped pages back.
    write_backs: BTreeSet<(InodeId, u64)>,
    contests: Contests,
    directories: Directories,
    /// Only for leases on shared files; any other lease has the default.
    ranges: BTreeMap<(InodeId, SessionId), Ranges>,
    appenders: BTreeMap<InodeId, appends::Appender>,
    /// The writes that attaches have reported, until all sessions have attached.
    unsettled: Vec<(SessionId, Unsettled)>,
    /// Sessions from former terms that have not attached. They may hold anything of files below `first_new`.
    absent: BTreeSet<SessionId>,
    /// Those of them that a former leader may have allowed to defer changes.
    absent_deferring: BTreeSet<SessionId>,
    first_new: InodeId,
    /// Time for which they were waited for, as of `tidied_ms`.
    absent_for_ms: u64,
    tidied_ms: u64,
    /// Times until which sessions may believe a former leader.
    former: BTreeMap<SessionId, u64>,
    /// A replica waits to show another tree. No directory is leased until then.
    switching_until_ms: u64,
    locks: LockTable,
    local_locks: local_locks::LocalLocks,
    /// Files of which a session may have made a lock shared in a former term, unheard. Nobody else locks them before it asks again.
    downgrading: BTreeMap<SessionId, InodeId>,
    /// The last barrier for which all watches were woken.
    announced_barrier: u64,
    outage: barrier::Outage,
    scarcity: scarcity::Scarcity,
    suspensions: suspension::Suspensions,
    stalled: BTreeSet<SessionId>,
    recorded: succession::Recorded,
    bypass: bypass::Bypass,
    census: census::Census,
    /// A bit for each lane.
    stirred: u128,
    /// The first inode in the way of the current request.
    obstacle: Option<InodeId>,
    sabotage: Sabotage,
}

impl Leases {
    pub(crate) fn sabotaged(sabotage: Sabotage) -> Self {
        Self { sabotage, ..Self::default() }
    }

    /// Whether a session that has ended may still rely on its cache.
    pub(crate) fn has_promises(&self, now_ms: u64) -> bool {
        self.fading
            .values()
            .map(|fading| &fading.until_ms)
            .chain(self.former.values())
            .any(|until_ms| now_ms < *until_ms)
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
        self.stamp.load(Ordering::Relaxed)
    }

    fn next_stamp(&self) -> u64 {
        self.stamp.fetch_add(1, Ordering::Relaxed) + 1
    }

    fn breaks(&self, rule: Sabotage) -> bool {
        self.sabotage == rule
    }

    fn rights(&self, session: SessionId, inode: InodeId) -> Rights {
        self.leases.get(session, inode).map_or(Rights::empty(), |lease| lease.rights)
    }

    fn set(&mut self, session: SessionId, inode: InodeId, lease: Lease) {
        if !self.holders.contains_key(&session) {
            return;
        }
        if lease.rights.is_empty() {
            self.ranges.remove(&(inode, session));
        }
        self.leases.set(session, inode, lease);
    }

    /// Other sessions that have any of these rights.
    fn holders_of(&self, than: SessionId, inode: InodeId, with: Rights) -> impl Iterator<Item = SessionId> {
        self.leases.between(inode, inode, with).into_iter().map(|key| key.1).filter(move |it| *it != than)
    }

    /// The same, without the suspended sessions that only cache it.
    fn others(&self, than: SessionId, inode: InodeId, with: Rights) -> impl Iterator<Item = SessionId> {
        self.holders_of(than, inode, with).filter(move |it| !self.is_void(*it, inode))
    }

    /// Notes that a request waits for the recalls of an inode from other sessions.
    fn await_recalls(&mut self, asker: SessionId, inode: InodeId) {
        let recalls = self.recalls.range_mut((inode, 0)..=(inode, u64::MAX));
        recalls.for_each(|(_, pending)| pending.is_awaited |= pending.session != asker);
    }

    fn pending(&self, inode: InodeId, kind: RecallKind) -> impl Iterator<Item = &Pending> {
        let all = self.recalls.range((inode, 0)..=(inode, u64::MAX)).map(|(_, pending)| pending);
        all.filter(move |pending| pending.recall.kind() == kind)
    }

    fn is_recalled(&self, session: SessionId, inode: InodeId, kind: RecallKind) -> bool {
        self.pending(inode, kind).any(|pending| pending.session == session)
    }

    fn claims_on(&self, inode: InodeId) -> impl Iterator<Item = &(SessionId, Need)> {
        self.claims.range((inode, 0)..=(inode, u64::MAX)).map(|(_, claim)| claim)
    }

    fn believes_until_ms(&self, session: SessionId) -> u64 {
        self.holders.get(&session).map_or(0, |holder| holder.believes_until_ms)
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
            let inherits = self.table.gives_leases();
            let absent: BTreeSet<_> = self.table.sessions().into_iter().filter(|_| inherits).collect();
            *self.all = Leases {
                term,
                stamp: self.all.last_stamp().into(),
                limit: self.all.limit,
                // An entry that was let through in a former term may be proposed only now.
                claims: std::mem::take(&mut self.all.claims),
                write_backs: std::mem::take(&mut self.all.write_backs),
                former: absent.iter().map(|session| (*session, self.now_ms + LAPSE_MS)).collect(),
                absent_deferring: absent.iter().copied().filter(|session| self.table.may_defer(*session)).collect(),
                absent,
                tidied_ms: self.now_ms,
                first_new: self.table.next_inode(),
                bypass: bypass::Bypass::of_new_term(self.table),
                ..Leases::sabotaged(self.all.sabotage)
            };
            self.inherit_suspensions();
        }
        term == self.all.term
    }

    /// Forgets what has run out, and keeps the bound. Answers the sessions that have used up the leader's patience.
    pub(crate) fn tidy(&mut self) -> BTreeSet<SessionId> {
        let now_ms = self.now_ms;
        self.all.absent_for_ms += now_ms.saturating_sub(self.all.tidied_ms).min(ROUND_MS_MAX);
        self.all.tidied_ms = now_ms;
        self.forget_ended();
        self.all.fading.retain(|_, fading| now_ms < fading.until_ms);
        self.all.former.retain(|_, until_ms| now_ms < *until_ms);
        self.all.contests.tidy(now_ms);
        self.all.local_locks.tidy(now_ms);
        self.tidy_scarcity();
        self.tidy_writers();
        self.tidy_mappings();
        self.tidy_suspensions();
        self.all.stalled = self.all.find_stalled(now_ms);
        self.all.directories.tidy(now_ms);
        if self.all.leases.count() > self.all.limit.0 / 8 * 7
            && let Some(&session) = self.all.holders.keys().max_by_key(|session| self.all.leases.count_of(**session))
        {
            let oldest = self.all.leases.inodes_of(session, ASKED_BACK_MAX);
            oldest.into_iter().for_each(|inode| self.send_once(session, inode, RecallKind::Unused));
            self.need_suspended(vec![session]);
        }
        let is_late = |session, asked_ms| self.all.time_to_answer_ms(session, asked_ms, now_ms) > PATIENCE_MS;
        let overdue = self.all.recalls.values().filter(|it| it.is_due() && is_late(it.session, it.issued_ms));
        let absent = self.all.absent.iter().filter(|it| is_late(**it, now_ms.saturating_sub(self.all.absent_for_ms)));
        overdue.map(|pending| pending.session).chain(absent.copied()).collect()
    }

    /// Whether no session can have opened an orphan under a lease, and no kernel refers to it. Holders are asked to give it up.
    pub(crate) fn may_reap(&mut self, orphan: InodeId) -> bool {
        let holders: Vec<_> = self.all.holders_of(SessionId(0), orphan, Rights::READ | Rights::DEFER).collect();
        holders.iter().for_each(|session| self.send_once(*session, orphan, RecallKind::Unused));
        let breaks = |rule| self.all.breaks(rule);
        let is_known = !self.may_be_held(SessionId(0), orphan) || breaks(Sabotage::ReapedBeforeAttached);
        if breaks(Sabotage::OpenFilesReaped) {
            return true;
        }
        // The census need not wait for the holders: one that has the file open reports it.
        let is_unreferenced =
            is_known && (self.reaping.contains(&orphan) || self.all.census.clears(orphan, self.now_ms));
        holders.is_empty() && (is_unreferenced || (is_known && self.all.breaks(Sabotage::ReferencesIgnored)))
    }

    /// The same for all files in a range of inodes.
    pub(crate) fn are_unused(&mut self, first: InodeId, last: InodeId) -> bool {
        let opening = self.all.leases.between(first, last, Rights::READ).into_iter();
        let files = opening.filter(|(inode, _)| self.table.kind_of(*inode) == Some(Kind::File));
        let held = Vec::from_iter(files.take(ASKED_BACK_MAX));
        held.iter().for_each(|(inode, session)| self.send_once(*session, *inode, RecallKind::Unused));
        held.is_empty() && self.all.absent.is_empty()
    }

    fn add_rights(&mut self, session: SessionId, inode: InodeId, rights: Rights) {
        self.set_lease(
            session,
            inode,
            Lease { rights: self.all.rights(session, inode) | rights, stamp: self.all.last_stamp() },
        );
    }

    fn send_once(&mut self, session: SessionId, inode: InodeId, kind: RecallKind) {
        if !self.all.is_recalled(session, inode, kind) {
            self.send(session, recall_of(kind, inode));
        }
    }

    /// Drops all that belongs to sessions which the table has ended.
    fn forget_ended(&mut self) {
        let (all, table) = (&mut *self.all, self.table);
        all.absent.retain(|session| table.has_session(*session));
        all.absent_deferring.retain(|session| table.has_session(*session));
        all.former.retain(|session, _| table.has_session(*session));
        all.downgrading.retain(|session, _| table.has_session(*session));
        for (session, holder) in all.holders.extract_if(.., |session, _| !table.has_session(*session)) {
            all.leases.remove_all_of(session);
            holder.recalls.into_iter().for_each(|(stamp, inode)| _ = all.recalls.remove(&(inode, stamp)));
            all.ranges.retain(|(_, holder), _| *holder != session);
            all.locks.leave(session.0);
            all.local_locks.leave(session);
            all.stirred |= 1 << lane_of(session);
        }
        all.stir_blocked();
        self.wake_waiters();
    }

    fn wake_waiters(&mut self) {
        for wait in self.all.locks.take_woken() {
            let recall = Recall { wait: wait.id, ..recall_of(RecallKind::Wake, InodeId(wait.lock.inode)) };
            self.send(SessionId(wait.lock.session), recall);
        }
    }

    fn send(&mut self, session: SessionId, recall: Recall) {
        let (stamp, inode) = (self.all.next_stamp(), InodeId(recall.inode));
        let Some(holder) = self.all.holders.get_mut(&session) else { return };
        holder.recalls.insert(stamp, inode);
        let (issued_ms, lapses_ms) = (self.now_ms, holder.believes_until_ms);
        let cached = self.all.ranges_of(session, inode).cached;
        let (recall, changed) = (Recall { stamp, ..recall }, Vec::new());
        let pending =
            Pending { session, recall, issued_ms, lapses_ms, cached, changed, is_awaited: false, is_blocked: false };
        self.all.recalls.insert((inode, stamp), pending);
        self.all.stirred |= 1 << lane_of(session);
    }

    /// Recalls the leases of others that have one of these rights.
    fn recall(&mut self, asker: SessionId, inode: InodeId, with: Rights) {
        let mut recalled: BTreeSet<_> =
            self.all.pending(inode, RecallKind::Cache).map(|pending| pending.session).collect();
        if self.all.breaks(Sabotage::SuspendedCachesKept) {
            recalled.extend(self.all.suspended());
        }
        let holders: Vec<_> = self.all.holders_of(asker, inode, with).filter(|it| !recalled.contains(it)).collect();
        holders.into_iter().for_each(|session| self.recall_cache(session, inode));
    }

    fn recall_cache(&mut self, session: SessionId, inode: InodeId) {
        self.send(session, recall_of(RecallKind::Cache, inode));
        if self.is_directory_for(session, inode) {
            let until_ms = self.all.believes_until_ms(session);
            self.all.fading.insert((inode, session), Fading { until_ms, recalled: BTreeSet::new() });
        }
    }
}

impl<L: LeaseAccess> Lessor<'_, L> {
    pub(crate) fn is_attached(&self, session: SessionId) -> bool {
        self.all.holders.get(&session).is_some_and(|holder| holder.is_attached)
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

    /// Whether a request for an inode must wait for a session that has not attached.
    fn awaits_absent(&self, asker: SessionId, inode: InodeId) -> bool {
        (self.may_be_held(asker, inode) && !self.bypass(inode)).then(|| self.all.need_absent()).is_some()
    }

    /// Whether such a session may yet take back rights to an inode.
    fn is_in_doubt(&self, asker: SessionId, inode: InodeId) -> bool {
        self.may_be_held(asker, inode) && !self.is_bypassed(inode)
    }

    /// Whether another session that has not attached may have the file open (R19), or may have deferred changes of the inode (R21).
    fn may_be_held(&self, asker: SessionId, inode: InodeId) -> bool {
        let has_other = |sessions: &BTreeSet<SessionId>| sessions.iter().any(|session| *session != asker);
        let may_be_deferred = has_other(&self.all.absent_deferring) && !self.all.breaks(Sabotage::DeferringNotAwaited);
        inode < self.all.first_new
            && has_other(&self.all.absent)
            && (may_be_deferred || self.table.kind_of(inode) == Some(Kind::File))
            && !self.all.rights(asker, inode).intersects(Rights::HOLD_BACK | Rights::DEFER)
            && !self.all.breaks(Sabotage::AbsentNotAwaited)
    }

    /// Whether another session may still show what a former leader granted.
    fn is_former_believed(&self, asker: SessionId) -> bool {
        self.all.former.iter().any(|(session, until_ms)| *session != asker && self.now_ms < *until_ms)
            && !self.all.breaks(Sabotage::FormerLeasesIgnored)
    }
}

fn recall_of(kind: RecallKind, inode: InodeId) -> Recall {
    Recall { kind: kind.into(), inode: inode.0, ..Recall::default() }
}
