//! Small synced writes that ride in their commit (decision 18).

use crate::core::asyncdirs::tests::{LOST, create, with_deferred_file};
use crate::core::effects::{PlanPiece, Reading, Send};
use crate::core::files::inode::GENERATION_BYTES_MAX;
use crate::core::tests::bench::{BOTH, Bench, change_of, commit_of, mutate_says, name, settings};
use crate::core::writing::writeback::DIRTY_AGE_MAX;
use crate::core::writing::writeback::inline::Inlining;
use crate::core::{Answer, Call, OpId, Settings};
use crate::{FileHandle, WriteAt};
use holdfast_common::limits::INLINE_EXTENTS_MAX;
use holdfast_common::{FileOffset, InodeId, Rights};
use holdfast_proto::meta::{
    Batch, ChunkRecord, Code, Commit, CommitResult, Extent, FileMap, Grant, Inline, MutateResponse, ReadResponse,
    Rename, mutation,
};
use std::time::Duration;

pub(super) const FILE: InodeId = InodeId(5);

/// A file that this mount has alone, before its first sync.
pub(super) fn held(bench: &mut Bench) -> FileHandle {
    held_file(bench, FILE)
}

fn held_file(bench: &mut Bench, InodeId(inode): InodeId) -> FileHandle {
    bench.core.writeback.inlining.is_on = true;
    let handle = bench.open(inode, BOTH);
    let attr = Some(*bench.attributes(inode));
    bench.core.cache.take(&Grant { inode, rights: Rights::EXCLUSIVE.bits(), attr, ..Grant::default() }, 1, false);
    handle
}

/// The same after a sync of 100 bytes, which went to the datanodes.
fn synced(bench: &mut Bench) -> FileHandle {
    let handle = held(bench);
    assert!(!goes_inline(bench, handle, &[(0, 100)]));
    handle
}

fn goes_inline(bench: &mut Bench, handle: FileHandle, writes: &[(u64, usize)]) -> bool {
    writes.iter().for_each(|(offset, length)| bench.written(handle, *offset, *length));
    let sync = bench.fsync(handle);
    let is_inline = bench.puts.is_empty();
    assert_eq!(bench.done(sync), None);
    bench.settle();
    assert_eq!(bench.done(sync), Some(Ok(())));
    is_inline
}

fn committing(bench: &mut Bench, handle: FileHandle) -> (OpId, Send) {
    bench.written(handle, 50, 10);
    (bench.fsync(handle), bench.take("Commit"))
}

#[test]
fn only_short_whole_and_awaited_writes_go_inline() {
    let mut bench = Bench::mounted();
    let handle = synced(&mut bench);
    assert!(goes_inline(&mut bench, handle, &[(0, 400), (400, 600)]));
    assert!(!goes_inline(&mut bench, handle, &[(0, 1001)]));
    assert!(!goes_inline(&mut bench, handle, &[(0, 1), (2, 1)]));
    bench.written(handle, 0, 1);
    bench.later(DIRTY_AGE_MAX);
    assert_eq!(bench.puts.len(), 1, "nobody waits for it");
    bench.settle();
    bench.core.cache.keep(FILE, !Rights::HOLD_BACK, 2);
    assert!(!goes_inline(&mut bench, handle, &[(0, 1)]), "another mount has the file open");
    bench.assert_empty();
}

#[test]
fn separate_pages_go_inline_in_one_commit_up_to_the_limit() {
    let mut bench = Bench::mounted();
    let handle = synced(&mut bench);
    bench.core.writeback.inlining.takes_ordered = true;
    [(0, 2), (2, 3), (100, 7)].into_iter().for_each(|(offset, length)| bench.written(handle, offset, length));
    let (sync, commit) = (bench.fsync(handle), bench.take("Commit"));
    let file = &commit_of(&commit).files[0];
    let parts =
        file.extents.iter().zip(file.inlines()).map(|(it, data)| (it.file_offset, it.length_bytes, data.data.len()));
    assert_eq!(Vec::from_iter(parts), [(0, 5, 5), (100, 7, 7)]);
    bench.committed(&commit);
    assert_eq!(bench.done(sync), Some(Ok(())));
    let apart = |count| Vec::from_iter((0..count as u64).map(|at| (2 * at, 1)));
    assert!(goes_inline(&mut bench, handle, &apart(INLINE_EXTENTS_MAX)));
    assert!(!goes_inline(&mut bench, handle, &apart(INLINE_EXTENTS_MAX + 1)));
    bench.assert_empty();
}

