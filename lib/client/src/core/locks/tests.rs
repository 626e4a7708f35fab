//! The mount's side of the right to lock locally.

use crate::FileHandle;
use crate::core::effects::{HandoverStep, Send, Wire};
use crate::core::recalls::tests::{FILE, attached, renew, watch_of};
use crate::core::tests::bench::Bench;
use crate::core::{Call, Input, OpId, Sabotage};
use holdfast_proto::advisory_locks::LOCAL_LOCKS_MAX;
use holdfast_proto::lease::{Lock, LockAction, LockAnswer, LockRequest, LockVerdict, Recall, RecallKind};
use holdfast_proto::meta::{ReadResponse, read_request};
use std::time::Duration;

fn request_of(send: &Send) -> Option<LockRequest> {
    let Wire::Read(request) = &send.request else { return None };
    if let Some(read_request::Op::Lock(request)) = request.op { Some(request) } else { None }
}

fn recall() -> Vec<Recall> {
    vec![Recall { stamp: 9, kind: RecallKind::Locks.into(), inode: FILE.0, ..Recall::default() }]
}

struct Locker {
    bench: Bench,
    handle: FileHandle,
}

impl Locker {
    /// Has locked byte 0, and asks for byte 2 and the right.
    fn asking() -> Self {
        let (bench, handle) = attached(Sabotage::None);
        let mut locker = Self { bench, handle };
        locker.begin(LockAction::Try, 0, 0);
        assert!(!locker.serve().unwrap().wants_right, "one lock earns no right");
        locker.begin(LockAction::Try, 0, 2);
        locker
    }

    fn with_right() -> Self {
        let mut locker = Self::asking();
        assert!(locker.serve().unwrap().wants_right);
        locker
    }

    fn begin(&mut self, action: LockAction, owner: u64, at: u64) -> OpId {
        let (inode, handle) = (FILE.0, self.handle.0);
        let lock = Some(Lock { inode, owner, handle, is_exclusive: true, first: at, last: at, ..Lock::default() });
        self.bench.begin(Call::Lock(LockRequest { action: action.into(), lock, ..LockRequest::default() }))
    }

    fn is_local(&mut self, action: LockAction, owner: u64, at: u64) -> bool {
        let op = self.begin(action, owner, at);
        self.bench.done(op).is_some()
    }

    /// Grants all that the request in flight asks for.
    fn serve(&mut self) -> Option<LockRequest> {
        let send = self.bench.sends.extract_if(.., |send| request_of(send).is_some()).last()?;
        let request = request_of(&send)?;
        let verdict = LockVerdict::Done.into();
        let lock = Some(LockAnswer { term: request.term, verdict, conflict: None, grants_right: request.wants_right });
        self.bench.read(&send, ReadResponse { lock, ..ReadResponse::default() });
        Some(request)
    }

    /// The first bytes of the locks that the last watch returns.
    fn returned(&self) -> Option<Vec<u64>> {
        let returned = self.bench.sends.iter().filter_map(watch_of).next_back()?.returned_locks.first()?;
        Some(returned.locks.iter().map(|lock| lock.first).collect())
    }
}

#[test]
fn a_recall_returns_the_present_locks_and_is_acknowledged_once_they_have_arrived() {
    let mut it = Locker::with_right();
    assert!(it.is_local(LockAction::Unlock, 0, 0) && it.is_local(LockAction::Wait, 1, 4));
    assert_eq!((renew(&mut it.bench, recall()), it.returned()), (vec![], Some(vec![2, 4])));
    assert!(!it.is_local(LockAction::Unlock, 0, 2) && it.serve().is_none(), "it would overtake the return");
    assert_eq!((renew(&mut it.bench, Vec::new()), it.returned()), (vec![9], None));
    assert!(it.serve().is_some());
}

#[test]
fn a_grant_that_a_recall_has_overtaken_is_void() {
    let mut it = Locker::asking();
    assert_eq!(renew(&mut it.bench, recall()), [9]);
    it.serve();
    assert!(!it.is_local(LockAction::Unlock, 0, 0));
}

#[test]
fn requests_behind_the_grant_are_executed_locally() {
    let mut it = Locker::asking();
    let queued = it.begin(LockAction::Unlock, 0, 0);
    it.serve();
    assert_eq!((it.bench.done(queued), it.serve()), (Some(Ok(())), None));
}

#[test]
fn a_wait_for_a_local_lock_goes_to_the_leader() {
    let mut it = Locker::with_right();
    assert!(it.is_local(LockAction::Try, 1, 0) && !it.is_local(LockAction::Wait, 1, 0));
    assert_eq!(it.returned(), Some(vec![0, 2]));
}

#[test]
fn locks_do_not_change_once_the_lease_has_run_out() {
    let mut it = Locker::with_right();
    it.bench.core.session.make_unsure();
    assert!(!it.is_local(LockAction::Unlock, 0, 0));
}

#[test]
fn a_right_is_returned_when_it_is_idle_or_covers_too_many_locks() {
    let mut it = Locker::with_right();
    it.bench.now = it.bench.now + Duration::from_secs(5);
    renew(&mut it.bench, Vec::new());
    assert_eq!(it.returned(), Some(vec![0, 2]));

    let mut it = Locker::with_right();
    (2..100).find(|at| !it.is_local(LockAction::Try, 0, 2 * at));
    assert_eq!(it.returned().unwrap().len(), LOCAL_LOCKS_MAX - 1);
}

#[test]
fn a_lost_session_fails_the_handle_only_if_it_held_a_lock() {
    for is_locked in [false, true] {
        let mut it = Locker::with_right();
        assert!(it.is_local(LockAction::EndOwner, 0, 0) && (!is_locked || it.is_local(LockAction::Try, 0, 0)));
        it.bench.core.session_lost(it.bench.session.into());
        it.bench.step(Input::Tick);
        let op = it.begin(LockAction::Try, 0, 0);
        assert_eq!(it.bench.done(op), is_locked.then_some(Err(crate::Error::LockLost)));
    }
}

#[test]
fn an_upgrade_waits_until_the_leader_has_the_local_locks() {
    let mut it = Locker::with_right();
    let op = it.bench.begin(Call::Handover(HandoverStep::Suspend));
    assert_eq!((it.bench.done(op), it.returned()), (None, Some(vec![0, 2])));
    renew(&mut it.bench, Vec::new());
    assert_eq!(it.bench.done(op), Some(Ok(())));
}

#[test]
fn a_lock_that_is_granted_after_its_caller_has_gone_is_released_unless_it_was_held_before() {
    for was_held in [false, true] {
        let (bench, handle) = attached(Sabotage::None);
        let mut locker = Locker { bench, handle };
        if was_held {
            locker.begin(LockAction::Try, 0, 0);
            locker.serve();
        }
        let op = locker.begin(LockAction::Try, 0, 0);
        locker.bench.abandon(op);
        while locker.serve().is_some() {}
        assert_eq!(locker.bench.core.locks.all().len(), usize::from(was_held));
    }
}

#[test]
fn abandoned_requests_delay_no_close_and_leave_no_lock() {
    let (bench, handle) = attached(Sabotage::None);
    let mut locker = Locker { bench, handle };
    for at in 0..3 {
        let op = locker.begin(LockAction::Wait, 0, at);
        locker.bench.abandon(op);
    }
    assert!(!locker.bench.core.locks.has(FILE.0, |_| true));
    let served = Vec::from_iter(std::iter::from_fn(|| locker.serve()).map(|request| request.action()));
    assert_eq!((served, locker.bench.core.locks.all()), (vec![LockAction::Wait, LockAction::Unlock], vec![]));
}
