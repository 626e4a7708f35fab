//! The results of the tests, as text and as JSON. Pure.

use std::time::Duration;

use holdfast_metrics::timeline::Timeline;
use serde_json::{Value, json};

use super::attribution::{Layer, Shares};
use super::plan::{BLOCK_BYTES, Test};
use crate::output::table;

/// Other programs disturb a test if the caller changes more often than once in this many requests.
const REQUESTS_PER_SWITCH: u64 = 100;
/// Share of unexplained waiting that is worth a warning. A healthy mount abandons a late read now and then.
const UNKNOWN_SHARE_MIN: f64 = 0.05;

/// A reason to doubt a test's result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Warning {
    BusyCpus,
    OtherLoad,
    UnansweredCalls,
    MountRestarted,
    OldMount,
}

impl Warning {
    const ALL: [Self; 5] =
        [Self::BusyCpus, Self::OtherLoad, Self::UnansweredCalls, Self::MountRestarted, Self::OldMount];

    /// Its name in JSON, and its text.
    fn words(self) -> (&'static str, &'static str) {
        match self {
            Self::BusyCpus => ("busy_cpus", "This host's CPUs were over 90% busy; all shares include waiting for one."),
            Self::OtherLoad => ("other_load", "Other programs used the mount, and the shares include their requests."),
            Self::UnansweredCalls => {
                ("unanswered_calls", "Calls failed, or servers are too old to time them; see 'holdfast status'.")
            }
            Self::MountRestarted => ("mount_restarted", "The mount's process was replaced, which reset its counters."),
            Self::OldMount => ("old_mount", "The mount runs a release that does not measure layers; mount it again."),
        }
    }
}

pub(super) struct Outcome {
    test: Test,
    operations_count: u64,
    elapsed: Duration,
    median_ms: f64,
    p99_ms: f64,
    shares: Option<Shares>,
    pub(super) warnings: Vec<Warning>,
}

impl Outcome {
    /// There is at least one latency. `flushing` is the time of the final sync.
    pub(super) fn new(
        test: Test,
        mut latencies: Vec<Duration>,
        flushing: Duration,
        elapsed: Duration,
        timeline: Result<Timeline, Warning>,
    ) -> Self {
        latencies.sort_unstable();
        let [median_ms, p99_ms] =
            [50, 99].map(|percent| latencies[(latencies.len() * percent).div_ceil(100) - 1].as_secs_f64() * 1000.0);
        let in_calls = latencies.iter().sum::<Duration>() + flushing;
        let shares = timeline.ok().and_then(|timeline| Shares::new(in_calls, &timeline));
        let warnings = timeline.map_or_else(|warning| vec![warning], |timeline| warnings_of(&timeline, shares));
        Self { test, operations_count: latencies.len() as u64, elapsed, median_ms, p99_ms, shares, warnings }
    }

    fn json(&self) -> Value {
        let (seconds, bytes) = (self.elapsed.as_secs_f64(), self.operations_count * self.test.bytes() as u64);
        let shares = self.shares.map(|it| Value::from_iter(Layer::ALL.map(|layer| (layer.name(), it.of(layer)))));
        json!({
            "name": self.test.name(), "operations": self.operations_count, "bytes": bytes, "seconds": seconds,
            "operations_per_s": self.operations_count as f64 / seconds, "bytes_per_s": bytes as f64 / seconds,
            "median_ms": self.median_ms, "p99_ms": self.p99_ms,
            "shares": shares, "largest_share": self.shares.map(|it| it.largest().name()),
            "warnings": self.warnings.iter().map(|it| it.words().0).collect::<Value>(),
        })
    }

