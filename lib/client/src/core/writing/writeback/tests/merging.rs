//! Merged commits, which hosts with more than four flush jobs send (decision 20).

use crate::FileHandle;
use crate::core::effects::{HandoverStep, Send};
use crate::core::handover::tests::{recovered, upgraded};
use crate::core::tests::bench::{BOTH, Bench, change_of, commit_of, mutate_says, number_of};
use crate::core::writing::writeback::DIRTY_AGE_MAX;
use crate::core::{Call, Input};
use holdfast_common::InodeId;
use holdfast_proto::meta::{Code, CommitResult, MutateResponse, SetAttr, mutation};
use std::time::Duration;

const FILE: u64 = 5;
const MIB: u64 = 1 << 20;

/// A file with a generation on its way to the disks for each of these MiBs.
fn writing(mebibytes: &[u64]) -> (Bench, FileHandle) {
    let mut bench = Bench::mounted();
    (bench.core.cluster.depth.settings.cores_count, bench.core.writeback.jobs.large_jobs_max) = (16, None);
    let handle = bench.open(FILE, BOTH);
    write(&mut bench, handle, mebibytes);
    (bench, handle)
}

fn write(bench: &mut Bench, handle: FileHandle, mebibytes: &[u64]) {
    for index in mebibytes {
        bench.written(handle, index * MIB, 1 << 20);
        bench.later(DIRTY_AGE_MAX);
    }
}

/// The oldest chunk is stored last, so all are ready for the first commit.
fn store_backwards(bench: &mut Bench) {
    bench.puts.reverse();
    bench.store_all();
}

/// The only commit in flight, which must cover exactly these MiBs.
#[track_caller]
fn take_commit(bench: &mut Bench, mebibytes: &[u64]) -> Send {
    let send = bench.take("Commit");
    let commit = commit_of(&send);
    let [file] = &commit.files[..] else { panic!("one file: {commit:?}") };
    let covered = file.extents.iter().flat_map(|it| it.file_offset / MIB..(it.file_offset + it.length_bytes) / MIB);
    assert_eq!(Vec::from_iter(covered), mebibytes);
    assert_eq!(file.size_at_least, (mebibytes.last().unwrap() + 1) * MIB);
    assert!(file.extents.iter().all(|extent| commit.chunks.iter().any(|it| it.chunk == extent.chunk)));
    send
}

#[track_caller]
fn commit(bench: &mut Bench, mebibytes: &[u64]) {
    let send = take_commit(bench, mebibytes);
    bench.committed(&send);
}

#[test]
fn a_merge_ends_at_a_chunk_that_is_not_durable_and_at_an_overwrite() {
    let (mut bench, _) = writing(&[0, 1, 2, 3, 3]);
    let slow = bench.puts.remove(2);
    store_backwards(&mut bench);
    commit(&mut bench, &[0, 1]);
    assert_eq!(bench.count("Commit"), 0);
    bench.store(&slow);
    commit(&mut bench, &[2, 3]);
    commit(&mut bench, &[3]);
    bench.assert_empty();
}

#[test]
fn each_fsync_returns_with_the_merged_commit_of_its_own_data() {
    let (mut bench, handle) = writing(&[0, 1]);
    let between = bench.fsync(handle);
    write(&mut bench, handle, &[2, 3]);
    store_backwards(&mut bench);
    assert_eq!(bench.done(between), None);
    commit(&mut bench, &[0, 1]);
    let after_merge = bench.fsync(handle);
    assert_eq!((bench.done(between), bench.done(after_merge)), (Some(Ok(())), None));
    commit(&mut bench, &[2, 3]);
    assert_eq!(bench.done(after_merge), Some(Ok(())));
    bench.assert_empty();
}

#[test]
fn data_written_after_a_truncation_is_not_merged_ahead_of_it() {
    let (mut bench, handle) = writing(&[0, 1]);
    let op = mutation::Op::SetAttr(SetAttr { inode: FILE, size_bytes: Some(0), ..SetAttr::default() });
    bench.begin(Call::Barrier { inode: InodeId(FILE), op });
    write(&mut bench, handle, &[2, 3]);
    store_backwards(&mut bench);
    commit(&mut bench, &[0, 1]);
    assert_eq!(bench.count("Commit"), 0);
    let truncation = bench.take("SetAttr");
    let attr = bench.attributes(FILE);
    (attr.size_bytes, attr.truncate_generation, attr.data_version) = (0, 1, 2);
    let response = MutateResponse { attr: Some(*attr), ..MutateResponse::default() };
    bench.mutated(&truncation, response);
    assert_eq!(commit_of(&take_commit(&mut bench, &[2, 3])).files[0].truncate_generation, 1);
}

#[test]
fn a_merged_commit_that_meets_another_mounts_truncation_is_written_again_as_a_whole() {
    let (mut bench, handle) = writing(&[0, 1, 2]);
    let fsync = bench.fsync(handle);
    store_backwards(&mut bench);
    let refused = take_commit(&mut bench, &[0, 1, 2]);
    bench.attributes(FILE).truncate_generation = 1;
    let commits = vec![CommitResult { code: Code::Truncated.into(), attr: Some(*bench.attributes(FILE)) }];
    bench.mutated(&refused, MutateResponse { commits, ..MutateResponse::default() });
    bench.later(Duration::from_secs(1));
    bench.store_all();
    assert_eq!(bench.done(fsync), None);
    commit(&mut bench, &[0, 1, 2]);
    assert_eq!(bench.done(fsync), Some(Ok(())));
    bench.assert_empty();
}

/// The former leader may have applied it, and the next one would answer from memory.
#[test]
fn a_merged_commit_does_not_grow_while_it_is_repeated_through_a_failover() {
    let (mut bench, _) = writing(&[0, 1, 2]);
    let slow = bench.puts.remove(2);
    store_backwards(&mut bench);
    let first = take_commit(&mut bench, &[0, 1]);
    bench.unanswered(&first);
    bench.store(&slow);
    bench.later(Duration::from_secs(1));
    let second = bench.take("Commit");
    bench.mutated(&second, mutate_says(Code::NotLeader));
    bench.later(Duration::from_secs(1));
    let third = bench.take("Commit");
    assert_eq!((number_of(&third), change_of(&third)), (number_of(&first), change_of(&first)));
    bench.committed(&third);
    commit(&mut bench, &[2]);
    bench.assert_empty();
}

#[test]
fn an_upgrade_waits_for_a_merged_commit_and_a_crash_reports_its_loss() {
    let (mut bench, handle) = writing(&[0, 1]);
    store_backwards(&mut bench);
    let mut crashed = recovered(&bench.ledger);
    let fsync = crashed.fsync(handle);
    assert!(crashed.done(fsync).unwrap().is_err());

    let suspension = bench.begin(Call::Handover(HandoverStep::Suspend));
    assert_eq!(bench.done(suspension), None);
    commit(&mut bench, &[0, 1]);
    assert_eq!(bench.done(suspension), Some(Ok(())));
    bench.step(Input::Activate);
    let mut successor = upgraded(&mut bench);
    let fsync = successor.fsync(handle);
    assert_eq!(successor.done(fsync), Some(Ok(())));
}
