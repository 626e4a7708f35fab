//! Problems of object stores. Pure.

use holdfast_proto::control::{Cluster, Volume, VolumeState};
use holdfast_proto::store::Status;

use super::problem::Grade::{Degraded, Unavailable};
use super::problem::Problem;
use crate::stores::usage_of;
use crate::text::{counted, show_size};

pub(super) fn of_cluster(cluster: &Cluster, volumes: &[Volume]) -> Vec<Problem> {
    let active = volumes.iter().filter(|it| it.state() == VolumeState::Active);
    let of_volumes = active.flat_map(|volume| [of_unknown_store(cluster, volume), of_missing_objects(volume)]);
    cluster
        .stores
        .iter()
        .map(|it| of_store(it, volumes).or_else(|| of_owner(it)).or_else(|| of_refusal(it)))
        .chain(of_volumes)
        .flatten()
        .collect()
}

fn of_store(Status { name, store, servers, failing, error, .. }: &Status, volumes: &[Volume]) -> Option<Problem> {
    let store = store.as_ref().filter(|_| !failing.is_empty())?;
    let (grade, effect) = match (servers.is_empty(), usage_of(volumes, store.id).1) {
        (false, _) => (Degraded, format!("fails on {}", counted(failing.len() as u64, "datanode"))),
        (true, 0) => (Degraded, "is unreachable, so no data moves there".to_owned()),
        (true, bytes) => (Unavailable, format!("is unreachable, so reads of its {} wait", show_size(bytes))),
    };
    let text = format!("store '{name}' at {} {effect}: {error}; see 'holdfast store set --help'", store.url);
    Some(grade.of("store_unreachable", text))
}

fn of_owner(Status { name, store, is_read_only, .. }: &Status) -> Option<Problem> {
    let url = &store.as_ref().filter(|_| *is_read_only)?.url;
    let text = format!(
        "store '{name}' at {url} is read-only, because this cluster was restored, copied or moved, or another has taken the prefix over; nothing is uploaded or deleted. If no other cluster needs its objects, run 'holdfast store set {name} --take-over --key-file FILE'"
    );
    Some(Degraded.of("store_read_only", text))
}

fn of_refusal(Status { name, store, refusal, .. }: &Status) -> Option<Problem> {
    let url = &store.as_ref().filter(|_| !refusal.is_empty())?.url;
    let remedy =
        "check the bucket's quota and the key's rights, or run 'holdfast fsck VOLUME --verify-data' for damage";
    Some(Degraded.of("store_errors", format!("requests to store '{name}' at {url} fail: {refusal}; {remedy}")))
}

fn about(volume: &Volume, kind: &'static str, text: &str) -> Problem {
    Problem { volume: Some(volume.name.clone()), ..Unavailable.of(kind, format!("volume '{}': {text}", volume.name)) }
}

/// A restore of the volume managers loses the stores that were added or changed after its backup.
fn of_unknown_store(cluster: &Cluster, volume: &Volume) -> Option<Problem> {
    let is_known = |id: u64| cluster.stores.iter().filter_map(|it| it.store.as_ref()).any(|store| store.id == id);
    let mut used = volume.layouts.iter().zip(&volume.storage.as_ref()?.layouts).filter(|(it, _)| it.groups_count > 0);
    let (_, layout) = used.find(|(_, layout)| !layout.is_local() && !is_known(layout.store))?;
    let text =
        format!("its store is disabled since a restore; run 'holdfast store add {} URL' with its URL", layout.label);
    Some(about(volume, "store_unreachable", &text))
}

fn of_missing_objects(volume: &Volume) -> Option<Problem> {
    let count: u64 = volume.damaged.iter().filter(|it| it.wanted_shards == 1).map(|it| it.chunks_count).sum();
    let text = format!(
        "a store lacks {}; 'holdfast fsck {}' lists the files. Restore the objects in the bucket, or the files from a backup",
        counted(count, "object"),
        volume.name
    );
    (count > 0).then(|| about(volume, "missing_objects", &text))
}
