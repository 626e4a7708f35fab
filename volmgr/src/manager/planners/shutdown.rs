//! Orderly stops (decision 11): finds the volumes that a stop makes unavailable, and follows the flush of their clients.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_common::{DiskId, NodeId, VolumeId};
use holdfast_proto::cluster::cluster_command::Op;
use holdfast_proto::cluster::{NodeStart, SetHealing, Shutdown};
use holdfast_proto::control::{
    FlushReport, OutageNotice, Role, ShutdownProgress, ShutdownRequest, TableReport, VolumeState,
};

use crate::manager::facts::Facts;
use crate::manager::view::View;
use crate::state::{ClusterState, VolumeInfo};

/// The planner of the notices that make mounts flush before their volume becomes unavailable.
#[derive(Debug, Default)]
pub(crate) struct Outages {
    /// Volumes with clients. The rank of a report is its term, and whether it is the leader's.
    mounted: BTreeMap<VolumeId, ((u64, bool), FlushReport)>,
    notices: BTreeMap<VolumeId, u64>,
    notices_count: u64,
}

impl Outages {
    /// Reports of followers count too: a table whose leader has just stopped still has clients.
    pub(crate) fn note(&mut self, report: &TableReport) {
        let (volume, rank) = (VolumeId(report.volume), (report.term, report.leader));
        // Stopped nodes cannot repeat their announcement to a new leader, so it takes the notice over from the table.
        if let Some(flush) = report.flush.filter(|flush| flush.flushed_for != 0)
            && self.mounted.get(&volume).is_none_or(|(_, known)| known.flushed_for == 0)
        {
            self.notices.entry(volume).or_insert(flush.flushed_for);
        }
        if report.leader || self.mounted.get(&volume).is_none_or(|(known, _)| *known <= rank) {
            match report.flush {
                Some(flush) => self.mounted.insert(volume, (rank, flush)),
                None => self.mounted.remove(&volume),
            };
        }
    }

    pub(crate) fn notices(&self) -> Vec<OutageNotice> {
        self.notices.iter().map(|(volume, number)| OutageNotice { volume: volume.0, number: *number }).collect()
    }

    /// Gives notice to the mounted volumes that the remaining servers cannot serve, and withdraws all other notices.
    pub(crate) fn review(&mut self, facts: Facts<'_>) {
        let state = facts.state;
        self.mounted.retain(|volume, _| active(state, *volume).is_some());
        let former = std::mem::take(&mut self.notices);
        if former.is_empty() && facts.reports.nodes.stopping(state).next().is_none() && !state.is_shutting_down() {
            return;
        }
        let staying = staying(facts);
        let Self { mounted, notices, notices_count } = self;
        for volume in mounted.keys().filter(|id| active(state, **id).is_some_and(|it| !staying.suffice_for(state, it)))
        {
            let number = former.get(volume).copied().unwrap_or_else(|| {
                *notices_count += 1;
                (facts.me.term.0 << 32) + *notices_count
            });
            notices.insert(*volume, number);
        }
    }

    pub(crate) fn progress(&mut self, facts: Facts<'_>) -> ShutdownProgress {
        let state = facts.state;
        self.review(facts);
        let running = servers(facts, |node| facts.is_alive(node));
        let staying = staying(facts);
        let mut metanodes = state.nodes_of(Role::Metanode).filter(|(id, _)| running.nodes.contains(id));
        let mut progress = ShutdownProgress {
            stopping: facts.reports.nodes.stopping(state).map(|node| node.0).collect(),
            causes_outage: state.volumes().values().any(|it| !staying.suffice_for(state, it) && running.can_write(it)),
            incomplete: metanodes.any(|(id, _)| !facts.was_heard(id)),
            ..ShutdownProgress::default()
        };
        for (volume, number) in &self.notices {
            let (info, (_, report)) = (&state.volumes()[volume], self.mounted[volume]);
            if !running.can_write(info) {
                progress.unavailable.push(info.name.clone());
                continue;
            }
            progress.clients_count = progress.clients_count.saturating_add(report.sessions_count);
            progress.leaving_count = progress.leaving_count.saturating_add(report.leaving_count);
            progress.unflushed.extend((report.flushed_for != *number).then(|| info.name.clone()));
        }
        progress
    }
}

