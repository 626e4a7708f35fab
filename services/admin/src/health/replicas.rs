//! Metadata replicas whose metanode is online, and that still provide no redundancy. Pure.

use holdfast_proto::control::{LaggingReplica, Node, Volume};

use super::problem::{Grade, Problem};
use crate::cluster::name_of;
use crate::text::{counted, show_ms};
use crate::volume::is_leaderless;

pub(super) fn of_volume(volume: &Volume, nodes: &[Node]) -> Vec<Problem> {
    let problem = |LaggingReplica { node, behind_ms, entries_count, stop_reason, is_damaged }: &LaggingReplica| {
        let name = name_of(nodes.iter().find(|it| it.node == *node)?);
        if *is_damaged {
            let text = format!(
                "the metadata replica on {name} is damaged ({stop_reason}); it is replaced once the others have a quorum without it; check that disk, and see 'holdfast volume show {}'",
                volume.name
            );
            return Some(Problem { node: Some(*node), ..Grade::Degraded.of("replica_damaged", text) });
        }
        let (kind, state) = if stop_reason.is_empty() {
            let (time, changes) = (show_ms(*behind_ms), counted(*entries_count, "change"));
            (
                "replica_lagging",
                format!("has not caught up for {time}, and is {changes} behind; check its disk and network"),
            )
        } else {
            ("replica_stopped", format!("has stopped ({stop_reason}); run 'systemctl restart holdfast' on its host"))
        };
        let text = format!("the metadata replica on {name} {state}, or run 'holdfast metanode replace {node}'");
        Some(Problem { node: Some(*node), ..Grade::Degraded.of(kind, text) })
    };
    volume.lagging_replicas.iter().filter_map(problem).collect()
}

/// Damage that leaves too few replicas for a quorum, even with all metanodes running.
pub(super) fn of_lost_quorum(volume: &Volume) -> Option<Problem> {
    let is_damaged = |node| volume.lagging_replicas.iter().any(|it| it.node == node && it.is_damaged);
    let (damaged, intact): (Vec<_>, Vec<_>) = volume.metanodes.iter().partition(|it| is_damaged(it.node));
    if damaged.is_empty() || intact.len() > damaged.len() || !is_leaderless(volume) {
        return None;
    }
    let remedy = match intact.iter().max_by_key(|it| it.alive) {
        Some(survivor) => format!("run 'holdfast volume recover {} --from {}'", volume.name, survivor.node),
        None => format!("restore an export with 'holdfast volume import-metadata {} FILE'", volume.name),
    };
    let text = format!(
        "unavailable: the metadata is damaged on {} of {}; the files are kept: put back intact copies and restart, or {remedy}",
        damaged.len(),
        counted(volume.metanodes.len() as u64, "metanode")
    );
    Some(Grade::Unavailable.of("no_leader", text))
}

#[cfg(test)]
mod tests {
    use holdfast_proto::control::Endpoint;

    use super::*;

    fn remedy(replicas_count: u64, damaged: &[u64]) -> Option<String> {
        let endpoint = |node| Endpoint { node, alive: true, ..Endpoint::default() };
        let lagging = |&node| LaggingReplica { node, is_damaged: true, ..LaggingReplica::default() };
        let volume = Volume {
            name: "demo".to_owned(),
            metanodes: (1..=replicas_count).map(endpoint).collect(),
            lagging_replicas: damaged.iter().map(lagging).collect(),
            state: holdfast_proto::control::VolumeState::Active.into(),
            ..Volume::default()
        };
        Some(of_lost_quorum(&volume)?.text.split('\'').nth(1)?.to_owned())
    }

    #[test]
    fn damage_that_costs_the_quorum_names_what_is_left() {
        assert_eq!([remedy(3, &[]), remedy(3, &[1]), remedy(5, &[1, 2])], [None, None, None]);
        assert_eq!(remedy(3, &[1, 3]).unwrap(), "holdfast volume recover demo --from 2");
        assert_eq!(remedy(1, &[1]).unwrap(), "holdfast volume import-metadata demo FILE");
    }
}
