//! The table against one that knows each byte by itself, and its waits.

use super::*;
use holdfast_common::Random;

const FILE: InodeId = InodeId(5);

fn exclusive(holder: u64, first: u64, last: u64) -> Lock {
    Lock {
        inode: FILE,
        holder: Holder::Fcntl(holder),
        handle: FileHandle(holder),
        is_exclusive: true,
        first,
        last,
        pid: 0,
    }
}

fn wait(table: &mut LockTable, lock: Lock) -> WaitId {
    table.lock(lock, true).unwrap().expect("somebody is in the way")
}

#[test]
fn random_requests_leave_each_byte_as_a_plain_model_does() {
    let (mut random, mut table, mut model) = (Random::new(1), LockTable::default(), BTreeMap::new());
    for step in 0..20_000 {
        let first = random.below(20);
        let lock =
            Lock { is_exclusive: random.chance(50), ..exclusive(random.below(3), first, first + random.below(6)) };
        let bytes = lock.first..=lock.last;
        if random.chance(40) {
            table.unlock(lock).unwrap();
            model.retain(|(holder, at), _| *holder != lock.holder || !bytes.contains(at));
        } else if model
            .iter()
            .any(|((holder, at), alone)| *holder != lock.holder && bytes.contains(at) && (*alone || lock.is_exclusive))
        {
            assert_eq!(table.lock(lock, false), Err(Denial::Taken), "step {step}");
        } else {
            assert_eq!(table.lock(lock, false), Ok(None), "step {step}");
            model.extend(bytes.map(|at| ((lock.holder, at), lock.is_exclusive)));
        }
        let held = table.on(FILE);
        let mut locked: Vec<_> = held
            .iter()
            .flat_map(|lock| (lock.first..=lock.last).map(|at| ((lock.holder, at), lock.is_exclusive)))
            .collect();
        locked.sort_unstable();
        assert_eq!(locked, Vec::from_iter(model.clone()), "step {step}");
        assert!(!held.iter().any(|one| held.iter().any(|other| one.joins(other))), "step {step}");
    }
}

#[test]
fn waiters_are_served_in_turn_and_a_cancelled_one_gets_nothing() {
    let mut table = LockTable::default();
    table.lock(exclusive(1, 0, u64::MAX), false).unwrap();
    let [gone, first, second] = [2, 3, 4].map(|holder| wait(&mut table, exclusive(holder, 0, 9)));
    assert!(table.cancel(gone));
    for granted in [vec![first], vec![second], vec![]] {
        table.end(FILE, |_| true);
        assert_eq!(table.take_granted(), granted);
    }
    assert!(!table.cancel(first) && table.held.is_empty());
}

#[test]
fn a_lock_that_becomes_shared_lets_all_readers_in() {
    let (mut table, shared) = (LockTable::default(), |holder| Lock { is_exclusive: false, ..exclusive(holder, 0, 9) });
    table.lock(exclusive(1, 0, 9), false).unwrap();
    let readers = [2, 3].map(|holder| wait(&mut table, shared(holder)));
    table.lock(shared(1), false).unwrap();
    assert_eq!(table.take_granted(), readers);
}

#[test]
fn a_circle_of_waits_over_several_files_is_a_deadlock() {
    let (mut table, on) =
        (LockTable::default(), |holder, file| Lock { inode: InodeId(file), ..exclusive(holder, 0, 0) });
    (1..=3).for_each(|holder| assert_eq!(table.lock(on(holder, holder), false), Ok(None)));
    let [first, _] = [1, 2].map(|holder| wait(&mut table, on(holder, holder + 1)));
    assert_eq!(table.lock(on(3, 1), true), Err(Denial::Deadlock));
    table.cancel(first);
    wait(&mut table, on(3, 1));
}

#[test]
fn flock_does_not_see_fcntl_and_two_that_share_a_file_get_it_alone_in_turn() {
    let mut table = LockTable::default();
    let flock = |holder, is_exclusive| Lock { holder: Holder::Flock(holder), is_exclusive, ..exclusive(holder, 0, 9) };
    for lock in [exclusive(1, 0, 9), flock(1, false), flock(2, false)] {
        assert_eq!(table.lock(lock, false), Ok(None));
    }
    wait(&mut table, flock(1, true));
    assert_eq!(table.lock(flock(2, true), true), Ok(None));
}

#[test]
fn a_file_with_too_many_locks_can_only_lose_some() {
    let mut table = LockTable::default();
    table.held.insert(FILE, (0..FILE_LOCKS_MAX as u64).map(|at| exclusive(1, 4 * at, 4 * at + 2)).collect());
    assert_eq!(table.lock(exclusive(2, 3, 3), false), Err(Denial::TooMany));
    assert_eq!([table.unlock(exclusive(1, 1, 1)), table.unlock(exclusive(1, 0, 2))], [Err(Denial::TooMany), Ok(())]);
}

#[test]
fn open_files_of_one_process_may_wait_for_each_other() {
    let (mut table, on) = (LockTable::default(), |holder, at| Lock { pid: 9, ..exclusive(holder, at, at) });
    let waits = [on(1, 1), on(2, 2), on(1, 2), on(2, 1)].map(|lock| table.lock(lock, true).unwrap().is_some());
    assert_eq!(waits, [false, false, true, true]);
}
