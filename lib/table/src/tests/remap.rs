//! Deduplication: redirects, the list of extents, and the schedule.

use super::repack::{repack, step, take, written};
use super::{Fixture, ROOT, chunk, file_commit, storage};
use crate::{Table, frees};
use bytes::Bytes;
use holdfast_common::ChunkId;
use holdfast_proto::dedupe::change::Step;
use holdfast_proto::dedupe::{Phase, Progress, Redirect, Remap, Schedule, StoredExtent};
use holdfast_proto::meta::mutation::Op;
use holdfast_proto::meta::{
    ChangeHold, ChunkRecord, CloseSession, Code, FileCommit, Inline, Kind, RaiseFloor, SetAttr, VacateSlot, change_hold,
};
use holdfast_proto::snapshots::tagged;
use holdfast_proto::volume::manage::Change;
use holdfast_proto::volume::{Mode, Policy};

const SECOND_NS: i64 = 1_000_000_000;

fn op(step: Step) -> Op {
    Op::Manage(Change::from(step).into())
}

/// Returns the redirected bytes and the added extents.
pub(super) fn remap(fixture: &mut Fixture, redirects: Vec<Redirect>) -> (u64, u64) {
    let answer = fixture.ok(op(Step::Remap(Remap { redirects })));
    (answer.covered_bytes, answer.number)
}

pub(super) fn listed(table: &Table) -> Vec<StoredExtent> {
    let page = |cursor: &Bytes| table.extents_page(cursor).unwrap();
    std::iter::successors(Some(page(&Bytes::new())), |last| last.next.as_ref().map(page))
        .flat_map(|it| it.extents)
        .collect()
}

fn chunks(fixture: &Fixture) -> Vec<u64> {
    listed(&fixture.table).iter().map(|it| it.chunk).collect()
}

/// Two files. Returns the first, and a redirect of the second to it.
fn twins() -> (Fixture, u64, Redirect) {
    let mut fixture = Fixture::new();
    let [(original, to_chunk, _), (inode, from_chunk, _)] = [b"a", b"b"].map(|name| written(&mut fixture, name));
    (
        fixture,
        original,
        Redirect { inode, file_offset: 10, length_bytes: 100, from_chunk, to_chunk, ..Redirect::default() },
    )
}

fn truncate(fixture: &mut Fixture, inode: u64) {
    fixture.ok(Op::SetAttr(SetAttr { inode, size_bytes: Some(0), ..SetAttr::default() }));
}

fn hold(fixture: &mut Fixture) {
    fixture.lead(Op::ChangeHold(ChangeHold { hold: 1, change: Some(change_hold::Change::OpenMs(1000)) }));
}

fn report(phase: Phase) -> Op {
    op(Step::Report(Progress { phase: phase.into(), ..Progress::default() }))
}

fn schedule(interval_s: u64) -> Op {
    op(Step::Schedule(Schedule { interval_s, bytes_per_s: 0 }))
}

#[test]
fn a_redirect_frees_the_duplicate_and_changes_nothing_else_even_in_a_read_only_volume() {
    let (mut fixture, _, redirect) = twins();
    fixture.take_snapshot(ROOT);
    fixture.set_policy(Policy { mode: Mode::ReadOnly.into(), has_feed: true, ..Policy::default() });
    fixture.lead(Op::RaiseFloor(RaiseFloor { floor: redirect.from_chunk + 1 }));
    let before = fixture.table.clone();
    assert_eq!([(); 2].map(|()| remap(&mut fixture, vec![redirect])), [(100, 0), (0, 0)]);
    assert_eq!(chunks(&fixture), [redirect.to_chunk; 2]);
    let table = &fixture.table;
    assert!(
        table.namespace.inodes() == before.namespace.inodes()
            && table.events == before.events
            && table.snapshots == before.snapshots
    );
    assert!(
        table.snapshots.versions() == before.snapshots.versions()
            && table.snapshots.past_extents() == before.snapshots.past_extents()
    );
    assert!(table.freed_chunks((0, ChunkId(0)), 9).iter().map(|it| it.record.chunk).eq([redirect.from_chunk]));
}

#[test]
fn newer_data_stays_and_inline_data_is_not_listed() {
    let (mut fixture, _, redirect) = twins();
    let new = fixture.reserve_chunk();
    fixture.commit_one(chunk(new, 20), file_commit(redirect.inode, 40, 20, new));
    let inline = FileCommit { inline: Some(Inline::of(vec![1; 10].into())), ..file_commit(redirect.inode, 100, 10, 0) };
    assert_eq!(fixture.commit_one(chunk(new, 20), inline), Code::Ok);
    assert_eq!(remap(&mut fixture, vec![redirect]), (70, 0));
    assert_eq!(chunks(&fixture), [redirect.to_chunk, redirect.to_chunk, new, redirect.to_chunk]);
}

#[test]
fn data_that_only_a_snapshot_holds_is_redirected_too() {
    let (mut fixture, _, redirect) = twins();
    let inode = tagged(fixture.take_snapshot(ROOT), redirect.inode.into()).0;
    truncate(&mut fixture, redirect.inode);
    let middle = Redirect { inode, file_offset: 20, length_bytes: 50, from_offset: 10, to_offset: 10, ..redirect };
    assert_eq!(remap(&mut fixture, vec![redirect, middle]), (50, 2));
    assert_eq!(chunks(&fixture), [redirect.to_chunk, redirect.from_chunk].repeat(2));
}

