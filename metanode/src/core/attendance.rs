//! Attendance: the leader's soft knowledge of sessions and of what they have open. Pure: the monotonic time is
//! passed in, in milliseconds.
//!
//! Nothing of it is replicated. A new leader knows nobody's open files until every session has attached in its term
//! with its whole list; until then it reaps no orphan (docs/internals/decisions/0014-deletion.md).

mod waiting_uses;

use super::leases::{LeaseLimit, Leases, Lessor, SharedLessor};
use super::zones::SurvivingZone;
use crate::sabotage::Sabotage;
use holdfast_common::limits::{BROKEN_PATHS_MAX, SESSION_TIMEOUT_S};
use holdfast_common::{DiskId, InodeId, SessionId, Term};
use holdfast_proto::network::BrokenPath;
use holdfast_table::Table;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use waiting_uses::WaitingUses;

/// A session that was silent for longer may be ended (R20).
const SILENCE_MS_MAX: u64 = SESSION_TIMEOUT_S * 1000;
/// Longest time between two looks at the silent that does not mean that this process could not hear: it stood still, or
/// waited for a majority without which keep-alives are not answered either.
const LOOK_GAP_MS_MAX: u64 = 5_000;

const _: () = assert!(LOOK_GAP_MS_MAX * 2 < SILENCE_MS_MAX);

/// A create that asked for its inode to be registered as open, from before it was proposed until it is registered.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct CreateTicket(u64);

#[derive(Debug)]
struct Attendee {
    renewed_ms: u64,
    attached: bool,
    /// Its expiry is proposed: no sign of life counts any more, and no keep-alive is answered (R20).
    ending: bool,
    /// Its last keep-alive was refused, because it is shunned.
    is_refused: bool,
    open: BTreeSet<InodeId>,
    /// Disks that did not answer it of late.
    unreached: BTreeSet<DiskId>,
    /// The nodes that it cannot reach, and whether only large messages fail.
    broken_paths: Vec<(u64, bool)>,
}

impl Attendee {
    fn new(renewed_ms: u64, attached: bool) -> Self {
        let (open, unreached) = (BTreeSet::new(), BTreeSet::new());
        Self { renewed_ms, attached, ending: false, is_refused: false, open, unreached, broken_paths: Vec::new() }
    }
}

/// The silence after which a session is suspended, and after which it ends. It is never suspended if they are equal.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Tolerance {
    pub(crate) timeout_ms: u64,
    pub(crate) limit_ms: u64,
}

/// What has become of a silent session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fate {
    Suspended,
    Ends,
}

/// Inodes that a session says it has open, all of them.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OpenList<'a> {
    /// Term of the leader that asked for it. A list for another one is not taken: what was opened since may be missing,
    /// and would be reaped. [`Term::ZERO`]: nobody asked; the leader of the term in which the session was opened takes
    /// it. `None`: of a former client, and believed.
    pub(crate) of_term: Option<Term>,
    pub(crate) open: &'a [u64],
}

/// Sessions and open inodes as one leader knows them in one term.
#[derive(Debug, Default)]
pub(crate) struct Attendance {
    term: Term,
    /// Time of the last look for silent sessions.
    looked_ms: Option<u64>,
    sessions: BTreeMap<SessionId, Attendee>,
    open_counts: BTreeMap<InodeId, u32>,
    /// Creates under way.
    creates: BTreeSet<u64>,
    next_create: u64,
    /// Orphans seen, with the first create that began after: an earlier one may be about to register it as open.
    seen: BTreeMap<InodeId, u64>,
    /// Orphans whose reaping is proposed: nobody may open them any more.
    reaping: BTreeSet<InodeId>,
    /// Sessions that leave recalls unanswered, or do not attach: no sign of life counts (R20).
    pub(crate) shunned: BTreeSet<SessionId>,
    /// They follow the term by themselves, behind a read barrier.
    pub(crate) leases: Leases,
    pub(crate) surviving_zone: SurvivingZone,
    pub(super) uses: WaitingUses,
    sabotage: Sabotage,
}

