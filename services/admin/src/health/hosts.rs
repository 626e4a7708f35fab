//! Problems of rebuilding whole hosts. Pure.

use std::collections::BTreeSet;

use holdfast_proto::control::Cluster;

use super::problem::{Grade, Problem};

pub(super) fn of_cluster(cluster: &Cluster) -> impl Iterator<Item = Problem> {
    let waiting = cluster.healing.iter().flat_map(|healing| &healing.hosts_without_space);
    waiting.map(|host| without_space(host)).chain(of_unset_grace(cluster))
}

fn without_space(host: &str) -> Problem {
    let text = format!(
        "offline host {host} is not being rebuilt, because the other disks would be over 90% full; start it, add disks with the same labels in its zone, or force the rebuild with 'holdfast host remove {host}'"
    );
    Grade::Degraded.of("held_back", text)
}

/// Offers the setting to an upgraded cluster in which it would have an effect.
fn of_unset_grace(cluster: &Cluster) -> Option<Problem> {
    let is_unset = cluster.healing.as_ref()?.host_grace_ms.is_none();
    let holders = || cluster.nodes.iter().filter(|node| !node.removed && !node.member_disks.is_empty());
    let hosts: BTreeSet<_> = holders().map(|node| (&node.zone, &node.rack, &node.host)).collect();
    let text = "an offline host with several datanodes would not be rebuilt automatically; run 'holdfast cluster set --host-grace 1h', or keep this with '--host-grace off'";
    (is_unset && (2..holders().count()).contains(&hosts.len())).then(|| Grade::Note.of("host_grace_unset", text))
}

#[cfg(test)]
mod tests {
    use holdfast_proto::control::{Healing, Node};

    use super::*;

    fn kinds(hosts: &str, healing: Healing) -> Vec<&'static str> {
        let nodes =
            hosts.chars().map(|host| Node { host: host.into(), member_disks: vec![1], ..Node::default() }).collect();
        let cluster = Cluster { nodes, healing: Some(healing), ..Cluster::default() };
        of_cluster(&cluster).map(|problem| problem.kind).collect()
    }

    #[test]
    fn the_setting_is_offered_until_it_is_chosen_and_a_lack_of_space_is_reported() {
        assert_eq!(kinds("aab", Healing::default()), ["host_grace_unset"]);
        for (hosts, host_grace_ms) in [("aab", Some(0)), ("aaa", None), ("abc", None)] {
            assert!(kinds(hosts, Healing { host_grace_ms, ..Healing::default() }).is_empty());
        }
        let full = Healing { host_grace_ms: Some(1), hosts_without_space: vec!["a".into()], ..Healing::default() };
        assert_eq!(kinds("aab", full), ["held_back"]);
    }
}
