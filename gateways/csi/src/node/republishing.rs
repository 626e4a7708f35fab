//! Answers for a volume that a pod already has. The kubelet asks about once a minute, with the current Secret.
//!
//! After an error it holds back the pod's containers, and may forget the volume. So failures are only logged.

use holdfast_client_fuse::MountEntry;

use super::staging::Stager;
use super::{mounts, targets};
use crate::error::{Error, Result};
use crate::wire::PublishRequest;

/// Fails only if the request contradicts the one that published `target`.
pub(super) async fn republish(
    stager: &Stager,
    request: &PublishRequest,
    staging: &str,
    target: &MountEntry,
    wants_read_only: bool,
) -> Result<()> {
    let conflict = |what| Err(Error::Conflict(target.point.display().to_string(), what));
    if matches!(stager.records.shows(target, &request.volume_id), Ok(false)) {
        return conflict("volume");
    }
    let source = mounts::at(staging).ok().flatten().filter(|it| it.device == target.device);
    if source.is_some_and(|it| !mounts::is_read_only(&it)) && mounts::is_read_only(target) != wants_read_only {
        return conflict("read-only setting");
    }
    if let Err(error) = refresh(stager, request, staging, target).await {
        tracing::warn!(volume = request.volume_id, %error, "cannot refresh a published volume");
    }
    Ok(())
}

/// Enters no mount unless the target has to be replaced, because calls wait during an outage.
async fn refresh(stager: &Stager, request: &PublishRequest, staging: &str, target: &MountEntry) -> Result<()> {
    let staged = stager.records.get(staging)?.filter(|it| it.volume_id == request.volume_id);
    let staged = staged.ok_or_else(|| Error::NotStaged(staging.to_owned()))?;
    stager.update_credential(staging, &staged.volume_id.parse()?, &request.secrets).await?;
    let is_replaced = mounts::at(staging)?.is_some_and(|it| it.device != target.device);
    if is_replaced && mounts::is_dead(&target.point.to_string_lossy()).await {
        targets::rebind(stager, &staged, target).await?;
    }
    Ok(())
}
