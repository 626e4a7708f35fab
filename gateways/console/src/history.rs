//! Throughput and latency, derived from the totals that disks report. Pure.

use std::collections::{BTreeMap, VecDeque};
use std::iter::Sum;
use std::time::Duration;

use holdfast_admin::cluster::disks_of;
use holdfast_proto::control::{Node, Traffic};
use serde_json::{Value, json};

/// A day, with a sample every two seconds.
const SAMPLES_MAX: usize = 43_200;
/// The intervals into which a chart's range is divided.
const STEPS: u32 = 150;

/// The reads or the writes of one second.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Flow {
    count: f64,
    pub(crate) bytes: f64,
    time_us: f64,
}

impl Flow {
    /// The mean; `None` without requests.
    pub(crate) fn latency_us(self) -> Option<f64> {
        (self.count > 0.0).then(|| (self.time_us / self.count).round())
    }

    pub(crate) fn plus(self, other: Self) -> Self {
        Self { count: self.count + other.count, bytes: self.bytes + other.bytes, time_us: self.time_us + other.time_us }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Rates {
    pub(crate) read: Flow,
    pub(crate) write: Flow,
}

impl Rates {
    /// By the datanode's own clock, so that the delays of heartbeats and polls do not matter. `None` if a total has decreased.
    fn between(earlier: &Traffic, later: &Traffic) -> Option<Self> {
        let growth = |of: fn(&Traffic) -> u64| of(later).checked_sub(of(earlier));
        let seconds = growth(|it| it.elapsed_us).filter(|us| *us > 0)? as f64 / 1e6;
        let rate = |of: fn(&Traffic) -> u64| Some(growth(of)? as f64 / seconds);
        Some(Self {
            read: Flow {
                count: rate(|it| it.reads_count)?,
                bytes: rate(|it| it.read_bytes)?,
                time_us: rate(|it| it.read_time_us)?,
            },
            write: Flow {
                count: rate(|it| it.writes_count)?,
                bytes: rate(|it| it.write_bytes)?,
                time_us: rate(|it| it.write_time_us)?,
            },
        })
    }
}

impl Sum for Rates {
    fn sum<I: Iterator<Item = Self>>(all: I) -> Self {
        all.fold(Self::default(), |a, b| Self { read: a.read.plus(b.read), write: a.write.plus(b.write) })
    }
}

/// The last report of a disk.
struct Report {
    generation: u64,
    totals: Traffic,
    rates: Option<Rates>,
}

#[derive(Default)]
pub(crate) struct History {
    disks: BTreeMap<u64, Report>,
    /// The sums over all disks, with their times, the newest first.
    samples: VecDeque<(i64, Rates)>,
}

impl History {
    /// Takes a sample, and returns the rates of the disks for which they are known.
    pub(crate) fn add(&mut self, nodes: &[Node], now_ms: i64) -> BTreeMap<u64, Rates> {
        let reports = disks_of(nodes).filter(|(node, _)| node.alive).filter_map(|(node, disk)| {
            let (generation, totals) = (node.generation, disk.traffic?);
            let last = self.disks.get(&disk.disk).filter(|last| last.generation == generation);
            let rates =
                last.and_then(|it| if it.totals == totals { it.rates } else { Rates::between(&it.totals, &totals) });
            Some((disk.disk, Report { generation, totals, rates }))
        });
        self.disks = reports.collect();
        let rates: BTreeMap<_, _> = self.disks.iter().filter_map(|(disk, it)| Some((*disk, it.rates?))).collect();
        if !rates.is_empty() {
            // The clock may have been set back.
            while self.samples.pop_front_if(|(time_ms, _)| *time_ms >= now_ms).is_some() {}
            self.samples.truncate(SAMPLES_MAX - 1);
            self.samples.push_front((now_ms, rates.values().copied().sum()));
        }
        rates
    }

    pub(crate) fn step(range_s: u32) -> Duration {
        Duration::from_secs(range_s.max(1).into()) / STEPS
    }

    /// The mean of each step that has samples, the oldest first.
    pub(crate) fn points(&self, end_ms: i64, range_s: u32) -> Vec<Value> {
        let (start_ms, step_ms) = (end_ms - i64::from(range_s) * 1000, Self::step(range_s).as_millis());
        let recent: Vec<_> = self.samples.iter().take_while(|(time_ms, _)| *time_ms >= start_ms).collect();
        let step_of = |time_ms: i64| u128::from(time_ms.unsigned_abs()) / step_ms;
        let point = |samples: &[&(i64, Rates)]| {
            let Rates { read, write } = samples.iter().map(|(_, rates)| *rates).sum();
            json!({
                "time_ms": samples[0].0,
                "throughput": ([read, write].map(|it| (it.bytes / samples.len() as f64).round())),
                "latency": ([read, write].map(Flow::latency_us)),
            })
        };
        recent.chunk_by(|a, b| step_of(a.0) == step_of(b.0)).rev().map(point).collect()
    }
}

#[cfg(test)]
mod tests {
    use holdfast_proto::control::Disk;

    use super::*;

    /// A datanode whose disk has served so many writes of 1,000 bytes each second since its start.
    fn node(disk: u64, seconds: u64, per_s: u64, latency_us: u64) -> Node {
        let writes_count = seconds * per_s;
        let (write_bytes, write_time_us) = (writes_count * 1000, writes_count * latency_us);
        let traffic =
            Traffic { elapsed_us: seconds * 1_000_000, writes_count, write_bytes, write_time_us, ..Traffic::default() };
        Node { alive: true, disks: vec![Disk { disk, traffic: Some(traffic), ..Disk::default() }], ..Node::default() }
    }

    #[test]
    fn throughput_is_summed_and_latency_is_weighted_by_requests() {
        let mut history = History::default();
        for (seconds, now_ms) in [(10, 0), (13, 2000)] {
            history.add(&[node(1, seconds, 9, 100), node(2, seconds, 1, 1100)], now_ms);
        }
        let expected = json!({ "time_ms": 2000, "throughput": [0.0, 10_000.0], "latency": [null, 200.0] });
        assert_eq!(history.points(2000, 300), [expected]);
    }

    #[test]
    fn restarts_and_repeated_reports_cause_no_spike_or_dip() {
        let mut history = History::default();
        let restarted = |seconds| Node { generation: 1, ..node(1, seconds, 50, 1) };
        let offline = Node { alive: false, ..restarted(4) };
        let reports = [node(1, 1, 5, 1), node(1, 2, 5, 1), node(1, 2, 5, 1), restarted(3), restarted(4), offline];
        let rates = reports.map(|node| history.add(&[node], 0).get(&1).map(|it| it.write.bytes));
        assert_eq!(rates, [None, Some(5000.0), Some(5000.0), None, Some(50_000.0), None]);
    }

    #[test]
    fn a_day_is_kept_and_is_shown_in_a_bounded_number_of_points() {
        let mut history = History::default();
        for seconds in (0..100_000_u32).step_by(2) {
            history.add(&[node(1, seconds.into(), 5, 1)], i64::from(seconds) * 1000);
        }
        let points = history.points(100_000_000, 86_400);
        assert_eq!((history.samples.len(), points.len()), (SAMPLES_MAX, STEPS as usize + 1));
        assert!(points.iter().all(|point| point["throughput"][1] == 5000.0));
    }
}
