//! Parks the requests that wait for leases. A request learns its lane only from a failed attempt, so wake-ups are numbered:
//! one that came since the attempt began is not lost.

use crate::core::leases::LANES;
use std::sync::OnceLock;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicU64, AtomicUsize};
use tokio::sync::Notify;

#[derive(Default)]
struct Lane {
    bell: Notify,
    last_wake: AtomicU64,
    parked_count: AtomicUsize,
}

#[derive(Default)]
pub(super) struct Lanes {
    /// Made for the first request: most tables sleep.
    lanes: OnceLock<Vec<Lane>>,
    last_wake: AtomicU64,
}

/// The state of the lanes before an attempt.
pub(super) struct Ticket<'a> {
    lanes: &'a [Lane],
    last_wake: u64,
}

/// A request that counts as parked until this is dropped.
pub(super) struct Parked<'a> {
    lane: &'a Lane,
    last_wake: u64,
}

impl Lanes {
    pub(super) fn ticket(&self) -> Ticket<'_> {
        let lanes = self.lanes.get_or_init(|| (0..LANES).map(|_| Lane::default()).collect());
        Ticket { lanes, last_wake: self.last_wake.load(SeqCst) }
    }

    /// `stirred` has a bit for each lane.
    pub(super) fn wake(&self, mut stirred: u128) {
        let Some(lanes) = self.lanes.get().filter(|_| stirred != 0) else { return };
        let wake = self.last_wake.fetch_add(1, SeqCst) + 1;
        while let Some(lane) = lanes.get(stirred.trailing_zeros() as usize) {
            lane.last_wake.fetch_max(wake, SeqCst);
            lane.bell.notify_waiters();
            stirred &= stirred - 1;
        }
    }
}

impl<'a> Ticket<'a> {
    pub(super) fn park(self, lane: usize) -> Parked<'a> {
        let lane = &self.lanes[lane];
        lane.parked_count.fetch_add(1, SeqCst);
        Parked { lane, last_wake: self.last_wake }
    }
}

impl Parked<'_> {
    /// The requests in its lane, including this one.
    pub(super) fn count(&self) -> usize {
        self.lane.parked_count.load(SeqCst)
    }

    pub(super) async fn woken(&self) {
        let rung = self.lane.bell.notified();
        if self.lane.last_wake.load(SeqCst) <= self.last_wake {
            rung.await;
        }
    }
}

impl Drop for Parked<'_> {
    fn drop(&mut self) {
        self.lane.parked_count.fetch_sub(1, SeqCst);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;

    #[test]
    fn a_wake_up_during_the_attempt_reaches_only_its_lane() {
        let lanes = Lanes::default();
        let (one, other) = (lanes.ticket(), lanes.ticket());
        lanes.wake(1 << 127);
        let parked = [one.park(127), other.park(3), lanes.ticket().park(127)];
        let states = parked.each_ref().map(|it| (it.count(), it.woken().now_or_never().is_some()));
        assert_eq!(states, [(2, true), (1, false), (2, false)]);
        drop(parked);
        assert_eq!(lanes.ticket().park(127).count(), 1);
    }
}
