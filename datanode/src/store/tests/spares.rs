//! Spare segments.

use super::*;

/// Interleaving: a spare segment is being made, segments are recycled, and the new one is ready; the process may die then.
#[test]
fn no_more_spare_segments_are_kept_than_two() {
    let (disk, mut store) = fresh();
    (1..=120).for_each(|chunk| put_one(&mut store, chunk, SMALL));
    commit_one(&mut store, delete(&(1..=120).collect::<Vec<_>>())).unwrap();
    store.spares.clear();
    let planned = store.plan_spare().unwrap();
    settle(&mut store);
    assert_eq!(store.spares.len(), 2, "segments were recycled");
    store.add_spare(make_segment(&*disk.root(), planned, false));
    assert_eq!(store.spares.len(), 3);
    let mut again = open(&Survival::All.of(&disk, &mut Random::new(1)));
    for store in [&mut store, &mut again] {
        settle(store);
        assert_eq!(store.spares.len(), 2);
    }
    let segments = disk.root().list().unwrap().into_iter().filter(|name| name.starts_with("small")).count();
    assert_eq!(segments, 3, "an open one and two spare ones");
}

#[test]
fn a_disk_that_is_nearly_full_compacts_segments_that_are_less_than_half_dead() {
    const SHARDS: u64 = 3000;
    // Bytes that upkeep gives back to a file system which has so many left.
    let gained = |left_bytes: u64| {
        let (disk, mut store) = fresh();
        let puts: Vec<_> = (1..=SHARDS).map(|chunk| Request::Put(put(chunk, 1, SMALL))).collect();
        puts.chunks(10).for_each(|batch| assert!(store.commit(batch).iter().all(Result::is_ok)));
        commit_one(&mut store, delete(&(4..=SHARDS).step_by(4).collect::<Vec<_>>())).unwrap();
        let space = disk.root().space().unwrap();
        // Half of what is free on this disk is nobody's.
        disk.set_capacity(space.total_bytes - 2 * space.available_bytes + 2 * left_bytes);
        store.shared.doubt_space();
        settle(&mut store);
        for chunk in (1..=SHARDS).filter(|chunk| chunk % 4 != 0) {
            assert_eq!(read(&store.reader(), chunk, 1, SMALL).unwrap(), payload(chunk, 1, SMALL));
        }
        disk.root().space().unwrap().available_bytes.saturating_sub(left_bytes)
    };
    assert_eq!(gained(8 << 20) >> 20, 0);
    assert!(gained(1 << 20) > 1 << 20);
}

#[test]
fn no_spare_segment_is_made_from_the_space_that_is_kept_from_clients() {
    let (disk, mut store) = fresh();
    let mut plans_with = |capacity_bytes| {
        disk.set_capacity(disk.allocated_bytes() + capacity_bytes);
        store.shared.doubt_space();
        store.plan_spare().is_some()
    };
    // Half of what is free on this disk is nobody's.
    let segment_bytes = 2 * options().small_segment_bytes_min;
    assert!(!plans_with(segment_bytes), "it would fit, and leave nothing");
    assert!(plans_with(2 * segment_bytes));
}

#[test]
fn an_idle_disk_that_is_half_full_compacts_segments_that_are_two_fifths_dead() {
    const SHARDS: u64 = 500;
    // Bytes that upkeep gives back.
    let gained = |limit_bytes: u64, idle: bool| {
        let disk = SimulatedDisk::default();
        create(&*disk.root()).unwrap();
        let options = StoreOptions { limit_bytes: Some(limit_bytes), ..options() };
        let (mut store, _) = Store::open(disk.root(), DISK, options, alone()).unwrap();
        (1..=SHARDS).for_each(|chunk| put_one(&mut store, chunk, SMALL));
        commit_one(&mut store, delete(&(1..=SHARDS).filter(|chunk| chunk % 5 < 2).collect::<Vec<_>>())).unwrap();
        let before = disk.allocated_bytes();
        while store.maintain(idle) {}
        before.saturating_sub(disk.allocated_bytes())
    };
    assert!(gained(5 << 20, true) > 512 << 10);
    assert_eq!([gained(5 << 20, false), gained(50 << 20, true)], [0, 0]);
}
