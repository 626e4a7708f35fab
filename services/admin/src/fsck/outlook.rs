//! Predicts the repair of the shards that `fsck` misses, from the same facts that `status` shows. Pure.

use std::collections::BTreeSet;

use holdfast_proto::control::{Cluster, Node, Volume};
use holdfast_proto::stores::is_store;

use crate::cluster::name_of;
use crate::text::show_ms;

/// `unreached` are the disks that did not answer `fsck`.
pub(super) fn of(cluster: &Cluster, volume: &Volume, unreached: &BTreeSet<u64>) -> String {
    let healing = cluster.healing.clone().unwrap_or_default();
    // Nodes with such a disk that the cluster has not given up.
    let is_awaited = |node: &&Node| {
        node.disks.iter().any(|disk| unreached.contains(&disk.disk) && !node.lost_disks.contains(&disk.disk))
    };
    let awaited: Vec<&Node> = cluster.nodes.iter().filter(is_awaited).collect();
    if unreached.iter().copied().any(is_store) {
        "an object store is unreachable, and its data is not rebuilt; see 'holdfast store list'".to_owned()
    } else if healing.paused {
        "nothing is rebuilt while healing is paused: run 'holdfast resume-healing'".to_owned()
    } else if !awaited.is_empty() && !healing.held_back.is_empty() {
        format!(
            "unreachable shards are not being rebuilt: {}. Restart the nodes, or remove them with 'holdfast host remove' or 'holdfast node remove'",
            healing.held_back
        )
    } else if !volume.held_back.is_empty() {
        format!("the rebuild is blocked: {}", volume.held_back)
    } else if let Some(left_ms) = awaited.iter().filter_map(|node| node.lost_in_ms).min() {
        format!("the rebuild starts in {} unless the unreachable disks return", show_ms(left_ms))
    } else if let Some(node) = awaited.first() {
        let node = name_of(node);
        format!("unreachable shards are not being rebuilt because {node} is online; check the network from this host")
    } else {
        "the shards are rebuilt automatically; 'holdfast status' shows the progress".to_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_proto::control::{Disk, Healing};

    fn outlook(change: fn(&mut Node, &mut Healing, &mut Volume)) -> String {
        let mut node = Node { disks: vec![Disk { disk: 1, ..Disk::default() }], ..Node::default() };
        let (mut healing, mut volume) = (Healing::default(), Volume::default());
        change(&mut node, &mut healing, &mut volume);
        of(&Cluster { nodes: vec![node], healing: Some(healing), ..Cluster::default() }, &volume, &BTreeSet::from([1]))
    }

    #[test]
    fn a_rebuild_is_promised_only_when_nothing_holds_it_back() {
        let cases = [
            (outlook(|node, _, _| node.lost_disks = vec![1]), "rebuilt automatically"),
            (outlook(|_, healing, _| healing.paused = true), "'holdfast resume-healing'"),
            (outlook(|_, healing, _| healing.held_back = "a host".into()), "not being rebuilt: a host. Restart"),
            (outlook(|node, _, _| node.lost_in_ms = Some(42_000)), "starts in 42 s"),
            (outlook(|node, _, _| node.alive = true), "check the network"),
            (
                outlook(|node, _, volume| (node.lost_disks, volume.held_back) = (vec![1], "no disk".into())),
                "the rebuild is blocked: no disk",
            ),
        ];
        for (said, wanted) in cases {
            assert!(said.contains(wanted), "{said}");
        }
    }
}
