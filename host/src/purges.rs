//! Applies the purge rules of all volumes. Each volume manager's process has this job, and that of the leader works.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use holdfast_control::{Outcome, Stop};
use holdfast_proto::control::Volume;
use holdfast_proto::duties::Duty;
use holdfast_proto::volume::Mode;
use holdfast_volume::Sessions;
use holdfast_volume::trees::purge::Purge;

use crate::volmgr_job::Job;

const PURGE: Duty = Duty::new("purge", "the purge of unused files").tolerating_ms(30_000);
const POLL_INTERVAL: Duration = Duration::from_secs(10);
/// A volume is walked this often within the period of its shortest rule, but at least every few hours.
const WALKS_PER_PERIOD: u32 = 16;
const WALK_INTERVAL_MAX: Duration = Duration::from_secs(6 * 3600);
/// The same after a failure.
const RETRY_INTERVAL_MAX: Duration = Duration::from_secs(600);

pub(crate) async fn repeat(job: &Job, stop: &Stop) {
    let (mut periodic, mut walked) = (job.every(POLL_INTERVAL, stop), BTreeMap::<String, (Instant, bool)>::new());
    while periodic.next_round().await {
        // The volume manager reports its own trouble.
        let Some(Ok(volumes)) = stop.cancels(Box::pin(job.led_volumes(|it| it.shortest_purge_s > 0))).await else {
            continue;
        };
        walked.retain(|name, _| volumes.iter().any(|it| it.name == *name));
        for Volume { name: volume, shortest_purge_s, .. } in volumes {
            let is_due = walked.get(&volume).is_none_or(|(last, has_succeeded)| {
                let interval_max = if *has_succeeded { WALK_INTERVAL_MAX } else { RETRY_INTERVAL_MAX };
                last.elapsed() >= interval_max.min(Duration::from_secs(shortest_purge_s) / WALKS_PER_PERIOD)
            });
            if is_due {
                let remedy = format!("see 'holdfast trash rule {volume}' and 'holdfast volume show {volume}'");
                let (sessions, mut has_succeeded) = (Sessions::default(), false);
                let work = async { run(job, &sessions, &volume).await.inspect(|_| has_succeeded = true) };
                periodic.run(PURGE.on_volume(&volume), &remedy, Box::pin(work)).await;
                sessions.close().await;
                walked.insert(volume, (Instant::now(), has_succeeded));
            }
        }
    }
}

async fn run(job: &Job, sessions: &Sessions, volume: &str) -> Result<Outcome> {
    let fs = Box::pin(sessions.open(&job.volmgr, volume, &job.identity(volume).await?)).await?;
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
    ensure!(!is_paused, "it is paused, because a limit of the trash, a quota or the disks would purge entries early");
    Ok(Outcome::Done)
}
