//! The work that an operation has done.

use crate::archive::Record;
use holdfast_mirror::Job;
use parking_lot::Mutex;
use std::sync::Arc;
use tokio::runtime::Handle;

/// The contents of the archives so far.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Totals {
    /// Files, directories and links that are new, changed or moved.
    pub files_count: u64,
    /// File data, without holes.
    pub data_bytes: u64,
}

/// Totals that can be read while the operation runs, and its rate limit.
#[derive(Clone, Default)]
pub struct Progress {
    totals: Arc<Mutex<Totals>>,
    limit: Option<Arc<Job>>,
}

impl Progress {
    /// File data passes at the rate of this job.
    pub fn limited_by(job: Job) -> Self {
        Self { totals: Arc::default(), limit: Some(Arc::new(job)) }
    }

    /// For work that continues that of an earlier attempt.
    pub(crate) fn from_totals(totals: Totals) -> Self {
        Self { totals: Arc::new(totals.into()), limit: None }
    }

    /// Blocks the thread, which must be one of `spawn_blocking`.
    pub(crate) fn pace(&self, bytes: usize) {
        if let Some(job) = &self.limit {
            Handle::current().block_on(job.admit(bytes.try_into().unwrap_or(u32::MAX)));
        }
    }

    /// The work done so far.
    pub fn totals(&self) -> Totals {
        *self.totals.lock()
    }

    pub(crate) fn count_record(&self, record: &Record) {
        self.totals.lock().files_count += match record {
            Record::Node(node) => u64::from(!node.is_partial),
            Record::Link(_) => 1,
            Record::Start(_) | Record::Detach(_) | Record::End(_) => 0,
        };
    }

    pub(crate) fn count_data(&self, bytes: u64) {
        self.totals.lock().data_bytes += bytes;
    }
}
