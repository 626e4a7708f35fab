//! Time. The core reads no clock: each step brings the monotonic time, and callers and the leader bring the wall clock.

use holdfast_proto::timeline::{CORRECTION_NS_MIN, DEFERRED_AHEAD_NS_MAX};
use std::ops::Add;
use std::time::Duration;

/// A moment, in nanoseconds since the mount began.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Moment(pub(crate) u64);

impl Moment {
    /// The time from `earlier` to this; zero if `earlier` is later.
    pub(crate) fn since(self, earlier: Self) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }
}

impl Add<Duration> for Moment {
    type Output = Self;

    fn add(self, later: Duration) -> Self {
        Self(self.0.saturating_add(u64::try_from(later.as_nanos()).unwrap_or(u64::MAX)))
    }
}

/// The wall clocks that date writes and deferred changes.
#[derive(Debug, Default)]
pub(crate) struct WallClock {
    /// The last reading of the leader's clock, and when it arrived.
    leader: (i64, Moment),
    /// The last reading of this host's.
    wall_ns: i64,
}

impl WallClock {
    pub(super) fn set_leader(&mut self, leader_ns: i64, now: Moment) {
        self.leader = (leader_ns, now);
    }

    /// Gives the time of the change that begins next.
    pub(crate) fn set_host(&mut self, wall_ns: i64) {
        self.wall_ns = wall_ns;
    }

    pub(crate) fn leader_ns(&self, now: Moment) -> i64 {
        let elapsed_ns = i64::try_from(now.since(self.leader.1).as_nanos()).unwrap_or(i64::MAX);
        self.leader.0.saturating_add(elapsed_ns)
    }

    /// The time of a write: this host's, or the leader's if they are far apart.
    pub(crate) fn write_time_ns(&self, wall_ns: i64, now: Moment) -> i64 {
        let leader_ns = self.leader_ns(now);
        let is_wrong = self.leader.0 != 0 && wall_ns.abs_diff(leader_ns) > CORRECTION_NS_MIN.unsigned_abs();
        if is_wrong { leader_ns } else { wall_ns }
    }

    /// This host's time, which also dates its writes, as far as it agrees with the leader's.
    pub(crate) fn change_time_ns(&self, now: Moment) -> i64 {
        self.wall_ns.clamp(self.leader_ns(now), self.latest_ns(now))
    }

    /// The latest time that a batch may bring.
    pub(crate) fn latest_ns(&self, now: Moment) -> i64 {
        self.leader_ns(now).saturating_add(DEFERRED_AHEAD_NS_MAX)
    }
}
