//! The progress and the rate limit of one operation.

use parking_lot::Mutex;
use std::time::{Duration, Instant};

/// The work done so far.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Totals {
    /// Files and directories that were created or updated.
    pub files_count: u64,
    /// File data that was read and written.
    pub sent_bytes: u64,
    /// The length of the ranges that were shared instead, including their holes.
    pub shared_bytes: u64,
}

/// One operation. Its totals can be read while it runs.
pub struct Job {
    pub(crate) totals: Mutex<Totals>,
    bytes_per_s: u64,
    /// When all data that was admitted is paid for.
    paid_at: Mutex<Instant>,
}

impl Job {
    /// A rate of 0 is unlimited.
    pub fn new(bytes_per_s: u64) -> Self {
        Self { totals: Mutex::default(), bytes_per_s, paid_at: Mutex::new(Instant::now()) }
    }

    /// The work done so far.
    pub fn totals(&self) -> Totals {
        *self.totals.lock()
    }

    /// Waits until this much data may be sent. Idle time earns no credit.
    pub async fn admit(&self, bytes: u32) {
        if let Some(start) = self.reserve(bytes, Instant::now()) {
            tokio::time::sleep_until(start.into()).await;
        }
    }

    /// The time at which the data may be sent. `None` without a limit.
    fn reserve(&self, bytes: u32, now: Instant) -> Option<Instant> {
        let cost_ns = (u64::from(bytes) * 1_000_000_000).checked_div(self.bytes_per_s)?;
        let mut paid_at = self.paid_at.lock();
        let start = now.max(*paid_at);
        *paid_at = start + Duration::from_nanos(cost_ns);
        Some(start)
    }
}

/// A number that no process has drawn before, with high probability.
pub(crate) fn random() -> u64 {
    u64::from_le_bytes(holdfast_common::random_bytes().expect("opening a session has needed random numbers too"))
}

/// The same in hexadecimal.
pub(crate) fn token() -> String {
    format!("{:016x}", random())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn data_is_admitted_at_the_rate_even_after_a_pause() {
        for (rate, expected) in [(100, [60, 62, 65]), (0, [60; 3])] {
            let (job, begun) = (Job::new(rate), Instant::now());
            let mut now = begun + Duration::from_secs(60);
            let admitted = [200, 300, 1].map(|bytes| {
                now = job.reserve(bytes, now).unwrap_or(now);
                (now - begun).as_secs()
            });
            assert_eq!(admitted, expected);
        }
    }
}
