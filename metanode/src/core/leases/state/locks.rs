//! Advisory locks, and the right of one session to lock a file without asking (decision 39).
//!
//! While a session has the right, the lock table keeps the file's locks as of the grant, and no other session's request is judged by
//! them. The session returns the right together with its present locks. The right of a suspended session is *revoked* once the table
//! has marked it, and the session resumes only if its return shows that it held no lock.

use super::contests::GrantBackoff;
use crate::sabotage::Sabotage;
use holdfast_common::{InodeId, SessionId};
use holdfast_proto::advisory_locks::{LOCAL_FILES_MAX, LockTable, Wait};
use holdfast_proto::lease::{Lock, LockAction, LockAnswer, LockRequest, LockVerdict, ReturnedLocks};
use std::collections::{BTreeMap, BTreeSet};

/// No right is granted for this long after a request for the list of locks. Its repetition or next page comes sooner.
const LISTING_MS: u64 = 1_000;
/// A page of locks takes no further file beyond this many.
const LISTED_MAX: usize = 1024;

#[derive(Clone, Copy, Debug)]
struct Right {
    /// The number of the request whose answer granted it.
    number: u64,
    /// Another session has asked for a lock on the file.
    is_wanted: bool,
    is_revoked: bool,
}

/// A file for whose locks a request has waited.
#[derive(Debug, Default)]
struct Contention {
    last_asker: SessionId,
    backoff: GrantBackoff,
}

/// The outcome of the return of a right.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Returned {
    /// The lock table has the file's locks again.
    Locks,
    /// The right was revoked, and the session held no lock.
    Unused,
    /// The right was revoked, and the session has lost a lock.
    Lost,
}

#[derive(Debug, Default)]
pub(crate) struct Locks {
    table: LockTable,
    /// Number and answer of each session's last request.
    last_answers: BTreeMap<SessionId, (u64, LockAnswer)>,
    /// Files of which a session may have made a lock shared in a former term, unheard. Nobody else locks them before it asks again.
    downgrading: BTreeMap<SessionId, InodeId>,
    rights: BTreeMap<(SessionId, InodeId), Right>,
    /// Of the rights that are not revoked.
    holders: BTreeMap<InodeId, SessionId>,
    contended: BTreeMap<InodeId, Contention>,
    /// Suspended sessions whose rights are needed. The table is to mark them.
    needed: BTreeSet<SessionId>,
    listing_until_ms: u64,
}

impl Locks {
    /// Takes over the locks that a session held in a former term, and the file of its unanswered downgrade.
    pub(crate) fn reclaim(&mut self, session: SessionId, locks: impl Iterator<Item = Lock>, file: Option<InodeId>) {
        locks.for_each(|it| self.table.follow(LockAction::Try, Lock { session: session.0, ..it }, LockVerdict::Done));
        self.downgrading.extend(file.map(|inode| (session, inode)));
    }

    /// The sessions that must repeat their downgrades before this one may ask about a file.
    pub(crate) fn ahead_of(&self, session: SessionId, inode: InodeId) -> Vec<SessionId> {
        let is_behind = !self.downgrading.contains_key(&session);
        self.downgrading.iter().filter(|(_, file)| is_behind && **file == inode).map(|(other, _)| *other).collect()
    }

    /// The other sessions whose locks are in the way of this one.
    pub(crate) fn conflicts(&self, session: SessionId, lock: Lock) -> Vec<SessionId> {
        let lockers = self.table.conflicts(Lock { session: session.0, ..lock }).map(|held| SessionId(held.session));
        lockers.filter(|locker| *locker != session).collect()
    }

    pub(crate) fn may_have_lock(&self, session: SessionId, inode: InodeId) -> bool {
        self.table.on(inode.0).iter().any(|lock| lock.session == session.0) || self.holder(inode) == Some(session)
    }

    /// The last answer, if the request with this number is not new.
    pub(crate) fn repeated(&self, session: SessionId, number: u64) -> Option<LockAnswer> {
        let (last_number, answer) = self.last_answers.get(&session).copied().unwrap_or_default();
        (number <= last_number).then_some(answer)
    }

    pub(crate) fn note_answer(&mut self, session: SessionId, number: u64, answer: LockAnswer) {
        let last = self.last_answers.entry(session).or_default();
        *last = (number.max(last.0), answer);
        self.downgrading.remove(&session);
    }

