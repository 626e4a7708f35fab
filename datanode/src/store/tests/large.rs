//! The mechanisms of large disks, at small sizes: shard logs, segments that are opened late, and whole reads.

use super::*;
use crate::store::scrub::Scrub;
use crate::store::segment::{DATA_START, SegmentKind, file_name};

fn logs(disk: &SimulatedDisk) -> Vec<String> {
    disk.root().list().unwrap().into_iter().filter(|name| name.starts_with("checkpoint-")).collect()
}

fn with_log() -> (SimulatedDisk, Store, String) {
    let (disk, mut store) = fresh();
    (1..=100).for_each(|chunk| put_one(&mut store, chunk, 4096));
    store.checkpoint().unwrap();
    let log = logs(&disk).remove(0);
    (disk, store, log)
}

/// A disk with enough shards of another volume that its checkpoints both continue and replace their log.
pub(crate) fn with_bystanders() -> SimulatedDisk {
    let (disk, mut store) = fresh();
    let bystander = |chunk| {
        let mut shard = put(chunk, 1, 4096);
        shard.meta.key.chunk.volume.incarnation = Incarnation(2);
        Request::Put(shard)
    };
    assert!(store.commit(&Vec::from_iter((1..=120).map(bystander))).iter().all(Result::is_ok));
    store.checkpoint().unwrap();
    assert_eq!(logs(&disk).len(), 1);
    disk
}

fn scrub(store: &Store) {
    let mut scrub = Scrub::of(&store.reader());
    scrub.ask(1);
    while scrub.hurries() {
        scrub.step(&store.reader(), Duration::ZERO);
    }
}

/// Whether a start after a power loss uses the checkpoint. Either way it must find the same shards.
fn restarts_from_checkpoint(disk: &SimulatedDisk, store: &Store) -> bool {
    let crashed = Survival::Nothing.of(disk, &mut Random::new(1));
    let (opened, report) = Store::open(crashed.root(), DISK, options(), alone()).unwrap();
    assert!(opened.reader().all() == store.reader().all());
    assert!(report.checkpoint_used || logs(&crashed).is_empty());
    report.checkpoint_used
}

#[test]
fn a_checkpoint_appends_only_the_changes_also_after_a_crash() {
    let (disk, mut store, log) = with_log();
    let before = disk.bytes(&log);
    commit_one(&mut store, delete(&[2])).unwrap();
    store = open(&disk);
    store.checkpoint().unwrap();
    let words = |words: &[u64]| Vec::from_iter(words.iter().flat_map(|word| word.to_le_bytes()));
    // One removal: volume, incarnation, chunk and shard. No stripes, no volumes.
    assert_eq!(disk.bytes(&log), [before, words(&[1, 3, 1, 2]), vec![1], words(&[0, 0])].concat());
    assert_eq!(disk.bytes("checkpoint")[..8], *b"HFck\x03\0\0\0");
    assert!(restarts_from_checkpoint(&disk, &store));
}

#[test]
fn an_outdated_log_is_replaced_and_a_stop_leaves_the_format_of_earlier_releases() {
    let (disk, mut store, log) = with_log();
    commit_one(&mut store, delete(&Vec::from_iter(1..=30))).unwrap();
    store.checkpoint().unwrap();
    assert!(matches!(&logs(&disk)[..], [new] if *new != log) && restarts_from_checkpoint(&disk, &store));
    store.last_checkpoint().unwrap();
    assert_eq!(disk.bytes("checkpoint")[..8], *b"HFck\x02\0\0\0");
    assert!(logs(&disk).is_empty() && restarts_from_checkpoint(&disk, &store));
}

#[test]
fn a_damaged_log_costs_a_scan_until_the_scrub_has_it_replaced() {
    let damages: [fn(&SimulatedDisk, &str); 3] =
        [|disk, log| disk.flip(log, 999), |disk, log| disk.damage(log, &[]), SimulatedDisk::lose_file];
    for damage in damages {
        let (disk, mut store, log) = with_log();
        damage(&disk, &log);
        assert!(!restarts_from_checkpoint(&disk, &store));
        scrub(&store);
        settle(&mut store);
        assert!(restarts_from_checkpoint(&disk, &store));
    }
}

