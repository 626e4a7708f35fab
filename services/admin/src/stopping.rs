//! Decides whether some nodes can stop now without making anything unavailable (decision 11). Pure, except for [`check`].

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use holdfast_proto::control::{Cluster, ListVolumesRequest, Node, Remainder, Role, Volume, VolumeState};

use crate::client::Admin;
use crate::cluster::{member_volmgrs, name_of, nodes_of};
use crate::error::{Error, Result};
use crate::volume::spare_shards;

/// The protocol level from which metanodes report moving slots, and volume managers count them.
const MOVES_PROTOCOL_LEVEL: u32 = 8;

/// A reason not to stop.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Obstacle {
    /// Its kind, as released in JSON.
    pub code: &'static str,
    /// The name of the affected volume.
    pub volume: Option<String>,
    text: String,
    /// Whether waiting is useless: the layout needs these nodes even while all others are healthy.
    pub is_permanent: bool,
}

impl Obstacle {
    fn passing(code: &'static str, text: impl Into<String>) -> Self {
        Self { code, volume: None, text: text.into(), is_permanent: false }
    }
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.volume {
            Some(name) => write!(f, "volume '{name}': {}", self.text),
            None => f.write_str(&self.text),
        }
    }
}

/// The IDs of the nodes with this host label.
pub fn nodes_on(cluster: &Cluster, host: &str) -> Vec<u64> {
    cluster.nodes.iter().filter(|node| node.host == host).map(|node| node.node).collect()
}

/// The obstacles to stopping these nodes together; none if that is safe. It reserves nothing.
pub async fn check(admin: &Admin, nodes: &[u64]) -> Result<Vec<Obstacle>> {
    let before = admin.cluster().await?;
    let listed = admin.list_volumes(ListVolumesRequest { without: nodes.to_vec(), ..Default::default() }).await?;
    if !nodes.is_empty() && listed.remainders.len() != listed.volumes.len() {
        return Err(Error::BadResponse("effect of the stop on each volume"));
    }
    let after = admin.cluster().await?;
    // A node that came or went during the listing must not make the stop look safe, or an obstacle permanent.
    let mut found = obstacles(&after, &listed.volumes, &listed.remainders, nodes);
    if found.iter().all(|it| it.is_permanent) && found != obstacles(&before, &listed.volumes, &listed.remainders, nodes)
    {
        found = vec![Obstacle::passing("changed", "the cluster changed during the check")];
    }
    Ok(found)
}

/// The decision of [`check`]. `remainders` has one for each volume, in the same order.
pub fn obstacles(cluster: &Cluster, volumes: &[Volume], remainders: &[Remainder], nodes: &[u64]) -> Vec<Obstacle> {
    let stop = Stop::new(cluster, nodes);
    let volmgrs: Vec<u64> = member_volmgrs(cluster).map(|node| node.node).collect();
    let mut found = Vec::from_iter(stop.of_quorum("volmgr_quorum", "the volume managers", &volmgrs, &volmgrs));
    for (volume, remainder) in volumes.iter().zip(remainders).filter(|(it, _)| it.state() == VolumeState::Active) {
        let both = [stop.of_metadata(volume, remainder), stop.of_data(volume, remainder)];
        found.extend(both.into_iter().flatten().map(|it| Obstacle { volume: Some(volume.name.clone()), ..it }));
    }
    found
}

fn is_ready(node: &Node) -> bool {
    node.alive && !node.unready
}

/// A new leader cannot tell yet whether this node runs.
fn is_unreported(node: &Node) -> bool {
    node.alive && (node.unheard || node.protocol_level.is_none())
}

struct Stop<'a> {
    nodes: BTreeMap<u64, &'a Node>,
    /// Without those that are offline already.
    stopping: BTreeSet<u64>,
    /// Another datanode, of which some data is out of service.
    impaired: Option<&'a Node>,
    /// A datanode with data stops during a drain or rebalance, and servers that await their upgrade do not say which slots move.
    meets_unknown_moves: bool,
}

