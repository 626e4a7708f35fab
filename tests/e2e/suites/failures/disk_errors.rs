//! One of nine datanodes, or its disk, misbehaves under fio and other load: no call at the mount fails or hangs, and every
//! byte stays right.

use holdfast_tests::block::run_of_blocks;
use holdfast_tests::faulty::{Fault, FaultyDisk};
use holdfast_tests::health::{
    disk_of, holds_data, info_of, is_whole, number_of, shards_on, status_of, wait_until_well,
};
use holdfast_tests::load::{PROGRESS_LIMIT, check_old_files, under_fio_at};
use holdfast_tests::posix::write_synced;
use holdfast_tests::variables::short_or_long;
use holdfast_tests::wait::{self, seconds};
use holdfast_tests::workload::{Signal, wait_for_progress};
use holdfast_tests::{Claim, Cluster, Room, claims, processes};
use serde_json::Value;
use std::collections::BTreeSet;
use std::fs::File;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;
use std::time::{Duration, Instant};

const CLAIMS: &[Claim] = &claims![
    300 => a_disk_that_cannot_be_read_is_replaced_and_nobody_notices,
    300 => a_slow_disk_fails_no_call_and_holds_none_up,
    300 => a_full_disk_fails_no_call_while_others_have_room,
    120 => a_cluster_that_may_not_use_io_uring_serves_random_reads,
];
/// The short form replaces a disk that cannot be read. The suite `node_failures` also loses and restarts datanodes, and unit
/// tests cover the grace period.
const LONG_CLAIMS: &[Claim] = &claims![
    300 => a_disk_that_cannot_be_written_is_replaced_and_nobody_notices,
    300 => a_datanode_that_is_killed_and_deleted_is_replaced_and_two_more_may_die_right_then,
    480 => a_datanode_that_is_away_for_a_minute_is_sent_no_shard_and_loses_what_was_deleted,
];

/// The datanode whose disk misbehaves.
const VICTIM: u64 = 4;
/// Others, each of which has shards of the same chunks.
const OTHERS: [u64; 2] = [1, 7];
/// Longest that a call at the mount may take.
const CALL_LIMIT: Duration = seconds(20);
/// Calls of the datanode that must meet the fault: a few could be looks at superblocks. A disk that cannot be written is out of service from
/// the first on.
const fn met_min(fault: Fault) -> u64 {
    if matches!(fault, Fault::Writes) { 1 } else { 20 }
}
/// Calls at the mount that must succeed after the cluster has settled.
fn calls_after() -> u64 {
    short_or_long(60, 200)
}
/// Bytes of a single read.
const PIECE_BYTES: usize = 1 << 20;
/// Size of the stored file in the long form.
const LONG_MEBIBYTES: u64 = 256;
const SEED: u64 = 1;

pub(crate) fn claims() -> Vec<Claim> {
    [CLAIMS, short_or_long(&[], LONG_CLAIMS)].concat()
}

/// Nine datanodes, the disk of one of them, and what they are to be asked about it.
struct Trial {
    cluster: Cluster,
    disk: FaultyDisk,
    datanode: u64,
    big: Vec<u8>,
}

impl Trial {
    /// A disk that is away counts as lost at once.
    fn open(room: &mut Room, short_mebibytes: u64) -> Self {
        let trial = Self::open_with_grace(room, "on", short_or_long(short_mebibytes, LONG_MEBIBYTES));
        trial.cluster.admin_ok(&["cluster", "set", "--grace", "0"]);
        trial
    }

    fn open_with_grace(room: &mut Room, balance: &str, mebibytes: u64) -> Self {
        room.drop_cluster();
        let mut cluster = Cluster::prepare(&["--datanodes", "9"]);
        let disk = cluster.set_faulty(VICTIM);
        cluster.up();
        cluster.admin_ok(&["cluster", "set", "--balance", balance]);
        let big = run_of_blocks(77, 0, mebibytes * 256, 1);
        write_synced(&cluster.mount().join("big"), &big).expect("a file can be written");
        let datanode = number_of(&cluster, VICTIM);
        Self { cluster, disk, datanode, big }
    }

    /// The disk turns bad while writers and readers are at work, until the cluster has come to terms with it, and for a while after.
    fn bear(&self, fault: Fault, is_settled: impl Fn(&Value) -> bool) {
        let mut load = under_fio_at(&self.cluster.mount(), SEED, |signal, _| self.turn_bad(fault, signal, is_settled));
        eprintln!("{fault:?}: {} calls met it; the longest call took {:?}", self.disk.met(), load.longest());
        assert!(load.longest() < CALL_LIMIT, "a call took {:?}", load.longest());
        self.look_anew(|mount| load.verify(mount));
    }

