//! The right to lock a file locally: who gets it, how it returns, and what becomes of a silent holder.

use super::suspension::Pair;
use super::*;
use holdfast_proto::advisory_locks::LOCAL_FILES_MAX;
use holdfast_proto::lease::{LockAnswer, ReturnedLocks};

fn byte(inode: u64, at: u64) -> Lock {
    Lock { inode, is_exclusive: true, first: at, last: at, ..Lock::default() }
}

/// Sends a session's next request, which asks for the right.
fn send(rig: &mut Rig, session: u64, action: LockAction, lock: Lock) -> Option<LockAnswer> {
    let (term, number) = (rig.term.0, last_number(rig, session) + 1);
    let (action, lock) = (action.into(), Some(lock));
    let request = LockRequest { term, number, action, lock, wait: 0, is_patient: true, wants_right: true };
    rig.view().leases(|leases| leases.lock(SessionId(session), &request))
}

fn last_number(rig: &Rig, session: u64) -> u64 {
    (1..)
        .take_while(|number| rig.attendance.leases.locks.repeated(SessionId(session), *number).is_some())
        .last()
        .unwrap_or(0)
}

fn verdict(rig: &mut Rig, session: u64, lock: Lock) -> Option<LockVerdict> {
    send(rig, session, LockAction::Try, lock).map(|answer| answer.verdict())
}

/// Locks byte 0. If that grants the right, answers its return without any lock.
fn earn(rig: &mut Rig, session: u64, inode: u64) -> Option<ReturnedLocks> {
    let is_granted = send(rig, session, LockAction::Try, byte(inode, 0)).unwrap().grants_right;
    is_granted.then(|| ReturnedLocks { inode, number: last_number(rig, session), ..ReturnedLocks::default() })
}

/// False if the watch is not served.
fn give_back(rig: &mut Rig, session: u64, returned: ReturnedLocks) -> bool {
    let op =
        read_request::Op::Watch(Watch { term: rig.term.0, returned_locks: vec![returned], ..Watch::default() }.into());
    let request = ReadRequest { caches: true, ..crate::core::testing::question(session, op) };
    reading::attempt(&mut rig.view(), &request, Default::default(), Ok(()), Waited::default())
        .is_some_and(|response| response.watched.is_some())
}

fn with_file() -> (Rig, [u64; 2], u64) {
    let (mut rig, sessions) = with_sessions();
    let inode = rig.mutate(sessions[0], create(b"f", false)).attr.unwrap().inode;
    (rig, sessions, inode)
}

#[test]
fn another_session_is_judged_by_the_returned_locks() {
    let (mut rig, [holder, other], inode) = with_file();
    let returned = earn(&mut rig, holder, inode).unwrap();
    assert_eq!(verdict(&mut rig, other, byte(inode, 7)), None);
    let locks = vec![byte(inode, 7), Lock { handle: 3, ..byte(inode, 9) }];
    give_back(&mut rig, holder, ReturnedLocks { locks, closed_handles: vec![3], ..returned });
    let verdicts = [0, 7, 9].map(|at| verdict(&mut rig, other, byte(inode, at)).unwrap());
    assert_eq!(verdicts, [LockVerdict::Done, LockVerdict::Taken, LockVerdict::Later]);
}

#[test]
fn a_late_copy_of_a_return_does_not_end_a_later_right() {
    let (mut rig, [holder, other], inode) = with_file();
    let returned = earn(&mut rig, holder, inode).unwrap();
    give_back(&mut rig, holder, returned.clone());
    earn(&mut rig, holder, inode).unwrap();
    give_back(&mut rig, holder, returned);
    assert_eq!(verdict(&mut rig, other, byte(inode, 7)), None);
}

#[test]
fn a_right_that_its_session_never_took_ends_with_the_acknowledgment_and_leaves_the_lock() {
    let (mut rig, [holder, other], inode) = with_file();
    earn(&mut rig, holder, inode).unwrap();
    assert_eq!(verdict(&mut rig, other, byte(inode, 0)), None);
    assert_eq!(obey(&mut rig, holder), [RecallKind::Locks]);
    assert_eq!(verdict(&mut rig, other, byte(inode, 0)), Some(LockVerdict::Taken));
}

#[test]
fn the_right_is_not_granted_again_until_the_sessions_stop_taking_turns() {
    let (mut rig, [holder, other], inode) = with_file();
    let returned = earn(&mut rig, holder, inode).unwrap();
    assert_eq!(verdict(&mut rig, other, byte(inode, 0)), None);
    give_back(&mut rig, holder, returned);
    obey(&mut rig, holder);
    for session in [other, holder].repeat(100) {
        assert_eq!(earn(&mut rig, session, inode), None);
        send(&mut rig, session, LockAction::Unlock, byte(inode, 0));
        rig.now_ms += 500;
        rig.view().leases(|leases| leases.tidy());
    }
    rig.now_ms += 500;
    assert!(earn(&mut rig, holder, inode).is_some());
}

