//! Binds a staged volume into a pod's directory.

use std::fs;
use std::sync::Arc;

use nix::sys::statvfs::FsFlags;

use super::republishing::republish;
use super::staging::Stager;
use super::{mounts, targets};
use crate::capability::Capability;
use crate::error::{Error, Result, optional};
use crate::names::VolumeHandle;
use crate::wire::{PublishRequest, VolumePath};

pub(super) async fn publish(stager: Arc<Stager>, request: PublishRequest) -> Result<()> {
    let target = mounts::resolve("target path", &request.target_path)?;
    let capability = Capability::check(request.volume_capability.as_ref())?;
    let staging = mounts::resolve("staging path", &request.staging_target_path)?;
    let wants_read_only = request.readonly || capability.is_read_only;
    if let Some(mount) = mounts::at(&target)? {
        stager.watch_sharing(&request, &staging);
        return republish(&stager, &request, &staging, &mount, wants_read_only).await;
    }
    let not_staged = || Error::NotStaged(staging.clone());
    let staged =
        targets::record(&stager, &staging)?.filter(|it| it.volume_id == request.volume_id).ok_or_else(not_staged)?;
    // The kubelet does not stage again when a mount has died.
    stager.mount_for_pod(staged, &request.secrets).await?;
    let preparing = async {
        let is_read_only = wants_read_only || read_only(&staging).await?.ok_or_else(not_staged)?;
        if let Some(group) = capability.group
            && !is_read_only
            && request.volume_id.parse::<VolumeHandle>()?.is_provisioned()
        {
            stager.config.fs_group.for_pod(&request).await.apply(&staging, group).await?;
        }
        Ok::<_, Error>((mounts::open_within(&staging, "/".as_ref()).await?, is_read_only))
    };
    let (source, is_read_only) = tokio::select! {
        prepared = preparing => prepared?,
        // The recovery needs the volume's turn.
        () = stager.holder.orphaned(&staging) => return Err(Error::TimedOut("the mount")),
    };
    fs::create_dir_all(&target).map_err(Error::at(&target))?;
    mounts::bind(&source, &target, is_read_only)?;
    stager.watch_sharing(&request, &staging);
    targets::record(&stager, &staging).map(drop)
}

/// `None` for a dead mount.
async fn read_only(path: &str) -> Result<Option<bool>> {
    Ok(mounts::space(path).await?.map(|space| space.flags().contains(FsFlags::ST_RDONLY)))
}

pub(super) async fn unpublish(stager: Arc<Stager>, request: VolumePath) -> Result<()> {
    let target = mounts::resolve("target path", &request.path)?;
    while let Some(mount) = mounts::at(&target)? {
        if !stager.records.shows(&mount, &request.volume_id)? {
            return Ok(());
        }
        mounts::detach(&target)?;
    }
    optional(fs::remove_dir(&target).map_err(Error::at(&target))).map(drop)
}
