//! Runs one test at a time within its time limit, and reads the counters before and after it.

use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use holdfast_metrics::timeline::Timeline;

use super::cpu::Ticks;
use super::plan::Test;
use super::report::{Outcome, Warning, show_rate};
use crate::place::Interrupted;
use crate::progress::{Progress, bar};

/// Operations that run however long they take: each read test needs a block of its own.
const OPERATIONS_MIN: u64 = 2;
/// Bounds the memory for latencies.
const OPERATIONS_MAX: u64 = 1 << 20;

pub(super) struct Meter<'a> {
    directory: &'a Path,
    test_limit: Duration,
    is_stopped: &'a AtomicBool,
    progress: Progress,
    pub(super) outcomes: Vec<Outcome>,
}

/// The duration of system calls. Producing and verifying data stays outside.
pub(super) fn timed<T>(calls: impl FnOnce() -> io::Result<T>) -> Result<Duration> {
    let begun = Instant::now();
    calls()?;
    Ok(begun.elapsed())
}

impl<'a> Meter<'a> {
    pub(super) fn new(directory: &'a Path, limit: Duration, is_stopped: &'a AtomicBool, json: bool) -> Self {
        let progress = Progress::begin(json);
        Self { directory, test_limit: limit / Test::COUNT, is_stopped, progress, outcomes: Vec::new() }
    }

    /// Runs `operation` up to `count` times and then `flush`. Returns the number of operations.
    pub(super) fn run(
        &mut self,
        test: Test,
        count: u64,
        operation: impl FnMut(u64) -> Result<Duration>,
        flush: impl FnOnce() -> io::Result<()>,
    ) -> Result<u64> {
        let (ticks, before, begun) = (Ticks::now(), self.timeline()?, Instant::now());
        let latencies = self.repeat(test, count.min(OPERATIONS_MAX), operation).context(test.name())?;
        let flushing = timed(flush).context(test.name())?;
        let elapsed = begun.elapsed();
        let timeline = match (before, self.timeline()?) {
            (Some(before), Some(after)) => after.since(&before).ok_or(Warning::MountRestarted),
            _ => Err(Warning::OldMount),
        };
        let done_count = latencies.len() as u64;
        let mut outcome = Outcome::new(test, latencies, flushing, elapsed, timeline);
        outcome.warnings.extend(Ticks::now().is_busy_since(ticks).then_some(Warning::BusyCpus));
        self.outcomes.push(outcome);
        Ok(done_count)
    }

    fn repeat(
        &mut self,
        test: Test,
        count: u64,
        mut operation: impl FnMut(u64) -> Result<Duration>,
    ) -> Result<Vec<Duration>> {
        let (begun, mut latencies) = (Instant::now(), Vec::new());
        for index in 0..count {
            ensure!(!self.is_stopped.load(Ordering::Relaxed), Interrupted);
            let elapsed = begun.elapsed();
            if index >= OPERATIONS_MIN && elapsed >= self.test_limit {
                break;
            }
            self.progress.show(|_| {
                let bar = bar(test as u64, Test::COUNT.into());
                format!("{bar} {}: {}", test.name(), show_rate(test, index, elapsed))
            });
            latencies.push(operation(index)?);
        }
        Ok(latencies)
    }

    fn timeline(&self) -> Result<Option<Timeline>> {
        match holdfast_client_fuse::timeline(self.directory) {
            Err(error) if error.kind() == ErrorKind::Unsupported => Ok(None),
            read => read.map(Some).context("cannot read the mount's counters"),
        }
    }
}
