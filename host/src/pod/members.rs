//! Makes the cluster's membership follow the pods.

use std::collections::BTreeSet;

use anyhow::{Context as _, Result, bail, ensure};
use holdfast_admin::Admin;
use holdfast_admin::cluster::{member_volmgrs, nodes_of, spare_volmgrs};
use holdfast_proto::control::{
    ChangeVolmgrsRequest, Cluster, LabelNodeRequest, RemoveNodeRequest, ReplaceMetanodeRequest, Role, VolmgrPart,
};

use super::site::Site;

/// The limit of a label. The name of a Kubernetes node may be longer; nodes that then share a label count as one host.
const LABEL_CHARS_MAX: usize = 64;

/// Labels the pod's nodes with their host. Fails until all are online at the pod's address.
pub(super) async fn label(site: &Site, admin: &Admin, cluster: &Cluster, own: &BTreeSet<u64>) -> Result<()> {
    let host: String = site.args.host.chars().take(LABEL_CHARS_MAX).collect();
    let nodes = || cluster.nodes.iter().filter(|node| own.contains(&node.node));
    for node in nodes().filter(|node| node.host != host) {
        admin.label_node(LabelNodeRequest { node: node.node, host: Some(host.clone()), ..Default::default() }).await?;
    }
    for role in &site.roles {
        let address = role.listen.to_string();
        let is_online = nodes().any(|node| node.address == address && node.alive && !node.unheard);
        ensure!(is_online, "{} is not online", role.title());
    }
    Ok(())
}

/// Whether this many volume managers and metanodes have joined. They need not be online.
pub(super) fn is_complete(cluster: &Cluster, quorum_count: usize) -> bool {
    member_volmgrs(cluster).count().min(nodes_of(cluster, Role::Metanode).count()) >= quorum_count
}

/// Takes the next step in removing a node whose directory is gone, and returns whether that was the last. Its successor has another id,
/// and gets its votes by a change of membership, so no voter ever forgets what it has promised.
pub(super) async fn retire(admin: &Admin, cluster: &Cluster, id: u64) -> Result<bool> {
    let Some(node) = cluster.nodes.iter().find(|node| node.node == id) else {
        // Only now: as long as the cluster lists the node, its disk is of use if it turns up again.
        let mut all = admin.credentials().await?.into_iter().filter_map(|record| record.claims);
        if let Some(claims) = all.find(|claims| claims.node().is_some_and(|grant| grant.node == id)) {
            admin.revoke_credential(&claims.name).await?;
        }
        return Ok(true);
    };
    if node.removed {
        return Ok(false);
    }
    ensure!(!node.alive, "it still counts as online");
    if node.role() == Role::Volmgr && node.part() != VolmgrPart::Waiting {
        let spare = spare_volmgrs(cluster).next().context("no spare volume manager is online")?;
        Box::pin(admin.change_volmgrs(ChangeVolmgrsRequest { add: vec![spare.node], remove: vec![id] })).await?;
        return Ok(false);
    }
    if node.role() == Role::Metanode {
        admin.replace_metanode(ReplaceMetanodeRequest { node: id, ..Default::default() }).await?;
    }
    if !node.member_disks.is_empty()
        && let Some(volume) = admin.volumes().await?.iter().find(|volume| volume.unreadable_groups > 0)
    {
        bail!("volume '{}' may need it; bring its claim back, or run 'holdfast node remove {id}'", volume.name);
    }
    admin.remove_node(RemoveNodeRequest { node: id, disk: 0 }).await?;
    Ok(false)
}
