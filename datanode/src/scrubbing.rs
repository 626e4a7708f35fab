//! Has the disks of a node verify what they hold ([`crate::store::scrub`]), beside everything else.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};

use backon::Retryable as _;
use holdfast_common::Backoff;
use holdfast_node::Duties;
use holdfast_proto::duties::{Duty, Key};
use parking_lot::Mutex;
use tokio::time::sleep;

use crate::disk::Disk;
use crate::service::DataService;
use crate::store::scrub::{Scrub, Timing};

/// Pause between looks whether shards are due.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);
/// Succeeds with each complete pass. The damage that it finds is a problem of its own.
const SCRUB: Duty = Duty::new("scrub", "scrubbing");
/// A step reads a few megabytes.
const STEP_OVERDUE_MS: u64 = 600_000;

/// Beside other requests, a periodic scrub rests this many times as long as it has worked.
const REST_FACTOR: u32 = 4;
const REST_MAX: Duration = Duration::from_secs(10);

/// Makes a periodic scrub give way to the other reads and writes of its disk. Pure.
#[derive(Default)]
struct Yielding {
    requests_count: u64,
}

impl Yielding {
    /// The rest after a step, given the requests that the disk has served so far.
    fn rest(&mut self, took: Duration, requests_count: u64) -> Duration {
        let is_alone = std::mem::replace(&mut self.requests_count, requests_count) == requests_count;
        if is_alone { Duration::ZERO } else { (took * REST_FACTOR).min(REST_MAX) }
    }
}

/// Removes the duty when its disk leaves service, so that its deadline does not pass.
struct Listed<'a>(&'a Duties, Key);

impl Drop for Listed<'_> {
    fn drop(&mut self) {
        self.0.remove(self.1.clone());
    }
}

/// Records the outcome of a step.
fn report(duties: &Duties, disk: u64, timing: Timing) {
    let key = SCRUB.on_disk(disk);
    // Only once while it is overdue, or the failure would begin anew with each step.
    if !(timing.is_overdue() && duties.is_failing(key.clone())) {
        match timing.age {
            Some(age) => duties.succeeded_before(key.clone(), age),
            None => duties.idle(key.clone()),
        }
    }
    if timing.is_overdue() {
        let remedy = "see 'holdfast scrub status'; reduce the disk's load, or lengthen the period with 'holdfast cluster set --scrub-period DURATION'";
        duties.failed(key, "no pass was completed within two scrub periods", remedy);
    }
}

/// Runs until it is dropped.
pub(crate) async fn run(service: &DataService, disk: &Disk, duties: &Duties) -> Infallible {
    let scrub = (|| disk.run(Scrub::of)).retry(Backoff::STEADY).await.expect("the pauses never end");
    // The cluster's last known period applies until a volume manager answers.
    let noted_period = scrub.timing().period;
    let scrub = Arc::new(Mutex::new(scrub));
    let (key, remedy) =
        (SCRUB.on_disk(disk.id.0), format!("check the disk, and consider 'holdfast disk drain {}'", disk.id));
    let _listed = Listed(duties, key.clone());
    let (budget, mut yielding) = (service.rebuilder.disk(disk.id.0), Yielding::default());
    loop {
        duties.expect(key.clone(), STEP_OVERDUE_MS, &remedy);
        let (period, round) = service.scrub.lock().unwrap_or((noted_period, 0));
        let (step, pace) = (scrub.clone(), &budget.pace);
        let begun = pace.begin(Instant::now());
        let stepped = disk.run(move |reader| {
            let mut scrub = step.lock();
            scrub.ask(round);
            let started = Instant::now();
            (scrub.step(reader, period), scrub.hurries(), scrub.timing(), started.elapsed())
        });
        // The deadline stands while the disk takes no steps.
        let Ok((more, hurries, timing, took)) = stepped.await else {
            sleep(LOOK_INTERVAL).await;
            continue;
        };
        report(duties, disk.id.0, timing);
        if hurries && more {
            pace.end(begun, Instant::now());
            if let Some(until) = pace.rest_until() {
                tokio::time::sleep_until(until.into()).await;
            }
            continue;
        }
        let traffic = disk.traffic.totals();
        let rest = yielding.rest(took, traffic.reads_count + traffic.writes_count);
        sleep(if more { rest } else { rest.max(LOOK_INTERVAL) }).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_scrub_takes_a_fifth_of_a_busy_disk_and_all_of_an_idle_one() {
        let mut yielding = Yielding::default();
        let rests = [0, 5, 6, 6].map(|count| yielding.rest(Duration::from_millis(25), count).as_millis());
        assert_eq!(rests, [0, 100, 100, 0]);
    }

    #[test]
    fn an_overdue_scrub_is_a_problem_that_shows_its_last_pass() {
        let (duties, day) = (Duties::default(), Duration::from_secs(86_400));
        let standings = [1, 3, 4, 0].map(|days| {
            report(&duties, 7, Timing { period: day, age: Some(day * days), waited: day * days });
            let report = duties.reports().remove(0);
            (report.success_age_ms.unwrap() / 86_400_000, report.problem().is_some())
        });
        assert_eq!(standings, [(1, false), (3, true), (3, true), (0, false)]);
    }
}
