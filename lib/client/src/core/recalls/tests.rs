//! Orders of grants and recalls that whole clusters do not show, each also with its rule broken.

mod mappings;

use crate::FileHandle;
use crate::core::effects::{Send, Wire};
use crate::core::tests::bench::{BOTH, Bench, commit_of, settings};
use crate::core::{Call, Input, Note, Sabotage, Settings};
use holdfast_common::{InodeId, Rights};
use holdfast_proto::lease::{Recall, RecallKind, Unsettled, Watch, Watched};
use holdfast_proto::meta::{Grant, Grants, MutateResponse, ReadResponse, read_request};
use holdfast_proto::volume::Rules;
use std::time::Duration;

pub(crate) const FILE: InodeId = InodeId(5);
const TERM: u64 = 2;

pub(crate) fn watch_of(send: &Send) -> Option<&Watch> {
    let Wire::Read(request) = &send.request else { return None };
    if let Some(read_request::Op::Watch(watch)) = &request.op { Some(watch) } else { None }
}

/// Answers the last watch, and gives the stamps that the next one acknowledges.
pub(crate) fn renew(bench: &mut Bench, recalls: Vec<Recall>) -> Vec<u64> {
    let last = bench.sends.extract_if(.., |send| watch_of(send).is_some()).last().unwrap();
    let watched = Some(Watched { term: TERM, recalls, valid_ms: 1000, ..Watched::default() });
    bench.read(&last, ReadResponse { watched, ..ReadResponse::default() });
    bench.sends.iter().filter_map(watch_of).next_back().unwrap().done.clone()
}

/// A mount that has attached with one open file.
pub(crate) fn attached(sabotage: Sabotage) -> (Bench, FileHandle) {
    let mut bench = Bench::with(Settings { sabotage, ..settings() });
    let handle = bench.open(FILE.0, BOTH);
    bench.core.recalls.is_on = true;
    bench.step(Input::Tick);
    (0..2).for_each(|_| drop(renew(&mut bench, Vec::new())));
    (bench, handle)
}

#[test]
fn a_grant_of_a_former_term_is_void() {
    for (sabotage, term, is_taken) in
        [(Sabotage::None, TERM, true), (Sabotage::None, TERM - 1, false), (Sabotage::FormerGrantsTaken, TERM - 1, true)]
    {
        let (mut bench, _) = attached(sabotage);
        let grants = vec![Grant { inode: FILE.0, rights: Rights::EXCLUSIVE.bits(), ..Grant::default() }];
        bench.core.take_grants(&Grants { session: bench.session, term, stamp: 9, grants }, false);
        assert_eq!(bench.core.cache.may_hold_back(FILE), is_taken, "{sabotage:?} in term {term}");
    }
}

#[test]
fn a_close_waits_for_its_flush_and_gives_up_early_only_on_a_host_that_shuts_down() {
    for (expects_outage, is_host_stopping, outcome) in
        [(false, true, None), (true, false, None), (true, true, Some(false))]
    {
        let (mut bench, handle) = attached(Sabotage::None);
        let grants = vec![Grant { inode: FILE.0, rights: Rights::EXCLUSIVE.bits(), ..Grant::default() }];
        bench.core.take_grants(&Grants { session: bench.session, term: TERM, stamp: 9, grants }, false);
        bench.core.apply_rules(Rules { expects_outage, ..Rules::default() });
        if is_host_stopping {
            bench.core.rules.note_host_shutdown(true, bench.core.now);
        }
        bench.written(handle, 0, 1);
        let close = bench.begin(Call::Flush { handle, closing: true });
        bench.held.push("KeepAlive");
        bench.core.session.make_unsure();
        bench.step(Input::Tick);
        assert_eq!(bench.done(close).map(|it| it.is_ok()), outcome, "{expects_outage} {is_host_stopping}");
        if outcome.is_none() {
            bench.later(std::time::Duration::from_secs(31));
            bench.step(Input::Tick);
            assert_eq!(bench.done(close).map(|it| it.is_ok()), is_host_stopping.then_some(false));
        }
    }
}

