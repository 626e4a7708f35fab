//! Starts scheduled runs, one at a time. Each volume manager's process has a scheduler, and the volume admits the first that asks.

use std::time::Duration;

use anyhow::Result;
use holdfast_client::Error;
use holdfast_control::{Outcome, Stop};
use holdfast_proto::dedupe::Phase;
use holdfast_proto::dedupe::change::Step;
use holdfast_proto::duties::Duty;
use holdfast_proto::meta::Code;
use holdfast_security::now_s;
use holdfast_volume::Sessions;

use super::hashes;
use super::runner::Runner;
use crate::volmgr_job::Job;

const DEDUPE: Duty = Duty::new("dedupe", "scheduled deduplication").tolerating_ms(30_000);
const POLL_INTERVAL: Duration = Duration::from_secs(10);
/// The head start of a scheduler that has hashes of the volume.
const HEAD_START_S: i64 = 30;

pub(crate) async fn repeat(job: &Job, stop: &Stop) {
    let mut periodic = job.every(POLL_INTERVAL, stop);
    while periodic.next_round().await {
        // The volume manager reports its own trouble.
        for volume in stop.cancels(Box::pin(poll(job))).await.and_then(Result::ok).unwrap_or_default() {
            let (sessions, remedy) =
                (Sessions::default(), format!("correct that, then run 'holdfast dedupe run {volume}'"));
            periodic.run(DEDUPE.on_volume(&volume), &remedy, Box::pin(run(job, &sessions, &volume))).await;
            sessions.close().await;
        }
    }
}

/// The volumes that are due. The node's own certificate suffices for this.
async fn poll(job: &Job) -> Result<Vec<String>> {
    let states = super::states(&job.connect().await?).await?;
    job.duties.retain_volumes(|name| states.iter().any(|(volume, state)| volume == name && state.schedule.is_some()));
    for (volume, state) in &states {
        // Another scheduler, or an administrator, may have done the work.
        if !state.is_due(now_s()) && state.run.as_ref().is_none_or(|run| run.phase() != Phase::Failed) {
            job.duties.idle(DEDUPE.on_volume(volume));
        }
    }
    Ok(states.into_iter().filter_map(|(volume, state)| state.is_due(now_s()).then_some(volume)).collect())
}

async fn run(job: &Job, sessions: &Sessions, volume: &str) -> Result<Outcome> {
    let fs = super::open(sessions, &job.volmgr, volume, &job.identity(volume).await?).await?;
    let (state, home) = (fs.summary().await?.dedupe.unwrap_or_default(), Some(job.directory.as_path()));
    let is_known_elsewhere =
        state.run.as_ref().is_some_and(|it| it.is_scheduled) && !hashes::directory_of(&fs, home).exists();
    if is_known_elsewhere && !state.is_due(now_s() - HEAD_START_S) {
        return Ok(Outcome::Unchanged);
    }
    match fs.manage(Step::Begin(true).into()).await {
        Err(Error::Refused { code: Code::Exists | Code::Changed, .. }) => return Ok(Outcome::Unchanged),
        begun => begun?,
    };
    let bytes_per_s = fs.summary().await?.dedupe.and_then(|it| it.schedule).unwrap_or_default().bytes_per_s;
    let totals = Runner { fs: &fs, is_dry_run: false, bytes_per_s, home }.run(|_| ()).await?;
    if !totals.hashes_error.is_empty() {
        tracing::warn!(error = totals.hashes_error, "cannot keep the hashes of volume '{volume}'");
    }
    tracing::info!(totals.duplicate_bytes, totals.scanned_bytes, "deduplicated volume '{volume}'");
    Ok(Outcome::Done)
}