/// Answers all requests in flight as one sync of the metanodes would, and returns the number of operations that end.
fn one_sync(bench: &mut Bench, syncs: &[OpId]) -> usize {
    for send in Vec::from_iter(bench.sends.extract_if(.., |it| ["Commit", "Batch"].contains(&name(&it.request)))) {
        let (mutation::Op::Commit(Commit { files, .. }) | mutation::Op::Batch(Batch { files, .. })) = change_of(&send)
        else {
            unreachable!()
        };
        let commits = files.iter().map(|file| bench.apply(file)).collect();
        bench.mutated(&send, MutateResponse { commits, ..mutate_says(Code::Ok) });
    }
    syncs.iter().filter(|op| bench.done(**op) == Some(Ok(()))).count()
}

#[test]
fn eight_callers_that_sync_one_file_wait_for_two_syncs() {
    let mut bench = Bench::mounted();
    let handle = synced(&mut bench);
    bench.core.writeback.inlining.takes_ordered = true;
    for _ in 0..3 {
        let syncs = [0, 1, 2, 3, 4, 5, 6, 7].map(|at| {
            bench.written(handle, at * 100, 10);
            bench.fsync(handle)
        });
        assert_eq!([(); 2].map(|()| one_sync(&mut bench, &syncs)), [1, 7]);
    }
    bench.assert_empty();
}

#[test]
fn a_gathered_sync_waits_for_its_data_when_later_writes_split_that_into_generations() {
    let mut bench = Bench::mounted();
    let handle = synced(&mut bench);
    let (_, first) = committing(&mut bench, handle);
    bench.written(handle, 1 << 30, 10);
    let sync = bench.fsync(handle);
    bench.written(handle, 0, GENERATION_BYTES_MAX);
    bench.committed(&first);
    while bench.attributes(FILE.0).size_bytes < 1 << 30 {
        assert_eq!(bench.done(sync), None);
        bench.store_all();
        let commit = bench.take("Commit");
        bench.committed(&commit);
    }
    assert_eq!(bench.done(sync), Some(Ok(())));
}

#[test]
fn a_gathered_sync_reports_the_loss_of_an_earlier_write() {
    let mut bench = Bench::mounted();
    let handle = synced(&mut bench);
    let other = bench.open(FILE.0, BOTH);
    let (_, first) = committing(&mut bench, handle);
    bench.written(other, 500, 10);
    let sync = bench.fsync(other);
    bench.commit_says(&first, &[Code::Quota]);
    assert!(matches!(bench.done(sync), Some(Err(_))));
}

#[test]
fn eight_callers_that_sync_their_own_files_wait_for_one_sync() {
    let mut bench = Bench::mounted();
    bench.core.writeback.inlining.takes_first_syncs = true;
    let handles = [1, 2, 3, 4, 5, 6, 7, 8].map(|number| held_file(&mut bench, InodeId(10 + number)));
    let syncs = handles.map(|handle| {
        bench.written(handle, 0, 10);
        bench.fsync(handle)
    });
    assert_eq!(one_sync(&mut bench, &syncs), 8);
}

