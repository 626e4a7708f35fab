//! When scheduled backups are due and overdue (decision 43).

use crate::backup::{Backups, Manifest, Running, Schedule};

const SECOND_NS: i64 = 1_000_000_000;
/// The time that the job may need to notice a backup and to finish a short one.
const SLACK_S: u64 = 60;

impl Schedule {
    fn period_at(&self, time_s: i64) -> Option<i64> {
        time_s.saturating_sub_unsigned(self.offset_s).checked_div_euclid(self.period_s.try_into().ok()?)
    }
}

impl Manifest {
    /// The number of its stored parts.
    #[must_use]
    pub fn parts_count(&self) -> u64 {
        self.runs.iter().map(|it| it.parts_count).fold(0, u64::saturating_add)
    }
}

impl Backups {
    /// Whether a backup should begin. A clock that jumps either way causes at most one more.
    #[must_use]
    pub fn is_due(&self, now_s: i64) -> bool {
        let is_new_period = |it: &Schedule| self.begun_s == 0 || it.period_at(now_s) != it.period_at(self.begun_s);
        self.schedule.as_ref().is_some_and(|it| self.is_requested || is_new_period(it))
    }

    /// Whether the job has anything to do.
    #[must_use]
    pub fn has_work(&self, now_s: i64) -> bool {
        let needs_check = self.inventory.is_none_or(|it| it.check_due_s.is_some_and(|due_s| due_s <= now_s));
        self.is_due(now_s) || self.running.is_some() || needs_check
    }

    /// The age of the data in the latest restorable backup.
    #[must_use]
    pub fn good_age_s(&self, now_s: i64) -> Option<u64> {
        let good = self.inventory.filter(|it| it.good_number != 0)?;
        Some(now_s.saturating_sub(good.good_ns / SECOND_NS).max(0).unsigned_abs())
    }

    /// The same, or without such a backup the age of the schedule.
    #[must_use]
    pub fn age_s(&self, now_s: i64) -> u64 {
        let created_s = self.schedule.as_ref().map_or(now_s, |it| it.created_s);
        self.good_age_s(now_s).unwrap_or_else(|| now_s.saturating_sub(created_s).max(0).unsigned_abs())
    }

    /// Whether a whole period has passed without a backup.
    #[must_use]
    pub fn is_overdue(&self, now_s: i64) -> bool {
        let limit_s = |it: &Schedule| it.period_s.saturating_mul(2).saturating_add(SLACK_S);
        self.schedule.as_ref().is_some_and(|it| self.age_s(now_s) > limit_s(it))
    }

    /// Whether the latest complete backup cannot be restored.
    #[must_use]
    pub fn is_broken(&self) -> bool {
        self.inventory.is_some_and(|it| it.good_number < self.last_number)
    }

    /// As heartbeats carry it.
    #[must_use]
    pub fn reported(&self) -> Self {
        let running = self.running.as_ref().map(|it| {
            let manifest = it.manifest.as_ref().map(|it| Manifest { runs: Vec::new(), ..it.clone() });
            Running { manifest, checkpoint: None, ..*it }
        });
        Self { schedule: self.schedule.clone(), attempt: 0, running, reading: None, ..*self }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_backup_is_due_in_each_period_and_after_a_jump_of_the_clock() {
        let schedule = Some(Schedule { period_s: 100, offset_s: 30, ..Schedule::default() });
        let backups = Backups { schedule, begun_s: 1035, ..Backups::default() };
        assert_eq!([500, 1030, 1129, 1130].map(|now_s| backups.is_due(now_s)), [true, false, false, true]);
        assert!(Backups { is_requested: true, ..backups }.is_due(1040));
    }
}
