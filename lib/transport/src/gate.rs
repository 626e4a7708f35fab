//! Bulk requests wait here for a place in a [`Window`], before their timeouts start. Needs no runtime and reads no clock.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::window::{self, Window};

/// Waiting bytes from which a gate is backlogged, unless its window is larger: one reader's full readahead.
const BACKLOG_BYTES_MIN: u64 = 8 << 20;

/// Place of a request among those that wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Turn {
    /// It does not wait, but counts. The caller bounds such requests.
    Now,
    /// Behind the requests of the same owner.
    Of {
        /// Users take turns, however many owners each has.
        user: Option<u32>,
        /// The owners of a user take turns.
        owner: u64,
    },
}

impl Turn {
    /// For a gate whose requests all wait in one queue.
    pub const IN_ORDER: Self = Self::Of { user: None, owner: 0 };
}

/// Bounds the bytes that one process has in flight in one direction.
#[derive(Debug, Default)]
pub struct Gate(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    window: Window,
    /// By round, then by ticket. Round 0 holds what was expedited.
    waiting: BTreeMap<(u64, u64), Waiter>,
    waiting_bytes: u64,
    /// The users that were served since the queue was last empty.
    served: BTreeMap<Option<u32>, Served>,
    admitted_count: u64,
    next_ticket: u64,
}

#[derive(Clone, Copy, Debug, Default)]
struct Served {
    /// The number of the user's last admission.
    admission: u64,
    /// The user's latest round.
    round: u64,
}

#[derive(Debug)]
struct Waiter {
    peer: SocketAddr,
    bytes: u64,
    user: Option<u32>,
    owner: u64,
    admitted: oneshot::Sender<()>,
}

impl State {
    fn served(&self, user: Option<u32>) -> Served {
        self.served.get(&user).copied().unwrap_or_default()
    }

    fn queue(&mut self, waiter: Waiter) -> u64 {
        if self.waiting.is_empty() {
            self.served.clear();
        }
        let last = self.waiting.iter().rev().find(|(_, other)| other.owner == waiter.owner);
        let round = last.map_or(0, |((round, _), _)| *round).max(self.served(waiter.user).round) + 1;
        self.next_ticket += 1;
        self.waiting_bytes += waiter.bytes;
        self.waiting.insert((round, self.next_ticket), waiter);
        self.next_ticket
    }

    /// Removes the wanted request that is next: an expedited one, or else one of the user who was served longest ago.
    fn take(&mut self, wanted: impl Fn(&Window, u64, &Waiter) -> bool) -> Option<(u64, Waiter)> {
        let candidates = self.waiting.iter().filter(|((_, ticket), waiter)| wanted(&self.window, *ticket, waiter));
        let (&key, _) =
            candidates.min_by_key(|((round, _), waiter)| (*round > 0, self.served(waiter.user).admission))?;
        let waiter = self.waiting.remove(&key)?;
        self.waiting_bytes -= waiter.bytes;
        Some((key.0, waiter))
    }

    fn admit(&mut self) {
        while self.window.is_open()
            && let Some((round, waiter)) = self.take(|window, _, waiter| window.admits(waiter.peer, waiter.bytes))
        {
            self.admitted_count += 1;
            let round = self.served(waiter.user).round.max(round);
            self.served.insert(waiter.user, Served { admission: self.admitted_count, round });
            self.window.start(waiter.peer, waiter.bytes);
            // If it is being dropped, its pass gives the bytes back.
            let _ = waiter.admitted.send(());
        }
    }
}

impl Gate {
    /// Waits until a request that moves this many bytes may be sent to `peer`. Safe to drop.
    pub async fn enter(&self, peer: SocketAddr, length_bytes: usize, turn: Turn) -> Pass<'_> {
        let bytes = window::cost(length_bytes);
        let (ticket, admission) = {
            let mut state = self.0.lock();
            match turn {
                // While the window is open, only requests to peers that have their share are waiting.
                Turn::Of { user, owner } if !(state.window.is_open() && state.window.admits(peer, bytes)) => {
                    let (admitted, admission) = oneshot::channel();
                    (state.queue(Waiter { peer, bytes, user, owner, admitted }), admission)
                }
                Turn::Of { .. } | Turn::Now => {
                    state.window.start(peer, bytes);
                    return Pass { gate: self, peer, bytes, ticket: None };
                }
            }
        };
        let mut pass = Pass { gate: self, peer, bytes, ticket: Some(ticket) };
        let _ = admission.await;
        pass.ticket = None;
        pass
    }

    /// Moves an owner's waiting requests to the front.
    pub fn expedite(&self, owner: u64) {
        let waiting = &mut self.0.lock().waiting;
        let moved: Vec<_> = waiting.extract_if(.., |_, waiter| waiter.owner == owner).collect();
        waiting.extend(moved.into_iter().map(|((_, ticket), waiter)| ((0, ticket), waiter)));
    }

    /// The current size of the window.
    #[must_use]
    pub fn limit_bytes(&self) -> u64 {
        self.0.lock().window.limit_bytes()
    }

    /// Whether so much is waiting that speculative requests would only delay others.
    #[must_use]
    pub fn is_backlogged(&self) -> bool {
        let state = self.0.lock();
        state.waiting_bytes > state.window.limit_bytes().max(BACKLOG_BYTES_MIN)
    }
}

