//! The volume manager's silence, as a node tells people of it.

use std::collections::VecDeque;
use std::time::Duration;

use holdfast_control::EVENT_TARGET;
use tokio::time::Instant;
use tonic::Status;

/// Silence of volume managers that is nobody's concern: an election, or a restart.
const PATIENCE: Duration = Duration::from_secs(5);
/// Most reasons that are remembered.
const REASONS_MAX: usize = 16;

/// Logs that the volume manager does not answer: each reason once, however often the call is tried again.
#[derive(Debug)]
pub struct Complaint {
    sentence: &'static str,
    patience: Duration,
    /// First failure since the last answer.
    since: Option<Instant>,
    /// Logged since the last answer. Reasons alternate when several volume managers are tried in turn.
    reasons: VecDeque<String>,
}

impl Complaint {
    /// `sentence` is logged with each reason.
    #[must_use]
    pub fn new(sentence: &'static str) -> Self {
        Self { sentence, patience: Duration::ZERO, since: None, reasons: VecDeque::new() }
    }

    /// One that says nothing of a silence that is soon over.
    #[must_use]
    pub fn patient(sentence: &'static str) -> Self {
        Self { patience: PATIENCE, ..Self::new(sentence) }
    }

    /// Logs the reason of a failed call, unless it was logged since the last answer.
    pub fn about(&mut self, status: &Status) {
        let since = *self.since.get_or_insert_with(Instant::now);
        if since.elapsed() >= self.patience && self.is_news(status.message()) {
            tracing::warn!(reason = status.message(), "{}", self.sentence);
        }
    }

    /// Takes note of an answer: the next failure is news again, whatever its reason.
    pub fn end(&mut self) {
        if !self.reasons.is_empty() {
            tracing::info!(target: EVENT_TARGET, "a volume manager is reachable again");
        }
        self.since = None;
        self.reasons.clear();
    }

    fn is_news(&mut self, reason: &str) -> bool {
        let is_news = self.reasons.iter().all(|known| known != reason);
        if is_news {
            self.reasons.push_front(reason.to_owned());
            self.reasons.truncate(REASONS_MAX);
        }
        is_news
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_reason_is_told_once_until_there_was_an_answer() {
        let mut complaint = Complaint::new("no response");
        assert_eq!(
            ["refused", "refused", "late", "late", "refused"].map(|why| complaint.is_news(why)),
            [true, false, true, false, false]
        );
        complaint.end();
        assert_eq!(["late", "late"].map(|why| complaint.is_news(why)), [true, false]);
        complaint.end();
        assert!(complaint.is_news(""), "a failure without a reason is told, too");
    }
}
