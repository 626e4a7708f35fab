//! Runs one test at a time within its time limit, and reads the counters before and after it.

use std::io;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use holdfast_metrics::timeline::Timeline;

use super::cpu::Ticks;
use super::outcome::{Outcome, Warning};
use super::plan::Test;

/// Operations that run however long they take: each read test needs a block of its own.
const OPERATIONS_MIN: u64 = 2;
/// Bounds the memory for latencies.
const OPERATIONS_MAX: u64 = 1 << 20;

type Observer<'a> = Box<dyn FnMut(Test, u64, Duration) -> Result<()> + 'a>;

pub(super) struct Meter<'a> {
    directory: &'a Path,
    test_limit: Duration,
    observe: Observer<'a>,
    pub(super) outcomes: Vec<Outcome>,
}

/// The duration of system calls. Producing and verifying data stays outside.
pub(super) fn timed<T>(calls: impl FnOnce() -> io::Result<T>) -> Result<Duration> {
    let begun = Instant::now();
    calls()?;
    Ok(begun.elapsed())
}

impl<'a> Meter<'a> {
    pub(super) fn new(directory: &'a Path, limit: Duration, observe: Observer<'a>) -> Self {
        Self { directory, test_limit: limit / Test::COUNT, observe, outcomes: Vec::new() }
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
        let timeline = self.timeline()?.since(&before).ok_or(Warning::MountRestarted);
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
            let elapsed = begun.elapsed();
            (self.observe)(test, index, elapsed)?;
            if index >= OPERATIONS_MIN && elapsed >= self.test_limit {
                break;
            }
            latencies.push(operation(index)?);
        }
        Ok(latencies)
    }

    fn timeline(&self) -> Result<Timeline> {
        crate::timeline(self.directory).context("cannot read the mount's counters")
    }
}
