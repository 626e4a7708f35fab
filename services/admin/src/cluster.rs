//! Views of the volume manager's description of a cluster. Pure.

use std::collections::BTreeMap;

use holdfast_proto::control::{Cluster, Disk, Node, Role, VolmgrPart};

/// The nodes of one role.
pub fn nodes_of(cluster: &Cluster, role: Role) -> impl Iterator<Item = &Node> {
    cluster.nodes.iter().filter(move |node| node.role() == role)
}

/// The disks that a new volume can use.
pub fn healthy_disks_count(cluster: &Cluster) -> usize {
    nodes_of(cluster, Role::Datanode).filter(|it| !it.removed).flat_map(|it| &it.disks).filter(|it| it.healthy).count()
}

/// Every disk of these nodes, with its node.
pub fn disks_of(nodes: &[Node]) -> impl Iterator<Item = (&Node, &Disk)> + Clone {
    nodes.iter().flat_map(|node| node.disks.iter().map(move |disk| (node, disk)))
}

/// The space of some disks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Space {
    /// Shards, including parity.
    pub used_bytes: u64,
    /// Free space.
    pub available_bytes: u64,
    /// The size of their file systems.
    pub total_bytes: u64,
}

impl Space {
    /// A file system that several disks of a machine share counts once.
    pub fn of<'a>(disks: impl IntoIterator<Item = (&'a Node, &'a Disk)>) -> Self {
        let (mut used_bytes, mut file_systems) = (0, BTreeMap::new());
        for (node, disk) in disks {
            let machine = node.address.rsplit_once(':').map(|(machine, _)| machine);
            let own = (disk.file_system == 0).then_some(disk.disk);
            file_systems.insert((machine, disk.file_system, own), disk);
            used_bytes += disk.used_bytes;
        }
        let available_bytes = file_systems.values().map(|disk| disk.available_bytes).sum();
        Self { used_bytes, available_bytes, total_bytes: file_systems.values().map(|disk| disk.total_bytes).sum() }
    }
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

/// The newer node that runs in the place of an offline one, as after a reinstallation. Pods reuse addresses, so the host must match too.
pub fn successor_of<'a>(node: &Node, nodes: &'a [Node]) -> Option<&'a Node> {
    let mut newer = nodes.iter().filter(|it| !node.alive && it.alive && !it.unheard && it.node > node.node);
    newer.find(|it| it.role == node.role && it.address == node.address && it.host == node.host)
}

/// The nodes that have a [successor](successor_of).
pub(crate) fn superseded(cluster: &Cluster) -> impl Iterator<Item = &Node> {
    cluster.nodes.iter().filter(|node| successor_of(node, &cluster.nodes).is_some())
}

/// Whether the volume manager at one of these addresses leads.
pub fn is_led_by<'a>(cluster: &Cluster, addresses: impl IntoIterator<Item = &'a str>) -> bool {
    let leader = cluster.nodes.iter().find(|node| node.part() == VolmgrPart::Leader);
    leader.is_some_and(|node| addresses.into_iter().any(|it| it == node.address))
}
