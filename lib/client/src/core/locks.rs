//! Advisory locks: those that this mount holds, and its requests, which go to the leader one at a time.

use super::{Answer, Asker, Core, Files, Key, Moment, OpId, ReadResult, RequestId, State, missing};
use crate::{Error, FileHandle};
use holdfast_proto::advisory_locks::LockTable;
use holdfast_proto::lease::{Lock, LockAction, LockRequest, LockVerdict};
use holdfast_proto::meta::read_request;
use std::collections::VecDeque;

#[derive(Debug, Default)]
pub(crate) struct Locks {
    /// As of the last reply. With a table that gives no leases, locks are local and exist only here.
    own: LockTable,
    /// A request is executed even if its caller is gone. Without a reply it is repeated in the next term, whose attach lists `own`.
    queue: VecDeque<(OpId, LockRequest)>,
    /// Of the first in the queue.
    request: Option<RequestId>,
    sent_count: u64,
}

impl Locks {
    pub(super) fn is_idle(&self) -> bool {
        self.queue.is_empty()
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
        let wanted = self.queue.iter().filter_map(|(_, request)| request.lock.as_ref());
        self.own.on(inode).iter().chain(wanted).any(|lock| lock.inode == inode && is_meant(lock))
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
        if self.recalls.has_leases() {
            self.operations.set(op, State::Locking);
            self.locks.queue.push_back((op, request));
        } else {
            let now_ms = u64::try_from(self.now.since(Moment(0)).as_millis()).unwrap_or(0);
            self.locks.touch_lockers(&request, &mut self.files);
            let answer = self.locks.own.execute(0, &request, now_ms);
            self.out.woken_locks.extend(self.locks.own.take_woken().iter().map(|wait| wait.id));
            self.finish(op, Ok(Answer::Lock(answer)));
        }
        Ok(())
    }

    pub(super) fn send_lock_request(&mut self) {
        if let Some(&(_, request)) = self.locks.queue.front()
            && self.locks.request.is_none()
            && self.recalls.is_attached()
        {
            self.locks.sent_count += 1;
            let request = LockRequest { term: self.recalls.term(), number: self.locks.sent_count, ..request };
            self.locks.request = Some(self.ask(read_request::Op::Lock(request), Asker::Lock));
        }
    }

    /// Cancels the request in flight, for a new term. Returns [`holdfast_proto::lease::Attach::downgrading`].
    pub(super) fn forget_lock_request(&mut self) -> u64 {
        let request = self.locks.request.take();
        self.forget_request(request);
        let first = self.locks.queue.front().map(|(_, first)| first);
        let taking = first.filter(|first| matches!(first.action(), LockAction::Try | LockAction::Wait));
        taking.and_then(|first| first.lock).filter(|lock| !lock.is_exclusive).map_or(0, |lock| lock.inode)
    }

    pub(super) fn lock_answered(&mut self, answer: ReadResult) {
        self.locks.request = None;
        let answer = answer.and_then(|response| response.lock.ok_or_else(missing));
        if answer.as_ref().is_ok_and(|answer| answer.term != self.recalls.term()) {
            return;
        }
        let Some((op, request)) = self.locks.queue.pop_front() else { return };
        if let Ok(answer) = &answer {
            self.locks.touch_lockers(&request, &mut self.files);
            self.locks.own.follow(request.action(), request.lock.unwrap_or_default(), answer.verdict());
        }
        self.finish(op, answer.map(Answer::Lock));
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
        for (op, request) in std::mem::take(&mut self.locks.queue) {
            self.begin_lock(op, request).unwrap_or_else(|error| self.finish(op, Err(error)));
        }
    }
}
