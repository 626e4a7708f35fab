//! The write-back of mappings, and appends in two parts, beside another writer (decision 24).

use super::sharing::shared_file;
use super::suspension::Pair;
use super::*;
use crate::core::leases::state::lease_table::SECOND_PART_MS;
use holdfast_proto::lease::Unsettled;
use holdfast_proto::meta::{
    CloseSession, Commit, CommitResult, Extent, FileCommit, Inline, MarkSessions, MutateResponse, ReadMap,
};

const PAGE: u64 = 4096;

fn file(inode: u64, file_offset: u64, length_bytes: u64) -> FileCommit {
    let extents = vec![Extent { file_offset, length_bytes, ..Extent::default() }];
    FileCommit { inode, extents, size_at_least: file_offset + length_bytes, ..FileCommit::default() }
}

fn truncation(inode: u64, size_bytes: u64) -> mutation::Op {
    mutation::Op::SetAttr(SetAttr { inode, size_bytes: Some(size_bytes), ..SetAttr::default() })
}

/// The claim of a commit, and what is left of its file. Nothing if it has to wait.
fn propose(rig: &mut Rig, session: u64, file: FileCommit) -> Option<(Claim, FileCommit)> {
    let mut op = mutation::Op::Commit(Commit { files: vec![file], ..Commit::default() });
    let claim = rig.view().leases(|leases| leases.claim(SessionId(session), &op))?;
    rig.view().leases(|leases| leases.cut_outdated(SessionId(session), &mut op));
    let mutation::Op::Commit(mut commit) = op else { unreachable!() };
    Some((claim, commit.files.remove(0)))
}

fn conclude(rig: &mut Rig, claim: Claim, code: Code) {
    let commits = vec![CommitResult { code: code.into(), attr: None }];
    rig.view().leases(|leases| leases.conclude(claim, Some(&MutateResponse { commits, ..MutateResponse::default() })));
}

fn commit(rig: &mut Rig, session: u64, file: FileCommit) -> Option<FileCommit> {
    let (claim, file) = propose(rig, session, file)?;
    conclude(rig, claim, Code::Ok);
    Some(file)
}

/// The starts and ends of what is committed of the first two pages.
fn write_back(rig: &mut Rig, session: u64, inode: u64) -> Option<Vec<(u64, u64)>> {
    let left = commit(rig, session, FileCommit { is_mapped: true, ..file(inode, 0, 2 * PAGE) })?;
    assert!(left.extents.iter().all(|it| u64::from(it.chunk_offset) == it.file_offset));
    let parts = Vec::from_iter(left.extents.iter().map(|it| (it.file_offset, it.file_offset + it.length_bytes)));
    assert_eq!(left.size_at_least, parts.last().map_or(0, |(_, end)| *end));
    Some(parts)
}

#[test]
fn a_write_back_leaves_out_what_others_have_written_until_its_pages_are_dropped() {
    let (mut rig, [mapper, writer], inode) = shared_file();
    let (claim, _) = propose(&mut rig, writer, file(inode, 100, 10)).unwrap();
    assert_eq!(write_back(&mut rig, mapper, inode), None, "the write may yet be refused");
    conclude(&mut rig, claim, Code::Ok);
    let (claim, _) = propose(&mut rig, writer, file(inode, 200, 10)).unwrap();
    conclude(&mut rig, claim, Code::Quota);
    commit(&mut rig, writer, file(inode, 0, 1)).unwrap();
    assert_eq!(write_back(&mut rig, mapper, inode).unwrap(), [(1, 100), (110, 2 * PAGE)]);
    assert_eq!(commit(&mut rig, mapper, file(inode, 100, 10)), Some(file(inode, 100, 10)), "write(2) is not cut");
    assert!(watch(&mut rig, mapper, Watch::default()).iter().all(|recall| recall.is_merged));
    obey(&mut rig, mapper);
    assert_eq!(write_back(&mut rig, mapper, inode).unwrap(), [(0, 2 * PAGE)]);
    assert!(watch(&mut rig, writer, Watch::default()).iter().any(|recall| !recall.is_merged));
}

#[test]
fn a_change_cannot_overtake_a_write_back_that_was_cut_without_it() {
    let (mut rig, [mapper, writer], inode) = shared_file();
    let (claim, _) = propose(&mut rig, mapper, FileCommit { is_mapped: true, ..file(inode, 0, PAGE) }).unwrap();
    assert!(propose(&mut rig, writer, file(inode, 100, 10)).is_none());
    assert!(rig.try_mutate(writer, truncation(inode, 10)).is_none());
    assert!(commit(&mut rig, writer, file(inode, PAGE, 10)).is_some());
    conclude(&mut rig, claim, Code::Ok);
    assert!(commit(&mut rig, writer, file(inode, 100, 10)).is_some());
}

