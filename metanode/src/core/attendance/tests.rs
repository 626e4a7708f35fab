//! Open files, and silent sessions that cannot be suspended.

use super::*;

const A: SessionId = SessionId(1);
const B: SessionId = SessionId(2);
const FILE: InodeId = InodeId(9);

fn led() -> Attendance {
    let mut attendance = Attendance::default();
    attendance.follow(Term(3), &[], 0);
    attendance.enter(A, 0);
    attendance.enter(B, 0);
    attendance
}

/// The sessions that end, if none may be suspended.
fn expired(attendance: &mut Attendance, now_ms: u64) -> Vec<u64> {
    let silent = attendance.silent(now_ms).into_iter();
    silent.filter(|it| attendance.judge(*it, Tolerance::default(), now_ms) == Some(Fate::Ends)).map(|it| it.0).collect()
}

/// The whole list, as former clients send it.
fn listed(open: &[u64]) -> Option<OpenList<'_>> {
    Some(OpenList { of_term: None, open })
}

#[test]
fn an_orphan_that_somebody_has_open_is_not_reaped() {
    let mut attendance = led();
    assert!(attendance.open(A, FILE, 0) && attendance.open(B, FILE, 0));
    assert!(attendance.choose_orphans(&[FILE]).is_empty());
    attendance.keep_alive(A, &[FILE.0], None, 0);
    assert!(attendance.choose_orphans(&[FILE]).is_empty());
    attendance.leave(B);
    assert_eq!(attendance.choose_orphans(&[FILE]), [FILE.0]);
}

#[test]
fn nothing_is_opened_while_it_is_being_reaped() {
    let mut attendance = led();
    assert_eq!(attendance.choose_orphans(&[FILE]), [FILE.0]);
    assert!(!attendance.open(A, FILE, 0));
    attendance.reaped(&[FILE.0]);
    assert!(attendance.open(A, FILE, 0));
}

#[test]
fn after_a_change_of_leader_nothing_is_reaped_until_every_session_attached() {
    let mut attendance = led();
    attendance.follow(Term(4), &[A, B], 0);
    assert!(attendance.choose_orphans(&[FILE]).is_empty());
    assert_eq!(attendance.keep_alive(A, &[], None, 0), Some(true), "the new leader asks for the list");
    assert_eq!(attendance.keep_alive(A, &[], listed(&[FILE.0]), 0), Some(false));
    assert!(attendance.choose_orphans(&[FILE, InodeId(10)]).is_empty());
    assert_eq!(attendance.keep_alive(B, &[], listed(&[]), 0), Some(false));
    assert_eq!(attendance.choose_orphans(&[FILE, InodeId(10)]), [10]);
}

/// Interleaving: a leader asks for the list, the list is long under way, the next leader answers an open, the first one leads
/// again, and the list arrives.
#[test]
fn a_list_for_the_leader_of_another_term_is_not_taken() {
    let of_term = |term| Some(OpenList { of_term: Some(Term(term)), open: &[FILE.0] });
    let mut attendance = led();
    attendance.follow(Term(6), &[A], 0);
    assert_eq!(attendance.keep_alive(A, &[], of_term(4), 0), Some(true));
    assert_eq!(attendance.keep_alive(A, &[], of_term(0), 0), Some(true), "this leader did not open the session");
    assert!(attendance.choose_orphans(&[FILE]).is_empty());
    assert_eq!(attendance.keep_alive(A, &[], of_term(6), 0), Some(false));
    assert_eq!(attendance.choose_orphans(&[FILE, InodeId(10)]), [10]);
    // A mount that lost its session tells the next one's leader what is open, unasked.
    let mut attendance = led();
    assert_eq!(attendance.keep_alive(A, &[], of_term(0), 0), Some(false));
    assert!(attendance.choose_orphans(&[FILE]).is_empty());
}

/// Interleaving: a leader is elected, looks at sessions, applies the last entry of its predecessor, which opened one,
/// and that one opens a file.
#[test]
fn an_open_of_a_session_that_was_not_on_the_list_counts() {
    let mut attendance = led();
    attendance.follow(Term(4), &[], 0);
    assert!(attendance.open(A, FILE, 0));
    attendance.follow(Term(4), &[A], 0);
    assert!(attendance.choose_orphans(&[FILE]).is_empty());
    assert_eq!(attendance.keep_alive(A, &[], listed(&[FILE.0]), 0), Some(false));
    assert!(attendance.choose_orphans(&[FILE]).is_empty());
    attendance.keep_alive(A, &[FILE.0], None, 0);
    assert_eq!(attendance.choose_orphans(&[FILE]), [FILE.0]);
}

#[test]
fn a_session_that_is_gone_is_not_waited_for() {
    let mut attendance = led();
    attendance.follow(Term(4), &[A, B], 0);
    attendance.keep_alive(A, &[], listed(&[]), 0);
    attendance.follow(Term(4), &[A], 0);
    assert_eq!(attendance.choose_orphans(&[FILE]), [FILE.0]);
}

