//! Decides whether a worker hangs. Pure.
//!
//! It counts the keeper's looks instead of reading a clock, so the time in which both processes are frozen or suspended does not count.

use std::time::Duration;

pub(super) const LOOK_INTERVAL: Duration = Duration::from_millis(250);
/// Three session leases: by then the worker has lost its locks and unflushed data anyway.
const SILENCE_MAX: Duration = Duration::from_secs(30);
/// Shorter silences are not worth reading `/proc`.
const SILENCE_USUAL: Duration = Duration::from_secs(2);
/// A worker that waits for a CPU or a disk gets so many times longer.
const OVERLOAD_FACTOR: u32 = 10;

/// How the kernel schedules a worker.
#[derive(Clone, Copy, Default)]
pub(super) struct Activity {
    /// A thread is runnable, or waits for a disk.
    pub(super) is_busy: bool,
    pub(super) user_time: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Alarm {
    /// Half of its time is over.
    Silent,
    Hung,
}

#[derive(Default)]
pub(super) struct Hangs {
    heartbeat: u64,
    silence: Duration,
    user_time: Option<Duration>,
}

impl Hangs {
    /// Each alarm is raised once for one silence.
    pub(super) fn look(&mut self, heartbeat: u64, activity: impl FnOnce() -> Activity) -> Option<Alarm> {
        if heartbeat != self.heartbeat {
            *self = Self { heartbeat, ..Self::default() };
            return None;
        }
        let before = self.silence;
        self.silence = before + if before < SILENCE_USUAL { LOOK_INTERVAL } else { self.weigh(activity()) };
        let alarms = [(SILENCE_MAX / 2, Alarm::Silent), (SILENCE_MAX, Alarm::Hung)];
        alarms.into_iter().find(|(limit, _)| before < *limit && *limit <= self.silence).map(|(_, alarm)| alarm)
    }

    /// An endless loop uses CPU time, and a starved worker does not.
    fn weigh(&mut self, Activity { is_busy, user_time }: Activity) -> Duration {
        let used = user_time.saturating_sub(self.user_time.replace(user_time).unwrap_or(user_time));
        if is_busy { used.clamp(LOOK_INTERVAL / OVERLOAD_FACTOR, LOOK_INTERVAL) } else { LOOK_INTERVAL }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hung_after_s(looks_per_beat: u32, is_busy: bool, cpu_percent: u32) -> Option<u64> {
        let mut hangs = Hangs::default();
        let is_hung = |look: &u32| {
            let activity = Activity { is_busy, user_time: LOOK_INTERVAL * *look * cpu_percent / 100 };
            hangs.look((look / looks_per_beat).into(), || activity) == Some(Alarm::Hung)
        };
        (1..10_000).find(is_hung).map(|look| (LOOK_INTERVAL * look).as_secs())
    }

    #[test]
    fn a_deadlock_and_an_endless_loop_are_hangs() {
        assert_eq!([hung_after_s(u32::MAX, false, 0), hung_after_s(u32::MAX, true, 400)], [Some(30); 2]);
    }

    #[test]
    fn a_starved_worker_gets_minutes() {
        assert_eq!(hung_after_s(u32::MAX, true, 1), Some(282));
    }

    #[test]
    fn separate_silences_do_not_add_up() {
        assert_eq!([hung_after_s(100, false, 0), hung_after_s(1000, true, 1)], [None; 2]);
    }
}