#[test]
fn a_write_back_does_not_undo_a_truncation() {
    for (size_bytes, left) in [(10, vec![(0, 10)]), (0, vec![])] {
        let (mut rig, [mapper, writer], inode) = shared_file();
        rig.mutate(writer, truncation(inode, size_bytes));
        assert_eq!(write_back(&mut rig, mapper, inode), Some(left));
    }
}

#[test]
fn a_blocked_kernel_holds_up_no_writer_and_its_write_back_is_still_cut() {
    let (mut rig, [mapper, writer], inode) = shared_file();
    let is_settled = |rig: &mut Rig| rig.view().leases(|it| it.is_settled(SessionId(writer), InodeId(inode), u64::MAX));
    rig.mutate(writer, truncation(inode, 10));
    let blocked = Vec::from_iter(watch(&mut rig, mapper, Watch::default()).iter().map(|recall| recall.stamp));
    watch(&mut rig, writer, Watch { blocked: blocked.clone(), ..Watch::default() });
    assert!(!is_settled(&mut rig), "only its own session can say so");
    watch(&mut rig, mapper, Watch { blocked, ..Watch::default() });
    assert!(is_settled(&mut rig));
    assert_eq!(write_back(&mut rig, mapper, inode).unwrap(), [(0, 10)]);
    obey(&mut rig, mapper);
    assert_eq!(write_back(&mut rig, mapper, inode).unwrap(), [(0, 2 * PAGE)]);
}

#[test]
fn a_page_that_was_filled_after_a_write_is_written_back_whole() {
    let (mut rig, [mapper, writer], inode) = shared_file();
    commit(&mut rig, writer, file(inode, PAGE - 1, 2)).unwrap();
    for (fills_pages, resumes_at) in [(false, PAGE + 1), (true, PAGE)] {
        let read = ReadMap { inode, offset: PAGE, length_bytes: PAGE, max_extents: 1, fills_pages };
        ask(&mut rig, mapper, read_request::Op::ReadMap(read)).unwrap();
        assert_eq!(write_back(&mut rig, mapper, inode).unwrap(), [(0, PAGE - 1), (resumes_at, 2 * PAGE)]);
    }
}

#[test]
fn a_suspended_session_ends_only_if_its_pages_are_outdated() {
    for writes in [false, true] {
        let mut pair = Pair::new();
        let (mapper, writer) = (pair.silent, pair.other);
        let inode = pair.rig.mutate(mapper, create(b"f", true)).attr.unwrap().inode;
        let open = read_request::Op::Open(Open { inode, writes: true, executes: false });
        while ask(&mut pair.rig, writer, open.clone()).is_none() {
            obey(&mut pair.rig, mapper);
        }
        pair.pass(20);
        let is_settled =
            |rig: &mut Rig| rig.view().leases(|it| it.is_settled(SessionId(writer), InodeId(inode), u64::MAX));
        if writes {
            let grants = pair.rig.mutate(writer, truncation(inode, 10)).grants.unwrap().grants;
            assert!(grants[0].is_unsettled && !is_settled(&mut pair.rig), "a new leader would not end it");
        }
        pair.pass(5);
        assert_eq!((pair.is_kept(), is_settled(&mut pair.rig)), (!writes, true));
    }
}

/// Attaches both sessions to a new leader with the file open, and waits until commits may be proposed.
fn fail_over(rig: &mut Rig, inode: u64, attaches: [(u64, Attach); 2]) {
    rig.term = Term(rig.term.0 + 1);
    for (session, attach) in attaches {
        let files = vec![Kept { inode, rights: Rights::of_open(true).bits(), ..Kept::default() }];
        watch(rig, session, Watch { attach: Some(Attach { files, is_last: true, ..attach }), ..Watch::default() });
    }
    rig.now_ms += 2 * SECOND_PART_MS;
}

#[test]
fn a_new_leader_learns_of_writes_that_have_not_returned_in_any_order_of_attaches() {
    for first in 0..2 {
        let (mut rig, [mapper, writer], inode) = shared_file();
        let unsettled = vec![Unsettled { inode, offset: 5, length_bytes: 5, ..Unsettled::default() }];
        let mut attaches = [(mapper, Attach::default()), (writer, Attach { unsettled, ..Attach::default() })];
        attaches.swap(0, first);
        fail_over(&mut rig, inode, attaches);
        assert_eq!(write_back(&mut rig, mapper, inode).unwrap(), [(0, 5), (10, 2 * PAGE)]);
    }
}

#[test]
fn a_new_leader_leaves_out_an_unanswered_truncation_only_if_it_was_applied() {
    for (first, is_applied) in [(0, true), (1, true), (0, false)] {
        let (mut rig, [mapper, writer], inode) = shared_file();
        let sequence = rig.sequence + 1;
        if is_applied {
            rig.mutate(writer, truncation(inode, 10));
        }
        let unsettled = vec![Unsettled { inode, offset: 10, length_bytes: u64::MAX - 10, sequence, appends: false }];
        let mut attaches = [(mapper, Attach::default()), (writer, Attach { unsettled, ..Attach::default() })];
        attaches.swap(0, first);
        fail_over(&mut rig, inode, attaches);
        assert_eq!(write_back(&mut rig, mapper, inode).unwrap(), [(0, if is_applied { 10 } else { 2 * PAGE })]);
    }
}

