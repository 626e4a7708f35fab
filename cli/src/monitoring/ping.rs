//! `holdfast ping`: the network paths from this host.

use std::process::ExitCode;

use anyhow::Result;
use clap::Args;
use holdfast_admin::health::Grade;
use holdfast_admin::paths::{Path, measure};
use holdfast_proto::control::Role;
use serde_json::{Value, json};

use super::status::exit_code;
use crate::common::admin::{AdminArgs, cell, print_all};
use crate::common::location::{Access, Location};
use crate::common::output::{listing, row};

const HELP: &str = "\
Sends small and large messages to every node, and shows the round-trip time and the MTU. If large packets
are lost, MTU is the largest of the usual sizes that passes. Volume managers get only a TCP connection.

Exit status:
  0  all online nodes are reachable
  1  no volume manager responds
  3  a path is broken

Examples:
  holdfast ping
  holdfast ping 10.0.0.1:/photos --credential /etc/holdfast/credentials/photos.pem";

#[derive(Args, Debug)]
#[command(after_help = HELP)]
pub(crate) struct PingArgs {
    /// A volume; only needed with a client's credential
    volume: Option<Location>,
    #[command(flatten)]
    admin: AdminArgs,
}

pub(crate) async fn run(args: PingArgs) -> Result<ExitCode> {
    let paths = if let Some(volume) = &args.volume {
        let (admin, name) = volume.connect(&args.admin, Access::Inspect).await?;
        measure(&admin, Some(&admin.mountable_volume(&name).await?)).await?
    } else {
        measure(&args.admin.connect().await?, None).await?
    };
    let text = listing(["ADDRESS", "ROLE", "DELAY", "MTU", "RESULT"], paths.iter().map(row));
    print_all(args.admin.json, &paths, json_of, text)?;
    let is_broken = paths.iter().any(|path| path.fault().is_some());
    Ok(exit_code(if is_broken { Grade::Degraded } else { Grade::Note }).into())
}

fn role_of(path: &Path) -> Option<&'static str> {
    (path.role != Role::Unknown).then(|| path.role.title())
}

fn row(path: &Path) -> Vec<String> {
    let measure = path.outcome.as_ref().ok();
    let delay = measure.map(|it| format!("{:.2} ms", it.delay.as_secs_f64() * 1000.0));
    let result = path.fault().unwrap_or_else(|| if path.is_online { "ok" } else { "the node is offline" }.to_owned());
    row![path.address, cell(role_of(path)), cell(delay), cell(measure.and_then(|it| it.mtu)), result]
}

fn json_of(path: &Path) -> Value {
    let measure = path.outcome.as_ref().ok();
    json!({
        "address": path.address,
        "role": role_of(path),
        "online": path.is_online,
        "delay_us": measure.and_then(|it| u64::try_from(it.delay.as_micros()).ok()),
        "mtu": measure.and_then(|it| it.mtu),
        "loses_large_packets": measure.is_some_and(|it| it.loses_large),
        "loses_packets": measure.is_some_and(|it| it.is_lossy),
        "fault": path.fault(),
    })
}
