//! Arguments of `holdfast plan`.

use std::time::Duration;

use holdfast_erasure::CodeMode;

use super::FailureDomain;
use super::layout::counts;
use crate::output::{parse_duration, parse_size};

const PLAN_HELP: &str = "\
Needs no cluster. Sizes are binary: a disk sold as 16 TB has 14.5T.

Examples:
  holdfast plan --code 8+4 --disks 48 --disk-size 16T
  holdfast plan --code 6+6 --zones 3 --replicas 5 --disks 36 --disk-size 16T
  holdfast plan --disks 8 --disk-size 4T --failure-rate 0.5% --rebuild-rate 200M --json";

#[derive(clap::Args, Debug)]
#[command(after_help = PLAN_HELP)]
pub(crate) struct PlanArgs {
    /// Erasure code: K data and M parity shards
    #[arg(long, value_name = "K+M", default_value = "4+2")]
    pub(crate) code: CodeMode,
    /// Lay the code over 2 or 3 availability zones
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(2..=3))]
    pub(crate) zones: Option<u32>,
    /// Number of data disks in all zones together [default: K+M, and a spare in each zone]
    #[arg(long, value_name = "COUNT")]
    pub(crate) disks: Option<u32>,
    /// Size of each disk
    #[arg(long, value_name = "SIZE", default_value = "16T", value_parser = parse_size)]
    pub(crate) disk_size: u64,
    /// Put each shard of a chunk in a different domain
    #[arg(long, value_name = "KIND", default_value = "disk")]
    pub(crate) failure_domain: FailureDomain,
    /// Number of metadata replicas
    #[arg(long, value_name = "COUNT", default_value = "3", value_parser = counts(&["1", "3", "5"]))]
    pub(crate) replicas: u32,
    /// Share of the disks that fail in a year
    #[arg(long, value_name = "PERCENT", default_value = "2%", value_parser = parse_percent)]
    pub(crate) failure_rate: f64,
    /// Data of a lost disk that is rebuilt per second
    #[arg(long, value_name = "SIZE", default_value = "50M", value_parser = parse_size)]
    pub(crate) rebuild_rate: u64,
    /// Time from a failure to the start of the rebuild
    #[arg(long, value_name = "DURATION", default_value = "5m", value_parser = parse_duration)]
    pub(crate) grace: Duration,
    /// Print JSON
    #[arg(long)]
    pub(crate) json: bool,
}

fn parse_percent(text: &str) -> Result<f64, &'static str> {
    let percent = text.strip_suffix('%').unwrap_or(text).trim().parse().ok();
    percent.filter(|percent| *percent > 0.0 && *percent <= 100.0).ok_or("expected a percentage above 0, such as 1.5%")
}
