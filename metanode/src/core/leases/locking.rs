//! Requests about locks, and the recalls of the right to lock a file locally (decision 39).

use super::state::locks::Returned;
use super::{Lessor, recall_of};
use crate::sabotage::Sabotage;
use holdfast_common::{InodeId, SessionId};
use holdfast_proto::lease::{
    Lock, LockAction, LockAnswer, LockRequest, LockVerdict, Recall, RecallKind, ReturnedLocks,
};

/// A holder that has not answered a recall within this is taken for silent, and requests are no longer kept waiting for it.
const RETURN_MS_MAX: u64 = 2_000;

/// Whether the locks of other sessions bear on a request.
fn asks(request: &LockRequest) -> bool {
    matches!(request.action(), LockAction::Test | LockAction::Try | LockAction::Wait)
}

impl Lessor<'_> {
    /// Executes a request about locks once. Nothing while another session may hold some that it has not told.
    pub(crate) fn lock(&mut self, session: SessionId, request: &LockRequest) -> Option<LockAnswer> {
        if request.term != self.all.term.0 {
            return Some(LockAnswer { term: self.all.term.0, ..LockAnswer::default() });
        }
        let inode = InodeId(request.lock.unwrap_or_default().inode);
        let ahead = self.all.locks.ahead_of(session, inode);
        if asks(request) && !ahead.is_empty() {
            self.need_suspended(ahead);
            return None;
        }
        if (asks(request) && self.awaits_absent(session, inode)) || !self.all.sessions.contains(session) {
            return None;
        }
        let mut answer = match self.all.locks.repeated(session, request.number) {
            Some(answer) if !self.all.breaks(Sabotage::LocksExecutedAgain) => answer,
            _ => self.execute_lock(session, inode, request)?,
        };
        self.all.locks.note_answer(session, request.number, answer);
        answer.conflict.take_if(|lock| !self.table.access_of(session).reaches(InodeId(lock.inode)));
        self.wake_waiters();
        Some(answer)
    }

    fn execute_lock(&mut self, session: SessionId, inode: InodeId, request: &LockRequest) -> Option<LockAnswer> {
        if asks(request) {
            if let Some(holder) = self.recall_lock_right(session, inode) {
                // If the holder is silent, the asker is told to ask again, so that its other requests and its signals are not held up.
                let later = LockAnswer { term: request.term, verdict: LockVerdict::Later.into(), ..Default::default() };
                return (!self.is_returning(holder, inode)).then_some(later);
            }
            let lockers = self.all.locks.conflicts(session, request.lock.unwrap_or_default());
            if request.action() == LockAction::Wait {
                self.all.suspensions.need(&lockers, self.now_ms);
            } else if self.need_suspended(lockers) {
                // It would be refused for a lock that is about to end, with its suspended session.
                return None;
            }
        }
        // The acknowledgment of a recall would end the new right.
        let offers_right = request.wants_right
            && self.table.grants_lock_rights()
            && !self.all.recalls.contains(session, inode, RecallKind::Locks);
        Some(self.all.locks.execute(session, request, offers_right, self.now_ms))
    }

    /// Recalls another session's right to a file. Returns that session, unless the right is revoked.
    fn recall_lock_right(&mut self, asker: SessionId, inode: InodeId) -> Option<SessionId> {
        let (table, term) = (self.table, self.all.term.0);
        let holder = self.all.locks.want_right(asker, inode, |it| table.marked_term(it) == term, self.now_ms)?;
        self.send_once(holder, inode, RecallKind::Locks);
        self.all.locks.holder(inode)
    }

    /// Recalls all rights, and returns a page of the locks. Nothing while a right is about to return.
    pub(crate) fn list_locks(&mut self, after_inode: u64) -> Option<Vec<Lock>> {
        let rights = self.all.locks.begin_listing(self.now_ms);
        rights.iter().for_each(|(inode, holder)| self.send_once(*holder, *inode, RecallKind::Locks));
        let is_complete = !rights.iter().any(|(inode, holder)| self.is_returning(*holder, *inode));
        is_complete.then(|| self.all.locks.page_after(after_inode))
    }

    fn is_returning(&self, holder: SessionId, inode: InodeId) -> bool {
        let mut recalls = self.all.recalls.of(inode, RecallKind::Locks);
        !self.all.is_suspended(holder)
            && recalls.any(|it| it.session == holder && self.now_ms < it.issued_ms + RETURN_MS_MAX)
    }

    pub(super) fn take_back_locks(&mut self, session: SessionId, returned: &ReturnedLocks) {
        let all = &mut *self.all;
        match all.locks.take_back(session, returned, all.sabotage, self.now_ms) {
            Some(Returned::Locks) => all.wakeups.wake_inode(InodeId(returned.inode)),
            Some(Returned::Unused) => all.wakeups.wake_blocked(),
            Some(Returned::Lost) => all.suspensions.refute(session),
            None => {}
        }
    }

    pub(super) fn wake_waiters(&mut self) {
        for wait in self.all.locks.take_woken() {
            let recall = Recall { wait: wait.id, ..recall_of(RecallKind::Wake, InodeId(wait.lock.inode)) };
            self.send(SessionId(wait.lock.session), recall);
        }
    }
}