/// A request's place in the window, until it is dropped.
#[derive(Debug)]
pub struct Pass<'a> {
    gate: &'a Gate,
    peer: SocketAddr,
    bytes: u64,
    /// Set while it may still be waiting.
    ticket: Option<u64>,
}

impl Pass<'_> {
    /// The request was answered `latency` after it was sent; see [`crate::Answer::base_latency`].
    pub fn answered(self, latency: Duration, base_latency: Option<Duration>) {
        self.gate.0.lock().window.measure(self.bytes, latency, base_latency);
    }
}

impl Drop for Pass<'_> {
    fn drop(&mut self) {
        let mut state = self.gate.0.lock();
        if self.ticket.and_then(|own| state.take(|_, ticket, _| ticket == own)).is_none() {
            state.window.end(self.peer, self.bytes);
            state.admit();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::pin::Pin;
    use std::task::{Context, Poll, Waker};

    type Entering<'a> = Pin<Box<dyn Future<Output = Pass<'a>> + 'a>>;

    fn poll<'a>(entering: &mut Entering<'a>) -> Option<Pass<'a>> {
        match entering.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(pass) => Some(pass),
            Poll::Pending => None,
        }
    }

    fn enter(gate: &Gate, turn: Turn) -> Entering<'_> {
        Box::pin(gate.enter(SocketAddr::from(([127, 0, 0, 1], 1)), 1 << 20, turn))
    }

    /// A full gate, with a waiting request for each of the owners. An owner's tens are its user.
    fn full<'a>(gate: &'a Gate, owners: &[u64]) -> (Vec<Pass<'a>>, Vec<(u64, Entering<'a>)>) {
        let passes = (0..2).map(|_| poll(&mut enter(gate, Turn::IN_ORDER)).unwrap()).collect();
        let turn = |owner: u64| Turn::Of { user: u32::try_from(owner / 10).ok(), owner };
        let mut waiting: Vec<_> = owners.iter().map(|owner| (*owner, enter(gate, turn(*owner)))).collect();
        assert!(waiting.iter_mut().all(|(_, entering)| poll(entering).is_none()));
        (passes, waiting)
    }

    fn order<'a>((mut passes, mut waiting): (Vec<Pass<'a>>, Vec<(u64, Entering<'a>)>)) -> Vec<u64> {
        let mut order = Vec::new();
        while !waiting.is_empty() {
            passes.remove(0);
            waiting.retain_mut(|(owner, entering)| {
                poll(entering).map(|pass| (passes.push(pass), order.push(*owner))).is_none()
            });
        }
        order
    }

    #[test]
    fn owners_take_turns_unless_one_is_expedited() {
        let gate = Gate::default();
        assert_eq!(order(full(&gate, &[1, 1, 1, 2, 2, 3])), [1, 2, 3, 1, 2, 1]);
        let queue = full(&gate, &[1, 1, 2, 2]);
        gate.expedite(2);
        assert_eq!(order(queue), [2, 2, 1, 1]);
    }

    #[test]
    fn users_take_turns_however_many_owners_they_have() {
        let gate = Gate::default();
        assert_eq!(order(full(&gate, &[1, 1, 2, 3, 4, 11, 11, 21])), [1, 11, 21, 2, 11, 3, 4, 1]);
    }

    #[test]
    fn a_request_that_is_dropped_frees_its_place_whether_it_was_admitted_or_not() {
        let gate = Gate::default();
        let (passes, mut waiting) = full(&gate, &[1; 10]);
        assert!(gate.is_backlogged() && poll(&mut enter(&gate, Turn::Now)).is_some());
        waiting.truncate(5);
        assert!(!gate.is_backlogged());
        drop((passes, waiting));
        assert_eq!(order(full(&gate, &[1])), [1]);
    }
}
