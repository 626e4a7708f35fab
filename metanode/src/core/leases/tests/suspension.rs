//! Silent sessions of mounts: what they keep, and what ends them.

use super::*;
use holdfast_common::limits::SESSION_LIMIT_S;
use holdfast_proto::meta::{KeepAlive, SessionKind, Tenure};
use holdfast_proto::volume::manage::Change;
use holdfast_proto::volume::{Manage, Mode, Policy, SessionPolicy};

/// A silent mount, and one that is renewed.
pub(super) struct Pair {
    pub(super) rig: Rig,
    pub(super) silent: u64,
    pub(super) other: u64,
}

fn opening(key: &'static str, kind: SessionKind, tenure: Option<Tenure>) -> mutation::Op {
    mutation::Op::OpenSession(OpenSession { client_key: key.into(), kind: kind.into(), tenure, ..Default::default() })
}

fn manage(change: Change) -> mutation::Op {
    mutation::Op::Manage(Manage { change: Some(change) })
}

impl Pair {
    pub(super) fn new() -> Self {
        Self::of(SessionKind::Mount, None)
    }

    fn of(kind: SessionKind, tenure: Option<Tenure>) -> Self {
        let (mut rig, []) = with_sessions();
        let [silent, other] = [opening("silent", kind, tenure), opening("other", SessionKind::Mount, None)]
            .map(|open| rig.mutate(0, open).session);
        [silent, other].into_iter().for_each(|session| drop(attach(&mut rig, session, Vec::new())));
        Self { rig, silent, other }
    }

    pub(super) fn pass(&mut self, seconds: u64) {
        for _ in 0..2 * seconds {
            self.rig.now_ms += 500;
            self.rig.attendance.renew(SessionId(self.other), self.rig.now_ms);
            round(&mut Upkeep::default(), &mut self.rig);
        }
    }

    pub(super) fn seconds_until(&mut self, has_ended: impl Fn(&mut Rig) -> bool) -> u64 {
        seconds_until(&mut self.rig, [self.other, self.silent], false, has_ended)
    }

    pub(super) fn elect(&mut self, term: u64) {
        self.rig.term = Term(term);
        attach(&mut self.rig, self.other, Vec::new());
    }

    pub(super) fn is_kept(&self) -> bool {
        self.rig.table.has_session(SessionId(self.silent))
    }

    fn keep_alive(&mut self, session: u64) -> Code {
        let op = read_request::Op::KeepAlive(KeepAlive::default());
        let request = ReadRequest { caches: true, ..crate::core::testing::question(session, op) };
        reading::attempt(&mut self.rig.view(), &request, Default::default(), Ok(()), Waited::default()).unwrap().code()
    }

    pub(super) fn resumes(&mut self) -> bool {
        self.returns(self.silent)
    }

    /// Refused keep-alives have the record of a suspension removed, and then a mark.
    fn returns(&mut self, session: u64) -> bool {
        self.keep_alive(session) == Code::Ok
            || (0..2).any(|_| {
                round(&mut Upkeep::default(), &mut self.rig);
                self.rig.table.has_session(SessionId(session)) && self.keep_alive(session) == Code::Ok
            })
    }

    /// A file that the silent mount has created, and may buffer if it is `open`.
    pub(super) fn file(&mut self, open: bool) -> u64 {
        self.rig.mutate(self.silent, create(b"f", open)).attr.unwrap().inode
    }

    fn set_policy(&mut self, policy: Policy) -> u64 {
        let version = self.rig.table.policy().version;
        let response = self.rig.mutate(self.other, manage(Change::SetPolicy(Policy { version, ..policy })));
        assert_eq!(response.code(), Code::Ok);
        response.number
    }

    fn has_passed(&mut self, barrier: u64) -> impl Fn(&mut Rig) -> bool + use<> {
        let barriers = Some(holdfast_proto::lease::Barriers { heard: barrier, flushed: barrier });
        watch(&mut self.rig, self.other, Watch { barriers, ..Watch::default() });
        move |rig| rig.view().leases(|leases| leases.has_passed(barrier))
    }
}

