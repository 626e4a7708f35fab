//! Slows retries when many clients wait for one table. Pure.
//!
//! Otherwise the retries of a thousand sessions delay the heartbeats, votes and acknowledgments that they wait for.

/// Up to this many parked requests are retried at once.
const PROMPT_REQUESTS_MAX: usize = 64;
const RETRIES_PER_MS: usize = 5;
const PROMPT_REFUSALS_PER_S: u32 = 1000;
/// Well below a client's timeout.
const REFUSAL_DELAY_MS: u64 = 500;

/// The least time between two attempts of a parked request. All requests of a lane are woken together.
pub(crate) fn retry_pause_ms(parked_count: usize) -> u64 {
    (parked_count.saturating_sub(PROMPT_REQUESTS_MAX) / RETRIES_PER_MS) as u64
}

/// Counts the requests that reach a replica which is not the leader.
#[derive(Debug, Default)]
pub(crate) struct Refusals {
    second: u64,
    count: u32,
}

impl Refusals {
    /// Counts one, and returns the time for which to hold it.
    pub(crate) fn delay_ms(&mut self, now_ms: u64) -> Option<u64> {
        if now_ms / 1000 > self.second {
            *self = Self { second: now_ms / 1000, count: 0 };
        }
        self.count = self.count.saturating_add(1);
        (self.count > PROMPT_REFUSALS_PER_S).then_some(REFUSAL_DELAY_MS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rate_of_retries_does_not_grow_with_the_parked_requests() {
        assert_eq!(retry_pause_ms(PROMPT_REQUESTS_MAX), 0);
        for count in [200, 1000, 16_000] {
            assert!(count as u64 / retry_pause_ms(count) < 10);
        }
    }

    #[test]
    fn refusals_are_delayed_only_while_they_are_many() {
        let mut refusals = Refusals::default();
        assert_eq!((0..3000).filter(|number| refusals.delay_ms(5000 + number / 3).is_none()).count(), 1000);
        assert!((6000..9000).step_by(2).all(|now_ms| refusals.delay_ms(now_ms).is_none()));
    }
}
