//! Full disks, and lack of space in any call, as on a copy-on-write file system.

use holdfast_common::test_size::short_or_long;
use holdfast_storage::simulated::Faults;

use super::*;

/// Asserts that a crash leaves no damage, every shard of `held`, and none of `absent`.
#[track_caller]
fn assert_survives(disk: &SimulatedDisk, held: &[(u64, usize)], absent: &[(u64, usize)], seed: u64) {
    for survival in [Survival::All, Survival::Nothing, Survival::Some] {
        let crashed = survival.of(disk, &mut Random::new(seed));
        let (store, report) = Store::open(crashed.root(), DISK, options(), alone()).unwrap();
        assert_eq!(report.damaged_bytes, 0, "seed {seed}, {survival:?}");
        for &(chunk, bytes) in held {
            let is_whole = read(&store.reader(), chunk, 1, bytes) == Ok(payload(chunk, 1, bytes));
            assert!(is_whole, "seed {seed}, {survival:?}, chunk {chunk}");
        }
        for &(chunk, bytes) in absent {
            let found = read(&store.reader(), chunk, 1, bytes).map(drop);
            assert_eq!(found, Err(ShardError::NotFound), "seed {seed}, {survival:?}, chunk {chunk}");
        }
    }
}

#[test]
fn a_batch_whose_sync_or_punch_finds_no_room_is_refused_and_erased() {
    for (bytes, errno) in [(SMALL, libc::ENOSPC), (BULK, libc::ENOSPC), (SMALL, libc::EDQUOT), (BULK, libc::EDQUOT)] {
        for faults in [&[Fault::Sync(errno)][..], &[Fault::Write(errno), Fault::Punch(errno)]] {
            let (disk, mut store) = fresh();
            put_one(&mut store, 1, bytes);
            faults.iter().for_each(|fault| disk.fail_all(*fault));
            let refused = [Request::Put(put(2, 1, bytes)), Request::Put(put(3, 1, bytes))];
            for _ in 0..2 {
                assert_eq!(store.commit(&refused), [Err(ShardError::NoSpace); 2]);
                assert!(!store.maintain(true));
            }
            assert_eq!(store.checkpoint(), Err(ShardError::NoSpace));
            assert_eq!(read(&store.reader(), 1, 1, bytes).unwrap(), payload(1, 1, bytes), "reads go on");
            assert_survives(&disk, &[(1, bytes)], &[], 1);
            disk.fail_no_more();
            (4..=5).for_each(|chunk| put_one(&mut store, chunk, 4096));
            assert_survives(&disk, &[(1, bytes), (4, 4096), (5, 4096)], &[(2, bytes), (3, bytes)], 1);
            assert_eq!(store.commit(&refused), [Ok(Done::default()); 2]);
            assert_survives(&disk, &[(1, bytes), (2, bytes), (3, bytes)], &[], 1);
        }
    }
}

#[test]
fn r29_the_last_shard_of_a_reservation_may_exceed_it() {
    const LIMIT_BYTES: u64 = 100 << 20;
    let disk = SimulatedDisk::default();
    create(&*disk.root()).unwrap();
    let limited = StoreOptions { limit_bytes: Some(LIMIT_BYTES), ..options() };
    let (mut store, _) = Store::open(disk.root(), DISK, limited, alone()).unwrap();
    let [other, session] = [1, 2].map(|number| SessionKey { session: SessionId(number), ..SessionKey::NOBODY });
    let reader = store.reader();
    let reserve = |session, bytes| reader.reserve(session, bytes, Duration::from_secs(30)).unwrap().granted_bytes;
    let others_bytes = reserve(other, (96 << 20) - 4096);
    assert_eq!(reserve(session, LIMIT_BYTES), 4096);
    let mut write = |chunk, session| commit_one(&mut store, Request::Put(Put { session, ..put(chunk, 1, BULK) }));
    assert_eq!(write(1, SessionKey::NOBODY), Err(ShardError::NoSpace));
    assert_eq!([write(2, session), write(3, session)], [Ok(Done::default()), Err(ShardError::NoSpace)]);
    assert_eq!([reserve(session, LIMIT_BYTES), reserve(other, LIMIT_BYTES)], [0, others_bytes]);
}

#[test]
fn bulk_shards_share_no_write_where_only_whole_writes_are_freed() {
    let [plain, copy_on_write] = [false, true].map(|is_copy_on_write| {
        let (disk, mut store) = fresh();
        put_one(&mut store, 1, BULK);
        if is_copy_on_write {
            disk.make_copy_on_write();
        }
        let before = disk.operations();
        let puts = [2, 3, 4].map(|chunk| Request::Put(put(chunk, 1, BULK)));
        assert_eq!(store.commit(&puts), [Ok(Done::default()); 3]);
        disk.operations() - before
    });
    assert_eq!(copy_on_write, plain + 2);
}

#[test]
fn a_copy_on_write_disk_that_others_fill_again_and_again_never_fails_and_loses_nothing() {
    let (mut refused_count, mut stored_count) = (0, 0);
    for seed in 0..short_or_long(4, 12) {
        let (disk, mut random) = (SimulatedDisk::new(seed), Random::new(seed));
        create(&*disk.root()).unwrap();
        let mut store = open(&disk);
        disk.make_copy_on_write();
        let (mut held, mut deleted, mut chunks) = (Vec::new(), Vec::new(), 1..);
        for round in 1..=120 {
            disk.set_faults(Faults { no_space_ppm: 100_000, ..Faults::default() });
            disk.set_capacity(if round % 20 > 16 { 0 } else { 1 << 40 });
            let sizes: Vec<_> = (0..=random.below(6)).map(|_| if random.chance(10) { BULK } else { SMALL }).collect();
            let shards: Vec<(u64, usize)> = chunks.by_ref().zip(sizes).collect();
            let puts: Vec<_> = shards.iter().map(|&(chunk, bytes)| Request::Put(put(chunk, 1, bytes))).collect();
            for (shard, outcome) in shards.into_iter().zip(store.commit(&puts)) {
                assert!(matches!(outcome, Ok(_) | Err(ShardError::NoSpace)), "seed {seed}: {outcome:?}");
                held.extend(outcome.map(|_| shard));
                *if outcome.is_ok() { &mut stored_count } else { &mut refused_count } += 1;
            }
            while held.len() > 25 {
                // A refused delete may take effect after a crash.
                let shard = held.swap_remove(random.index(held.len()));
                deleted.extend(commit_one(&mut store, delete(&[shard.0])).map(|_| shard));
            }
            store.maintain(round % 3 == 0);
            assert!(!store.is_failed(), "seed {seed}");
            if round % 15 == 0 {
                disk.set_faults(Faults::default());
                disk.set_capacity(1 << 40);
                assert_survives(&disk, &held, &deleted, seed);
            }
        }
        settle(&mut store);
        put_one(&mut store, u64::from(u32::MAX), SMALL);
        assert_survives(&disk, &held, &deleted, seed);
    }
    assert!(
        refused_count.min(stored_count) > short_or_long(167, 500),
        "{refused_count} refused, {stored_count} stored"
    );
}
