//! Scheduled backups that are overdue or damaged. Pure.

use std::time::Duration;

use holdfast_proto::backup::Backups;
use holdfast_proto::control::VolumeState;

use super::Status;
use super::problem::{Grade, Problem};
use crate::text::{counted, show_duration, show_size};

fn of_age(name: &str, backups: &Backups, now_s: i64) -> Option<Problem> {
    let age = show_duration(Duration::from_secs(backups.age_s(now_s)));
    let fact = match backups.good_age_s(now_s) {
        Some(_) => format!("the last good backup of volume '{name}' is {age} old"),
        None => format!("volume '{name}' has no good backup after {age}"),
    };
    let outlook = match backups.running.as_ref().and_then(|it| it.manifest.as_ref()) {
        Some(it) => format!("the next one has stored {}", show_size(it.stored_bytes)),
        None => "none is running".to_owned(),
    };
    let text = format!("{fact}, and {outlook}; see 'holdfast backup schedule {name}' and the volume managers' logs");
    backups.is_overdue(now_s).then(|| Grade::Degraded.of("backup_overdue", text))
}

fn of_damage(name: &str, backups: &Backups) -> Option<Problem> {
    let list = format!("see 'holdfast backup list --from {}'", backups.schedule.as_ref()?.store);
    let (grade, text) = match backups.inventory?.broken_count {
        _ if backups.is_broken() => (
            Grade::Degraded,
            format!(
                "the latest backup of volume '{name}' is damaged or missing in its store; {list}, and run 'holdfast backup schedule {name} --now'"
            ),
        ),
        0 => return None,
        count => {
            (Grade::Note, format!("{} of volume '{name}' cannot be restored; {list}", counted(count, "older backup")))
        }
    };
    Some(grade.of("backup_damaged", text))
}

impl Status {
    /// The volumes that have a schedule, by name.
    pub fn backups(&self) -> impl Iterator<Item = (&str, &Backups)> {
        let active = self.volumes.iter().filter(|volume| volume.state() == VolumeState::Active);
        active.filter_map(|volume| Some((volume.name.as_str(), volume.backups.as_deref()?)))
    }

    pub(super) fn with_backup_problems(self) -> Self {
        let problems = self.backups().flat_map(|(name, it)| {
            let found = of_age(name, it, self.now_s()).into_iter().chain(of_damage(name, it));
            found.map(|problem| Problem { volume: Some(name.to_owned()), ..problem })
        });
        let problems = problems.collect();
        self.with(problems)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_proto::backup::{Inventory, Schedule};

    #[test]
    fn a_missed_period_and_a_damaged_latest_backup_are_problems_and_older_damage_is_a_note() {
        let schedule = Some(Schedule { period_s: 3600, ..Schedule::default() });
        let inventory =
            Some(Inventory { good_number: 4, good_ns: 1_000_000_000_000, broken_count: 1, ..Inventory::default() });
        let backups =
            |last_number| Backups { schedule: schedule.clone(), inventory, last_number, ..Backups::default() };
        assert_eq!([8260, 8261].map(|now_s| of_age("a", &backups(4), now_s).is_some()), [false, true]);
        assert_eq!([4, 5].map(|last| of_damage("a", &backups(last)).unwrap().grade), [Grade::Note, Grade::Degraded]);
    }
}
