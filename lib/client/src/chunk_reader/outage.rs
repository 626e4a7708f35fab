//! Whether a read that has failed waits for disks to return, or reports the failure. Pure.

use crate::core::time::Moment;
use crate::store_waits::Store;
use holdfast_common::DiskId;
use holdfast_proto::stores::is_store;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// A read that begins within this time after another has timed out does not wait again. It may be the kernel's retry of that one.
const RETRY_WITHIN: Duration = Duration::from_secs(1);
/// A store that throttles serves some requests, so a success does not show that it is available.
const STORE_DOUBT: Duration = Duration::from_secs(5);
/// A transfer of a store fails within this time after its last byte.
const STORE_SILENCE: Duration = Duration::from_secs(30);

#[derive(Debug, Default)]
pub(crate) struct Outage {
    timeout: Duration,
    /// Disks that did not serve their last request, for a reason that may pass.
    unavailable: BTreeSet<DiskId>,
    /// By store; `None` stands for the disks.
    timed_out_at: BTreeMap<Option<Store>, Moment>,
    store_failed_at: BTreeMap<Store, Moment>,
    /// When each store has last delivered data.
    store_served_at: BTreeMap<Store, Moment>,
}

impl Outage {
    pub(crate) fn new(timeout: Duration) -> Self {
        Self { timeout, ..Self::default() }
    }

    pub(super) fn note(&mut self, disk: DiskId, is_available: bool) {
        _ = if is_available { self.unavailable.remove(&disk) } else { self.unavailable.insert(disk) };
    }

    pub(super) fn note_store_failure(&mut self, store: Store, now: Moment) {
        self.store_failed_at.insert(store, now);
    }

    pub(crate) fn has_failed_since(&self, store: Store, since: Moment) -> bool {
        self.store_failed_at.get(&store).is_some_and(|at| *at >= since)
    }

    pub(super) fn note_store_success(&mut self, store: Store, now: Moment) {
        self.store_served_at.insert(store, now);
    }

    /// Whether a store has delivered data within the timeout. An attempt that is under way may then only be slow.
    pub(crate) fn is_delivering(&self, store: Store, now: Moment) -> bool {
        self.store_served_at.get(&store).is_some_and(|at| now < *at + self.timeout)
    }

    /// The part of a failed attempt that does not count against its read's timeout, because the store was slow and not silent.
    pub(super) fn excused(&self, store: Store, begun: Moment, now: Moment) -> Duration {
        let has_delivered = self.store_served_at.get(&store).is_some_and(|at| *at > begun);
        if has_delivered { now.since(begun).saturating_sub(STORE_SILENCE) } else { Duration::ZERO }
    }

    /// When a read of a store, or of disks, that begins now stops waiting.
    pub(crate) fn deadline(&self, store: Option<Store>, now: Moment) -> Moment {
        let is_retry = self.timed_out_at.get(&store).is_some_and(|at| now < *at + RETRY_WITHIN);
        if is_retry { now } else { now + self.timeout }
    }

    /// Whether a read that has failed on these disks is tried again. `None` if all are available.
    pub(super) fn waits(&mut self, disks: &[DiskId], deadline: Moment, now: Moment) -> Option<bool> {
        let doubts = |store| self.store_failed_at.get(store).is_some_and(|at| now < *at + STORE_DOUBT);
        let awaited = disks.iter().find(|disk| self.unavailable.contains(*disk) || doubts(&disk.0))?;
        let waits = now < deadline;
        if !waits {
            self.timed_out_at.insert(is_store(awaited.0).then_some(awaited.0), now);
        }
        Some(waits)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DISKS: [DiskId; 2] = [DiskId(1), DiskId(2)];

    fn at(seconds: u64) -> Moment {
        Moment(0) + Duration::from_secs(seconds)
    }

    #[test]
    fn a_read_waits_for_unavailable_disks_until_its_timeout_and_its_retry_does_not() {
        let mut outage = Outage::new(Duration::from_secs(60));
        outage.note(DISKS[1], false);
        let [first, second, later] = [0, 2, 30].map(|begun| outage.deadline(None, at(begun)));
        assert_eq!([59, 60].map(|now| outage.waits(&DISKS, first, at(now))), [Some(true), Some(false)]);
        // Another read times out before the retry has failed.
        let retry = outage.deadline(None, at(60));
        for (deadline, now, waits) in [(later, 61, true), (second, 62, false), (retry, 64, false)] {
            assert_eq!(outage.waits(&DISKS, deadline, at(now)), Some(waits), "at {now}");
        }
        assert_eq!(outage.deadline(None, at(66)), at(126));
        outage.note(DISKS[1], true);
        assert_eq!(outage.waits(&DISKS, at(126), at(71)), None);
    }

    #[test]
    fn a_read_waits_for_a_store_that_fails_only_some_requests() {
        let (mut outage, store) = (Outage::new(Duration::MAX), DiskId(holdfast_proto::stores::store_id(1)));
        outage.note_store_failure(store.0, at(10));
        outage.note(store, true);
        let waits =
            [(store, 11), (DISKS[0], 11), (store, 15)].map(|(disk, now)| outage.waits(&[disk], at(99), at(now)));
        assert_eq!(waits, [Some(true), None, None]);
    }

    #[test]
    fn the_failures_and_timeouts_of_a_store_concern_only_its_own_reads() {
        let mut outage = Outage::new(Duration::from_secs(60));
        let [bad, good] = [1, 2].map(holdfast_proto::stores::store_id);
        outage.note_store_failure(bad, at(60));
        assert_eq!([bad, good].map(|it| outage.waits(&[DiskId(it)], at(60), at(60))), [Some(false), None]);
        assert_eq!([Some(bad), Some(good), None].map(|it| outage.deadline(it, at(60))), [60, 120, 120].map(at));
    }

    #[test]
    fn the_time_in_which_a_slow_store_delivers_is_no_outage() {
        let (mut outage, slow, silent) = (Outage::new(Duration::from_secs(60)), 1, 2);
        outage.note_store_success(slow, at(100));
        let delivering = [(slow, 159), (slow, 160), (silent, 101)].map(|(it, now)| outage.is_delivering(it, at(now)));
        assert_eq!(delivering, [true, false, false]);
        let excused = [(slow, 10), (slow, 95), (silent, 10)].map(|(it, begun)| outage.excused(it, at(begun), at(110)));
        assert_eq!(excused, [70, 0, 0].map(Duration::from_secs));
    }

    #[test]
    fn a_read_without_a_timeout_waits_for_ever() {
        let mut outage = Outage::new(Duration::MAX);
        outage.note(DISKS[0], false);
        assert_eq!(outage.waits(&DISKS, outage.deadline(None, at(1)), at(1 << 32)), Some(true));
    }
}