#[test]
fn a_session_that_nobody_needs_keeps_its_lock_its_data_and_its_removed_file_until_the_limit() {
    let mut pair = Pair::new();
    let (inode, silent) = (pair.file(true), pair.silent);
    assert_eq!(try_lock(&mut pair.rig, silent, 1, Lock { inode, ..Lock::default() }), Some(LockVerdict::Done));
    pair.rig.mutate(silent, unlink(b"f"));
    pair.pass(300);
    assert_eq!(look(&mut pair.rig, silent, inode), None, "only a keep-alive resumes it");
    assert!(pair.rig.try_mutate(silent, create(b"g", false)).is_none());
    assert!(pair.resumes() && pair.rig.table.is_orphan(InodeId(inode)));
    assert!(pair.rig.attendance.leases.leases.rights(SessionId(silent), InodeId(inode)).contains(Rights::HOLD_BACK));
    assert_eq!(pair.rig.attendance.leases.locks.page_after(0).iter().filter(|it| it.inode == inode).count(), 1);
    pair.pass(SESSION_LIMIT_S);
    assert!(pair.is_kept());
    pair.pass(2);
    assert!(!pair.is_kept() && pair.rig.table.get_attr(InodeId(inode)).is_err());
}

#[test]
fn buffered_data_and_locks_go_to_whoever_needs_them_after_11_s_or_at_once_if_that_has_passed() {
    for (silent_s, waited_s) in [(0, 11), (300, 0)] {
        let mut pair = Pair::new();
        let (inode, other) = (pair.file(true), pair.other);
        pair.pass(silent_s);
        assert_eq!(pair.seconds_until(|rig| opens(rig, other, inode)), waited_s);
        assert!(!pair.resumes());

        let mut pair = Pair::new();
        let lock = Lock { inode: pair.file(false), is_exclusive: true, ..Lock::default() };
        try_lock(&mut pair.rig, pair.silent, 1, lock);
        pair.pass(silent_s);
        let refusals_count = std::cell::Cell::new(0);
        let is_taken = |rig: &mut Rig| {
            let verdict = try_lock(rig, other, rig.now_ms + 1, lock);
            refusals_count.set(refusals_count.get() + u64::from(verdict == Some(LockVerdict::Taken)));
            verdict == Some(LockVerdict::Done)
        };
        assert_eq!(pair.seconds_until(is_taken), waited_s);
        assert!(!pair.resumes() && (refusals_count.get() > 0) == (silent_s == 0));
    }
}

/// The requests of `ls -l`, `du` and an S3 listing for the root's file `f`. `None` while one has to wait; else whether `f` may be outdated.
fn list(rig: &mut Rig, session: u64, inode: u64) -> Option<bool> {
    use holdfast_proto::volume::{Query, Requester, TreePosition, query::Subject};
    use read_request::Op;
    let (requester, positions) =
        (Requester { top: 1, ..Default::default() }, vec![TreePosition { directory: 1, ..Default::default() }]);
    let usage =
        Query { subject: Some(Subject::TreeUsage(true)), requester: Some(requester), positions, ..Default::default() };
    let answers = [
        Op::Lookup(Lookup { parent: 1, name: "f".into() }),
        Op::GetAttr(GetAttr { inode, is_stat: true }),
        Op::ReadDirectory(ReadDirectory { inode: 1, max_entries: 9, with_attributes: true, ..Default::default() }),
        Op::Query(usage),
        Op::ListKeys(holdfast_proto::meta::ListKeys { inode: 1, max_entries: 9, ..Default::default() }),
    ]
    .map(|op| {
        let request = ReadRequest { caches: true, ..crate::core::testing::question(session, op) };
        reading::attempt(&mut rig.view(), &request, Default::default(), Ok(()), Waited::default())
    });
    let answers = answers.into_iter().collect::<Option<Vec<_>>>()?;
    assert!(answers.iter().all(|it| it.code() == Code::Ok));
    Some(answers[4].keys.as_ref().unwrap().entries[0].may_be_outdated)
}

