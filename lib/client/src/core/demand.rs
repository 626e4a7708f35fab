//! How much a writer reserves ahead, and how long it waits for what others have reserved (decision 26). Pure.

use super::time::Moment;
use holdfast_common::limits::{REQUEST_DEADLINE_MS, SESSION_LEASE_MS};
use std::time::Duration;

const WINDOW: Duration = Duration::from_secs(1);
const SLACK_BYTES_MIN: u64 = 64 << 10;
const SLACK_BYTES_MAX: u64 = 64 << 20;
/// A writer without a history reserves for this many more writes.
const FIRST_WRITES: u64 = 4;
/// It outlasts the session of a client that is gone, also across a change of leader.
const PATIENCE_MS: u32 = 3 * SESSION_LEASE_MS;
const _: () = assert!(PATIENCE_MS < REQUEST_DEADLINE_MS);
const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_millis(500);

/// The bytes written in the current window and in the one before.
#[derive(Debug, Default)]
pub(super) struct Rate {
    since: Moment,
    current_bytes: u64,
    previous_bytes: u64,
}

impl Rate {
    pub(super) fn add(&mut self, bytes: u64, now: Moment) {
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

/// When a call that has waited since `begun` asks again. `None` if it is to fail.
pub(super) fn next_attempt(begun: Moment, now: Moment) -> Option<Moment> {
    let waited = now.since(begun);
    (waited < Duration::from_millis(PATIENCE_MS.into())).then(|| now + (waited / 4).clamp(PAUSE_MIN, PAUSE_MAX))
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
