//! The pauses between attempts (decision 10).
//!
//! A state machine asks a [`Backoff`] for its next pause. Code that may sleep passes it to `backon`:
//! `attempt.retry(Backoff::PROMPT.within(limit)).when(is_transient)`.

use std::time::{Duration, Instant};

/// Pauses that double from a first one up to a longest. As an iterator, it never ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Backoff {
    next: Duration,
    max: Duration,
}

impl Backoff {
    /// For a condition on this host that ends in a moment, such as a lock or a process that is exiting.
    pub const LOCAL: Self = Self::from_ms(1, 50);
    /// For an answer of another node, while a request or a person waits.
    pub const PROMPT: Self = Self::from_ms(25, 200);
    /// For something that takes seconds or minutes, such as a restart or the moving of data.
    pub const STEADY: Self = Self::from_ms(100, 1_000);
    /// For background work, after a failure that may last.
    pub const BACKGROUND: Self = Self::from_ms(500, 10_000);

    /// A schedule at its beginning. Prefer a named one, unless the pauses depend on a protocol's timeouts.
    #[must_use]
    pub const fn new(first: Duration, max: Duration) -> Self {
        Self { next: first, max }
    }

    /// [`Backoff::new`] in milliseconds.
    #[must_use]
    pub const fn from_ms(first_ms: u64, max_ms: u64) -> Self {
        Self::new(Duration::from_millis(first_ms), Duration::from_millis(max_ms))
    }

    /// The pause before the next attempt. Each call means that one has failed.
    pub fn next_pause(&mut self) -> Duration {
        let pause = self.next;
        self.next = pause.saturating_mul(2).min(self.max);
        pause
    }

    /// [`Backoff::next_pause`] in milliseconds.
    pub fn next_ms(&mut self) -> u64 {
        u64::try_from(self.next_pause().as_millis()).unwrap_or(u64::MAX)
    }

    /// Ends the pauses when `limit` has passed from now, including the time of the attempts. The last pause is cut to fit.
    /// It reads the host's clock, so it is not for code that the simulation drives.
    pub fn within(self, limit: Duration) -> impl Iterator<Item = Duration> + Clone + Send + Sync + Unpin {
        let begun = Instant::now();
        self.map_while(move |pause| Some(pause.min(limit.checked_sub(begun.elapsed())?)))
    }
}

impl Iterator for Backoff {
    type Item = Duration;

    fn next(&mut self) -> Option<Duration> {
        Some(self.next_pause())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_double_up_to_the_longest() {
        let mut pauses = Backoff::from_ms(30, 200);
        assert_eq!(pauses.next_pause(), Duration::from_millis(30));
        let said: Vec<u64> = (0..4).map(|_| pauses.next_ms()).collect();
        assert_eq!(said, [60, 120, 200, 200]);
    }

    #[test]
    fn no_pause_exceeds_the_limit_and_none_follows_it() {
        let (hour, limit) = (Duration::from_secs(3600), Duration::from_millis(2));
        assert_eq!(Backoff::new(hour, hour).within(Duration::MAX).next(), Some(hour));
        let mut pauses = Backoff::new(hour, hour).within(limit);
        assert!(pauses.next().is_none_or(|pause| pause <= limit));
        std::thread::sleep(2 * limit);
        assert_eq!(pauses.next(), None);
    }
}
