//! The progress and the rate limit of one operation, and its access to time and randomness.

use futures::future::BoxFuture;
use parking_lot::Mutex;
use std::time::Duration;

/// The clock and the random source, which tests replace.
pub trait Environment: Send + Sync {
    /// Monotonic time.
    fn now(&self) -> Duration;
    /// Ends after this time.
    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()>;
    /// A number that no process has drawn before, with high probability.
    fn random(&self) -> u64;
}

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
    pub(crate) environment: Box<dyn Environment>,
    pub(crate) totals: Mutex<Totals>,
    bytes_per_s: u64,
    /// When all data that was admitted is paid for.
    paid_at: Mutex<Duration>,
}

impl Job {
    /// A rate of 0 is unlimited.
    pub fn new(environment: impl Environment + 'static, bytes_per_s: u64) -> Self {
        Self { environment: Box::new(environment), totals: Mutex::default(), bytes_per_s, paid_at: Mutex::default() }
    }

    /// The work done so far.
    pub fn totals(&self) -> Totals {
        *self.totals.lock()
    }

    pub(crate) fn token(&self) -> String {
        format!("{:016x}", self.environment.random())
    }

    /// Waits until this much data may be sent. Idle time earns no credit.
    pub async fn admit(&self, bytes: u32) {
        let Some(cost_ns) = (u64::from(bytes) * 1_000_000_000).checked_div(self.bytes_per_s) else { return };
        let wait = {
            let (mut paid_at, now) = (self.paid_at.lock(), self.environment.now());
            let start = now.max(*paid_at);
            *paid_at = start + Duration::from_nanos(cost_ns);
            start - now
        };
        self.environment.sleep(wait).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt as _;

    impl Environment for Mutex<Duration> {
        fn now(&self) -> Duration {
            *self.lock()
        }

        fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
            *self.lock() += duration;
            async {}.boxed()
        }

        fn random(&self) -> u64 {
            0
        }
    }

    #[test]
    fn data_is_admitted_at_the_rate_even_after_a_pause() {
        for (rate, expected) in [(100, [60, 62, 65]), (0, [60; 3])] {
            let job = Job::new(Mutex::new(Duration::from_secs(60)), rate);
            let admitted = [200, 300, 1].map(|bytes| {
                job.admit(bytes).now_or_never().unwrap();
                job.environment.now().as_secs()
            });
            assert_eq!(admitted, expected);
        }
    }
}
