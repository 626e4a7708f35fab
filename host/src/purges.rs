//! Applies the purge rules of all volumes. Each volume manager's process has this service, and that of the leader works.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use futures::future::BoxFuture;
use holdfast_admin::Admin;
use holdfast_admin::cluster::is_led_by;
use holdfast_control::{Duties, Outcome, Periodic, Stop};
use holdfast_proto::control::VolumeState;
use holdfast_proto::duties::Duty;
use holdfast_proto::volume::Mode;
use holdfast_security::Keyring;
use holdfast_volume::Sessions;
use holdfast_volume::trees::purge::Purge;

use crate::duties::{admin_identity, serve_on_thread};
use crate::roles::keyring_in;
use crate::service::{Context, Service};

const PURGE: Duty = Duty::new("purge", "the purge of unused files").tolerating_ms(30_000);
const POLL_INTERVAL: Duration = Duration::from_secs(10);
/// A volume is walked this often within the period of its shortest rule, but at least every few hours.
const WALKS_PER_PERIOD: u32 = 16;
const WALK_INTERVAL_MAX: Duration = Duration::from_secs(6 * 3600);
/// The same after a failure.
const RETRY_INTERVAL_MAX: Duration = Duration::from_secs(600);

#[derive(Clone)]
pub(crate) struct Purger {
    volmgr: String,
    directory: PathBuf,
    duties: Duties,
}

impl Service for Purger {
    fn title(&self) -> String {
        format!("purger at {}", self.volmgr)
    }

    fn keyring(&self) -> Result<Keyring> {
        keyring_in(&self.directory)
    }

    fn serve<'a>(&'a self, context: &'a Context) -> BoxFuture<'a, Result<()>> {
        let this = self.clone();
        Box::pin(serve_on_thread(self, (&self.duties, &self.volmgr), context, async move |stop| {
            this.repeat(&stop).await
        }))
    }
}

impl Purger {
    /// `directory` is that of a volume manager.
    pub(crate) fn new(volmgr: &str, directory: &Path) -> Self {
        Self { volmgr: volmgr.to_owned(), directory: directory.to_owned(), duties: Duties::default() }
    }

    async fn repeat(&self, stop: &Stop) {
        let mut periodic = Periodic::new(&self.duties, POLL_INTERVAL).until(stop);
        periodic.set_pause(Some(POLL_INTERVAL));
        let mut walked = BTreeMap::<String, (Instant, bool)>::new();
        while periodic.next_round().await {
            // The volume manager reports its own trouble.
            let Some(Ok(periods)) = stop.cancels(Box::pin(self.poll())).await else { continue };
            self.duties.retain_volumes(|name| periods.contains_key(name));
            walked.retain(|name, _| periods.contains_key(name));
            for (volume, period) in periods {
                let is_due = walked.get(&volume).is_none_or(|(last, has_succeeded)| {
                    let interval_max = if *has_succeeded { WALK_INTERVAL_MAX } else { RETRY_INTERVAL_MAX };
                    last.elapsed() >= interval_max.min(period / WALKS_PER_PERIOD)
                });
                if is_due {
                    let remedy = format!("see 'holdfast trash rule {volume}' and 'holdfast volume show {volume}'");
                    let (sessions, mut has_succeeded) = (Sessions::default(), false);
                    let work = async { self.run(&sessions, &volume).await.inspect(|_| has_succeeded = true) };
                    periodic.run(PURGE.on_volume(&volume), &remedy, Box::pin(work)).await;
                    sessions.close().await;
                    walked.insert(volume, (Instant::now(), has_succeeded));
                }
            }
        }
    }

    /// The volumes to work on, with their shortest periods. It wakes none.
    async fn poll(&self) -> Result<BTreeMap<String, Duration>> {
        let admin = Admin::connect(&self.volmgr, &self.keyring()?).await?;
        let mut volumes = admin.volumes_with_jobs().await?;
        volumes.retain(|it| it.state() == VolumeState::Active && it.shortest_purge_s > 0);
        if volumes.is_empty() || !is_led_by(&admin.cluster().await?, self.volmgr.split(',')) {
            return Ok(BTreeMap::new());
        }
        Ok(volumes.into_iter().map(|it| (it.name, Duration::from_secs(it.shortest_purge_s))).collect())
    }

    async fn run(&self, sessions: &Sessions, volume: &str) -> Result<Outcome> {
        let fs = Box::pin(sessions.open(&self.volmgr, volume, &admin_identity(&self.directory, volume))).await?;
        // A restored table has other files under the same numbers.
        fs.stop_on_loss();
        let summary = fs.summary().await?;
        let (policy, mut is_paused) = (summary.policy.unwrap_or_default(), false);
        if policy.mode() != Mode::ReadWrite {
            return Ok(Outcome::Idle);
        }
        ensure!(policy.trash_s > 0, "it is paused, because the trash is off");
        for rule in &summary.purge_rules {
            let purged = Purge { fs: &fs, rule: *rule, rules: &summary.purge_rules }.run().await?;
            if purged.count > 0 {
                tracing::info!(purged.count, rule.directory, "moved unused files of volume '{volume}' to the trash");
            }
            is_paused |= purged.is_paused;
        }
        ensure!(
            !is_paused,
            "it is paused, because a limit of the trash, a quota or the disks would purge entries early"
        );
        Ok(Outcome::Done)
    }
}