/// The kernel never ends the drop here.
#[test]
fn a_recall_of_pages_is_acknowledged_without_their_drop_only_after_a_second_and_while_an_own_write_waits_for_others() {
    for (sabotage, writes, yields) in
        [(Sabotage::None, true, true), (Sabotage::None, false, false), (Sabotage::BlockedDropsAwaited, true, false)]
    {
        let (mut bench, handle) = attached(sabotage);
        if writes {
            bench.write(handle, 0, 1);
            bench.store_all();
            let commit = bench.take("Commit");
            let commits = vec![bench.apply(&commit_of(&commit).files[0])];
            let rights = Rights::of_open(true).bits();
            let grants = vec![Grant { inode: FILE.0, rights, is_unsettled: true, ..Grant::default() }];
            let grants = Some(Grants { session: bench.session, term: TERM, stamp: 5, grants });
            bench.mutated(&commit, MutateResponse { commits, grants, ..MutateResponse::default() });
        }
        let recall = Recall { inode: FILE.0, stamp: 6, kind: RecallKind::Pages.into(), ..Recall::default() };
        renew(&mut bench, vec![recall]);
        let acknowledged = [999, 1].map(|pause_ms| {
            bench.later(Duration::from_millis(pause_ms));
            renew(&mut bench, Vec::new()) == [6]
        });
        assert_eq!(acknowledged, [false, yields], "{sabotage:?}");
    }
}

#[test]
fn mapped_pages_of_a_shared_file_share_the_commit_after_the_running_one() {
    let (mut bench, handle) = attached(Sabotage::None);
    for page in 0..100 {
        let op = bench.write_at(handle, crate::WriteAt::Mapped(page * 4096), 4096);
        assert_eq!(bench.done(op), Some(Ok(())));
    }
    for pages_count in [1, 100] {
        bench.store_all();
        let commit = bench.take("Commit");
        assert_eq!(commit_of(&commit).files[0].size_at_least, pages_count * 4096);
        bench.committed(&commit);
    }
    assert_eq!(bench.core.admission.unflushed_bytes(), 0);
}

#[test]
fn mapped_pages_conflict_with_a_write_of_another_client_until_they_are_committed() {
    // Mapped write, ordinary write, commit, recall, and drop of the pages. The first recall follows the attach.
    for (steps, count) in
        [("rm", 0), ("mr", 0), ("rdwrw", 0), ("rdmcwr", 0), ("rdrdm", 0), ("rdrmm", 1), ("rdmrm", 1), ("rdmmcr", 1)]
    {
        let (mut bench, handle) = attached(Sabotage::None);
        for (stamp, step) in (6..).zip(steps.chars()) {
            let recall = Recall { inode: FILE.0, stamp, kind: RecallKind::Pages.into(), ..Recall::default() };
            match step {
                'm' => _ = bench.write_at(handle, crate::WriteAt::Mapped(0), 4096),
                'w' => _ = bench.write(handle, 0, 1),
                'c' => {
                    bench.store_all();
                    let commit = bench.take("Commit");
                    bench.committed(&commit);
                }
                'r' => _ = renew(&mut bench, vec![recall]),
                _ => {
                    let (key, _) = bench.invalidations.pop().unwrap();
                    bench.step(Input::Invalidated(key));
                }
            }
        }
        let conflicts = bench.notes.iter().filter(|note| matches!(note, Note::MappingConflict { .. }));
        assert_eq!(conflicts.count(), count, "{steps}");
    }
}

#[test]
fn a_recall_of_pages_is_acknowledged_once_those_of_mappings_are_committed() {
    let (mut bench, handle) = attached(Sabotage::None);
    let write = bench.write(handle, 7, 2);
    let recall = Recall { inode: FILE.0, stamp: 6, kind: RecallKind::Pages.into(), ..Recall::default() };
    renew(&mut bench, vec![Recall { is_merged: true, ..recall }]);
    bench.write_at(handle, crate::WriteAt::Mapped(0), 4096);
    let (key, _) = bench.invalidations.pop().unwrap();
    bench.step(Input::Invalidated(key));
    let unsettled = Unsettled { inode: FILE.0, offset: 7, length_bytes: 2, ..Unsettled::default() };
    assert_eq!(bench.core.unsettled_changes(), [unsettled]);
    for is_mapped in [false, true] {
        assert!(renew(&mut bench, Vec::new()).is_empty());
        bench.store_all();
        let commit = bench.take("Commit");
        assert_eq!(commit_of(&commit).files[0].is_mapped, is_mapped);
        bench.committed(&commit);
    }
    assert_eq!(bench.sends.iter().filter_map(watch_of).next_back().unwrap().done, [6]);
    assert_eq!(bench.done(write), Some(Ok(())));
    assert!(!bench.notes.iter().any(|note| matches!(note, Note::MappingConflict { .. })));
}

#[test]
fn pages_from_before_a_lapse_of_the_lease_are_not_kept_even_if_they_were_used_meanwhile() {
    let (mut bench, handle) = attached(Sabotage::None);
    bench.core.cache.note_use(FILE);
    assert_eq!(bench.core.paging(handle), crate::kernel::Paging::Keep);
    bench.core.session.make_unsure();
    assert_eq!(bench.core.paging(handle), crate::kernel::Paging::Drop);
    bench.later(Duration::from_secs(1));
    assert!(bench.notes.contains(&Note::SessionResumed(bench.session.into())));
    assert_eq!((bench.core.paging(handle), bench.invalidations.len()), (crate::kernel::Paging::Drop, 1));
}

