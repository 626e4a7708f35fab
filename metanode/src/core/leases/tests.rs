//! Orders and times that the simulation seldom meets, and the bounds.

mod concurrent;
mod local_locks;
mod mappings;
mod prefetch;
mod replicas;
mod scarcity;
mod sharing;
mod suspension;
mod uses;

use super::grants::FIRST_LISTED_MAX;
use super::*;
use crate::core::testing::{Rig, create, unlink};
use crate::core::upkeep::Upkeep;
use crate::core::upkeep::tests::round;
use crate::core::view::View;
use crate::core::{mutating, reading};
use holdfast_common::limits::{LISTED_MAX, SESSION_LEASES_MAX};
use holdfast_common::test_size::short_or_long;
use holdfast_proto::lease::{Attach, Kept, Lock, LockAction, LockRequest, LockVerdict, Watch};
use holdfast_proto::meta::{
    Code, GetAttr, Grants, Lookup, MutateRequest, Open, OpenSession, RaiseFeatureLevel, ReadDirectory, ReadRequest,
    SetAttr, mutation, read_request,
};
use holdfast_table::FEATURE_LEVEL;

fn with_sessions<const COUNT: usize>() -> (Rig, [u64; COUNT]) {
    let mut rig = Rig::configured();
    rig.apply_own(mutation::Op::RaiseFeatureLevel(RaiseFeatureLevel { level: FEATURE_LEVEL }));
    let sessions = std::array::from_fn(|key| {
        let open = OpenSession { client_key: key.to_string().into(), ..OpenSession::default() };
        let session = rig.mutate(0, mutation::Op::OpenSession(open)).session;
        attach(&mut rig, session, Vec::new());
        session
    });
    (rig, sessions)
}

fn watch(rig: &mut Rig, session: u64, watch: Watch) -> Vec<Recall> {
    let (term, waited) = (rig.term, Waited::since(rig.now_ms));
    rig.view().leases(|leases| {
        assert!(leases.lead(term));
        leases.watch(SessionId(session), &Watch { term: term.0, ..watch }, waited).unwrap().recalls
    })
}

fn attach(rig: &mut Rig, session: u64, files: Vec<Kept>) -> Vec<Recall> {
    watch(
        rig,
        session,
        Watch { attach: Some(Attach { files, is_last: true, ..Attach::default() }), ..Watch::default() },
    )
}

/// Acknowledges all recalls, and answers their kinds.
fn obey(rig: &mut Rig, session: u64) -> Vec<RecallKind> {
    let recalls = watch(rig, session, Watch::default());
    watch(rig, session, Watch { done: recalls.iter().map(|recall| recall.stamp).collect(), ..Watch::default() });
    recalls.iter().map(Recall::kind).collect()
}

fn ask(rig: &mut Rig, session: u64, op: read_request::Op) -> Option<Grants> {
    let request = ReadRequest { incarnation: 1, session, op: Some(op), caches: true, ..ReadRequest::default() };
    reading::attempt(&mut rig.view(), &request, Default::default(), Ok(()), Waited::default())
        .map(|answer| answer.grants.unwrap())
}

fn opens(rig: &mut Rig, session: u64, inode: u64) -> bool {
    ask(rig, session, read_request::Op::Open(Open { inode, writes: false, executes: false })).is_some()
}

/// Whether a look at an inode may be cached; nothing if it has to wait.
fn look(rig: &mut Rig, session: u64, inode: u64) -> Option<bool> {
    Some(
        ask(rig, session, read_request::Op::GetAttr(GetAttr { inode, is_stat: false }))?
            .grants
            .iter()
            .any(|grant| grant.attr.is_some()),
    )
}

