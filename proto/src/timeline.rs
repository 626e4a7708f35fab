//! Ages that do not depend on the wall clock ([decision 3](../../docs/internals/decisions/0003-metadata-table.md)). Pure.
//!
//! Replicas apply this code, so a change of its results needs a feature level.

#[cfg(test)]
mod tests;

use crate::clock::{Offset, Period, Reading, Timeline};

const SECOND_NS: i64 = 1_000_000_000;
/// Clocks that differ by at most this agree. It exceeds the error of comparing them over heartbeats.
pub const SKEW_NS_MAX: i64 = 5 * SECOND_NS;
/// A table's time follows a clock backward only by more than this. After a smaller step, it waits for the clock.
pub const CORRECTION_NS_MIN: i64 = 60 * SECOND_NS;
/// A mount that defers changes dates them by its own clock, up to this far ahead of the leader's.
pub const DEFERRED_AHEAD_NS_MAX: i64 = SECOND_NS / 2;
/// A larger difference between the wall clock and the running time begins a new period.
const JUMP_NS_MIN: u64 = SECOND_NS.unsigned_abs();
/// About 5 KiB.
const PERIODS_MAX: usize = 128;

impl Offset {
    /// Whether the clock disagrees with the cluster's time.
    #[must_use]
    pub fn is_skewed(&self) -> bool {
        self.offset_ms.saturating_abs() > SKEW_NS_MAX / 1_000_000
    }
}

impl Period {
    fn contains(&self, stamp_ns: i64) -> bool {
        (self.first_ns..=self.last_ns).contains(&stamp_ns)
    }

    /// The latest running time at which it can have assigned a timestamp.
    fn assigned_ns(&self, stamp_ns: i64) -> i64 {
        stamp_ns.max(self.first_ns).saturating_sub(self.offset_ns).min(self.ended_ns)
    }

    /// No timestamp of either is older in the result.
    fn merged(self, other: Self) -> Self {
        Self {
            first_ns: self.first_ns.min(other.first_ns),
            last_ns: self.last_ns.max(other.last_ns),
            begun_ns: self.begun_ns.min(other.begun_ns),
            ended_ns: self.ended_ns.max(other.ended_ns),
            offset_ns: self.offset_ns.min(other.offset_ns),
        }
    }
}

impl Timeline {
    /// Begins after timestamps up to `last_ns` were assigned. They start with the age that they had at `trusted_ns`.
    #[must_use]
    pub fn after(last_ns: i64, trusted_ns: i64) -> Self {
        let before = Period { first_ns: i64::MIN, last_ns, begun_ns: i64::MIN, ended_ns: 0, offset_ns: trusted_ns };
        Self { past: vec![before], ..Self::default() }
    }

    /// The running time from the latest entry to a reading; 0 in another term.
    #[must_use]
    pub fn unrecorded_ns(&self, now: Reading) -> i64 {
        let last = self.reading.filter(|last| last.term == now.term).unwrap_or(now);
        i64::try_from(now.monotonic_ms.saturating_sub(last.monotonic_ms)).unwrap_or(i64::MAX).saturating_mul(1_000_000)
    }

    /// Counts the running time up to an entry. False if a later reading has overtaken this one.
    pub fn advance(&mut self, now: Reading) -> bool {
        let is_latest = self.reading.is_none_or(|last| last.term != now.term || last.monotonic_ms <= now.monotonic_ms);
        if is_latest {
            self.running_ns = self.running_ns.saturating_add(self.unrecorded_ns(now));
            self.reading = Some(now);
        }
        is_latest
    }

    /// Records that a timestamp is assigned at the present running time.
    pub fn record(&mut self, stamp_ns: i64) {
        let (begun_ns, offset_ns) = (self.running_ns, stamp_ns.saturating_sub(self.running_ns));
        let new = Period { first_ns: stamp_ns, last_ns: stamp_ns, begun_ns, ended_ns: begun_ns, offset_ns };
        match self.current.replace(new) {
            Some(former) if former.first_ns.saturating_sub(former.begun_ns).abs_diff(offset_ns) <= JUMP_NS_MIN => {
                self.current = Some(former.merged(new));
            }
            Some(former) => self.archive(former),
            None => {}
        }
    }

    /// After a correction to `now_ns`: if the timeline began under the wrong clock, the initial ages were too high.
    pub fn limit_initial_ages(&mut self, now_ns: i64) {
        if let Some(before) = self.past.first_mut() {
            before.offset_ns = before.offset_ns.min(now_ns.saturating_sub(self.running_ns));
        }
    }

    /// At the limit, merges the two neighbors whose timestamps lose the smallest share of their age.
    fn archive(&mut self, period: Period) {
        // A host without a hardware clock repeats the same times at every boot.
        self.past.retain(|it| !(period.contains(it.first_ns) && period.contains(it.last_ns)));
        self.past.insert(self.past.partition_point(|it| it.first_ns <= period.first_ns), period);
        let loss = |index: &usize| {
            let both = self.past[index - 1].merged(self.past[*index]);
            (u128::from(both.ended_ns.abs_diff(both.begun_ns)) << 32)
                / (u128::from(self.running_ns.abs_diff(both.ended_ns)) + 1)
        };
        if self.past.len() > PERIODS_MAX
            && let Some(index) = (2..self.past.len()).min_by_key(loss)
        {
            let removed = self.past.remove(index);
            self.past[index - 1] = self.past[index - 1].merged(removed);
        }
    }

    /// A lower bound of the time from the assignment of a timestamp to the latest entry.
    /// A time that the clock has jumped over counts from the jump, and one that it has not reached has age 0.
    #[must_use]
    pub fn age_ns(&self, stamp_ns: i64) -> i64 {
        let periods = || self.past.iter().chain(&self.current);
        let assigned = |period: &Period| period.assigned_ns(stamp_ns);
        let next = || periods().filter(|it| it.first_ns > stamp_ns).min_by_key(|it| it.first_ns).map(assigned);
        let latest = periods().filter(|it| it.contains(stamp_ns)).map(assigned).max().or_else(next);
        latest.map_or(0, |assigned_ns| self.running_ns.saturating_sub(assigned_ns))
    }

    /// Whether there was no jump or downtime between a timestamp and the latest entry.
    #[must_use]
    pub fn is_steady_since(&self, stamp_ns: i64) -> bool {
        self.current.is_some_and(|period| period.contains(stamp_ns))
    }
}
