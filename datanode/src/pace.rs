//! The part of a disk's or a node's time that background work takes while clients are at work (D10). Pure: times are passed in.
//!
//! They are at work when many requests come, and when a few are under way much of the time: a client that rebuilding holds up asks seldom.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use holdfast_common::limits::HEALING_SHARE_PERCENT;
use parking_lot::Mutex;

/// Requests of clients a second from which on it counts as busy.
const BUSY_REQUESTS_PER_S: u128 = 10;
const NS_PER_S: u128 = 1_000_000_000;
/// And the part of the time, one in this many, in which requests of theirs are under way.
const BUSY_TIME_PART: u32 = 10;
/// Longest rest after an order: whoever gave the next one waits.
const REST_MAX: Duration = Duration::from_secs(10);

/// The background work and rest of a disk or a node.
#[derive(Debug)]
pub(crate) struct Pace {
    /// Part of the time that it works beside clients, in percent.
    share_percent: AtomicU32,
    clients: Mutex<Clients>,
    rest_until: Mutex<Option<Instant>>,
    served: Mutex<Option<Served>>,
}

/// Reads for the rebuilds of other disks, while clients were at work.
#[derive(Clone, Copy, Debug)]
struct Served {
    /// The end of the last one. Overlapping reads count once.
    ended: Instant,
    /// When their time will have fallen to its share.
    paid: Instant,
}

/// Requests of clients since the start.
#[derive(Clone, Copy, Debug, Default)]
struct Clients {
    count: u64,
    under_way: u32,
    /// Time in which any was under way, up to the last moment at which one began or ended.
    busy: Duration,
    changed: Option<Instant>,
}

impl Clients {
    /// As of a moment that is not before the last one.
    fn at(mut self, now: Instant) -> Self {
        if self.under_way > 0 {
            self.busy += self.changed.map_or(Duration::ZERO, |changed| now.saturating_duration_since(changed));
        }
        self.changed = Some(now);
        self
    }
}

/// A client's request while it is under way.
#[derive(Debug)]
pub(crate) struct Asking<'a>(&'a Pace);

impl Drop for Asking<'_> {
    fn drop(&mut self) {
        self.0.answered(Instant::now());
    }
}

/// Beginning of an order's work.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Begun {
    at: Instant,
    clients: Clients,
}

impl Default for Pace {
    fn default() -> Self {
        let share_percent = AtomicU32::new(HEALING_SHARE_PERCENT);
        Self { share_percent, clients: Mutex::default(), rest_until: Mutex::new(None), served: Mutex::new(None) }
    }
}

impl Pace {
    pub(crate) fn set_share(&self, percent: u32) {
        self.share_percent.store(percent.clamp(1, 100), Ordering::Relaxed);
    }

    pub(crate) fn share_percent(&self) -> u32 {
        self.share_percent.load(Ordering::Relaxed)
    }