#[test]
fn a_waiting_read_yields_to_a_writer_but_not_to_the_precaution_of_a_new_leader() {
    let (mut bench, handle) = attached(Sabotage::None);
    for (stamp, yields) in [(1, false), (2, true)] {
        renew(&mut bench, vec![Recall { stamp, kind: RecallKind::Pages.into(), inode: FILE.0, ..Recall::default() }]);
        let yields_after = |wait| bench.core.is_holding_up_writer(handle, bench.now + wait);
        assert_eq!([super::READ_YIELDS_AFTER / 2, super::READ_YIELDS_AFTER].map(yields_after), [false, yields]);
    }
}

#[test]
fn strict_locks_refuse_all_changes_after_a_lock_was_lost_and_not_after_any_other_loss() {
    for (has_strict_locks, is_locked) in [(true, true), (true, false), (false, true)] {
        let (mut bench, handle) = attached(Sabotage::None);
        let lock = holdfast_proto::lease::Lock { inode: FILE.0, handle: handle.0, ..Default::default() };
        bench.core.settings.has_strict_locks = has_strict_locks;
        bench.core.locks.restore(&Vec::from_iter(is_locked.then_some(lock)), 0);
        bench.core.session_lost(bench.session.into());
        bench.step(Input::Tick);
        let refuses = has_strict_locks && is_locked;
        let change = bench.begin(Call::Mutate(holdfast_proto::meta::mutation::Op::Unlink(Default::default())));
        assert_eq!(bench.done(change) == Some(Err(crate::Error::ReadOnly)), refuses);
        assert_eq!(crate::core::handover::tests::recovered(&bench.ledger).core.session.refuses_changes, refuses);
    }
}

#[test]
fn a_lost_strict_lock_fails_the_changes_in_progress_and_not_the_reads() {
    use holdfast_proto::meta::{Lookup, mutation};
    let (mut bench, handle) = attached(Sabotage::None);
    let lock = holdfast_proto::lease::Lock { inode: FILE.0, handle: handle.0, ..Default::default() };
    bench.core.settings.has_strict_locks = true;
    bench.core.locks.restore(&[lock], 0);
    bench.core.files.touched.push(crate::core::Key::Handle(handle.0));
    let lookup = bench.begin(Call::Ask(read_request::Op::Lookup(Lookup { parent: 1, name: "a".into() })));
    let open = bench.begin(Call::Open { inode: InodeId(6), mode: crate::OpenMode { write: false, ..BOTH } });
    let change = bench.begin(Call::Mutate(mutation::Op::Unlink(Default::default())));
    bench.core.session_lost(bench.session.into());
    bench.step(Input::Tick);
    assert_eq!([lookup, open, change].map(|op| bench.done(op)), [None, None, Some(Err(crate::Error::SessionLost))]);
}

#[test]
fn a_lost_lock_is_listed_until_its_handle_is_closed_and_fails_the_changes_that_wait() {
    use crate::core::handover::tests::recovered;
    use holdfast_proto::meta::{SessionKind, SetAttr, mutation};
    let (mut bench, handle) = attached(Sabotage::None);
    let lock = holdfast_proto::lease::Lock { inode: FILE.0, handle: handle.0, ..Default::default() };
    bench.core.settings.kind = SessionKind::Mount;
    bench.core.locks.restore(&[lock], 0);
    bench.core.files.touched.push(crate::core::Key::Handle(handle.0));
    let truncation = mutation::Op::SetAttr(SetAttr { inode: 6, size_bytes: Some(0), ..SetAttr::default() });
    let changes = [(); 2].map(|()| bench.begin(Call::Barrier { inode: InodeId(6), op: truncation.clone() }));
    assert_eq!(bench.core.files.lost_locks(), []);
    assert_eq!(recovered(&bench.ledger).core.files.lost_locks(), [(handle, FILE)], "a crash loses it too");
    bench.core.session_lost(bench.session.into());
    bench.step(Input::Tick);
    assert_eq!(changes.map(|op| bench.done(op)), [const { Some(Err(crate::Error::SessionLost)) }; 2]);
    assert_eq!([&bench, &recovered(&bench.ledger)].map(|it| it.core.files.lost_locks()), [[(handle, FILE)]; 2]);
    bench.begin(Call::Release { handle });
    assert_eq!(bench.core.files.lost_locks(), []);
}
