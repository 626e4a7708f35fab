//! Writers beside a slow link or a dead host, and the data that follows a lost write.

use crate::core::tests::bench::{BOTH, Bench, DEADLINE, commit_of, grants, settings};
use crate::core::writing::admission::throttle::FIRST_BYTES;
use crate::core::{Call, Input, OpId, Settings};
use crate::{Error, FileHandle};
use holdfast_proto::data::Status;
use holdfast_proto::meta::{Code, NodeAddress};
use std::time::Duration;

const MIB: usize = 1 << 20;

/// A mount whose first chunk is on its way, with a write that waits for it.
fn throttled() -> (Bench, FileHandle, OpId) {
    let mut bench = Bench::with(Settings { dirty_first_bytes: FIRST_BYTES, ..settings() });
    let bulk = bench.open(10, BOTH);
    bench.written(bulk, 0, 5 * MIB);
    let waiting = bench.write(bulk, 5 << 20, MIB);
    assert_eq!(bench.done(waiting), None);
    (bench, bulk, waiting)
}

#[test]
fn a_short_file_is_written_and_synced_while_bulk_data_is_throttled() {
    let (mut bench, bulk, waiting) = throttled();
    let chunk = bench.take_put();
    let behind = bench.write(bulk, 6 << 20, 10);
    let short = bench.open(11, BOTH);
    bench.written(short, 0, 4096);
    let fsync = bench.fsync(short);
    bench.settle();
    assert_eq!([fsync, waiting, behind].map(|op| bench.done(op)), [Some(Ok(())), None, None]);
    bench.store(&chunk);
    bench.settle();
    assert_eq!([waiting, behind].map(|op| bench.done(op)), [Some(Ok(())), Some(Ok(()))]);
}

#[test]
fn short_files_do_not_starve_a_throttled_write() {
    let (mut bench, ..) = throttled();
    let admitted = (11..31).filter(|inode| {
        let handle = bench.open(*inode, BOTH);
        let write = bench.write(handle, 0, 128 << 10);
        bench.done(write).is_some()
    });
    assert_eq!(admitted.count(), 4);
}

#[test]
fn a_throttled_write_outlasts_its_deadline_while_data_is_flushed() {
    let (mut bench, bulk, first) = throttled();
    let writes: Vec<_> = (6..16).map(|at| bench.write(bulk, at << 20, MIB)).chain([first]).collect();
    let began = bench.now;
    while !bench.core.admission.writers.is_empty() {
        bench.later(DEADLINE / 3);
        assert!(bench.core.admission.memory.used_bytes() <= 5 * MIB);
        bench.store_all();
        let commit = bench.take("Commit");
        bench.committed(&commit);
    }
    assert!(bench.now.since(began) > DEADLINE);
    assert!(writes.into_iter().all(|write| bench.done(write) == Some(Ok(()))));
}

#[test]
fn a_throttled_write_fails_after_ten_minutes_although_data_is_flushed() {
    let (mut bench, bulk, _) = throttled();
    let last = (6..120).map(|at| bench.write(bulk, at << 20, MIB)).collect::<Vec<_>>().pop().unwrap();
    for _ in 0..13 {
        bench.later(Duration::from_secs(46));
        bench.store_all();
        let commit = bench.take("Commit");
        bench.committed(&commit);
    }
    assert_eq!(bench.done(last), None);
    bench.later(Duration::from_secs(2));
    assert!(matches!(bench.done(last), Some(Err(Error::TimedOut(_)))));
}

#[test]
fn a_steady_writer_never_waits_for_a_reservation() {
    let mut bench = Bench::mounted();
    let handle = bench.open(10, BOTH);
    bench.written(handle, 0, 10);
    let dead = NodeAddress { node: 11, address: "127.0.0.1:211".to_owned(), ..NodeAddress::default() };
    bench.core.cluster.members.learn_nodes(std::slice::from_ref(&dead));
    bench.free_bytes = None;
    let mut renewals_count = 0;
    for second in 1..60 {
        bench.later(Duration::from_secs(1));
        // Each is answered a second after it was sent.
        if let Some(reserve) = bench.reserves.pop() {
            assert_eq!(reserve.dead, [dead.address.parse().unwrap()]);
            bench.step(Input::Granted(grants(&reserve, 1 << 40)));
            renewals_count += 1;
        }
        bench.written(handle, second * 10, 10);
        bench.settle();
    }
    assert_eq!(renewals_count, 9);
}

#[test]
fn data_behind_a_lost_write_is_not_committed_and_other_files_in_its_job_are() {
    let mut bench = Bench::mounted();
    let (losing, other) = (bench.open(10, BOTH), bench.open(11, BOTH));
    bench.written(losing, 0, 4 * MIB);
    let lost = bench.take_put();
    bench.written(losing, 4 << 20, 5000);
    bench.written(other, 0, 6000);
    let sync = bench.begin(Call::Sync);
    bench.written(losing, (4 << 20) + 5000, 100);
    bench.store_all();
    bench.store(&lost);
    let commit = bench.take("Commit");
    bench.commit_says(&commit, &[Code::NoSpace]);
    let commit = bench.take("Commit");
    let files: Vec<_> = commit_of(&commit).files.iter().map(|file| (file.inode, file.extents.len())).collect();
    assert_eq!((files, commit_of(&commit).files[0].extents[0].length_bytes), (vec![(11, 1)], 6000));
    bench.committed(&commit);
    assert_eq!((bench.done(sync), bench.attributes(10).size_bytes), (Some(Ok(())), 0));
    bench.assert_empty();
}

#[test]
fn a_write_beyond_a_lost_one_is_refused_until_the_loss_is_reported() {
    let mut bench = Bench::mounted();
    let handle = bench.open(10, BOTH);
    bench.written(handle, 0, 4 * MIB);
    while !bench.core.files.unflushed().is_empty() {
        for put in std::mem::take(&mut bench.puts) {
            (0u8..).take(put.members.len()).for_each(|shard| bench.put_says(&put, shard, Status::NoSpace));
        }
        bench.later(Duration::from_millis(100));
    }
    let beyond = bench.write(handle, 4 << 20, 10);
    let fsync = bench.fsync(handle);
    assert_eq!([beyond, fsync].map(|op| bench.done(op)), [Some(Err(Error::NoSpace)), Some(Err(Error::NoSpace))]);
    bench.written(handle, 4 << 20, 10);
}
