//! `holdfast audit`: administrative changes and denied requests.

use anyhow::Result;
use clap::Args;
use holdfast_proto::security::AuditRecord;
use holdfast_security::show_time;
use serde_json::json;

use crate::common::admin::{AdminArgs, cell, nonzero, print_all};
use crate::common::output::{listing, row};
use crate::common::values::parse_time_ns;

const AUDIT_HELP: &str = "\
A secure cluster keeps its last 4,096 administrative changes and its last 4,096 denials.

Examples:
  holdfast audit --since 1d
  holdfast audit --denied --actor web --json";

#[derive(Args, Debug)]
#[command(after_help = AUDIT_HELP)]
pub(crate) struct AuditArgs {
    /// Show only denials
    #[arg(long)]
    pub(crate) denied: bool,
    /// Show only the records of this credential
    #[arg(long, value_name = "NAME")]
    pub(crate) actor: Option<String>,
    /// Show only the records since an age or a time in UTC, such as 2h or 2026-03-01
    #[arg(long = "since", value_name = "TIME", value_parser = parse_time_ns)]
    pub(crate) since_ns: Option<i64>,
    #[command(flatten)]
    pub(crate) admin: AdminArgs,
}

fn time_s(record: &AuditRecord) -> i64 {
    record.time_ns / 1_000_000_000
}

pub(crate) async fn run(args: AuditArgs) -> Result<()> {
    let from_s = args.since_ns.map_or(i64::MIN, |time_ns| time_ns / 1_000_000_000);
    let mut records = args.admin.connect().await?.audit().await?;
    records.retain(|it| {
        (it.denied || !args.denied) && time_s(it) >= from_s && args.actor.iter().all(|actor| *actor == it.actor)
    });
    let row = |it: &AuditRecord| {
        let [actor, address] = [&it.actor, &it.address].map(|text| cell(Some(text).filter(|text| !text.is_empty())));
        row![
            show_time(time_s(it)),
            actor,
            address,
            nonzero(it.node),
            if it.denied { "denied" } else { "done" },
            it.action
        ]
    };
    let value = |it: &AuditRecord| {
        json!({
            "time_ns": it.time_ns,
            "actor": it.actor,
            "address": it.address,
            "node": (it.node != 0).then_some(it.node),
            "denied": it.denied,
            "action": it.action,
            "suppressed": it.suppressed_count,
        })
    };
    print_all(
        args.admin.json,
        &records,
        value,
        listing(["TIME", "ACTOR", "FROM", "NODE", "RESULT", "ACTION"], records.iter().map(row)),
    )
}
