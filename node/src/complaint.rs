//! The volume manager's silence, as a node tells people of it.

use std::time::Duration;

use holdfast_control::EVENT_TARGET;
use tokio::time::Instant;
use tonic::Status;

/// Silence of volume managers that is nobody's concern: an election, or a restart.
const PATIENCE: Duration = Duration::from_secs(5);

/// Logs that the volume manager does not answer: each reason once, however often the call is tried again.
#[derive(Debug)]
pub struct Complaint {
    sentence: &'static str,
    patience: Duration,
    /// First failure since the last answer.
    since: Option<Instant>,
    last_reason: Option<String>,
}

impl Complaint {
    /// `sentence` is logged with each reason.
    #[must_use]
    pub fn new(sentence: &'static str) -> Self {
        Self { sentence, patience: Duration::ZERO, since: None, last_reason: None }
    }

    /// One that says nothing of a silence that is soon over.
    #[must_use]
    pub fn patient(sentence: &'static str) -> Self {
        Self { patience: PATIENCE, ..Self::new(sentence) }
    }

    /// Logs the reason of a failed call, unless the call before failed for the same one.
    pub fn about(&mut self, status: &Status) {
        let since = *self.since.get_or_insert_with(Instant::now);
        if since.elapsed() >= self.patience && self.is_news(status.message()) {
            tracing::warn!(reason = status.message(), "{}", self.sentence);
        }
    }

    /// Takes note of an answer: the next failure is news again, whatever its reason.
    pub fn end(&mut self) {
        if self.last_reason.is_some() {
            tracing::info!(target: EVENT_TARGET, "a volume manager answers again");
        }
        (self.since, self.last_reason) = (None, None);
    }

    fn is_news(&mut self, reason: &str) -> bool {
        let is_news = self.last_reason.as_deref() != Some(reason);
        if is_news {
            self.last_reason = Some(reason.to_owned());
        }
        is_news
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_reason_is_told_once_until_there_was_an_answer() {
        let mut complaint = Complaint::new("no answer");
        assert_eq!(
            ["refused", "refused", "late", "late"].map(|why| complaint.is_news(why)),
            [true, false, true, false]
        );
        complaint.end();
        assert_eq!(["late", "late"].map(|why| complaint.is_news(why)), [true, false]);
        complaint.end();
        assert!(complaint.is_news(""), "a failure without a reason is told, too");
    }
}