#[test]
fn a_change_waits_for_a_cache_until_it_is_dropped_or_has_lapsed_and_conflicts_keep_it_away_for_longer() {
    let (mut rig, [writer, reader]) = with_sessions();
    assert_eq!(look(&mut rig, reader, 1), Some(true));
    assert!(rig.try_mutate(writer, create(b"a", false)).is_none());
    assert_eq!(obey(&mut rig, reader), [RecallKind::Cache, RecallKind::Name]);
    rig.mutate(writer, create(b"a", false));
    assert!(rig.try_mutate(writer, create(b"b", false)).is_none(), "the kernel has other names too");
    rig.now_ms += LAPSE_MS;
    rig.mutate(writer, create(b"b", false));
    assert_eq!((obey(&mut rig, reader), look(&mut rig, reader, 1)), (vec![RecallKind::Name], Some(true)));

    let (mut rig, [writer, reader]) = with_sessions();
    let inode = rig.mutate(writer, create(b"f", false)).attr.unwrap().inode;
    let chmod = mutation::Op::SetAttr(SetAttr { inode, mode: Some(0o600), ..SetAttr::default() });
    for _ in 0..2 {
        assert_eq!((obey(&mut rig, reader), look(&mut rig, reader, inode)), (Vec::new(), Some(true)));
        assert!(rig.try_mutate(writer, chmod.clone()).is_none());
        obey(&mut rig, reader);
        rig.mutate(writer, chmod.clone());
        rig.now_ms += LAPSE_MS;
    }
    assert_eq!([reader, writer].map(|session| look(&mut rig, session, inode)), [Some(false), Some(true)]);
}

/// The answer to a repeated create may be that late (seed 821244).
#[test]
fn an_orphan_that_is_being_reaped_is_leased_to_nobody() {
    let (mut rig, [session]) = with_sessions();
    let file = rig.mutate(session, create(b"f", false)).attr.unwrap().inode;
    rig.mutate(session, unlink(b"f"));
    assert_eq!(look(&mut rig, session, file), Some(true));
    assert_eq!(rig.attendance.choose_orphans(&[InodeId(file)]), [file]);
    assert_eq!(look(&mut rig, session, file), Some(false));
}

#[test]
fn every_name_of_a_listing_comes_with_its_lease() {
    let (mut rig, [session]) = with_sessions();
    let names = 0..=FIRST_LISTED_MAX + LISTED_MAX;
    names.for_each(|name| drop(rig.mutate(session, create(name.to_string().leak().as_bytes(), false))));
    let mut after_cookie = 0;
    for (count, is_last) in [(FIRST_LISTED_MAX, false), (LISTED_MAX, false), (1, true)] {
        let all = ReadDirectory { inode: 1, after_cookie, max_entries: u32::MAX, ..ReadDirectory::default() };
        let (op, list_after) = (Some(read_request::Op::ReadDirectory(all)), Some(after_cookie));
        let request = ReadRequest { incarnation: 1, session, op, list_after, caches: true, ..ReadRequest::default() };
        let page = reading::attempt(&mut rig.view(), &request, Default::default(), Ok(()), Waited::default()).unwrap();
        assert_eq!((page.entries.len(), page.end_of_directory), (count, is_last));
        assert_eq!(page.grants.unwrap().grants.len(), count + 1);
        after_cookie = page.entries[count - 1].cookie;
    }
}

#[test]
fn held_data_never_lapses_and_its_holder_uses_up_the_patience() {
    let (mut rig, [writer, reader]) = with_sessions();
    let file = rig.mutate(writer, create(b"f", true)).attr.unwrap().inode;
    assert!(!opens(&mut rig, reader, file));
    rig.now_ms += ANSWER_TIMEOUT_MS + 1;
    assert!(!opens(&mut rig, reader, file));
    assert_eq!(rig.view().leases(|leases| leases.tidy()), [SessionId(writer)].into());
    obey(&mut rig, writer);
    assert_eq!(look(&mut rig, reader, file), Some(false), "it is still open for writing");
}

/// Seconds until a session's wait ends, while a holder does nothing, or only renews its session.
fn seconds_until(rig: &mut Rig, [waiter, holder]: [u64; 2], renews: bool, has_ended: impl Fn(&mut Rig) -> bool) -> u64 {
    let (mut upkeep, began_ms) = (Upkeep::default(), rig.now_ms);
    while !has_ended(rig) && rig.now_ms < began_ms + 100_000 {
        round(&mut upkeep, rig);
        rig.now_ms += 100;
        for session in [waiter].into_iter().chain(renews.then_some(holder)) {
            rig.attendance.renew(SessionId(session), rig.now_ms);
        }
    }
    (rig.now_ms - began_ms) / 1000
}

