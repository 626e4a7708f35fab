//! When a datanode checks a store, and whether it serves it. Pure.

use std::time::Duration;

/// The only requests to an idle store.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);
const RETRY_INTERVAL: Duration = Duration::from_secs(3);
/// Longer than the leaders' pauses between attempts, so that a lasting refusal is always reported.
const REFUSAL_REPORTED_FOR: Duration = Duration::from_secs(120);

#[derive(Debug, Default)]
pub(super) struct Health {
    /// Of the last check; `None` before the first.
    outcome: Option<Result<(), String>>,
    /// The claim had another owner when it was last read.
    pub(super) is_read_only: bool,
    /// When the last check began.
    checked_at: Option<Duration>,
    is_checking: bool,
    /// A request has failed since then.
    is_doubted: bool,
    /// The last one, with its time.
    refusal: Option<(String, Duration)>,
    /// The time of the last heartbeat.
    now: Duration,
}

impl Health {
    pub(super) fn outcome(&self) -> Option<&Result<(), String>> {
        self.outcome.as_ref()
    }

    pub(super) fn doubt(&mut self) {
        self.is_doubted = true;
    }

    /// Notes a failure that a repetition will not cure, and says whether it is the first of late.
    pub(super) fn refused(&mut self, why: String) -> bool {
        self.refusal.replace((why, self.now)).is_none()
    }

    pub(super) fn refusal(&self) -> Option<&str> {
        self.refusal.as_ref().map(|(why, _)| why.as_str())
    }

    /// Whether a check is due. It must then be followed by [`Self::checked`].
    pub(super) fn begin_check(&mut self, now: Duration) -> bool {
        self.now = now;
        self.refusal.take_if(|(_, at)| now >= *at + REFUSAL_REPORTED_FOR);
        let interval = if self.is_doubted || self.outcome != Some(Ok(())) { RETRY_INTERVAL } else { CHECK_INTERVAL };
        let is_due = !self.is_checking && self.checked_at.is_none_or(|at| now >= at + interval);
        if is_due {
            (self.checked_at, self.is_checking, self.is_doubted) = (Some(now), true, false);
        }
        is_due
    }

    /// Returns whether the outcome differs from the former one.
    pub(super) fn checked(&mut self, outcome: Result<(), String>) -> bool {
        self.is_checking = false;
        let has_changed = self.outcome.replace(outcome) != self.outcome;
        // An outage explains the refusals around it.
        self.refusal.take_if(|_| has_changed);
        has_changed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_is_reported_for_two_minutes_or_until_an_outage_ends() {
        let mut health = Health::default();
        health.checked(Ok(()));
        assert!(health.refused("full".into()) && !health.refused("full".into()));
        let reported = [119, 120].map(|now_s| {
            health.begin_check(Duration::from_secs(now_s));
            health.checked(Ok(()));
            health.refusal().is_some()
        });
        assert_eq!(reported, [true, false]);
        health.checked(Err("empty".into()));
        health.refused("no such bucket".into());
        health.checked(Ok(()));
        assert_eq!(health.refusal(), None);
    }
}
