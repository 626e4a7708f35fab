//! Whether a read that has failed waits for disks to return, or reports the failure. Pure.

use crate::core::time::Moment;
use holdfast_common::{DiskId, OrderedSet};
use holdfast_proto::stores::is_store;
use std::time::Duration;

/// A read that begins within this time after another has timed out does not wait again. It may be the kernel's retry of that one.
const RETRY_WITHIN: Duration = Duration::from_secs(1);
/// A store that throttles serves some requests, so a success does not show that it is available.
const STORE_DOUBT: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(crate) struct Outage {
    timeout: Duration,
    /// Disks that did not serve their last request, for a reason that may pass.
    unavailable: OrderedSet<DiskId>,
    timed_out_at: Option<Moment>,
    store_failed_at: Option<Moment>,
}

impl Outage {
    pub(crate) fn new(timeout: Duration) -> Self {
        Self { timeout, unavailable: OrderedSet::new(), timed_out_at: None, store_failed_at: None }
    }

    pub(super) fn note(&mut self, disk: DiskId, is_available: bool) {
        _ = if is_available { self.unavailable.remove(&disk) } else { self.unavailable.insert(disk) };
    }

    pub(super) fn note_store_failure(&mut self, now: Moment) {
        self.store_failed_at = Some(now);
    }

    /// When a read that begins now stops waiting.
    pub(crate) fn deadline(&self, now: Moment) -> Moment {
        let is_retry = self.timed_out_at.is_some_and(|at| now < at + RETRY_WITHIN);
        if is_retry { now } else { now + self.timeout }
    }

    /// Whether a read that has failed on these disks is tried again. `None` if all are available.
    pub(super) fn waits(&mut self, disks: &[DiskId], deadline: Moment, now: Moment) -> Option<bool> {
        let doubts_stores = self.store_failed_at.is_some_and(|at| now < at + STORE_DOUBT);
        disks.iter().find(|disk| self.unavailable.contains(*disk) || (doubts_stores && is_store(disk.0)))?;
        let waits = now < deadline;
        self.timed_out_at = if waits { self.timed_out_at } else { Some(now) };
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
        let [first, second, later] = [0, 2, 30].map(|begun| outage.deadline(at(begun)));
        assert_eq!([59, 60].map(|now| outage.waits(&DISKS, first, at(now))), [Some(true), Some(false)]);
        // Another read times out before the retry has failed.
        let retry = outage.deadline(at(60));
        for (deadline, now, waits) in [(later, 61, true), (second, 62, false), (retry, 64, false)] {
            assert_eq!(outage.waits(&DISKS, deadline, at(now)), Some(waits), "at {now}");
        }
        assert_eq!(outage.deadline(at(66)), at(126));
        outage.note(DISKS[1], true);
        assert_eq!(outage.waits(&DISKS, at(126), at(71)), None);
    }

    #[test]
    fn a_read_waits_for_a_store_that_fails_only_some_requests() {
        let (mut outage, store) = (Outage::new(Duration::MAX), DiskId(holdfast_proto::stores::store_id(1)));
        outage.note_store_failure(at(10));
        outage.note(store, true);
        let waits =
            [(store, 11), (DISKS[0], 11), (store, 15)].map(|(disk, now)| outage.waits(&[disk], at(99), at(now)));
        assert_eq!(waits, [Some(true), None, None]);
    }

    #[test]
    fn a_read_without_a_timeout_waits_for_ever() {
        let mut outage = Outage::new(Duration::MAX);
        outage.note(DISKS[0], false);
        assert_eq!(outage.waits(&DISKS, outage.deadline(at(1)), at(1 << 32)), Some(true));
    }
}