fn try_lock(rig: &mut Rig, session: u64, number: u64, lock: Lock) -> Option<LockVerdict> {
    let (term, action) = (rig.term.0, LockAction::Try.into());
    let request = LockRequest { term, number, action, lock: Some(lock), ..LockRequest::default() };
    rig.view().leases(|leases| leases.lock(SessionId(session), &request)).map(|answer| answer.verdict())
}

/// The figures of this test and the next ones are those of docs/reference/semantics.md.
#[test]
fn held_data_is_waited_for_11_s_if_its_holder_is_silent_and_41_s_if_it_only_renews() {
    for (renews, wanted_s) in [(false, 11), (true, 41)] {
        let (mut rig, [writer, reader]) = with_sessions();
        let file = rig.mutate(writer, create(b"f", true)).attr.unwrap().inode;
        assert_eq!(seconds_until(&mut rig, [reader, writer], renews, |rig| opens(rig, reader, file)), wanted_s);
    }
}

#[test]
fn a_session_that_never_attaches_to_a_new_leader_is_waited_for_as_long() {
    for (renews, wanted_s) in [(false, 11), (true, 41)] {
        let (mut rig, [absent, reader]) = with_sessions();
        let file = rig.mutate(absent, create(b"f", true)).attr.unwrap().inode;
        (rig.term, rig.now_ms) = (Term(rig.term.0 + 1), rig.now_ms + 5000);
        attach(&mut rig, reader, Vec::new());
        let is_answered = |rig: &mut Rig| look(rig, reader, file).is_some();
        assert_eq!(seconds_until(&mut rig, [reader, absent], renews, is_answered), wanted_s);
    }
}

#[test]
fn a_new_leader_that_stood_still_has_not_waited_for_the_absent() {
    let (mut rig, [_, present]) = with_sessions();
    rig.term = Term(rig.term.0 + 1);
    attach(&mut rig, present, Vec::new());
    rig.now_ms += 2 * ANSWER_TIMEOUT_MS;
    assert!(rig.view().leases(|leases| leases.tidy()).is_empty());
}

#[test]
fn the_lock_and_the_pages_of_a_silent_session_are_waited_for_11_s() {
    let (mut rig, [waiter, holder]) = with_sessions();
    let inode = rig.mutate(holder, create(b"f", false)).attr.unwrap().inode;
    let lock = Lock { inode, is_exclusive: true, ..Lock::default() };
    assert_eq!(try_lock(&mut rig, holder, 1, lock), Some(LockVerdict::Done));
    let is_taken = |rig: &mut Rig| try_lock(rig, waiter, rig.now_ms + 1, lock) == Some(LockVerdict::Done);
    assert_eq!(seconds_until(&mut rig, [waiter, holder], false, is_taken), 11);

    let (mut rig, [waiter, holder]) = with_sessions();
    let inode = rig.mutate(holder, create(b"f", false)).attr.unwrap().inode;
    ask(&mut rig, holder, read_request::Op::Open(Open { inode, writes: false, executes: false }));
    let truncate = mutation::Op::SetAttr(SetAttr { inode, size_bytes: Some(1), ..SetAttr::default() });
    let changed_s =
        seconds_until(&mut rig, [waiter, holder], false, |rig| rig.try_mutate(waiter, truncate.clone()).is_some());
    let is_settled =
        |rig: &mut Rig| rig.view().leases(|leases| leases.is_settled(SessionId(waiter), InodeId(inode), u64::MAX));
    assert_eq!(changed_s + seconds_until(&mut rig, [waiter, holder], false, is_settled), 11);
}

#[test]
fn a_late_copy_of_a_request_takes_no_lock_again() {
    let (mut rig, [session]) = with_sessions();
    let inode = rig.mutate(session, create(b"f", false)).attr.unwrap().inode;
    for (number, is_exclusive) in [(1, true), (2, false), (1, true)] {
        try_lock(&mut rig, session, number, Lock { inode, is_exclusive, ..Lock::default() });
    }
    assert!(!rig.attendance.leases.locks.page_after(0)[0].is_exclusive);
}

#[test]
fn an_operation_that_waits_for_one_inode_claims_no_other() {
    let (mut rig, [writer, other]) = with_sessions();
    let file = InodeId(rig.mutate(writer, create(b"f", true)).attr.unwrap().inode);
    assert!(rig.try_mutate(other, unlink(b"f")).is_none());
    assert_eq!([InodeId::ROOT, file].map(|it| rig.attendance.leases.claims.claimants(it).count()), [0, 0]);
}

