//! Has the disks of a node verify what they hold ([`crate::store::scrub`]), beside everything else.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};

use holdfast_node::Duties;
use holdfast_proto::duties::{Duty, Key};
use parking_lot::Mutex;
use tokio::time::sleep;

use crate::disk::Disk;
use crate::service::DataService;
use crate::store::scrub::Scrub;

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

/// Runs until it is dropped.
pub(crate) async fn run(service: &DataService, disk: &Disk, duties: &Duties) -> Infallible {
    let scrub = loop {
        match disk.run(Scrub::of).await {
            Ok(scrub) => break scrub,
            Err(_) => sleep(LOOK_INTERVAL).await,
        }
    };
    let scrub = Arc::new(Mutex::new(scrub));
    let (key, remedy) =
        (SCRUB.on_disk(disk.id.0), format!("check the disk, and consider 'holdfast disk drain {}'", disk.id));
    let _listed = Listed(duties, key.clone());
    let (budget, mut yielding) = (service.rebuilder.disk(disk.id.0), Yielding::default());
    loop {
        duties.expect(key.clone(), STEP_OVERDUE_MS, &remedy);
        let (period, round) = *service.scrub.lock();
        let (step, pace) = (scrub.clone(), &budget.pace);
        let begun = pace.begin(Instant::now());
        let stepped = disk.run(move |reader| {
            let mut scrub = step.lock();
            scrub.ask(round);
            let (passes, started) = (scrub.passes(), Instant::now());
            (scrub.step(reader, period), scrub.hurries(), scrub.passes() > passes, started.elapsed())
        });
        let (more, hurries, has_passed, took) = stepped.await.unwrap_or_default();
        if has_passed {
            duties.succeeded(key.clone());
        } else {
            duties.idle(key.clone());
        }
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
}
