//! When a datanode checks a store, and whether it serves it. Pure.

use std::time::Duration;

/// The only requests to an idle store.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);
const RETRY_INTERVAL: Duration = Duration::from_secs(3);

#[derive(Debug, Default)]
pub(super) struct Health {
    /// Of the last check; `None` before the first.
    outcome: Option<Result<(), String>>,
    /// When the last check began.
    checked_at: Option<Duration>,
    is_checking: bool,
    /// A request has failed since then.
    is_doubted: bool,
}

impl Health {
    pub(super) fn outcome(&self) -> Option<&Result<(), String>> {
        self.outcome.as_ref()
    }

    pub(super) fn doubt(&mut self) {
        self.is_doubted = true;
    }

    /// Whether a check is due. It must then be followed by [`Self::checked`].
    pub(super) fn begin_check(&mut self, now: Duration) -> bool {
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
        self.outcome.replace(outcome) != self.outcome
    }
}