#[test]
fn a_session_at_its_bound_gets_a_lease_only_for_what_it_opens() {
    let (mut rig, [session, other]) = with_sessions();
    let file = rig.mutate(other, create(b"f", false)).attr.unwrap().inode;
    for inode in (1 << 40..).take(SESSION_LEASES_MAX) {
        rig.attendance.leases.leases.set(SessionId(session), InodeId(inode), Lease { rights: Rights::CACHE, stamp: 1 });
    }
    assert_eq!(look(&mut rig, session, file), Some(false));
    assert_eq!(rig.attendance.leases.leases.rights(SessionId(session), InodeId(file)), Rights::empty());
    ask(&mut rig, session, read_request::Op::Open(Open { inode: file, writes: false, executes: false }));
    assert!(rig.attendance.leases.leases.rights(SessionId(session), InodeId(file)).contains(Rights::READ));
}

#[test]
fn a_change_that_waits_for_long_gives_its_sequence_number_back() {
    let (mut rig, [writer, other]) = with_sessions();
    rig.mutate(writer, create(b"f", true));
    let request = MutateRequest { caches: true, ..rig.request(other, unlink(b"f")) };
    // The second time it is a late copy, which finds its way clear.
    for tried_ms in [KEPT_MS_MAX, 0] {
        let admitted = mutating::admit(&mut rig.view(), &mut request.clone(), Ok(()), Waited { came_ms: 0, tried_ms });
        let (entry, proposed) = admitted.unwrap().unwrap();
        let reply = holdfast_proto::Wire::encode_to_vec(&rig.apply_encoded(&entry.command));
        assert_eq!(mutating::conclude(&mut rig.view(), proposed, Ok(reply.into())).code(), Code::Recalling);
        obey(&mut rig, writer);
    }
    assert_eq!(rig.mutate(other, unlink(b"f")).code(), Code::Ok);
}

#[test]
fn a_refusal_in_the_log_keeps_no_name_from_others() {
    let (mut rig, [first, second]) = with_sessions();
    let op = create(b"a", false);
    rig.view().leases(|leases| {
        let _refusal = leases.claim_refusal(SessionId(first), &op);
        assert!(leases.claim(SessionId(second), &op).is_some());
        assert!(leases.claim(SessionId(first), &op).is_none());
    });
}

#[test]
fn a_later_watch_ends_the_wait_of_an_earlier_one_and_renews_nothing_by_it() {
    let (mut rig, [session]) = with_sessions();
    let (session, term) = (SessionId(session), rig.term.0);
    let numbered = |number| Watch { term, number, may_wait: true, ..Watch::default() };
    rig.view().leases(|leases| {
        assert_eq!(leases.watch(session, &numbered(1), Waited::default()), None);
        leases.all.take_wakeups();
        assert_eq!(leases.watch(session, &numbered(2), Waited::default()), None);
        assert_eq!(leases.all.take_wakeups(), 1 << lane_of(session));
        assert_eq!(leases.watch(session, &numbered(1), Waited::default()).unwrap().valid_ms, 0);
    });
}

/// The former leader made A's lock shared and wider, and gave B a part of it. If C came between, A would keep its exclusive one.
#[test]
fn a_lock_that_may_have_become_shared_in_a_former_term_is_asked_for_again_before_any_other() {
    let (mut rig, [a, c]) = with_sessions();
    let inode = rig.mutate(a, create(b"f", false)).attr.unwrap().inode;
    rig.term = Term(rig.term.0 + 1);
    let locks = vec![Lock { inode, is_exclusive: true, last: 10, ..Lock::default() }];
    let page = Attach { locks, downgrading: inode, is_last: true, ..Attach::default() };
    watch(&mut rig, a, Watch { attach: Some(page), ..Watch::default() });
    attach(&mut rig, c, Vec::new());
    let mut take = |session, first, is_exclusive| {
        try_lock(&mut rig, session, 1, Lock { inode, is_exclusive, first, last: 20, ..Lock::default() })
    };
    let verdicts = [take(c, 11, true), take(a, 0, false), take(c, 11, true)];
    assert_eq!(verdicts, [None, Some(LockVerdict::Done), Some(LockVerdict::Taken)]);
}

