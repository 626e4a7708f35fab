//! Judges a scrub by its last completed pass. Times count while the disk is in service, and add up across restarts. Pure.

use std::time::Duration;

/// A pass is overdue after this many periods, plus the margin. A busy disk may fall behind for a while.
const OVERDUE_PERIODS: u32 = 2;
const OVERDUE_MARGIN: Duration = Duration::from_secs(600);
/// The first note after a start, and the longest time between two. A node that restarts often still keeps half of its progress.
const FIRST_NOTE: Duration = Duration::from_secs(60);
const NOTE_INTERVAL_MAX: Duration = Duration::from_secs(600);
/// A short period has this many notes.
const NOTES_PER_PERIOD: u32 = 8;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Timing {
    /// Zero if scrubbing is off.
    pub(crate) period: Duration,
    /// Since the last completed pass, if that is known.
    pub(crate) age: Option<Duration>,
    /// Since then, since the period was set, or since the disk was last empty.
    pub(crate) waited: Duration,
}

impl Timing {
    pub(super) fn advance(&mut self, elapsed: Duration, period: Duration) {
        self.age = self.age.map(|age| age.saturating_add(elapsed));
        self.waited = if period == self.period { self.waited.saturating_add(elapsed) } else { Duration::ZERO };
        self.period = period;
    }

    /// There is nothing to verify.
    pub(super) fn excuse(&mut self) {
        self.waited = Duration::ZERO;
    }

    pub(super) fn complete(&mut self) {
        (self.age, self.waited) = (Some(Duration::ZERO), Duration::ZERO);
    }

    pub(crate) fn is_overdue(&self) -> bool {
        let limit = self.period.saturating_mul(OVERDUE_PERIODS).saturating_add(OVERDUE_MARGIN);
        !self.period.is_zero() && self.waited > limit
    }

    /// The time from a note at this uptime to the next one.
    pub(super) fn note_interval(&self, uptime: Duration) -> Duration {
        let interval = uptime.clamp(FIRST_NOTE, NOTE_INTERVAL_MAX);
        if self.period.is_zero() { interval } else { interval.min(self.period / NOTES_PER_PERIOD) }
    }
}
