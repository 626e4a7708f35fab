//! A judged cluster as a screen for people and as JSON for programs.

use std::collections::BTreeMap;

use holdfast_proto::control::{Disk, Node, Role, Volume, VolumeState};
use serde_json::{Value, json};

use super::Status;
use super::health::{Health, STATES, state_of};
use super::problems::{Grade, Problem, silence_of};
use crate::output::{listing, show_size};
use crate::{chunks, healing, levels, tasks, volume};

/// Problems on a screen: of a hundred datanodes that are silent at once nobody wants to read each.
const PROBLEMS_SHOWN_MAX: usize = 12;

const NODE_COLUMNS: [&str; 8] = ["NODE", "ROLE", "ADDRESS", "STATE", "DISKS", "USED", "FREE", "LEVEL"];

pub(super) fn text_of(status: &Status) -> String {
    let volumes = if status.volumes.is_empty() { String::new() } else { format!("\n{}", volumes_of(&status.volumes)) };
    let nodes =
        if status.cluster.nodes.is_empty() { String::new() } else { format!("\n{}", nodes_of(&status.cluster.nodes)) };
    let tasks = if status.tasks.is_empty() { String::new() } else { format!("\n{}", tasks::table_of(&status.tasks)) };
    let chunks = chunks::matrix_of(&status.volumes).map(|matrix| format!("\n{matrix}")).unwrap_or_default();
    format!("{}{}{nodes}{volumes}{chunks}{tasks}", verdict_of(status), list_of(&status.problems))
}

fn verdict_of(status: &Status) -> String {
    let verdict = match status.grade() {
        Grade::Note => return format!("The cluster is healthy: {}.\n", extent_of(status)),
        Grade::Mending => "No data is in danger, but not all is as it should be:",
        Grade::Danger => "DATA IS IN DANGER, and all of it can still be read:",
        Grade::OutOfReach => "SOME DATA CANNOT BE READ OR WRITTEN:",
    };
    format!("{verdict}\n")
}

fn extent_of(status: &Status) -> String {
    let nodes = |role| status.cluster.nodes.iter().filter(|node| node.role() == role && node.alive).count();
    let count = |count: usize, name: &str| format!("{count} {name}{}", if count == 1 { "" } else { "s" });
    let (metanodes, datanodes) = (nodes(Role::Metanode), nodes(Role::Datanode));
    let volumes = count(status.volumes.len(), "volume");
    format!("{}, {} and {volumes}", count(metanodes, "metanode"), count(datanodes, "datanode"))
}

fn list_of(problems: &[Problem]) -> String {
    let mut lines: Vec<String> =
        problems.iter().take(PROBLEMS_SHOWN_MAX).map(|problem| format!("- {}\n", problem.text)).collect();
    if let Some(more) = problems.len().checked_sub(PROBLEMS_SHOWN_MAX).filter(|more| *more > 0) {
        lines.push(format!("- and {more} more, which --json lists\n"));
    }
    lines.concat()
}

fn row<const N: usize>(cells: [&str; N]) -> Vec<String> {
    cells.map(str::to_owned).to_vec()
}

/// Metanodes first.
pub(crate) fn nodes_of(nodes: &[Node]) -> String {
    let mut nodes: Vec<&Node> = nodes.iter().collect();
    nodes.sort_by_key(|node| (node.role, node.node));
    let line = |node: &&Node| {
        let state = if node.alive { "alive".to_owned() } else { format!("silent for {}", silence_of(node)) };
        let mut cells = row([&node.node.to_string(), node.role().title(), &node.address, &state]);
        if node.role() == Role::Datanode {
            let (used, free) = space_of(node);
            cells.extend([disks_of(node), show_size(used), show_size(free)]);
        }
        cells.resize(NODE_COLUMNS.len() - 1, String::new());
        cells.push(levels::cell(node.protocol_level));
        cells
    };
    listing(NODE_COLUMNS, nodes.iter().map(line))
}

/// A node's disks by their states, as in "3 healthy, 1 failed".
fn disks_of(node: &Node) -> String {
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    node.disks.iter().for_each(|disk| *counts.entry(state_of(node, disk)).or_default() += 1);
    let shown = STATES.into_iter().filter_map(|state| Some((state, counts.get(state)?)));
    shown.map(|(state, count)| format!("{count} {state}")).collect::<Vec<_>>().join(", ")
}

