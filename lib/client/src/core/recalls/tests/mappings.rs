//! Mapped pages that another client has outdated, when a kernel is blocked, a worker crashes or a leader fails (decision 24).

use super::*;
use crate::core::handover::tests::{recovered, upgraded};
use crate::core::tests::bench::{APPEND, number_of};
use crate::core::{OpId, State};
use crate::{Error, WriteAt};
use holdfast_proto::lease::Attach;
use holdfast_proto::meta::{CopyRange, Fallocate, FallocateMode, SetAttr, mutation};

const RECALL: u64 = 6;

fn grants(bench: &Bench, stamp: u64, is_shared: bool, is_unsettled: bool) -> Grants {
    let grant =
        Grant { inode: FILE.0, rights: Rights::of_open(true).bits(), is_shared, is_unsettled, ..Grant::default() };
    Grants { session: bench.core.session_id().0, term: TERM, stamp, grants: vec![grant] }
}

/// Asks for the right when no other mount has the file open.
fn maps_alone(bench: &mut Bench, handle: FileHandle, stamp: u64) -> bool {
    bench.core.take_grants(&grants(bench, stamp, false, false), false);
    bench.core.take_mapping_right(handle)
}

fn recall_pages(bench: &mut Bench) {
    renew(bench, vec![Recall { inode: FILE.0, stamp: RECALL, kind: RecallKind::Pages.into(), ..Recall::default() }]);
}

/// Answers a commit, after which other mounts have pages to drop.
fn commit_unsettled(bench: &mut Bench, commit: &Send) {
    let (commits, grants) = (vec![bench.apply(&commit_of(commit).files[0])], Some(grants(bench, 5, true, true)));
    bench.mutated(commit, MutateResponse { commits, grants, ..MutateResponse::default() });
}

/// A write that waits for other mounts, and a recall whose invalidation it blocks.
fn block(bench: &mut Bench, handle: FileHandle) -> OpId {
    let write = bench.write(handle, 0, 1);
    bench.store_all();
    let commit = bench.take("Commit");
    commit_unsettled(bench, &commit);
    recall_pages(bench);
    write
}

fn acknowledges_within(bench: &mut Bench, seconds: u64) -> bool {
    (0..seconds).any(|_| {
        bench.later(Duration::from_secs(1));
        renew(bench, Vec::new()) == [RECALL]
    })
}

fn end_invalidations(bench: &mut Bench) {
    std::mem::take(&mut bench.invalidations).into_iter().for_each(|(key, _)| bench.step(Input::Invalidated(key)));
}

fn last_attach(bench: &Bench) -> Attach {
    bench.sends.iter().filter_map(watch_of).next_back().unwrap().attach.clone().unwrap()
}

/// The successor of a crashed process once it has attached and serves the kernel, and the sessions that its attach named.
fn successor_of(crashed: &Bench, lacks_predecessor: bool) -> (Bench, Vec<u64>) {
    let mut bench = recovered(&crashed.ledger);
    bench.core.recalls.is_on = true;
    bench.step(Input::Tick);
    renew(&mut bench, Vec::new());
    let predecessors = last_attach(&bench).predecessors;
    let watch = bench.take("another question");
    let watched = Some(Watched { term: TERM, lacks_predecessor, ..Watched::default() });
    bench.read(&watch, ReadResponse { watched, ..ReadResponse::default() });
    bench.step(Input::Activate);
    (bench, predecessors)
}

/// Writes a page back without asking for the right, as a mount with `sharedmaps` does.
fn refuses_page(bench: &mut Bench, handle: FileHandle) -> bool {
    let write = bench.write_at(handle, WriteAt::Mapped(0), 4096);
    matches!(bench.done(write), Some(Err(Error::WriteLost(_))))
}

/// The stores are refused, and reported as lost, until the kernel has dropped its pages.
fn assert_outdated(mut bench: Bench, handle: FileHandle) {
    assert!(!maps_alone(&mut bench, handle, 10));
    assert!(refuses_page(&mut bench, handle) && bench.core.files.untold() == [FILE]);
    end_invalidations(&mut bench);
    assert!(maps_alone(&mut bench, handle, 11) && !refuses_page(&mut bench, handle));
}

