//! `holdfast stats`, `profile` and `debug requests`: what a mount does, by layer and by operation, from what it measures itself.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use clap::Args;
use holdfast_client_fuse::Request;
use holdfast_metrics::{DURATION, Layer, TRANSFERRED};
use serde_json::json;

use crate::common::admin::{print, print_all};
use crate::common::output::{listing, listing_or, parse_duration, row};
use crate::stdio;

#[derive(Args, Debug)]
pub(crate) struct RequestsArgs {
    /// Mount point; works even if the cluster is unavailable
    #[arg(value_name = "DIR")]
    pub(crate) path: PathBuf,
    /// Print JSON
    #[arg(long)]
    pub(crate) json: bool,
}

#[derive(Args, Debug)]
#[command(after_help = "Examples:\n  holdfast stats /mnt/photos --lines 10")]
pub(crate) struct StatsArgs {
    /// Mount point, or any path below it
    #[arg(value_name = "DIR")]
    pub(crate) path: PathBuf,
    /// Exit after this many lines [default: run until interrupted]
    #[arg(long, value_name = "COUNT")]
    pub(crate) lines: Option<u64>,
    /// Print one line of JSON per second
    #[arg(long)]
    pub(crate) json: bool,
}

#[derive(Args, Debug)]
#[command(after_help = "Examples:\n  holdfast profile /mnt/photos --seconds 30")]
pub(crate) struct ProfileArgs {
    /// Mount point, or any path below it
    #[arg(value_name = "DIR")]
    pub(crate) path: PathBuf,
    /// Sampling time: seconds, or a duration such as 2min
    #[arg(long, value_name = "SECONDS", default_value = "5", value_parser = parse_seconds)]
    pub(crate) seconds: u64,
    /// Print JSON
    #[arg(long)]
    pub(crate) json: bool,
}

fn parse_seconds(text: &str) -> Result<u64, &'static str> {
    let seconds = text.parse().ok().or_else(|| Some(parse_duration(text).ok()?.as_secs()));
    seconds.filter(|seconds| (1..=3600).contains(seconds)).ok_or("expected a duration from 1s to 1h")
}

/// Lines between two heads of a table that runs on.
const LINES_PER_HEAD: u64 = 20;

const MIB: f64 = 1_048_576.0;

/// Sums over operations of one kind.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
struct Done {
    count: u64,
    seconds: f64,
    bytes: u64,
}

impl Done {
    fn milliseconds_each(self) -> f64 {
        self.seconds * 1000.0 / self.count.max(1) as f64
    }

    fn and(self, other: Self) -> Self {
        let seconds = self.seconds + other.seconds;
        Self { count: self.count + other.count, seconds, bytes: self.bytes + other.bytes }
    }

    /// Difference to an earlier look; zero if another process is mounted here since.
    fn since(self, earlier: Self) -> Self {
        let count = self.count.saturating_sub(earlier.count);
        let seconds = (self.seconds - earlier.seconds).max(0.0);
        Self { count, seconds, bytes: self.bytes.saturating_sub(earlier.bytes) }
    }
}

/// By layer and operation, and the number of members in the cache group.
#[derive(Debug, Default)]
struct Measured(BTreeMap<(String, String), Done>, u64);

impl Measured {
    fn ask(mount: &Path) -> Result<Self> {
        let text = holdfast_client_fuse::measured(mount).with_context(|| mount.display().to_string())?;
        Ok(Self::parse(&text))
    }

    /// Lines as `name{layer="fuse",operation="read"} 17`; others say nothing to us.
    fn parse(text: &str) -> Self {
        let mut measured = Self::default();
        for line in text.lines() {
            if let Some(count) = line.strip_prefix(holdfast_metrics::GROUP_MEMBERS) {
                measured.1 = count.trim().parse().unwrap_or(0);
            }
            let Some((name, rest)) = line.split_once('{') else { continue };
            let mut quoted = rest.split('"');
            let (Some(layer), Some(operation)) = (quoted.nth(1), quoted.nth(1)) else { continue };
            let value = rest.rsplit(' ').next().unwrap_or_default();
            let done = measured.0.entry((layer.to_owned(), operation.to_owned())).or_default();
            match name.strip_prefix(DURATION) {
                Some("_count") => done.count = value.parse().unwrap_or(0),
                Some("_sum") => done.seconds = value.parse().unwrap_or(0.0),
                _ if name == TRANSFERRED => done.bytes = value.parse().unwrap_or(0),
                _ => {}
            }
        }
        measured
    }

    fn since(&self, earlier: &Self) -> Self {
        let before = |key| earlier.0.get(key).copied().unwrap_or_default();
        Self(self.0.iter().map(|(key, done)| (key.clone(), done.since(before(key)))).collect(), self.1)
    }

    fn layer(&self, layer: Layer) -> Done {
        let of_layer = self.0.iter().filter(|((of, _), _)| of == layer.name());
        of_layer.fold(Done::default(), |sum, (_, done)| sum.and(*done))
    }

    fn bytes(&self, layer: Layer, operation: &str) -> f64 {
        self.0.get(&(layer.name().to_owned(), operation.to_owned())).map_or(0.0, |done| done.bytes as f64)
    }
}

/// A line a second, until it is interrupted or has written as many as it was told.
pub(crate) fn stats(args: &StatsArgs) -> Result<()> {
    let mut earlier = (Measured::ask(&args.path)?, Instant::now());
    for number in 0..args.lines.unwrap_or(u64::MAX) {
        std::thread::sleep(Duration::from_secs(1));
        let now = (Measured::ask(&args.path)?, Instant::now());
        let seconds = now.1.duration_since(earlier.1).as_secs_f64();
        let line = line_of(&now.0.since(&earlier.0), seconds, args.json);
        earlier = now;
        let head = if !args.json && number % LINES_PER_HEAD == 0 { HEAD } else { "" };
        // A closed pipe ends it: the reader has seen enough.
        if !stdio::write(format!("{head}{line}\n"))? {
            break;
        }
    }
    Ok(())
}

