//! Waits for a cluster that is still starting, with the mount option `retry`, and tells when a mount is waiting.
//!
//! Only the volume manager is polled. The session is opened once, afterwards, so that no abandoned attempt can fence it.

use std::time::Duration;

use anyhow::{Result, anyhow, bail};
use backon::Retryable;
use holdfast_admin::text::show_duration;
use holdfast_common::Backoff;
use holdfast_control::Volmgrs;
use holdfast_proto::control::{ShowVolumeRequest, VolumeState};
use tokio::time::Instant;

/// Default of the option. The systemd generator sets it for fstab mounts.
pub const VARIABLE: &str = "HOLDFAST_MOUNT_RETRY";
/// A cluster that is up answers within this.
const PROMPT_MAX: Duration = Duration::from_millis(200);
/// The same on a busy host.
const ANSWER_MAX: Duration = Duration::from_secs(1);
/// A mount of a volume that has a leader is ready within this, unless it cannot reach the metanodes.
const OPEN_MAX: Duration = Duration::from_secs(5);

/// Returns when the volume has a leader, or when the cluster denies access or says that it does not exist, which the mount then reports.
pub(super) async fn wait_for_volume(volmgrs: &Volmgrs, volume: &str, limit: Duration) -> Result<()> {
    let (attempt, mut has_warned) = (|| probe(volmgrs, volume), false);
    let warn_once = |reason: &anyhow::Error, _| {
        if !std::mem::replace(&mut has_warned, true) {
            eprintln!("holdfast: {reason}; retrying for up to {}", show_duration(limit));
        }
    };
    let outcome = attempt.retry(Backoff::STEADY.within(limit)).notify(warn_once).await;
    outcome.map_err(|reason| anyhow!("volume '{volume}' is still unavailable after {}: {reason}", show_duration(limit)))
}

/// Whether the mount need not wait.
pub(super) async fn is_ready(volmgrs: &Volmgrs, volume: &str) -> bool {
    matches!(tokio::time::timeout(PROMPT_MAX, probe(volmgrs, volume)).await, Ok(Ok(())))
}

/// Returns when a mount that has just begun to open its session is evidently waiting. Not earlier: scripts take its line in the
/// mount table for the end of the wait.
pub(super) async fn stalled(volmgrs: impl FnOnce() -> Result<Volmgrs>, volume: &str) {
    let deadline = Instant::now() + OPEN_MAX;
    tokio::time::sleep(PROMPT_MAX).await;
    // The mount reports a wrong address or credential.
    if let Ok(volmgrs) = volmgrs()
        && !matches!(tokio::time::timeout(ANSWER_MAX, probe(&volmgrs, volume)).await, Ok(Ok(())))
    {
        return;
    }
    tokio::time::sleep_until(deadline).await;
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