#[test]
fn a_listing_shows_what_a_silent_writer_has_committed_without_a_lease_and_without_ending_it() {
    for changes_leader in [false, true] {
        let mut pair = Pair::new();
        let (inode, silent, other) = (pair.file(true), pair.silent, pair.other);
        if changes_leader {
            pair.elect(2);
        }
        assert_eq!(pair.seconds_until(|rig| list(rig, other, inode) == Some(true)), 11);
        pair.pass(5);
        assert_eq!(look(&mut pair.rig, other, inode), Some(false));
        assert!(pair.resumes());
        if changes_leader {
            attach(
                &mut pair.rig,
                silent,
                vec![Kept { inode, rights: Rights::EXCLUSIVE.bits(), stamp: 0, range: None }],
            );
        }
        assert_eq!(list(&mut pair.rig, other, inode), None, "its data is fetched again");
        obey(&mut pair.rig, silent);
        assert_eq!((list(&mut pair.rig, other, inode), pair.is_kept()), (Some(false), true));
    }
}

#[test]
fn a_mount_that_has_the_file_open_ends_a_silent_writer_by_seeking_its_end_and_not_by_a_listing() {
    let mut pair = Pair::new();
    let (inode, other) = (pair.file(true), pair.other);
    pair.rig.view().leases(|leases| leases.add_rights(SessionId(other), InodeId(inode), Rights::READ));
    assert_eq!(pair.seconds_until(|rig| list(rig, other, inode) == Some(true)), 11);
    pair.pass(5);
    assert!(pair.is_kept());
    assert_eq!((pair.seconds_until(|rig| look(rig, other, inode).is_some()), pair.is_kept()), (0, false));
}

#[test]
fn a_listing_waits_30_s_for_a_writer_that_cannot_flush_then_1_s_for_each_file_and_does_not_end_it() {
    let mut pair = Pair::new();
    let (inode, writer, other) = (pair.file(true), pair.silent, pair.other);
    let sessions = [other, writer];
    assert_eq!(seconds_until(&mut pair.rig, sessions, true, |rig| list(rig, other, inode) == Some(true)), 30);
    let second = pair.rig.mutate(writer, create(b"g", true)).attr.unwrap().inode;
    assert_eq!(seconds_until(&mut pair.rig, sessions, true, |rig| look(rig, other, second) == Some(false)), 1);
    seconds_until(&mut pair.rig, sessions, true, |rig| list(rig, other, inode).is_none());
    assert!(pair.is_kept());
    obey(&mut pair.rig, writer);
    assert_eq!(list(&mut pair.rig, other, inode), Some(false));
}

#[test]
fn a_directory_with_deferred_changes_ends_its_session_when_it_is_read_and_not_when_it_is_shown() {
    let mut pair = Pair::new();
    let (silent, other) = (SessionId(pair.silent), pair.other);
    pair.rig.view().leases(|leases| leases.add_rights(silent, InodeId::ROOT, Rights::CACHE | Rights::DEFER));
    assert_eq!(pair.seconds_until(|rig| look(rig, other, 1) == Some(false)), 11);
    pair.pass(5);
    assert!(pair.is_kept());
    let names = read_request::Op::ReadDirectory(ReadDirectory { inode: 1, max_entries: 9, ..Default::default() });
    assert_eq!((pair.seconds_until(|rig| ask(rig, other, names.clone()).is_some()), pair.is_kept()), (0, false));
}

#[test]
fn a_writer_does_not_end_a_reader_which_hears_of_it_when_it_resumes() {
    let mut pair = Pair::new();
    let (inode, Pair { silent, other, .. }) = (pair.file(false), &pair);
    let (silent, other) = (*silent, *other);
    ask(&mut pair.rig, silent, read_request::Op::Open(Open { inode, writes: false, executes: false }));
    let truncate = mutation::Op::SetAttr(SetAttr { inode, size_bytes: Some(1), ..SetAttr::default() });
    let is_settled = |rig: &mut Rig| rig.view().leases(|it| it.is_settled(SessionId(other), InodeId(inode), u64::MAX));
    let changed_s = pair.seconds_until(|rig| rig.try_mutate(other, truncate.clone()).is_some());
    assert_eq!(changed_s + pair.seconds_until(is_settled), 11);
    (0..3).for_each(|_| drop(pair.rig.mutate(other, truncate.clone())));
    let opened =
        ask(&mut pair.rig, other, read_request::Op::Open(Open { inode, writes: true, executes: false })).unwrap();
    assert!(!opened.grants[0].is_shared && Rights::from_bits_truncate(opened.grants[0].rights) == Rights::EXCLUSIVE);
    pair.pass(300);
    assert!(pair.resumes());
    pair.pass(5);
    assert!(pair.resumes(), "its time for the recalls began when it resumed");
    assert_eq!(obey(&mut pair.rig, silent), [RecallKind::Cache, RecallKind::Pages]);
}