impl Attendance {
    pub(crate) fn sabotaged(sabotage: Sabotage) -> Self {
        Self { sabotage, leases: Leases::new(LeaseLimit::default(), 0, sabotage), ..Self::default() }
    }

    /// The leases beside their table, at a moment.
    pub(crate) fn lessor<'a>(&'a mut self, table: &'a Table, now_ms: u64) -> Lessor<'a> {
        self.leases.at(table, &self.reaping, now_ms)
    }

    pub(crate) fn shared_lessor<'a>(&'a self, table: &'a Table, now_ms: u64) -> SharedLessor<'a> {
        self.leases.shared_at(table, &self.reaping, now_ms)
    }

    /// Follows the table's sessions, ascending; in a new term all must attach again.
    pub(crate) fn follow(&mut self, term: Term, sessions: &[SessionId], now_ms: u64) {
        if term > self.term {
            let (creates, leases) = (std::mem::take(&mut self.creates), std::mem::take(&mut self.leases));
            *self = Self { term, creates, leases, next_create: self.next_create, ..Self::sabotaged(self.sabotage) };
        }
        sessions.iter().for_each(|session| self.meet(*session, now_ms));
        let gone: Vec<SessionId> =
            self.sessions.keys().filter(|id| sessions.binary_search(id).is_err()).copied().collect();
        gone.into_iter().for_each(|session| self.leave(session));
    }

    /// Whether the list answers the leader of this term.
    pub(crate) fn is_of(&self, term: Term) -> bool {
        self.term == term
    }

    /// A session of the table that may have been opened under another leader. Requests may come from sessions that the
    /// list did not have yet: a new leader looks at it before its first entry is applied.
    fn meet(&mut self, session: SessionId, now_ms: u64) {
        self.sessions.entry(session).or_insert_with(|| Attendee::new(now_ms, false));
    }

    /// A session that this leader opened itself has nothing open yet.
    pub(crate) fn enter(&mut self, session: SessionId, now_ms: u64) {
        self.sessions.insert(session, Attendee::new(now_ms, true));
    }

    /// A session ended.
    pub(crate) fn leave(&mut self, session: SessionId) {
        let Some(attendee) = self.sessions.remove(&session) else { return };
        for inode in attendee.open {
            self.uncount(inode);
        }
    }

    pub(crate) fn renew(&mut self, session: SessionId, now_ms: u64) {
        let counts = !self.shunned.contains(&session) && !self.leases.is_suspended(session);
        if let Some(attendee) = self.sessions.get_mut(&session).filter(|_| counts) {
            (attendee.renewed_ms, attendee.is_refused) = (now_ms, false);
        }
    }

    /// Precedes a keep-alive. Returns whether a suspended session has resumed.
    pub(crate) fn resume(&mut self, session: SessionId, now_ms: u64) -> bool {
        self.meet(session, now_ms);
        let Some(attendee) = self.sessions.get(&session) else { return false };
        let may_resume = !attendee.ending || self.sabotage == Sabotage::EndingSessionsRenewed;
        may_resume && self.leases.resume(session, now_ms)
    }

    /// A keep-alive; answers whether the session must send its whole list. Nothing while its expiry is proposed: the client
    /// would count on a lease that the entry ends.
    pub(crate) fn keep_alive(
        &mut self,
        session: SessionId,
        released: &[u64],
        list: Option<OpenList<'_>>,
        now_ms: u64,
    ) -> Option<bool> {
        self.meet(session, now_ms);
        let kept = self.sabotage == Sabotage::EndingSessionsRenewed;
        let is_ending = self.sessions.get(&session).is_some_and(|attendee| attendee.ending) && !kept;
        let must_wait = self.leases.has_revoked_right(session) || self.leases.suspensions().is_recorded(session);
        if is_ending || self.shunned.contains(&session) || must_wait {
            self.sessions.get_mut(&session)?.is_refused = true;
            return None;
        }
        self.renew(session, now_ms);
        released.iter().for_each(|inode| self.close(session, InodeId(*inode)));
        let attached = self.sessions.get(&session)?.attached;
        let list = list.filter(|list| match list.of_term {
            Some(Term::ZERO) => attached,
            Some(term) => term == self.term,
            None => true,
        });
        // What was opened in this term before the list was made stays open.
        for inode in list.iter().flat_map(|list| list.open).copied().map(InodeId) {
            self.count(session, inode);
        }
        let attendee = self.sessions.get_mut(&session)?;
        attendee.attached |= list.is_some();
        Some(!attendee.attached)
    }