    /// A client asks for something that a disk has to do, and is answered when the guard goes.
    pub(crate) fn client_asks(&self) -> Asking<'_> {
        self.asked(Instant::now());
        Asking(self)
    }

    fn asked(&self, now: Instant) {
        let mut clients = self.clients.lock();
        *clients = clients.at(now);
        (clients.count, clients.under_way) = (clients.count + 1, clients.under_way + 1);
    }

    fn answered(&self, now: Instant) {
        let mut clients = self.clients.lock();
        *clients = clients.at(now);
        clients.under_way -= 1;
    }

    /// Time at which the next order may begin.
    pub(crate) fn rest_until(&self) -> Option<Instant> {
        *self.rest_until.lock()
    }

    pub(crate) fn begin(&self, now: Instant) -> Begun {
        Begun { at: now, clients: self.clients.lock().at(now) }
    }

    fn were_clients_busy(&self, begun: Begun, now: Instant) -> bool {
        let took = now.saturating_duration_since(begun.at);
        let clients = self.clients.lock().at(now);
        let requests = clients.count - begun.clients.count;
        let many = requests > 0 && u128::from(requests) * NS_PER_S >= took.as_nanos() * BUSY_REQUESTS_PER_S;
        let busy = clients.busy.saturating_sub(begun.clients.busy);
        many || (!busy.is_zero() && busy * BUSY_TIME_PART >= took)
    }

    /// An order has ended. If clients were at work meanwhile, a rest follows that is as many times as long.
    pub(crate) fn end(&self, begun: Begun, now: Instant) {
        if self.were_clients_busy(begun, now) {
            let percent = self.share_percent();
            self.rest(now, now.saturating_duration_since(begun.at) * (100 - percent) / percent);
        }
    }

    /// Delays the next order.
    pub(crate) fn rest(&self, now: Instant, rest: Duration) {
        let mut rest_until = self.rest_until.lock();
        *rest_until = (*rest_until).max(Some(now + rest.min(REST_MAX)));
    }

    /// A read for another disk's rebuild has ended. Returns the rest that keeps all such readers together within the share.
    /// The read itself is never delayed: it could time out, or be urgent.
    pub(crate) fn served(&self, begun: Begun, now: Instant) -> Duration {
        let is_busy = self.were_clients_busy(begun, now);
        let mut served = self.served.lock();
        let last = served.get_or_insert(Served { ended: begun.at, paid: begun.at });
        if is_busy {
            let from = begun.at.max(last.ended);
            let cost = now.saturating_duration_since(from) * 100 / self.share_percent();
            *last = Served { ended: now.max(from), paid: (last.paid.max(from) + cost).min(now + REST_MAX) };
        }
        last.paid.saturating_duration_since(now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Requests that are answered at once.
    fn ask(pace: &Pace, count: u64, now: Instant) {
        (0..count).for_each(|_| {
            pace.asked(now);
            pace.answered(now);
        });
    }

    /// Rest after an order that took so long, while so many requests came.
    fn rest(took_ms: u64, requests: u64) -> Duration {
        let (pace, start) = (Pace::default(), Instant::now());
        let begun = pace.begin(start);
        ask(&pace, requests, start);
        let end = start + Duration::from_millis(took_ms);
        pace.end(begun, end);
        pace.rest_until().map_or(Duration::ZERO, |until| until - end)
    }

    #[test]
    fn rebuilding_rests_three_quarters_of_the_time_while_clients_are_at_work_and_not_otherwise() {
        assert_eq!([rest(500, 0), rest(500, 4)], [Duration::ZERO; 2], "some lonely requests");
        assert_eq!(rest(500, 5), Duration::from_millis(1500));
        assert_eq!(rest(60_000, 10_000), REST_MAX);
    }

    /// Each of its requests takes long, because of the rebuilding: it would ask more often otherwise.
    #[test]
    fn a_client_that_is_held_up_counts_as_busy() {
        let rest_beside = |busy_ms: u64| {
            let (pace, start) = (Pace::default(), Instant::now());
            let at = |ms| start + Duration::from_millis(ms);
            pace.asked(at(0));
            let begun = pace.begin(at(1000));
            pace.answered(at(1000 + busy_ms));
            pace.end(begun, at(2000));
            pace.rest_until().map_or(Duration::ZERO, |until| until - at(2000))
        };
        assert_eq!([99, 100].map(rest_beside), [Duration::ZERO, Duration::from_secs(3)]);
    }

    #[test]
    fn the_share_can_be_set_up_to_all_of_the_time() {
        let (pace, start) = (Pace::default(), Instant::now());
        let mut rests = Vec::new();
        for percent in [50, 100] {
            pace.set_share(percent);
            let begun = pace.begin(start);
            ask(&pace, 1000, start);
            let end = start + Duration::from_secs(1);
            pace.end(begun, end);
            rests.push(pace.rest_until.lock().take().unwrap() - end);
        }
        assert_eq!(rests, [Duration::from_secs(1), Duration::ZERO]);
    }

    #[test]
    fn readers_of_a_busy_source_share_one_budget_and_overlapping_reads_count_once() {
        let (pace, start) = (Pace::default(), Instant::now());
        let at = |ms| start + Duration::from_millis(ms);
        let read = |(from_ms, to_ms, requests)| {
            let begun = pace.begin(at(from_ms));
            ask(&pace, requests, at(from_ms));
            pace.served(begun, at(to_ms)).as_millis()
        };
        let reads = [(0, 100, 0), (100, 200, 5), (100, 200, 5), (200, 300, 5), (900, 1000, 0)];
        assert_eq!(reads.map(read), [0, 300, 300, 600, 0]);
    }

    #[test]
    fn orders_that_end_together_rest_together() {
        let (pace, start) = (Pace::default(), Instant::now());
        let begun = [pace.begin(start), pace.begin(start)];
        ask(&pace, 100, start);
        let end = start + Duration::from_secs(1);
        begun.into_iter().for_each(|begun| pace.end(begun, end));
        assert_eq!(pace.rest_until(), Some(end + Duration::from_secs(3)));
    }
}
