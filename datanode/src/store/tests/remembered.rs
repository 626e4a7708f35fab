//! What a disk remembers of a volume beyond its shards: floors, assignments to slots, drops.

use super::*;

fn assign(assigned: u64) -> Request {
    Request::SetAssigned { volume: VOLUME, assigned }
}

#[test]
fn floors_and_drops_are_remembered() {
    let (disk, mut store) = fresh();
    put_one(&mut store, 5, SMALL);
    put_one(&mut store, 6, BULK);
    commit_one(&mut store, Request::SetFloor { volume: VOLUME, floor: ChunkId(10) }).unwrap();
    commit_one(&mut store, Request::SetFloor { volume: VOLUME, floor: ChunkId(4) }).unwrap();
    let mut store = open(&Survival::Nothing.of(&disk, &mut Random::new(1)));
    assert_eq!(commit_one(&mut store, Request::Put(put(9, 1, SMALL))), Err(ShardError::BelowFloor(ChunkId(10))));
    put_one(&mut store, 10, SMALL);
    assert_eq!(read(&store.reader(), 5, 1, SMALL).unwrap(), payload(5, 1, SMALL));

    let (disk, mut store) = fresh();
    put_one(&mut store, 5, SMALL);
    put_one(&mut store, 6, BULK);
    commit_one(&mut store, Request::DropVolume { volume: VOLUME }).unwrap();
    assert_eq!(read(&store.reader(), 5, 1, SMALL), Err(ShardError::Dropped));
    for survival in [Survival::Nothing, Survival::All] {
        let mut store = open(&survival.of(&disk, &mut Random::new(1)));
        assert_eq!(commit_one(&mut store, Request::Put(put(50, 1, SMALL))), Err(ShardError::Dropped));
        settle(&mut store);
        let status = store.reader().status();
        assert_eq!((status.shards_count, status.used_bytes), (0, 0));
    }
}

#[test]
fn a_table_that_was_given_up_deletes_nothing_once_the_next_has_set_its_floor() {
    let (_disk, mut store) = fresh();
    put_one(&mut store, 5, SMALL);
    let table = holdfast_common::Incarnation(VOLUME.incarnation.0 + 1);
    commit_one(&mut store, Request::SetFloor { volume: VOLUME, floor: ChunkId(table.first_id()) }).unwrap();
    assert_eq!(commit_one(&mut store, delete(&[5])), Err(ShardError::Outdated));
    assert!(read(&store.reader(), 5, 1, SMALL).is_ok());
    let of_next = Request::Delete { volume: VOLUME, table, chunks: vec![ChunkId(5)], shards: Vec::new(), looked_up: 0 };
    commit_one(&mut store, of_next).unwrap();
    assert!(read(&store.reader(), 5, 1, SMALL).is_err());
}

#[test]
fn a_rebuilt_shard_is_taken_below_the_floor_and_else_as_any() {
    let (_disk, mut store) = fresh();
    commit_one(&mut store, Request::SetFloor { volume: VOLUME, floor: ChunkId(10) }).unwrap();
    let rebuilt = |nonce| Request::Put(Put { purpose: Purpose::Rebuild, ..put(5, nonce, SMALL) });
    assert_eq!(commit_one(&mut store, Request::Put(put(5, 1, SMALL))), Err(ShardError::BelowFloor(ChunkId(10))));
    assert_eq!(commit_one(&mut store, rebuilt(1)), Ok(Done::default()));
    assert_eq!(commit_one(&mut store, rebuilt(1)), Ok(Done::default()), "R1: twice is fine");
    assert_eq!(commit_one(&mut store, rebuilt(2)), Err(ShardError::Conflict));
    assert_eq!(store.reader().attempt(&key(5)), Ok(Some(Nonce(1))));
    commit_one(&mut store, Request::DropVolume { volume: VOLUME }).unwrap();
    assert_eq!(commit_one(&mut store, rebuilt(1)), Err(ShardError::Dropped));
    assert_eq!(store.reader().attempt(&key(5)), Err(ShardError::Dropped));
}

