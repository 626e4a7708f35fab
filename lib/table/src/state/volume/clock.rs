//! The table's time: corrections of a wrong clock, and the ages by which things expire
//! ([decision 3](../../../../../docs/internals/decisions/0003-metadata-table.md)).

use super::Volume;
use crate::level::CLOCK_LEVEL;
use holdfast_proto::clock::{Reading, TableClock, Timeline};
use holdfast_proto::timeline::CORRECTION_NS_MIN;
use std::sync::Arc;

/// An implausibly early clock is followed after this long: the volume may have been created under a wrong one.
const BEHIND_NS_MAX: i64 = 600 * 1_000_000_000;
/// About how long a mount defers a change.
const DEFERRAL_NS: i64 = 2_000_000_000;

/// The moment at which ages are measured.
#[derive(Clone, Copy, Debug)]
pub struct Present {
    /// Decides only in a table without a timeline.
    pub wall_ns: i64,
    /// `None` at the latest entry.
    pub reading: Option<Reading>,
}

/// The time of the latest entry.
impl From<i64> for Present {
    fn from(wall_ns: i64) -> Self {
        Self { wall_ns, reading: None }
    }
}

impl Volume {
    /// The running time; `None` before the first entry with a clock reading.
    pub fn timeline(&self) -> Option<&Timeline> {
        self.governance.clock.as_ref()?.timeline.as_ref()
    }

    /// A lower bound of the time since the table assigned a timestamp.
    pub fn age_ns(&self, stamp_ns: i64, now: Present) -> i64 {
        match self.timeline() {
            Some(timeline) => {
                timeline.age_ns(stamp_ns).saturating_add(now.reading.map_or(0, |it| timeline.unrecorded_ns(it)))
            }
            None => now.wall_ns.saturating_sub(stamp_ns).max(0),
        }
    }

    /// Whether a clock is so far behind that either it or the table's time is wrong.
    pub fn is_far_ahead_of(&self, time_ns: i64) -> bool {
        self.last_time_ns().saturating_sub(time_ns) > CORRECTION_NS_MIN
    }

    /// Whether the clock is far behind, and the table has not declined to follow it.
    pub fn may_need_correction(&self, time_ns: i64) -> bool {
        self.is_far_ahead_of(time_ns) && self.governance.clock.as_ref().is_none_or(|it| it.behind_since_ns.is_none())
    }

    /// Takes in the leader's clocks, and returns the time of its entry. `origins` is asked when the timeline begins. It gives the time
    /// up to which existing ages are trusted, if anything can expire, and the birth time of the volume.
    pub(crate) fn advance_clock(
        &mut self,
        time_ns: i64,
        reading: Option<Reading>,
        origins: impl FnOnce() -> (Option<i64>, i64),
    ) -> i64 {
        // Saturating: a clock at the end of time must not stop the table.
        let mut now_ns = time_ns.max(self.last_time_ns().saturating_add(1));
        let is_kept = self.feature_level() >= CLOCK_LEVEL && self.configuration.is_some();
        let Some(reading) = reading.filter(|_| is_kept) else { return now_ns };
        let mut clock = self.stored().clock.take().unwrap_or_else(|| {
            let ((newest_ns, origin_ns), last_ns) = (origins(), self.last_time_ns);
            let trusted_ns = newest_ns.unwrap_or(i64::MAX).min(time_ns).min(last_ns);
            TableClock { timeline: Some(Timeline::after(last_ns, trusted_ns)), origin_ns, ..TableClock::default() }
        });
        let timeline = clock.timeline.get_or_insert_default();
        let behind_since_ns = clock.behind_since_ns.take();
        let is_latest = timeline.advance(reading);
        if self.is_far_ahead_of(time_ns) {
            let since_ns = behind_since_ns.unwrap_or(timeline.running_ns);
            let origin_ns = time_ns.saturating_sub(timeline.running_ns);
            let is_credible = reading.is_agreed
                || clock.origin_ns.saturating_sub(origin_ns) <= CORRECTION_NS_MIN
                || timeline.running_ns.saturating_sub(since_ns) >= BEHIND_NS_MAX;
            if is_latest && is_credible && time_ns > 0 {
                now_ns = time_ns;
                timeline.limit_initial_ages(now_ns);
                clock.origin_ns = clock.origin_ns.min(origin_ns);
                clock.corrected_from_ns = clock.corrected_from_ns.max(self.last_time_ns());
                self.set_time_back(now_ns);
            } else {
                clock.behind_since_ns = Some(since_ns);
            }
        }
        timeline.record(now_ns);
        self.stored().clock = Some(clock);
        now_ns
    }

    /// Also moves the times that schedules, warnings and ages count from.
    fn set_time_back(&mut self, now_ns: i64) {
        let governance = Arc::make_mut(&mut self.governance);
        let mut times = vec![&mut self.last_time_ns, &mut governance.purged_ns];
        if let Some(dedupe) = &mut governance.dedupe {
            times.extend([&mut dedupe.scheduled_ns, &mut dedupe.succeeded_ns]);
            times.extend(dedupe.run.iter_mut().flat_map(|run| [&mut run.begun_ns, &mut run.updated_ns]));
        }
        times.extend(governance.aging.iter_mut().flat_map(|it| [&mut it.begun_ns, &mut it.refined_ns]));
        times.into_iter().for_each(|time_ns| *time_ns = now_ns.min(*time_ns));
    }

    /// For a timestamp that also orders changes: `now_ns`, or just after its predecessor if a correction left that in the future.
    pub(crate) fn time_after(&self, now_ns: i64, former_ns: impl FnOnce() -> Option<i64>) -> i64 {
        let is_corrected = |it: &TableClock| it.corrected_from_ns != 0;
        let former_ns = self.governance.clock.as_ref().is_some_and(is_corrected).then(former_ns).flatten();
        former_ns.filter(|it| *it > now_ns).map_or(now_ns, |it| it.saturating_add(1))
    }

    /// A timestamp that retention can count from. A mount dates a deferred change, possibly by a clock that was corrected since.
    pub(crate) fn retention_time(&self, time_ns: i64) -> i64 {
        let Some(period) = self.timeline().and_then(|it| it.current) else { return time_ns };
        time_ns.max(period.first_ns).max(period.last_ns.saturating_sub(DEFERRAL_NS)).min(period.last_ns)
    }

    pub(crate) fn running_ms(&self) -> i64 {
        self.timeline().map_or(0, |it| it.running_ns / MILLISECOND_NS)
    }
}

pub(crate) const MILLISECOND_NS: i64 = 1_000_000;