    fn turn_bad(&self, fault: Fault, signal: &Signal, is_settled: impl Fn(&Value) -> bool) {
        let since = Instant::now();
        self.disk.turn(fault);
        wait::for_state("the disk's fault is met", seconds(120), || {
            self.look_anew(|_| {});
            self.disk.met() >= met_min(fault)
        });
        let mut status = Value::Null;
        let settled = wait::until(seconds(120), || {
            // Only reads show that a disk cannot be read.
            if matches!(fault, Fault::Reads) {
                self.look_anew(|_| {});
            }
            status = status_of(&self.cluster);
            is_settled(&status).then_some(())
        });
        let (problems, disk) = (&status["problems"], disk_of(&status, self.datanode));
        assert!(settled.is_some(), "{fault:?}: {} calls met it, and status says {problems} of {disk}", self.disk.met());
        eprintln!("{fault:?}: settled within {:.1} s", since.elapsed().as_secs_f64());
        wait_for_progress(signal, calls_after(), PROGRESS_LIMIT, || {});
        self.look_anew(|_| {});
    }

    /// Reads what was there before from a mount that has cached nothing.
    fn look_anew(&self, and: impl FnOnce(&Path)) {
        let mount = self.cluster.mount_again("demo");
        let file = File::open(mount.point().join("big")).expect("a file can be opened");
        let mut longest = check_old_files(mount.point(), SEED);
        for (expected, number) in self.big.chunks(PIECE_BYTES).zip(0..) {
            let (mut piece, started) = (vec![0; expected.len()], Instant::now());
            file.read_exact_at(&mut piece, number * PIECE_BYTES as u64).expect("a file can be read");
            longest = longest.max(started.elapsed());
            assert!(piece == expected, "other bytes than were written, in piece {number}");
        }
        drop(file);
        assert!(longest < CALL_LIMIT, "a read took {longest:?}");
        and(mount.point());
        mount.unmount();
    }

    /// Whether all that was on the disk is on others, and status names it.
    fn is_replaced(&self, status: &Value) -> bool {
        let disk = disk_of(status, self.datanode);
        let mut problems = status["problems"].as_array().into_iter().flatten();
        let is_named = problems.any(|problem| problem["disk"] == disk["id"] && problem["node"] == self.datanode);
        is_named && disk["holds_data"] == false && is_whole(status)
    }

    /// Without two other datanodes everything can still be read: nothing depends on the disk.
    fn spare_two_others(&self) {
        for index in OTHERS {
            let pid = self.cluster.pid("datanode", index).expect("it runs");
            assert!(processes::signal(pid, nix::sys::signal::Signal::SIGSTOP));
        }
        self.look_anew(|_| {});
    }
}

fn a_disk_that_cannot_be_read_is_replaced_and_nobody_notices(room: &mut Room) {
    // Only stored data meets this fault.
    let trial = Trial::open(room, 128);
    trial.bear(Fault::Reads, |status| trial.is_replaced(status));
    trial.spare_two_others();
}

fn a_disk_that_cannot_be_written_is_replaced_and_nobody_notices(room: &mut Room) {
    let trial = Trial::open(room, 32);
    trial.bear(Fault::Writes, |status| trial.is_replaced(status));
    trial.spare_two_others();
}

fn a_slow_disk_fails_no_call_and_holds_none_up(room: &mut Room) {
    Trial::open(room, 32).bear(Fault::Slow, is_whole);
}

fn a_full_disk_fails_no_call_while_others_have_room(room: &mut Room) {
    let trial = Trial::open(room, 32);
    trial.bear(Fault::Full, |status| disk_of(status, trial.datanode)["state"] == "full" && is_whole(status));
}

fn a_datanode_that_is_killed_and_deleted_is_replaced_and_two_more_may_die_right_then(room: &mut Room) {
    let trial = Trial::open(room, 32);
    let cluster = &trial.cluster;
    let mut load = under_fio_at(&cluster.mount(), SEED, |signal, _| {
        assert!(holds_data(cluster, trial.datanode));
        cluster.destroy("datanode", VICTIM);
        wait::for_state("what it had is on other disks", seconds(120), || {
            let is_done = cluster.admin_json(&["task", "show", "rebuild", "--json"])["state"] == "done";
            is_done && !holds_data(cluster, trial.datanode) && is_whole(&status_of(cluster))
        });
        trial.spare_two_others();
        wait_for_progress(signal, calls_after(), PROGRESS_LIMIT, || {});
    });
    trial.look_anew(|mount| load.verify(mount));
}