#[test]
fn a_new_leader_confirms_a_silent_session_unless_it_held_what_another_has_used() {
    // The used file, and whether another leader follows. The session has written 0, locked 1, read 2, and never seen 3.
    for (used, is_succeeded, is_confirmed) in
        [(0, false, false), (1, false, false), (2, false, true), (3, false, true), (3, true, false)]
    {
        let mut pair = Pair::new();
        let (silent, other) = (pair.silent, pair.other);
        let files =
            [b"0", b"1", b"2", b"3"].map(|name| pair.rig.mutate(other, create(name, false)).attr.unwrap().inode);
        pair.elect(2);
        assert_eq!(pair.seconds_until(|rig| opens(rig, other, files[used])), 11);
        assert_eq!(look(&mut pair.rig, other, files[used]), Some(true));
        pair.pass(100);
        if is_succeeded {
            pair.elect(3);
        }
        assert!(pair.is_kept() && !pair.resumes(), "a keep-alive alone confirms nothing");

        let kept =
            |file: usize, rights: Rights| Kept { inode: files[file], rights: rights.bits(), stamp: 0, range: None };
        let held = vec![kept(0, Rights::EXCLUSIVE), kept(1, Rights::READ), kept(2, Rights::READ)];
        let locks = vec![Lock { inode: files[1], ..Lock::default() }];
        let attach = Some(Attach { files: held, locks, is_last: true, ..Attach::default() });
        let watch = Watch { term: pair.rig.term.0, attach, ..Watch::default() };
        let answer = pair.rig.view().leases(|leases| leases.watch(SessionId(silent), &watch, Waited::default()));
        assert_eq!((answer.is_some(), pair.resumes()), (is_confirmed, is_confirmed));
        pair.pass(1);
        assert_eq!((pair.is_kept(), pair.rig.table.marked_term(SessionId(silent))), (is_confirmed, 0));
    }
}

#[test]
fn a_confirmed_session_whose_lease_was_renewed_survives_the_next_leader() {
    let mut pair = Pair::new();
    let (silent, other) = (pair.silent, pair.other);
    let [held, used] = [b"0", b"1"].map(|name| pair.rig.mutate(other, create(name, false)).attr.unwrap().inode);
    let kept = || vec![Kept { inode: held, rights: Rights::EXCLUSIVE.bits(), stamp: 0, range: None }];
    pair.elect(2);
    pair.seconds_until(|rig| opens(rig, other, used));
    assert!(!pair.resumes());
    attach(&mut pair.rig, silent, kept());
    assert!(pair.resumes());

    pair.elect(3);
    let attach = Some(Attach { files: kept(), is_last: true, ..Attach::default() });
    let watch = Watch { term: 3, attach, ..Watch::default() };
    pair.rig.view().leases(|leases| leases.watch(SessionId(silent), &watch, Waited::default()));
    pair.pass(1);
    assert!(pair.is_kept());
}

#[test]
fn new_leaders_do_not_wait_again_for_a_suspended_session_which_can_still_resume() {
    let mut pair = Pair::new();
    let (held, silent, other) = (pair.file(true), pair.silent, pair.other);
    pair.pass(12);
    let own = pair.rig.mutate(other, create(b"own", false)).attr.unwrap().inode;
    pair.elect(2);
    pair.pass(1);
    pair.elect(3);
    assert_eq!(pair.seconds_until(|rig| opens(rig, other, own)), 0);
    assert!(!pair.resumes(), "it has to attach");
    attach(&mut pair.rig, silent, vec![Kept { inode: held, rights: Rights::EXCLUSIVE.bits(), stamp: 0, range: None }]);
    assert!(pair.resumes());
    pair.elect(4);
    assert_eq!(pair.seconds_until(|rig| opens(rig, other, own)), 11, "its lease was renewed");
}

