use super::note::{decode, encode};
use super::*;
use crate::store::recover::create;
use crate::store::segment::file_name;
use crate::store::tests::{BULK, DISK, SMALL, alone, commit_one, delete, fresh, key, options, put, put_one};
use crate::store::types::Request;
use crate::store::{Store, surroundings::Surroundings};
use holdfast_common::checksum::append_crc32c;
use holdfast_storage::SimulatedDisk;
use parking_lot::Mutex;
use std::sync::Arc;

const PERIOD: Duration = Duration::from_secs(1000);
const SECOND: Duration = Duration::from_secs(1);

/// A disk of ten shards, and its clock.
fn disk_of_ten() -> (SimulatedDisk, Arc<Mutex<Duration>>) {
    let (disk, time) = (SimulatedDisk::default(), Arc::new(Mutex::new(Duration::from_secs(5))));
    create(&*disk.root()).unwrap();
    let puts: Vec<Request> = (1..=10).map(|chunk| Request::Put(put(chunk, 1, SMALL))).collect();
    assert!(open(&disk, &time).commit(&puts).iter().all(Result::is_ok));
    (disk, time)
}

fn open(disk: &SimulatedDisk, time: &Arc<Mutex<Duration>>) -> Store {
    let time = time.clone();
    let around = Surroundings { clock: Arc::new(move || *time.lock()), ..alone() };
    Store::open(disk.root(), DISK, options(), around).unwrap().0
}

fn turn(store: &Store, chunk: u64) -> u64 {
    order::turn_of(&store.shared.state.read().index.get(&key(chunk)).unwrap())
}

#[test]
fn a_pass_visits_every_shard_in_the_order_of_the_segments() {
    let (_disk, mut store) = fresh();
    (1..=60).for_each(|it| put_one(&mut store, it * 17 % 61, if it % 5 == 0 { BULK } else { SMALL }));
    let index = store.shared.state.read().index.clone();
    let (mut window, mut after, mut last_version, mut visited) = (Window::default(), 0, 0, Vec::new());
    while let Some((turn, key)) = window.advance(after, &mut last_version, || index.volumes.clone()) {
        let at = index.get(&key).unwrap().at;
        visited.push((index.segments[&at.segment].kind, at.segment, at.offset));
        after = turn;
    }
    assert!(visited.len() == 60 && visited.is_sorted_by(|a, b| a < b), "{visited:?}");
}

#[test]
fn a_pass_takes_the_period_and_a_start_goes_on_where_it_was() {
    let (disk, time) = disk_of_ten();
    let store = open(&disk, &time);
    let mut scrub = Scrub::of(&store.reader());
    let mut at = Vec::new();
    for _ in 0..1000 {
        assert!(!scrub.step(&store.reader(), PERIOD), "one at a time is due");
        at.push((1..=10).find(|chunk| turn(&store, *chunk) == scrub.place.after).unwrap());
        *time.lock() += Duration::from_secs(1);
    }
    assert_eq!((at[0], at[99], at[501], at[999]), (1, 1, 6, 10));
    assert!(!scrub.step(&store.reader(), Duration::ZERO) && scrub.place.after == turn(&store, 10), "never");
    scrub.step(&store.reader(), PERIOD);
    assert_eq!((scrub.place.after, scrub.place.passes, scrub.place.round), (turn(&store, 1), 1, 0));
    *time.lock() += Duration::from_secs(11);
    assert!(!scrub.step(&store.reader(), PERIOD) && scrub.place.after == turn(&store, 1));
    scrub.step(&store.reader(), PERIOD / 10);
    assert_eq!(scrub.place.after, turn(&store, 2), "a shorter period holds at once");
    scrub.place.after = turn(&store, 4);
    scrub.note(&store.reader(), *time.lock());
    drop(store);
    let store = open(&disk, &time);
    let mut scrub = Scrub::of(&store.reader());
    assert!(scrub.step(&store.reader(), PERIOD) || scrub.place.after == turn(&store, 5));
    assert_eq!(scrub.place.after, turn(&store, 5));
}

/// All shards are verified once, from the first one on, with any period.
#[test]
fn a_round_that_people_ask_for_is_over_at_once() {
    let (disk, time) = disk_of_ten();
    let store = open(&disk, &time);
    let mut scrub = Scrub::of(&store.reader());
    scrub.place.after = turn(&store, 8);
    for (round, passes) in [(1, 1), (1, 1), (4, 2), (3, 2)] {
        scrub.ask(round);
        while scrub.hurries() {
            scrub.step(&store.reader(), Duration::ZERO);
        }
        assert_eq!((scrub.place.passes, scrub.place.after), (passes, 0));
    }
    assert_eq!(scrub.place.round, 4);
}

/// A start would find the disk without its floors, and take it out of service.
#[test]
fn a_damaged_small_file_is_replaced_after_a_pass() {
    let (disk, time) = disk_of_ten();
    let mut store = open(&disk, &time);
    store.checkpoint().unwrap();
    for (round, name) in (1..).zip([VOLUMES_FILE, VOLUMES_COPY, CHECKPOINT_FILE]) {
        let whole = disk.bytes(name);
        disk.flip(name, 9);
        let mut scrub = Scrub::of(&store.reader());
        scrub.ask(round);
        while scrub.hurries() {
            scrub.step(&store.reader(), PERIOD);
        }
        while store.maintain(true) {}
        assert!(
            disk.bytes(name).len() == whole.len()
                && disk.bytes(name) != [&whole[..9], &[whole[9] ^ 0x10], &whole[10..]].concat()
        );
    }
    drop(store);
    assert_eq!(open(&disk, &time).reader().shared.state.read().index.shards_count(), 10);
}

