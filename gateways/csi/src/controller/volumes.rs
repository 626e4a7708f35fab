//! Expands and deletes volumes.

use holdfast_control::EVENT_TARGET;
use holdfast_proto::control::SetVolumeRequest;

use super::snapshots::outlives_claim;
use crate::cluster::Cluster;
use crate::error::{Error, Result, optional};
use crate::names::VolumeHandle;
use crate::parameters::{Capacity, signed};
use crate::wire::{Empty, Expansion};

/// Never lowers a quota, because a request may be late. A volume without a quota gets none.
pub(super) async fn expand(cluster: &Cluster, handle: VolumeHandle, capacity: Capacity) -> Result<Expansion> {
    let volume = cluster.find(&handle).await?;
    let bytes = capacity.quota_bytes().max(volume.quota_bytes);
    if !capacity.admits(bytes) {
        return Err(Error::Shrinking(bytes));
    }
    if (1..bytes).contains(&volume.quota_bytes) {
        let request = SetVolumeRequest {
            name: volume.name,
            volume: volume.volume,
            quota_bytes: Some(bytes),
            ..Default::default()
        };
        cluster.admin().await?.set_volume(request).await?;
        tracing::info!(target: EVENT_TARGET, "expanded volume {handle} to {bytes} bytes");
    }
    Ok(Expansion { capacity_bytes: signed(bytes) })
}

/// Refuses while snapshots or clients need the volume. The provisioner retries until they are gone.
pub(super) async fn delete(cluster: &Cluster, handle: VolumeHandle) -> Result<Empty> {
    // An administrator who has renamed a volume may have put it to another use.
    let Some(volume) = optional(cluster.find(&handle).await)?.filter(|it| it.name == handle.name) else {
        return Ok(Empty {});
    };
    let fs = cluster.open(&volume).await?;
    let own = fs.session_lease().map(|(session, _)| session.0);
    // Sessions first: one that has ended cannot add a snapshot after the second check.
    if let Some(other) = fs.sessions().await?.into_iter().find(|it| Some(it.session) != own && !it.is_suspended()) {
        return Err(Error::InUse(other.description));
    }
    if let Some(snapshot) = holdfast_mirror::snapshots(&fs).await?.into_iter().find(outlives_claim) {
        return Err(Error::HasSnapshot(snapshot.name));
    }
    cluster.delete(&volume).await?;
    tracing::info!(target: EVENT_TARGET, "deleted volume {handle}");
    Ok(Empty {})
}
