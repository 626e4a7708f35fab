//! The outcome and the progress of a check, which another task may read, and by which it may end the check.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64};

pub(crate) const STEPS_COUNT: usize = 14;

/// Shared between [`crate::Table::check_with`] and its observer.
#[derive(Debug, Default)]
pub struct CheckProgress {
    step: AtomicU32,
    records_count: AtomicU64,
    is_cancelled: AtomicBool,
}

impl CheckProgress {
    /// For a check that skips the steps which an interrupted one has passed.
    #[must_use]
    pub fn from_step(step: u32) -> Self {
        Self { step: step.into(), ..Self::default() }
    }

    /// The number of steps passed, and of all steps.
    pub fn steps(&self) -> (u32, u32) {
        (self.step.load(Relaxed), u32::try_from(STEPS_COUNT).unwrap_or(u32::MAX))
    }

    /// Records that the main scans have read. Most are read in several steps.
    pub fn records_count(&self) -> u64 {
        self.records_count.load(Relaxed)
    }

    /// Makes the check fail soon.
    pub fn cancel(&self) {
        self.is_cancelled.store(true, Relaxed);
    }

    /// Whether [`Self::cancel`] was called.
    pub fn is_cancelled(&self) -> bool {
        self.is_cancelled.load(Relaxed)
    }

    pub(crate) fn pass_step(&self) {
        self.step.fetch_add(1, Relaxed);
    }

    /// Counts a scan, and cuts it short if the check is cancelled.
    pub(crate) fn scan<I: Iterator>(&self, records: I) -> impl Iterator<Item = I::Item> {
        records.take_while(move |_| {
            // There is one writer.
            self.records_count.store(self.records_count() + 1, Relaxed);
            !self.is_cancelled()
        })
    }
}

/// An invariant that does not hold.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct CheckError(pub(crate) String);

pub(crate) type Check = Result<(), CheckError>;

pub(crate) fn ensure(holds: bool, what: impl FnOnce() -> String) -> Check {
    if holds { Ok(()) } else { Err(CheckError(what())) }
}