#[test]
fn the_right_is_not_granted_beside_a_lock_of_another_session_or_a_wait() {
    let (mut rig, [session, other], inode) = with_file();
    try_lock(&mut rig, other, 1, byte(inode, 5));
    assert_eq!(earn(&mut rig, session, inode), None);
    let waiting = Lock { owner: 1, ..byte(inode, 0) };
    send(&mut rig, session, LockAction::Wait, waiting);
    send(&mut rig, other, LockAction::Unlock, byte(inode, 5));
    send(&mut rig, session, LockAction::Wait, waiting);
    // The file no longer counts as contended, and the wait still has its place.
    rig.now_ms += 2_000;
    assert_eq!(earn(&mut rig, session, inode), None);
    send(&mut rig, session, LockAction::Cancel, waiting);
    assert!(earn(&mut rig, session, inode).is_some());
}

#[test]
fn a_session_gets_a_bounded_number_of_rights() {
    let (mut rig, [session]) = with_sessions();
    let granted = (100..).take(LOCAL_FILES_MAX + 1).filter_map(|inode| earn(&mut rig, session, inode));
    assert_eq!(granted.count(), LOCAL_FILES_MAX);
}

#[test]
fn the_list_of_locks_waits_for_local_ones_unless_their_holder_is_silent() {
    for is_silent in [false, true] {
        let (mut rig, [holder, _], inode) = with_file();
        let returned = earn(&mut rig, holder, inode).unwrap();
        assert!(rig.view().leases(|leases| leases.list_locks(0)).is_none());
        if is_silent {
            rig.now_ms += 2_000;
        } else {
            give_back(&mut rig, holder, ReturnedLocks { locks: vec![byte(inode, 7)], ..returned });
            obey(&mut rig, holder);
            assert_eq!(earn(&mut rig, holder, inode), None);
        }
        let listed = rig.view().leases(|leases| leases.list_locks(0).map(|locks| locks.len()));
        assert_eq!(listed, Some(if is_silent { 1 } else { 2 }));
    }
}

/// The other mount has locked a file to which the silent one had the right.
fn revoked() -> (Pair, ReturnedLocks) {
    let mut pair = Pair::new();
    let (inode, other) = (pair.file(false), pair.other);
    let returned = earn(&mut pair.rig, pair.silent, inode).unwrap();
    let is_taken = |rig: &mut Rig| {
        let verdict = verdict(rig, other, byte(inode, 0));
        assert_ne!(verdict, Some(LockVerdict::Taken));
        verdict == Some(LockVerdict::Done)
    };
    assert_eq!(pair.seconds_until(is_taken), 11);
    (pair, returned)
}

#[test]
fn a_silent_holder_delays_others_for_11_s_and_loses_its_session_only_if_it_held_a_lock() {
    for is_locked in [false, true] {
        let (mut pair, returned) = revoked();
        pair.pass(100);
        assert!(pair.is_kept() && !pair.resumes(), "a keep-alive alone confirms nothing");
        assert_eq!(look(&mut pair.rig, pair.silent, returned.inode), None);
        let locks = Vec::from_iter(is_locked.then_some(byte(returned.inode, 0)));
        assert!(give_back(&mut pair.rig, pair.silent, ReturnedLocks { locks, ..returned }));
        assert_eq!(pair.resumes(), !is_locked);
        pair.pass(1);
        assert_eq!((pair.is_kept(), pair.rig.table.marked_term(SessionId(pair.silent))), (!is_locked, 0));
    }
}

#[test]
fn a_later_leader_confirms_the_holder_of_a_revoked_right_only_without_locks() {
    for is_locked in [false, true] {
        let (mut pair, returned) = revoked();
        pair.pass(5);
        pair.elect(2);
        assert!(!pair.resumes());
        let locks = Vec::from_iter(is_locked.then_some(byte(returned.inode, 0)));
        let watch =
            Watch { term: 2, attach: Some(Attach { locks, is_last: true, ..Attach::default() }), ..Watch::default() };
        pair.rig.view().leases(|leases| leases.watch(SessionId(pair.silent), &watch, Waited::default()));
        pair.pass(1);
        assert_eq!(pair.resumes(), !is_locked);
    }
}

#[test]
fn a_suspended_session_keeps_a_right_that_nobody_needs() {
    let mut pair = Pair::new();
    let inode = pair.file(false);
    let returned = earn(&mut pair.rig, pair.silent, inode).unwrap();
    pair.pass(100);
    assert!(pair.rig.view().leases(|leases| leases.list_locks(0)).is_some() && pair.resumes());
    give_back(&mut pair.rig, pair.silent, ReturnedLocks { locks: vec![byte(inode, 7)], ..returned });
    assert_eq!(verdict(&mut pair.rig, pair.other, byte(inode, 7)), Some(LockVerdict::Taken));
}