#[test]
fn a_crash_at_any_operation_of_an_append_a_rewrite_or_a_stop_leaves_a_usable_checkpoint() {
    let (start, _store, _) = with_log();
    for (deleted_count, stops) in [(2, false), (30, false), (2, true)] {
        for cut in 0..100 {
            let disk = start.fork();
            let mut store = open(&disk);
            commit_one(&mut store, delete(&Vec::from_iter(1..=deleted_count))).unwrap();
            disk.die_after(cut);
            let _ = if stops { store.last_checkpoint() } else { store.checkpoint() };
            for survival in [Survival::Nothing, Survival::Some, Survival::All] {
                let crashed = survival.of(&disk, &mut Random::new(cut));
                let (mut next, report) = Store::open(crashed.root(), DISK, options(), alone()).unwrap();
                assert!(report.checkpoint_used && next.reader().all() == store.reader().all(), "{cut} {survival:?}");
                assert!(crashed.root().is_missing("checkpoint.tmp") && logs(&crashed).len() <= 1);
                // The next batch overwrites the remains of the interrupted one.
                commit_one(&mut next, delete(&[99])).unwrap();
                next.checkpoint().unwrap();
                assert!(restarts_from_checkpoint(&crashed, &next), "{cut} {survival:?}");
            }
            if !disk.is_dead() {
                break;
            }
        }
    }
}

#[test]
fn the_changes_of_a_failed_checkpoint_are_in_the_next() {
    for was_written in [false, true] {
        let (disk, mut store, _) = with_log();
        put_one(&mut store, 101, SMALL);
        let frozen = store.freeze();
        assert!(!was_written || frozen.write().is_ok());
        store.end_checkpoint(&frozen, Err(std::io::Error::from_raw_os_error(libc::ENOSPC))).unwrap_err();
        put_one(&mut store, 102, SMALL);
        store.checkpoint().unwrap();
        assert!(restarts_from_checkpoint(&disk, &store) && logs(&disk).len() == 1);
    }
}

#[test]
fn segments_that_a_start_does_not_open_are_served_reclaimed_and_repaired() {
    let ((disk, mut store), count) = (fresh(), options().eager_segments_max as u64 + 9);
    let bytes_of = |chunk: u64| if chunk <= 3 { BULK } else { SMALL };
    for chunk in 1..=count {
        store.roll(if chunk <= 3 { SegmentKind::Bulk } else { SegmentKind::Small }).unwrap();
        put_one(&mut store, chunk, bytes_of(chunk));
    }
    store.checkpoint().unwrap();
    let headless = file_name(SegmentKind::Bulk, 1);
    disk.flip(&headless, 20);
    disk.flip(&headless, 4096 + 20);
    let damaged = disk.bytes(&headless);
    store = open(&disk);
    assert!(disk.bytes(&headless) == damaged, "the start did not look at it");
    commit_one(&mut store, delete(&[2, 4])).unwrap();
    settle(&mut store);
    assert!(disk.root().is_missing(&file_name(SegmentKind::Bulk, 2)) && store.spares.len() == 1);
    scrub(&store);
    assert!(restarts_from_checkpoint(&disk, &store));
    disk.lose_file("checkpoint");
    assert!(!restarts_from_checkpoint(&disk, &store));
    for chunk in [1, 3, 5, count] {
        assert_eq!(read(&store.reader(), chunk, 1, bytes_of(chunk)), Ok(payload(chunk, 1, bytes_of(chunk))));
    }
}

/// Three small segments, with chunks 1 to 3, 4 to 6, and 7 to 9.
fn with_sealed_segments() -> SimulatedDisk {
    let (disk, mut store) = fresh();
    for first in [1, 4, 7] {
        store.roll(SegmentKind::Small).unwrap();
        (first..first + 3).for_each(|chunk| put_one(&mut store, chunk, 4096));
    }
    store.checkpoint().unwrap();
    disk
}