#[test]
fn the_mapping_mount_never_acknowledges_pages_that_its_blocked_kernel_still_has() {
    let (mut bench, handle) = attached(Sabotage::None);
    assert!(maps_alone(&mut bench, handle, 1));
    let write = block(&mut bench, handle);
    assert!(!acknowledges_within(&mut bench, 20));
    assert_eq!(bench.done(write), None, "it outlasts a silent mount and a read that yields");
    assert!(!acknowledges_within(&mut bench, 1));
    assert!(matches!(bench.done(write), Some(Err(Error::TimedOut(_)))), "the leader would end the session");
    end_invalidations(&mut bench);
    assert_eq!(renew(&mut bench, Vec::new()), [RECALL]);
    assert!(bench.core.take_mapping_right(handle));
}

#[test]
fn a_mount_that_has_acknowledged_for_a_blocked_kernel_maps_only_after_the_drop() {
    let (mut bench, handle) = attached(Sabotage::None);
    block(&mut bench, handle);
    assert!(acknowledges_within(&mut bench, 1));
    assert_outdated(successor_of(&bench, false).0, handle);
    assert_outdated(bench, handle);
}

#[test]
fn a_blocked_kernel_keeps_its_stores_unless_the_leader_changes() {
    for has_new_leader in [false, true] {
        let (mut bench, handle) = attached(Sabotage::None);
        bench.core.feature_level = holdfast_proto::BLOCKED_RECALLS_LEVEL;
        block(&mut bench, handle);
        assert!(!acknowledges_within(&mut bench, 2));
        assert_eq!(bench.sends.iter().filter_map(watch_of).next_back().unwrap().blocked, [RECALL]);
        if has_new_leader {
            bench.core.enter_term(TERM);
            bench.step(Input::Tick);
            renew(&mut bench, Vec::new());
            assert_outdated(bench, handle);
            continue;
        }
        assert!(!refuses_page(&mut bench, handle));
        end_invalidations(&mut bench);
        assert!(!acknowledges_within(&mut bench, 1), "the leader has yet to cut the page");
        bench.store_all();
        let commit = bench.take("Commit");
        bench.committed(&commit);
        assert!(acknowledges_within(&mut bench, 1));
    }
}

#[test]
fn a_kernel_that_writes_pages_back_is_not_taken_for_blocked() {
    let (mut bench, handle) = attached(Sabotage::None);
    block(&mut bench, handle);
    assert!(!refuses_page(&mut bench, handle));
    assert!(!acknowledges_within(&mut bench, 2), "the leader has yet to cut the page");
    bench.store_all();
    let commit = bench.take("Commit");
    bench.committed(&commit);
    assert!(acknowledges_within(&mut bench, 1));
}

#[test]
fn a_right_from_the_previous_release_yields_because_another_mount_may_have_it_too() {
    let (mut bench, handle) = attached(Sabotage::None);
    let mut saved = bench.core.files.save();
    saved[0].is_mappable = None;
    bench.core.files.restore(&saved);
    bench.core.files.inode(FILE).unwrap().handles.insert(handle.0);
    let mut bench = upgraded(&mut bench);
    block(&mut bench, handle);
    assert!(acknowledges_within(&mut bench, 1) && bench.core.take_mapping_right(handle));
    assert!(refuses_page(&mut bench, handle));
    end_invalidations(&mut bench);
    assert!(!refuses_page(&mut bench, handle));
}

#[test]
fn a_mapping_outlasts_a_crash_only_if_the_leader_knows_what_others_have_changed() {
    let (mut crashed, handle) = attached(Sabotage::None);
    assert!(maps_alone(&mut crashed, handle, 1));
    let (mut bench, predecessors) = successor_of(&crashed, false);
    assert_eq!(predecessors, [crashed.session]);
    assert!(maps_alone(&mut bench, handle, 1));
    let (mut bench, _) = successor_of(&crashed, true);
    assert_outdated(successor_of(&bench, false).0, handle);
    assert_outdated(upgraded(&mut bench), handle);
    assert_outdated(successor_of(&crashed, true).0, handle);
}

