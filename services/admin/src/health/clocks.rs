//! Warnings about clocks that disagree. Pure.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use holdfast_proto::control::Cluster;
use holdfast_proto::timeline::CORRECTION_NS_MIN;

use super::problem::{Grade, Problem};
use crate::text::show_duration;

const REMEDY: &str = "('timedatectl set-ntp true'), then run 'holdfast status' again";

fn distance(offset_ms: i64) -> String {
    let amount = show_duration(Duration::from_secs((offset_ms.unsigned_abs() + 500) / 1000));
    format!("{amount} {}", if offset_ms > 0 { "ahead of" } else { "behind" })
}

/// One problem for each host.
pub(super) fn of_cluster(cluster: &Cluster) -> Vec<Problem> {
    let mut hosts = BTreeMap::new();
    for node in cluster.nodes.iter().filter(|node| node.alive) {
        let Some(clock) = node.clock.filter(|it| it.is_skewed()) else { continue };
        let (reference, which) = match clock.is_agreed {
            true => ("the other hosts", "it"),
            false => ("that of the leading volume manager", "both"),
        };
        let (host, role, distance) = (&node.host, node.role().title(), distance(clock.offset_ms));
        let text = format!(
            "the clock of host {host} ({role} {}) is {distance} {reference}; synchronize {which} {REMEDY}",
            node.node
        );
        hosts.entry(host).or_insert(Problem { node: Some(node.node), ..Grade::Degraded.of("clock_skew", text) });
    }
    hosts.into_values().collect()
}

/// The caller's clock is the only second opinion on a cluster of one host. `asked_s`: that clock before and after the query.
pub(super) fn of_caller(cluster: &Cluster, asked_s: RangeInclusive<i64>) -> Option<Problem> {
    let now_s = cluster.security.as_ref().map(|it| it.now_s).filter(|it| *it != 0)?;
    let offset_ms = now_s.saturating_sub(now_s.max(*asked_s.start()).min(*asked_s.end())).saturating_mul(1000);
    (offset_ms.saturating_abs() > CORRECTION_NS_MIN / 1_000_000).then(|| {
        let is_agreed = cluster.nodes.iter().flat_map(|node| node.clock).any(|it| it.is_agreed);
        let text =
            format!("the cluster's time is {} this host's clock; synchronize the clocks {REMEDY}", distance(offset_ms));
        if is_agreed { Grade::Note } else { Grade::Degraded }.of("clock_skew", text)
    })
}