#[test]
fn orphans_looked_up_before_the_assignment_stay_and_those_of_freed_chunks_go() {
    let (_disk, mut store) = fresh();
    (1..=4).for_each(|chunk| put_one(&mut store, chunk, SMALL));
    commit_one(&mut store, assign(7)).unwrap();
    commit_one(&mut store, assign(5)).unwrap();
    assert_eq!(commit_one(&mut store, delete_orphans(6, &[(1, 1), (9, 1)])), Err(ShardError::Outdated));
    assert_eq!(commit_one(&mut store, delete_orphans(6, &[])), Err(ShardError::Outdated), "whatever it names");
    let deleted = Ok(Done { deleted_count: 1, kept_count: 0 });
    assert_eq!(commit_one(&mut store, delete_orphans(7, &[(2, 1)])), deleted);
    assert_eq!(commit_one(&mut store, delete_named(&[(3, 1)])), deleted);
    assert_eq!(commit_one(&mut store, delete(&[4])), deleted);
    assert_eq!(read(&store.reader(), 1, 1, SMALL).unwrap(), payload(1, 1, SMALL));
}

#[test]
fn an_assignment_parts_the_deletions_before_it_from_those_behind() {
    let (_disk, mut store) = fresh();
    (1..=2).for_each(|chunk| put_one(&mut store, chunk, SMALL));
    let requests = [delete_orphans(6, &[(1, 1)]), assign(7), delete_orphans(6, &[(2, 1)])];
    let deleted = Done { deleted_count: 1, kept_count: 0 };
    assert_eq!(store.commit(&requests), [Ok(deleted), Ok(Done::default()), Err(ShardError::Outdated)]);
}

#[test]
fn a_floor_and_an_assignment_raise_each_other_no_further_and_end_with_the_volume() {
    let (disk, mut store) = fresh();
    let of_volume = |store: &Store| {
        let state = store.shared.state.read().volumes.get(&VOLUME);
        (state.floor.0, state.assigned, state.dropped)
    };
    commit_one(&mut store, assign(7)).unwrap();
    commit_one(&mut store, Request::SetFloor { volume: VOLUME, floor: ChunkId(10) }).unwrap();
    assert_eq!(of_volume(&store), (10, 7, false));
    commit_one(&mut store, assign(8)).unwrap();
    assert_eq!(of_volume(&open(&Survival::Nothing.of(&disk, &mut Random::new(1)))), (10, 8, false));
    commit_one(&mut store, Request::DropVolume { volume: VOLUME }).unwrap();
    commit_one(&mut store, assign(9)).unwrap();
    assert_eq!(of_volume(&store), (0, 0, true));
}

/// The disk dies at each of its operations in turn, and with it its machine or its process alone.
#[test]
fn an_assignment_that_was_answered_outlives_a_crash_at_any_operation() {
    let (mut answered, mut torn) = (0, 0);
    for operations in 0..12 {
        for survival in [Survival::Nothing, Survival::Some, Survival::All] {
            let (disk, mut store) = fresh();
            put_one(&mut store, 1, SMALL);
            disk.die_after(operations);
            let is_answered = commit_one(&mut store, assign(7)).is_ok();
            let mut store = open(&survival.of(&disk, &mut Random::new(operations)));
            let outcome = commit_one(&mut store, delete_orphans(6, &[(1, 1)]));
            assert!(
                outcome == Err(ShardError::Outdated) || !is_answered,
                "{survival:?} after {operations}: {outcome:?}"
            );
            answered += u32::from(is_answered);
            torn += u32::from(outcome.is_ok());
        }
    }
    assert!(answered > 0 && torn > 0, "{answered} answered, {torn} torn");
}

/// Interleaving: a process dies between the new name of the volumes file and its sync; the next one reads it, is asked for the same
/// assignment, says that it has it, and the power fails.
#[test]
fn an_assignment_that_a_start_found_and_that_was_confirmed_outlives_the_power() {
    let mut seen = 0;
    for operations in 0..12 {
        let (disk, mut store) = fresh();
        put_one(&mut store, 1, SMALL);
        disk.die_after(operations);
        let _ = commit_one(&mut store, assign(7));
        drop(store);
        disk.lose_process();
        let mut store = open(&disk);
        seen += u32::from(store.shared.state.read().volumes.get(&VOLUME).assigned == 7);
        commit_one(&mut store, assign(7)).unwrap();
        drop(store);
        disk.lose_unsynced();
        let outcome = commit_one(&mut open(&disk), delete_orphans(6, &[(1, 1)]));
        assert_eq!(outcome, Err(ShardError::Outdated), "after {operations} operations");
    }
    assert!(seen > 1, "some deaths came after the new name");
}
