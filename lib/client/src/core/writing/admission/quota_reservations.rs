//! The quota that the table holds for this session, by payer (R29, decision 26). Pure.

use super::demand::Rate;
use crate::core::Moment;
use bytes::Bytes;
use holdfast_proto::meta::ReserveQuota;
use std::collections::BTreeMap;
use std::time::Duration;

/// Reserved quota that nothing dirty needs is given back this often.
const QUOTA_RETURN_INTERVAL: Duration = Duration::from_secs(1);
/// After a recall, each write reserves only its own need for this long, and is flushed at once.
const SCARCITY: Duration = Duration::from_secs(1);
/// So many raises after a recall have no slack, however late they come: on a slow cluster, one round trip can outlast [`SCARCITY`].
const EXACT_RAISES: u8 = 16;

/// One of the session's reservations of quota.
#[derive(Debug, Default)]
pub(crate) struct Quota {
    /// False without a limit: nothing is reserved then.
    limited: bool,
    /// Bytes that the table holds for the session.
    reserved_bytes: u64,
    /// Bytes charged for dirty and flushing data.
    charged_bytes: u64,
    /// The table may hold something for the session.
    holds: bool,
    /// Charges that ended, ever: what commits consumed while a raise was under way.
    flushed_bytes: u64,
    rate: Rate,
    /// Nothing more is charged until the reservation has been returned.
    is_recalled: bool,
    scarce_until: Moment,
    exact_raises_count: u8,
}

impl Quota {
    fn new(limited: bool) -> Self {
        Self { limited, ..Self::default() }
    }

    pub(crate) fn is_limited(&self) -> bool {
        self.limited
    }

    pub(crate) fn fits(&self, bytes: u64) -> bool {
        !self.limited || bytes == 0 || (!self.is_recalled && self.charged_bytes + bytes <= self.reserved_bytes)
    }

    pub(crate) fn charge(&mut self, bytes: u64, now: Moment) {
        self.charged_bytes += bytes;
        self.rate.add(bytes, now);
        self.is_recalled |= self.holds && now < self.scarce_until;
    }

    fn recall(&mut self, now: Moment) {
        (self.is_recalled, self.scarce_until) = (self.holds, now + SCARCITY);
        self.exact_raises_count = EXACT_RAISES;
    }

    pub(crate) fn is_recalled(&self) -> bool {
        self.is_recalled
    }

    /// The space to reserve beyond a write, so that one Raft entry serves many.
    pub(super) fn slack_bytes(&self, write_bytes: u64, now: Moment) -> u64 {
        if now < self.scarce_until || self.exact_raises_count > 0 { 0 } else { self.rate.slack_bytes(write_bytes, now) }
    }

    /// The slack did not fit, so it starts small again.
    pub(super) fn reduce_slack(&mut self) {
        self.rate = Rate::default();
    }

    pub(crate) fn charged_bytes(&self) -> u64 {
        self.charged_bytes
    }

    /// A charge ends, and so does that part of the reservation.
    pub(crate) fn flush(&mut self, bytes: u64) {
        self.charged_bytes = self.charged_bytes.checked_sub(bytes).expect("what is flushed was charged");
        self.reserved_bytes = self.reserved_bytes.saturating_sub(bytes);
        self.flushed_bytes += bytes;
    }

    /// The table answered a raise that was asked for when `flushed_before` was flushed. Whether commits that ended since
    /// came before or after it is not known; the careful guess is after.
    fn raised(&mut self, reserved_bytes: u64, flushed_before: u64) {
        self.reserved_bytes = reserved_bytes.saturating_sub(self.flushed_bytes - flushed_before);
        self.exact_raises_count = self.exact_raises_count.saturating_sub(1);
        // The write that asked goes first, or repeated recalls could starve it.
        (self.holds, self.is_recalled) = (true, false);
    }

    /// Whether the reservation should go back: nothing is dirty. From then on writers have to raise it again. What the
    /// table holds may be more than this side knows of, as a commit and a raise can cross.
    fn take_unused(&mut self) -> bool {
        let unused = self.holds && self.charged_bytes == 0;
        if unused {
            self.forget();
        }
        unused
    }

    fn is_empty(&self) -> bool {
        !self.holds && self.charged_bytes == 0
    }

    /// A new session holds nothing.
    fn forget(&mut self) {
        (self.reserved_bytes, self.holds, self.is_recalled) = (0, false, false);
    }
}

#[derive(Debug, Default)]
pub(crate) struct QuotaReservations {
    /// For the empty payer: files that have only the volume's quota.
    volume: Quota,
    others: BTreeMap<Bytes, Quota>,
    /// One change at a time: each names a whole reservation, and two could pass each other.
    is_changing: bool,
    /// The raise in flight may have been granted before the latest barrier.
    is_outdated: bool,
    /// Some reservation may be recalled, or may become so with its next charge.
    has_recalls: bool,
    return_at: Moment,
}

impl QuotaReservations {
    pub(crate) fn new(is_limited: bool, now: Moment) -> Self {
        Self { volume: Quota::new(is_limited), return_at: now, ..Self::default() }
    }

    pub(crate) fn volume(&self) -> &Quota {
        &self.volume
    }

