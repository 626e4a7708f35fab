//! A run of timed stages, and the summary that closes it.

use crate::tally::Tally;
use anyhow::Result;
use std::process::ExitCode;
use std::sync::{Mutex, PoisonError};
use std::time::Instant;

/// Number of tests in the summary's list of the slowest.
const SLOWEST_SHOWN: usize = 15;

/// The stages that have ended. Several threads may run stages at once.
pub(crate) struct Stages {
    began: Instant,
    ended: Mutex<Vec<(String, Tally)>>,
}

impl Stages {
    pub(crate) fn new() -> Self {
        Self { began: Instant::now(), ended: Mutex::default() }
    }

    /// Runs a stage and returns whether it passed. An error counts as one failure.
    pub(crate) fn run(&self, name: &str, body: impl FnOnce() -> Result<Tally>) -> bool {
        println!("==> {name}");
        let started = Instant::now();
        let tally = body().unwrap_or_else(|error| Tally::check(name, false, &format!("{error:#}")));
        let row = format!("{:>7.1} s  {name:<16} {tally}", started.elapsed().as_secs_f64());
        println!("<== {row}");
        let passed = tally.failures.is_empty();
        self.ended.lock().unwrap_or_else(PoisonError::into_inner).push((row, tally));
        passed
    }

    /// Runs a stage that has no tests to count, and returns whether it succeeded.
    pub(crate) fn prepare(&self, name: &str, body: impl FnOnce() -> Result<()>) -> bool {
        self.run(name, || body().map(|()| Tally::default()))
    }

    /// Prints the times, the failures and the closing line.
    pub(crate) fn close(self) -> ExitCode {
        let (mut rows, mut total) = (Vec::new(), Tally::default());
        for (row, tally) in self.ended.into_inner().unwrap_or_else(PoisonError::into_inner) {
            rows.push(row);
            total += tally;
        }
        print_slowest("Slowest tests", &mut total.test_seconds, SLOWEST_SHOWN);
        print_slowest("Suites", &mut total.suite_seconds, usize::MAX);
        println!("\nStages:\n{}\n{:>7.1} s  total", rows.join("\n"), self.began.elapsed().as_secs_f64());
        println!("{:>7} s  of CPU time, without processes that detached", children_cpu_seconds());
        for failure in &total.failures {
            println!("\nFAILED: {}", failure.name);
            failure.excerpt.iter().for_each(|line| println!("    {line}"));
        }
        println!("\n{total}");
        if total.failures.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
    }
}

fn children_cpu_seconds() -> i64 {
    // SAFETY: `rusage` is plain data, and the call writes only to it.
    let usage = unsafe {
        let mut usage: libc::rusage = std::mem::zeroed();
        libc::getrusage(libc::RUSAGE_CHILDREN, &raw mut usage);
        usage
    };
    usage.ru_utime.tv_sec + usage.ru_stime.tv_sec
}

fn print_slowest(title: &str, times: &mut [(String, f64)], count: usize) {
    if !times.is_empty() {
        println!("\n{title}:");
    }
    times.sort_by(|a, b| b.1.total_cmp(&a.1));
    times.iter().take(count).for_each(|(name, seconds)| println!("{seconds:>7.1} s  {name}"));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stage_that_cannot_run_fails_the_whole_run() {
        let stages = Stages::new();
        assert!(stages.run("good", || Ok(Tally::check("a", true, ""))));
        assert!(!stages.prepare("bad", || anyhow::bail!("no compiler")));
        assert_eq!(stages.close(), ExitCode::FAILURE);
    }
}