#[test]
fn a_target_that_was_freed_or_is_only_retained_is_not_revived() {
    for is_held in [false, true] {
        let (mut fixture, original, redirect) = twins();
        if is_held {
            hold(&mut fixture);
        }
        let new = take(&mut fixture);
        repack(&mut fixture, chunk(new, 100), vec![step(original, 10, 100, redirect.to_chunk)]);
        assert_eq!(remap(&mut fixture, vec![redirect]), (0, 0));
    }
}

#[test]
fn data_keeps_its_layout_and_loses_no_parity() {
    let mut fixture = storage::fixture(storage::settings(1));
    let [other, reduced, full] = [(b"a", 1, 2), (b"b", 2, 2), (b"c", 2, 4)].map(|(name, group, parity)| {
        let (inode, id) = (fixture.create(ROOT, name, Kind::File), fixture.reserve_chunk());
        let record =
            ChunkRecord { group, parity_shards: u32::from(parity), slots: (0..=parity).collect(), ..chunk(id, 100) };
        assert_eq!(fixture.commit_one(record, file_commit(inode, 0, 100, id)), Code::Ok);
        (inode, id)
    });
    let covered = [(other, full), (full, reduced), (reduced, full)].map(|((inode, from_chunk), (_, to_chunk))| {
        remap(&mut fixture, vec![Redirect { inode, length_bytes: 100, from_chunk, to_chunk, ..Redirect::default() }]).0
    });
    assert_eq!(covered, [0, 0, 100]);
}

#[test]
fn a_target_that_awaits_rebuilding_is_skipped() {
    let (mut fixture, _, redirect) = twins();
    fixture.lead(Op::VacateSlot(VacateSlot { group: 1, epoch: 1, slot: 3 }));
    assert_eq!(remap(&mut fixture, vec![redirect]), (0, 0));
}

#[test]
fn opposite_redirects_of_two_runs_keep_one_copy() {
    let (mut fixture, inode, redirect) = twins();
    let back = Redirect { inode, from_chunk: redirect.to_chunk, to_chunk: redirect.from_chunk, ..redirect };
    assert_eq!(remap(&mut fixture, vec![redirect, back]), (100, 0));
}

#[test]
fn a_duplicate_that_an_export_names_is_retained() {
    let (mut fixture, _, redirect) = twins();
    hold(&mut fixture);
    assert_eq!(remap(&mut fixture, vec![redirect]), (100, 0));
    assert!(fixture.table.chunks.retained(ChunkId(0)).eq([(ChunkId(redirect.from_chunk), true)]));
}

#[test]
fn impossible_redirects_are_skipped_and_entries_are_bounded() {
    let (mut fixture, _, it) = twins();
    let wrong = [
        Redirect { to_offset: 1, ..it },
        Redirect { from_offset: 1, ..it },
        Redirect { to_chunk: 99, ..it },
        Redirect { file_offset: u64::MAX, ..it },
        Redirect { file_offset: 20, from_offset: 10, length_bytes: 0, ..it },
    ];
    assert_eq!(remap(&mut fixture, wrong.into()), (0, 0));
    let large = op(Step::Remap(Remap { redirects: vec![it; Remap::REDIRECTS_MAX + 1] }));
    assert!(!frees(&large), "a full metanode refuses it");
    fixture.refused(large, Code::Invalid);
}

#[test]
fn an_earlier_level_refuses_all_of_it() {
    let mut fixture = Fixture::at_level(17, 0);
    assert_eq!(fixture.table.check_level(&schedule(1)), Err(Code::NotSupported));
    assert_eq!(fixture.table.extents_page(&Bytes::new()), Err(Code::NotSupported));
    fixture.refused(schedule(1), Code::NotSupported);
}

#[test]
fn a_run_excludes_others_until_its_session_ends() {
    let mut fixture = Fixture::new();
    let (first, second) = (fixture.session, fixture.open_session(b"other"));
    fixture.ok(op(Step::Begin(false)));
    fixture.session = second;
    fixture.refused(op(Step::Begin(false)), Code::Exists);
    fixture.refused(report(Phase::Done), Code::Changed);
    fixture.session = first;
    fixture.ok(Op::CloseSession(CloseSession::default()));
    assert_eq!(fixture.table.dedupe_state().unwrap().run.unwrap().phase(), Phase::Failed);
    fixture.session = second;
    fixture.ok(op(Step::Begin(false)));
    let mut image = Vec::new();
    fixture.table.save(&mut image).unwrap();
    fixture.table.assert_paged_reloads();
    assert!(Table::restore(&mut image.as_slice()).unwrap() == fixture.table);
}

#[test]
fn scheduled_runs_begin_when_due_are_retried_and_end_with_their_schedule() {
    let (mut fixture, begin) = (Fixture::new(), || op(Step::Begin(true)));
    fixture.refused(begin(), Code::Changed);
    fixture.ok(schedule(5000));
    fixture.ok(begin());
    for (outcome, pause_s) in [(Phase::Done, 5000), (Phase::Failed, 600)] {
        fixture.ok(report(outcome));
        let state = fixture.table.dedupe_state().unwrap();
        assert_eq!([8600, 8601].map(|now_s| state.is_overdue(now_s)), [false, true]);
        fixture.time_ns += (pause_s - 1) * SECOND_NS;
        fixture.refused(begin(), Code::Changed);
        fixture.time_ns += SECOND_NS;
        fixture.ok(begin());
    }
    let (state, limit_s) = (fixture.table.dedupe_state().unwrap(), fixture.time_ns / SECOND_NS + 86_400);
    assert_eq!([limit_s, limit_s + 1].map(|now_s| state.is_overdue(now_s)), [false, true], "a run has a day");
    fixture.ok(schedule(0));
    fixture.refused(report(Phase::Hashing), Code::Changed);
    fixture.ok(report(Phase::Failed));
}
