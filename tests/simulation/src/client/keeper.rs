//! Upgrades and kills the worker of a mount, and starts its successors (decision 25).

use std::sync::Arc;
use std::time::Duration;

use holdfast_client::handover::Standby;
use holdfast_client::network::Network;
use holdfast_client::runtime::within;
use holdfast_client::{Error, FileSystem, MountBuilder};

use super::link::Link;
use crate::kernel::session_of;
use crate::mount::{Process, Trap, Worker};
use crate::programs::Desk;
use crate::scenario::Feature;

/// Longest times between two upgrades, and between two crashes.
const UPGRADE_PAUSE_MS: u64 = 2_000;
const CRASH_PAUSE_MS: u64 = 6_000;
/// Longest time that a worker takes to react.
const REACTION_MS: u64 = 100;
/// An upgrade is given up after this, and so is the wait for a trap.
const PATIENCE: Duration = Duration::from_secs(3);
/// Percent of the successors that die within [`SHORT_LIFE_US`], and of those that die when they are ready.
const DEATHS_PERCENT: u64 = 20;
const SHORT_LIFE_US: u64 = 40_000;

pub(super) struct Keeper {
    pub(super) desk: Desk,
    pub(super) link: Link,
    pub(super) builder: MountBuilder,
}

impl Keeper {
    /// Runs until the programs are to stop.
    pub(super) async fn run(mut self) {
        let features = self.desk.truth().demands.features;
        loop {
            let crashes = features.has(Feature::WorkerCrashes)
                && (!features.has(Feature::Upgrades) || self.desk.random.chance(30));
            self.desk.pause(if crashes { CRASH_PAUSE_MS } else { UPGRADE_PAUSE_MS }).await;
            match (self.desk.goes_on(), crashes) {
                (false, _) => return,
                (true, false) => Box::pin(self.upgrade()).await,
                (true, true) => Box::pin(self.crash()).await,
            }
        }
    }

    /// Starts a worker, and lets it take over. `None` if it has failed or died.
    async fn successor<F>(&mut self, take_over: impl FnOnce(Standby) -> F) -> Option<Worker>
    where
        F: Future<Output = Result<FileSystem, Error>>,
    {
        let (process, seed) = (Process::on(Arc::clone(&self.desk.runtime)), self.desk.random.bits());
        let (runtime, network) = (Arc::new(process.clone()), Arc::new(self.link.clone()));
        let volume = self.link.volume().await.ok()?;
        let taken = match self.builder.clone().standby_in(runtime, &volume, network, seed).await {
            Ok(standby) => {
                self.desk.unless_interrupted(DEATHS_PERCENT, SHORT_LIFE_US, Box::pin(take_over(standby))).await
            }
            Err(_) => None,
        };
        self.desk.pause(REACTION_MS).await;
        match taken {
            Some(Ok(fs)) if !self.desk.random.chance(DEATHS_PERCENT) => return Some(Worker { fs, process }),
            Some(Err(Error::Mount(why))) => panic!("a successor refuses the mount: {why}"),
            _ => process.kill(),
        }
        None
    }

    async fn upgrade(&mut self) {
        let (mount, runtime) = (&self.desk.fs.clone(), &self.link.clone());
        let resume = |standby: Standby| async move {
            let resuming = async {
                mount.drain().await;
                standby.resume(&mount.current().suspend().await?, mount.ledger()).await
            };
            within(runtime, PATIENCE, resuming).await.ok_or_else(|| Error::TimedOut("the upgrade".to_owned()))?
        };
        if let Some(successor) = self.successor(resume).await {
            let [old, new] = [&mount.current(), &successor.fs].map(|fs| (fs.handles(), fs.untold_losses()));
            assert_eq!(old, new, "an upgrade has changed the handles or the losses");
            mount.replace(successor);
            self.desk.truth().counts.upgrades += 1;
        } else {
            self.desk.truth().counts.abandoned_upgrades += 1;
        }
        mount.activate();
    }

    async fn crash(&mut self) {
        let mount = &self.desk.fs.clone();
        let (session, expiries) = (session_of(mount), self.desk.truth().expiries);
        let was_open = self.desk.truth().names.has_session(session);
        if let Some(trap) = [Trap::AnyCall, Trap::FailedCall].get(self.desk.random.index(3)) {
            let sprung = within(&self.link, PATIENCE, mount.crash_at(*trap)).await;
            self.desk.truth().counts.crashes_before_replies += u64::from(sprung.is_some());
        }
        let successor = loop {
            mount.crash();
            self.desk.pause(REACTION_MS).await;
            match self.successor(|standby| standby.recover(mount.ledger())).await {
                Some(successor) => break successor,
                None => self.desk.truth().counts.failed_recoveries += 1,
            }
        };
        for (handle, _) in successor.fs.handles().into_iter().filter(|(_, label)| *label == 0) {
            successor.fs.release_unflushed(handle).await.expect("it has neither data nor locks");
        }
        mount.replace(successor);
        mount.activate();
        let mut truth = self.desk.truth();
        assert!(!truth.names.has_session(session), "session {session} has outlived its recovery");
        truth.counts.recoveries += 1;
        if was_open && truth.expiries == expiries {
            truth.sharing.heirs.insert(session, session_of(mount));
        }
    }
}
