//! Starts and observes the operations of `holdfast_mirror`.

use std::time::Duration;

use holdfast_mirror::Job;

const PROGRESS_PAUSE: Duration = Duration::from_millis(250);

/// A job without a rate limit.
pub fn unlimited() -> Job {
    limited(0)
}

/// A job with a rate limit, unless that is 0.
pub fn limited(bytes_per_s: u64) -> Job {
    Job::new(bytes_per_s)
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
