//! `holdfast node ...`, `metanode list` and `metanode replace`.

use anyhow::{Context as _, Result};
use holdfast_admin::cluster::{name_of, nodes_of};
use holdfast_admin::volume::has_replica_on;
use holdfast_proto::control::{DrainRequest, LabelNodeRequest, Node, RemoveNodeRequest, ReplaceMetanodeRequest, Role};
use serde_json::{Value, json};

use crate::admin::print;
use crate::args::{AdminArgs, NodeArgs, NodeCommand, ReplaceArgs};
use crate::output::listing;
use crate::status::{disks_text, node_json, nodes_text};
use crate::tasks;

pub(crate) async fn run(args: NodeArgs) -> Result<()> {
    let (admin, json) = (args.admin.connect().await?, args.admin.json);
    match args.command {
        NodeCommand::List => {
            let nodes = admin.cluster().await?.nodes;
            print(json, nodes.iter().map(node_json).collect::<Value>(), nodes_text(&nodes))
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
            print(json, value, removal_of(&name_of(&removed), held_data))
        }
        NodeCommand::Label { node, zone, rack, host } => {
            let node = admin.label_node(LabelNodeRequest { node, zone, rack, host, leaving: None }).await?;
            let value = json!({ "node": node.node, "zone": node.zone, "rack": node.rack, "host": node.host });
            print(json, value, format!("node {}: {}", node.node, location_of(&node)))
        }
    }
}

/// Reports the removal of a node or a disk.
pub(crate) fn removal_of(name: &str, held_data: bool) -> String {
    match held_data {
        true => format!("removed {name}; its data will be rebuilt on other disks (see 'holdfast status')"),
        false => format!("removed {name}; no data depended on it"),
    }
}

fn location_of(node: &Node) -> String {
    let named = [("zone", &node.zone), ("rack", &node.rack), ("host", &node.host)];
    let labels = named.iter().filter(|(_, label)| !label.is_empty()).map(|(kind, label)| format!("{kind} {label}"));
    labels.collect::<Vec<_>>().join(", ")
}

/// Lists the metanodes, with the volumes that have a replica on each.
pub(crate) async fn list_metanodes(args: AdminArgs) -> Result<()> {
    let admin = args.connect().await?;
    let (cluster, volumes) = (admin.cluster().await?, admin.volumes().await?);
    let entry = |node: &Node| {
        let names: Vec<&str> = volumes.iter().filter(|it| has_replica_on(it, node.node)).map(|it| &*it.name).collect();
        let state = match (node.alive, node.leaving) {
            (false, _) => "offline",
            (true, true) => "draining",
            (true, false) => "online",
        };
        let value = json!({ "id": node.node, "address": node.address, "alive": node.alive, "leaving": node.leaving, "volumes": names });
        (value, vec![node.node.to_string(), node.address.clone(), state.to_owned(), names.join(", ")])
    };
    let (values, rows): (Vec<_>, Vec<_>) = nodes_of(&cluster, Role::Metanode).map(entry).unzip();
    print(args.json, values, listing(["NODE", "ADDRESS", "STATE", "VOLUMES"], rows))
}

/// Moves a metanode's replica of one volume, or of all if `volume` is empty.
pub(crate) async fn replace_metanode(ReplaceArgs { node, by, admin }: ReplaceArgs, volume: String) -> Result<()> {
    let request = ReplaceMetanodeRequest { node, by: by.unwrap_or(0), volume };
    let moved = admin.connect().await?.replace_metanode(request).await?;
    let text = match moved.join(", ").as_str() {
        "" => format!("metanode {node} has no metadata replicas"),
        names => format!(
            "moving metadata replicas off metanode {node}: {names}\nif it is online, keep it running until 'holdfast volume show NAME' no longer lists it"
        ),
    };
    print(admin.json, json!({ "node": node, "volumes": moved }), text)
}
