//! The lag of replications as text and as JSON.

use std::time::Duration;

use holdfast_admin::health::Status;
use holdfast_proto::volume::ReplicationReport;
use serde_json::{Value, json};

use super::output::{listing, row, show_duration, show_time_ns};

fn synced_ns(report: &ReplicationReport) -> Option<i64> {
    report.freshness.map(|it| it.synced_ns).filter(|time| *time != 0)
}

pub(crate) fn text_of(status: &Status) -> Option<String> {
    let rows: Vec<_> = status.replications().map(|(volume, report)| row_of(volume, report, status.now_s())).collect();
    (!rows.is_empty()).then(|| listing(["SOURCE", "DESTINATION", "SYNCED", "LAG"], rows))
}

pub(crate) fn row_of(volume: &str, report: &ReplicationReport, now_s: i64) -> Vec<String> {
    let (from, to) = if report.is_incoming { (&*report.peer, volume) } else { (volume, &*report.peer) };
    let lag =
        show_duration(Duration::from_secs(report.lag_s(now_s))) + if report.is_late(now_s) { " (late)" } else { "" };
    row![from, to, synced_ns(report).map_or_else(|| "never".to_owned(), show_time_ns), lag]
}

pub(crate) fn json_of(volume: &str, report: &ReplicationReport, now_s: i64) -> Value {
    json!({
        "volume": volume,
        "peer": report.peer,
        "direction": report.direction(),
        "synced_ns": synced_ns(report),
        "lag_s": report.lag_s(now_s),
        "max_lag_s": report.freshness.map(|it| it.max_lag_s),
        "late": report.is_late(now_s),
    })
}
