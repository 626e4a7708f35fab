//! The sender of one replication, run by `holdfast replication run` or from a host's configuration.
//!
//! Each round has its own sessions, so it reads the settings and credentials again, and idle volumes can sleep in between.

use std::sync::OnceLock;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use futures::future::BoxFuture;
use holdfast_client::FileSystem;
use holdfast_common::Backoff;
use holdfast_control::{Duties, Outcome, Periodic};
use holdfast_mirror::replication::{record_failure, replicate};
use holdfast_mirror::{Error, Job, policy};
use holdfast_proto::duties::Duty;
use holdfast_proto::volume::Replication;
use holdfast_security::Keyring;
use holdfast_volume::{Sessions, explain};

use super::end::{End, choose, destination_of};
use crate::config::SenderConfig;
use crate::duties::publishing;
use crate::job;
use crate::service::{Context, Service};

const REPLICATION: Duty = Duty::new("replication", "replication").tolerating_ms(60_000);
/// Recording a failure is a courtesy, and the source may be its cause.
const RECORD_TIMEOUT: Duration = Duration::from_secs(5);

/// Sends one replication.
pub struct Sender {
    source: End,
    /// Set by the first round, so that later ones follow a rename.
    source_id: OnceLock<u64>,
    config: SenderConfig,
    report: fn(&Round, bool),
}

/// A round that has succeeded.
pub struct Round {
    /// As read at its beginning.
    pub settings: Replication,
    /// Has its totals.
    pub job: Job,
    /// The time of the data that the destination has now.
    pub synced_ns: i64,
}

impl Service for Sender {
    fn title(&self) -> String {
        format!("replication of {}", self.source)
    }

    fn keyring(&self) -> Result<Keyring> {
        self.source.identity.keyring()
    }

    fn serve<'a>(&'a self, context: &'a Context) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            context.settle();
            let (duties, End { volmgr, volume, .. }) = (Duties::default(), &self.source);
            let process =
                format!("sender of '{volume}' to {}", self.config.destination.as_deref().unwrap_or("its replica"));
            publishing(&duties, process, volmgr, self, Box::pin(self.repeat(context, &duties))).await;
            Ok(())
        })
    }
}

impl Sender {
    /// As a service, it calls `report` with each round and whether JSON is wanted.
    pub fn new(config: SenderConfig, volmgr: &str, report: fn(&Round, bool)) -> Self {
        Self {
            source: End::new(config.source.clone(), volmgr, config.credential.as_deref()),
            source_id: OnceLock::new(),
            config,
            report,
        }
    }

    async fn repeat(&self, context: &Context, duties: &Duties) {
        let volume = &self.source.volume;
        let key = REPLICATION.on_volume(volume);
        let remedy = format!("check the destination, and see 'holdfast replication list {volume}'");
        let mut periodic = Periodic::new(duties, Duration::ZERO).retrying(Backoff::BACKGROUND).until(&context.stop);
        while periodic.next_round().await {
            let (sessions, begun, mut done) = (Sessions::default(), Instant::now(), None);
            let work = async {
                done = Some(Box::pin(self.round(&sessions, |_| ())).await?);
                anyhow::Ok(Outcome::Done)
            };
            periodic.run(key.clone(), &remedy, work).await;
            Box::pin(sessions.close()).await;
            if let Some(round) = done {
                (self.report)(&round, context.json);
                periodic
                    .set_pause(Some(Duration::from_secs(round.settings.interval_s).saturating_sub(begun.elapsed())));
            }
        }
    }

    /// Runs one round, during which `observe` can show the progress.
    pub async fn round(&self, sessions: &Sessions, mut observe: impl FnMut(&Job)) -> Result<Round> {
        let source = self.source.open_renamed(sessions, self.source_id.get().copied()).await?;
        let settings = choose(&self.source, policy(&source).await?, self.config.destination.as_deref())?;
        self.source_id.get_or_init(|| source.identity().1.0);
        let job = job::limited(settings.bytes_per_s);
        let outcome = job::observed(Box::pin(self.send(sessions, &job, &source, &settings)), || observe(&job))
            .await
            .map_err(explain);
        if let Err(error) = &outcome {
            let reason = format!("{error:#}");
            drop(
                tokio::time::timeout(RECORD_TIMEOUT, record_failure(&source, &settings.destination_id, &reason)).await,
            );
        }
        let synced_ns = outcome.with_context(|| format!("cannot replicate {} to {}", self.source, settings.name))?;
        Ok(Round { settings, job, synced_ns })
    }

    async fn send(&self, sessions: &Sessions, job: &Job, source: &FileSystem, settings: &Replication) -> Result<i64> {
        let end = self.source.destination(
            crate::config::parse_volume(&settings.name)?,
            &self.source.volmgr,
            self.config.destination_credential.as_deref(),
        );
        let (id, mut abandoned) = (destination_of(settings).map(|(_, id)| id), None::<String>);
        // A round syncs before it stores a bookmark, and before it shows its result.
        sessions.defer_changes();
        loop {
            let destination = end.open_renamed(sessions, id).await?;
            let outcome = Box::pin(replicate(job, source, &destination, abandoned.as_deref())).await;
            match outcome {
                Err(Error::Superseded { round, cause }) if abandoned.is_none() => {
                    tracing::info!(source = %self.source, %cause, "replacing a failed round, because the source has changed");
                    abandoned = Some(round);
                }
                outcome => return Ok(outcome?),
            }
            // The failed round has left open files and unflushed data.
            Box::pin(sessions.end(&destination)).await;
        }
    }
}