/// Some of the nodes, with their healthy disks.
struct Servers {
    nodes: BTreeSet<NodeId>,
    disks: BTreeSet<DiskId>,
}

impl Servers {
    fn are_majority_of(&self, members: &BTreeSet<NodeId>) -> bool {
        2 * members.intersection(&self.nodes).count() > members.len()
    }

    /// Whether they suffice to flush to the volume.
    fn can_write(&self, info: &VolumeInfo) -> bool {
        self.are_majority_of(info.replicas.wanted())
            && info.storage.current_layouts().all(|(layout, _)| info.is_writable(layout, &self.disks))
    }

    /// Without the volume managers, a later stop could not be announced.
    fn suffice_for(&self, state: &ClusterState, info: &VolumeInfo) -> bool {
        self.are_majority_of(state.volmgrs().wanted()) && self.can_write(info)
    }
}

fn entry(nodes: Vec<NodeStart>) -> Op {
    Op::SetHealing(SetHealing { shutdown: Some(Shutdown { nodes }), ..SetHealing::default() })
}

fn has_generation(state: &ClusterState, node: NodeId, generation: u64) -> bool {
    state.nodes().get(&node).is_some_and(|known| known.generation == generation)
}

fn active(state: &ClusterState, volume: VolumeId) -> Option<&VolumeInfo> {
    state.volumes().get(&volume).filter(|info| info.state == VolumeState::Active)
}

/// The entry that prepares or cancels a cluster shutdown, if one is needed.
pub(crate) fn plan_shutdown(state: &ClusterState, request: &ShutdownRequest) -> Option<Op> {
    if request.cancel {
        return state.is_shutting_down().then(|| entry(Vec::new()));
    }
    let members = state.nodes().iter().filter(|(_, node)| !node.removed);
    let nodes: Vec<_> = members.map(|(id, node)| NodeStart { node: id.0, generation: node.generation }).collect();
    (nodes != state.shutdown_nodes()).then(|| entry(nodes))
}

/// A shutdown is over when every node has restarted or is offline.
pub(crate) fn ended_shutdown(facts: Facts<'_>) -> Option<Op> {
    let state = facts.state;
    let still_runs =
        |it: &NodeStart| has_generation(state, NodeId(it.node), it.generation) && facts.is_alive(NodeId(it.node));
    (state.is_shutting_down() && !state.shutdown_nodes().iter().any(still_runs)).then(|| entry(Vec::new()))
}

fn servers(facts: Facts<'_>, includes: impl Fn(NodeId) -> bool) -> Servers {
    let failed = View::new(facts).failed_disks();
    let nodes = || facts.state.nodes().iter().filter(|(id, _)| includes(**id));
    let disks = nodes().flat_map(|(_, node)| node.disks.keys().copied()).filter(|disk| !failed.contains(disk));
    Servers { nodes: nodes().map(|(id, _)| *id).collect(), disks: disks.collect() }
}

/// Only nodes that this leader has heard: the others may have announced their stop to its predecessor.
fn staying(facts: Facts<'_>) -> Servers {
    servers(facts, |node| {
        !facts.state.is_shutting_down() && !facts.reports.nodes.is_stopping(facts.state, node) && facts.is_heard(node)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::manager::fixture::{Fixture, leading};

    #[test]
    fn mounts_have_notice_while_the_stops_would_cost_their_table_its_majority() {
        let (mut it, mut outages) = (Fixture::new(), Outages::default());
        let volume = it.add_volume(1);
        let flush = Some(FlushReport { sessions_count: 1, ..FlushReport::default() });
        outages.note(&it.report(2, volume, TableReport { flush, ..leading() }));
        let notices_after_stop = |node| {
            it.reports.nodes.note_stop(NodeId(node), 1);
            outages.review(it.facts());
            outages.notices().len()
        };
        assert_eq!([3, 4].map(notices_after_stop), [0, 1]);
        it.restart(4);
        outages.review(it.facts());
        assert!(outages.notices().is_empty());
    }
}
