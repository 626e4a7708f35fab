//! Sizes reservations by the recent rate of writes (decision 26). Pure.

use crate::core::Moment;
use std::time::Duration;

const WINDOW: Duration = Duration::from_secs(1);
const SLACK_BYTES_MIN: u64 = 64 << 10;
const SLACK_BYTES_MAX: u64 = 64 << 20;
/// A writer without a history reserves for this many more writes.
const FIRST_WRITES: u64 = 4;

/// The bytes written in the current window and in the one before.
#[derive(Debug, Default)]
pub(crate) struct Rate {
    since: Moment,
    current_bytes: u64,
    previous_bytes: u64,
}

impl Rate {
    pub(crate) fn add(&mut self, bytes: u64, now: Moment) {
        if now >= self.since + WINDOW {
            *self = Self { since: now, current_bytes: 0, previous_bytes: self.recent_bytes(now) };
        }
        self.current_bytes += bytes;
    }

    pub(super) fn recent_bytes(&self, now: Moment) -> u64 {
        match now.since(self.since) {
            age if age < WINDOW => self.previous_bytes + self.current_bytes,
            age if age < 2 * WINDOW => self.current_bytes,
            _ => 0,
        }
    }

    /// The space to reserve beyond a write of this size. It doubles with each request of a fast writer.
    pub(super) fn slack_bytes(&self, write_bytes: u64, now: Moment) -> u64 {
        (self.recent_bytes(now) + FIRST_WRITES * write_bytes).clamp(SLACK_BYTES_MIN, SLACK_BYTES_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slack_follows_the_last_two_seconds() {
        let (mut rate, at) = (Rate::default(), |seconds: u32| Moment(0) + seconds * WINDOW);
        (0..10).for_each(|second| rate.add(1 << 20, at(second)));
        assert_eq!([9, 10, 11].map(|second| rate.slack_bytes(0, at(second))), [2 << 20, 1 << 20, SLACK_BYTES_MIN]);
        rate.add(1 << 30, at(20));
        assert_eq!(rate.slack_bytes(0, at(20)), SLACK_BYTES_MAX);
    }
}
