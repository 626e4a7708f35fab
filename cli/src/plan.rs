//! `holdfast plan`: capacity, fault tolerance and durability of a layout.

use anyhow::Result;
use holdfast_admin::plan::{Estimate, Plan, TABLE_COPY_TIME, nines};
use holdfast_admin::text::{counted, show_duration};
use holdfast_proto::storage::Layout;
use serde_json::{Value, json};

use crate::args::{PlanArgs, domain_of};
use crate::output::{show_size, table};

pub(crate) fn run(args: &PlanArgs) -> Result<()> {
    let layout = Layout {
        data_shards: args.code.k().into(),
        parity_shards: args.code.m().into(),
        zones_count: args.zones.unwrap_or(0),
        label: String::new(),
    };
    let plan = Plan {
        disks_count: args.disks.unwrap_or(layout.width() + args.zones.unwrap_or(1)),
        layout,
        domain: domain_of(args.failure_domain),
        replicas_count: args.replicas,
        disk_bytes: args.disk_size,
        failures_per_year: args.failure_rate / 100.0,
        grace: args.grace,
        rebuild_bytes_per_s: args.rebuild_rate,
    };
    let estimate = plan.estimate()?;
    if args.json {
        println!("{}", json_of(args, &plan, &estimate));
    } else {
        println!("{}\nAssumptions:", text_of(args, &plan, &estimate));
        assumptions(args, &plan, &estimate).iter().for_each(|line| println!("- {line}"));
    }
    Ok(())
}

fn text_of(args: &PlanArgs, plan: &Plan, estimate: &Estimate) -> String {
    let zones = args.zones.map(|count| format!(" over {count} zones")).unwrap_or_default();
    let [disk, raw, usable] = [plan.disk_bytes, estimate.raw_bytes, estimate.usable_bytes].map(show_size);
    let percent = estimate.usable_bytes as f64 / estimate.raw_bytes as f64 * 100.0;
    let Estimate { data_loss, quorum_loss, .. } = estimate;
    let rows = [
        ("layout", format!("{}{zones}, {}", args.code, counted(args.replicas.into(), "metadata replica"))),
        ("raw capacity", format!("{raw} on {} disks of {disk}", plan.disks_count)),
        ("usable capacity", format!("{usable} ({percent:.0}%)")),
        ("survives", estimate.survival.to_string()),
        ("disk repair time", show_duration(estimate.repair_time)),
        ("annual durability", counted(nines(estimate.loss()), "nine")),
        ("annual risk", format!("{data_loss:.1e} of losing any data, {quorum_loss:.1e} of losing the metadata quorum")),
    ];
    table(&rows.map(|(label, text)| vec![label.to_owned(), text]))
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
    ];
    if args.zones.is_some() {
        lines.push("Metanodes and volume managers are spread over three zones.".to_owned());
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
        "raw_bytes": estimate.raw_bytes,
        "usable_bytes": estimate.usable_bytes,
        "survives": crate::survival::json_of(estimate.survival),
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