const HEAD: &str = "\
-------------- file system ---------------  --- metadata ----  ----------------- shards -----------------  ------------------ cache -------------------
   ops/s       ms  read MiB/s  write MiB/s   calls/s       ms   calls/s       ms  read MiB/s  write MiB/s   hit MiB/s  disk MiB/s  peer MiB/s  members
";

fn line_of(done: &Measured, seconds: f64, json: bool) -> String {
    let [fuse, metadata, shards] = [Layer::Fuse, Layer::Metadata, Layer::Shards].map(|layer| done.layer(layer));
    let rate = |value: f64| value / seconds;
    let [read, written] = ["read", "write"].map(|operation| rate(done.bytes(Layer::Fuse, operation)));
    let [fetched, put] = ["read", "put"].map(|operation| rate(done.bytes(Layer::Shards, operation)));
    let hit = rate(done.bytes(Layer::Cache, "hit"));
    let [disk_hit, disk_miss] = ["hit", "miss"].map(|operation| rate(done.bytes(Layer::DiskCache, operation)));
    let [peers, served] = ["hit", "serve"].map(|operation| rate(done.bytes(Layer::CacheGroup, operation)));
    if json {
        let calls = |done: Done| json!({ "per_s": rate(done.count as f64), "mean_ms": done.milliseconds_each() });
        return json!({
            "fuse": calls(fuse), "read_bytes_per_s": read, "written_bytes_per_s": written,
            "metadata": calls(metadata),
            "shards": calls(shards), "shards_read_bytes_per_s": fetched, "shards_written_bytes_per_s": put,
            "cache_hit_bytes_per_s": hit,
            "disk_cache_hit_bytes_per_s": disk_hit, "disk_cache_miss_bytes_per_s": disk_miss,
            "peer_bytes_per_s": peers, "served_bytes_per_s": served, "cache_group_members": done.1,
        })
        .to_string();
    }
    let calls = |done: Done| format!("{:>8.0} {:>8.2}", rate(done.count as f64), done.milliseconds_each());
    let data = |read: f64, written: f64| format!("{:>11.1} {:>12.1}", read / MIB, written / MIB);
    format!(
        "{} {}  {}  {} {} {:>11.1} {:>11.1} {:>11.1} {:>8}",
        calls(fuse),
        data(read, written),
        calls(metadata),
        calls(shards),
        data(fetched, put),
        hit / MIB,
        disk_hit / MIB,
        peers / MIB,
        done.1
    )
}

/// A table by operation, of some seconds.
pub(crate) fn profile(args: &ProfileArgs) -> Result<()> {
    let earlier = Measured::ask(&args.path)?;
    std::thread::sleep(Duration::from_secs(args.seconds));
    let done = Measured::ask(&args.path)?.since(&earlier);
    let mut rows: Vec<_> = done.0.into_iter().filter(|(_, done)| done.count > 0).collect();
    rows.sort_by(|(_, a), (_, b)| b.seconds.total_cmp(&a.seconds));
    let value = |((layer, operation), done): &((String, String), Done)| json!({ "layer": layer, "operation": operation, "count": done.count, "seconds": done.seconds, "bytes": done.bytes });
    let row = |((layer, operation), done): ((String, String), Done)| {
        let (seconds, mean) = (format!("{:.3}", done.seconds), format!("{:.3}", done.milliseconds_each()));
        row![layer, operation, done.count, seconds, mean, format!("{:.1}", done.bytes as f64 / MIB)]
    };
    let text = listing(["LAYER", "OPERATION", "CALLS", "SECONDS", "MEAN MS", "MIB"], rows.iter().cloned().map(row));
    print_all(args.json, &rows, value, text)
}

pub(crate) fn requests(args: &RequestsArgs) -> Result<()> {
    let requests = holdfast_client_fuse::requests(&args.path).with_context(|| args.path.display().to_string())?;
    let row = |Request { operation, inode, thread, age_ms }| {
        let program = std::fs::read_to_string(format!("/proc/{thread}/comm")).unwrap_or_default();
        let seconds = format!("{:.1}", Duration::from_millis(age_ms).as_secs_f64());
        row![operation, inode, seconds, thread, program.trim().escape_debug()]
    };
    let head = ["OPERATION", "INODE", "SECONDS", "THREAD", "PROGRAM"];
    print(args.json, json!(requests), listing_or(head, requests.iter().cloned().map(row), "no pending requests"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_done_between_two_looks_is_told_by_layer() {
        let text = |count, seconds, bytes| {
            format!(
                "holdfast_operation_duration_seconds_sum{{layer=\"fuse\",operation=\"read\"}} {seconds}\n\
                 holdfast_operation_duration_seconds_count{{layer=\"fuse\",operation=\"read\"}} {count}\n\
                 holdfast_transferred_bytes_total{{layer=\"fuse\",operation=\"read\"}} {bytes}\nno line of ours\n"
            )
        };
        let done = Measured::parse(&text(30, 0.5, 3 << 20)).since(&Measured::parse(&text(10, 0.3, 1 << 20)));
        let fuse = done.layer(Layer::Fuse);
        assert_eq!((fuse.count, fuse.milliseconds_each().round(), fuse.bytes), (20, 10.0, 2 << 20));
        assert_eq!(done.layer(Layer::Shards), Done::default());
        let line = line_of(&done, 2.0, false);
        assert_eq!(line.split_whitespace().take(4).collect::<Vec<_>>(), ["10", "10.00", "1.0", "0.0"]);
    }
}