/// Interleaving: A's create is applied, B unlinks the file, the leader looks for orphans, A's open is registered.
#[test]
fn an_orphan_is_not_reaped_while_the_create_that_opens_it_is_under_way() {
    let mut attendance = led();
    let ticket = attendance.begin_create();
    assert!(attendance.choose_orphans(&[FILE]).is_empty());
    let later = attendance.begin_create();
    assert!(attendance.open(A, FILE, 0));
    attendance.end_create(&ticket);
    assert!(attendance.choose_orphans(&[FILE]).is_empty());
    attendance.keep_alive(A, &[FILE.0], None, 0);
    assert_eq!(attendance.choose_orphans(&[FILE]), [FILE.0], "a later create cannot be of this inode");
    attendance.end_create(&later);
}

#[test]
fn a_silent_session_expires_after_its_lease_and_a_tenth() {
    let mut attendance = led();
    attendance.renew(B, 1000);
    for now_ms in (0..=11_000).step_by(500) {
        assert!(expired(&mut attendance, now_ms).is_empty());
    }
    assert_eq!(expired(&mut attendance, 11_001), [A.0]);
    assert_eq!(expired(&mut attendance, 12_001), [A.0, B.0]);
}

/// Interleaving: the leader proposes the expiry, a keep-alive passes the read barrier, the expiry is applied.
#[test]
fn a_session_whose_expiry_is_under_way_is_not_renewed() {
    let mut attendance = led();
    for now_ms in (0..=11_500).step_by(500) {
        attendance.renew(B, now_ms);
        expired(&mut attendance, now_ms);
    }
    assert_eq!(attendance.keep_alive(A, &[], None, 11_501), None);
    assert_eq!(attendance.keep_alive(B, &[], None, 11_501), Some(false), "this one was heard");
    // Nothing that it sends changes that.
    attendance.renew(A, 11_501);
    assert_eq!(attendance.keep_alive(A, &[], listed(&[]), 11_502), None);
    assert_eq!(expired(&mut attendance, 11_503), [A.0], "the entry may have been lost");
    attendance.follow(Term(3), &[B], 11_504);
    attendance.follow(Term(3), &[A, B], 11_505);
    assert_eq!(attendance.keep_alive(A, &[], None, 11_506), Some(true), "another life");
}

#[test]
fn time_in_which_the_leader_itself_stood_still_is_nobodys_silence() {
    let mut attendance = led();
    assert!(expired(&mut attendance, 500).is_empty());
    assert!(expired(&mut attendance, 100_000).is_empty());
    for now_ms in (100_500..=110_500).step_by(500) {
        assert!(expired(&mut attendance, now_ms).is_empty(), "{now_ms}");
    }
    assert_eq!(expired(&mut attendance, 110_501), [A.0, B.0]);
}

/// Each rule that a simulation may break is broken by it.
#[test]
fn a_sabotaged_leader_reaps_and_expires_what_others_keep() {
    let led = |sabotage| {
        let mut attendance = Attendance::sabotaged(sabotage);
        attendance.follow(Term(3), &[], 0);
        attendance.enter(A, 0);
        attendance
    };
    let open = |sabotage| {
        let mut attendance = led(sabotage);
        attendance.open(A, FILE, 0);
        attendance.choose_orphans(&[FILE])
    };
    assert_eq!((open(Sabotage::None), open(Sabotage::OpenFilesReaped)), (vec![], vec![FILE.0]));
    let unattached = |sabotage| {
        let mut attendance = led(sabotage);
        attendance.follow(Term(4), &[A], 0);
        attendance.choose_orphans(&[FILE])
    };
    assert_eq!((unattached(Sabotage::None), unattached(Sabotage::ReapedBeforeAttached)), (vec![], vec![FILE.0]));
    let created = |sabotage| {
        let mut attendance = led(sabotage);
        attendance.begin_create();
        attendance.choose_orphans(&[FILE])
    };
    assert_eq!((created(Sabotage::None), created(Sabotage::ReapedUnderCreates)), (vec![], vec![FILE.0]));
    let renewed = |sabotage| {
        let mut attendance = led(sabotage);
        let late_ms = SILENCE_MS_MAX + 1;
        (0..late_ms).step_by(500).for_each(|now_ms| drop(expired(&mut attendance, now_ms)));
        expired(&mut attendance, late_ms);
        attendance.keep_alive(A, &[], None, late_ms)
    };
    assert_eq!((renewed(Sabotage::None), renewed(Sabotage::EndingSessionsRenewed)), (None, Some(false)));
    let silent = |sabotage| expired(&mut led(sabotage), SILENCE_MS_MAX / 2);
    assert_eq!((silent(Sabotage::None), silent(Sabotage::SessionsExpiredEarly)), (vec![], vec![A.0]));
}
