//! `holdfast plan`: capacity, fault tolerance, durability and resources of a layout.

use std::time::Duration;

use anyhow::Result;
use holdfast_admin::plan::{Amount, Estimate, Figure, Plan, TABLE_COPY_TIME, nines};
use holdfast_admin::text::{counted, show_duration};
use holdfast_erasure::CodeMode;
use holdfast_proto::control::FailureDomain;
use holdfast_proto::storage::Layout;
use serde_json::{Value, json};

use crate::common::admin::print;
use crate::common::layout::{counts, domains};
use crate::common::output::{parse_duration, parse_size, row, show_size, table};

const PLAN_HELP: &str = "\
Needs no cluster. Sizes are binary: a disk sold as 16 TB has 14.5T.

Examples:
  holdfast plan --code 8+4 --disks 48 --disk-size 16T
  holdfast plan --code 6+6 --zones 3 --replicas 5 --disks 36 --disk-size 16T
  holdfast plan --hosts 20 --disks 240 --disk-size 18T --files 1000000000
  holdfast plan --disks 12 --disk-size 4T --store-data 500T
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
    /// Number of hosts with data disks; makes the default failure domain host
    #[arg(long, value_name = "COUNT", requires = "disks", value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) hosts: Option<u32>,
    /// Size of each disk
    #[arg(long, value_name = "SIZE", default_value = "16T", value_parser = parse_size)]
    pub(crate) disk_size: u64,
    /// Put each shard of a chunk in a different domain
    #[arg(long, value_name = "KIND", value_parser = domains(), default_value = "disk")]
    #[arg(default_value_if("hosts", clap::builder::ArgPredicate::IsPresent, "host"))]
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
    /// Number of files and directories
    #[arg(long, value_name = "COUNT", default_value = "10000000")]
    pub(crate) files: u64,
    /// Cold data in object stores, in addition to that on disks
    #[arg(long, value_name = "SIZE", value_parser = parse_size)]
    pub(crate) store_data: Option<u64>,
    /// Data that a disk transfers per second
    #[arg(long, value_name = "SIZE", default_value = "200M", value_parser = parse_size)]
    pub(crate) disk_speed: u64,
    /// Print JSON
    #[arg(long)]
    pub(crate) json: bool,
}

fn parse_percent(text: &str) -> Result<f64, &'static str> {
    let percent = text.strip_suffix('%').unwrap_or(text).trim().parse().ok();
    percent.filter(|percent| *percent > 0.0 && *percent <= 100.0).ok_or("expected a percentage above 0, such as 1.5%")
}

pub(crate) fn run(args: &PlanArgs) -> Result<()> {
    let layout = Layout {
        data_shards: args.code.k().into(),
        parity_shards: args.code.m().into(),
        zones_count: args.zones.unwrap_or(0),
        ..Layout::default()
    };
    let plan = Plan {
        disks_count: args.disks.unwrap_or(layout.width() + args.zones.unwrap_or(1)),
        layout,
        domain: args.failure_domain,
        replicas_count: args.replicas,
        disk_bytes: args.disk_size,
        hosts_count: args.hosts,
        failures_per_year: args.failure_rate / 100.0,
        grace: args.grace,
        rebuild_bytes_per_s: args.rebuild_rate,
        store_bytes: args.store_data.unwrap_or(0),
    };
    let estimate = plan.estimate()?;
    let assumed = assumptions(args, &plan, &estimate).join("\n- ");
    let (mut value, mut rows) = (json_of(args, &plan, &estimate), Vec::new());
    for Figure { name, amount, scope, basis } in plan.resources(args.files, args.disk_speed)? {
        let (unit, number, shown) = match amount {
            Amount::Bytes(bytes) => ("bytes", bytes, show_size(bytes)),
            Amount::Time(time) => ("time_s", time.as_secs(), show_duration(time)),
        };
        value["resources"][name.replace(' ', "_")] = json!({ unit: number, "method": "extrapolated", "basis": basis });
        rows.push(row![name, format!("{shown} {scope}"), format!("extrapolated from {basis} costs")]);
    }
    print(args.json, value, format!("{}\n{}\nAssumptions:\n- {assumed}", text_of(args, &plan, &estimate), table(&rows)))
}

