//! Hosts in maintenance, whose outage is only a note while nothing else has failed. Pure.

use std::collections::BTreeMap;

use holdfast_proto::control::{Cluster, Node};

use super::problem::{Grade, Problem};
use crate::text::show_ms;

/// The problems of volumes and of the cluster that the absence of a host causes.
const CONSEQUENCES: [&str; 2] = ["bare_groups", "held_back"];

pub(super) fn of_cluster(cluster: &Cluster) -> impl Iterator<Item = Problem> {
    let planned = cluster.nodes.iter().filter_map(|it| Some((&it.host, (it.maintenance_left_ms?, it.is_excused))));
    BTreeMap::from_iter(planned).into_iter().map(|(host, (left_ms, is_excused))| {
        let effect = if is_excused { "its rebuild and alerts are deferred" } else { "nothing is deferred, because another disk or host has failed" };
        let text = format!(
            "host {host} is in maintenance for another {}, and {effect}; to end that, run 'holdfast host maintenance {host} --end'",
            show_ms(left_ms)
        );
        Grade::Note.of("maintenance", text)
    })
}

/// Lowers a problem to a note if an excused host explains it. Unavailable data is never excused.
pub(super) fn excuse(problem: &mut Problem, cluster: &Cluster) {
    let mut excused = cluster.nodes.iter().filter(|it| it.is_excused);
    let is_out = |node: &Node| !node.alive || node.disks.iter().any(|disk| !disk.healthy);
    let is_explained = match problem.node {
        Some(id) => excused.any(|it| it.node == id),
        None => CONSEQUENCES.contains(&problem.kind) && excused.any(is_out),
    };
    if is_explained && problem.grade < Grade::Unavailable {
        problem.grade = Grade::Note;
    }
}