#[test]
fn a_release_does_not_take_what_was_granted_after_it() {
    let (mut rig, [session]) = with_sessions();
    let inode = rig.mutate(session, create(b"f", false)).attr.unwrap().inode;
    let stamps = [(); 2].map(|()| {
        ask(&mut rig, session, read_request::Op::Open(Open { inode, writes: true, executes: false })).unwrap().stamp
    });
    let left = stamps.map(|stamp| {
        watch(
            &mut rig,
            session,
            Watch { kept: vec![Kept { inode, rights: 0, stamp, range: None }], ..Watch::default() },
        );
        rig.attendance.leases.leases.rights(SessionId(session), InodeId(inode))
    });
    assert_eq!(left, [Rights::EXCLUSIVE, Rights::empty()]);
}

#[test]
fn a_new_leader_serves_names_after_a_lapse_new_files_at_once_and_old_files_when_all_have_attached() {
    let (mut rig, [present, absent]) = with_sessions();
    let old = rig.mutate(absent, create(b"old", true)).attr.unwrap().inode;
    rig.term = Term(2);
    attach(&mut rig, present, Vec::new());
    assert!(rig.try_mutate(present, create(b"new", true)).is_none());
    rig.now_ms += LAPSE_MS;
    let new = rig.mutate(present, create(b"new", true)).attr.unwrap().inode;
    assert_eq!([1, new, old].map(|inode| look(&mut rig, present, inode)), [Some(true), Some(true), None]);
    attach(&mut rig, absent, vec![Kept { inode: old, rights: Rights::READ.bits(), stamp: 0, range: None }]);
    let is_settled = |rig: &mut Rig| rig.view().leases(|leases| leases.is_settled(SessionId(present), InodeId(old), 0));
    assert!(look(&mut rig, present, old).is_some() && !is_settled(&mut rig));
    assert_eq!((obey(&mut rig, absent), is_settled(&mut rig)), (vec![RecallKind::Pages], true));
}

#[test]
fn sessions_that_look_at_everything_keep_the_table_within_its_bound() {
    short_or_long::<fn()>(fill_the_table::<50>, fill_the_table::<1000>)();
}

fn fill_the_table<const SESSIONS: usize>() {
    let (mut rig, sessions) = with_sessions::<SESSIONS>();
    let limit = short_or_long(LeaseLimit(10_000), LeaseLimit::default());
    rig.attendance.leases.leases = LeaseTable::new(limit, rig.attendance.leases.last_stamp());
    for number in 0..limit.0 / SESSIONS + 10 {
        let inode = rig.mutate(sessions[0], create(number.to_string().leak().as_bytes(), false)).attr.unwrap().inode;
        rig.view().leases(|leases| {
            sessions.iter().for_each(|it| _ = leases.grant(SessionId(*it), InodeId(inode), Rights::empty()))
        });
    }
    assert_eq!(rig.attendance.leases.leases.records().count(), limit.0);
    rig.view().leases(|leases| leases.tidy());
    assert!(obey(&mut rig, sessions[0]).contains(&RecallKind::Unused));
}

#[test]
fn a_page_of_only_names_is_longer_and_leases_only_the_name_that_was_looked_up() {
    let (mut rig, [session]) = with_sessions();
    (0..=LISTED_MAX).for_each(|name| drop(rig.mutate(session, create(name.to_string().leak().as_bytes(), false))));
    let op = Some(read_request::Op::Lookup(Lookup { parent: 1, name: "7".into() }));
    let request = ReadRequest { incarnation: 1, session, op, caches: true, ..ReadRequest::default() };
    let request = ReadRequest { list_after: Some(0), lists_only_names: true, ..request };
    let answer = reading::attempt(&mut rig.view(), &request, Default::default(), Ok(()), Waited::default()).unwrap();
    let [file, directory] = &answer.grants.unwrap().grants[..] else { panic!("other inodes are leased") };
    assert_eq!(file.inode, answer.attr.unwrap().inode);
    assert_eq!((directory.listed_through, directory.names.len()), (u64::MAX, LISTED_MAX + 2));
}
