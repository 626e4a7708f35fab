//! Disks that are emptied, as tables tell of them ([decision 15](../../../../docs/internals/decisions/0015-healing.md)).

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use holdfast_common::{DiskId, NodeId, VolumeId};
use holdfast_proto::cluster::{EndTask, StartDrain};
use holdfast_proto::control::{DrainRequest, Role, Task as Shown, TaskState, VolumeState};

use super::healing::Replacements;
use crate::manager::facts::Facts;
use crate::manager::view::View;
use crate::manager::{Denial, Sabotage};
use crate::placement::{Apart, Readiness, Shortage};
use crate::state::{GroupInfo, Refusal, Task, VolumeInfo};

/// Time over which the pace of a task is measured, and between two measurements. The remainder falls by a whole slot at a time, which may take
/// minutes.
const PACE_MS: u64 = 3_600_000;
const MEASURE_INTERVAL_MS: u64 = 10_000;

/// Time for every table's leader to hear of a task and to say what it needs: no news for anybody.
const ANSWER_NS_MAX: i64 = 10_000_000_000;

/// The slots and bytes that remain on a task's disks, summed over all tables.
#[derive(Clone, Debug, Default)]
struct Left {
    places_count: u64,
    bytes: u64,
    /// Volumes whose tables need them.
    volumes: BTreeSet<VolumeId>,
}

/// The pace of the running drains.
#[derive(Debug, Default)]
pub(crate) struct Drains {
    measured_ms: u64,
    /// By task, the bytes that were left at some moments of the last hour.
    of: BTreeMap<u64, VecDeque<(u64, u64)>>,
}

impl Drains {
    /// Bytes a second that left of late; 0 while it is not known.
    fn bytes_per_s(&self, task: u64) -> u64 {
        let samples = self.of.get(&task);
        let Some((first, last)) = samples.and_then(|samples| Some((samples.front()?, samples.back()?))) else {
            return 0;
        };
        first.1.saturating_sub(last.1).saturating_mul(1000) / last.0.saturating_sub(first.0).max(1)
    }

    /// Takes note of how far tasks are, now and then.
    pub(crate) fn measure(&mut self, facts: Facts<'_>) {
        let now_ms = facts.now.ms();
        if facts.state.tasks().is_empty() || now_ms.saturating_sub(self.measured_ms) < MEASURE_INTERVAL_MS {
            return;
        }
        let running = facts.state.tasks().iter().filter(|(_, task)| task.state == TaskState::Running);
        let left: BTreeMap<u64, u64> =
            running.filter_map(|(id, task)| Some((*id, left(facts, task).ok()?.bytes))).collect();
        self.measured_ms = now_ms;
        self.of.retain(|id, _| left.contains_key(id));
        for (id, bytes) in left {
            let samples = self.of.entry(id).or_default();
            samples.push_back((now_ms, bytes));
            samples.retain(|(at_ms, _)| now_ms.saturating_sub(*at_ms) <= PACE_MS);
        }
    }

    pub(crate) fn show(&self, facts: Facts<'_>, replacements: &Replacements, id: u64, task: &Task) -> Shown {
        let state = facts.state;
        let nodes: BTreeSet<NodeId> = task.disks.iter().filter_map(|disk| state.node_of_disk(*disk)).collect();
        let unsigned = |ns: i64| u64::try_from(ns).unwrap_or(0);
        let shown = Shown {
            task: id,
            state: task.state.into(),
            disks: task.disks.iter().map(|disk| disk.0).collect(),
            nodes: nodes.into_iter().map(|node| node.0).collect(),
            places_count: task.places_count,
            begun_ns: unsigned(task.begun_ns),
            ended_ns: unsigned(task.ended_ns),
            ..Shown::default()
        };
        if task.state != TaskState::Running {
            return shown;
        }
        let left = match left(facts, task) {
            Ok(left) => left,
            Err(reason) => {
                let is_new = facts.now.wall_ns.saturating_sub(task.begun_ns).saturating_abs() < ANSWER_NS_MAX;
                let held_back = if is_new { String::new() } else { reason };
                return Shown { places_left: task.places_count, held_back, ..shown };
            }
        };
        let bytes_per_s = self.bytes_per_s(id);
        let report = |id: &VolumeId| facts.reports.leaders.get(&(*id, state.volumes().get(id)?.incarnation));
        let is_wounded = || left.volumes.iter().filter_map(report).any(|known| known.report().open_slots > 0);
        let reasons = || left.volumes.iter().map(|volume| replacements.unfilled_reason(*volume, facts.now.ms()));
        let held_back = if state.is_healing_paused() {
            "healing is paused".to_owned()
        } else if is_wounded() && task.disks.is_disjoint(&state.member_disks()) {
            "other disks were lost; these disks may hold the last copies of their data until the rebuild completes"
                .to_owned()
        } else {
            reasons().find(|reason| !reason.is_empty()).unwrap_or_default()
        };
        Shown {
            places_left: left.places_count,
            places_count: task.places_count.max(left.places_count),
            bytes_left: left.bytes,
            bytes_per_s,
            left_ms: left.bytes.saturating_mul(1000).checked_div(bytes_per_s),
            held_back,
            ..shown
        }
    }
}

