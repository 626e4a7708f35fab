//! The bookkeeping of a timeline. Pure.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// Receiver of a call.
#[derive(Clone, Copy, Debug)]
pub enum Server {
    /// The leader of a volume's metadata.
    Metanode,
    /// A holder of shards.
    Datanode,
}

/// Totals of the calls to one kind of server. All but `waited` are sums over ended calls, which may overlap.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Calls {
    /// Time in which a request was unanswered and such a call was in flight. Both kinds in flight get half each.
    pub waited: Duration,
    /// Time that the servers reported.
    pub in_server: Duration,
    /// The rest of the same calls' time.
    pub in_transit: Duration,
    /// Time of calls that failed, were abandoned, or came back without the server's time.
    pub unreported: Duration,
    /// Number of those calls.
    pub unreported_count: u64,
}

/// Totals of one process. Commands of other releases read them, so fields are only ever added.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Timeline {
    /// Start of the counting, since the Unix epoch. It identifies the process.
    pub origin: Duration,
    /// Time in which a request was unanswered and no call was in flight.
    pub local: Duration,
    /// Calls to metanodes.
    pub metanodes: Calls,
    /// Calls to datanodes.
    pub datanodes: Calls,
    /// Requests of the kernel.
    pub requests_count: u64,
    /// Requests that came from another thread than the one before.
    pub switches_count: u64,
}

impl Timeline {
    /// The increase since an earlier reading, or `None` if that was of another process.
    #[must_use]
    pub fn since(&self, earlier: &Self) -> Option<Self> {
        let calls = |now: Calls, earlier: Calls| Calls {
            waited: now.waited.saturating_sub(earlier.waited),
            in_server: now.in_server.saturating_sub(earlier.in_server),
            in_transit: now.in_transit.saturating_sub(earlier.in_transit),
            unreported: now.unreported.saturating_sub(earlier.unreported),
            unreported_count: now.unreported_count.saturating_sub(earlier.unreported_count),
        };
        (self.origin == earlier.origin).then(|| Self {
            origin: self.origin,
            local: self.local.saturating_sub(earlier.local),
            metanodes: calls(self.metanodes, earlier.metanodes),
            datanodes: calls(self.datanodes, earlier.datanodes),
            requests_count: self.requests_count.saturating_sub(earlier.requests_count),
            switches_count: self.switches_count.saturating_sub(earlier.switches_count),
        })
    }
}

#[derive(Debug, Default)]
pub(super) struct Ledger {
    pub(super) totals: Timeline,
    now: Duration,
    open_requests: usize,
    /// By [`Server`].
    open_calls: [usize; 2],
    last_caller: Option<u32>,
}

impl Ledger {
    pub(super) fn new(origin: Duration) -> Self {
        Self { totals: Timeline { origin, ..Timeline::default() }, ..Self::default() }
    }

    /// Charges the time since the last event. Events of different threads may arrive slightly out of order.
    pub(super) fn advance(&mut self, now: Duration) {
        let passed = now.saturating_sub(self.now);
        self.now += passed;
        match (self.open_requests, self.open_calls) {
            (0, _) => {}
            (_, [0, 0]) => self.totals.local += passed,
            (_, [_, 0]) => self.totals.metanodes.waited += passed,
            (_, [0, _]) => self.totals.datanodes.waited += passed,
            _ => {
                self.totals.metanodes.waited += passed / 2;
                self.totals.datanodes.waited += passed / 2;
            }
        }
    }

    pub(super) fn begin_request(&mut self, caller: u32) {
        self.open_requests += 1;
        self.totals.requests_count += 1;
        if caller != 0 && self.last_caller.replace(caller).is_some_and(|last| last != caller) {
            self.totals.switches_count += 1;
        }
    }

    pub(super) fn end_request(&mut self) {
        self.open_requests -= 1;
    }

    /// Returns the time to pass to [`Self::end_call`].
    pub(super) fn begin_call(&mut self, server: Server) -> Duration {
        self.open_calls[server as usize] += 1;
        self.now
    }

    pub(super) fn end_call(&mut self, server: Server, begun: Duration, server_time: Option<Duration>) {
        self.open_calls[server as usize] -= 1;
        let took = self.now - begun;
        let calls = match server {
            Server::Metanode => &mut self.totals.metanodes,
            Server::Datanode => &mut self.totals.datanodes,
        };
        if let Some(server_time) = server_time {
            calls.in_server += server_time.min(took);
            calls.in_transit += took.saturating_sub(server_time);
        } else {
            calls.unreported += took;
            calls.unreported_count += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(count: u64) -> Duration {
        Duration::from_millis(count)
    }

    fn at(ledger: &mut Ledger, now_ms: u64) -> &mut Ledger {
        ledger.advance(ms(now_ms));
        ledger
    }

    #[test]
    fn each_moment_of_a_request_counts_once_however_many_calls_overlap() {
        let ledger = &mut Ledger::default();
        at(ledger, 100).begin_request(7);
        let shards = [(); 6].map(|()| at(ledger, 103).begin_call(Server::Datanode));
        let commit = at(ledger, 109).begin_call(Server::Metanode);
        for begun in shards {
            at(ledger, 113).end_call(Server::Datanode, begun, Some(ms(9)));
        }
        at(ledger, 118).end_call(Server::Metanode, commit, None);
        at(ledger, 120).end_request();
        let Timeline { local, metanodes, datanodes, .. } = at(ledger, 500).totals;
        assert_eq!(local, ms(5));
        assert_eq!(datanodes, Calls { waited: ms(8), in_server: ms(54), in_transit: ms(6), ..Calls::default() });
        assert_eq!(metanodes, Calls { waited: ms(7), unreported: ms(9), unreported_count: 1, ..Calls::default() });
    }

    #[test]
    fn a_background_call_is_no_wait_and_its_server_gets_at_most_its_duration() {
        let ledger = &mut Ledger::default();
        let begun = at(ledger, 10).begin_call(Server::Datanode);
        ledger.advance(ms(30));
        at(ledger, 5).end_call(Server::Datanode, begun, Some(ms(999)));
        assert_eq!(ledger.totals.datanodes, Calls { in_server: ms(20), ..Calls::default() });
    }

    #[test]
    fn only_another_caller_is_a_switch_and_only_readings_of_one_process_are_compared() {
        let mut ledger = Ledger::new(ms(1));
        ledger.begin_request(7);
        let before = ledger.totals;
        [7, 0, 7, 8, 8, 7].into_iter().for_each(|caller| ledger.begin_request(caller));
        let added = ledger.totals.since(&before).unwrap();
        assert_eq!((added.requests_count, added.switches_count), (6, 2));
        assert_eq!(ledger.totals.since(&Ledger::new(ms(2)).totals), None);
    }
}
