//! Damaged shards: noted, listed, and replaced by rebuilt ones.

use super::*;
use crate::store::scrub::Scrub;
use crate::store::segment::{SegmentKind, file_name};

/// Flips a bit of a shard's record.
fn damage(disk: &SimulatedDisk, store: &Store, chunk: u64, at: u64) {
    let state = store.shared.state.read();
    let location = state.index.get(&key(chunk)).unwrap().at;
    let kind = state.segments[&location.segment].header.kind;
    disk.flip(&file_name(kind, location.segment), location.offset + at);
}

fn rebuilt(chunk: u64, bytes: usize) -> Request {
    Request::Put(Put { purpose: Purpose::Rebuild, ..put(chunk, 1, bytes) })
}

#[test]
fn a_damaged_shard_is_replaced_by_a_rebuilt_one_and_by_no_other() {
    for (bytes, at) in [(SMALL, 30), (SMALL, 5000), (BULK, 30), (BULK, 5000)] {
        let (disk, mut store) = fresh();
        (1..=3).for_each(|chunk| put_one(&mut store, chunk, bytes));
        let used_bytes = store.reader().status().used_bytes;
        damage(&disk, &store, 2, at);
        assert_eq!(store.reader().attempt(&key(2)), Ok(Some(Nonce(1))), "nobody knows yet");
        assert_eq!(read(&store.reader(), 2, 1, bytes), Err(ShardError::Corrupt));
        assert_eq!(read(&store.reader(), 2, 1, bytes), Err(ShardError::Corrupt));
        let found = |store: &Store| (store.reader().status().damaged_shards, store.reader().status().damage_count);
        assert_eq!((found(&store), store.reader().attempt(&key(2))), ((1, 1), Ok(None)));
        let (listed, _) = store.reader().list(&VOLUME, ChunkId(0), 10).unwrap();
        let damaged = listed.iter().map(|(key, entry)| store.reader().is_damaged(key, entry));
        assert_eq!(damaged.collect::<Vec<_>>(), [false, true, false]);
        assert_eq!(store.reader().damaged_chunks(VOLUME), Some(vec![2]));

        let other = Request::Put(Put { purpose: Purpose::Rebuild, ..put(2, 7, bytes) });
        assert_eq!(commit_one(&mut store, other), Err(ShardError::Conflict), "R1: of another attempt");
        assert_eq!(commit_one(&mut store, rebuilt(2, bytes)), Ok(Done::default()));
        assert_eq!((found(&store), store.reader().attempt(&key(2))), ((0, 1), Ok(Some(Nonce(1)))));
        settle(&mut store);
        for store in [open(&Survival::Nothing.of(&disk, &mut Random::new(1))), open(&disk.fork()), store] {
            assert_eq!(read(&store.reader(), 2, 1, bytes).unwrap(), payload(2, 1, bytes));
            assert_eq!(store.reader().status().used_bytes, used_bytes, "the damaged record does not count");
        }
    }
}

fn maintain(store: &mut Store, steps: u64) {
    for _ in 0..steps {
        store.maintain(true);
    }
}

/// Interleaving: replaced, deleted, and power lost at some time: neither record comes back.
#[test]
fn a_replaced_shard_that_is_deleted_stays_deleted_after_a_crash() {
    for bytes in [SMALL, BULK] {
        for upkeep in 0..8 {
            let (disk, mut store) = fresh();
            (1..=3).for_each(|chunk| put_one(&mut store, chunk, bytes));
            damage(&disk, &store, 2, 5000);
            assert_eq!(read(&store.reader(), 2, 1, bytes), Err(ShardError::Corrupt));
            commit_one(&mut store, rebuilt(2, bytes)).unwrap();
            maintain(&mut store, upkeep / 2);
            assert_eq!(commit_one(&mut store, delete(&[2])), Ok(Done { deleted_count: 1, kept_count: 0 }));
            maintain(&mut store, upkeep);
            for survival in [Survival::Nothing, Survival::All, Survival::Some] {
                let mut store = open(&survival.of(&disk, &mut Random::new(upkeep)));
                assert_eq!(read(&store.reader(), 2, 1, bytes), Err(ShardError::NotFound), "{bytes} {upkeep}");
                settle(&mut store);
                let store = open(&disk.fork());
                assert_eq!(store.reader().status().shards_count, 2);
            }
        }
    }
}