#[test]
fn four_callers_that_create_and_sync_wait_for_two_syncs() {
    let (mut bench, first, send) = syncing_new_file();
    bench.sends.push(send);
    let later = ["a", "b", "c"].map(|name| {
        let op = bench.begin(Call::Create { request: create(name), mode: BOTH });
        let Some(Ok(Answer::Opened(_, handle))) = bench.told.remove(&op) else { panic!("it is not deferred") };
        bench.written(handle, 0, 10);
        bench.fsync(handle)
    });
    assert_eq!([one_sync(&mut bench, &[first]), one_sync(&mut bench, &later)], [1, 3]);
}

#[test]
fn a_file_whose_writes_are_synced_one_by_one_is_committed_before_it_is_asked_to() {
    let mut bench = Bench::mounted();
    let handle = synced(&mut bench);
    for _ in 0..2 {
        bench.written(handle, 0, 1);
        assert_eq!(bench.count("Commit"), 0);
        assert!(goes_inline(&mut bench, handle, &[]));
    }
    bench.written(handle, 0, 1);
    let commit = bench.take("Commit");
    assert!(commit_of(&commit).files[0].inline.is_some());
    let sync = bench.fsync(handle);
    assert_eq!((bench.done(sync), bench.count("Commit")), (None, 0), "the sync waits for that commit");
    bench.commit_says(&commit, &[Code::Ok]);
    assert_eq!(bench.done(sync), Some(Ok(())));

    assert!(goes_inline(&mut bench, handle, &[(0, 1), (1, 1)]));
    bench.written(handle, 0, 1);
    assert_eq!(bench.count("Commit"), 0, "two writes before one sync end it");
}

#[test]
fn an_early_commit_that_failed_is_told_by_the_sync() {
    let mut bench = Bench::mounted();
    let handle = synced(&mut bench);
    (0..2).for_each(|_| assert!(goes_inline(&mut bench, handle, &[(0, 1)])));
    bench.written(handle, 0, 1);
    let commit = bench.take("Commit");
    bench.commit_says(&commit, &[Code::Quota]);
    let sync = bench.fsync(handle);
    assert!(matches!(bench.done(sync), Some(Err(_))));
}

/// Writes and syncs a page of 1000 bytes whose first `filled` are set. Answers offset and length of what is sent.
fn log_page(bench: &mut Bench, handle: FileHandle, filled: usize, answer: Code) -> (u64, u64) {
    let mut page = vec![7; filled];
    page.resize(1000, 0);
    let (at, data) = (WriteAt::Offset(0), page.clone().into());
    bench.begin(Call::Write { handle, at, data, mtime_ns: 5, kill_suid_sgid: false });
    let (sync, commit) = (bench.fsync(handle), bench.take("Commit"));
    bench.commit_says(&commit, &[answer]);
    assert_eq!(bench.done(sync).unwrap().is_ok(), answer == Code::Ok);
    let file = &commit_of(&commit).files[0];
    let Extent { file_offset, length_bytes, .. } = file.extents[0];
    assert!(page[usize::try_from(file_offset).unwrap()..].starts_with(&file.inline.as_ref().unwrap().data));
    (file_offset, length_bytes)
}

#[test]
fn a_page_that_is_written_again_is_sent_without_what_the_table_has() {
    let mut bench = Bench::mounted();
    let handle = synced(&mut bench);
    assert_eq!(log_page(&mut bench, handle, 130, Code::Ok), (0, 1000));
    assert_eq!(log_page(&mut bench, handle, 300, Code::Ok), (128, 256));
    assert_eq!(log_page(&mut bench, handle, 500, Code::Quota), (256, 256));
    assert_eq!(log_page(&mut bench, handle, 600, Code::Ok), (256, 384), "a refused write is no base");
    bench.attributes(FILE.0).data_version += 1;
    let changed = *bench.attributes(FILE.0);
    bench.core.files.see(changed);
    assert_eq!(log_page(&mut bench, handle, 700, Code::Ok), (0, 1000));
    bench.core.files.inode(FILE).unwrap().doubt();
    assert_eq!(log_page(&mut bench, handle, 700, Code::Ok), (0, 1000));
    bench.assert_empty();
}

