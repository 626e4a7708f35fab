//! The deadline of a call, which moves while the connection makes progress on the call's behalf. The time is passed in.

use std::time::Duration;

use tokio::time::Instant;

/// Most that progress can add to a call's timeout.
const EXTENSION_MAX: Duration = Duration::from_secs(120);
/// Times per timeout that the delivery of a request is checked.
const LOOKS_COUNT: u32 = 4;
/// Longest time between two such checks, which also notice a stalled connection.
pub(super) const LOOK_INTERVAL_MAX: Duration = Duration::from_millis(500);

fn look_interval(timeout: Duration) -> Duration {
    (timeout / LOOKS_COUNT).min(LOOK_INTERVAL_MAX)
}

/// State of a connection at one moment.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Progress {
    /// Bytes of the outgoing stream that have reached the peer.
    pub(super) delivered_bytes: u64,
    /// Last time that a part of a frame arrived.
    pub(super) received_part_at: Option<Instant>,
    /// Highest stream that was answered.
    pub(super) answered_stream: u64,
    /// Stream of the next call.
    pub(super) next_stream: u64,
}

#[derive(Debug)]
pub(super) struct Deadline {
    timeout: Duration,
    at: Instant,
    limit: Instant,
    look_at: Instant,
    /// End of the request in the outgoing stream, until it has been delivered.
    request_end: Option<u64>,
    /// Delivered bytes at the last look.
    delivered_seen: Option<u64>,
    /// First stream that began after this call was due. Answers leave the server in the order in which they become ready, so an
    /// answer to such a stream proves that this one was not ready in time.
    later_stream: Option<u64>,
}

impl Deadline {
    pub(super) fn new(now: Instant, at: Instant, request_end: u64) -> Self {
        let timeout = at.saturating_duration_since(now);
        let (limit, look_at) = (at + EXTENSION_MAX, now + look_interval(timeout));
        Self { timeout, at, limit, look_at, request_end: Some(request_end), delivered_seen: None, later_stream: None }
    }

    #[cfg(test)]
    pub(super) fn of_delivered(now: Instant, at: Instant) -> Self {
        Self { look_at: at, request_end: None, ..Self::new(now, at, 0) }
    }

    /// Time at which [`Self::has_passed`] must be asked next.
    pub(super) fn look_at(&self) -> Instant {
        self.look_at
    }

    pub(super) fn has_passed(&mut self, now: Instant, progress: &Progress) -> bool {
        if let Some(end) = self.request_end {
            let seen = self.delivered_seen.replace(progress.delivered_bytes);
            if seen.is_some_and(|seen| progress.delivered_bytes > seen) {
                self.at = now + self.timeout;
            }
            self.request_end = (progress.delivered_bytes < end).then_some(end);
        }
        if self.at <= now && progress.answered_stream < *self.later_stream.get_or_insert(progress.next_stream) {
            self.at = progress.received_part_at.map_or(self.at, |received| received + self.timeout);
        }
        self.at = self.at.min(self.limit);
        self.look_at =
            if self.request_end.is_some() { self.at.min(now + look_interval(self.timeout)) } else { self.at };
        self.at <= now
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const REQUEST_BYTES: u64 = 10_000;

    /// Milliseconds after which a call with a timeout of one second fails, given the connection's state by milliseconds.
    fn failure_ms(progress: impl Fn(u64, &dyn Fn(u64) -> Instant) -> Progress) -> u64 {
        let began = Instant::now();
        let at = |ms| began + Duration::from_millis(ms);
        let mut deadline = Deadline::new(began, at(1000), REQUEST_BYTES);
        loop {
            let now = deadline.look_at();
            let ms = u64::try_from((now - began).as_millis()).unwrap();
            if deadline.has_passed(now, &Progress { next_stream: 5, ..progress(ms, &at) }) {
                return ms;
            }
        }
    }

    fn delivered(delivered_bytes: u64) -> Progress {
        Progress { delivered_bytes, ..Progress::default() }
    }

    #[test]
    fn without_progress_a_call_fails_at_its_timeout() {
        for bytes in [0, REQUEST_BYTES / 2, REQUEST_BYTES] {
            assert_eq!(failure_ms(|_, _| delivered(bytes)), 1000);
        }
        assert_eq!(failure_ms(|ms, _| delivered(REQUEST_BYTES + ms)), 1000, "later requests do not count");
    }

    #[test]
    fn the_timeout_starts_when_a_slow_request_has_been_delivered() {
        assert_eq!(failure_ms(|ms, _| delivered(ms)), 11_000);
        assert_eq!(failure_ms(|ms, _| delivered(ms.min(5000))), 6000, "or when its delivery stalls");
    }

    #[test]
    fn arriving_answers_extend_a_call_until_one_of_a_later_call_has_passed_it() {
        let receiving = |until_ms: u64, passed_ms: u64| {
            failure_ms(|ms, at| Progress {
                received_part_at: Some(at(ms.min(until_ms))),
                answered_stream: if ms >= passed_ms { 5 } else { 4 },
                ..delivered(REQUEST_BYTES)
            })
        };
        assert_eq!(receiving(7000, u64::MAX), 8000);
        assert_eq!(receiving(7000, 2500), 3000);
        assert_eq!(receiving(u64::MAX, u64::MAX), 121_000);
    }
}
