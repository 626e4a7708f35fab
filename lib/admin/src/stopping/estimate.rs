//! A pessimistic [`Remainder`] for volume managers below protocol level 5, which compute none. An upgrade begins with those. Pure.

use std::collections::BTreeSet;

use holdfast_proto::control::{Cluster, FailureDomain, Node, Remainder, Volume};

use crate::cluster::disks_of;
use crate::volume::storage_of;

/// The disks with data that would be out of service. Empty if the stop adds none.
#[derive(Default)]
pub(super) struct Outage {
    disks_count: usize,
    hosts_count: usize,
}

impl Outage {
    pub(super) fn new(cluster: &Cluster, stops: impl Fn(&Node) -> bool, is_ready: fn(&Node) -> bool) -> Self {
        let used = disks_of(&cluster.nodes).filter(|(node, disk)| node.member_disks.contains(&disk.disk));
        if !used.clone().any(|(node, disk)| stops(node) && disk.healthy) {
            return Self::default();
        }
        let out = used.filter(|(node, disk)| stops(node) || !is_ready(node) || !disk.healthy);
        let hosts: Vec<_> = out.map(|(node, _)| (&node.zone, &node.rack, &node.host)).collect();
        Self { disks_count: hosts.len(), hosts_count: BTreeSet::from_iter(hosts).len() }
    }

    pub(super) fn remainder(&self, volume: &Volume) -> Remainder {
        let mut domains = volume.layouts.iter().map(|layout| layout.failure_domain()).chain([volume.failure_domain()]);
        let is_spread = volume.crowded_groups == 0 && domains.all(|domain| domain >= FailureDomain::Host);
        let lost_shards =
            u32::try_from(if is_spread { self.hosts_count } else { self.disks_count }).unwrap_or(u32::MAX);
        let storage = storage_of(volume);
        let unwritable = storage.current_layouts().any(|(_, layout)| lost_shards >= layout.data_shards);
        Remainder {
            volume: volume.volume,
            current_replicas: volume.metanodes.iter().map(|replica| replica.node).collect(),
            lost_shards,
            unreadable: storage.layouts.iter().any(|layout| lost_shards > layout.parity_shards),
            unwritable,
            awaits_moves: false,
        }
    }
}
