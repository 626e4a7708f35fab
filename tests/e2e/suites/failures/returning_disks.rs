//! A fault of a disk that has passed is over: lack of space by itself, and an I/O error by `disk recover`.

use std::fs;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use holdfast_tests::block::run_of_blocks;
use holdfast_tests::faulty::{Fault, FaultyDisk};
use holdfast_tests::health::{disk_of, holds_data, is_whole, number_of, shards_on, status_of, wait_until_well};
use holdfast_tests::loop_disk::{self, LoopDisk};
use holdfast_tests::posix::write_synced;
use holdfast_tests::variables::short_or_long;
use holdfast_tests::wait::{self, seconds};
use holdfast_tests::{Claim, Cluster, Room, Run, claims, needing};

use crate::site::Site;

const BTRFS_CLAIMS: &[Claim] = &claims![180 => a_full_btrfs_serves_reads_and_resumes_deleting_when_it_has_space];
const FILLING_CLAIMS: &[Claim] = &claims![400 => a_file_system_that_another_program_fills_fails_no_disk];
const CLAIMS: &[Claim] = &claims![180 => an_admin_recovers_a_failed_disk_once_its_fault_is_gone];
const LONG_CLAIMS: &[Claim] = &claims![400 => a_disk_is_recovered_after_its_data_was_rebuilt_elsewhere];

const VICTIM: u64 = 1;
/// How long the other program keeps the file system full.
const FULL_TIME: Duration = Duration::from_secs(1);
const RETRY_PAUSE: Duration = Duration::from_millis(50);

pub(crate) fn claims() -> Vec<Claim> {
    let on = |name: &str, claims| needing("a kernel with Btrfs", loop_disk::is_supported(name), claims);
    let long = [on("btrfs", BTRFS_CLAIMS), on(&filled_type(), FILLING_CLAIMS), LONG_CLAIMS.to_vec()].concat();
    [CLAIMS.to_vec(), short_or_long(Vec::new(), long)].concat()
}

fn filled_type() -> String {
    loop_disk::chosen_type().unwrap_or_else(|| "btrfs".to_owned())
}

fn fill_for_a_moment(path: &Path) {
    let begun = Instant::now();
    while begun.elapsed() < FULL_TIME {
        loop_disk::fill(path);
    }
    fs::remove_file(path).unwrap();
}

fn assert_readable(cluster: &Cluster, content: &[u8]) {
    let credential = cluster.admin_credential().unwrap_or("none".into());
    let cold = cluster.mount_with("demo", &["--credential", credential.to_str().unwrap()]);
    assert!(fs::read(cold.point().join("old")).unwrap() == content, "other bytes");
    cold.unmount();
}

fn assert_intact(cluster: &Cluster, content: &[u8]) {
    wait_until_well(|| cluster.admin(&["status", "--json"]));
    assert_readable(cluster, content);
    cluster.admin_ok(&["fsck", "demo", "--verify-data"]);
}

