//! `holdfast volmgr list|add|remove|replace`: the volume managers that keep the cluster's state.

use std::time::Duration;

use anyhow::{Result, bail};
use holdfast_proto::control::{ChangeVolmgrsRequest, Cluster, Node, Role, VolmgrPart};
use serde_json::{Value, json};
use tokio::time::Instant;
use tonic::Code;

use crate::admin::survey::members_of;
use crate::admin::{connect, refused};
use crate::args::{AdminArgs, VolmgrChange, volmgr_address};
use crate::nodes;
use crate::output::listing;
use crate::status::silence_of;

/// Longest time in which a change is tried again: whoever leads may be the one that is to go.
const RETRY_MAX: Duration = Duration::from_secs(30);
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// Shows them.
pub(crate) async fn list(args: AdminArgs) -> Result<()> {
    let json = args.json;
    print(&nodes::show(args).await?, json);
    Ok(())
}

/// Changes them, and waits until that is done.
pub(crate) async fn change(change: VolmgrChange) -> Result<()> {
    let (admin, mut request) = match change {
        VolmgrChange::Add { nodes, admin } => (admin, ChangeVolmgrsRequest { add: nodes, remove: Vec::new() }),
        VolmgrChange::Remove { nodes, admin } => (admin, ChangeVolmgrsRequest { add: Vec::new(), remove: nodes }),
        VolmgrChange::Replace { node, by, admin } => {
            (admin, ChangeVolmgrsRequest { add: vec![by], remove: vec![node] })
        }
    };
    let (json, address) = (admin.json, volmgr_address(admin.volmgr.clone()));
    if request.add.is_empty() && request.remove.is_empty() {
        request.add = waiting(&nodes::show(admin).await?);
        if request.add.is_empty() {
            bail!(
                "no volume manager waits to be added; format one on another host with 'holdfast volmgr format --join', and start it with 'holdfast volmgr serve'"
            );
        }
    }
    let removes = !request.remove.is_empty();
    let cluster = ask(&address, request).await?;
    print(&cluster, json);
    if removes {
        remind_of_lists(&cluster);
    }
    Ok(())
}

/// To be called when a volume manager has left. On standard error, because scripts read the output.
pub(crate) fn remind_of_lists(cluster: &Cluster) {
    eprintln!(
        "the volume managers are now {}. Running nodes and mounts learn that by themselves; update 'volmgrs' in each host's configuration, $HOLDFAST_VOLMGR and fstab",
        members_of(cluster)
    );
}

/// Asks until it is done: a repetition changes nothing more.
pub(crate) async fn ask(address: &str, request: ChangeVolmgrsRequest) -> Result<Cluster> {
    let deadline = Instant::now() + RETRY_MAX;
    loop {
        let answer = connect(address).await?.change_volmgrs(request.clone()).await;
        match answer {
            Ok(cluster) => return Ok(cluster.into_inner()),
            Err(status) if status.code() == Code::Unavailable && Instant::now() < deadline => {
                tokio::time::sleep(RETRY_PAUSE).await;
            }
            Err(status) => return Err(refused(&status)),
        }
    }
}

fn all(cluster: &Cluster) -> impl Iterator<Item = &Node> {
    cluster.nodes.iter().filter(|node| node.role() == Role::Volmgr)
}

/// Those that have registered, run, and keep nothing yet.
pub(crate) fn waiting(cluster: &Cluster) -> Vec<u64> {
    all(cluster).filter(|node| node.alive && node.part() == VolmgrPart::Waiting).map(|node| node.node).collect()
}

fn part_of(node: &Node) -> &'static str {
    match node.part() {
        VolmgrPart::Waiting => "waits to be added",
        VolmgrPart::Member => "member",
        VolmgrPart::Leader => "leader",
    }
}

fn print(cluster: &Cluster, json: bool) {
    if json {
        let line = |node: &Node| json!({ "id": node.node, "address": node.address, "alive": node.alive, "part": node.part().as_str_name().to_lowercase() });
        println!("{}", all(cluster).map(line).collect::<Value>());
        return;
    }
    let line = |node: &Node| {
        let state = if node.alive { "alive".to_owned() } else { format!("silent for {}", silence_of(node)) };
        vec![node.node.to_string(), node.address.clone(), state, part_of(node).to_owned()]
    };
    print!("{}", listing(["NODE", "ADDRESS", "STATE", "PART"], all(cluster).map(line)));
}
