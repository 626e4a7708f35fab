//! Replaces a worker that has died: on the same connection if the kernel can resend requests, and otherwise with a new mount.

use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, ensure};
use holdfast_common::Backoff;
use tokio::time::{sleep, timeout};

use super::Keeper;
use super::kept::Kept;
use super::process::Death;
use crate::mounting::{Descriptors, Unrecoverable};
use crate::processes::deposit::Deposit;
use crate::processes::protocol::{Report, Task};
use holdfast_client_fuse::Connection;

/// Callers wait meanwhile, as long as they would for an unreachable cluster.
const TAKEOVER_TIMEOUT: Duration = Duration::from_secs(60);
/// For one attempt. Attempts continue for as long as an outage lasts, and callers get ENOTCONN meanwhile.
const REMOUNT_TIMEOUT: Duration = Duration::from_secs(300);
const LOST: &str = "recent writes may be lost";

impl Keeper {
    /// An error ends the mount.
    pub(super) async fn recover_unless(&mut self, stop: impl Future<Output = ()>) -> Result<()> {
        let death = self.worker.reap().await;
        let Some(kept) = &self.kept else { return Err(death.into()) };
        let (connection, failure) = (kept.mount.connection.clone(), format!("{death}; {LOST}"));
        self.report(&failure);
        ensure!(!self.is_ending, failure);
        tracing::error!("{failure}");
        let outcome = tokio::select! {
            recovered = async { self.note_crash()?; self.recover(&connection, false).await } => recovered,
            () = stop => Err(self.interrupt()),
        };
        outcome.inspect_err(|_| self.worker.kill()).with_context(|| format!("cannot recover the mount; {LOST}"))
    }

    /// Continues the mount of another keeper, beginning with the worker that was started for it.
    pub(super) async fn adopt_unless(&mut self, connection: &Connection, stop: impl Future<Output = ()>) -> Result<()> {
        let outcome = tokio::select! {
            recovered = self.recover(connection, true) => recovered,
            () = stop => Err(self.interrupt()),
        };
        outcome.inspect_err(|_| self.worker.kill()).context("cannot continue the mount")
    }

    /// The next keeper can finish a recovery.
    fn interrupt(&mut self) -> anyhow::Error {
        self.is_leaving = self.kept.as_ref().is_some_and(|kept| kept.holder.is_some());
        anyhow!("interrupted")
    }

    /// For `umount`, until a worker that ends in order overwrites it.
    fn report(&self, failure: &str) {
        self.kept.iter().flat_map(|kept| &kept.lock).for_each(|lock| lock.report(failure));
    }

    async fn recover(&mut self, connection: &Connection, is_started: bool) -> Result<()> {
        // An unmounted volume's worker still has losses to report, so the connection matters only to a new keeper.
        if (self.can_continue() || (connection.is_recoverable() && !is_started))
            && let Ok(outcome) = timeout(TAKEOVER_TIMEOUT, self.take_over(connection, is_started)).await
        {
            return outcome;
        }
        self.worker.kill();
        // The new mount binds the same addresses. The lock stays, to tell `umount` of the loss.
        let _lock = self.kept.take().and_then(Kept::disconnect);
        self.worker.reap().await;
        self.remount(connection).await
    }

    fn can_continue(&self) -> bool {
        self.kept.as_ref().is_some_and(|kept| kept.mount.can_continue())
    }

    async fn take_over(&mut self, connection: &Connection, mut is_started: bool) -> Result<()> {
        let mut pauses = Backoff::STEADY;
        while let Err(error) = self.try_takeover(connection, std::mem::take(&mut is_started)).await {
            ensure!(self.can_continue(), error);
            self.prepare_retry(&error, &mut pauses).await?;
        }
        tracing::warn!("worker {} has taken over", self.worker.pid);
        Ok(())
    }

    async fn try_takeover(&mut self, connection: &Connection, is_started: bool) -> Result<()> {
        let kept = self.kept.as_mut().context("nothing is mounted")?;
        if !is_started {
            self.worker = self.launcher.start(Task::Succeed(connection.clone()))?;
        }
        self.worker.prepared().await?;
        let resumed = kept.hand_to(&mut self.worker, Descriptors::default()).await;
        // The session of an earlier keeper gets one attempt, because it may have expired. Its requests stay valid until they are served.
        kept.mount.invalidate(Descriptors::CLIENT_STATE)?;
        resumed?;
        kept.mount.invalidate(Descriptors::MOUNT_STATE)?;
        self.worker.serve().await
    }

    async fn remount(&mut self, former: &Connection) -> Result<()> {
        let mut pauses = Backoff::BACKGROUND;
        while let Err(error) = self.try_remount(former).await {
            ensure!(former.is_mounted(), "it was unmounted");
            self.prepare_retry(&error, &mut pauses).await?;
        }
        tracing::warn!(
            "worker {} has mounted the volume again; open files and bind mounts stay disconnected",
            self.worker.pid
        );
        Ok(())
    }

    async fn try_remount(&mut self, former: &Connection) -> Result<()> {
        self.worker = self.launcher.start(Task::Replace(former.clone()))?;
        let mounted = self.worker.expect(|report, descriptors| match report {
            Report::Mounted(connection) => Some(Deposit { connection, descriptors }),
            _ => None,
        });
        let mount = timeout(REMOUNT_TIMEOUT, mounted).await.context("it does not respond")??;
        self.kept = Some(Kept::new(mount, None, &self.launcher));
        Ok(())
    }

    async fn prepare_retry(&mut self, error: &anyhow::Error, pauses: &mut Backoff) -> Result<()> {
        ensure!(!error.is::<Unrecoverable>(), "{error}");
        tracing::warn!("cannot start a new worker: {error:#}");
        self.worker.kill();
        self.worker.reap().await;
        if error.is::<Death>() {
            self.note_crash()?;
        }
        sleep(pauses.next_pause()).await;
        Ok(())
    }

    fn note_crash(&mut self) -> Result<()> {
        self.launcher.history.crashes_count += 1;
        Ok(self.crashes.note(self.worker.served())?)
    }
}
