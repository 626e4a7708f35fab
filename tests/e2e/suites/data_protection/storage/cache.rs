//! The disk cache of mounts and NBD servers, and `holdfast warmup`.

mod peers;

use std::fs::File;

use holdfast_tests::wait::{self, seconds};
use holdfast_tests::{Claim, Room, claims, namespace, processes, sharing, tree};
use nix::fcntl::{PosixFadviseAdvice, posix_fadvise};

use self::peers::{a_member_answers_only_the_members_of_its_group, the_wrong_data_of_a_member_is_noticed};
use crate::site::{Process, Site};

pub(super) const CLAIMS: &[Claim] = &claims![
    240 => a_second_pass_over_four_times_the_memory_asks_no_datanode_even_after_a_kill,
    240 => warmup_caches_encoded_data_that_is_in_memory_and_reports_what_it_cannot_do,
    240 => a_member_answers_only_the_members_of_its_group,
    240 => the_wrong_data_of_a_member_is_noticed,
];
pub(super) const LONG_CLAIMS: &[Claim] = &claims![
    240 => a_damaged_removed_full_or_busy_cache_costs_only_speed,
    120 => the_images_of_an_nbd_server_share_a_disk_cache,
];

/// A mount with 32 MiB of memory. Its process is killed when it is dropped.
struct Mount<'a> {
    site: &'a Site,
    point: &'a str,
    process: Process,
}

