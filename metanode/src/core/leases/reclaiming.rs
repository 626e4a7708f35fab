//! Gets space back from sessions: the orphans that they may have open (decision 14), and their reservations of quota (decision 26).

use super::state::lease_table::ASKED_BACK_MAX;
use super::{Leases, Lessor, lane_of};
use crate::sabotage::Sabotage;
use bytes::Bytes;
use holdfast_common::{InodeId, Rights, SessionId};
use holdfast_proto::lease::RecallKind;
use holdfast_proto::meta::Kind;
use holdfast_proto::volume::Purge;

/// Most recalled reservations in one answer. The next answer has the rest.
const RESERVATIONS_MAX: usize = 256;
/// With either of these, a session can open a file without asking.
const OPENING: Rights = Rights::READ.union(Rights::DEFER);

impl Lessor<'_> {
    /// Whether no session can have opened an orphan under a lease, and no kernel refers to it. Holders are asked to give it up.
    pub(crate) fn may_reap(&mut self, orphan: InodeId) -> bool {
        let holders: Vec<_> = self.all.leases.holders(SessionId(0), orphan, OPENING).collect();
        holders.iter().for_each(|session| self.send_once(*session, orphan, RecallKind::Unused));
        let breaks = |rule| self.all.breaks(rule);
        let is_known = !self.may_be_held(SessionId(0), orphan) || breaks(Sabotage::ReapedBeforeAttached);
        if breaks(Sabotage::OpenFilesReaped) {
            return true;
        }
        // The census need not wait for the holders: one that has the file open reports it.
        let is_unreferenced =
            is_known && (self.reaping.contains(&orphan) || self.all.census.clears(orphan, self.now_ms));
        holders.is_empty() && (is_unreferenced || (is_known && self.all.breaks(Sabotage::ReferencesIgnored)))
    }

    /// Whether every session that has a file open has said so. Asks those that can open it without a request.
    pub(crate) fn knows_opens_of(&mut self, inode: InodeId) -> bool {
        let holders: Vec<_> = self.all.leases.holders(SessionId(0), inode, OPENING).collect();
        holders.iter().for_each(|session| self.send_once(*session, inode, RecallKind::Unused));
        holders.is_empty() && !self.may_be_held(SessionId(0), inode)
    }

    /// The same for all files in a range of inodes.
    pub(crate) fn are_unused(&mut self, first: InodeId, last: InodeId) -> bool {
        let opening = self.all.leases.records().between(first, last, Rights::READ).into_iter();
        let files = opening.filter(|(inode, _)| self.table.kind_of(*inode) == Some(Kind::File));
        let held = Vec::from_iter(files.take(ASKED_BACK_MAX));
        held.iter().for_each(|(inode, session)| self.send_once(*session, *inode, RecallKind::Unused));
        held.is_empty() && self.all.recovery.absent().is_empty()
    }

    pub(crate) fn begin_census(&mut self) {
        let Leases { census, leases, wakeups, .. } = &mut *self.all;
        census.begin(|| leases.next_stamp(), self.now_ms).into_iter().for_each(|it| wakeups.wake(lane_of(it)));
    }

    /// Returns the orphans that are known to be unreferenced.
    pub(crate) fn conclude_census(&mut self) -> Vec<InodeId> {
        let (Leases { census, suspensions, .. }, table) = (&mut *self.all, self.table);
        census.forget_ended(|it| table.has_session(it), self.now_ms);
        census.conclude(|it| suspensions.contains(it), |it| table.is_orphan(it), self.now_ms)
    }

    /// The space of an orphan is needed.
    pub(crate) fn need_orphan(&mut self, orphan: InodeId) {
        self.need_suspended(self.keepers_of(orphan));
    }

    /// Whether an orphan can be expected to be reaped soon. One that seems open may just have been closed.
    /// A suspended session makes way if the space is [needed](Self::need_orphan).
    pub(crate) fn is_leaving(&mut self, orphan: InodeId, is_open: bool) -> bool {
        let keepers = self.keepers_of(orphan);
        if !keepers.is_empty() && keepers.iter().all(|it| self.all.is_suspended(*it)) {
            return true;
        }
        let is_referenced = self.all.census.referrers(orphan).next().is_some();
        let is_held = is_open || is_referenced || self.all.others(SessionId(0), orphan, OPENING).next().is_some();
        !is_held || self.all.quotas.may_be_closed(orphan, self.now_ms)
    }

    /// The sessions that may have an orphan open.
    fn keepers_of(&self, orphan: InodeId) -> Vec<SessionId> {
        let holders = self.all.leases.holders(SessionId(0), orphan, OPENING);
        holders.chain(self.all.recovery.absent().iter().copied()).chain(self.all.census.referrers(orphan)).collect()
    }

    /// Recalls all reservations in these accounts, and has the next round of the upkeep purge these entries of the trash.
    pub(crate) fn demand_quota(&mut self, accounts: impl Iterator<Item = u64>, purge: Option<Purge>) {
        let accounts = Vec::from_iter(accounts);
        let has_reserved = |it: &SessionId| self.table.payers_in(*it, |it| accounts.contains(&it)).next().is_some();
        self.need_suspended(self.all.suspensions.sessions().filter(|it| purge.is_none() && has_reserved(it)).collect());
        self.all.quotas.demand(&accounts, purge, self.now_ms);
    }

    pub(crate) fn take_purge(&mut self) -> Option<Purge> {
        self.all.quotas.take_purge()
    }

    pub(super) fn recalled_payers(&self, session: SessionId) -> Vec<Bytes> {
        if self.all.quotas.is_empty() {
            return Vec::new();
        }
        let is_recalled = |account: u64| self.all.quotas.is_recalled(account, self.now_ms);
        self.table.payers_in(session, is_recalled).take(RESERVATIONS_MAX).collect()
    }
}
