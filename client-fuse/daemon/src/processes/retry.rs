//! The mount option `retry`: waits for a cluster that is still starting.
//!
//! Only the volume manager is polled. The session is opened once, afterwards, so that no abandoned attempt can fence it.

use std::time::Duration;

use anyhow::{Result, bail};
use holdfast_admin::text::show_duration;
use holdfast_control::Volmgrs;
use holdfast_proto::control::{ShowVolumeRequest, VolumeState};
use tokio::time::Instant;

/// Default of the option. The systemd generator sets it for fstab mounts.
pub const VARIABLE: &str = "HOLDFAST_MOUNT_RETRY";
const PAUSE: Duration = Duration::from_secs(1);
/// A cluster that is up answers within this.
const PROMPT_MAX: Duration = Duration::from_millis(200);

/// Returns when the volume has a leader, or when the cluster denies access or says that it does not exist, which the mount then reports.
pub(super) async fn wait_for_volume(volmgrs: &Volmgrs, volume: &str, limit: Duration) -> Result<()> {
    let (started, mut has_warned) = (Instant::now(), false);
    while let Err(reason) = probe(volmgrs, volume).await {
        if started.elapsed() >= limit {
            bail!("volume '{volume}' is still unavailable after {}: {reason}", show_duration(limit));
        }
        if !std::mem::replace(&mut has_warned, true) {
            eprintln!("holdfast: {reason}; retrying for up to {}", show_duration(limit));
        }
        tokio::time::sleep(PAUSE).await;
    }
    Ok(())
}

/// Whether the mount need not wait.
pub(super) async fn is_ready(volmgrs: &Volmgrs, volume: &str) -> bool {
    matches!(tokio::time::timeout(PROMPT_MAX, probe(volmgrs, volume)).await, Ok(Ok(())))
}

async fn probe(volmgrs: &Volmgrs, name: &str) -> Result<()> {
    match volmgrs.look_up(&ShowVolumeRequest { name: name.to_owned(), volume: 0 }).await {
        Ok(volume) if volume.state() != VolumeState::Deleting && !volume.asleep && volume.leader_node == 0 => {
            bail!("volume '{name}' has no leader")
        }
        Ok(volume) if volume.state() == VolumeState::Creating => bail!("volume '{name}' is being created"),
        Err(status) if !matches!(status.code(), tonic::Code::NotFound | tonic::Code::Unauthenticated) => {
            bail!("{}", status.message())
        }
        _ => Ok(()),
    }
}
