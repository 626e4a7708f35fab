//! Views of the volume manager's description of a cluster. Pure.

use holdfast_proto::control::{Cluster, Disk, Node, Role, VolmgrPart};

/// The nodes of one role.
pub fn nodes_of(cluster: &Cluster, role: Role) -> impl Iterator<Item = &Node> {
    cluster.nodes.iter().filter(move |node| node.role() == role)
}

/// Every disk of these nodes, with its node.
pub fn disks_of(nodes: &[Node]) -> impl Iterator<Item = (&Node, &Disk)> + Clone {
    nodes.iter().flat_map(|node| node.disks.iter().map(move |disk| (node, disk)))
}

/// The label of one of a node's disks, if it has one.
pub fn label_of(node: &Node, disk: u64) -> Option<&str> {
    node.disk_labels.iter().find(|it| it.disk == disk).map(|it| it.label.as_str())
}

/// Volume managers that are online and have not been added.
pub fn spare_volmgrs(cluster: &Cluster) -> impl Iterator<Item = &Node> {
    nodes_of(cluster, Role::Volmgr).filter(|node| node.alive && node.part() == VolmgrPart::Waiting)
}

/// Volume managers that replicate the cluster state.
pub fn member_volmgrs(cluster: &Cluster) -> impl Iterator<Item = &Node> {
    nodes_of(cluster, Role::Volmgr).filter(|node| node.part() != VolmgrPart::Waiting)
}

/// Their addresses, as a value for the `volmgrs` setting.
pub fn volmgr_list(cluster: &Cluster) -> String {
    member_volmgrs(cluster).map(|node| node.address.as_str()).collect::<Vec<_>>().join(",")
}

/// A node as messages name it: "datanode 7 at 10.0.0.7:7402".
pub fn name_of(node: &Node) -> String {
    format!("{} {} at {}", node.role().title(), node.node, node.address)
}
