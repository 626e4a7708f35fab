//! Passes a mount from one keeper to the next, through a holder (decision 33).

use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use holdfast_common::Backoff;
use tokio::time::{sleep, timeout};

use super::Keeper;
use super::kept::{Kept, connect_to_holder};
use super::launcher::Launcher;
use super::upgrade::suspend;
use crate::mounting::Descriptors;
use crate::processes::channel::Channel;
use crate::processes::deposit::{Deposit, Message};
use crate::umount::keeper_socket;
use holdfast_client_fuse::Connection;

const REPLY_TIMEOUT: Duration = Duration::from_secs(10);
/// A dead worker keeps its descriptors while a notifying thread waits for the successor.
const EXIT_TIMEOUT: Duration = Duration::from_secs(10);
/// For a holder that is being replaced too. The mount is served meanwhile, and an ordinary stop still fits the mounter's 60 s.
const HOLDER_TIMEOUT: Duration = Duration::from_secs(20);
const SUSPEND_TIMEOUT: Duration = Duration::from_secs(30);

/// Takes the orphan at a mount point, if the holder has one.
pub(super) async fn claim(point: &Path, launcher: &mut Launcher) -> Result<Option<Kept>> {
    let Some(holder) = launcher.holder.as_deref().and_then(connect_to_holder) else { return Ok(None) };
    // A holder that has just exited holds nothing.
    let _ = holder.send(Message::Claim(point.to_owned()));
    let reply = timeout(REPLY_TIMEOUT, holder.receive::<Option<Connection>>()).await;
    let Ok((Some(former), mut descriptors)) = reply.context("the node plugin does not respond")? else {
        return Ok(None);
    };
    let Some(connection) = former.in_this_namespace()? else {
        holder.send(Message::Release)?;
        return Ok(None);
    };
    // The kernel does not resend a request that a dying worker is still reading.
    let _ = timeout(EXIT_TIMEOUT, Channel::new(descriptors.take(Descriptors::WORKERS)?)?.receive::<()>()).await;
    launcher.inherit(&mut descriptors)?;
    let _ = std::fs::remove_file(keeper_socket(nix::unistd::geteuid(), connection.device));
    Ok(Some(Kept::new(Deposit { connection, descriptors }, Some(holder), launcher)))
}

impl Keeper {
    pub(super) fn may_leave(&self) -> bool {
        let is_transferable = self.kept.as_ref().is_some_and(|kept| kept.mount.connection.is_transferable());
        is_transferable && self.launcher.holder.is_some() && !self.is_ending
    }

    /// After an error or a cancellation, the worker must be told to stop.
    pub(super) async fn prepare_to_leave(&mut self) -> Result<()> {
        let kept = self.kept.as_mut().context("nothing is mounted")?;
        let announcing = async {
            let mut pauses = Backoff::PROMPT;
            while !announce_leave(kept, &self.launcher).await {
                sleep(pauses.next_pause()).await;
            }
        };
        tokio::select! {
            announced = timeout(HOLDER_TIMEOUT, announcing) => announced.ok().context("no node plugin is running")?,
            _ = self.worker.peek() => bail!("it has ended"),
        }
        let suspended = timeout(SUSPEND_TIMEOUT, suspend(&mut self.worker, self.launcher.next_generation()?)).await;
        match suspended.unwrap_or_else(|_| Err(anyhow!("the flush timed out"))) {
            Ok((_, state)) => kept.mount.descriptors.add_all(&state)?,
            // As after a crash, the ledger tells the next worker which files are affected.
            Err(error) if kept.mount.can_continue() => tracing::error!("{error:#}; recent writes may be lost"),
            Err(error) => return Err(error),
        }
        ensure!(timeout(REPLY_TIMEOUT, announce_leave(kept, &self.launcher)).await?, "the node plugin has exited");
        Ok(())
    }
}

/// Returns whether a holder has the descriptors, and will wait for the next keeper.
async fn announce_leave(kept: &mut Kept, launcher: &Launcher) -> bool {
    kept.deposit(launcher);
    let Some(holder) = &kept.holder else { return false };
    holder.send(Message::Leave).is_ok() && matches!(holder.receive::<bool>().await, Ok((true, _)))
}
