//! fio with its own checksums: sequential, random, overwriting, several jobs, direct and mapped.

use holdfast_tests::variables::short_or_long;
use holdfast_tests::{Claim, Room, Run, claims};

const CLAIMS: &[Claim] = &claims![
    120 => sequential_writes_verify,
    120 => random_overwrites_verify,
    120 => direct_writes_verify,
    120 => four_jobs_at_once_verify,
    120 => mapped_writes_verify,
];
/// The short form has random overwrites, and other suites verify synced writes.
const LONG_CLAIMS: &[Claim] = &claims![
    120 => random_writes_verify,
    120 => writes_with_an_fsync_each_verify,
];

pub(crate) fn claims() -> Vec<Claim> {
    [CLAIMS, short_or_long(&[], LONG_CLAIMS)].concat()
}

/// The short form writes a quarter of `mebibytes`.
fn fio(room: &mut Room, mebibytes: u64, options: &str) {
    let options = format!("{options} --size={}M", mebibytes / short_or_long(4, 1));
    let d = room.directory();
    // Without a saved state, which fio would leave in the directory it runs in.
    let verify = ["--verify=crc32c", "--verify_fatal=1", "--verify_state_save=0"];
    let common = verify.into_iter().chain(["--name=job", "--group_reporting", "--fallocate=none"]);
    let run = Run::new("fio").args(common.clone()).arg(format!("--directory={}", d.display()));
    run.args(options.split(' ')).ok();
    // A second look, after everything is closed: verification only.
    let again = Run::new("fio").args(common).arg(format!("--directory={}", d.display()));
    again.args(options.split(' ')).arg("--verify_only=1").ok();
}

fn sequential_writes_verify(room: &mut Room) {
    fio(room, 256, "--rw=write --bs=1M --ioengine=psync --end_fsync=1");
}

fn random_writes_verify(room: &mut Room) {
    fio(room, 48, "--rw=randwrite --bs=4k --ioengine=psync --end_fsync=1");
}

fn random_overwrites_verify(room: &mut Room) {
    // Laid out first, then overwritten in uneven pieces; without a map of what was written, blocks are hit twice.
    fio(room, 32, "--rw=write --bs=1M --ioengine=psync --overwrite=1");
    fio(
        room,
        32,
        "--rw=randwrite --bsrange=4k-256k --bs_unaligned=0 --ioengine=psync --overwrite=1 --verify_backlog=64",
    );
}

fn direct_writes_verify(room: &mut Room) {
    fio(room, 32, "--rw=randwrite --bs=16k --ioengine=libaio --iodepth=16 --direct=1");
}

fn writes_with_an_fsync_each_verify(room: &mut Room) {
    fio(room, 4, "--rw=randwrite --bs=4k --ioengine=psync --fsync=1");
}

fn four_jobs_at_once_verify(room: &mut Room) {
    fio(room, 24, "--rw=randwrite --bs=32k --numjobs=4 --ioengine=psync");
}

fn mapped_writes_verify(room: &mut Room) {
    fio(room, 16, "--rw=randwrite --bs=8k --ioengine=mmap");
}
