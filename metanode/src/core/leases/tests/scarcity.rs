//! Refusals by quotas, and what the leader reclaims for them.

use super::*;
use crate::core::testing::assignment;
use holdfast_proto::control::TableAssignment;
use holdfast_proto::meta::mutation::Op;
use holdfast_proto::meta::{ExpireSessions, Fallocate, ReserveQuota};
use holdfast_proto::volume::manage::Change;
use holdfast_proto::volume::{Account, AccountKind, Policy, Quota};

const PAGE: u64 = 4096;
const KINDS: [Option<AccountKind>; 4] =
    [None, Some(AccountKind::Directory), Some(AccountKind::User), Some(AccountKind::Group)];
const GRANTED: (Code, bool) = (Code::Ok, false);
const POSTPONED: (Code, bool) = (Code::Quota, true);
const REFUSED: (Code, bool) = (Code::Quota, false);

/// Two sessions and a file, under a quota of ten pages. `None` is the volume's.
fn limited(kind: Option<AccountKind>) -> (Rig, [u64; 2], u64) {
    let (mut rig, sessions) = with_sessions::<2>();
    if let Some(kind) = kind {
        let account = Some(Account { kind: kind.into(), id: (kind == AccountKind::Directory).into() });
        let quota = Quota { account, limit_bytes: 10 * PAGE, ..Quota::default() };
        rig.apply_own(Op::Maintain(Change::SetQuota(quota).into()));
    } else {
        rig.learn(TableAssignment { quota_bytes: 10 * PAGE, ..assignment() });
    }
    tend(&mut rig, sessions[0]);
    let inode = rig.mutate(sessions[0], create(b"file", false)).attr.unwrap().inode;
    (rig, sessions, inode)
}

/// Rounds of the upkeep, before each of which a session gives up its leases.
fn tend(rig: &mut Rig, session: u64) {
    for _ in 0..3 {
        let kept = (1..9).map(|inode| Kept { inode, rights: 0, stamp: u64::MAX, range: None }).collect();
        obey(rig, session);
        watch(rig, session, Watch { kept, ..Watch::default() });
        round(&mut Upkeep::default(), rig);
    }
}

fn outcome(rig: &mut Rig, session: u64, op: Op) -> (Code, bool) {
    let response = rig.mutate(session, op);
    (response.code(), response.is_reclaiming)
}

fn reserve(rig: &mut Rig, session: u64, inode: u64, pages: u64) -> (Code, bool) {
    let payer = rig.table.payer_of(InodeId(inode));
    outcome(
        rig,
        session,
        Op::ReserveQuota(ReserveQuota { bytes: pages * PAGE, payer, slack_bytes: 0, needed_for: inode }),
    )
}

fn allocate(rig: &mut Rig, session: u64, inode: u64, pages: u64) -> (Code, bool) {
    outcome(rig, session, Op::Fallocate(Fallocate { inode, length_bytes: pages * PAGE, ..Fallocate::default() }))
}

fn is_recalled(rig: &mut Rig, session: u64) -> bool {
    rig.view().leases(|leases| !leases.recalled_payers(SessionId(session)).is_empty())
}

/// Deletes a file of six pages.
fn delete(rig: &mut Rig, session: u64, is_open: bool) -> u64 {
    let inode = rig.mutate(session, create(b"old", is_open)).attr.unwrap().inode;
    assert_eq!(allocate(rig, session, inode, 6), GRANTED);
    rig.mutate(session, unlink(b"old"));
    inode
}

#[test]
fn reservations_are_recalled_only_while_a_request_would_fit_without_them() {
    for kind in KINDS {
        for ask in [reserve, allocate] {
            let (mut rig, [asker, holder], inode) = limited(kind);
            assert_eq!(reserve(&mut rig, holder, inode, 6), GRANTED);
            assert_eq!((ask(&mut rig, asker, inode, 11), is_recalled(&mut rig, holder)), (REFUSED, false), "{kind:?}");
            assert_eq!((ask(&mut rig, asker, inode, 10), is_recalled(&mut rig, holder)), (POSTPONED, true), "{kind:?}");
            rig.now_ms += 1000;
            assert!(!is_recalled(&mut rig, holder));
            rig.apply_own(Op::ExpireSessions(ExpireSessions { sessions: vec![holder] }));
            assert_eq!(ask(&mut rig, asker, inode, 10), GRANTED);
        }
    }
}

#[test]
fn a_lower_limit_raises_a_barrier_and_ends_the_renewal_of_a_reservation() {
    let (mut rig, [holder, admin], inode) = limited(Some(AccountKind::Directory));
    assert_eq!(reserve(&mut rig, holder, inode, 6), GRANTED);
    let account = Some(Account { kind: AccountKind::Directory.into(), id: 1 });
    let [same, higher, lower] = [10, 11, 2].map(|pages| {
        let quota = Quota { account, limit_bytes: pages * PAGE, ..Quota::default() };
        rig.mutate(admin, Op::Manage(Change::SetQuota(quota).into())).number
    });
    assert_eq!([higher, lower], [same, same + 1]);
    assert_eq!([3, 2].map(|pages| reserve(&mut rig, holder, inode, pages)), [REFUSED, GRANTED]);
}

#[test]
fn a_recall_lasts_between_the_attempts_of_a_slow_client() {
    let (mut rig, [asker, holder], inode) = limited(None);
    assert_eq!(reserve(&mut rig, holder, inode, 6), GRANTED);
    for (pause_ms, lasts) in [(2000, false), (1900, true), (5000, false)] {
        assert_eq!(reserve(&mut rig, asker, inode, 10), POSTPONED);
        rig.now_ms += pause_ms;
        assert_eq!(is_recalled(&mut rig, holder), lasts, "{pause_ms}");
    }
}

#[test]
fn a_deleted_file_is_awaited_unless_it_stays_open() {
    for kind in KINDS {
        let (mut rig, [session, _], inode) = limited(kind);
        let deleted = delete(&mut rig, session, true);
        assert_eq!(reserve(&mut rig, session, deleted, 5), REFUSED, "it cannot make way for itself");
        assert_eq!(reserve(&mut rig, session, inode, 5), POSTPONED);
        rig.now_ms += 3000;
        assert_eq!(reserve(&mut rig, session, inode, 5), REFUSED);
    }
}

#[test]
fn the_trash_is_purged_only_if_that_helps() {
    let (mut rig, [session, _], inode) = limited(None);
    rig.apply_own(Op::Maintain(Change::SetPolicy(Policy { trash_s: 3600, ..Policy::default() }).into()));
    delete(&mut rig, session, false);
    for (pages, answer, entries_count) in [(11, REFUSED, 1), (5, POSTPONED, 0)] {
        assert_eq!(reserve(&mut rig, session, inode, pages), answer);
        tend(&mut rig, session);
        assert_eq!(rig.table.trash().count(), entries_count);
    }
}
