//! Executes one run: limits its rate, shows its progress, and records that in the volume.

use std::cell::RefCell;
use std::path::Path;
use std::time::Duration;

use anyhow::{Result, anyhow};
use holdfast_client::FileSystem;
use holdfast_dedupe::{Error, Settings};
use holdfast_proto::dedupe::change::Step;
use holdfast_proto::dedupe::{Phase, Progress};
use holdfast_volume::explain;
use tokio::time::{sleep, timeout};

use super::hashes;
use crate::job;

const REPORT_INTERVAL: Duration = Duration::from_secs(2);
/// The volume may be the cause of the failure that is to be recorded.
const FAILURE_TIMEOUT: Duration = Duration::from_secs(5);
/// Unlike /tmp, it is rarely kept in memory.
const SCRATCH_DEFAULT: &str = "/var/tmp";

/// The settings of one run.
#[allow(missing_docs, reason = "the names explain them")]
pub struct Runner<'a> {
    /// Its session has begun the run, unless that is a dry run.
    pub fs: &'a FileSystem,
    pub is_dry_run: bool,
    pub bytes_per_s: u64,
    /// Keeps the hashes by default, instead of the user's cache.
    pub home: Option<&'a Path>,
}

impl Runner<'_> {
    /// It blocks its thread at times, so it must not run on a worker of the runtime.
    pub async fn run(&self, show: impl FnMut(&Progress)) -> Result<Progress> {
        let latest = RefCell::default();
        if self.is_dry_run {
            return Box::pin(self.work(&latest, show)).await;
        }
        let outcome = tokio::select! {
            outcome = Box::pin(self.work(&latest, show)) => outcome,
            error = self.keep_reporting(&latest) => Err(error),
        };
        match &outcome {
            Ok(totals) => self.report(totals.clone()).await?,
            Err(cause) => {
                let error = shortened(format!("{cause:#}"));
                let failure = Progress { phase: Phase::Failed.into(), error, ..latest.take() };
                drop(timeout(FAILURE_TIMEOUT, self.report(failure)).await);
            }
        }
        outcome
    }

    async fn work(&self, latest: &RefCell<Progress>, mut show: impl FnMut(&Progress)) -> Result<Progress> {
        let scratch = hashes::variable("TMPDIR").unwrap_or_else(|| SCRATCH_DEFAULT.into());
        let mut settings =
            Settings { is_dry_run: self.is_dry_run, ..Settings::new(scratch, holdfast_common::random_bytes()?) };
        let directory = hashes::directory_of(self.fs, self.home);
        let lock = hashes::attach(&mut settings, self.fs, &directory);
        let complete = |mut progress: Progress| {
            let cause = lock.as_ref().map_or_else(ToString::to_string, |_| progress.hashes_error.clone());
            if !cause.is_empty() {
                progress.hashes_error = shortened(format!("{}: {cause}", directory.display()));
            }
            progress
        };
        let limit = &job::limited(self.bytes_per_s);
        let observe = |now: &Progress, read_bytes: u32| {
            show(now);
            latest.replace(complete(now.clone()));
            async move {
                if read_bytes > 0 {
                    limit.admit(read_bytes).await;
                }
                // Sorting waits for nothing, and would delay signals and reports.
                tokio::task::yield_now().await;
                Ok(())
            }
        };
        holdfast_dedupe::run(self.fs, &settings, observe).await.map(complete).map_err(|error| match error {
            Error::Volume(error) => explain(error.into()),
            Error::Scratch(_) => anyhow!("{}: {error}; set TMPDIR to another directory", settings.scratch.display()),
        })
    }

    /// Returns when the volume refuses a report.
    async fn keep_reporting(&self, latest: &RefCell<Progress>) -> anyhow::Error {
        loop {
            sleep(REPORT_INTERVAL).await;
            let progress = latest.borrow().clone();
            if let Err(error) = self.report(progress).await {
                return error;
            }
        }
    }

    async fn report(&self, progress: Progress) -> Result<()> {
        self.fs.manage(Step::Report(progress).into()).await.map(drop).map_err(|error| explain(error.into()))
    }
}

fn shortened(mut error: String) -> String {
    error.truncate(error.floor_char_boundary(Progress::ERROR_BYTES_MAX));
    error
}