/// Checks that the disks can be emptied: others have to take what they have.
pub(crate) fn plan_drain(facts: Facts<'_>, request: DrainRequest) -> Result<StartDrain, Denial> {
    let state = facts.state;
    let nodes: Vec<NodeId> = match &request {
        DrainRequest { node: 0, disk, nodes } if nodes.is_empty() => {
            vec![state.node_of_disk(DiskId(*disk)).ok_or(Refusal::NoSuchDisk(DiskId(*disk)))?]
        }
        DrainRequest { node, nodes, .. } => {
            [node].into_iter().filter(|node| **node != 0).chain(nodes).map(|node| NodeId(*node)).collect()
        }
    };
    let mut disks = BTreeSet::new();
    for node in nodes {
        let known = state.nodes().get(&node).ok_or(Refusal::UnknownNode(node))?;
        if known.role != Role::Datanode {
            return Err(Denial::forbidden(format!(
                "node {node} is not a datanode; only datanodes and their disks can be drained"
            )));
        }
        if known.removed {
            return Err(Refusal::Removed(node).into());
        }
        disks.extend(known.disks.keys().copied().filter(|disk| request.disk == 0 || disk.0 == request.disk));
    }
    let is_under_way = state.tasks().values().any(|task| task.state != TaskState::Cancelled && task.disks == disks);
    if !is_under_way {
        check_room(facts, &disks)?;
    }
    Ok(StartDrain { disks: disks.into_iter().map(|disk| disk.0).collect() })
}

/// Whether the disks that would be left are enough for every volume, and have room.
fn check_room(facts: Facts<'_>, disks: &BTreeSet<DiskId>) -> Result<(), Denial> {
    let view = View::new(facts);
    let mut others = view.slot_candidates();
    others.retain(|candidate| candidate.readiness == Readiness::Ready && !disks.contains(&candidate.disk));
    let has_some = |group: &&GroupInfo| group.members.iter().any(|member| disks.contains(&member.disk));
    let volumes = facts.state.volumes().values().filter(|volume| volume.state != VolumeState::Deleting);
    for volume in volumes {
        let touched: BTreeSet<u32> = volume.groups.values().filter(has_some).map(|group| group.layout).collect();
        for layout in touched {
            let zones = view.pool(volume.layout(layout), Apart::Disks).zones_among(&others, |other| other.member());
            zones.map_err(|shortage| too_few_left(volume, layout, &shortage))?;
        }
    }
    let used = facts.reports.disks.by_node().values().flat_map(|reported| &reported.disks);
    let used_bytes: u64 = used.filter(|disk| disks.contains(&DiskId(disk.disk))).map(|disk| disk.used_bytes).sum();
    let free_bytes: u64 = others.iter().map(|candidate| candidate.free_bytes).sum();
    if used_bytes > free_bytes {
        return Err(Denial::forbidden(format!(
            "the other disks have {free_bytes} bytes free, but {used_bytes} bytes must be moved; add datanodes first"
        )));
    }
    Ok(())
}