impl<'a> Mount<'a> {
    fn new(site: &'a Site, volume: &str, point: &'a str, options: &str) -> Self {
        site.ok(&format!("mkdir {point}"));
        let source = format!("{}/{volume}", site.volmgr);
        let process =
            site.spawn(&format!("holdfast mount {source} {point} --foreground --json -o memory=32M,{options}"));
        process.wait_for_line(r#""ready""#);
        Self { site, point, process }
    }

    /// Runs a script in the mount, past the kernel's cache, and counts the reads that reach datanodes.
    #[track_caller]
    fn fetches(&self, script: &str) -> u64 {
        let count = || sharing::count(&self.site.path().join(self.point), r#"layer="shards",operation="read""#);
        for path in tree::files_below(&self.site.path().join(self.point)) {
            let file = File::open(path).unwrap();
            posix_fadvise(file, 0, 0, PosixFadviseAdvice::POSIX_FADV_DONTNEED).unwrap();
        }
        let before = count();
        self.site.ok(&format!("cd {}; {script}", self.point));
        count() - before
    }
}

impl Drop for Mount<'_> {
    fn drop(&mut self) {
        namespace::detach(&self.site.path().join(self.point));
    }
}

const COMPARE: &str = "diff -r ../data .";

/// A new volume, and a directory `data` with the same files.
fn filled(room: &mut Room, volume: &str, options: &str, script: &str) -> Site {
    let site = Site::of(room.cluster());
    site.ok(&format!("holdfast volume create {volume} {options}; mkdir data; cd data; {script}"));
    let writer = Mount::new(&site, volume, "writer", "noinline");
    site.ok("cp -r data/. writer; holdfast umount writer");
    drop(writer);
    site
}

/// Repacking would replace the cached chunks, and a stall of the shared disk would bypass the cache.
const ISOLATE: &str = "holdfast pause-healing; mkdir ssd; mount -t tmpfs none ssd";
const RESTORE: &str = "holdfast resume-healing; umount -l ssd";

fn a_second_pass_over_four_times_the_memory_asks_no_datanode_even_after_a_kill(room: &mut Room) {
    let script = "head -c 120M /dev/urandom | split -b 40M - large; head -c 8M /dev/urandom | split -b 21001 - small";
    let (site, options) = (filled(room, "passes", "", script), "cache_dir=ssd,cache_size=160M");
    site.ok(ISOLATE);
    let random = "fio --name=random --filename=largeaa --readonly --rw=randread --direct=1 --bs=4k --io_size=2M";
    let passes = [random, "dd if=largeab iflag=direct bs=1M | cmp - ../data/largeab", COMPARE];
    let mount = Mount::new(&site, "passes", "first", options);
    for pass in passes {
        assert!(mount.fetches(pass) > 0, "{pass}");
        assert_eq!(mount.fetches(pass), 0, "{pass}");
    }
    let worker = processes::worker_of(mount.process.pid()).unwrap();
    site.ok(&format!("kill -9 {}", mount.process.pid()));
    wait::for_state("the cache is unlocked", seconds(60), || processes::has_ended(worker));
    let mount = Mount::new(&site, "passes", "second", options);
    assert_eq!(passes.map(|pass| mount.fetches(pass)), [0; 3]);
    let _reader = site.spawn(&format!("env -C second {random} --thread --time_based --runtime=100"));
    site.wait_for("stats second --lines 1", ".disk_cache_hit_bytes_per_s > 0 and .disk_cache_miss_bytes_per_s == 0");
    site.ok(RESTORE);
}

fn a_damaged_removed_full_or_busy_cache_costs_only_speed(room: &mut Room) {
    let site = filled(room, "faults", "", "head -c 24M /dev/urandom > file");
    site.ok("mkdir ssd; mount -t tmpfs -o size=64M none ssd; echo kept > ssd/other");
    let mount = Mount::new(&site, "faults", "first", "cache_dir=ssd");
    let recovers =
        |mount: &Mount<'_>| wait::for_state("a pass that only hits", seconds(60), || mount.fetches(COMPARE) == 0);
    for fault in [
        "for file in ssd/*/*; do dd if=/dev/urandom of=$file bs=1M seek=1 count=15 conv=notrunc; done",
        "truncate -s 300K ssd/*/*",
        "rm -r ssd/holdfast-cache",
    ] {
        recovers(&mount);
        site.ok(fault);
        assert!(mount.fetches(COMPARE) > 0, "{fault}");
    }
    recovers(&mount);

    let second = Mount::new(&site, "faults", "second", "cache_dir=ssd");
    assert!(second.fetches(COMPARE) > 0);
    second.process.wait_for_line("another mount or gateway uses the directory");
    drop(mount);
    recovers(&second);

    site.ok("truncate -s 0 ssd/*/*; cat /dev/zero > ssd/filler || true");
    assert!(second.fetches(COMPARE) > 0);
    site.fails("holdfast warmup second", "No space left on device");
    site.ok("rm ssd/filler");
    recovers(&second);
    site.ok("grep kept ssd/other; umount -l ssd");
}

fn warmup_caches_encoded_data_that_is_in_memory_and_reports_what_it_cannot_do(room: &mut Room) {
    let script = "mkdir a b; for n in 1 2 3; do seq ${n}00000 | tee a/$n > b/$n; done; touch a/empty";
    let site = filled(room, "warm", "--compression zstd", script);
    site.ok(ISOLATE);
    let _plain = Mount::new(&site, "warm", "plain", "rw");
    site.fails("holdfast warmup plain", "has no disk cache");
    site.fails("holdfast warmup data", "not on a mounted Holdfast volume");

    let _first = Mount::new(&site, "warm", "first", "cache_dir=ssd,cache_size=64M");
    site.fails("holdfast warmup first plain", "different mounts");
    site.ok("diff -r data first; rm ssd/*/*");
    assert_eq!(
        site.query("warmup first/a", ".files, .fits, .fetched_bytes > 0, .loaded_bytes == .total_bytes"),
        "4 true true true"
    );
    assert_eq!(site.query("warmup first/a", ".fetched_bytes"), "0");
    site.ok("holdfast umount first");
    let mount = Mount::new(&site, "warm", "second", "cache_dir=ssd,cache_size=64M");
    assert_eq!(mount.fetches("diff -r ../data/a a"), 0);

    site.ok("mkdir second/odd; cd second/odd; mkfifo pipe; ln -s .. up; truncate -s 100G sparse; seq 99999 >> sparse");
    assert_eq!(site.query("warmup second/odd", ".files, .fetched_bytes > 0"), "1 true");
    site.fails("head -c 70M /dev/urandom > second/large; holdfast warmup second", "does not fit");
    site.ok("test $(cat ssd/*/* | wc -c) -le $((64 << 20))");
    site.ok(RESTORE);
}

fn the_images_of_an_nbd_server_share_a_disk_cache(room: &mut Room) {
    let site = filled(room, "images", "", "head -c 8M /dev/urandom | split -b 4M -a 1 - disk");
    let server = site.spawn("holdfast nbd serve images/diska images/diskb --read-only --socket nbd --cache-dir ssd");
    server.wait_for_line("ready");
    site.ok("for it in diska diskb; do qemu-img compare -f raw -F raw data/$it nbd+unix:///$it?socket=nbd; done");
    assert!(server.stop());
    assert_eq!(Mount::new(&site, "images", "reader", "cache_dir=ssd").fetches(COMPARE), 0);
}
