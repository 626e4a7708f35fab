//! `holdfast bench` measures a mount, names a slow layer, and leaves nothing behind. The suite `network` covers a slow link.

use holdfast_tests::command::holdfast_binary;
use holdfast_tests::faulty::{Fault, FaultyDisk};
use holdfast_tests::variables::short_or_long;
use holdfast_tests::wait::{self, seconds};
use holdfast_tests::{Claim, Cluster, Room, claims, namespace, processes, sharing};
use nix::sys::signal::Signal;
use serde_json::Value;

use crate::site::{Process, Site};

const CLAIMS: &[Claim] = &claims![
    180 => an_ordinary_user_gets_all_results_through_a_mount_with_a_client_credential,
    180 => reads_reach_the_datanodes_despite_compression_and_a_disk_cache,
    180 => it_stays_within_a_quota_and_keeps_its_large_file_out_of_the_trash,
    120 => unsuitable_directories_and_arguments_are_refused,
    180 => a_signal_an_exceeded_quota_and_wrong_data_fail_and_leave_nothing,
    180 => a_symbolic_link_in_place_of_its_file_is_not_followed,
    180 => other_load_is_reported,
    180 => a_test_during_an_upgrade_of_the_mount_has_no_shares,
    240 => a_slow_data_disk_is_charged_to_the_datanodes,
];
/// The short form tests the attribution with a slow data disk.
const LONG_CLAIMS: &[Claim] = &claims![
    240 => a_slow_disk_cache_is_charged_to_the_client,
    240 => a_slow_log_is_charged_to_the_metanodes,
];

const BENCH: &str = "bench mnt --time 2s --size 8M";

pub(crate) fn claims() -> Vec<Claim> {
    [CLAIMS, short_or_long(&[], LONG_CLAIMS)].concat()
}

/// A new volume at `mnt` in the directory of a site, mounted with a client credential.
struct Mount<'a> {
    site: &'a Site,
    _process: Process,
}

impl<'a> Mount<'a> {
    fn new(site: &'a Site, volume: &str) -> Self {
        Self::with(site, volume, "", "rw")
    }

    /// `volume` is a name, and any options of `volume create`.
    fn with(site: &'a Site, volume: &str, environment: &str, options: &str) -> Self {
        let name = volume.split(' ').next().unwrap();
        site.ok(&format!(
            "mkdir mnt; holdfast volume create {volume}; holdfast credential create {name} --volume {name}"
        ));
        let mount = format!("holdfast mount $HOLDFAST_VOLMGR/{name} mnt --foreground --json");
        let process = site.spawn(&format!("env {environment} {mount} -o credential=$PWD/{name}.pem,{options}"));
        process.wait_for_line(r#""ready""#);
        Self { site, _process: process }
    }

    #[track_caller]
    fn assert_empty(&self) {
        assert_eq!(self.site.ok("ls -A mnt"), "");
    }
}

impl Drop for Mount<'_> {
    fn drop(&mut self) {
        namespace::detach(&self.site.path().join("mnt"));
    }
}

fn result_of(report: &str, test: &str) -> Value {
    let report: Value = serde_json::from_str(report).unwrap();
    report["tests"].as_array().unwrap().iter().find(|it| it["name"] == test).unwrap().clone()
}

/// Repeats `bench` until the layer has most of the tests' time. A busy machine can stall any other layer for one run.
#[track_caller]
pub(crate) fn wait_until_charged(layer: &str, tests: &[&str], mut bench: impl FnMut() -> String) {
    wait::for_state(&format!("{layer} has three quarters of {tests:?}"), seconds(120), || {
        let report = bench();
        tests.iter().map(|test| result_of(&report, test)).all(|result| {
            eprintln!("{}: {}", result["name"], result["shares"]);
            result["largest_share"] == layer && result["shares"][layer].as_f64().unwrap() > 0.75
        })
    });
}

