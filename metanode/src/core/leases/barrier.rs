//! Waits until all sessions have committed what they accepted before a barrier (decision 26).

use super::{Leases, Lessor};
use crate::sabotage::Sabotage;
use holdfast_common::{InodeId, Rights, SessionId};
use holdfast_proto::control::FlushReport;
use holdfast_table::Table;

/// The flush for the last outage notice (decision 11).
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Outage {
    notice: u64,
    barrier: u64,
    is_flushed: bool,
}

impl Leases {
    /// `None` for a table without sessions, or without barriers.
    pub(crate) fn flush_report(&self, table: &Table, leads: bool) -> Option<FlushReport> {
        let (mut sessions, count) = (table.sessions(), |count: usize| u32::try_from(count).unwrap_or(u32::MAX));
        sessions.retain(|session| !self.is_suspended(*session));
        let leaving = sessions.iter().filter(|id| leads && self.sessions.is_leaving(**id));
        (table.has_rules() && !sessions.is_empty()).then(|| FlushReport {
            sessions_count: count(sessions.len()),
            leaving_count: count(leaving.count()),
            flushed_for: if leads && self.outage.is_flushed { self.outage.notice } else { 0 },
        })
    }
}

impl Lessor<'_> {
    /// Follows the flush for an outage notice. Returns whether a barrier must be raised for it.
    pub(crate) fn follow_outage(&mut self, notice: u64) -> bool {
        if self.all.outage.notice != notice {
            self.all.outage = Outage { notice, barrier: self.table.barrier().saturating_add(1), is_flushed: false };
        }
        let is_raised = self.all.outage.barrier <= self.table.barrier();
        self.all.outage.is_flushed = is_raised && self.has_passed(self.all.outage.barrier);
        !is_raised && self.table.has_rules()
    }

    pub(crate) fn has_passed(&mut self, barrier: u64) -> bool {
        let barrier = barrier.min(self.table.barrier());
        self.all.wakeups.announce_barrier(self.table.barrier());
        let sessions = self.all.sessions.ids().chain(self.all.recovery.absent().iter().copied());
        let sessions = Vec::from_iter(sessions.filter(|it| self.table.precedes_barrier(*it)));
        let is_passed = |session: &SessionId| self.has_flushed(*session, barrier) || self.is_passed_over(*session);
        sessions.iter().map(is_passed).filter(|is_passed| !is_passed).count() == 0
            || self.all.breaks(Sabotage::BarrierNotAwaited)
    }

    /// A snapshot does without what a suspended session has buffered. New rules cannot, because they may refuse it later.
    fn is_passed_over(&mut self, session: SessionId) -> bool {
        let buffering = || self.all.leases.records().between(InodeId(0), InodeId(u64::MAX), Rights::BUFFERING);
        let may_buffer =
            || self.all.recovery.absent().contains(&session) || buffering().iter().any(|key| key.1 == session);
        if !self.all.is_suspended(session) {
            return false;
        }
        let is_needed = self.table.volume().unsettled_barrier().is_some() && may_buffer();
        !(is_needed && self.need_suspended(vec![session]))
    }

    fn has_flushed(&self, session: SessionId, barrier: u64) -> bool {
        !self.all.recovery.absent().contains(&session) && self.all.sessions.has_flushed(session, barrier)
    }
}
