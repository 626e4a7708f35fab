//! Readers and writers on a saturated link: no call fails, and little is sent twice. The bottleneck is a port of the switch, so
//! that the sender feels no back pressure from its own kernel. Rates and latencies are printed, not judged.

use holdfast_common::Random;
use holdfast_tests::hosts::Hosts;
use holdfast_tests::wait::{self, seconds};
use holdfast_tests::{Claim, Room, claims, variables};
use std::fs::File;
use std::io::{Read, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

const SERVERS: usize = 1;
const CLIENTS: usize = 2;
const BLOCK_BYTES: usize = 128 << 10;
/// Bytes on the wire, in percent of the necessary ones. Ethernet, IP and TCP add up to five.
const WIRE_PERCENT_MAX: u64 = 120;

/// One volume manager, one metanode and six datanodes on one host.
const CLUSTER: &str = r#"
{
    printf 'volmgrs = "10.0.0.1"\n[volmgr]\ndir = "/srv/volmgr"\nlisten = "10.0.0.1:7400"\n'
    printf '[metanode]\ndir = "/srv/metanode"\nlisten = "10.0.0.1:7401"\n'
    for n in 1 2 3 4 5 6; do
        mkdir /srv/disk$n
        printf '[[datanode]]\ndir = "/srv/node%s"\ndisks = ["/srv/disk%s"]\nlisten = "10.0.0.1:741%s"\n' $n $n $n
    done
} > host.toml
./holdfast format --open --config host.toml
./holdfast serve --config host.toml > serve.log 2>&1 &
until ./holdfast volume create demo --code 4+2 --volmgr 10.0.0.1; do kill -0 $!; sleep 0.5; done
"#;

/// A seventh datanode, on the other host.
const SPARE: &str = "
./holdfast datanode format --dir /srv/node --disk /srv/spare
./holdfast datanode serve --dir /srv/node --disk /srv/spare --listen 10.0.0.2:7411 --volmgr 10.0.0.1 > serve.log 2>&1 &
";

pub(crate) fn claims() -> Vec<Claim> {
    let short = claims![300 => sixteen_writers_and_readers_share_a_slow_link];
    let long = claims![
        240 => bench_charges_a_slow_link_to_the_network,
        1200 => one_to_96_writers_and_readers_share_20_megabits,
        1200 => one_to_96_writers_and_readers_share_a_gigabit,
        300 => small_files_are_synced_beside_a_bulk_copy,
        600 => a_lost_disk_is_rebuilt_across_20_megabits,
    ];
    [&short[..], if std::env::var_os(variables::WHOLE).is_some() { &long } else { &[] }].concat()
}

fn sixteen_writers_and_readers_share_a_slow_link(_: &mut Room) {
    assert_little_is_sent_twice(&Link::new(100).saturate(16, 1, 8));
}

fn bench_charges_a_slow_link_to_the_network(_: &mut Room) {
    let mut link = Link::new(10);
    link.mount("bench", 1, "defaults");
    let bench = || link.hosts.host(CLIENTS).ok("./holdfast bench /mnt/bench0 --time 2s --size 4M --json");
    crate::operation::bench::wait_until_charged("network", &["sequential_write", "sequential_read"], bench);
}

fn one_to_96_writers_and_readers_share_20_megabits(_: &mut Room) {
    corners(20);
}

fn one_to_96_writers_and_readers_share_a_gigabit(_: &mut Room) {
    corners(1000);
}

fn corners(megabits: usize) {
    let corners = [(96, 4), (4, 4), (96, 1), (1, 1)];
    let wire_percents = corners.map(|(streams, mounts)| Link::new(megabits).saturate(streams, mounts, 30));
    assert_little_is_sent_twice(wire_percents.as_flattened());
}

fn assert_little_is_sent_twice(wire_percents: &[u64]) {
    assert!(wire_percents.iter().all(|percent| (100..=WIRE_PERCENT_MAX).contains(percent)), "{wire_percents:?}");
}

fn small_files_are_synced_beside_a_bulk_copy(_: &mut Room) {
    for megabits in [100, 1000] {
        let mut link = Link::new(megabits);
        let (mount, is_copied) = (link.mount("bulk", 1, "noinline").remove(0), AtomicBool::new(false));
        let mut times = Vec::new();
        std::thread::scope(|scope| {
            scope.spawn(|| {
                write(&mount.join("bulk"), 0, blocks_count(megabits, 10));
                is_copied.store(true, Ordering::Relaxed);
            });
            while !is_copied.load(Ordering::Relaxed) {
                let mut file = File::create(mount.join(times.len().to_string())).unwrap();
                let began = Instant::now();
                file.write_all(&[1; 4096]).and_then(|()| file.sync_all()).unwrap();
                times.push(began.elapsed());
                std::thread::sleep(Duration::from_millis(100));
            }
        });
        assert!((0..times.len()).all(|name| std::fs::read(mount.join(name.to_string())).unwrap() == [1; 4096]));
        times.sort_unstable();
        let [median, high, longest] = [50, 90, 100].map(|percent| times[(times.len() - 1) * percent / 100]);
        eprintln!(
            "{megabits} Mbit/s, {} syncs: median {median:.0?}, p90 {high:.0?}, longest {longest:.0?}",
            times.len()
        );
    }
}

/// The transfer takes longer than the deadline of a rebuild order, which is one minute.
fn a_lost_disk_is_rebuilt_across_20_megabits(_: &mut Room) {
    let Link { mut hosts, megabits } = Link::new(20);
    let blocks = blocks_count(megabits, 80);
    let server = hosts.host(SERVERS);
    server.ok("./holdfast cluster set --grace 0 --balance off --volmgr 10.0.0.1");
    server.ok("mkdir /mnt/local; ./holdfast mount 10.0.0.1/demo /mnt/local");
    write(&server.path("/mnt/local/file"), 0, blocks);
    server.ok("rm -r /srv/disk1");
    let is_intact = |hosts: &mut Hosts| {
        let fsck = hosts.host(SERVERS).run("./holdfast fsck demo --volmgr 10.0.0.1");
        fsck.status.is_some_and(|status| status.success())
    };
    wait::for_state("the disk is missed", seconds(60), || !is_intact(&mut hosts));
    let (before, began) = (hosts.delivered_bytes(CLIENTS), Instant::now());
    hosts.host(CLIENTS).ok(SPARE);
    wait::for_state("the disk is rebuilt", seconds(400), || is_intact(&mut hosts));
    // At 4+2 a disk holds a quarter of the file's size, and four shards are read for each of its shards.
    let wire_percent = (hosts.delivered_bytes(CLIENTS) - before) * 100 / (blocks * BLOCK_BYTES) as u64;
    eprintln!("{megabits} Mbit/s, rebuild: {wire_percent} % of the necessary bytes, in {:.0?}", began.elapsed());
    assert_little_is_sent_twice(&[wire_percent]);
    hosts.host(SERVERS).ok("./holdfast fsck demo --verify-data --volmgr 10.0.0.1");
}

/// Writes or reads a file, given its stream's number and its count of blocks.
type Work = fn(&Path, usize, usize);

/// A cluster on one host, and a second host for its mounts.
struct Link {
    hosts: Hosts,
    megabits: usize,
}

impl Link {
    fn new(megabits: usize) -> Self {
        let mut hosts = Hosts::new(2);
        hosts.host(SERVERS).ok(CLUSTER);
        [SERVERS, CLIENTS].into_iter().for_each(|host| hosts.limit_rate(host, megabits));
        Self { hosts, megabits }
    }

    fn mount(&mut self, name: &str, count: usize, options: &str) -> Vec<PathBuf> {
        let host = self.hosts.host(CLIENTS);
        let mount = |number| {
            let point = format!("/mnt/{name}{number}");
            host.ok(&format!("mkdir {point}; ./holdfast mount 10.0.0.1/demo {point} -o {options}"));
            host.path(&point)
        };
        (0..count).map(mount).collect()
    }

    /// Writes files that take the link this long to read, and reads them through new mounts. Returns the bytes on the wire
    /// for each, in percent of the necessary ones.
    fn saturate(&mut self, streams_count: usize, mounts_count: usize, seconds: usize) -> [u64; 2] {
        let blocks = blocks_count(self.megabits, seconds) / streams_count;
        let file_bytes = (blocks * streams_count * BLOCK_BYTES) as u64;
        let phases: [(_, _, _, Work); 2] =
            [("write", SERVERS, file_bytes * 3 / 2, write), ("read", CLIENTS, file_bytes, read)];
        phases.map(|(name, receiver, necessary_bytes, work)| {
            let mounts = self.mount(name, mounts_count, "defaults");
            let (before, began) = (self.hosts.delivered_bytes(receiver), Instant::now());
            std::thread::scope(|scope| {
                for (stream, mount) in (0..streams_count).zip(mounts.iter().cycle()) {
                    scope.spawn(move || work(&mount.join(stream.to_string()), stream, blocks));
                }
            });
            let link_percent = u128::from(necessary_bytes) * 800 / began.elapsed().as_micros() / self.megabits as u128;
            let wire_percent = (self.hosts.delivered_bytes(receiver) - before) * 100 / necessary_bytes;
            eprintln!(
                "{} Mbit/s, {name}, {streams_count} streams on {mounts_count} mounts: {wire_percent} % of the necessary bytes, \
                 {link_percent} % of the link's rate",
                self.megabits
            );
            wire_percent
        })
    }
}

fn blocks_count(megabits: usize, seconds: usize) -> usize {
    megabits * seconds * 125_000 / BLOCK_BYTES
}

/// The blocks of a stream, each stamped with its number.
fn blocks(stream: usize, count: usize, mut take: impl FnMut(&[u8])) {
    let mut random = Random::new(stream as u64);
    let mut block: Vec<u8> = (0..BLOCK_BYTES / 8).flat_map(|_| random.bits().to_le_bytes()).collect();
    for number in 0..count as u64 {
        block[..8].copy_from_slice(&number.to_le_bytes());
        take(&block);
    }
}

fn write(path: &Path, stream: usize, count: usize) {
    let mut file = File::create(path).unwrap();
    blocks(stream, count, |block| file.write_all(block).unwrap());
    file.sync_all().unwrap();
}

fn read(path: &Path, stream: usize, count: usize) {
    let (mut file, mut found) = (File::open(path).unwrap(), vec![0; BLOCK_BYTES]);
    blocks(stream, count, |block| {
        file.read_exact(&mut found).unwrap();
        assert!(found == block, "{} has other bytes than were written", path.display());
    });
}
