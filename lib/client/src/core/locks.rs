//! Advisory locks: those that this mount holds, and its requests, which go to the leader one at a time.
//! Those for a file that the mount has the [right](rights) to lock locally are executed here.

mod rights;

use super::{Answer, Asker, Core, Files, Key, Moment, OpId, ReadResult, RequestId, State, missing};
use crate::{Error, FileHandle};
use holdfast_proto::advisory_locks::{LOCAL_LOCKS_MAX, LockTable};
use holdfast_proto::lease::{Lock, LockAction, LockAnswer, LockRequest, LockVerdict, ReturnedLocks};
use holdfast_proto::meta::read_request;
use rights::LockRights;
use std::collections::VecDeque;

/// One request adds two locks at most, by splitting one.
const ADDED_LOCKS_MAX: usize = 2;

#[derive(Debug, Default)]
pub(crate) struct Locks {
    /// As of the last reply or local request. With a table that gives no leases, locks are local and exist only here.
    own: LockTable,
    /// A request is executed even if its caller is gone, unless it takes a lock and is not the first. Without a reply it is repeated
    /// in the next term, whose attach lists `own`.
    queue: VecDeque<(OpId, LockRequest)>,
    /// The first in the queue takes a lock, and its caller is gone.
    is_first_abandoned: bool,
    /// Of the first in the queue.
    request: Option<RequestId>,
    /// The request in flight has asked for the right, and no recall has overtaken its answer.
    awaits_right: bool,
    sent_count: u64,
    rights: LockRights,
}

impl Locks {
    /// Whether the leader has the same locks, and no request is in progress.
    pub(super) fn is_idle(&self) -> bool {
        self.queue.is_empty() && self.rights.is_empty()
    }

    /// Whether the leader may count the right to lock a file locally as granted.
    pub(super) fn has_right(&self, inode: u64) -> bool {
        self.rights.contains(inode)
    }

    pub(super) fn has_returns(&self) -> bool {
        self.rights.has_returns()
    }

    pub(super) fn recall_right(&mut self, inode: u64) {
        self.awaits_right &= self.queue.front().is_none_or(|(_, first)| inode_of(first) != inode);
        self.rights.give_up(inode);
    }

    pub(super) fn give_up_rights(&mut self) {
        self.rights.give_up_all();
    }

    /// The rights that the next watch returns.
    pub(super) fn send_returns(&mut self, now: Moment) -> Vec<ReturnedLocks> {
        let returns = self.rights.send_returns().into_iter();
        returns.map(|(inode, number)| self.own.hand_over(inode, number, milliseconds(now))).collect()
    }

    /// The leader has answered a watch.
    pub(super) fn watched(&mut self, now: Moment) {
        self.rights.confirm_returns();
        self.rights.give_up_idle(now);
    }

    fn has_room(&self, inode: u64) -> bool {
        self.own.on(inode).len() + ADDED_LOCKS_MAX <= LOCAL_LOCKS_MAX
    }

    /// The handles that hold locks on a file.
    pub(super) fn handles_on(&self, inode: u64) -> impl Iterator<Item = u64> {
        self.own.on(inode).iter().map(|lock| lock.handle)
    }

    pub(super) fn restore(&mut self, locks: &[Lock], sent_count: u64) {
        locks.iter().for_each(|lock| self.own.follow(LockAction::Try, *lock, LockVerdict::Done));
        self.sent_count = sent_count;
    }

    pub(super) fn all(&self) -> Vec<Lock> {
        self.own.files_after(0).flatten().copied().collect()
    }

    /// Whether this mount holds or has requested a matching lock on a file. Most closes then need no request.
    pub(crate) fn has(&self, inode: u64, is_meant: impl Fn(&Lock) -> bool) -> bool {
        let queued = self.queue.iter().skip(self.is_first_abandoned.into());
        let wanted = queued.filter_map(|(_, request)| request.lock.as_ref());
        self.own.on(inode).iter().chain(wanted).any(|lock| lock.inode == inode && is_meant(lock))
    }

    /// The caller of a request is gone, and will never release a lock that it gets.
    pub(super) fn abandon(&mut self, op: OpId) {
        match self.queue.iter().position(|(queued, request)| *queued == op && takes(request)) {
            Some(0) => self.is_first_abandoned = true,
            Some(at) => _ = self.queue.remove(at),
            None => {}
        }
    }

    /// The action that reverts a lock request. A conversion cannot be reverted safely.
    fn undo(&self, request: &LockRequest, verdict: LockVerdict) -> Option<LockAction> {
        match verdict {
            LockVerdict::Done if !self.own.holds_part_of(&request.lock?) => Some(LockAction::Unlock),
            LockVerdict::Later if request.action() == LockAction::Wait => Some(LockAction::Cancel),
            _ => None,
        }
    }

    /// Marks the ledger's records that a request may change: it can end locks that its owner took through other handles.
    fn touch_lockers(&self, request: &LockRequest, files: &mut Files) {
        let lock = request.lock.unwrap_or_default();
        let owned = self.own.on(lock.inode).iter().filter(|held| held.owner == lock.owner);
        files.touched.extend(owned.chain([&lock]).map(|held| Key::Handle(held.handle)));
    }

    pub(super) fn sent_count(&self) -> u64 {
        self.sent_count
    }
}

impl Core {
    pub(super) fn begin_lock(&mut self, op: OpId, request: LockRequest) -> Result<(), Error> {
        if matches!(request.action(), LockAction::Test | LockAction::Try | LockAction::Wait | LockAction::Unlock) {
            self.files.opened(FileHandle(request.lock.unwrap_or_default().handle))?;
        }
        self.route_lock(op, request);
        Ok(())
    }

