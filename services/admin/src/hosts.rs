//! Drains and removes a host with all of its roles. If a step fails, the earlier ones stay in effect, and the operation can be repeated.

use std::time::Duration;

use holdfast_common::Backoff;
use holdfast_control::poll_until;
use holdfast_proto::control::{
    CancelTaskRequest, ChangeVolmgrsRequest, Cluster, DrainRequest, LabelNodeRequest, Node, RemoveNodeRequest,
    ReplaceMetanodeRequest, Role, TaskState, VolmgrPart, Volume, VolumeState,
};

use crate::client::Admin;
use crate::cluster::{member_volmgrs, nodes_of, spare_volmgrs, superseded};
use crate::error::{Error, Result};
use crate::event::{Event, Observer};
use crate::tasks;
use crate::volume::has_replica_on;

/// Time until a stopped host must count as offline: longer than the volume manager takes to notice.
const OFFLINE_WAIT: Duration = Duration::from_secs(6);

/// Moves all state, metadata and data off a host, and waits until nothing depends on it.
pub async fn drain(admin: &Admin, host: &str, observer: Observer<'_>) -> Result<()> {
    let cluster = cluster_with(admin, host).await?;
    let leaving = ids_on(host, cluster.nodes.iter());
    let metanodes = replace_roles(admin, &cluster, host, &leaving, observer).await?;
    let nodes = ids_on(host, nodes_of(&cluster, Role::Datanode));
    if !nodes.is_empty() {
        let task = admin.drain(DrainRequest { nodes, ..Default::default() }).await?;
        tasks::wait(admin, task.task, observer).await?;
    }
    wait_for_replicas(admin, &metanodes).await
}

/// Cancels a drain: the host keeps what it still has, and receives data and metadata again.
pub async fn cancel_drain(admin: &Admin, host: &str) -> Result<()> {
    let cluster = cluster_with(admin, host).await?;
    for node in ids_on(host, nodes_of(&cluster, Role::Metanode)) {
        admin.label_node(LabelNodeRequest { node, leaving: Some(false), ..Default::default() }).await?;
    }
    let datanodes = ids_on(host, nodes_of(&cluster, Role::Datanode));
    for task in admin.drains().await? {
        if task.state() != TaskState::Cancelled && task.nodes.iter().all(|node| datanodes.contains(node)) {
            admin.cancel_task(CancelTaskRequest { task: task.task }).await?;
        }
    }
    Ok(())
}

/// Puts the nodes of a host into maintenance for this long from now. 0 ends it.
pub async fn maintain(admin: &Admin, host: &str, duration_ms: u64) -> Result<Vec<Node>> {
    let (cluster, mut nodes) = (cluster_with(admin, host).await?, Vec::new());
    for node in ids_on(host, cluster.nodes.iter()) {
        let request = LabelNodeRequest { node, maintenance_ms: Some(duration_ms), ..Default::default() };
        nodes.push(admin.label_node(request).await?);
    }
    Ok(nodes)
}

/// Removes an offline host, or the former nodes of a reinstalled one, and returns the nodes. Data on their `member_disks` is still
/// to be rebuilt.
pub async fn remove(admin: &Admin, host: &str, observer: Observer<'_>) -> Result<Vec<Node>> {
    // A service that was stopped a moment ago still counts as online.
    admin.await_cluster(OFFLINE_WAIT, |cluster| is_offline(cluster, host)).await?;
    let cluster = cluster_with(admin, host).await?;
    let leaving = removable(&cluster, host);
    if leaving.is_empty() {
        return Err(Error::HostOnline(host.to_owned()));
    }
    let metanodes = replace_roles(admin, &cluster, host, &leaving, observer).await?;
    wait_for_replicas(admin, &metanodes).await?;
    let mut removed = Vec::new();
    for node in leaving {
        removed.push(admin.remove_node(RemoveNodeRequest { node, disk: 0 }).await?);
    }
    Ok(removed)
}

/// Returns the cluster once its spare volume managers are online, or have had time for that. After a slow start, a spare is
/// ready before the leader has its first heartbeat.
pub async fn wait_for_spares(admin: &Admin) -> Result<Cluster> {
    const LIMIT: Duration = Duration::from_secs(20);
    let is_awaited = |node: &Node| node.part() == VolmgrPart::Waiting && !node.alive && !node.removed;
    admin.await_cluster(LIMIT, |cluster| !nodes_of(cluster, Role::Volmgr).any(is_awaited)).await
}