fn open_lazily(disk: &SimulatedDisk) -> Store {
    Store::open(disk.root(), DISK, StoreOptions { eager_segments_max: 0, ..options() }, alone()).unwrap().0
}

#[test]
fn headers_are_restored_before_a_checkpoint_that_does_not_fit_is_removed() {
    let (disk, headless) = (with_sealed_segments(), file_name(SegmentKind::Small, 1));
    disk.flip(&headless, 20);
    disk.flip(&headless, 4096 + 20);
    disk.lose_file(&file_name(SegmentKind::Small, 2));
    for _ in 0..2 {
        assert_eq!(read(&open_lazily(&disk).reader(), 1, 1, 4096), Ok(payload(1, 1, 4096)));
    }
}

#[test]
fn each_pass_rewrites_a_damaged_header_copy_of_any_segment_that_is_needed() {
    let disk = with_sealed_segments();
    let mut store = open_lazily(&disk);
    store.roll(SegmentKind::Small).unwrap();
    commit_one(&mut store, delete(&[2])).unwrap();
    // One that is opened late, and the open one, which has only a tombstone.
    let numbers = [1, store.cursor(SegmentKind::Small).unwrap().segment.header.number];
    let names = numbers.map(|number| file_name(SegmentKind::Small, number));
    let mut scrub = Scrub::of(&store.reader());
    for (round, at) in [(1, 20), (2, 4096 + 20), (3, 20)] {
        let whole = names.each_ref().map(|name| disk.bytes(name));
        names.iter().for_each(|name| disk.flip(name, at));
        scrub.ask(round);
        while scrub.step(&store.reader(), Duration::ZERO) {}
        let crashed = Survival::Nothing.of(&disk, &mut Random::new(1));
        assert!(names.each_ref().map(|name| crashed.bytes(name)) == whole, "round {round}");
    }
}

#[test]
fn a_truncated_segment_that_the_start_did_not_open_is_compacted() {
    let disk = with_sealed_segments();
    disk.root().open(&file_name(SegmentKind::Small, 1)).unwrap().set_length(DATA_START + 8192).unwrap();
    let mut store = open_lazily(&disk);
    commit_one(&mut store, delete(&[2, 3])).unwrap();
    settle(&mut store);
    assert_ne!(store.shared.state.read().index.get(&key(1)).unwrap().at.segment, 1);
    assert_eq!(read(&store.reader(), 1, 1, 4096), Ok(payload(1, 1, 4096)));
}

#[test]
fn a_read_from_a_replaced_directory_is_not_damage() {
    let disk = with_sealed_segments();
    let reader = open_lazily(&disk).reader();
    disk.fail_next(Fault::Open(libc::ESTALE));
    assert_eq!(read(&reader, 1, 1, 4096), Err(ShardError::DiskFailed));
    assert!(reader.outage().is_some_and(|outage| !outage.is_final));
}

#[test]
fn a_rotating_disk_reads_a_streamed_shard_once_and_a_bad_sector_costs_only_its_block() {
    const BYTES: u32 = 600 << 10;
    let whole = payload(1, 1, BYTES as usize);
    for fails_early in [false, true] {
        let (disk, mut store) = fresh();
        put_one(&mut store, 1, whole.len());
        let (store, _) =
            Store::open(disk.root(), DISK, StoreOptions { is_rotating: true, ..options() }, alone()).unwrap();
        let is_served = |block: u32| {
            let (offset, end) = (block << 18, BYTES.min((block + 1) << 18));
            let read =
                store.reader().read(&ReadRange { key: key(1), nonce: Nonce(1), offset, length_bytes: end - offset });
            read.inspect(|data| assert!(data.bytes == whole.slice(offset as usize..end as usize))).is_ok()
        };
        assert!(fails_early || is_served(2));
        disk.make_unreadable(&file_name(SegmentKind::Bulk, 1), DATA_START + (300 << 10), 4096);
        disk.drop_caches();
        assert_eq!([0, 1, 1].map(is_served), [true, !fails_early, false]);
    }
}
