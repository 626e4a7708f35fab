//! `holdfast host ...`: lists, checks, drains and removes hosts with all their roles.

mod can_stop;

use std::collections::BTreeMap;

use anyhow::Result;
use clap::Subcommand;
use holdfast_admin::hosts;
use holdfast_admin::text::counted;
use holdfast_proto::control::Node;
use holdfast_proto::security::Mode;
use serde_json::{Value, json};

use super::inventory::node_json;
use super::tasks;
use crate::common::admin::{Administer, observer, print};
use crate::common::output::{listing, row};

const HOST_EXAMPLES: &str = "\
Examples:
  holdfast host drain 10.0.0.3    # volumes stay online
  systemctl stop holdfast         # on that host, after the drain
  holdfast host remove 10.0.0.3";

#[derive(Debug, Subcommand)]
#[command(after_help = HOST_EXAMPLES)]
pub(crate) enum HostCommand {
    /// List hosts and their nodes
    List,
    /// Check that stopping a host now would keep all volumes available
    CanStop(can_stop::CanStopArgs),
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
    if let HostCommand::Drain { host, .. } | HostCommand::Remove { host } = &mut command
        && host.contains(':')
    {
        *host = hosts::name_in(&Box::pin(args.admin.connect()).await?.cluster().await?, host);
    }
    match command {
        HostCommand::List => list(&admin.await?.cluster().await?.nodes, json),
        HostCommand::CanStop(check) => can_stop::run(&check, &args.admin).await,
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

fn list(nodes: &[Node], json: bool) -> Result<()> {
    let mut hosts: BTreeMap<&str, Vec<&Node>> = BTreeMap::new();
    nodes.iter().for_each(|node| hosts.entry(&node.host).or_default().push(node));
    let rows = hosts.iter().map(|(host, nodes)| {
        let names: Vec<String> = nodes.iter().map(|node| format!("{} {}", node.role().title(), node.node)).collect();
        let state = match nodes.iter().filter(|node| !node.alive).count() {
            0 => "online".to_owned(),
            count if count == nodes.len() => "offline".to_owned(),
            count => format!("{count} of {} offline", nodes.len()),
        };
        row![host, names.join(", "), state]
    });
    let entries = hosts
        .iter()
        .map(|(host, of)| json!({ "host": host, "nodes": of.iter().copied().map(node_json).collect::<Value>() }));
    print(json, entries.collect::<Value>(), listing(["HOST", "NODES", "STATE"], rows))
}