impl<'a> Stop<'a> {
    fn new(cluster: &'a Cluster, ids: &[u64]) -> Self {
        let nodes: BTreeMap<u64, &Node> = cluster.nodes.iter().map(|node| (node.node, node)).collect();
        let stopping: BTreeSet<u64> =
            ids.iter().copied().filter(|id| nodes.get(id).is_some_and(|it| it.alive)).collect();
        let holders = || nodes_of(cluster, Role::Datanode).filter(|node| !node.member_disks.is_empty());
        let impaired = holders().filter(|node| !stopping.contains(&node.node)).filter(|node| {
            !is_ready(node) || node.disks.iter().any(|disk| !disk.healthy && node.member_disks.contains(&disk.disk))
        });
        let impaired = impaired.min_by_key(|node| (is_unreported(node), node.alive));
        let is_moving = cluster.healing.as_ref().is_some_and(|healing| healing.balancing)
            || holders().any(|node| node.leaving_disks.iter().any(|disk| node.member_disks.contains(disk)));
        let mut reporters = nodes_of(cluster, Role::Metanode).chain(member_volmgrs(cluster));
        let meets_unknown_moves = is_moving
            && holders().any(|node| stopping.contains(&node.node))
            && reporters.any(|node| node.protocol_level.is_some_and(|level| level < MOVES_PROTOCOL_LEVEL));
        Self { nodes, stopping, impaired, meets_unknown_moves }
    }

    /// `current` are the members that have caught up.
    fn of_quorum(&self, code: &'static str, group: &str, members: &[u64], current: &[u64]) -> Option<Obstacle> {
        let staying: Vec<u64> = members.iter().copied().filter(|id| !self.stopping.contains(id)).collect();
        let (ready, unready): (Vec<&Node>, Vec<&Node>) = staying
            .iter()
            .filter_map(|id| self.nodes.get(id).copied())
            .partition(|node| is_ready(node) && current.contains(&node.node));
        if staying.len() == members.len() || 2 * ready.len() > members.len() {
            return None;
        }
        let mut text = format!("{group} would have no quorum, with {} of {} left", ready.len(), members.len());
        for node in unready {
            let state = match node.alive {
                true if is_unreported(node) => "yet to report to the volume manager",
                true => "starting, stopping or catching up",
                false => "offline",
            };
            text += &format!("; {} is {state}", name_of(node));
        }
        Some(Obstacle { is_permanent: 2 * staying.len() <= members.len(), ..Obstacle::passing(code, text) })
    }

    fn of_metadata(&self, volume: &Volume, remainder: &Remainder) -> Option<Obstacle> {
        let members: Vec<u64> = volume.metanodes.iter().map(|replica| replica.node).collect();
        let loses_replica = members.iter().any(|id| self.stopping.contains(id));
        if loses_replica && (volume.replicas_change || volume.replicas_differ) {
            return Some(Obstacle::passing("replicas_change", "a metadata replica is being copied or replaced"));
        }
        // Only a leader knows of damaged chunks, and how far a replica is behind.
        let is_unknown = volume.leader_node == 0 && (loses_replica || remainder.lost_shards > 0);
        self.of_quorum("metadata_quorum", "its metadata replicas", &members, &remainder.current_replicas)
            .or_else(|| is_unknown.then(|| Obstacle::passing("no_leader", "its metadata has no leader")))
    }

    fn of_data(&self, volume: &Volume, remainder: &Remainder) -> Option<Obstacle> {
        let (code, effect) = match remainder {
            Remainder { unreadable: true, .. } => ("unreadable", "some data would be unreadable"),
            Remainder { unwritable: true, .. } => ("unwritable", "too few disks would be left for writes"),
            _ => return self.of_chunks(volume, remainder),
        };
        let cause = match self.impaired {
            Some(node) if is_unreported(node) => "some datanodes are yet to report to the volume manager".to_owned(),
            Some(node) => format!("{} or one of its disks is not in service", name_of(node)),
            None if remainder.awaits_moves => "shards are being moved to other disks".to_owned(),
            None => format!("its layout needs these disks: see 'holdfast volume show {}'", volume.name),
        };
        Some(Obstacle {
            is_permanent: self.impaired.is_none() && !remainder.awaits_moves,
            ..Obstacle::passing(code, format!("{effect}; {cause}"))
        })
    }

    /// Chunks can have fewer shards than their block groups suggest. Their counts do not say where they are, so the worst is assumed.
    fn of_chunks(&self, volume: &Volume, remainder: &Remainder) -> Option<Obstacle> {
        let is_exposed = volume.conversion.as_ref().is_some_and(|conversion| conversion.exposed_bytes > 0);
        // An unreported slot that moves is recorded on its new disk while the old one still serves it.
        let hides_slots = self.meets_unknown_moves && self.impaired.is_some();
        let counts = if volume.open_slots > 0 || is_exposed || hides_slots { &volume.chunks } else { &volume.damaged };
        let lost_shards = remainder.lost_shards.max(self.meets_unknown_moves.into());
        let is_at_risk = counts.iter().filter_map(|count| spare_shards(volume, count)).any(|spare| spare < lost_shards);
        is_at_risk.then(|| Obstacle::passing("degraded", "some data has too little redundancy until it is rebuilt"))
    }
}
