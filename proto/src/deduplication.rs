//! The timing of scheduled deduplication, as tables, runners and health checks compute it.

use crate::dedupe::change::Step;
use crate::dedupe::{Change, Phase, Progress, Redirect, Remap, Run, Schedule, State};
use crate::volume::manage;

const NS_PER_S: i64 = 1_000_000_000;
/// The longest pause after a failed run.
const RETRY_S_MAX: u64 = 600;
/// The delay from which a run is overdue. It covers a restart of the runner and several retries.
const OVERDUE_S: i64 = 3600;
/// A run may take this long, plus the time to read its data twice at [`SLOWEST_BYTES_PER_S`], or at its lower rate limit.
const RUN_S_MIN: u64 = 86_400;
const SLOWEST_BYTES_PER_S: u64 = 1 << 20;

impl Remap {
    /// Leaves most of an entry's budget to extents that were split meanwhile.
    pub const REDIRECTS_MAX: usize = 1024;
}

impl Progress {
    /// Bounds the size of heartbeats.
    pub const ERROR_BYTES_MAX: usize = 1024;
}

impl From<Step> for manage::Change {
    fn from(step: Step) -> Self {
        Self::Dedupe(Change { step: Some(step) })
    }
}

impl Change {
    /// Empty unless it is a remap.
    #[must_use]
    pub fn redirects(&self) -> &[Redirect] {
        if let Some(Step::Remap(remap)) = &self.step { &remap.redirects } else { &[] }
    }
}

impl Run {
    /// The phase of its last report.
    #[must_use]
    pub fn phase(&self) -> Phase {
        self.progress.as_ref().map(Progress::phase).unwrap_or_default()
    }

    fn is_stuck(&self, schedule: Schedule, now_s: i64) -> bool {
        let bytes_per_s = Some(schedule.bytes_per_s).filter(|it| (1..SLOWEST_BYTES_PER_S).contains(it));
        let reading_s =
            self.progress.as_ref().map_or(0, |it| it.scanned_bytes) / bytes_per_s.unwrap_or(SLOWEST_BYTES_PER_S);
        let limit_s = reading_s.saturating_mul(2).saturating_add(RUN_S_MIN);
        now_s > (self.begun_ns / NS_PER_S).saturating_add_unsigned(limit_s)
    }
}

impl State {
    /// The run that has not ended.
    #[must_use]
    pub fn running(&self) -> Option<&Run> {
        self.run.as_ref().filter(|run| run.phase() < Phase::Done)
    }

    /// The start of the next scheduled run, in seconds since the Unix epoch. `None` during a run.
    #[must_use]
    pub fn next_s(&self) -> Option<i64> {
        let pause_s = self.schedule.filter(|_| self.running().is_none())?.interval_s.min(RETRY_S_MAX);
        let failed = self.run.as_ref().filter(|run| run.phase() == Phase::Failed && run.updated_ns > self.scheduled_ns);
        Some(
            self.planned_s()?.max(failed.map_or(0, |run| (run.updated_ns / NS_PER_S).saturating_add_unsigned(pause_s))),
        )
    }

    /// Whether a scheduled run may begin.
    #[must_use]
    pub fn is_due(&self, now_s: i64) -> bool {
        self.next_s().is_some_and(|next_s| next_s <= now_s)
    }

    /// Whether scheduled runs keep failing, one does not end, or nothing starts them. Once a whole interval was missed, only a completed run ends this:
    /// runs that are always interrupted would otherwise hide it.
    #[must_use]
    pub fn is_overdue(&self, now_s: i64) -> bool {
        let Some((schedule, planned_s)) = self.schedule.zip(self.planned_s()) else { return false };
        match self.running() {
            Some(run) => {
                let late_s = (run.begun_ns / NS_PER_S).saturating_sub(planned_s);
                (late_s > OVERDUE_S && late_s.unsigned_abs() > schedule.interval_s) || run.is_stuck(schedule, now_s)
            }
            None => now_s.saturating_sub(planned_s) > OVERDUE_S,
        }
    }

    /// As [`Self::next_s`], regardless of runs and failures.
    fn planned_s(&self) -> Option<i64> {
        let interval_s = self.schedule?.interval_s;
        let regular_s =
            (self.succeeded_ns != 0).then(|| (self.succeeded_ns / NS_PER_S).saturating_add_unsigned(interval_s));
        regular_s.max(Some(self.scheduled_ns / NS_PER_S))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_is_overdue_if_it_begins_again_and_again_or_takes_longer_than_its_data_explains() {
        const DAY_S: i64 = 86_400;
        let running_since = |begun_s: i64| State {
            schedule: Some(Schedule { interval_s: DAY_S.unsigned_abs(), ..Schedule::default() }),
            run: Some(Run {
                begun_ns: begun_s * NS_PER_S,
                progress: Some(Progress {
                    scanned_bytes: 4 * DAY_S.unsigned_abs() * SLOWEST_BYTES_PER_S,
                    ..Progress::default()
                }),
                ..Run::default()
            }),
            succeeded_ns: NS_PER_S,
            ..State::default()
        };
        let overdue = [1, 2, 3].map(|days| running_since(days * DAY_S).is_overdue(10 * DAY_S));
        assert_eq!(overdue, [false, false, true]);
        assert!(running_since(DAY_S).is_overdue(10 * DAY_S + 1));
    }
}