#[test]
fn nothing_goes_inline_to_an_older_table_or_beside_full_disks() {
    for (is_on, free_bytes) in [(false, 1 << 40), (true, 1 << 20)] {
        let mut bench = Bench::mounted();
        bench.free_bytes = Some(free_bytes);
        let handle = synced(&mut bench);
        bench.core.writeback.inlining.is_on = is_on;
        assert!(!goes_inline(&mut bench, handle, &[(0, 1)]));
    }
}

#[test]
fn the_datanodes_take_what_the_table_refuses_and_all_for_a_while() {
    for is_whole in [false, true] {
        let mut bench = Bench::mounted();
        let handle = synced(&mut bench);
        let (sync, commit) = committing(&mut bench, handle);
        match is_whole {
            true => bench.mutated(&commit, mutate_says(Code::NoSpace)),
            false => bench.commit_says(&commit, &[Code::RewriteChunk]),
        }
        let question = bench.take("GetAttr");
        bench.read(&question, ReadResponse::default());
        bench.later(Duration::from_secs(1));
        bench.settle();
        assert_eq!(bench.done(sync), Some(Ok(())));
        assert!(!goes_inline(&mut bench, handle, &[(0, 1)]));
        bench.later(Duration::from_secs(10));
        assert!(goes_inline(&mut bench, handle, &[(0, 1)]));
    }
}

#[test]
fn what_went_inline_is_read_from_the_table_and_only_with_its_checksum() {
    for (checksum_change, is_served) in [(0, true), (1, false)] {
        let mut bench = Bench::mounted();
        let handle = synced(&mut bench);
        let (_, commit) = committing(&mut bench, handle);
        let sent = commit_of(&commit).files[0].inline.clone().unwrap();
        bench.committed(&commit);
        let read =
            bench.begin(Call::Plan { handle, offset: FileOffset(52), length_bytes: 3, reading: Reading::Wanted });
        let question = bench.take("ReadMap");
        let inline = Some(Inline { checksum: sent.checksum ^ checksum_change, ..sent });
        let map = Some(FileMap {
            offset: 50,
            covered_bytes: 10,
            extents: vec![Extent { file_offset: 50, length_bytes: 10, chunk: 9, chunk_offset: 0 }],
            chunks: vec![ChunkRecord { chunk: 9, length_bytes: 10, inline, ..ChunkRecord::default() }],
        });
        let attr = Some(*bench.attributes(FILE.0));
        bench.read(&question, ReadResponse { attr, map, ..ReadResponse::default() });
        let Some(Ok(Answer::Plan(pieces, _))) = bench.told.remove(&read) else { panic!("no plan") };
        assert_eq!(pieces == [PlanPiece::Bytes(vec![1; 3].into())], is_served);
    }
}

#[test]
fn attributes_of_unflushed_data_are_lent_only_if_the_commit_will_leave_them() {
    for (offset, lent_bytes) in [(0, Some(100)), (1 << 20, None)] {
        let mut bench = Bench::mounted();
        let handle = held(&mut bench);
        bench.core.cache.set_valid_until(bench.now + Duration::from_secs(1));
        bench.written(handle, offset, 100);
        assert_eq!(bench.core.lend_attributes(FILE, bench.now).map(|(attr, _)| attr.size_bytes), lent_bytes);
        assert!(bench.core.cache.yield_file(FILE));
        assert_eq!(bench.core.lend_attributes(FILE, bench.now), None);
    }
}

#[test]
fn encryption_and_a_single_replica_need_an_opt_in() {
    for (encrypts, is_replicated, wants_inline, takes_first_syncs, first_and_later) in [
        (false, true, false, true, (true, true)),
        (false, false, false, true, (false, true)),
        (false, false, true, true, (true, true)),
        (false, true, true, false, (false, true)),
        (true, true, false, true, (false, false)),
        (true, true, true, true, (true, true)),
        (true, true, true, false, (false, false)),
    ] {
        let (mut inlining, settings) = (Inlining::default(), Settings { encrypts, wants_inline, ..settings() });
        inlining.follow(
            &ReadResponse { takes_inline: true, takes_first_syncs, is_replicated, ..Default::default() },
            &settings,
        );
        assert_eq!((inlining.is_on && inlining.takes_first_syncs, inlining.is_on), first_and_later);
    }
}