#[test]
fn a_new_leader_leaves_out_an_unanswered_append_where_it_has_landed() {
    let (mut rig, [mapper, writer], inode) = shared_file();
    rig.mutate(writer, truncation(inode, 10));
    let inline = Some(Inline::of("12345".into()));
    let files = vec![FileCommit { appends: true, inline, ..file(inode, 0, 5) }];
    assert_eq!(
        rig.mutate(writer, mutation::Op::Commit(Commit { files, ..Commit::default() })).commits[0].code(),
        Code::Ok
    );
    let unsettled = vec![Unsettled { inode, offset: 0, length_bytes: 5, sequence: rig.sequence, appends: true }];
    fail_over(&mut rig, inode, [(mapper, Attach::default()), (writer, Attach { unsettled, ..Attach::default() })]);
    assert_eq!(write_back(&mut rig, mapper, inode).unwrap(), [(0, 10), (15, 2 * PAGE)]);
}

/// The session that takes a file over from a crashed process, and whether the leader lacks the latter.
fn recover(rig: &mut Rig, crashed: u64, inode: u64) -> (u64, bool) {
    let session = rig.open_session(crashed.to_string().repeat(2).leak().as_bytes());
    let files = vec![Kept { inode, rights: Rights::of_open(true).bits(), ..Kept::default() }];
    let attach = Some(Attach { files, predecessors: vec![crashed], is_last: true, ..Attach::default() });
    let (term, waited) = (rig.term, Waited::since(rig.now_ms));
    let watch = Watch { term: term.0, attach, ..Watch::default() };
    let [first, repeated] = [(); 2].map(|()| {
        let watched = rig.view().leases(|it| it.lead(term).then(|| it.watch(SessionId(session), &watch, waited)));
        watched.flatten().unwrap().lacks_predecessor
    });
    assert_eq!(first, repeated);
    (session, first)
}

fn close(rig: &mut Rig, session: u64) {
    assert_eq!(rig.mutate(session, mutation::Op::CloseSession(CloseSession::default())).code(), Code::Ok);
}

#[test]
fn the_successors_of_a_crashed_mount_leave_out_what_others_have_changed() {
    let (mut rig, [mut mapper, writer], inode) = shared_file();
    rig.mutate(writer, truncation(inode, 10));
    for _ in 0..2 {
        let (successor, lacks_predecessor) = recover(&mut rig, mapper, inode);
        assert!(!lacks_predecessor);
        close(&mut rig, std::mem::replace(&mut mapper, successor));
    }
    assert_eq!(write_back(&mut rig, mapper, inode).unwrap(), [(0, 10)]);
    obey(&mut rig, mapper);
    assert_eq!(write_back(&mut rig, mapper, inode).unwrap(), [(0, 2 * PAGE)]);
}

#[test]
fn a_successor_is_told_if_others_have_stopped_waiting_for_its_predecessor() {
    for fate in ["absent", "marked", "ended"] {
        let (mut rig, [mapper, _], inode) = shared_file();
        match fate {
            "marked" => {
                let marks = MarkSessions { term: rig.term.0, marked: vec![mapper], ..MarkSessions::default() };
                rig.apply_own(mutation::Op::MarkSessions(marks));
            }
            "ended" => close(&mut rig, mapper),
            _ => {}
        }
        rig.term = Term(rig.term.0 + 1);
        assert_eq!(recover(&mut rig, mapper, inode).1, fate != "absent", "{fate}");
    }
}

fn appends(rig: &mut Rig, session: u64, inode: u64, is_unfinished: bool) -> bool {
    commit(rig, session, FileCommit { appends: true, is_unfinished, ..file(inode, 0, 10) }).is_some()
}

#[test]
fn appends_wait_for_the_second_part_of_another_for_a_limited_time() {
    let (mut rig, [split, other], inode) = shared_file();
    assert!(appends(&mut rig, split, inode, true) && !appends(&mut rig, other, inode, false));
    assert!(appends(&mut rig, split, inode, false) && appends(&mut rig, other, inode, false));
    assert!(appends(&mut rig, split, inode, true));
    let attach = Attach { unfinished: vec![inode], ..Attach::default() };
    fail_over(&mut rig, inode, [(split, attach), (other, Attach::default())]);
    for (pause_ms, may_append) in [(0, false), (SECOND_PART_MS - 1, false), (1, true)] {
        rig.now_ms += pause_ms;
        assert_eq!(appends(&mut rig, other, inode, false), may_append);
    }
}
