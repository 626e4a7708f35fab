//! Scrub of the files that a role keeps its state in: once in a period, and when people ask for it. The files are small beside what disks
//! hold, so they are read in one go. The date of the last pass is stored, so the period spans restarts and downtime.

use std::convert::Infallible;
use std::fmt::Display;
use std::path::Path;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use holdfast_common::Backoff;
use holdfast_common::limits::SCRUB_PERIOD_MS;
use holdfast_control::Duties;
use holdfast_proto::control::{FileScrub as Report, HeartbeatResponse};
use holdfast_proto::duties::Duty;
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, timeout};

use crate::superblock::{self, Kind};

/// Has the end of the last completed pass, in milliseconds since the Unix epoch.
const LAST_PASS: Kind = Kind::file("scrubbed", *b"HFSCRUBD", 64, "a node directory");

/// Least time between two passes.
const PAUSE: Duration = Duration::from_secs(1);
/// Each retry reads all files, so damage that stays needs longer pauses than any named schedule has.
const RETRY_PAUSES: Backoff = Backoff::new(PAUSE, Duration::from_secs(600));
/// Longest time without a look whether the period is over.
const LOOK_INTERVAL: Duration = Duration::from_secs(3600);

/// Damage that is repaired within the tolerance is no problem.
const SCRUB: Duty = Duty::new("log_scrub", "scrubbing the Raft log").tolerating_ms(120_000);
const OVERDUE_MS: u64 = 3_600_000;
const REMEDY: &str =
    "check the node's disk; see 'holdfast metanode replace --help' or 'holdfast volmgr replace --help'";

/// Wishes of people.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Asked {
    /// Zero: never, unless another round is asked for.
    period: Duration,
    round: u64,
}

/// Progress of a role's scrub.
#[derive(Debug)]
pub struct FileScrub {
    asked: watch::Sender<Asked>,
    /// The last round in which everything was whole.
    round: AtomicU64,
    damaged_count: AtomicU32,
}

impl Default for FileScrub {
    fn default() -> Self {
        // Nothing is due until the cluster's period is known.
        let asked = Asked { period: Duration::ZERO, round: 0 };
        Self { asked: watch::Sender::new(asked), round: AtomicU64::new(0), damaged_count: AtomicU32::new(0) }
    }
}

impl FileScrub {
    /// Follows the settings of the cluster.
    pub fn set(&self, period_ms: u64, round: u64) {
        let asked = Asked { period: Duration::from_millis(period_ms), round };
        self.asked.send_if_modified(|old| std::mem::replace(old, asked) != asked);
    }

    /// Follows what the volume manager says of them.
    pub fn obey(&self, response: &HeartbeatResponse) {
        self.set(response.scrub_period_ms.unwrap_or(SCRUB_PERIOD_MS), response.scrub_round);
    }

    /// How far it is.
    #[must_use]
    pub fn report(&self) -> Report {
        Report { round: self.round.load(Ordering::Relaxed), damaged_count: self.damaged_count.load(Ordering::Relaxed) }
    }

    /// Has files verified when it is time, for ever. `verify` reads them and has replaced what is damaged, which it returns; an error means
    /// that it could not. `directory` is the role's.
    pub async fn run<D: Display, E: Display, F>(
        &self,
        directory: &Path,
        duties: &Duties,
        verify: impl Fn() -> F,
    ) -> Infallible
    where
        F: Future<Output = Result<Vec<D>, E>>,
    {
        let mut asked = self.asked.subscribe();
        // The age of the last pass at the time `since`.
        let (mut age, mut since, mut pauses) = (stored_age(directory).await, Instant::now(), RETRY_PAUSES);
        age.inspect(|age| duties.succeeded_before(SCRUB, *age));
        loop {
            let Asked { period, round } = *asked.borrow_and_update();
            let left = age.map_or(Duration::ZERO, |age| period.saturating_sub(age + since.elapsed()));
            let is_due = round > self.round.load(Ordering::Relaxed) || (!period.is_zero() && left.is_zero());
            if !is_due {
                // Woken by another wish; the sender lives as long as this value.
                let _ =
                    timeout(if period.is_zero() { LOOK_INTERVAL } else { left.min(LOOK_INTERVAL) }, asked.changed())
                        .await;
                continue;
            }
            duties.expect(SCRUB, OVERDUE_MS, REMEDY);
            match verify().await {
                Ok(found) if found.is_empty() => {
                    store_date(directory).await;
                    duties.succeeded(SCRUB);
                    self.round.store(round, Ordering::Relaxed);
                    (age, since, pauses) = (Some(Duration::ZERO), Instant::now(), RETRY_PAUSES);
                    // However short the period is.
                    sleep(PAUSE).await;
                    continue;
                }
                Ok(found) => {
                    duties.failed(SCRUB, format!("damage found: {}", found[0]), REMEDY);
                    found.iter().for_each(|file| tracing::error!(%file, "replacing a damaged file"));
                    self.damaged_count.fetch_add(u32::try_from(found.len()).unwrap_or(u32::MAX), Ordering::Relaxed);
                }
                Err(error) => {
                    tracing::warn!(%error, "files could not be verified");
                    duties.failed(SCRUB, error, REMEDY);
                }
            }
            sleep(pauses.next_pause()).await;
        }
    }
}