#[test]
fn a_first_sync_goes_inline_unless_the_table_is_crowded_and_a_later_one_even_then() {
    for is_crowded in [false, true] {
        let mut bench = Bench::mounted();
        let handle = held(&mut bench);
        bench.core.writeback.inlining.takes_first_syncs = true;
        if is_crowded {
            bench.core.writeback.inlining.crowded(bench.now);
        }
        assert_eq!([(); 2].map(|()| goes_inline(&mut bench, handle, &[(0, 100)])), [!is_crowded, true]);
    }
}

pub(super) fn batch_of(send: &Send) -> Batch {
    let mutation::Op::Batch(batch) = change_of(send) else { panic!("a batch: {send:?}") };
    batch.clone()
}

/// The fsync of a file whose creation is deferred, and its only request.
fn syncing_new_file() -> (Bench, OpId, Send) {
    let (mut bench, _, new) = with_deferred_file();
    (bench.core.writeback.inlining.is_on, bench.core.writeback.inlining.takes_first_syncs) = (true, true);
    bench.written(new, 0, 100);
    let (sync, send) = (bench.fsync(new), bench.take("Batch"));
    assert_eq!((batch_of(&send).changes.len(), batch_of(&send).files.len()), (1, 1));
    assert_eq!((bench.done(sync), bench.puts.len(), bench.count("Commit")), (None, 0, 0));
    (bench, sync, send)
}

#[test]
fn a_deferred_create_and_its_first_sync_take_one_round() {
    let (mut bench, sync, send) = syncing_new_file();
    let later = bench.begin(Call::Create { request: create("later"), mode: BOTH });
    assert!(matches!(bench.told.remove(&later), Some(Ok(Answer::Opened(..)))), "it is deferred");
    bench.mutated(&send, MutateResponse { commits: vec![CommitResult::default()], ..mutate_says(Code::Ok) });
    assert_eq!(bench.done(sync), Some(Ok(())));

    let (mut bench, sync, send) = syncing_new_file();
    bench.mutated(&send, mutate_says(Code::SessionExpired));
    assert_eq!(bench.done(sync), LOST);
}

#[test]
fn refused_data_goes_to_the_datanodes_and_costs_no_deferred_change() {
    for is_batch_refused in [false, true] {
        let (mut bench, sync, mut send) = syncing_new_file();
        if is_batch_refused {
            bench.mutated(&send, mutate_says(Code::NoSpace));
            let refused = std::mem::replace(&mut send, bench.take("Batch"));
            assert_eq!(batch_of(&send), Batch { files: Vec::new(), ..batch_of(&refused) });
        }
        bench.mutated(&send, mutate_says(Code::Ok));
        let question = bench.take("GetAttr");
        bench.read(&question, ReadResponse::default());
        bench.later(Duration::from_millis(100));
        assert_eq!((bench.done(sync), bench.puts.len()), (None, 1));
        bench.store_all();
        let commit = bench.take("Commit");
        bench.mutated(&commit, MutateResponse { commits: vec![CommitResult::default()], ..mutate_says(Code::Ok) });
        assert_eq!(bench.done(sync), Some(Ok(())));
    }
}