    pub(crate) fn of(&mut self, payer: &Bytes) -> &mut Quota {
        if payer.is_empty() {
            &mut self.volume
        } else {
            self.others.entry(payer.clone()).or_insert_with(|| Quota::new(true))
        }
    }

    pub(crate) fn is_changing(&self) -> bool {
        self.is_changing
    }

    /// The request, and the `flushed_before` for its end.
    pub(super) fn begin_raise(&mut self, payer: &Bytes, more_bytes: u64, slack_bytes: u64) -> (ReserveQuota, u64) {
        (self.is_changing, self.is_outdated) = (true, false);
        let quota = self.of(payer);
        // The table adds slack only for a payer.
        let bytes = quota.charged_bytes + more_bytes + if payer.is_empty() { slack_bytes } else { 0 };
        // An exact request may be for less than the table holds.
        quota.reserved_bytes = quota.reserved_bytes.min(bytes);
        (ReserveQuota { bytes, payer: payer.clone(), slack_bytes, needed_for: 0 }, quota.flushed_bytes)
    }

    /// `reserved_bytes` is `None` after a failure.
    pub(super) fn end_raise(&mut self, payer: &Bytes, reserved_bytes: Option<u64>, flushed_before: u64) {
        self.is_changing = false;
        if let Some(bytes) = reserved_bytes {
            self.of(payer).raised(bytes, flushed_before);
        }
        if self.is_outdated {
            self.give_up_slack();
        }
    }

    /// A limit may have been lowered, so the next write of each payer asks the table.
    pub(crate) fn give_up_slack(&mut self) {
        self.is_outdated = true;
        self.others.values_mut().for_each(|it| it.reserved_bytes = it.reserved_bytes.min(it.charged_bytes));
    }

    /// When [`Self::begin_return`] is due.
    pub(crate) fn wake(&self) -> Option<Moment> {
        (self.volume.limited || self.volume.holds || !self.others.is_empty()).then_some(self.return_at)
    }

    /// A request that returns an unused reservation, if one is due. `waiting` is the payer of the first write that waits.
    pub(super) fn begin_return(
        &mut self,
        now: Moment,
        has_session: bool,
        waiting: Option<&Bytes>,
    ) -> Option<ReserveQuota> {
        if now < self.return_at {
            return None;
        }
        self.return_at = now + QUOTA_RETURN_INTERVAL;
        if self.is_changing || !has_session {
            return None;
        }
        self.others
            .retain(|_, quota| !quota.is_empty() || quota.rate.recent_bytes(now) > 0 || now < quota.scarce_until);
        let mut others = self.others.iter_mut().filter(|(payer, _)| Some(*payer) != waiting);
        let plain = (waiting.is_none() && self.volume.take_unused()).then(Bytes::new);
        let payer = plain.or_else(|| others.find_map(|(payer, quota)| quota.take_unused().then(|| payer.clone())))?;
        self.is_changing = true;
        Some(ReserveQuota { payer, ..ReserveQuota::default() })
    }

    pub(crate) fn recall(&mut self, payer: &[u8], now: Moment) {
        // A copy, so that it does not keep the whole response in memory.
        self.of(&Bytes::copy_from_slice(payer)).recall(now);
        self.has_recalls = true;
    }

    /// Follows the volume's quota; `None` is unknown, and 0 is none. What was reserved under a looser one is returned.
    pub(crate) fn heed_limit(&mut self, old_bytes: Option<u64>, new_bytes: Option<u64>, now: Moment) {
        let Some(new_bytes) = new_bytes else { return };
        self.volume.limited = new_bytes > 0;
        if new_bytes > 0 && old_bytes.is_some_and(|old_bytes| !(1..=new_bytes).contains(&old_bytes)) {
            self.save().iter().for_each(|payer| self.recall(payer, now));
        }
    }

    pub(super) fn has_recalls(&self) -> bool {
        self.has_recalls
    }

    /// A request that returns a recalled reservation whose data is committed.
    pub(super) fn begin_recalled_return(&mut self, now: Moment) -> Option<ReserveQuota> {
        if !self.has_recalls || self.is_changing {
            return None;
        }
        self.has_recalls = self.others.values().chain([&self.volume]).any(|it| it.is_recalled || now < it.scarce_until);
        let plain = Bytes::new();
        let mut all = self.others.iter_mut().chain([(&plain, &mut self.volume)]);
        let payer = all.find_map(|(payer, quota)| (quota.is_recalled && quota.take_unused()).then(|| payer.clone()))?;
        self.is_changing = true;
        Some(ReserveQuota { payer, ..ReserveQuota::default() })
    }

    pub(crate) fn end_return(&mut self, now: Moment) {
        self.is_changing = false;
        if !self.others.is_empty() {
            self.return_at = now;
        }
    }

    /// A new session holds nothing.
    pub(crate) fn forget(&mut self) {
        self.others.values_mut().chain([&mut self.volume]).for_each(Quota::forget);
    }

    /// The payers for which the table may hold something.
    pub(crate) fn save(&self) -> Vec<Bytes> {
        self.others.keys().cloned().chain((!self.volume.is_empty()).then(Bytes::new)).collect()
    }

    /// Their reservations count as unused, and are returned.
    pub(crate) fn restore(&mut self, payers: &[Bytes]) {
        payers.iter().for_each(|payer| self.of(payer).raised(0, 0));
    }
}

#[cfg(test)]
mod tests;