    /// Executes a request. If `offers_right`, the answer grants the right to a file that no other session uses.
    pub(crate) fn execute(
        &mut self,
        session: SessionId,
        request: &LockRequest,
        offers_right: bool,
        now_ms: u64,
    ) -> LockAnswer {
        let answer = self.table.execute(session.0, request, now_ms);
        let (inode, action) = (InodeId(request.lock.unwrap_or_default().inode), request.action());
        // A session asks only about files for which it knows of no right.
        self.end_right(session, inode);
        let is_shared = self.contended.get(&inode).is_some_and(|it| it.last_asker != session);
        if is_shared || (action == LockAction::Wait && answer.verdict() == LockVerdict::Later) {
            self.contend(session, inode, now_ms);
        }
        let grants_right = offers_right
            && matches!((action, answer.verdict()), (LockAction::Try | LockAction::Wait, LockVerdict::Done))
            && now_ms >= self.listing_until_ms
            && self.contended.get(&inode).is_none_or(|it| it.backoff.is_over(now_ms))
            && self.holder(inode).is_none()
            && self.table.is_used_only_by(session.0, inode.0)
            && self.rights_of(session).count() < LOCAL_FILES_MAX;
        if grants_right {
            self.rights.insert((session, inode), Right { number: request.number, is_wanted: false, is_revoked: false });
            self.holders.insert(inode, session);
        }
        LockAnswer { grants_right, ..answer }
    }

    pub(crate) fn take_woken(&mut self) -> Vec<Wait> {
        self.table.take_woken()
    }

    /// The session whose right to a file is not revoked.
    pub(crate) fn holder(&self, inode: InodeId) -> Option<SessionId> {
        self.holders.get(&inode).copied()
    }

    /// Returns another session that has the right to a file. The right is revoked if that one is needed, and `is_marked`.
    pub(crate) fn want_right(
        &mut self,
        asker: SessionId,
        inode: InodeId,
        is_marked: impl Fn(SessionId) -> bool,
        now_ms: u64,
    ) -> Option<SessionId> {
        let holder = self.holder(inode).filter(|holder| *holder != asker)?;
        self.contend(asker, inode, now_ms);
        let right = self.rights.get_mut(&(holder, inode))?;
        (right.is_wanted, right.is_revoked) = (true, self.needed.contains(&holder) && is_marked(holder));
        if right.is_revoked {
            self.holders.remove(&inode);
            self.table.clear(inode.0);
        }
        Some(holder)
    }

    /// Adds those of the `suspended` sessions whose rights are wanted to the needed ones, and returns all that are.
    pub(crate) fn need_rights(&mut self, suspended: impl Iterator<Item = SessionId>) -> &BTreeSet<SessionId> {
        let wanted = Vec::from_iter(suspended.filter(|it| self.rights_of(*it).any(|right| right.is_wanted)));
        self.needed.extend(wanted);
        &self.needed
    }

    pub(crate) fn note_resumed(&mut self, session: SessionId) {
        self.needed.remove(&session);
    }

    pub(crate) fn has_revoked_right(&self, session: SessionId) -> bool {
        self.rights_of(session).any(|right| right.is_revoked)
    }

    /// Ends a right, and leaves the file's locks as the table has them. False if the right is revoked, and so stays.
    pub(crate) fn end_right(&mut self, session: SessionId, inode: InodeId) -> bool {
        if self.holder(inode) == Some(session) {
            self.holders.remove(&inode);
            self.rights.remove(&(session, inode));
        }
        !self.rights.contains_key(&(session, inode))
    }

    /// Takes a right back. A repeated or late return has no effect.
    pub(crate) fn take_back(
        &mut self,
        session: SessionId,
        returned: &ReturnedLocks,
        sabotage: Sabotage,
        now_ms: u64,
    ) -> Option<Returned> {
        let inode = InodeId(returned.inode);
        let right = self.rights.get(&(session, inode)).filter(|it| it.number == returned.number)?;
        if !right.is_revoked {
            self.end_right(session, inode);
            self.table.take_over(session.0, returned, now_ms);
            if sabotage == Sabotage::LocalLocksDropped {
                self.table.clear(inode.0);
            }
            Some(Returned::Locks)
        } else if returned.locks.is_empty() || sabotage == Sabotage::RevokedLocksConfirmed {
            self.rights.remove(&(session, inode));
            Some(Returned::Unused)
        } else {
            Some(Returned::Lost)
        }
    }

    /// Grants no rights for a while. Returns those that must be recalled for a list of the locks.
    pub(crate) fn begin_listing(&mut self, now_ms: u64) -> BTreeMap<InodeId, SessionId> {
        self.listing_until_ms = now_ms + LISTING_MS;
        self.holders.clone()
    }