    /// Takes note of all disks and nodes that a client does not reach now.
    pub(crate) fn note_unreached(&mut self, session: SessionId, disks: &[u64], paths: &[BrokenPath]) {
        if let Some(attendee) = self.sessions.get_mut(&session) {
            attendee.unreached = disks.iter().copied().map(DiskId).collect();
            attendee.broken_paths =
                paths.iter().take(BROKEN_PATHS_MAX).map(|it| (it.to_node, it.loses_only_large)).collect();
        }
    }

    /// The broken paths of the sessions that are not suspended, each of which `describe` names.
    pub(crate) fn broken_paths(&self, describe: impl Fn(SessionId) -> String) -> Vec<BrokenPath> {
        let path = |session, &(to_node, loses_only_large)| BrokenPath {
            to_node,
            loses_only_large,
            from_node: 0,
            from_client: describe(session),
        };
        let affected = self.sessions.iter().filter(|(_, it)| !it.broken_paths.is_empty());
        let heard = affected.filter(|(session, _)| !self.leases.is_suspended(**session));
        let paths = heard.flat_map(|(session, it)| it.broken_paths.iter().map(|entry| path(*session, entry)));
        paths.take(BROKEN_PATHS_MAX).collect()
    }

    /// Disks that clients do not reach, each with their number.
    pub(crate) fn unreached(&self) -> BTreeMap<DiskId, u32> {
        let mut counts = BTreeMap::new();
        let disks = self.sessions.values().flat_map(|attendee| &attendee.unreached);
        disks.for_each(|disk| *counts.entry(*disk).or_default() += 1);
        counts
    }

    /// Registers an open; false if the inode is about to go.
    pub(crate) fn open(&mut self, session: SessionId, inode: InodeId, now_ms: u64) -> bool {
        if self.reaping.contains(&inode) {
            return false;
        }
        self.meet(session, now_ms);
        self.renew(session, now_ms);
        self.count(session, inode);
        true
    }

    /// Takes back an open that was registered of an inode that turned out not to exist.
    pub(crate) fn close(&mut self, session: SessionId, inode: InodeId) {
        if self.sessions.get_mut(&session).is_some_and(|attendee| attendee.open.remove(&inode)) {
            self.uncount(inode);
        }
    }

    /// Before a create that registers its inode as open is proposed.
    pub(crate) fn begin_create(&mut self) -> CreateTicket {
        self.next_create += 1;
        self.creates.insert(self.next_create);
        CreateTicket(self.next_create)
    }

    /// After the create was answered and registered.
    pub(crate) fn end_create(&mut self, ticket: &CreateTicket) {
        self.creates.remove(&ticket.0);
    }

    /// The sessions whose lease has run out, or that are ending. A gap between two looks is nobody's silence.
    pub(crate) fn silent(&mut self, now_ms: u64) -> Vec<SessionId> {
        let gap = now_ms.saturating_sub(self.looked_ms.replace(now_ms).unwrap_or(now_ms));
        if gap > LOOK_GAP_MS_MAX {
            self.sessions.values_mut().for_each(|attendee| attendee.renewed_ms += gap);
        }
        self.sessions.iter_mut().for_each(|(session, it)| it.ending |= self.leases.suspensions().is_refuted(*session));
        let is_silent = |it: &Attendee| it.ending || self.silence_ms(it, now_ms) > SILENCE_MS_MAX;
        self.sessions
            .iter()
            .filter(|(id, it)| is_silent(it) || self.leases.is_suspended(**id))
            .map(|(id, _)| *id)
            .collect()
    }

    fn silence_ms(&self, attendee: &Attendee, now_ms: u64) -> u64 {
        let factor = if self.sabotage == Sabotage::SessionsExpiredEarly { 4 } else { 1 };
        now_ms.saturating_sub(attendee.renewed_ms) * factor
    }

