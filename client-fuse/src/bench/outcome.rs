//! The result of one test. Pure.

use std::time::Duration;

use holdfast_metrics::timeline::Timeline;

use super::attribution::{Layer, Shares};
use super::plan::Test;

/// Other programs disturb a test if the caller changes more often than once in this many requests.
const REQUESTS_PER_SWITCH: u64 = 100;
/// Share of unexplained waiting that is worth a warning. A healthy mount abandons a late read now and then.
const UNKNOWN_SHARE_MIN: f64 = 0.05;

/// A reason to doubt a test's result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "`words` explains them")]
pub enum Warning {
    BusyCpus,
    OtherLoad,
    UnansweredCalls,
    MountRestarted,
}

impl Warning {
    /// In the order of a report.
    pub const ALL: [Self; 4] = [Self::BusyCpus, Self::OtherLoad, Self::UnansweredCalls, Self::MountRestarted];

    /// Its name in JSON, and its text.
    pub fn words(self) -> (&'static str, &'static str) {
        match self {
            Self::BusyCpus => ("busy_cpus", "This host's CPUs were over 90% busy; all shares include waiting for one."),
            Self::OtherLoad => ("other_load", "Other programs used the mount, and the shares include their requests."),
            Self::UnansweredCalls => {
                ("unanswered_calls", "Calls failed, or servers are too old to time them; see 'holdfast status'.")
            }
            Self::MountRestarted => ("mount_restarted", "The mount's process was replaced, which reset its counters."),
        }
    }
}

/// The measurements of one test.
#[allow(missing_docs, reason = "the names give the units")]
pub struct Outcome {
    pub test: Test,
    pub operations_count: u64,
    pub elapsed: Duration,
    pub median_ms: f64,
    pub p99_ms: f64,
    pub shares: Option<Shares>,
    pub warnings: Vec<Warning>,
}

impl Outcome {
    /// There is at least one latency. `flushing` is the time of the final sync.
    pub fn new(
        test: Test,
        mut latencies: Vec<Duration>,
        flushing: Duration,
        elapsed: Duration,
        timeline: Result<Timeline, Warning>,
    ) -> Self {
        latencies.sort();
        let [median_ms, p99_ms] =
            [50, 99].map(|percent| latencies[(latencies.len() * percent).div_ceil(100) - 1].as_secs_f64() * 1000.0);
        let in_calls = latencies.iter().sum::<Duration>() + flushing;
        let shares = timeline.ok().and_then(|timeline| Shares::new(in_calls, &timeline));
        let warnings = timeline.map_or_else(|warning| vec![warning], |timeline| warnings_of(&timeline, shares));
        Self { test, operations_count: latencies.len() as u64, elapsed, median_ms, p99_ms, shares, warnings }
    }
}

fn warnings_of(timeline: &Timeline, shares: Option<Shares>) -> Vec<Warning> {
    let is_shared = timeline.switches_count > timeline.requests_count / REQUESTS_PER_SWITCH;
    // A dead metanode refuses calls at once, and the pauses between retries look like the client's own time.
    let lacks_answers = timeline.metanodes.unreported_count > 0
        || (timeline.datanodes.unreported_count > 0
            && shares.is_some_and(|it| it.of(Layer::Unknown) >= UNKNOWN_SHARE_MIN));
    is_shared
        .then_some(Warning::OtherLoad)
        .into_iter()
        .chain(lacks_answers.then_some(Warning::UnansweredCalls))
        .collect()
}
