//! State of a disk, as volume manager and clients are told of it.

use std::sync::atomic::Ordering;

use holdfast_proto::control::Traffic;

use super::Reader;
use super::space::Budget;
use super::types::SessionKey;

/// A disk's report to volume manager and clients.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskStatus {
    /// Out of service.
    pub failed: bool,
    /// Out of service, and a later start may find it as it was: nothing is known to have gone wrong with what is on it.
    pub away: bool,
    /// Size of the disk: of the file system, or the configured limit if that is less.
    pub total_bytes: u64,
    /// Bytes that clients may still write; a share, if other disks of the process use the file system.
    pub available_bytes: u64,
    /// Bytes that clients could write if the file system were its own and nobody had reserved any.
    pub unreserved_bytes: u64,
    /// Bytes of its records of shards, with those that wait to be punched.
    pub used_bytes: u64,
    /// Shards that can be read.
    pub shards_count: u64,
    /// Bytes that no scan could explain (R6).
    pub damaged_bytes: u64,
    /// Reads that found damage since the start.
    pub corrupt_reads: u64,
    /// Shards that are known to be damaged and wait to be replaced.
    pub damaged_shards: u64,
    /// Shards that were found damaged since the start.
    pub damage_count: u32,
    /// Passes of the scrub that have ended.
    pub scrub_passes: u64,
    /// Bytes that were verified in the present one.
    pub scrubbed_bytes: u64,
    /// The last round that people asked for and of which everything was verified.
    pub scrub_round: u64,
    /// st_dev of its host; 0 for a disk with a limit of its own.
    pub file_system: u64,
    /// Median time of a write or read of late, in microseconds; 0: there were too few, or nobody measured.
    pub latency_us: u32,
    /// Totals of its reads and writes, if they are measured.
    pub traffic: Option<Traffic>,
}

impl DiskStatus {
    /// Status of a disk that failed for good.
    #[must_use]
    pub fn lost() -> Self {
        Self { failed: true, ..Self::default() }
    }

    /// Status of a disk of which nothing can be seen now.
    #[must_use]
    pub fn away() -> Self {
        Self { away: true, ..Self::lost() }
    }
}

impl Reader {
    /// Bytes that clients may still write: the disk's share, from the last look at the file system.
    #[must_use]
    pub(crate) fn available_bytes(&self) -> u64 {
        let used_bytes = self.shared.state.read().index.used_bytes();
        let space = self.shared.space.lock().space;
        let mut budget = Budget::new(&space, used_bytes, self.shared.limit_bytes);
        self.shared.book.fill(&mut budget, SessionKey::NOBODY, self.shared.now());
        budget.share()
    }

    #[must_use]
    pub(crate) fn status(&self) -> DiskStatus {
        let now = self.shared.now();
        let budget = self.shared.budget(now).ok().map(|mut budget| {
            self.shared.book.fill(&mut budget, SessionKey::NOBODY, now);
            budget
        });
        let failed = self.shared.is_failed();
        let away = failed && !self.shared.is_failed_for_good();
        let state = self.shared.state.read();
        // First: whoever sees that a pass has ended sees what it found.
        let scrubbed = *self.shared.scrubbed.lock();
        let (damaged_shards, damage_count) = self.shared.damage.count(&state.index);
        DiskStatus {
            failed,
            away,
            total_bytes: budget.map_or(0, |b| b.total_bytes()),
            available_bytes: if failed { 0 } else { budget.map_or(0, |b| b.share()) },
            unreserved_bytes: if failed { 0 } else { budget.map_or(0, |b| b.unreserved()) },
            used_bytes: state.index.used_bytes(),
            shards_count: state.index.shards_count(),
            damaged_bytes: state.index.damaged_bytes(),
            corrupt_reads: self.shared.corrupt_reads.load(Ordering::Relaxed),
            damaged_shards,
            damage_count,
            scrub_passes: scrubbed.passes,
            scrubbed_bytes: scrubbed.bytes,
            scrub_round: scrubbed.round,
            file_system: self.shared.shared_file_system(),
            latency_us: 0,
            traffic: None,
        }
    }
}
