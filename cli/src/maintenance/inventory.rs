//! Nodes and disks as text and as JSON.

use std::collections::BTreeMap;

use holdfast_admin::cluster::{Space, disks_of, label_of};
use holdfast_admin::health::{DiskState, Health};
use holdfast_admin::text::{show_ms, show_size, word};
use holdfast_common::build;
use holdfast_proto::control::{Disk, Node, Role};
use serde_json::{Value, json};

use crate::common::admin::{cell, nonzero};
use crate::common::output::{listing, row};

pub(crate) fn node_state(node: &Node) -> String {
    if node.faulty_log_disk().is_some() {
        return "log disk fault".to_owned();
    }
    if node.alive { "online".to_owned() } else { format!("offline for {}", show_ms(node.last_seen_ms_ago)) }
}

/// A datanode that started without the disk does not know what it holds.
pub(super) fn is_measured(disk: &Disk) -> bool {
    disk.healthy || disk.used_bytes > 0
}

/// Ordered by role.
pub(crate) fn nodes_text(nodes: &[Node]) -> String {
    let mut nodes: Vec<&Node> = nodes.iter().collect();
    nodes.sort_by_key(|node| (node.role, node.node));
    let row = |node: &Node| {
        let [disks, used, free] = if node.role() == Role::Datanode { disk_cells(node) } else { Default::default() };
        let (role, level) = (node.role().title().to_owned(), cell(node.protocol_level));
        let version = cell(node.build.as_ref().map(|it| build::show(&it.version, it.commit.as_deref())));
        row![node.node, role, node.address, node_state(node), disks, used, free, level, version]
    };
    listing(
        ["NODE", "ROLE", "ADDRESS", "STATE", "DISKS", "USED", "FREE", "LEVEL", "VERSION"],
        nodes.into_iter().map(row),
    )
}

/// A node's disks by state ("3 healthy, 1 failed"), and their used and free space.
fn disk_cells(node: &Node) -> [String; 3] {
    let mut counts: BTreeMap<DiskState, usize> = BTreeMap::new();
    node.disks.iter().for_each(|disk| *counts.entry(DiskState::of(node, disk)).or_default() += 1);
    let states: Vec<String> = counts.iter().map(|(state, count)| format!("{count} {}", word(state))).collect();
    let space = Space::of(node.disks.iter().map(|disk| (node, disk)));
    [states.join(", "), show_size(space.used_bytes), show_size(space.available_bytes)]
}

pub(crate) fn disks_text(nodes: &[Node]) -> String {
    let row = |(node, disk): (&Node, &Disk)| {
        let (health, state) = (word(Health::of_disk(node, disk)), word(DiskState::of(node, disk)));
        let [used, free] =
            [disk.used_bytes, disk.available_bytes].map(|it| cell(is_measured(disk).then(|| show_size(it))));
        let [path, device, serial] = node.disk_location(disk.disk).map(cell);
        let (damaged, label) = (nonzero(disk.damaged_shards), cell(label_of(node, disk.disk)));
        row![
            disk.disk,
            node.node,
            node.address,
            health,
            state,
            used,
            free,
            damaged,
            label,
            node.host,
            path,
            device,
            serial
        ]
    };
    listing(
        [
            "DISK", "DATANODE", "ADDRESS", "HEALTH", "STATE", "USED", "FREE", "DAMAGED", "LABEL", "HOST", "PATH",
            "DEVICE", "SERIAL",
        ],
        disks_of(nodes).map(row),
    )
}

pub(crate) fn disk_json((node, disk): (&Node, &Disk)) -> Value {
    // Two states were released under other names.
    let state = match DiskState::of(node, disk) {
        DiskState::Missing => "away".to_owned(),
        DiskState::Offline => "silent".to_owned(),
        state => word(state),
    };
    let [path, device, serial] = node.disk_location(disk.disk);
    let detail = node.disk_detail(disk.disk);
    json!({
        "id": disk.disk,
        "node": node.node,
        "health": word(Health::of_disk(node, disk)),
        "state": state,
        "label": label_of(node, disk.disk),
        "host": node.host,
        "path": path,
        "device": device,
        "serial": serial,
        "error": detail.map(|it| &it.error).filter(|error| !error.is_empty()),
        "kept_files": detail.map_or(&[][..], |it| &it.kept_files),
        "holds_data": node.member_disks.contains(&disk.disk),
        "total_bytes": disk.total_bytes,
        "available_bytes": disk.available_bytes,
        "used_bytes": disk.used_bytes,
        "damaged_shards": disk.damaged_shards,
        "scrub_passes": disk.scrub_passes,
        "scrubbed_bytes": disk.scrubbed_bytes,
        "latency_us": Some(disk.latency_us).filter(|latency| *latency > 0),
    })
}

pub(crate) fn node_json(node: &Node) -> Value {
    json!({
        "id": node.node,
        "role": node.role().as_str_name().to_lowercase(),
        "address": node.address,
        "health": word(Health::of_node(node)),
        "alive": node.alive,
        "silent_ms": node.last_seen_ms_ago,
        "clock_offset_ms": node.clock.map(|it| it.offset_ms),
        "removed": node.removed,
        "protocol_level": node.protocol_level,
        "version": node.build.as_ref().map(|it| &it.version),
        "commit": node.build.as_ref().and_then(|it| it.commit.as_ref()),
        "disks": node.disks.iter().map(|disk| disk_json((node, disk))).collect::<Value>(),
    })
}