#[test]
fn no_keep_alive_is_answered_while_the_table_has_or_may_get_the_record_of_a_suspension() {
    let mut pair = Pair::new();
    let (silent, now_ms) = (SessionId(pair.silent), pair.rig.now_ms);
    pair.rig.attendance.leases.suspend(silent, now_ms);
    let late = pair.rig.view().leases(|leases| leases.due_marks()).unwrap();
    assert_eq!(pair.keep_alive(silent.0), Code::Unavailable);
    assert!(pair.resumes());
    pair.rig.apply_own(mutation::Op::MarkSessions(late));
    pair.elect(2);
    assert!(!pair.rig.attendance.leases.is_suspended(silent));

    pair.pass(12);
    pair.rig.term = Term(3);
    assert_eq!(pair.keep_alive(silent.0), Code::Unavailable, "the first request of a term");
    assert!(pair.resumes());
}

#[test]
fn a_file_that_a_suspended_reader_has_locked_is_not_leased_exclusively() {
    let mut pair = Pair::new();
    let (inode, silent, other) = (pair.file(false), pair.silent, pair.other);
    ask(&mut pair.rig, silent, read_request::Op::Open(Open { inode, writes: false, executes: false }));
    try_lock(&mut pair.rig, silent, 1, Lock { inode, ..Lock::default() });
    pair.pass(20);
    let opened =
        ask(&mut pair.rig, other, read_request::Op::Open(Open { inode, writes: true, executes: false })).unwrap();
    assert!(opened.grants[0].is_shared);
}

#[test]
fn of_two_mounts_that_were_cut_off_together_the_first_to_return_does_not_end_the_other() {
    let mut pair = Pair::new();
    let (inode, other) = (pair.file(true), std::mem::take(&mut pair.other));
    pair.pass(30);
    assert!(pair.returns(other));
    assert!(!opens(&mut pair.rig, other, inode));
    pair.pass(2);
    assert!(pair.resumes());
}

#[test]
fn a_snapshot_passes_a_suspended_writer_and_new_rules_end_it() {
    let mut pair = Pair::new();
    pair.file(true);
    watch(&mut pair.rig, pair.silent, Watch { barriers: Some(Default::default()), ..Watch::default() });
    let barrier = pair.rig.mutate(pair.other, manage(Change::RaiseBarrier(true))).number;
    let has_passed = pair.has_passed(barrier);
    assert_eq!((pair.seconds_until(has_passed), pair.is_kept()), (11, true));
    let barrier = pair.set_policy(Policy { mode: Mode::ReadOnly.into(), ..Policy::default() });
    let has_passed = pair.has_passed(barrier);
    assert_eq!((pair.seconds_until(has_passed), pair.is_kept()), (0, false));
}

#[test]
fn a_new_holder_of_a_volume_ends_the_suspended_one() {
    let mut pair = Pair::of(SessionKind::Mount, Some(Tenure { token: 1, begins: true }));
    let takeover = opening("next", SessionKind::Csi, Some(Tenure { token: 2, begins: true }));
    assert_eq!(pair.rig.mutate(0, takeover.clone()).code(), Code::Exists);
    pair.pass(20);
    assert!(pair.is_kept() && pair.rig.try_mutate(0, takeover.clone()).is_none());
    pair.pass(1);
    assert_eq!((pair.rig.mutate(0, takeover).code(), pair.is_kept()), (Code::Ok, false));
}

