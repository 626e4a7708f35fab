//! `holdfast host ...`: hosts with all their roles, listed, emptied before they go, and taken off the list.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Result, bail};
use holdfast_proto::control::{
    CancelTaskRequest, ChangeVolmgrsRequest, Cluster, DrainRequest, Node, RemoveNodeRequest, ReplaceMetanodeRequest,
    Role, Task, TaskState, VolmgrPart, VolumeState,
};
use serde_json::{Value, json};

use crate::admin::{Admin, cluster_of, connect, refused, volumes_of};
use crate::args::{AdminArgs, DrainArgs, HostArgs, HostCommand, volmgr_address};
use crate::output::listing;
use crate::{nodes, tasks, volmgrs};

/// Pause between two looks whether metadata has moved.
const PAUSE: Duration = Duration::from_millis(500);
/// So many pauses until a host that was stopped counts as silent: longer than the volume manager takes.
const SILENCE_PAUSES: usize = 12;

/// Runs the command.
pub(crate) async fn run(args: HostArgs) -> Result<()> {
    match args.command {
        HostCommand::List => {
            let (json, cluster) = (args.admin.json, nodes::show(args.admin).await?);
            print!("{}", if json { format!("{}\n", json_of(&cluster)) } else { text_of(&cluster) });
            Ok(())
        }
        HostCommand::Drain { host, cancel: false } => drain(args.admin, &host).await,
        HostCommand::Drain { host, cancel: true } => keep(args.admin, &host).await,
        HostCommand::Remove { host } => remove(args.admin, &host).await,
    }
}

/// Nodes by their host.
fn by_host(cluster: &Cluster) -> BTreeMap<&str, Vec<&Node>> {
    let mut hosts: BTreeMap<&str, Vec<&Node>> = BTreeMap::new();
    cluster.nodes.iter().for_each(|node| hosts.entry(&node.host).or_default().push(node));
    hosts
}

fn text_of(cluster: &Cluster) -> String {
    let row = |(host, nodes): (&str, Vec<&Node>)| {
        let names: Vec<String> = nodes.iter().map(|node| format!("{} {}", node.role().title(), node.node)).collect();
        let silent_count = nodes.iter().filter(|node| !node.alive).count();
        let state = match silent_count {
            0 => "alive".to_owned(),
            count if count == nodes.len() => "silent".to_owned(),
            count => format!("{count} of {} silent", nodes.len()),
        };
        vec![host.to_owned(), names.join(", "), state]
    };
    listing(["HOST", "NODES", "STATE"], by_host(cluster).into_iter().map(row))
}

fn json_of(cluster: &Cluster) -> Value {
    let nodes = |nodes: Vec<&Node>| nodes.into_iter().map(crate::status::json_of_node).collect::<Value>();
    by_host(cluster).into_iter().map(|(host, of)| json!({ "host": host, "nodes": nodes(of) })).collect()
}

fn nodes_of(cluster: &Cluster, host: &str) -> Result<Vec<Node>> {
    let nodes: Vec<Node> = cluster.nodes.iter().filter(|node| node.host == host).cloned().collect();
    if nodes.is_empty() {
        bail!("no node stands on host '{host}'; 'holdfast host list' shows those that there are");
    }
    Ok(nodes)
}

fn ids(nodes: &[Node], role: Role) -> Vec<u64> {
    nodes.iter().filter(|node| node.role() == role).map(|node| node.node).collect()
}

/// One kind of role after the other; what was done stays done when a step is refused, and may be repeated.
async fn drain(args: AdminArgs, host: &str) -> Result<()> {
    let (json, address) = (args.json, volmgr_address(args.volmgr.clone()));
    let mut admin = connect(&address).await?;
    let cluster = cluster_of(&mut admin).await?;
    let nodes = nodes_of(&cluster, host)?;
    let metanodes = replace_roles(&mut admin, &address, &cluster, &nodes, host).await?;
    let datanodes = ids(&nodes, Role::Datanode);
    if !datanodes.is_empty() {
        let request = DrainRequest { nodes: datanodes, ..Default::default() };
        tasks::drain(AdminArgs { volmgr: args.volmgr, json }, request, DrainArgs { wait: true }).await?;
    }
    wait_for_tables(&mut admin, &metanodes).await?;
    if !json {
        println!(
            "nothing depends on host {host} any more: stop its service, and take it off the list with 'holdfast host remove {host}'"
        );
    }
    Ok(())
}

