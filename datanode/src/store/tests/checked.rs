//! The check of a failed disk.

use super::*;
use crate::store::check::{Sample, check};
use crate::store::recover::OpenError;
use crate::store::segment::{SegmentKind, file_name};

/// A disk with four shards that failed in the sync of a fifth, and its node's directory.
struct Failed {
    disk: SimulatedDisk,
    node: SimulatedDisk,
}

impl Failed {
    fn new() -> Self {
        let failed = Self { disk: SimulatedDisk::default(), node: SimulatedDisk::new(1) };
        create(&*failed.disk.root()).unwrap();
        let mut store = failed.open().unwrap();
        (1..=4).for_each(|chunk| put_one(&mut store, chunk, BULK));
        failed.disk.fail_next(Fault::Sync(libc::EIO));
        assert_eq!(commit_one(&mut store, Request::Put(put(5, 1, BULK))), Err(ShardError::DiskFailed));
        failed
    }

    fn surroundings(&self) -> Surroundings {
        Surroundings { witness: Some(self.node.root()), ..alone() }
    }

    fn open(&self) -> Result<Store, OpenError> {
        Store::open(self.disk.root(), DISK, options(), self.surroundings()).map(|(store, _)| store)
    }

    fn check(&self) -> Result<Sample, OpenError> {
        check(&self.disk.root(), DISK, options(), &self.surroundings())
    }

    /// Flips a bit in the payload of each of the first shards.
    fn damage(&self, shards_count: u64) {
        let record_bytes = BULK as u64 + 4096;
        (0..shards_count).for_each(|it| self.disk.flip(&file_name(SegmentKind::Bulk, 1), 20_000 + it * record_bytes));
    }
}

#[test]
fn all_that_a_checked_disk_serves_is_durable_even_if_its_sync_had_failed() {
    let failed = Failed::new();
    assert_eq!(failed.check().unwrap(), Sample { shards_count: 5, damaged_count: 0 });
    failed.disk.lose_unsynced();
    failed.node.lose_unsynced();
    let store = failed.open().unwrap();
    (1..=5).for_each(|chunk| assert_eq!(read(&store.reader(), chunk, 1, BULK).unwrap(), payload(chunk, 1, BULK)));
}

#[test]
fn a_disk_that_still_fails_or_is_full_stays_failed() {
    for fault in [Fault::Write(libc::EIO), Fault::Sync(libc::EIO), Fault::Read(libc::EIO), Fault::Write(libc::ENOSPC)] {
        let failed = Failed::new();
        failed.disk.fail_all(fault);
        assert!(matches!(failed.check(), Err(OpenError::Check(_))), "{fault:?}");
        failed.disk.fail_no_more();
        assert!(matches!(failed.open(), Err(OpenError::FailedBefore(_))), "{fault:?}");
        failed.check().unwrap();
    }
}

#[test]
fn a_few_damaged_shards_are_reported_and_many_fail_the_check() {
    let failed = Failed::new();
    failed.damage(1);
    assert_eq!(failed.check().unwrap().damaged_count, 1);
    assert_eq!(failed.open().unwrap().reader().status().damaged_shards, 1);
    let failed = Failed::new();
    failed.damage(4);
    assert!(failed.check().unwrap_err().to_string().contains("4 of 5 sampled shards are damaged"));
}

#[test]
fn a_check_can_be_repeated_after_a_crash_at_any_point() {
    for operations in 0.. {
        let failed = Failed::new();
        failed.disk.die_after(operations);
        let has_passed = failed.check().is_ok();
        failed.disk.lose_power(&mut Random::new(operations));
        assert_eq!(failed.open().is_ok(), has_passed);
        failed.check().unwrap();
        let store = failed.open().unwrap();
        (1..=4).for_each(|chunk| assert_eq!(read(&store.reader(), chunk, 1, BULK).unwrap(), payload(chunk, 1, BULK)));
        if has_passed {
            break;
        }
    }
}
