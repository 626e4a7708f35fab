//! Starts mounts again that have lost their process, and ends fenced ones. The kubelet does neither (decision 33).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use holdfast_client_fuse::MountEntry;
use holdfast_client_fuse_daemon::processes::Custody;
use holdfast_common::Backoff;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use super::events::Reason;
use super::staging::Stager;
use super::{mounts, targets};
use crate::cluster::Secrets;
use crate::error::Result;
use crate::mounter;
use crate::operations::Operations;
use crate::wire::Staged;

/// For fenced mounts, and those that are not held. The holder reports the loss of all others at once.
const SWEEP_INTERVAL: Duration = Duration::from_secs(5);
const SWEEP_INTERVAL_MIN: Duration = Duration::from_millis(200);
/// The pauses before this attempt add up to half a minute. The failures of earlier ones are not worth an event.
const REPORTED_ATTEMPT: u64 = 7;

/// Never returns. Each volume has a task, because its mount may hang.
pub(super) async fn run(stager: &Arc<Stager>, operations: &Arc<Operations>) {
    let mut tasks = BTreeMap::<String, JoinHandle<()>>::new();
    loop {
        let changed = stager.holder.changed();
        tasks.retain(|_, task| !task.is_finished());
        let table: Arc<[MountEntry]> = mounts::all().unwrap_or_default().into();
        for staged in stager.records.readable() {
            let volume = Volume { stager: Arc::clone(stager), operations: Arc::clone(operations), staged };
            tasks.entry(volume.staged.path.clone()).or_insert_with(|| tokio::spawn(volume.check(Arc::clone(&table))));
        }
        let _ = timeout(SWEEP_INTERVAL, changed).await;
        sleep(SWEEP_INTERVAL_MIN).await;
    }
}

struct Volume {
    stager: Arc<Stager>,
    operations: Arc<Operations>,
    staged: Staged,
}

impl Volume {
    async fn check(self, table: Arc<[MountEntry]>) {
        let Staged { volume_id, path, .. } = &self.staged;
        if targets::current(&self.staged, &table) != self.staged.targets {
            let (stager, path) = (Arc::clone(&self.stager), path.clone());
            // The next sweep tries again.
            let _ = self.operations.run(volume_id, async move { targets::record(&stager, &path) }.boxed()).await;
        }
        // Both checks may hang, so they do not take the volume's turn.
        if self.stager.is_fenced(&self.staged).await {
            return self.end_fenced().await;
        }
        if !is_broken(&self.stager, &self.staged, &table).await {
            return;
        }
        if self.stager.holder.custody(path) == Some(Custody::Suspended) {
            self.report(Reason::MountSuspended, "the mounter has flushed it and stopped; calls wait for the next one");
        } else {
            self.report(Reason::MountLost, "the mount has lost its process; locks and unsynced writes may be lost");
        }
        let _outcome = self.stager.events.expect_one();
        self.heal().await;
    }

    /// A restarted kubelet would fail on a fenced staging mount before it calls the plugin.
    async fn end_fenced(self) {
        let Self { stager, operations, staged } = self;
        let volume_id = staged.volume_id.clone();
        if let Err(status) =
            operations.run(&volume_id, async move { stager.end_if_still_fenced(&staged) }.boxed()).await
        {
            tracing::warn!(volume_id, error = status.message(), "cannot end a fenced mount");
        }
    }

    async fn heal(&self) {
        for (attempt, pause) in (1..).zip(Backoff::BACKGROUND) {
            let had_mounter = mounter::is_running(&self.stager.config.mounter_dir).await;
            let repairing = repair(Arc::clone(&self.stager), self.staged.path.clone()).boxed();
            let Err(status) = self.operations.run(&self.staged.volume_id, repairing).await else { return };
            if attempt == REPORTED_ATTEMPT {
                self.report(Reason::RecoveryFailed, &format!("{}; still trying", status.message()));
            }
            // A new mounter ends the pause, because locks last only as long as the session's lease.
            let new_mounter = async {
                let mut polls = Backoff::PROMPT;
                while had_mounter || !mounter::is_running(&self.stager.config.mounter_dir).await {
                    sleep(polls.next_pause()).await;
                }
            };
            let _ = timeout(pause, new_mounter).await;
        }
    }

    fn report(&self, reason: Reason, text: &str) {
        self.stager.events.report(reason, &self.staged.volume_id, text);
    }
}

async fn is_broken(stager: &Stager, staged: &Staged, table: &[MountEntry]) -> bool {
    let has_dead_mount = async {
        (stager.holder.custody(&staged.path).is_none() && mounts::is_dead(&staged.path).await)
            || !dead_targets(stager, staged, table).await.is_empty()
    };
    tokio::select! {
        biased;
        () = stager.holder.orphaned(&staged.path) => true,
        is_dead = has_dead_mount => is_dead,
    }
}

async fn dead_targets(stager: &Stager, staged: &Staged, table: &[MountEntry]) -> Vec<MountEntry> {
    let mut dead = Vec::new();
    for target in targets::stale(staged, table) {
        let is_ours = stager.records.shows(target, &staged.volume_id).unwrap_or(false);
        if is_ours && mounts::is_dead(&target.point.to_string_lossy()).await {
            dead.push(target.clone());
        }
    }
    dead
}

/// Runs in the volume's turn. Meanwhile the volume may have been unstaged or repaired.
async fn repair(stager: Arc<Stager>, path: String) -> Result<()> {
    let Some(staged) = targets::record(&stager, &path)? else { return Ok(()) };
    let report_recovery =
        || stager.events.report(Reason::MountRecovered, &staged.volume_id, "the mount is served again");
    if !is_broken(&stager, &staged, &mounts::all()?).await {
        // An upgrade or a new pod has repaired it.
        if stager.holder.custody(&path) == Some(Custody::Kept) {
            report_recovery();
        }
        return Ok(());
    }
    if let Err(error) = stager.ensure_mounted(staged.clone(), &Secrets::new()).await {
        if mounter::is_running(&stager.config.mounter_dir).await
            && matches!(stager.has_tenure_ended(&staged).await, Ok(true))
        {
            return stager.end_if_still_fenced(&staged);
        }
        // A restarted kubelet fails on a dead staging mount before it calls the plugin, perhaps with a better credential.
        if stager.holder.custody(&path).is_none() && mounts::is_dead(&path).await {
            mounts::detach(&path)?;
        }
        return Err(error);
    }
    let dead = dead_targets(&stager, &staged, &mounts::all()?).await;
    if dead.is_empty() {
        report_recovery();
    }
    for target in &dead {
        targets::rebind(&stager, &staged, target).await?;
    }
    Ok(())
}