/// Deletes are never refused in advance, so their writes meet the full file system for certain.
fn a_full_btrfs_serves_reads_and_resumes_deleting_when_it_has_space(room: &mut Room) {
    let disk = LoopDisk::of_type("btrfs", 2 << 30, &room.local_directory());
    let mut cluster = Cluster::prepare(&["--code", "2+1", "--metanodes", "1", "--datanodes", "3"]);
    cluster.set_one_process();
    cluster.up();
    cluster.stop();
    for index in 0..3 {
        let (place, moved) =
            (cluster.role_directory("datanode", index).join("disk"), disk.point.join(index.to_string()));
        Run::new("mv").arg(&place).arg(&moved).ok();
        std::os::unix::fs::symlink(moved, place).unwrap();
    }
    cluster.up();
    let (site, filler, content) = (Site::of(&cluster), disk.point.join("filler"), run_of_blocks(1, 0, 64, 1));
    let mut doomed: Vec<_> = (0..30).map(|number| cluster.mount().join(number.to_string())).collect();
    doomed.iter().chain([&cluster.mount().join("old")]).for_each(|path| write_synced(path, &content).unwrap());
    let is_refused = r#"any(.duties[]; .duty == "shard_deletion" and (tostring | contains("on disk")))"#;
    wait::for_state("a deletion is refused", seconds(90), || {
        loop_disk::fill(&filler);
        doomed.pop().into_iter().for_each(|path| fs::remove_file(path).unwrap());
        site.ok(&format!("holdfast status --json | jq '{is_refused}' || true")).trim() == "true"
    });
    assert_eq!(site.query("disk list", r#"map(select(.state == "failed"))"#), "[]");
    assert_readable(&cluster, &content);

    fs::remove_file(filler).unwrap();
    doomed.into_iter().for_each(|path| fs::remove_file(path).unwrap());
    wait::for_state("writes succeed", seconds(60), || write_synced(&cluster.mount().join("old"), &content).is_ok());
    wait::for_state("the removed files are deleted", seconds(90), || {
        (0..3).all(|index| shards_on(&cluster, index).live_chunks().len() <= 2)
    });
    assert_intact(&cluster, &content);
    cluster.stop();
}

/// Ends the writers, also when the test fails.
struct Stop<'a>(&'a AtomicBool);

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

fn a_file_system_that_another_program_fills_fails_no_disk(room: &mut Room) {
    let disk = LoopDisk::of_type(&filled_type(), 3 << 30, &room.local_directory());
    let mut cluster = Cluster::prepare(&[]);
    cluster.set_data(&disk.point.join("data"));
    cluster.set_one_process();
    cluster.up();
    let (mount, content) = (cluster.mount(), run_of_blocks(1, 0, 2048, 1));
    write_synced(&mount.join("old"), &content).unwrap();
    let (stop, written) = (AtomicBool::new(false), AtomicU64::new(0));
    let write = |name: &str| {
        while !stop.load(Ordering::Relaxed) {
            match write_synced(&mount.join(name), &content) {
                Ok(()) => _ = written.fetch_add(1, Ordering::Relaxed),
                Err(_) => std::thread::sleep(RETRY_PAUSE),
            }
        }
    };
    let wait_for_writes = || {
        let before = written.load(Ordering::Relaxed);
        wait::for_state("writes succeed", seconds(60), || written.load(Ordering::Relaxed) > before + 2);
    };
    std::thread::scope(|scope| {
        let _stop = Stop(&stop);
        let _writers = ["a", "b"].map(|name| scope.spawn(move || write(name)));
        for _ in 0..12 {
            wait_for_writes();
            fill_for_a_moment(&disk.point.join("filler"));
        }
        wait_for_writes();
    });
    assert!(!cluster.said().contains("disk out of service"), "{}", cluster.said());
    cluster.stop();
    cluster.up();
    assert_intact(&cluster, &content);
    cluster.stop();
}

/// A secure cluster with a file, one of whose disks has failed and still fails.
struct Failure {
    cluster: Cluster,
    fault: FaultyDisk,
    content: Vec<u8>,
    node: u64,
    disk: String,
}

impl Failure {
    fn among(datanodes: &str) -> Self {
        let mut cluster =
            Cluster::prepare(&["--secure", "--code", "2+1", "--metanodes", "1", "--datanodes", datanodes]);
        let fault = cluster.set_faulty(VICTIM);
        cluster.up();
        let (node, content) = (number_of(&cluster, VICTIM), run_of_blocks(1, 0, 4096, 1));
        write_synced(&cluster.mount().join("old"), &content).unwrap();
        fault.turn(Fault::Writes);
        wait::for_state("the disk has failed", seconds(60), || {
            write_synced(&cluster.mount().join("new"), &content).unwrap();
            disk_of(&status_of(&cluster), node)["state"] == "failed"
        });
        let disk = disk_of(&status_of(&cluster), node)["id"].to_string();
        Self { cluster, fault, content, node, disk }
    }
}

fn an_admin_recovers_a_failed_disk_once_its_fault_is_gone(_: &mut Room) {
    let Failure { cluster, fault, content, node, disk } = Failure::among("3");
    let (site, recover) = (Site::of(&cluster), format!("disk recover {disk}"));
    assert!(cluster.admin(&["status"]).stdout.contains(&format!("'holdfast {recover}'")));
    site.fails(&format!("holdfast {recover}"), "the check failed: cannot write a test file");
    site.fails("holdfast disk recover 999", "no disk 999");
    fault.end();
    site.ok("holdfast credential create watcher --viewer --out viewer.pem");
    site.fails(&format!("holdfast {recover} --credential viewer.pem"), "may not recover disks");
    assert_eq!(disk_of(&status_of(&cluster), node)["state"], "failed");

    assert_eq!(site.query(&recover, "[.checked, .sampled_shards > 0, .damaged_shards]"), "[true,true,0]");
    assert_eq!(site.query(&recover, ".checked"), "false");
    assert_intact(&cluster, &content);
    site.wait_for("audit", &format!(r#"tostring | contains("recover disk {disk}")"#));
}

fn a_disk_is_recovered_after_its_data_was_rebuilt_elsewhere(_: &mut Room) {
    let Failure { mut cluster, fault, content, node, disk } = Failure::among("4");
    wait::for_state("it is rebuilt", seconds(120), || !holds_data(&cluster, node) && is_whole(&status_of(&cluster)));
    cluster.admin_ok(&["cluster", "set", "--balance", "off"]);
    fault.end();
    cluster.stop();
    cluster.up();
    assert_eq!(cluster.admin_json(&["disk", "recover", &disk, "--json"])["checked"], true);
    wait::for_state("its outdated shards are deleted", seconds(240), || {
        shards_on(&cluster, VICTIM).live_chunks().is_empty()
    });
    assert_intact(&cluster, &content);
}