fn a_datanode_that_is_away_for_a_minute_is_sent_no_shard_and_loses_what_was_deleted(room: &mut Room) {
    const AWAY: Duration = seconds(60);
    // Rebalancing would move shards from and to the datanode whether or not it was away.
    let trial = Trial::open_with_grace(room, "off", LONG_MEBIBYTES);
    let cluster = &trial.cluster;
    let (home, aside) = (cluster.role_directory("datanode", VICTIM), cluster.root().join("aside"));
    let (doomed, mut of_big) = (cluster.mount().join("doomed"), shards_on(cluster, VICTIM).live_chunks());
    write_synced(&doomed, &trial.big[..64 << 20]).expect("a file can be written");
    let of_doomed = &shards_on(cluster, VICTIM).live_chunks() - &of_big;
    // A put that timed out leaves an orphan, which is rightly collected.
    let placed = info_of(&cluster.mount().join("big"))["chunks"].as_array().cloned().unwrap_or_default();
    of_big.retain(|(.., id)| placed.iter().any(|chunk| chunk["id"] == *id));
    assert!(!of_big.is_empty() && !of_doomed.is_empty());
    let (mut killed, mut since) = (0, Instant::now());
    let mut load = under_fio_at(&cluster.mount(), SEED, |signal, _| {
        (killed, since) = (cluster.kill("datanode", VICTIM), Instant::now());
        // Without its directory it cannot be started again.
        std::fs::rename(&home, &aside).expect("a directory can be renamed");
        std::fs::remove_file(&doomed).expect("a file can be removed");
        wait::for_state("it is missed", seconds(30), || {
            disk_of(&status_of(cluster), trial.datanode)["state"] == "silent"
        });
        assert_eq!(cluster.admin_json(&["task", "show", "rebuild", "--json"])["state"], "held_back");
        wait_for_progress(signal, calls_after(), PROGRESS_LIMIT, || {});
    });
    // The time itself is the case.
    std::thread::sleep(AWAY.saturating_sub(since.elapsed()));
    let before = holdfast_tests::shards::Disk::read(&aside.join("disk")).expect("a disk can be read").versions();
    let others = (0..9).filter(|index| *index != VICTIM);
    let old: BTreeSet<_> = others.flat_map(|index| shards_on(cluster, index).live_chunks()).collect();
    std::fs::rename(&aside, &home).expect("a directory can be renamed");
    cluster.wait_for_another("datanode", VICTIM, killed, seconds(60));
    wait::for_state("it has lost what was deleted meanwhile", seconds(300), || {
        shards_on(cluster, VICTIM).live_chunks().is_disjoint(&of_doomed)
    });
    wait_until_well(|| cluster.admin(&["status", "--json"]));
    cluster.admin_ok(&["fsck", "demo"]);
    let after = shards_on(cluster, VICTIM).versions();
    let sent: Vec<_> =
        after.iter().filter(|(chunk, version)| old.contains(chunk) && before.get(chunk) != Some(version)).collect();
    assert!(sent.is_empty(), "it was sent shards of {sent:?}");
    assert!(of_big.iter().all(|chunk| after.contains_key(chunk)), "it has kept its places");
    trial.look_anew(|mount| load.verify(mount));
}

/// The library of the faulty disk forbids io_uring by seccomp. The disk stays healthy.
fn a_cluster_that_may_not_use_io_uring_serves_random_reads(room: &mut Room) {
    room.drop_cluster();
    let mut cluster = Cluster::prepare(&[]);
    cluster.set_one_process();
    let _disk = cluster.set_faulty(VICTIM);
    cluster.up();
    let (path, content) = (cluster.mount().join("big"), run_of_blocks(77, 0, 1024, 1));
    write_synced(&path, &content).expect("a file can be written");
    cluster.stop();
    cluster.up();
    let file = File::options().read(true).custom_flags(libc::O_DIRECT).open(path).expect("the file exists");
    let mut page = holdfast_common::Buffer::new(4096);
    for offset in (1..100_usize).map(|step| step * 617 % 1024 * 4096) {
        file.read_exact_at(&mut page, offset as u64).expect("a page can be read");
        assert!(page[..] == content[offset..offset + 4096], "wrong bytes at {offset}");
    }
    let descriptors = std::fs::read_dir(format!("/proc/{}/fd", cluster.up_pid())).expect("the process is running");
    let mut targets = descriptors.flatten().filter_map(|entry| entry.path().read_link().ok());
    assert!(!targets.any(|target| target.ends_with("anon_inode:[io_uring]")), "io_uring was not forbidden");
}