/// Each disk by itself.
pub(crate) fn disks_of_all(nodes: &[Node]) -> String {
    let line = |(node, disk): (&Node, &Disk)| {
        let (number, datanode) = (disk.disk.to_string(), node.node.to_string());
        let (used, free) = (show_size(disk.used_bytes), show_size(disk.available_bytes));
        let damaged = if disk.damaged_shards == 0 { "-".to_owned() } else { disk.damaged_shards.to_string() };
        let health = Health::of_disk(node, disk).name();
        row([&number, &datanode, &node.address, health, state_of(node, disk), &used, &free, &damaged])
    };
    let disks = nodes.iter().flat_map(|node| node.disks.iter().map(move |disk| (node, disk)));
    listing(["DISK", "DATANODE", "ADDRESS", "HEALTH", "STATE", "USED", "FREE", "DAMAGED"], disks.map(line))
}

/// Used and free bytes of a node; disks that share a file system share its free space.
fn space_of(node: &Node) -> (u64, u64) {
    let key = |disk: &Disk| if disk.file_system == 0 { (0, disk.disk) } else { (disk.file_system, 0) };
    let free: BTreeMap<_, u64> = node.disks.iter().map(|disk| (key(disk), disk.available_bytes)).collect();
    (node.disks.iter().map(|disk| disk.used_bytes).sum(), free.into_values().sum())
}

fn volumes_of(volumes: &[Volume]) -> String {
    let line = |volume: &Volume| {
        let code = format!("{}+{}", volume.data_shards, volume.parity_shards);
        let (used, available) = (show_size(volume.used_bytes), show_size(volume.available_bytes));
        row([&volume.name, volume::state_name(volume), &code, &used, &available, &margin_of(volume)])
    };
    listing(["VOLUME", "STATE", "CODE", "USED", "AVAILABLE", "SURVIVES"], volumes.iter().map(line))
}

/// Failures that all of a volume's data bears from now on. Only a leader counts them.
fn margin_of(volume: &Volume) -> String {
    if volume.state() != VolumeState::Active || volume.leader_node == 0 {
        return "-".to_owned();
    }
    let by_groups = match volume {
        Volume { unreadable_groups: 1.., .. } => volume.parity_shards + 1,
        Volume { bare_groups: 1.., .. } => volume.parity_shards,
        _ => 0,
    };
    match volume.parity_shards.checked_sub(chunks::most_missing(&volume.chunks).max(by_groups)) {
        None => "too much has failed".to_owned(),
        Some(0) => "no further failure".to_owned(),
        Some(1) => "the loss of 1 more disk".to_owned(),
        Some(disks) => format!("the loss of {disks} more disks"),
    }
}

pub(super) fn json_of(status: &Status) -> Value {
    let problem = |p: &Problem| json!({ "grade": p.grade.name(), "kind": p.kind, "text": p.text });
    json!({
        "state": status.grade().name(),
        "problems": status.problems.iter().map(problem).collect::<Vec<_>>(),
        "healing": status.cluster.healing.as_ref().map(healing::json_of),
        "nodes": status.cluster.nodes.iter().map(json_of_node).collect::<Vec<_>>(),
        "volumes": status.volumes.iter().map(volume::json_of).collect::<Vec<_>>(),
        "tasks": status.tasks.iter().map(tasks::json_of).collect::<Vec<_>>(),
        "levels": status.cluster.levels.as_ref().map(levels::json_of),
        "cluster": status.cluster.cluster,
    })
}

pub(crate) fn json_of_disks(node: &Node) -> Vec<Value> {
    let disk = |disk: &Disk| {
        json!({
            "id": disk.disk,
            "node": node.node,
            "health": Health::of_disk(node, disk).name(),
            "state": state_of(node, disk),
            "holds_data": node.member_disks.contains(&disk.disk),
            "total_bytes": disk.total_bytes,
            "available_bytes": disk.available_bytes,
            "used_bytes": disk.used_bytes,
            "damaged_shards": disk.damaged_shards,
            "scrub_passes": disk.scrub_passes,
            "scrubbed_bytes": disk.scrubbed_bytes,
            "latency_us": Some(disk.latency_us).filter(|latency| *latency > 0),
        })
    };
    node.disks.iter().map(disk).collect()
}

pub(crate) fn json_of_node(node: &Node) -> Value {
    json!({
        "id": node.node,
        "role": node.role().as_str_name().to_lowercase(),
        "address": node.address,
        "health": Health::of_node(node).name(),
        "alive": node.alive,
        "silent_ms": node.last_seen_ms_ago,
        "removed": node.removed,
        "protocol_level": node.protocol_level,
        "disks": json_of_disks(node),
    })
}
