//! `holdfast host ...`: lists, checks, drains and removes hosts with all their roles.

mod can_stop;

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Result, ensure};
use clap::Subcommand;
use holdfast_admin::text::counted;
use holdfast_admin::{Admin, hosts};
use holdfast_common::limits::MAINTENANCE_MS_MAX;
use holdfast_proto::control::Node;
use holdfast_proto::security::Mode;
use serde_json::{Value, json};

use super::inventory::node_json;
use super::tasks;
use crate::common::admin::{Administer, observer, print};
use crate::common::output::{listing, parse_duration, row, show_duration};

const HOST_EXAMPLES: &str = "\
Examples:
  holdfast host drain 10.0.0.3    # volumes stay online
  systemctl stop holdfast         # on that host, after the drain
  holdfast host remove 10.0.0.3";

const MAINTENANCE_HELP: &str = "\
The host keeps serving until you stop it. Repeat the command to change the time.

Examples:
  holdfast host maintenance 10.0.0.3 --for 2h
  holdfast host maintenance 10.0.0.3 --end";

fn parse_maintenance(text: &str) -> Result<Duration> {
    let duration = parse_duration(text)?;
    ensure!((1000..=MAINTENANCE_MS_MAX.into()).contains(&duration.as_millis()), "expected from 1s to 7d");
    Ok(duration)
}

#[derive(Debug, Subcommand)]
#[command(after_help = HOST_EXAMPLES)]
pub(crate) enum HostCommand {
    /// List hosts and their nodes
    List,
    /// Check that stopping a host now would keep all volumes available
    CanStop(can_stop::CanStopArgs),
    /// Defer the rebuild and the alerts of a host for a time, unless another disk or host fails
    #[command(after_help = MAINTENANCE_HELP)]
    Maintenance {
        /// Host name; see 'holdfast host list'
        host: String,
        /// The time from now, such as 2h; at most 7d
        #[arg(long = "for", value_name = "DURATION", value_parser = parse_maintenance, required_unless_present = "end")]
        duration: Option<Duration>,
        /// End the maintenance now
        #[arg(long, conflicts_with = "duration")]
        end: bool,
    },
    /// Move all data and metadata off a host, and wait until it can be stopped
    Drain {
        /// Host name; see 'holdfast host list'
        host: String,
        /// Cancel the drain and return the host to service
        #[arg(long)]
        cancel: bool,
    },
    /// Remove a host that is drained and stopped, or permanently lost; or the former nodes of a reinstalled host
    #[command(alias = "delete")]
    Remove {
        /// Host name; see 'holdfast host list'
        host: String,
    },
}

pub(crate) async fn run(args: Administer<HostCommand>) -> Result<()> {
    let (admin, json, mut command) = (Box::pin(args.admin.connect()), args.admin.json, args.command);
    if let HostCommand::Drain { host, .. } | HostCommand::Remove { host } | HostCommand::Maintenance { host, .. } =
        &mut command
        && host.contains(':')
    {
        *host = hosts::name_in(&Box::pin(args.admin.connect()).await?.cluster().await?, host);
    }
    match command {
        HostCommand::List => list(&admin.await?.cluster().await?.nodes, json),
        HostCommand::CanStop(check) => can_stop::run(&check, &args.admin).await,
        HostCommand::Maintenance { host, duration, .. } => maintain(&admin.await?, &host, duration, json).await,
        HostCommand::Drain { host, cancel: false } => {
            hosts::drain(&admin.await?, &host, &mut tasks::observer(json)).await?;
            if !json {
                println!("host {host} is drained; stop its service, then run 'holdfast host remove {host}'");
            }
            Ok(())
        }
        HostCommand::Drain { host, cancel: true } => {
            hosts::cancel_drain(&admin.await?, &host).await?;
            print(
                json,
                json!({ "host": host, "drained": false }),
                format!("drain cancelled; host {host} is back in service"),
            )
        }
        HostCommand::Remove { host } => {
            let admin = admin.await?;
            let nodes = hosts::remove(&admin, &host, &mut observer(json)).await?;
            let is_reinstalled = admin
                .cluster()
                .await
                .is_ok_and(|now| now.nodes.iter().any(|it| it.host == host && it.alive && !it.removed));
            let text = match nodes.iter().all(|node| node.member_disks.is_empty()) {
                _ if is_reinstalled => {
                    format!("removed the former nodes of host {host}; 'holdfast status' shows any rebuild")
                }
                true => format!("removed host {host} ({})", counted(nodes.len() as u64, "node")),
                false => {
                    format!("removed host {host}; it stays listed until its data is rebuilt (see 'holdfast status')")
                }
            };
            let text = match admin.security().await.map(|it| it.mode()) {
                Ok(Mode::Required) => format!("{text}\nthe credentials of these nodes are revoked"),
                _ => format!(
                    "{text}\nin an open cluster, these nodes rejoin if they are started again; erase their directories"
                ),
            };
            print(json, json!({ "host": host, "removed": nodes.iter().map(|node| node.node).collect::<Value>() }), text)
        }
    }
}

async fn maintain(admin: &Admin, host: &str, duration: Option<Duration>, json: bool) -> Result<()> {
    let nodes = hosts::maintain(admin, host, duration.unwrap_or_default().as_millis().try_into()?).await?;
    let is_deferred = nodes.iter().any(|node| node.is_excused);
    ensure!(
        duration.is_none() || nodes.iter().any(|it| it.maintenance_left_ms.is_some()),
        "the volume managers must be upgraded first"
    );
    let text = match duration.map(show_duration) {
        Some(time) if is_deferred => {
            format!("host {host} is in maintenance for {time}; before you stop it, run 'holdfast host can-stop {host}'")
        }
        Some(time) => format!(
            "host {host} is in maintenance for {time}, but nothing is deferred while another disk or host has failed; see 'holdfast status'"
        ),
        None => format!("host {host} is not in maintenance any more"),
    };
    print(
        json,
        json!({ "host": host, "maintenance_s": duration.map(|it| it.as_secs()), "is_deferred": is_deferred }),
        text,
    )
}

fn list(nodes: &[Node], json: bool) -> Result<()> {
    let mut hosts: BTreeMap<&str, Vec<&Node>> = BTreeMap::new();
    nodes.iter().for_each(|node| hosts.entry(&node.host).or_default().push(node));
    let maintenance_s =
        |nodes: &[&Node]| nodes.iter().filter_map(|it| it.maintenance_left_ms).max().map(|ms| ms.div_ceil(1000));
    let rows = hosts.iter().map(|(host, nodes)| {
        let names: Vec<String> = nodes.iter().map(|node| format!("{} {}", node.role().title(), node.node)).collect();
        let state = match nodes.iter().filter(|node| !node.alive).count() {
            0 => "online".to_owned(),
            count if count == nodes.len() => "offline".to_owned(),
            count => format!("{count} of {} offline", nodes.len()),
        };
        let planned =
            maintenance_s(nodes).map(|s| format!(", in maintenance for {}", show_duration(Duration::from_secs(s))));
        row![host, names.join(", "), state + &planned.unwrap_or_default()]
    });
    let entries = hosts
        .iter()
        .map(|(host, of)| json!({ "host": host, "maintenance_s": maintenance_s(of), "nodes": of.iter().copied().map(node_json).collect::<Value>() }));
    print(json, entries.collect::<Value>(), listing(["HOST", "NODES", "STATE"], rows))
}
