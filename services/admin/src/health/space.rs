//! Disks that are full or nearly full, and the deleted data that still occupies them. Pure.

use holdfast_common::limits::CHUNK_BYTES_MAX;
use holdfast_proto::control::{Cluster, Volume, VolumeState};

use super::devices::DiskState;
use super::problem::Grade::{Degraded, Note, Unavailable};
use super::problem::Problem;
use crate::cluster::{Space, disks_of, name_of};
use crate::text::{counted, show_size};
use crate::volume::has_replica_on;

/// Writes fail before the free space reaches zero, because a mount reserves it with a margin.
pub(super) const FULL_BYTES: u64 = 4 * CHUNK_BYTES_MAX as u64;
/// Space is low below either of these. The part is of what the cluster has stored or can store, without other files on its disks.
const LOW_BYTES: u64 = 2 * FULL_BYTES;
const LOW_PART: u64 = 20;
/// A disk with this much free space shows that the full ones have a cause of their own.
const AMPLE_BYTES: u64 = 8 * LOW_BYTES;
const NAMED_MAX: usize = 8;

pub(super) fn of_cluster(cluster: &Cluster, volumes: &[Volume]) -> Vec<Problem> {
    let active = || volumes.iter().filter(|volume| volume.state() == VolumeState::Active);
    let free = || active().filter(|it| !it.unwritable).filter_map(|volume| Some((volume, free_bytes(volume)?)));
    let remedy = remedy(&Vec::from_iter(active()));
    let serving = || disks_of(&cluster.nodes).filter(|(node, disk)| node.alive && disk.healthy);
    let full_disks =
        || serving().filter(|(node, disk)| disk.total_bytes > 0 && DiskState::of(node, disk) == DiskState::Full);
    let numbers = Vec::from_iter(full_disks().map(|(_, disk)| disk.disk.to_string()));
    let cause = match serving().any(|(_, disk)| disk.available_bytes > AMPLE_BYTES) && !numbers.is_empty() {
        true => format!("too many disks are full ({}); free space on their file systems", abridged(&numbers)),
        false => "the disks are full".to_owned(),
    };
    let full = free().filter(|(_, bytes)| *bytes < FULL_BYTES).map(|(volume, _)| {
        let text = format!("volume '{}': no free space, {cause}; {remedy}", volume.name);
        Problem { volume: Some(volume.name.clone()), ..Unavailable.of("no_room", text) }
    });
    let mut problems: Vec<_> = full.collect();
    let Space { used_bytes, available_bytes, .. } = Space::of(serving());
    if let Some((volume, bytes)) = free().min_by_key(|(_, bytes)| *bytes).filter(|_| problems.is_empty())
        && (bytes < LOW_BYTES || available_bytes < (used_bytes + available_bytes) / LOW_PART)
    {
        let text =
            format!("the disks are nearly full: volume '{}' has {} left; {remedy}", volume.name, show_size(bytes));
        problems.push(Degraded.of("low_space", text));
    }
    if problems.is_empty() {
        problems.extend(full_disks().map(|(node, disk)| {
            let text = format!(
                "disk {} of {} is full, and new data goes to the others; free space on it, or add a disk: see 'holdfast disk add --help'",
                disk.disk,
                name_of(node)
            );
            Problem { node: Some(node.node), disk: Some(disk.disk), ..Note.of("full_disk", text) }
        }));
    }
    problems
}

fn abridged(names: &[String]) -> String {
    let (named, others) = names.split_at(names.len().min(NAMED_MAX));
    named.join(", ") + &if others.is_empty() { String::new() } else { format!(" and {} more", others.len()) }
}

/// The volumes that a metanode with a full log disk leads. All that it hosts share that disk.
pub(super) fn of_full_metanode(node: u64, title: &str, volumes: &[Volume]) -> Option<Problem> {
    let hosted = || volumes.iter().filter(|it| it.state() == VolumeState::Active && has_replica_on(it, node));
    let led = Vec::from_iter(hosted().filter(|it| it.leader_node == node).map(|it| format!("'{}'", it.name)));
    let trash = hosted().filter(|it| it.trash_count > 0).max_by_key(|it| it.trash_count);
    let trash = trash.map(|Volume { name, trash_count, .. }| {
        format!(". The trash of '{name}' keeps {}: see 'holdfast trash empty --help'", counted(*trash_count, "file"))
    });
    let text = format!(
        "{} cannot be written ({}), because the disk of {title} is full; free space on it (see 'df'), or delete files and snapshots{}",
        counted(led.len() as u64, "volume"),
        abridged(&led),
        trash.unwrap_or_default()
    );
    (!led.is_empty()).then(|| Problem { node: Some(node), ..Unavailable.of("metadata_disk_full", text) })
}

/// The space that the disks have for a volume's standard class.
fn free_bytes(volume: &Volume) -> Option<u64> {
    let layout = volume.storage.as_ref().and_then(|storage| storage.class(0)).map_or(0, |class| class.layout);
    Some(volume.layouts.get(layout as usize)?.available_bytes)
}

/// Volumes share the disks, so the cause may be in any of them. Names the largest that has each kind of deleted data.
fn remedy(volumes: &[&Volume]) -> String {
    let largest =
        |has: fn(&Volume) -> bool| volumes.iter().copied().filter(|it| has(it)).max_by_key(|it| it.used_bytes);
    let trash =
        volumes.iter().copied().filter(|it| it.trash_count > 0).max_by_key(|it| (it.trash_bytes, it.used_bytes));
    let trash = trash.map(|Volume { name, trash_count, trash_bytes, .. }| {
        let size = if *trash_bytes == 0 { String::new() } else { format!("{} in ", show_size(*trash_bytes)) };
        format!(
            "the trash of '{name}' keeps {size}{}: run 'holdfast trash empty {name}', or 'holdfast volume set {name} --trash-size SIZE'",
            counted(*trash_count, "deleted file")
        )
    });
    let snapshots = largest(|it| it.snapshots_count > 0)
        .map(|Volume { name, .. }| format!("snapshots may keep deleted data: see 'holdfast snapshot list {name}'"));
    let holds = largest(|it| it.retained_bytes > 0).map(|Volume { name, retained_bytes, .. }| {
        format!("export holds keep {}: see 'holdfast volume holds {name}'", show_size(*retained_bytes))
    });
    let general = Some("delete files, or add a disk: see 'holdfast disk add --help'".to_owned());
    [trash, snapshots, holds, general].into_iter().flatten().collect::<Vec<_>>().join("; ")
}