#[test]
fn a_lost_session_outdates_all_pages_although_no_recall_was_heard_and_the_attributes_stay() {
    let (mut bench, handle) = attached(Sabotage::None);
    assert!(maps_alone(&mut bench, handle, 1));
    bench.core.session_lost(bench.session.into());
    bench.step(Input::Tick);
    assert_outdated(successor_of(&bench, false).0, handle);
    // The kernel may fill pages again before the leader knows that the file is open.
    end_invalidations(&mut bench);
    (0..2).for_each(|_| _ = renew(&mut bench, Vec::new()));
    assert_outdated(bench, handle);
}

/// The changes that an attach to a new leader reports, as offset, length, and whether they name a sequence number.
fn reported(bench: &mut Bench, sequence: u64) -> Vec<(u64, u64, bool)> {
    bench.core.enter_term(TERM);
    bench.step(Input::Tick);
    let unsettled = last_attach(bench).unsettled;
    assert!(unsettled.iter().all(|it| it.inode == FILE.0 && [0, sequence].contains(&it.sequence)));
    unsettled.iter().map(|it| (it.offset, it.length_bytes, it.sequence != 0)).collect()
}

#[test]
fn an_attach_reports_truncations_holes_and_copies_until_they_return() {
    let (inode, mode) = (FILE.0, FallocateMode::PunchHole.into());
    let truncation = mutation::Op::SetAttr(SetAttr { inode, size_bytes: Some(7), ..SetAttr::default() });
    let hole = mutation::Op::Fallocate(Fallocate { inode, offset: 7, length_bytes: 9, mode, ..Fallocate::default() });
    let copy = mutation::Op::CopyRange(CopyRange { inode, offset: 7, length_bytes: 9, ..CopyRange::default() });
    for (op, named_bytes, covered_bytes, replaced_bytes) in
        [(truncation, u64::MAX - 7, 0, u64::MAX - 7), (hole, 9, 4, 4), (copy, 0, 4, 4)]
    {
        let (mut bench, _) = attached(Sabotage::None);
        let change = bench.begin(Call::Barrier { inode: FILE, op });
        let sent = bench.sends.extract_if(.., |it| matches!(it.request, Wire::Mutate(_))).next().unwrap();
        let (_, sequence) = number_of(&sent);
        assert_eq!(reported(&mut bench, sequence), [(7, named_bytes, true)]);
        let grants = Some(grants(&bench, 5, true, true));
        bench.mutated(&sent, MutateResponse { covered_bytes, grants, ..MutateResponse::default() });
        let settle = bench.sends.extract_if(.., |it| watch_of(it).is_none()).next().unwrap();
        assert_eq!(reported(&mut bench, sequence), [(7, replaced_bytes, false)]);
        bench.read(&settle, ReadResponse::default());
        assert_eq!((bench.done(change), reported(&mut bench, sequence)), (Some(Ok(())), vec![]));
    }
}

#[test]
fn an_attach_reports_an_append_where_it_has_landed() {
    let (mut bench, _) = attached(Sabotage::None);
    let handle = bench.open(FILE.0, APPEND);
    let append = bench.write_at(handle, WriteAt::End { believed: 0 }, 5);
    bench.store_all();
    let commit = bench.take("Commit");
    let (_, sequence) = number_of(&commit);
    assert_eq!(reported(&mut bench, sequence), [(0, 5, true)]);
    assert!(last_attach(&bench).unsettled[0].appends);
    bench.attributes(FILE.0).size_bytes = 30;
    commit_unsettled(&mut bench, &commit);
    assert!(matches!(bench.core.operations.state(append), Some(State::Settling(..))));
    assert_eq!(reported(&mut bench, sequence), [(25, 5, false)]);
}
