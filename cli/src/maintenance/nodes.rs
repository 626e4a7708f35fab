//! `holdfast node ...`.

use anyhow::{Context as _, Result};
use clap::{ArgGroup, Subcommand};
use holdfast_admin::Admin;
use holdfast_admin::cluster::name_of;
use holdfast_admin::volume::rebuild_prospect;
use holdfast_proto::control::{DrainRequest, LabelNodeRequest, Node, RemoveNodeRequest, Role};
use serde_json::json;

use super::inventory::{disks_text, node_json, nodes_text};
use super::tasks::{self, DRAIN_HELP, DrainArgs};
use crate::common::admin::{Administer, print, print_all};

const NODE_EXAMPLES: &str = "\
Examples:
  holdfast node list
  holdfast node drain 7 --wait    # retire a working datanode
  holdfast node remove 7          # remove a drained or failed datanode";

#[derive(Debug, Subcommand)]
#[command(after_help = NODE_EXAMPLES)]
pub(crate) enum NodeCommand {
    /// List nodes and their IDs
    List,
    /// Show a node and its disks
    Show {
        /// Node ID
        node: u64,
    },
    /// Move all data off a running datanode without reducing redundancy
    #[command(after_help = DRAIN_HELP)]
    Drain {
        /// Node ID
        node: u64,
        #[command(flatten)]
        drain: DrainArgs,
    },
    /// Set a node's failure domains: zone, rack and host
    #[command(after_help = LABEL_HELP, group(ArgGroup::new("labels").required(true).multiple(true)))]
    Label {
        /// Node ID
        node: u64,
        /// Zone: nodes that share power, network or a building
        #[arg(long, group = "labels")]
        zone: Option<String>,
        /// Rack within the zone
        #[arg(long, group = "labels")]
        rack: Option<String>,
        /// Host within the rack [default: the host in the node's address]
        #[arg(long, group = "labels")]
        host: Option<String>,
    },
    /// Remove a drained or permanently lost node, and rebuild its data now
    #[command(after_help = REMOVE_HELP)]
    #[command(alias = "delete")]
    Remove {
        /// Node ID
        node: u64,
    },
}

const LABEL_HELP: &str = "\
Labels apply to new volumes and to the choice of replacement disks. An empty value removes a label.

Examples:
  holdfast node label 7 --zone east --rack r12
  holdfast node label 7 --host ''";

const REMOVE_HELP: &str = "\
Without this command, the data of an offline datanode is rebuilt after the grace period, and not at
all while more than a third of the datanodes are offline. A running node cannot be
removed. Its credential is revoked; in an open cluster, it rejoins if it is started again.

A metanode can be removed once it holds no replicas; see 'holdfast metanode replace'.";

pub(crate) async fn run(args: Administer<NodeCommand>) -> Result<()> {
    let (admin, json) = (args.admin.connect().await?, args.admin.json);
    match args.command {
        NodeCommand::List => {
            let nodes = admin.cluster().await?.nodes;
            print_all(json, &nodes, node_json, nodes_text(&nodes))
        }
        NodeCommand::Show { node: id } => {
            let node = admin.cluster().await?.nodes.into_iter().find(|node| node.node == id);
            let node = node.with_context(|| format!("no node {id} in this cluster; see 'holdfast node list'"))?;
            let (one, location) = (std::slice::from_ref(&node), location_of(&node));
            let disks = if node.role() == Role::Datanode { disks_text(one) } else { String::new() };
            let text = format!("{}\nLocation: {location}\nStarts: {}\n\n{disks}", nodes_text(one), node.generation);
            print(json, node_json(&node), text)
        }
        NodeCommand::Drain { node, drain } => {
            tasks::drain(&admin, DrainRequest { node, ..Default::default() }, drain.wait, json).await
        }
        NodeCommand::Remove { node } => {
            let removed = admin.remove_node(RemoveNodeRequest { node, disk: 0 }).await?;
            let held_data = !removed.member_disks.is_empty();
            let value = json!({ "node": node, "address": removed.address, "held_data": held_data });
            print(json, value, removal_of(&admin, &name_of(&removed), held_data).await)
        }
        NodeCommand::Label { node, zone, rack, host } => {
            let node = admin.label_node(LabelNodeRequest { node, zone, rack, host, ..Default::default() }).await?;
            let value = json!({ "node": node.node, "zone": node.zone, "rack": node.rack, "host": node.host });
            print(json, value, format!("node {}: {}", node.node, location_of(&node)))
        }
    }
}

/// Reports the removal of a node or a disk.
pub(crate) async fn removal_of(admin: &Admin, name: &str, held_data: bool) -> String {
    if !held_data {
        return format!("removed {name}; no data depended on it");
    }
    match admin.volumes().await {
        Ok(volumes) => format!("removed {name}; its data {} (see 'holdfast status')", rebuild_prospect(&volumes)),
        Err(error) => {
            format!("removed {name}; cannot tell whether its data can be rebuilt: {error} (see 'holdfast status')")
        }
    }
}

fn location_of(node: &Node) -> String {
    let named = [("zone", &node.zone), ("rack", &node.rack), ("host", &node.host)];
    let labels = named.iter().filter(|(_, label)| !label.is_empty()).map(|(kind, label)| format!("{kind} {label}"));
    labels.collect::<Vec<_>>().join(", ")
}