/// The data that remains on a task's disks, or the reason why it is unknown.
fn left(facts: Facts<'_>, task: &Task) -> Result<Left, String> {
    let mut left = Left::default();
    let has_data = |volume: &&VolumeInfo| volume.state != VolumeState::Deleting && !volume.groups.is_empty();
    for (id, volume) in facts.state.volumes().iter().filter(|(_, volume)| has_data(volume)) {
        let report = facts.reports.leaders.get(&(*id, volume.incarnation)).map(|known| known.report());
        let Some(report) = report else {
            return Err(format!("no report from the metadata leader of volume '{}'", volume.name));
        };
        // Else it may not know of a group that one of the disks was given a place in.
        let knows_groups = report.groups_count >= volume.given_groups_count();
        for disk in &task.disks {
            let said = report.leaving.iter().find(|leaving| leaving.disk == disk.0);
            let Some(said) = said.filter(|_| knows_groups) else {
                return Err(format!(
                    "the metanodes of volume '{}' have not yet reported the data on these disks",
                    volume.name
                ));
            };
            left.places_count += said.places_count;
            left.volumes.extend((said.places_count > 0).then_some(*id));
            left.bytes += said.bytes;
        }
    }
    Ok(left)
}

/// A task that has come to its end: no table needs its disks, and none was given a place since.
pub(crate) fn ended_task(facts: Facts<'_>, has_unknown_data: impl Fn() -> bool) -> Option<EndTask> {
    let state = facts.state;
    let mut running = state.tasks().iter().filter(|(_, task)| task.state == TaskState::Running);
    let is_done = |task: &Task| {
        let is_unneeded = || left(facts, task).is_ok_and(|left| left.places_count == 0);
        facts.me.sabotage == Sabotage::DrainEndedEarly
            || (task.disks.is_disjoint(&state.member_disks()) && is_unneeded() && !has_unknown_data())
    };
    running.find(|(_, task)| is_done(task)).map(|(id, _)| EndTask { task: *id, cancelled: false })
}

fn too_few_left(volume: &VolumeInfo, layout: u32, Shortage { code, needed, found }: &Shortage) -> Denial {
    let left = if code.zones_count() == 0 { format!("{found} writable disks") } else { found.clone() };
    let is_current = volume.storage.current_layouts().any(|(number, _)| number == layout);
    let remedy =
        if is_current { "add datanodes first" } else { "wait until its data has been converted, or add datanodes" };
    Denial::forbidden(format!(
        "volume '{}' ({code}) needs {needed}, but only {left} would remain; {remedy}",
        volume.name
    ))
}

#[cfg(test)]
mod tests {
    use holdfast_proto::cluster::cluster_command::Op;
    use holdfast_proto::control::{LeavingDisk, TableReport};

    use super::*;
    use crate::manager::fixture::{Fixture, leading};

    fn needing(places_count: u64, bytes: u64) -> TableReport {
        TableReport { groups_count: 1, leaving: vec![LeavingDisk { disk: 4, places_count, bytes }], ..leading() }
    }

    #[test]
    fn a_drain_has_a_pace_and_ends_when_no_table_needs_its_disk() {
        let (mut it, mut drains) = (Fixture::new(), Drains::default());
        let volume = it.add_volume(1);
        let task = it.apply(Op::StartDrain(StartDrain { disks: vec![4] })).task;
        assert_eq!(ended_task(it.facts(), || false), None, "the table has not reported");
        for bytes in [1000, 500] {
            it.report(2, volume, needing(1, bytes));
            drains.measure(it.facts());
            it.pass(MEASURE_INTERVAL_MS, &[]);
        }
        let shown = drains.show(it.facts(), &Replacements::default(), task, &it.state.tasks()[&task]);
        assert_eq!((shown.bytes_per_s, shown.left_ms), (50, Some(10_000)));
        assert_eq!(ended_task(it.facts(), || false), None);
        it.report(2, volume, needing(0, 0));
        assert_eq!(ended_task(it.facts(), || true), None, "an unknown volume may have data on the disk");
        assert_eq!(ended_task(it.facts(), || false), Some(EndTask { task, cancelled: false }));
    }
}