    /// Suspends or ends a silent session, unless it has been heard meanwhile. It is ending from then on, and is named again until the
    /// entry is applied, because one that was given up may still get into the log.
    pub(crate) fn judge(&mut self, session: SessionId, tolerance: Tolerance, now_ms: u64) -> Option<Fate> {
        let attendee = self.sessions.get(&session)?;
        let silence_ms = self.silence_ms(attendee, now_ms);
        // A former leader may have suspended it.
        let has_lapsed = silence_ms > tolerance.timeout_ms.max(SILENCE_MS_MAX) || self.leases.is_suspended(session);
        if !attendee.ending && !has_lapsed {
            return None;
        }
        // A client that runs, and ignores recalls, may still show the pages that they were for.
        let is_defiant = attendee.is_refused && self.shunned.contains(&session);
        let is_needed =
            self.leases.suspensions().is_needed(session, now_ms) && self.sabotage != Sabotage::SuspendedWritersIgnored;
        if attendee.ending || is_defiant || silence_ms > tolerance.limit_ms || is_needed {
            self.sessions.get_mut(&session)?.ending = true;
            return Some(Fate::Ends);
        }
        self.shunned.remove(&session);
        (!self.leases.is_suspended(session)).then(|| {
            self.leases.suspend(session, now_ms);
            Fate::Suspended
        })
    }

    /// Chooses the orphans that may be reaped now; they count as going from here on, until [`Self::reaped`].
    pub(crate) fn choose_orphans(&mut self, orphans: &[InodeId]) -> Vec<u64> {
        let broken = |rule| self.sabotage == rule;
        let oldest_create = self.creates.first().copied().filter(|_| !broken(Sabotage::ReapedUnderCreates));
        let oldest_create = oldest_create.unwrap_or(u64::MAX);
        let attached = |attendee: &Attendee| attendee.attached || broken(Sabotage::ReapedBeforeAttached);
        let all_attached = self.sessions.values().all(attached);
        let mut chosen = Vec::new();
        for inode in orphans {
            let next_create = self.next_create + 1;
            let first_later = *self.seen.entry(*inode).or_insert(next_create);
            if all_attached && oldest_create >= first_later && !self.is_open(*inode) {
                self.seen.remove(inode);
                self.reaping.insert(*inode);
                chosen.push(inode.0);
            }
        }
        chosen
    }

    /// Whether a session has told that it has the inode open. An open under a lease is not told.
    pub(crate) fn is_open(&self, inode: InodeId) -> bool {
        self.open_counts.contains_key(&inode) && self.sabotage != Sabotage::OpenFilesReaped
    }

    /// The same for any of these inodes, or whether a session has yet to tell.
    pub(crate) fn may_have_open(&self, inodes: RangeInclusive<InodeId>) -> bool {
        self.open_counts.range(inodes).next().is_some() || self.sessions.values().any(|it| !it.attached)
    }

    /// An inode got a name. If it was an orphan, it counts as a new one when it loses that again.
    pub(crate) fn linked(&mut self, inode: InodeId) {
        self.seen.remove(&inode);
    }

    /// Inodes that were taken for orphans, and are not known to be gone.
    pub(crate) fn suspects(&self) -> Vec<InodeId> {
        self.seen.keys().chain(&self.reaping).copied().collect()
    }

    /// These are gone, or have a name. What was reaped in part, or perhaps, stays closed to everybody until it is.
    pub(crate) fn reaped(&mut self, inodes: &[u64]) {
        for inode in inodes {
            self.reaping.remove(&InodeId(*inode));
            self.seen.remove(&InodeId(*inode));
        }
    }

    fn count(&mut self, session: SessionId, inode: InodeId) {
        if self.sessions.get_mut(&session).is_some_and(|attendee| attendee.open.insert(inode)) {
            *self.open_counts.entry(inode).or_default() += 1;
        }
    }

    fn uncount(&mut self, inode: InodeId) {
        if let Some(count) = self.open_counts.get_mut(&inode) {
            *count -= 1;
            if *count == 0 {
                self.open_counts.remove(&inode);
            }
        }
    }
}

#[cfg(test)]
mod tests;
