//! Runs the operations of `holdfast_mirror` in real time, and shows their progress.

use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use holdfast_admin::text::counted;
use holdfast_mirror::{Environment, Job, Totals};

use crate::output::show_size;
use crate::progress::Progress;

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

pub(crate) fn unlimited() -> Job {
    limited(0)
}

pub(crate) fn limited(bytes_per_s: u64) -> Job {
    Job::new(Host(Instant::now()), bytes_per_s)
}

/// Shows the job's totals on a terminal while its work runs.
pub(crate) async fn watch<T>(job: &Job, json: bool, mut work: BoxFuture<'_, T>) -> T {
    let mut line = Progress::begin(json);
    loop {
        match tokio::time::timeout(PROGRESS_PAUSE, &mut work).await {
            Ok(outcome) => return outcome,
            Err(_) => line.show(|_| summary(job)),
        }
    }
}

pub(crate) fn summary(job: &Job) -> String {
    let Totals { files_count, sent_bytes, shared_bytes } = job.totals();
    format!("{}, {} copied, {} shared", counted(files_count, "file"), show_size(sent_bytes), show_size(shared_bytes))
}

/// Adds the totals to a JSON object.
pub(crate) fn with_totals(mut object: serde_json::Value, job: &Job) -> serde_json::Value {
    let Totals { files_count, sent_bytes, shared_bytes } = job.totals();
    for (key, value) in [("files", files_count), ("sent_bytes", sent_bytes), ("shared_bytes", shared_bytes)] {
        object[key] = value.into();
    }
    object
}