fn an_ordinary_user_gets_all_results_through_a_mount_with_a_client_credential(room: &mut Room) {
    let site = Site::of(room.cluster());
    let mount = Mount::new(&site, "plain");
    site.ok(&format!("chmod 755 . mnt; cp '{}' holdfast", holdfast_binary().display()));
    let bench = format!("setpriv --reuid 1000 --regid 1000 --clear-groups env -i ./holdfast {BENCH}");
    site.fails(&bench, "Permission denied");
    let report = site.ok(&format!("chown 1000 mnt; {bench} --json"));
    for test in ["create", "stat", "delete", "synced_write", "sequential_write", "random_read", "sequential_read"] {
        let result = result_of(&report, test);
        let total: f64 = result["shares"].as_object().unwrap().values().map(|it| it.as_f64().unwrap()).sum();
        assert!((total - 1.0).abs() < 1e-9 && result["operations_per_s"].as_f64().unwrap() > 0.0, "{result}");
    }
    assert!(!report.contains("other_load"), "{report}");
    let terminal = site.ok(&format!("script -qec '{bench}' /dev/null"));
    assert!(["..] create: ", "DATANODES", "largest share of"].iter().all(|it| terminal.contains(it)), "{terminal}");
    mount.assert_empty();
}

fn reads_reach_the_datanodes_despite_compression_and_a_disk_cache(room: &mut Room) {
    let site = Site::of(room.cluster());
    let _mount = Mount::with(&site, "packed --compression zstd", "", "cache_dir=ssd,asyncdirs");
    let report = site.ok(&format!("holdfast {BENCH} --json"));
    let number = |test, field| result_of(&report, test)[field].as_u64().unwrap();
    let (point, reads) = (site.path().join("mnt"), r#"layer="shards",operation="read""#);
    assert!(sharing::count(&point, reads) > number("random_read", "operations"), "{report}");
    let read_bytes = number("random_read", "bytes") + number("sequential_read", "bytes");
    assert!(sharing::bytes(&point, reads) >= read_bytes, "{report}");
    assert_eq!(sharing::bytes(&point, r#"layer="disk_cache",operation="hit""#), 0);
}

fn it_stays_within_a_quota_and_keeps_its_large_file_out_of_the_trash(room: &mut Room) {
    let site = Site::of(room.cluster());
    let mount = Mount::new(&site, "small --quota 40M");
    site.ok("holdfast volume set small --trash 1d");
    site.fails("holdfast bench mnt --size 41M", "--size exceeds the free space of 40 MiB");
    let filter = ".size_bytes, .tests[0].bytes + ([.tests[].bytes] | max) <= .size_bytes";
    assert_eq!(site.query("bench mnt --time 4s", filter), format!("{} true", 9 << 20));
    mount.assert_empty();
    assert_eq!(site.query("trash list small", "[.. | .size_bytes? | numbers] | max"), "4096");
    site.fails("fallocate -l 25M mnt/deleted; rm mnt/deleted; holdfast bench mnt", "free some space");
}

fn unsuitable_directories_and_arguments_are_refused(room: &mut Room) {
    let site = Site::of(room.cluster());
    let mount = Mount::with(&site, "refusing", "", "ro");
    for (arguments, message) in [
        (".", ".: not on a mounted Holdfast volume"),
        ("mnt/missing", "mnt/missing: No such file"),
        ("refusing.pem", "not a directory"),
        ("mnt --time 0", "from 1s to 1h"),
        ("mnt --size 1M", "at least 4M"),
        ("mnt --size 4M", "Read-only file system"),
    ] {
        site.fails(&format!("holdfast bench {arguments}"), message);
    }
    mount.assert_empty();
    let site = Site::of(room.cluster());
    let _mount = Mount::new(&site, "appending");
    site.ok("holdfast volume set appending --mode append-only");
    site.fails(&format!("holdfast {BENCH}"), "must be able to delete files");
    assert_eq!(site.ok("find mnt -type f"), "");
}

fn a_signal_an_exceeded_quota_and_wrong_data_fail_and_leave_nothing(room: &mut Room) {
    let site = Site::of(room.cluster());
    let mount = Mount::new(&site, "failing");
    let bench = site.spawn("holdfast bench mnt --time 1h --size 200M");
    site.ok("until ls mnt/*/ | grep -q .; do sleep 0.05; done");
    processes::signal(bench.pid(), Signal::SIGINT);
    bench.wait_for_line(": interrupted");
    mount.assert_empty();

    let overwriter = site.spawn("sh -c 'while :; do fallocate -p -l 8M mnt/*/data; done'");
    site.fails(&format!("while :; do holdfast {BENCH}; done"), "differs from the data written");
    drop(overwriter);
    mount.assert_empty();

    site.ok("holdfast quota set failing --user 0 --size 1M");
    site.fails(&format!("holdfast {BENCH}"), "uota exceeded");
    mount.assert_empty();
}

fn a_symbolic_link_in_place_of_its_file_is_not_followed(room: &mut Room) {
    let site = Site::of(room.cluster());
    let _mount = Mount::new(&site, "linked");
    site.ok("echo intact > other");
    let _linker = site.spawn("sh -c 'while :; do for file in mnt/*/data; do ln -sf $PWD/other $file; done; done'");
    site.ok(&format!("until holdfast {BENCH} 2> errors; grep 'symbolic links' errors; do :; done"));
    assert_eq!(site.ok("cat other"), "intact\n");
}

fn other_load_is_reported(room: &mut Room) {
    let site = Site::of(room.cluster());
    let _mount = Mount::new(&site, "shared");
    let _writer = site.spawn("sh -c 'while :; do echo > mnt/other; done'");
    site.wait_for(BENCH, r#"any(.tests[].warnings[]; . == "other_load")"#);
}

fn a_test_during_an_upgrade_of_the_mount_has_no_shares(room: &mut Room) {
    let site = Site::of(room.cluster());
    let mount = Mount::new(&site, "upgraded");
    let upgrades = site.spawn("sh -c 'while [ ! -e stop ]; do holdfast upgrade-mount mnt; done; echo stopped'");
    site.wait_for(BENCH, r#"any(.tests[]; .warnings[0] == "mount_restarted" and .shares == null)"#);
    site.ok("touch stop");
    upgrades.wait_for_line("stopped");
    mount.assert_empty();
}

fn a_slow_disk_cache_is_charged_to_the_client(room: &mut Room) {
    let site = Site::of(room.cluster());
    let disk = FaultyDisk::new(&site.path().join("ssd"), site.path());
    let environment = disk.environment().map(|(name, value)| format!("{name}='{}'", value.display())).join(" ");
    let _mount = Mount::with(&site, "cached", &environment, "cache_dir=ssd");
    disk.turn(Fault::Slow);
    wait_until_charged("client", &["random_read"], || site.ok(&format!("holdfast {BENCH} --json")));
}

fn a_slow_data_disk_is_charged_to_the_datanodes(room: &mut Room) {
    write_with_slow_server(room, "datanode");
}

fn a_slow_log_is_charged_to_the_metanodes(room: &mut Room) {
    write_with_slow_server(room, "metanode");
}

/// The cluster is too small for a write to avoid any server.
fn write_with_slow_server(room: &mut Room, role: &str) {
    room.drop_cluster();
    let mut cluster = Cluster::prepare(&["--metanodes", "1", "--datanodes", "2", "--code", "1+1"]);
    let disk = cluster.set_faulty_at(&cluster.role_directory(role, 0));
    cluster.up();
    disk.turn(Fault::Slow);
    let (site, bench) = (Site::of(&cluster), format!("cd '{}'; holdfast {BENCH} --json", cluster.root().display()));
    wait_until_charged(&format!("{role}s"), &["sequential_write"], || site.ok(&bench));
}