    fn row(&self) -> Vec<String> {
        let mut row = vec![self.test.name().to_owned(), show_rate(self.test, self.operations_count, self.elapsed)];
        row.extend([self.median_ms, self.p99_ms].map(|ms| format!("{ms:.3}")));
        row.extend(
            Layer::ALL.map(|layer| self.shares.map_or("-".into(), |it| format!("{:.0}%", it.of(layer) * 100.0))),
        );
        row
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

pub(super) fn show_rate(test: Test, operations_count: u64, elapsed: Duration) -> String {
    const _: () = assert!(BLOCK_BYTES == 1 << 20);
    let rate = operations_count as f64 / elapsed.as_secs_f64().max(f64::EPSILON);
    let unit = if test.bytes() == BLOCK_BYTES { "MiB/s" } else { "ops/s" };
    format!("{rate:.*} {unit}", usize::from(rate < 100.0))
}

fn explanation(layer: Layer) -> &'static str {
    match layer {
        Layer::Kernel => "System calls, the kernel's caches and FUSE on this host.",
        Layer::Client => "Work of the mount's process. Check this host's CPU load, and the disk cache if there is one.",
        Layer::Network => "Calls in transit. Check latency and bandwidth, and the CPU load at both ends.",
        Layer::Metanodes => "Changes wait for a quorum to sync. Check the metanodes' disks and the links between them.",
        Layer::Datanodes => "Disk I/O and its queues. Look for slow disks with 'holdfast disk list'.",
        Layer::Unknown => "Calls that no reply explains: the network or a server.",
    }
}

pub(super) fn json_of(outcomes: &[Outcome], size_bytes: u64) -> Value {
    json!({ "size_bytes": size_bytes, "tests": outcomes.iter().map(Outcome::json).collect::<Value>() })
}

pub(super) fn text_of(outcomes: &[Outcome]) -> String {
    let head = ["test", "rate", "median ms", "p99 ms"].into_iter().chain(Layer::ALL.map(Layer::name));
    let mut rows = vec![head.map(str::to_uppercase).collect()];
    rows.extend(outcomes.iter().map(Outcome::row));
    let mut text = table(&rows) + "\n";
    let mut add_note = |title: &str, detail: &str, applies: &dyn Fn(&Outcome) -> bool| {
        let tests: Vec<_> = outcomes.iter().filter(|it| applies(it)).map(|it| it.test.name()).collect();
        if !tests.is_empty() {
            text += &format!("{title} {}\n  {detail}\n", tests.join(", "));
        }
    };
    for layer in Layer::ALL {
        let title = format!("{}: largest share of", layer.name());
        add_note(&title, explanation(layer), &|it| it.shares.map(Shares::largest) == Some(layer));
    }
    for warning in Warning::ALL {
        add_note("warning: affects", warning.words().1, &|it| it.warnings.contains(&warning));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 100 operations of 1 to 100 ms, and 6 s in calls.
    fn outcome(timeline: Result<Timeline, Warning>) -> Outcome {
        let latencies = (1..=100).rev().map(Duration::from_millis).collect();
        Outcome::new(Test::SequentialWrite, latencies, Duration::from_millis(950), Duration::from_secs(8), timeline)
    }

    #[test]
    fn the_text_has_rates_percentiles_and_the_largest_share() {
        let outcome = outcome(Ok(Timeline { local: Duration::from_millis(4500), ..Timeline::default() }));
        assert_eq!(outcome.row().join(" "), "sequential_write 12.5 MiB/s 50.000 99.000 25% 75% 0% 0% 0% 0%");
        let text = text_of(&[outcome]);
        assert!(text.contains("\nclient: largest share of sequential_write\n") && !text.contains("warning"), "{text}");
    }

    #[test]
    fn without_counters_there_are_rates_but_no_shares() {
        let json = outcome(Err(Warning::MountRestarted)).json();
        assert_eq!((&json["operations_per_s"], &json["warnings"]), (&json!(12.5), &json!(["mount_restarted"])));
        assert!(json["shares"].is_null() && json["largest_share"].is_null());
    }

    #[test]
    fn occasional_callers_and_abandoned_reads_give_no_warning() {
        let mut timeline = Timeline { requests_count: 1000, switches_count: 10, ..Timeline::default() };
        timeline.datanodes.unreported_count = 1;
        assert_eq!(outcome(Ok(timeline)).warnings, []);
        (timeline.switches_count, timeline.datanodes.waited) = (11, Duration::from_secs(1));
        assert_eq!(outcome(Ok(timeline)).warnings, [Warning::OtherLoad, Warning::UnansweredCalls]);
    }
}
