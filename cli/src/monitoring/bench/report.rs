//! The results of the tests, as text and as JSON. Pure.

use std::time::Duration;

use holdfast_admin::text::word;
use holdfast_client_fuse::bench::{BLOCK_BYTES, Layer, Outcome, Shares, Test, Warning};
use serde_json::{Value, json};

use crate::common::output::{row, table};

fn test_json(outcome: &Outcome) -> Value {
    let (seconds, bytes) = (outcome.elapsed.as_secs_f64(), outcome.operations_count * outcome.test.bytes() as u64);
    let shares = outcome.shares.map(|it| Value::from_iter(Layer::ALL.map(|layer| (word(layer), it.of(layer)))));
    json!({
        "name": outcome.test.name(), "operations": outcome.operations_count, "bytes": bytes, "seconds": seconds,
        "operations_per_s": outcome.operations_count as f64 / seconds, "bytes_per_s": bytes as f64 / seconds,
        "median_ms": outcome.median_ms, "p99_ms": outcome.p99_ms,
        "shares": shares, "largest_share": outcome.shares.map(|it| word(it.largest())),
        "warnings": outcome.warnings.iter().map(|it| it.words().0).collect::<Value>(),
    })
}

fn row(outcome: &Outcome) -> Vec<String> {
    let mut row = row![outcome.test.name(), show_rate(outcome.test, outcome.operations_count, outcome.elapsed)];
    row.extend([outcome.median_ms, outcome.p99_ms].map(|ms| format!("{ms:.3}")));
    row.extend(Layer::ALL.map(|layer| outcome.shares.map_or("-".into(), |it| format!("{:.0}%", it.of(layer) * 100.0))));
    row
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
    json!({ "size_bytes": size_bytes, "tests": outcomes.iter().map(test_json).collect::<Value>() })
}

pub(super) fn text_of(outcomes: &[Outcome]) -> String {
    let head = ["test", "rate", "median ms", "p99 ms"].map(str::to_owned).into_iter().chain(Layer::ALL.map(word));
    let mut rows = vec![head.map(|it| it.to_uppercase()).collect()];
    rows.extend(outcomes.iter().map(row));
    let mut text = table(&rows) + "\n";
    let mut add_note = |title: &str, detail: &str, applies: &dyn Fn(&Outcome) -> bool| {
        let tests: Vec<_> = outcomes.iter().filter(|it| applies(it)).map(|it| it.test.name()).collect();
        if !tests.is_empty() {
            text += &format!("{title} {}\n  {detail}\n", tests.join(", "));
        }
    };
    for layer in Layer::ALL {
        let title = format!("{}: largest share of", word(layer));
        add_note(&title, explanation(layer), &|it| it.shares.map(Shares::largest) == Some(layer));
    }
    for warning in Warning::ALL {
        add_note("warning: affects", warning.words().1, &|it| it.warnings.contains(&warning));
    }
    text
}

#[cfg(test)]
mod tests {
    use holdfast_metrics::timeline::Timeline;

    use super::*;

    /// 100 operations of 1 to 100 ms, and 6 s in calls.
    fn outcome(timeline: Result<Timeline, Warning>) -> Outcome {
        let latencies = (1..=100).rev().map(Duration::from_millis).collect();
        Outcome::new(Test::SequentialWrite, latencies, Duration::from_millis(950), Duration::from_secs(8), timeline)
    }

    #[test]
    fn the_text_has_rates_percentiles_and_the_largest_share() {
        let outcome = outcome(Ok(Timeline { local: Duration::from_millis(4500), ..Timeline::default() }));
        assert_eq!(row(&outcome).join(" "), "sequential_write 12.5 MiB/s 50.000 99.000 25% 75% 0% 0% 0% 0%");
        let text = text_of(&[outcome]);
        assert!(text.contains("\nclient: largest share of sequential_write\n") && !text.contains("warning"), "{text}");
    }

    #[test]
    fn without_counters_there_are_rates_but_no_shares() {
        let json = test_json(&outcome(Err(Warning::MountRestarted)));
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