/// Interleaving: compaction meets the damage first and leaves that record behind; then it is replaced.
#[test]
fn the_segment_of_a_record_that_could_not_be_copied_is_used_again_once_that_is_replaced() {
    let (disk, mut store) = fresh();
    (1..=40).for_each(|chunk| put_one(&mut store, chunk, SMALL));
    damage(&disk, &store, 2, 30);
    commit_one(&mut store, delete(&(3..=40).collect::<Vec<_>>())).unwrap();
    settle(&mut store);
    assert!(store.reader().status().damaged_bytes > 0, "it stays where it is");
    assert_eq!(read(&store.reader(), 2, 1, SMALL), Err(ShardError::Corrupt));
    commit_one(&mut store, rebuilt(2, SMALL)).unwrap();
    settle(&mut store);
    assert_eq!(store.reader().status().damaged_bytes, 0);
    assert_eq!(read(&open(&disk.fork()).reader(), 2, 1, SMALL).unwrap(), payload(2, 1, SMALL));
}

#[test]
fn a_small_segment_with_a_gap_is_emptied_and_removed() {
    let (disk, mut store) = fresh();
    (1..=60).for_each(|chunk| put_one(&mut store, chunk, SMALL));
    damage(&disk, &store, 2, 30);
    let disk = Survival::All.of(&disk, &mut Random::new(1));
    let mut store = open(&disk);
    assert!(store.reader().status().damaged_bytes > 0);
    let segment = store.shared.state.read().index.get(&key(1)).unwrap().at.segment;
    settle(&mut store);
    assert!(!store.shared.state.read().segments.contains_key(&segment));
    for store in [open(&Survival::Nothing.of(&disk, &mut Random::new(1))), store] {
        assert_eq!((store.reader().status().damaged_bytes, store.reader().status().shards_count), (0, 59));
        (3..=60)
            .for_each(|chunk| assert_eq!(read(&store.reader(), chunk, 1, SMALL).unwrap(), payload(chunk, 1, SMALL)));
    }
}

#[test]
fn a_record_that_cannot_be_copied_keeps_its_segment_until_it_is_replaced() {
    let (disk, mut store) = fresh();
    (1..=60).for_each(|chunk| put_one(&mut store, chunk, SMALL));
    damage(&disk, &store, 2, 30);
    commit_one(&mut store, delete(&(4..=40).collect::<Vec<_>>())).unwrap();
    settle(&mut store);
    assert!(store.reader().status().damaged_bytes > 0);
    assert_eq!(read(&store.reader(), 2, 1, SMALL), Err(ShardError::Corrupt));
    assert_eq!(commit_one(&mut store, rebuilt(2, SMALL)), Ok(Done::default()));
    settle(&mut store);
    assert_eq!((store.reader().status().damaged_bytes, store.unemptied.len()), (0, 0));
}

#[test]
fn damage_is_known_after_a_restart_until_the_shard_is_replaced() {
    let (disk, mut store) = fresh();
    (1..=3).for_each(|chunk| put_one(&mut store, chunk, SMALL));
    let mut scrub = Scrub::of(&store.reader());
    damage(&disk, &store, 2, 5000);
    assert_eq!(read(&store.reader(), 2, 1, SMALL), Err(ShardError::Corrupt));
    store.checkpoint().unwrap();
    scrub.step(&store.reader(), Duration::ZERO);
    let known_after_restart =
        || open(&Survival::Nothing.of(&disk, &mut Random::new(1))).reader().status().damaged_shards;
    assert_eq!(known_after_restart(), 1);
    assert_eq!(commit_one(&mut store, rebuilt(2, SMALL)), Ok(Done::default()));
    assert_eq!(known_after_restart(), 0, "the note is of another version");
}

#[test]
fn a_shard_that_the_scrub_reads_whole_is_damaged_no_more() {
    let (disk, mut store) = fresh();
    put_one(&mut store, 1, SMALL);
    damage(&disk, &store, 1, 5000);
    assert_eq!(read(&store.reader(), 1, 1, SMALL), Err(ShardError::Corrupt));
    // The same bit once more.
    damage(&disk, &store, 1, 5000);
    assert_eq!(store.reader().status().damaged_shards, 1);
    let mut scrub = Scrub::of(&store.reader());
    scrub.step(&store.reader(), Duration::from_secs(1));
    assert_eq!(store.reader().status().damaged_shards, 0);
}

#[test]
fn a_segment_that_somebody_removed_costs_the_disk_no_service() {
    let (disk, mut store) = fresh();
    (1..=60).for_each(|chunk| put_one(&mut store, chunk, SMALL));
    damage(&disk, &store, 2, 30);
    let disk = Survival::All.of(&disk, &mut Random::new(1));
    let mut store = open(&disk);
    let segment = store.shared.state.read().index.get(&key(1)).unwrap().at.segment;
    disk.lose_file(&file_name(SegmentKind::Small, segment));
    settle(&mut store);
    assert!(!store.is_failed());
    assert_eq!(open(&disk.fork()).reader().status().shards_count, 59);
}