/// `None` if the date is missing, damaged or in the future. A wrong clock thus makes a pass early, or late by one period of uptime.
async fn stored_age(directory: &Path) -> Option<Duration> {
    let directory = directory.to_owned();
    let date_ms: u64 = spawn_blocking(move || superblock::read(&directory, LAST_PASS)).await.ok()?.ok()?;
    SystemTime::UNIX_EPOCH.elapsed().ok()?.checked_sub(Duration::from_millis(date_ms))
}

/// Without it, the next start scrubs early.
async fn store_date(directory: &Path) {
    let (directory, date) = (directory.to_owned(), SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default());
    let date_ms = u64::try_from(date.as_millis()).unwrap_or(u64::MAX);
    if let Ok(Err(error)) = spawn_blocking(move || superblock::write(&directory, LAST_PASS, &date_ms)).await {
        tracing::warn!(%error, "cannot store the date of the scrub");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Mutex;

    #[tokio::test]
    async fn a_round_is_over_when_nothing_is_damaged_any_more() {
        let (scrub, duties) = (FileScrub::default(), Duties::default());
        let answers = Mutex::new(vec![Ok(vec![]), Err("busy"), Ok(vec!["the log", "a snapshot"])]);
        let verify = || std::future::ready(answers.lock().unwrap().pop().expect("not asked again"));
        let directory = tempfile::tempdir().unwrap();
        scrub.set(0, 3);
        let done = async {
            while scrub.report().round != 3 {
                sleep(Duration::from_millis(10)).await;
            }
        };
        tokio::select! {
            never = scrub.run(directory.path(), &duties, verify) => match never {},
            () = done => {}
        }
        assert_eq!(scrub.report(), Report { round: 3, damaged_count: 2 });
        let report = duties.reports().remove(0);
        assert_eq!((report.failing_ms(), report.failure.unwrap().error.as_str()), (None, "busy"));
        assert!(answers.lock().unwrap().is_empty());
    }

    /// Starts a scrub, and returns whether it has verified the files by the time that it reports a pass.
    async fn verifies_after_start(directory: &Path, period_ms: u64) -> bool {
        let (scrub, duties, count) = (FileScrub::default(), Duties::default(), AtomicU32::new(0));
        let verify = || {
            count.fetch_add(1, Ordering::Relaxed);
            std::future::ready(Ok::<Vec<&str>, &str>(Vec::new()))
        };
        scrub.set(period_ms, 0);
        let has_passed = async {
            while duties.reports().iter().all(|it| it.success_age_ms.is_none_or(|age_ms| age_ms >= period_ms)) {
                sleep(Duration::from_millis(10)).await;
            }
        };
        tokio::select! {
            never = scrub.run(directory, &duties, verify) => match never {},
            passed = timeout(Duration::from_secs(60), has_passed) => passed.unwrap(),
        }
        count.into_inner() > 0
    }

    #[tokio::test]
    async fn the_period_spans_restarts_and_a_date_that_cannot_be_trusted_makes_a_pass_due() {
        const DAY_MS: u64 = 86_400_000;
        let directory = tempfile::tempdir().unwrap();
        let verifies = || verifies_after_start(directory.path(), 30 * DAY_MS);
        assert_eq!([verifies().await, verifies().await], [true, false]);
        let now_ms: u64 = superblock::read(directory.path(), LAST_PASS).unwrap();
        for (date_ms, is_due) in [(now_ms - 29 * DAY_MS, false), (now_ms - 31 * DAY_MS, true), (now_ms + DAY_MS, true)]
        {
            superblock::write(directory.path(), LAST_PASS, &date_ms).unwrap();
            assert_eq!([verifies().await, verifies().await], [is_due, false]);
        }
    }
}