/// Takes a drain back: the host keeps what it still has, and gets its part again.
async fn keep(args: AdminArgs, host: &str) -> Result<()> {
    let mut admin = connect(&volmgr_address(args.volmgr)).await?;
    let nodes = nodes_of(&cluster_of(&mut admin).await?, host)?;
    for node in ids(&nodes, Role::Metanode) {
        nodes::set_leaving(&mut admin, node, false).await?;
    }
    let datanodes = ids(&nodes, Role::Datanode);
    let of_host =
        |task: &Task| task.state() != TaskState::Cancelled && task.nodes.iter().all(|id| datanodes.contains(id));
    for task in tasks::list(&mut admin).await?.into_iter().filter(of_host) {
        admin.cancel_task(CancelTaskRequest { task: task.task }).await.map_err(|status| refused(&status))?;
    }
    match args.json {
        true => println!("{}", json!({ "host": host, "drained": false })),
        false => println!("host {host} keeps what it still has, and gets its part again"),
    }
    Ok(())
}

/// Has others take what the host's volume managers and metanodes keep; these metanodes.
async fn replace_roles(
    admin: &mut Admin,
    address: &str,
    cluster: &Cluster,
    nodes: &[Node],
    host: &str,
) -> Result<Vec<u64>> {
    replace_volmgrs(address, cluster, nodes, host).await?;
    let metanodes = ids(nodes, Role::Metanode);
    for node in &metanodes {
        let request = ReplaceMetanodeRequest { node: *node, ..Default::default() };
        admin.replace_metanode(request).await.map_err(|status| refused(&status))?;
        nodes::set_leaving(admin, *node, true).await?;
    }
    Ok(metanodes)
}

/// Has others keep the cluster's state in the place of the host's volume managers.
async fn replace_volmgrs(address: &str, cluster: &Cluster, nodes: &[Node], host: &str) -> Result<()> {
    let is_member = |node: &&Node| node.role() == Role::Volmgr && node.part() != VolmgrPart::Waiting;
    let remove: Vec<u64> = nodes.iter().filter(is_member).map(|node| node.node).collect();
    let elsewhere = |id: &u64| cluster.nodes.iter().any(|node| node.node == *id && node.host != host);
    let add: Vec<u64> = volmgrs::waiting(cluster).into_iter().filter(elsewhere).take(remove.len()).collect();
    if remove.is_empty() {
        return Ok(());
    }
    if add.len() < remove.len() {
        bail!(
            "host {host} has a volume manager that keeps the cluster's state, and no other one waits to take its place: start one on another host first ('holdfast volmgr format --join'), or go back to one with 'holdfast volmgr remove'"
        );
    }
    volmgrs::remind_of_lists(&volmgrs::ask(address, ChangeVolmgrsRequest { add, remove }).await?);
    Ok(())
}

async fn wait_for_tables(admin: &mut Admin, metanodes: &[u64]) -> Result<()> {
    loop {
        let mut volumes = volumes_of(admin).await?;
        // Nobody takes those of a deleted volume.
        volumes.retain(|volume| volume.state() != VolumeState::Deleting);
        let mut replicas = volumes.iter().flat_map(|volume| &volume.metanodes);
        if !replicas.any(|replica| metanodes.contains(&replica.node)) {
            return Ok(());
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Takes a host off the list that does not run. What it kept and nobody took yet goes to others.
async fn remove(args: AdminArgs, host: &str) -> Result<()> {
    let (json, address) = (args.json, volmgr_address(args.volmgr));
    let mut admin = connect(&address).await?;
    let cluster = wait_for_silence(&mut admin, host).await?;
    let nodes = nodes_of(&cluster, host)?;
    let metanodes = replace_roles(&mut admin, &address, &cluster, &nodes, host).await?;
    wait_for_tables(&mut admin, &metanodes).await?;
    let mut holds_data = false;
    for node in &nodes {
        let request = RemoveNodeRequest { node: node.node, disk: 0 };
        let removed = admin.remove_node(request).await.map_err(|status| refused(&status))?.into_inner();
        holds_data |= !removed.member_disks.is_empty();
    }
    match json {
        true => {
            println!("{}", json!({ "host": host, "removed": nodes.iter().map(|node| node.node).collect::<Vec<_>>() }))
        }
        false if holds_data => println!(
            "host {host} is given up; it is listed until what it had is rebuilt on others, and 'holdfast status' shows how far that is"
        ),
        false => println!("host {host} is off the list, with {} nodes", nodes.len()),
    }
    Ok(())
}

/// A service that was stopped a moment ago still counts as running.
async fn wait_for_silence(admin: &mut Admin, host: &str) -> Result<Cluster> {
    for _ in 0..SILENCE_PAUSES {
        let cluster = cluster_of(admin).await?;
        if !nodes_of(&cluster, host)?.iter().any(|node| node.alive) {
            return Ok(cluster);
        }
        tokio::time::sleep(PAUSE).await;
    }
    bail!("host {host} runs: empty it with 'holdfast host drain {host}', and stop its service first")
}
