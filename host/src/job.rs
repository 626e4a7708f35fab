//! Runs the operations of `holdfast_mirror` in real time.

use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use holdfast_mirror::{Environment, Job};

const PROGRESS_PAUSE: Duration = Duration::from_millis(250);

struct Host(Instant);

impl Environment for Host {
    fn now(&self) -> Duration {
        self.0.elapsed()
    }

    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
        Box::pin(tokio::time::sleep(duration))
    }

    fn random(&self) -> u64 {
        u64::from_le_bytes(holdfast_common::random_bytes().expect("opening a session has needed random numbers too"))
    }
}

/// A job without a rate limit.
pub fn unlimited() -> Job {
    limited(0)
}

/// A job with a rate limit, unless that is 0.
pub fn limited(bytes_per_s: u64) -> Job {
    Job::new(Host(Instant::now()), bytes_per_s)
}

/// Awaits `work`, and calls `observe` several times a second meanwhile.
pub async fn observed<T>(mut work: impl Future<Output = T> + Unpin, mut observe: impl FnMut()) -> T {
    loop {
        match tokio::time::timeout(PROGRESS_PAUSE, &mut work).await {
            Ok(outcome) => return outcome,
            Err(_) => observe(),
        }
    }
}