    fn route_lock(&mut self, op: OpId, request: LockRequest) {
        if self.recalls.has_leases() && !self.exercise_right(&request) {
            self.operations.set(op, State::Locking);
            return self.locks.queue.push_back((op, request));
        }
        self.locks.touch_lockers(&request, &mut self.files);
        let answer = self.locks.own.execute(0, &request, milliseconds(self.now));
        let conflict = answer.conflict.map(|lock| Lock { session: self.session_id().0, ..lock });
        self.out.woken_locks.extend(self.locks.own.take_woken().iter().map(|wait| wait.id));
        self.finish(op, Ok(Answer::Lock(LockAnswer { conflict, ..answer })));
    }

    /// Whether a request may be executed here. If not, a right to its file is returned first.
    ///
    /// Only the leader keeps waits, so that it sees every cycle. It may revoke the right once the session's lease has run out.
    fn exercise_right(&mut self, request: &LockRequest) -> bool {
        let lock = request.lock.unwrap_or_default();
        if !self.locks.rights.exercise(lock.inode, self.now) {
            return false;
        }
        let must_wait = request.action() == LockAction::Wait && self.locks.own.conflicts(lock).next().is_some();
        let is_local = !must_wait && self.session.lease_left(self.now).is_some() && self.locks.has_room(lock.inode);
        if !is_local {
            self.locks.rights.give_up(lock.inode);
        }
        is_local
    }

    pub(super) fn send_lock_request(&mut self) {
        if let Some(&(_, request)) = self.locks.queue.front()
            && self.locks.request.is_none()
            && self.recalls.is_attached()
            && !self.locks.has_right(inode_of(&request))
        {
            let (inode, locks) = (inode_of(&request), &mut self.locks);
            let wants_right = takes(&request) && locks.rights.is_worthwhile(inode, self.now) && locks.has_room(inode);
            (locks.sent_count, locks.awaits_right) = (locks.sent_count + 1, wants_right);
            let request = LockRequest { term: self.recalls.term(), number: locks.sent_count, wants_right, ..request };
            self.locks.request = Some(self.ask(read_request::Op::Lock(request), Asker::Lock));
        }
    }

    /// Cancels the request in flight, and forgets the rights, for a new term. Returns [`holdfast_proto::lease::Attach::downgrading`].
    pub(super) fn forget_lock_request(&mut self) -> u64 {
        self.locks.rights.forget();
        let request = self.locks.request.take();
        self.forget_request(request);
        let first = self.locks.queue.front().map(|(_, first)| first);
        let taking = first.filter(|first| takes(first));
        taking.and_then(|first| first.lock).filter(|lock| !lock.is_exclusive).map_or(0, |lock| lock.inode)
    }

    pub(super) fn lock_answered(&mut self, answer: ReadResult) {
        self.locks.request = None;
        let answer = answer.and_then(|response| response.lock.ok_or_else(missing));
        if answer.as_ref().is_ok_and(|answer| answer.term != self.recalls.term()) {
            return;
        }
        let Some((op, request)) = self.locks.queue.pop_front() else { return };
        let is_abandoned = std::mem::take(&mut self.locks.is_first_abandoned);
        if let Ok(answer) = &answer {
            if is_abandoned && let Some(action) = self.locks.undo(&request, answer.verdict()) {
                self.locks.queue.push_front((op, LockRequest { action: action.into(), ..request }));
            }
            self.follow_answer(&request, answer);
        }
        self.finish(op, answer.map(Answer::Lock));
    }

    fn follow_answer(&mut self, request: &LockRequest, answer: &LockAnswer) {
        let (lock, locks) = (request.lock.unwrap_or_default(), &mut self.locks);
        locks.touch_lockers(request, &mut self.files);
        match request.action() {
            // The release may follow under a right.
            LockAction::Closed => _ = locks.own.execute(0, request, milliseconds(self.now)),
            action => locks.own.follow(action, lock, answer.verdict()),
        }
        if takes(request) && answer.verdict() == LockVerdict::Done {
            locks.rights.note_lock(lock.inode, self.now);
        }
        if answer.grants_right && locks.awaits_right {
            locks.rights.take(lock.inode, locks.sent_count, self.now);
            std::mem::take(&mut locks.queue).into_iter().for_each(|(op, queued)| self.route_lock(op, queued));
        }
    }

    /// Locks end with their session. Their handles are revoked, because another mount may have held the locks since.
    pub(super) fn lose_locks(&mut self) {
        if !self.recalls.has_leases() {
            return;
        }
        for lock in self.locks.all() {
            self.files.revoke(lock.handle, Error::LockLost);
        }
        self.locks.own = LockTable::default();
        self.locks.rights.forget();
        let abandoned_count = std::mem::take(&mut self.locks.is_first_abandoned).into();
        for (op, request) in std::mem::take(&mut self.locks.queue).into_iter().skip(abandoned_count) {
            self.begin_lock(op, request).unwrap_or_else(|error| self.finish(op, Err(error)));
        }
    }
}

fn inode_of(request: &LockRequest) -> u64 {
    request.lock.unwrap_or_default().inode
}

fn takes(request: &LockRequest) -> bool {
    matches!(request.action(), LockAction::Try | LockAction::Wait)
}

fn milliseconds(now: Moment) -> u64 {
    u64::try_from(now.since(Moment(0)).as_millis()).unwrap_or(0)
}

#[cfg(test)]
mod tests;