#[test]
fn the_place_is_read_back_and_a_damaged_note_begins_anew() {
    let place = Place { after: 7, bytes: 3, passes: 4, round: 5, last_version: 8, total_bytes: 9, hurries: Some(6) };
    let timing = Timing { period: PERIOD, age: Some(2 * SECOND), waited: SECOND };
    let bytes = encode(&place, &timing);
    assert_eq!(decode(&bytes), Some((place, timing)));
    assert_eq!(decode(&encode(&Place::default(), &Timing::default())), Some(Default::default()));
    let mut released = [&b"HFsc\x02\0"[..], &[0; 18], &[7_u64, 3, 4, 5].map(u64::to_le_bytes).concat()].concat();
    append_crc32c(&mut released);
    let resumed = Place { after: 7, bytes: 3, passes: 4, round: 5, ..Place::default() };
    assert_eq!(decode(&released), Some((resumed, Timing::default())));
    for at in 0..bytes.len() {
        let mut damaged = bytes.clone();
        damaged[at] ^= 1;
        assert_eq!(decode(&damaged), None);
        assert_eq!(decode(&bytes[..at]), None);
    }
}

/// A new shard every 5 s replaces the one before it, and the node restarts as often as given.
#[test]
fn under_steady_rewrites_and_restarts_passes_end_and_old_damage_is_found() {
    for uptime_s in [u64::MAX, 90] {
        let (disk, time) = disk_of_ten();
        let mut store = open(&disk, &time);
        let mut scrub = Scrub::of(&store.reader());
        for second in (5..=3_500).step_by(5) {
            put_one(&mut store, 1_000 + second, SMALL);
            commit_one(&mut store, delete(&[995 + second])).unwrap();
            if second == 1_500 {
                let at = store.shared.state.read().index.get(&key(1)).unwrap().at;
                disk.flip(&file_name(SegmentKind::Small, at.segment), at.offset + 5_000);
            }
            *time.lock() += 5 * SECOND;
            scrub.step(&store.reader(), PERIOD);
            assert!(!scrub.timing.is_overdue());
            if second % uptime_s == 0 {
                drop(store);
                store = open(&disk, &time);
                scrub = Scrub::of(&store.reader());
            }
        }
        let status = store.reader().status();
        assert!(status.scrub_passes >= 3 && status.damaged_shards == 1, "{uptime_s}: {status:?}");
    }
}

#[test]
fn deleting_what_was_verified_does_not_prolong_a_pass() {
    let (disk, time) = disk_of_ten();
    let mut store = open(&disk, &time);
    let mut scrub = Scrub::of(&store.reader());
    for second in 0..=1_001 {
        scrub.step(&store.reader(), PERIOD);
        if second == 450 {
            commit_one(&mut store, delete(&[1, 2, 3, 4, 5])).unwrap();
        }
        *time.lock() += SECOND;
    }
    assert_eq!(scrub.place.passes, 1);
}

#[test]
fn a_pass_that_does_not_end_is_overdue_across_restarts_until_it_does() {
    let (disk, time) = disk_of_ten();
    let store = open(&disk, &time);
    Scrub::of(&store.reader()).step(&store.reader(), PERIOD);
    // A disk so busy that it verifies one shard between two restarts.
    let after_restart = |period| {
        let mut scrub = Scrub::of(&store.reader());
        *time.lock() += PERIOD;
        scrub.step(&store.reader(), period);
        scrub.timing
    };
    let overdue = Vec::from_iter((0..11).map(|_| after_restart(PERIOD).is_overdue()));
    assert_eq!(overdue, [&[false; 3][..], &[true; 7], &[false]].concat());
    assert_eq!([(); 3].map(|()| after_restart(PERIOD).age), [1, 2, 3].map(|count| Some(count * PERIOD)));
    assert!(after_restart(PERIOD).is_overdue() && !after_restart(PERIOD / 2).is_overdue(), "a new period starts anew");
}

#[test]
fn an_empty_disk_and_a_scrub_that_is_off_are_never_overdue() {
    let (empty, (full, time)) = (fresh().0, disk_of_ten());
    for (disk, period) in [(empty, PERIOD), (full, Duration::ZERO)] {
        let store = open(&disk, &time);
        let mut scrub = Scrub::of(&store.reader());
        for _ in 0..5 {
            *time.lock() += PERIOD;
            scrub.step(&store.reader(), period);
            assert!(!scrub.timing.is_overdue());
        }
    }
}

#[test]
fn a_requested_round_outlasts_a_restart_and_a_later_request() {
    let (disk, time) = disk_of_ten();
    let store = open(&disk, &time);
    let mut scrub = Scrub::of(&store.reader());
    scrub.ask(1);
    scrub.place.after = turn(&store, 8);
    scrub.note(&store.reader(), *time.lock());
    let mut scrub = Scrub::of(&store.reader());
    for round in [1, 2] {
        scrub.ask(2);
        assert_eq!(scrub.place.after > 0, round == 1);
        scrub.step(&store.reader(), PERIOD);
        assert_eq!(scrub.place.round, round);
    }
}