fn text_of(args: &PlanArgs, plan: &Plan, estimate: &Estimate) -> String {
    let zones = args.zones.map(|count| format!(" over {count} zones")).unwrap_or_default();
    let [disk, raw, usable] = [plan.disk_bytes, estimate.raw_bytes, estimate.usable_bytes].map(show_size);
    let percent = estimate.usable_bytes as f64 / estimate.raw_bytes as f64 * 100.0;
    let Estimate { data_loss, quorum_loss, .. } = estimate;
    let mut rows = vec![
        ("layout", format!("{}{zones}, {}", args.code, counted(args.replicas.into(), "metadata replica"))),
        ("raw capacity", format!("{raw} on {} disks of {disk}", plan.disks_count)),
        ("usable capacity", format!("{usable} ({percent:.0}%)")),
        ("survives", estimate.survival.to_string()),
        ("disk repair time", show_duration(estimate.repair_time)),
        ("annual durability", counted(nines(estimate.loss()), "nine")),
        ("annual risk", format!("{data_loss:.1e} of losing any data, {quorum_loss:.1e} of losing the metadata quorum")),
    ];
    if plan.store_bytes > 0 {
        let objects = counted(plan.objects_count(), "object");
        rows.insert(3, ("in object stores", format!("{} more, in {objects}", show_size(plan.store_bytes))));
    }
    table(&Vec::from_iter(rows.into_iter().map(|(label, text)| row![label, text])))
}

fn assumptions(args: &PlanArgs, plan: &Plan, estimate: &Estimate) -> Vec<String> {
    let (grace, rate) = (show_duration(plan.grace), show_size(plan.rebuild_bytes_per_s));
    let (kind, width) = (plan.domain.name(), plan.layout.width());
    let mut lines = vec![
        format!("{}% of the disks fail in a year, independently of each other.", args.failure_rate),
        format!("A lost disk was full. Its rebuild starts after {grace}, runs at {rate}/s, and finds free space."),
        format!("A spare metanode copies a lost replica in {}.", show_duration(TABLE_COPY_TIME)),
        format!("There are at least {width} {kind}s of equal size, and metadata replicas share none."),
        "Data is in full stripes, and is neither compressed nor deduplicated.".to_owned(),
        format!("One volume with {} fills the disks, without snapshots or fragmentation.", counted(args.files, "file")),
        format!(
            "Disks rotate, and transfer {}/s. The network does not limit the fastest rebuild.",
            show_size(args.disk_speed)
        ),
    ];
    if args.zones.is_some() {
        lines.push("Metanodes and volume managers are spread over three zones.".to_owned());
    }
    if plan.store_bytes > 0 {
        lines.push("Objects are full. Their durability is that of their bucket, and is not counted.".to_owned());
    }
    if let Some(percent) = plan.host_rebuild_fill_percent() {
        lines.push(format!("A dead host is rebuilt automatically only while the disks are below {percent}% full."));
    } else if plan.hosts_count.is_some() {
        lines.push("A dead host has to be repaired or replaced: the others cannot take its place.".to_owned());
    }
    if !estimate.has_spare {
        lines.push(format!("There is no spare disk, so you replace a lost one within {grace} (see --grace)."));
    }
    lines.push("Correlated failures, unreadable sectors, bugs and mistakes are not counted. Keep backups.".to_owned());
    lines
}

fn json_of(args: &PlanArgs, plan: &Plan, estimate: &Estimate) -> Value {
    json!({
        "code": args.code.to_string(),
        "zones": args.zones,
        "failure_domain": plan.domain.name(),
        "replicas": plan.replicas_count,
        "disks": plan.disks_count,
        "disk_bytes": plan.disk_bytes,
        "disk_bytes_per_s": args.disk_speed,
        "files": args.files,
        "hosts": args.hosts,
        "host_rebuild_fill_percent": plan.host_rebuild_fill_percent(),
        "raw_bytes": estimate.raw_bytes,
        "usable_bytes": estimate.usable_bytes,
        "store_bytes": plan.store_bytes,
        "store_objects_count": plan.objects_count(),
        "survives": crate::common::survival::json_of(estimate.survival),
        "failure_rate_percent": args.failure_rate,
        "rebuild_bytes_per_s": plan.rebuild_bytes_per_s,
        "grace_s": plan.grace.as_secs(),
        "repair_s": estimate.repair_time.as_secs(),
        "annual_durability_nines": nines(estimate.loss()),
        "annual_data_loss_probability": estimate.data_loss,
        "annual_quorum_loss_probability": estimate.quorum_loss,
        "assumptions": assumptions(args, plan, estimate),
    })
}