    /// A page of locks, of whole files.
    pub(crate) fn page_after(&self, inode: u64) -> Vec<Lock> {
        let mut page = Vec::new();
        for locks in self.table.files_after(inode) {
            if page.len() >= LISTED_MAX {
                break;
            }
            page.extend(locks);
        }
        page
    }

    pub(crate) fn leave(&mut self, session: SessionId) {
        self.table.leave(session.0);
        self.last_answers.remove(&session);
        self.downgrading.remove(&session);
        self.rights.retain(|(holder, _), _| *holder != session);
        self.holders.retain(|_, holder| *holder != session);
        self.needed.remove(&session);
    }

    pub(crate) fn tidy(&mut self, now_ms: u64) {
        self.contended.retain(|_, contention| contention.backoff.is_recent(now_ms));
    }

    fn rights_of(&self, session: SessionId) -> impl Iterator<Item = &Right> {
        self.rights.range((session, InodeId(0))..=(session, InodeId(u64::MAX))).map(|(_, right)| right)
    }

    fn contend(&mut self, asker: SessionId, inode: InodeId, now_ms: u64) {
        let contention = self.contended.entry(inode).or_default();
        contention.last_asker = asker;
        contention.backoff.extend(now_ms);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: SessionId = SessionId(1);
    const B: SessionId = SessionId(2);
    const FILE: InodeId = InodeId(7);

    fn exclusive() -> Lock {
        Lock { inode: FILE.0, is_exclusive: true, ..Lock::default() }
    }

    /// The verdict, and whether the right comes with it.
    fn try_lock(locks: &mut Locks, session: SessionId) -> (LockVerdict, bool) {
        let action = LockAction::Try.into();
        let request = LockRequest { number: 1, action, lock: Some(exclusive()), ..LockRequest::default() };
        let answer = locks.execute(session, &request, true, 0);
        (answer.verdict(), answer.grants_right)
    }

    fn give_back(locks: &mut Locks, number: u64, held: Vec<Lock>) -> Option<Returned> {
        let returned = ReturnedLocks { inode: FILE.0, number, locks: held, ..ReturnedLocks::default() };
        locks.take_back(A, &returned, Sabotage::None, 0)
    }

    #[test]
    fn a_right_returns_once_with_its_locks_and_is_not_granted_again_while_the_file_is_contended() {
        let mut locks = Locks::default();
        assert_eq!(try_lock(&mut locks, A), (LockVerdict::Done, true));
        assert_eq!([A, B].map(|it| locks.want_right(it, FILE, |_| true, 0)), [None, Some(A)]);
        assert_eq!([2, 1, 1].map(|it| give_back(&mut locks, it, Vec::new())), [None, Some(Returned::Locks), None]);
        assert_eq!(try_lock(&mut locks, B), (LockVerdict::Done, false));
        assert_eq!(locks.conflicts(A, exclusive()), [B]);
        locks.leave(B);
        assert!(locks.page_after(0).is_empty());
    }

    #[test]
    fn a_right_is_revoked_once_its_holder_is_needed_and_marked_and_ends_only_if_it_was_unused() {
        let mut locks = Locks::default();
        try_lock(&mut locks, A);
        assert!(locks.need_rights([A].into_iter()).is_empty());
        locks.want_right(B, FILE, |_| true, 0);
        assert!(locks.need_rights([A].into_iter()).contains(&A));
        for is_marked in [false, true] {
            locks.want_right(B, FILE, |_| is_marked, 0);
            assert_eq!((locks.has_revoked_right(A), locks.may_have_lock(A, FILE)), (is_marked, !is_marked));
        }
        assert!(!locks.end_right(A, FILE));
        assert_eq!(give_back(&mut locks, 1, vec![exclusive()]), Some(Returned::Lost));
        assert_eq!(give_back(&mut locks, 1, Vec::new()), Some(Returned::Unused));
        assert!(!locks.has_revoked_right(A));
    }

    #[test]
    fn a_reclaimed_downgrade_goes_first_and_a_late_request_gets_the_last_answer() {
        let (mut locks, answer) = (Locks::default(), LockAnswer { term: 9, ..LockAnswer::default() });
        locks.reclaim(A, [exclusive()].into_iter(), Some(FILE));
        assert_eq!([A, B].map(|it| locks.ahead_of(it, FILE)), [vec![], vec![A]]);
        [5, 4].into_iter().for_each(|number| locks.note_answer(A, number, answer));
        assert_eq!([5, 6].map(|number| locks.repeated(A, number)), [Some(answer), None]);
        assert!(locks.ahead_of(B, FILE).is_empty());
        assert_eq!(try_lock(&mut locks, B), (LockVerdict::Taken, false));
    }
}