#[test]
fn nothing_is_put_into_segments_that_were_removed_when_they_were_empty() {
    for is_spare in [false, true] {
        let (disk, mut store) = fresh();
        (1..=120).for_each(|chunk| put_one(&mut store, chunk, SMALL));
        commit_one(&mut store, delete(&(1..=120).collect::<Vec<_>>())).unwrap();
        if is_spare {
            settle(&mut store);
        }
        let open_one = store.small.as_ref().unwrap().segment.header.number;
        let numbers: Vec<u32> = store.shared.state.read().segments.keys().copied().filter(|n| *n != open_one).collect();
        numbers.into_iter().for_each(|number| disk.lose_file(&file_name(SegmentKind::Small, number)));
        settle(&mut store);
        (121..=240).for_each(|chunk| put_one(&mut store, chunk, SMALL));
        assert_eq!(open(&disk.fork()).reader().status().shards_count, 120);
    }
}

#[test]
fn the_scrub_has_the_shards_of_a_removed_segment_rebuilt_into_another() {
    for (bytes, kind) in [(SMALL, SegmentKind::Small), (BULK, SegmentKind::Bulk)] {
        let (disk, mut store) = fresh();
        (1..=3).for_each(|chunk| put_one(&mut store, chunk, bytes));
        disk.lose_file(&file_name(kind, store.shared.state.read().index.get(&key(1)).unwrap().at.segment));
        let mut scrub = Scrub::of(&store.reader());
        scrub.ask(1);
        scrub.step(&store.reader(), Duration::ZERO);
        // Before any upkeep: a round that is shown as finished must show what it found.
        let status = store.reader().status();
        assert_eq!((status.scrub_round, status.damaged_shards), (1, 3));
        settle(&mut store);
        assert_eq!(store.reader().status().damaged_shards, 3);
        (1..=3).for_each(|chunk| assert_eq!(commit_one(&mut store, rebuilt(chunk, bytes)), Ok(Done::default())));
        settle(&mut store);
        assert!(store.shared.nameless_segments().is_empty());
        assert_eq!(open(&disk.fork()).reader().status().shards_count, 3);
    }
}

#[test]
fn a_put_after_the_removal_of_the_open_segment_is_found_by_the_next_start() {
    for (bytes, kind) in [(SMALL, SegmentKind::Small), (BULK, SegmentKind::Bulk)] {
        let (disk, mut store) = fresh();
        put_one(&mut store, 1, bytes);
        disk.lose_file(&file_name(kind, store.cursor(kind).unwrap().segment.header.number));
        put_one(&mut store, 2, bytes);
        assert_eq!(read(&open(&disk.fork()).reader(), 2, 1, bytes).unwrap(), payload(2, 1, bytes));
        Scrub::of(&store.reader()).step(&store.reader(), Duration::from_secs(1));
        assert_eq!(store.reader().status().damaged_shards, 1, "although the scrub can read it");
    }
}

#[test]
fn segments_that_were_cut_fail_no_disk_and_take_no_rebuilt_shard() {
    let (disk, mut store) = fresh();
    (1..=60).for_each(|chunk| put_one(&mut store, chunk, SMALL));
    disk.root().list().unwrap().iter().filter(|name| name.ends_with(".seg")).for_each(|name| disk.damage(name, &[]));
    (1..=60).for_each(|chunk| assert_eq!(read(&store.reader(), chunk, 1, SMALL), Err(ShardError::Corrupt)));
    (1..=60).for_each(|chunk| assert_eq!(commit_one(&mut store, rebuilt(chunk, SMALL)), Ok(Done::default())));
    settle(&mut store);
    let store = open(&disk.fork());
    (1..=60).for_each(|chunk| assert_eq!(read(&store.reader(), chunk, 1, SMALL).unwrap(), payload(chunk, 1, SMALL)));
}

#[test]
fn the_small_segment_of_a_shard_that_was_replaced_is_emptied_and_removed() {
    let (disk, mut store) = fresh();
    (1..=60).for_each(|chunk| put_one(&mut store, chunk, SMALL));
    let segment = store.shared.state.read().index.get(&key(2)).unwrap().at.segment;
    damage(&disk, &store, 2, 5000);
    assert_eq!(read(&store.reader(), 2, 1, SMALL), Err(ShardError::Corrupt));
    commit_one(&mut store, rebuilt(2, SMALL)).unwrap();
    settle(&mut store);
    assert!(disk.root().is_missing(&file_name(SegmentKind::Small, segment)));
    assert_eq!(open(&disk.fork()).reader().status().shards_count, 60);
}