#[test]
fn a_command_is_suspended_for_a_minute_or_until_another_job_looks_for_it() {
    let mut pair = Pair::of(SessionKind::Command, None);
    pair.pass(70);
    assert!(pair.resumes());
    pair.pass(76);
    assert!(!pair.is_kept());

    let mut pair = Pair::of(SessionKind::Command, None);
    let list = |pair: &mut Pair, session| {
        let request = crate::core::testing::question(session, read_request::Op::ListSessions(Default::default()));
        reading::attempt(&mut pair.rig.view(), &request, Default::default(), Ok(()), Waited::default())
            .map(|it| it.sessions.len())
    };
    pair.pass(12);
    assert_eq!(list(&mut pair, 0), Some(2));
    pair.pass(1);
    let other = pair.other;
    assert!(pair.is_kept() && list(&mut pair, other).is_none());
    pair.pass(1);
    assert_eq!(list(&mut pair, other), Some(1));
}

#[test]
fn a_search_for_a_key_shows_only_the_suspension_and_ends_no_session() {
    let mut pair = Pair::of(SessionKind::Command, None);
    let key = bytes::Bytes::from("silent");
    let find = |pair: &mut Pair, client_key| {
        let op = read_request::Op::ListSessions(holdfast_proto::meta::ListSessions { client_key });
        let request = crate::core::testing::question(pair.other, op);
        let found = reading::attempt(&mut pair.rig.view(), &request, Default::default(), Ok(()), Waited::default());
        Vec::from_iter(found.unwrap().sessions.iter().map(|it| (it.session, it.suspended_ms.is_some())))
    };
    assert_eq!(find(&mut pair, key.clone()), [(0, false)]);
    pair.pass(12);
    assert_eq!((find(&mut pair, key.clone()), find(&mut pair, key.slice(1..))), (vec![(0, true)], Vec::new()));
    pair.pass(2);
    assert!(pair.resumes());
}

#[test]
fn an_s3_gateway_is_not_suspended() {
    let mut pair = Pair::of(SessionKind::S3, None);
    pair.pass(12);
    assert!(!pair.is_kept());
}

#[test]
fn the_settings_apply_and_outlast_a_change_by_an_earlier_release() {
    for (is_needed, ends_s) in [(true, 50), (false, 80)] {
        let mut pair = Pair::new();
        pair.set_policy(Policy { sessions: Some(SessionPolicy { timeout_s: 50, limit_s: 80 }), ..Policy::default() });
        pair.set_policy(Policy::default());
        let (inode, silent, other) = (pair.file(true), SessionId(pair.silent), pair.other);
        let has_ended = |rig: &mut Rig| (is_needed && opens(rig, other, inode)) || !rig.table.has_session(silent);
        assert_eq!(pair.seconds_until(has_ended), ends_s);
    }
}

#[test]
fn a_running_mount_that_cannot_drop_pages_loses_its_session_only_to_a_waiting_writer() {
    for is_awaited in [false, true] {
        let mut pair = Pair::new();
        let (inode, silent, other) = (pair.file(false), pair.silent, SessionId(pair.other));
        pair.rig.term = Term(2);
        attach(&mut pair.rig, other.0, Vec::new());
        attach(&mut pair.rig, silent, vec![Kept { inode, rights: Rights::READ.bits(), stamp: 0, range: None }]);
        assert!(!(is_awaited && pair.rig.view().leases(|it| it.is_settled(other, InodeId(inode), u64::MAX))));
        for _ in 0..42 {
            pair.resumes();
            pair.pass(1);
        }
        assert_eq!(pair.is_kept(), !is_awaited);
    }
}

#[test]
fn nearly_full_disks_end_a_suspended_session_only_if_it_keeps_a_deleted_file() {
    use holdfast_proto::control::{Endpoint, HeartbeatResponse, TableAssignment};
    for is_deleted in [false, true] {
        let mut pair = Pair::new();
        pair.file(true);
        if is_deleted {
            pair.rig.mutate(pair.silent, unlink(b"f"));
        }
        pair.pass(20);
        let nodes = (101..=106).map(|node| Endpoint { node, alive: true, ..Endpoint::default() }).collect();
        let tables = vec![TableAssignment { available_bytes: 0, ..crate::core::testing::assignment() }];
        pair.rig.known.learn(&HeartbeatResponse { tables, nodes, time_ns: 1, ..Default::default() }, 0);
        pair.pass(1);
        assert_eq!(pair.is_kept(), !is_deleted);
    }
}