/// Adds spare volume managers, once enough are online for `wanted` members. Returns whether the quorum has at least that many.
pub async fn grow_quorum(admin: &Admin, wanted: usize) -> Result<bool> {
    let cluster = admin.cluster().await?;
    let missing_count = wanted.saturating_sub(member_volmgrs(&cluster).count());
    let add: Vec<u64> = spare_volmgrs(&cluster).map(|node| node.node).take(missing_count).collect();
    let has_enough = add.len() == missing_count;
    if has_enough && !add.is_empty() {
        admin.change_volmgrs(ChangeVolmgrsRequest { add, remove: Vec::new() }).await?;
    }
    Ok(has_enough)
}

/// A host's name as the cluster spells it. The name that an IPv6 address gives has brackets, which may be left out.
#[must_use]
pub fn name_in(cluster: &Cluster, host: &str) -> String {
    let has = |name: &str| cluster.nodes.iter().any(|node| node.host == name);
    let bracketed = host.parse::<std::net::Ipv6Addr>().ok().map(|address| format!("[{address}]"));
    bracketed.filter(|name| !has(host) && has(name)).unwrap_or_else(|| host.to_owned())
}

/// The cluster, provided that it has this host.
async fn cluster_with(admin: &Admin, host: &str) -> Result<Cluster> {
    let cluster = admin.cluster().await?;
    let is_known = cluster.nodes.iter().any(|node| node.host == host);
    is_known.then_some(cluster).ok_or_else(|| Error::NoSuchHost(host.to_owned()))
}

fn ids_on<'a>(host: &str, nodes: impl Iterator<Item = &'a Node>) -> Vec<u64> {
    nodes.filter(|node| node.host == host).map(|node| node.node).collect()
}

/// Replaces the host's volume managers that are `leaving`, starts to replace such metanodes, and returns the latter.
async fn replace_roles(
    admin: &Admin,
    cluster: &Cluster,
    host: &str,
    leaving: &[u64],
    observer: Observer<'_>,
) -> Result<Vec<u64>> {
    let remove = ids_on(host, member_volmgrs(cluster).filter(|node| leaving.contains(&node.node)));
    let cluster = if remove.is_empty() { cluster } else { &wait_for_spares(admin).await? };
    let mut spares: Vec<&Node> = spare_volmgrs(cluster).filter(|node| !leaving.contains(&node.node)).collect();
    // With a successor on the same host, the lists of volume managers stay valid.
    spares.sort_by_key(|node| node.host != host);
    spares.truncate(remove.len());
    let add: Vec<u64> = spares.iter().map(|node| node.node).collect();
    if add.len() < remove.len() {
        return Err(Error::NoSpareVolmgr(host.to_owned()));
    }
    if !remove.is_empty() {
        let changed = admin.change_volmgrs(ChangeVolmgrsRequest { add, remove }).await?;
        if spares.iter().any(|node| node.host != host) {
            observer(Event::VolmgrRemoved(&changed));
        }
    }
    let metanodes = ids_on(host, nodes_of(cluster, Role::Metanode).filter(|node| leaving.contains(&node.node)));
    for node in &metanodes {
        admin.replace_metanode(ReplaceMetanodeRequest { node: *node, ..Default::default() }).await?;
    }
    Ok(metanodes)
}

/// Waits until these metanodes have no replicas. Those of a deleted volume are never moved.
async fn wait_for_replicas(admin: &Admin, metanodes: &[u64]) -> Result<()> {
    let needs_them = |volume: &Volume| {
        volume.state() != VolumeState::Deleting && metanodes.iter().any(|node| has_replica_on(volume, *node))
    };
    poll_until(Backoff::STEADY, || admin.volumes(), |volumes| !volumes.iter().any(needs_them)).await.map(drop)
}

fn is_offline(cluster: &Cluster, host: &str) -> bool {
    !cluster.nodes.iter().any(|node| node.host == host && node.alive)
}

fn removable(cluster: &Cluster, host: &str) -> Vec<u64> {
    if is_offline(cluster, host) { ids_on(host, cluster.nodes.iter()) } else { ids_on(host, superseded(cluster)) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_running_host_loses_only_the_nodes_that_newer_ones_have_superseded() {
        let node = |node, address: &str, alive| Node {
            node,
            address: address.into(),
            host: "a".into(),
            alive,
            ..Node::default()
        };
        let beside = |third| {
            let nodes = vec![node(2, "a:1", false), node(3, "a:2", false), third];
            removable(&Cluster { nodes, ..Cluster::default() }, "a")
        };
        assert_eq!(beside(node(4, "a:1", true)), [2]);
        assert_eq!(beside(node(4, "a:1", false)), [2, 3, 4]);
        for other in [node(4, "a:3", true), node(1, "a:1", true), Node { unheard: true, ..node(4, "a:1", true) }] {
            assert!(beside(other).is_empty());
        }
    }
}
