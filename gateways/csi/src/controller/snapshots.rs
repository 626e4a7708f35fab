//! Creates, lists and deletes snapshots of whole volumes.

use futures::FutureExt as _;
use holdfast_client::FileSystem;
use holdfast_common::InodeId;
use holdfast_control::EVENT_TARGET;
use holdfast_proto::Origin;
use holdfast_proto::volume::Snapshot;

use super::index::Index;
use crate::cluster::Cluster;
use crate::error::{Error, Result, optional};
use crate::names::{SnapshotHandle, VolumeHandle};
use crate::parameters::signed;
use crate::wire::{self, Empty, ListSnapshotsRequest, SnapshotEntry, SnapshotPage};

const NS_PER_S: i64 = 1_000_000_000;

/// The size of a volume that can hold it; 0 if that is unknown.
pub(super) fn size_bytes(snapshot: &Snapshot) -> u64 {
    if let Origin::Kubernetes(size) = snapshot.origin() { size.parse().unwrap_or(0) } else { 0 }
}

/// Whether a user asked for this snapshot, through Kubernetes or the command line.
pub(super) fn outlives_claim(snapshot: &Snapshot) -> bool {
    matches!(snapshot.origin(), Origin::User | Origin::Kubernetes(_))
}

async fn all_of(fs: &FileSystem) -> Result<impl Iterator<Item = Snapshot> + use<>> {
    let all = holdfast_mirror::snapshots(fs).boxed().await?.into_iter();
    Ok(all.filter(|it| it.directory == InodeId::ROOT.0 && !it.is_temporary()))
}

pub(super) async fn find(cluster: &Cluster, handle: &SnapshotHandle) -> Result<(FileSystem, Snapshot)> {
    let fs = cluster.open(&cluster.find(&handle.volume).await?).await?;
    let snapshot = all_of(&fs).await?.find(|it| it.name == handle.name);
    Ok((fs, snapshot.ok_or_else(|| Error::NotFound("snapshot", handle.to_string()))?))
}

fn entry_of(volume: &VolumeHandle, snapshot: &Snapshot) -> SnapshotEntry {
    let nanos = snapshot.created_ns.rem_euclid(NS_PER_S).try_into().expect("less than a second");
    let snapshot = wire::Snapshot {
        size_bytes: signed(size_bytes(snapshot)),
        snapshot_id: SnapshotHandle { volume: volume.clone(), name: snapshot.name.clone() }.to_string(),
        source_volume_id: volume.to_string(),
        creation_time: Some(wire::Time { seconds: snapshot.created_ns.div_euclid(NS_PER_S), nanos }),
        ready_to_use: true,
    };
    SnapshotEntry { snapshot: Some(snapshot) }
}

pub(super) async fn create(cluster: &Cluster, index: VolumeHandle, handle: SnapshotHandle) -> Result<SnapshotEntry> {
    let volume = cluster.find(&handle.volume).await?;
    reserve_name(cluster, index, &handle).boxed().await?;
    let fs = cluster.open(&volume).await?;
    if let Some(existing) = all_of(&fs).await?.find(|it| it.name == handle.name) {
        return Ok(entry_of(&handle.volume, &existing));
    }
    let size = volume.quota_bytes.to_string();
    let snapshot =
        holdfast_mirror::take_snapshot(&fs, InodeId::ROOT, &handle.name, Origin::Kubernetes(&size)).boxed().await?;
    tracing::info!(target: EVENT_TARGET, "created snapshot {handle}");
    Ok(entry_of(&handle.volume, &snapshot))
}

async fn reserve_name(cluster: &Cluster, index: VolumeHandle, handle: &SnapshotHandle) -> Result<()> {
    let index = Index::open_or_create(cluster, index).await?;
    if let Some(present) = index.get(&handle.name).await? {
        if present == *handle {
            return Ok(());
        }
        if optional(find(cluster, &present).await)?.is_some() {
            return Err(Error::Conflict(present.name, "source"));
        }
        index.remove(&present).await?;
    }
    index.insert(handle).await
}

pub(super) async fn delete(cluster: &Cluster, index: VolumeHandle, handle: SnapshotHandle) -> Result<Empty> {
    if let Some((fs, snapshot)) = optional(find(cluster, &handle).await)? {
        holdfast_mirror::delete_snapshot(&fs, &snapshot).await?;
        tracing::info!(target: EVENT_TARGET, "deleted snapshot {handle}");
    }
    if let Some(index) = Index::open(cluster, &index).await? {
        index.remove(&handle).await?;
    }
    Ok(Empty {})
}

/// A token is the position of a page's last entry: its snapshot's number in one volume, or its place in the index.
pub(super) async fn list(
    cluster: &Cluster,
    index: VolumeHandle,
    request: ListSnapshotsRequest,
) -> Result<SnapshotPage> {
    let after = match request.starting_token.as_str() {
        "" => 0,
        token => token.parse().map_err(|_| Error::BadToken)?,
    };
    let count_max = match request.max_entries {
        0 => usize::MAX,
        count => count.try_into().map_err(|_| Error::invalid("max_entries", count, "0 or more"))?,
    };
    if request.snapshot_id.is_empty() && request.source_volume_id.is_empty() {
        return list_index(cluster, &index, after, count_max).boxed().await;
    }
    let mut found = optional(matching(cluster, &request).await)?.unwrap_or_default();
    found.retain(|(position, _)| *position > after);
    let (entries, next_token) = first_page(found, count_max);
    Ok(SnapshotPage { entries, next_token })
}

async fn matching(cluster: &Cluster, request: &ListSnapshotsRequest) -> Result<Vec<(u64, SnapshotEntry)>> {
    let (volume, name) = match request.snapshot_id.as_str() {
        "" => (request.source_volume_id.parse::<VolumeHandle>()?.whole()?, None),
        id => id.parse().map(|SnapshotHandle { volume, name }| (volume, Some(name)))?,
    };
    let is_source = request.source_volume_id.is_empty() || volume == request.source_volume_id.parse()?;
    let all = all_of(&cluster.open(&cluster.find(&volume).await?).await?).await?;
    let wanted = all.filter(|it| is_source && name.as_ref().is_none_or(|name| *name == it.name));
    Ok(wanted.map(|it| (it.id, entry_of(&volume, &it))).collect())
}

async fn list_index(cluster: &Cluster, index: &VolumeHandle, after: u64, count_max: usize) -> Result<SnapshotPage> {
    let Some(index) = Index::open(cluster, index).await? else { return Ok(SnapshotPage::default()) };
    let (handles, next_token) = first_page(index.after(after, count_max.saturating_add(1)).await?, count_max);
    let mut entries = Vec::new();
    for handle in handles {
        cluster.close_sessions().await;
        entries.extend(optional(find(cluster, &handle).await)?.map(|(_, it)| entry_of(&handle.volume, &it)));
    }
    Ok(SnapshotPage { entries, next_token })
}

fn first_page<T>(items: Vec<(u64, T)>, count_max: usize) -> (Vec<T>, String) {
    let token = if items.len() > count_max { items[count_max - 1].0.to_string() } else { String::new() };
    (items.into_iter().take(count_max).map(|(_, item)| item).collect(), token)
}
