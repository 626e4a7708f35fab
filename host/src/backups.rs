//! Runs the scheduled backups of all volumes. Each volume manager's process has this job, and that of the leader works.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::Result;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use holdfast_backup::{Error, scheduled};
use holdfast_common::Backoff;
use holdfast_control::{Outcome, Stop};
use holdfast_proto::control::Volume;
use holdfast_proto::duties::Duty;
use holdfast_security::now_s;
use holdfast_volume::Sessions;

use crate::volmgr_job::Job;

const BACKUP: Duty = Duty::new("backup", "the scheduled backup").tolerating_ms(30_000);
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// Each takes a few hundred MiB of memory, with the cache of its session.
const VOLUMES_MAX: usize = 4;
/// An attempt may repeat much reading before it fails.
const RETRIES: Backoff = Backoff::from_ms(1_000, 600_000);

/// The work for one volume.
struct Turn {
    /// `None` while it runs.
    earliest: Option<Instant>,
    pauses: Backoff,
    /// As of its last start. A request or a new schedule ends a pause.
    asked: Option<(bool, Option<holdfast_proto::backup::Schedule>)>,
}

pub(crate) async fn repeat(job: &Job, stop: &Stop) {
    let (mut periodic, mut running) = (job.every(POLL_INTERVAL, stop), FuturesUnordered::new());
    let mut turns = BTreeMap::<u64, Turn>::new();
    loop {
        let mut polling = Box::pin(async {
            periodic.next_round().await.then_some(())?;
            stop.cancels(Box::pin(job.led_volumes(|it| it.backups.is_some()))).await
        });
        let polled = loop {
            tokio::select! {
                polled = &mut polling => break polled,
                Some((volume, has_succeeded)) = running.next() => {
                    turns.entry(volume).and_modify(|it| it.end(has_succeeded));
                }
            }
        };
        // The volume manager reports its own trouble.
        let mut volumes = match polled {
            None => break,
            Some(Err(_)) => continue,
            Some(Ok(volumes)) => volumes,
        };
        turns.retain(|id, turn| turn.earliest.is_none() || volumes.iter().any(|it| it.volume == *id));
        volumes.sort_by_key(|it| turns.get(&it.volume).and_then(|turn| turn.earliest));
        for volume in volumes {
            let turn = turns.entry(volume.volume).or_insert_with(Turn::new);
            if running.len() < VOLUMES_MAX && turn.begin(&volume) {
                running.push(Box::pin(attempt(job, volume, stop)));
            }
        }
    }
    running.count().await;
}

impl Turn {
    fn new() -> Self {
        Self { earliest: Some(Instant::now()), pauses: RETRIES, asked: None }
    }

    /// False if there is no work, or it must wait. A failure is repeated even without work, so that its report ends.
    fn begin(&mut self, volume: &Volume) -> bool {
        let Some((backups, earliest)) = volume.backups.as_ref().zip(self.earliest) else { return false };
        let asked = Some((backups.is_requested, backups.schedule.clone()));
        let has_work = backups.has_work(now_s()) || self.pauses != RETRIES;
        let begins = has_work && (earliest <= Instant::now() || asked != self.asked);
        if begins {
            (self.earliest, self.asked) = (None, asked);
        }
        begins
    }

    fn end(&mut self, has_succeeded: bool) {
        let pause = if has_succeeded { Duration::ZERO } else { self.pauses.next_pause() };
        self.earliest = Some(Instant::now() + pause);
        if has_succeeded {
            self.pauses = RETRIES;
        }
    }
}

async fn attempt(job: &Job, volume: Volume, stop: &Stop) -> (u64, bool) {
    let (sessions, name) = (Sessions::default(), &volume.name);
    let remedy = format!("see 'holdfast backup schedule {name}'; if a file cannot be read, see 'holdfast fsck {name}'");
    let work = job.duties.attempt(BACKUP.on_volume(name), &remedy, Box::pin(run(job, &sessions, &volume)));
    let has_succeeded = stop.cancels(Box::pin(work)).await;
    sessions.close().await;
    (volume.volume, has_succeeded == Some(true))
}

async fn run(job: &Job, sessions: &Sessions, volume: &Volume) -> Result<Outcome> {
    let fs = Box::pin(sessions.open(&job.volmgr, &volume.name, &job.identity(&volume.name).await?)).await?;
    // A restored table has other files under the same numbers.
    fs.stop_on_loss();
    // Another volume may have got the name meanwhile.
    if fs.identity().1.0 != volume.volume {
        return Ok(Outcome::Unchanged);
    }
    match Box::pin(scheduled::run(&job.connect().await?, &fs, volume)).await {
        Err(Error::Replaced) => Ok(Outcome::Unchanged),
        outcome => Ok(outcome.map(|()| Outcome::Done)?),
    }
}