/// The rename of a new file over another, and its first request.
fn replacing() -> (Bench, OpId, Send) {
    let (mut bench, _, new) = with_deferred_file();
    let inlining = &mut bench.core.writeback.inlining;
    (inlining.is_on, inlining.takes_first_syncs, inlining.takes_ordered) = (true, true, true);
    bench.written(new, 0, 100);
    let (parent, inode) = (InodeId::ROOT.0, bench.core.files.of_handle(new).unwrap().id);
    let rename = Rename { parent, name: "new".into(), new_parent: parent, new_name: "old".into(), ..Rename::default() };
    let (op, send) = (bench.begin(Call::Replace(inode, rename.clone().into())), bench.take("Batch"));
    assert_eq!((batch_of(&send).files.len(), batch_of(&send).rename), (1, Some(rename.into())));
    (bench, op, send)
}

fn batch_says(bench: &mut Bench, send: &Send, has_renamed: bool) {
    let commits = vec![CommitResult::default()];
    bench.mutated(send, MutateResponse { commits, has_renamed, ..mutate_says(Code::Ok) });
}

#[test]
fn a_create_its_data_and_its_rename_over_another_file_take_one_round() {
    let (mut bench, op, send) = replacing();
    assert_eq!(bench.done(op), None);
    batch_says(&mut bench, &send, true);
    assert_eq!((bench.done(op), bench.count("another change")), (Some(Ok(())), 0));
}

#[test]
fn a_rename_that_waits_for_other_mounts_leaves_its_batch_and_gets_its_own_verdict() {
    let (mut bench, op, send) = replacing();
    bench.mutated(&send, mutate_says(Code::Recalling));
    let again = bench.take("Batch");
    assert_eq!(batch_of(&again), Batch { rename: None, ..batch_of(&send) });
    // So that it does not first ask for the lease that this answer lacks.
    bench.core.asyncdirs.pause(InodeId::ROOT, bench.now);
    batch_says(&mut bench, &again, false);
    let rename = bench.take("another change");
    bench.mutated(&rename, mutate_says(Code::IsDirectory));
    assert_eq!(bench.done(op).unwrap().unwrap_err().errno(), libc::EISDIR);
}

#[test]
fn without_deferred_changes_a_rename_that_waits_leaves_a_plain_commit() {
    let mut bench = Bench::mounted();
    let (handle, parent) = (held(&mut bench), InodeId::ROOT.0);
    let inlining = &mut bench.core.writeback.inlining;
    (inlining.takes_first_syncs, inlining.takes_ordered) = (true, true);
    bench.written(handle, 0, 100);
    let rename = Rename { parent, name: "new".into(), new_parent: parent, new_name: "old".into(), ..Rename::default() };
    bench.begin(Call::Replace(FILE, rename.into()));
    let send = bench.take("Batch");
    bench.mutated(&send, mutate_says(Code::Recalling));
    assert_eq!(commit_of(&bench.take("Commit")).files, batch_of(&send).files);
}

#[test]
fn a_rename_whose_batch_is_lost_fails_and_is_not_repeated() {
    let (mut bench, op, send) = replacing();
    bench.mutated(&send, mutate_says(Code::SessionExpired));
    assert_eq!((bench.done(op), bench.count("another change")), (LOST, 0));
}

#[test]
fn a_close_commits_inline() {
    let mut bench = Bench::mounted();
    let handle = held(&mut bench);
    bench.core.writeback.inlining.takes_first_syncs = true;
    bench.written(handle, 0, 100);
    let (close, commit) = (bench.begin(Call::Flush { handle, closing: true }), bench.take("Commit"));
    assert_eq!((bench.done(close), bench.puts.len()), (None, 0));
    bench.committed(&commit);
    assert_eq!(bench.done(close), Some(Ok(())));
}

#[test]
fn a_close_uses_the_datanodes_while_the_table_is_crowded() {
    let mut bench = Bench::mounted();
    let handle = held(&mut bench);
    bench.core.writeback.inlining.takes_first_syncs = true;
    bench.core.writeback.inlining.crowded(bench.now);
    bench.written(handle, 0, 100);
    let close = bench.begin(Call::Flush { handle, closing: true });
    assert_eq!((bench.done(close), bench.count("Commit"), bench.puts.len()), (None, 0, 1));
}
