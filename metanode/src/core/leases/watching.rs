//! A session's watch, by which it attaches, hears recalls, returns rights and renews its cache.

use super::state::lease_table::Ranges;
use super::{BLOCKED_LANE, LAPSE_MS, Lease, Lessor, Waited, lane_of, recall_of};
use crate::sabotage::Sabotage;
use holdfast_common::limits::CACHE_VALIDITY_MS;
use holdfast_common::{InodeId, Rights, SessionId};
use holdfast_proto::activity::Load;
use holdfast_proto::lease::{Attach, Kept, Recall, RecallKind, Watch, Watched};
use holdfast_proto::meta::Kind;
use holdfast_proto::volume::Rates;

/// A watch without recalls is answered after this.
const RENEWAL_MS: u64 = 300;
/// Most recalls of one answer.
const RECALLS_MAX: usize = 1024;

impl Lessor<'_> {
    /// Takes in what a session gives back. Nothing while there is nothing to tell it.
    pub(crate) fn watch(&mut self, session: SessionId, watch: &Watch, waited: Waited) -> Option<Watched> {
        let mut watched = Watched { term: self.all.term.0, rules: self.table.rules_for(session), ..Watched::default() };
        if let Some(rules) = &mut watched.rules {
            rules.shared_rates = self.share_rates(session, watch);
        }
        // Also before the session attaches: the answer tells it rules that may become outdated.
        if watch.barriers.is_some_and(|it| self.all.sessions.note_flush(session, it.flushed)) {
            self.all.wakeups.wake(BLOCKED_LANE);
        }
        if let Some(page) = watch.attach.as_ref().filter(|_| watch.term == watched.term && !self.is_attached(session)) {
            self.may_reclaim(session, page).then(|| self.attach(session, page))?;
        }
        if watch.term != watched.term || !self.is_attached(session) {
            return Some(watched);
        }
        let limits = self.table.policy().user_rates();
        watched.user_rates = self.all.user_rates.exchange(limits, (session, &watch.user_demands), self.now_ms);
        watched.wants_loads = self.all.loads.exchange(session, &watch.loads, self.now_ms);
        watched.lacks_predecessor = watch.attach.as_ref().is_some_and(|page| self.lacks_predecessor(page));
        watch.returned_locks.iter().for_each(|returned| self.take_back_locks(session, returned));
        watch.done.iter().for_each(|stamp| _ = self.acknowledge(session, *stamp));
        for stamp in &watch.blocked {
            self.all.recalls.note_blocked(session, *stamp).inspect(|inode| self.all.wakeups.wake_inode(*inode));
        }
        watch.kept.iter().for_each(|kept| self.keep(session, kept));
        let access = self.table.access_of(session);
        if let Some(references) = &watch.references {
            watched.census = self.all.census.answer(session, references, |orphan| access.reaches(orphan));
        }
        if self.all.sessions.is_superseded(session, watch) {
            // Given up by its client, whose connection has only so many places.
            return Some(watched);
        }
        watched.recalls = self.all.recalls.after(session, watch.heard).take(RECALLS_MAX).cloned().collect();
        // The directory may have been moved out of the session's reach since it was leased.
        let is_hidden = |inode| !access.reaches(inode) || !access.may_cache(inode);
        for recall in
            watched.recalls.iter_mut().filter(|it| it.kind() == RecallKind::Name && is_hidden(InodeId(it.inode)))
        {
            recall.name = "?".into();
        }
        let has_heard = watch.barriers.is_none_or(|it| it.heard == self.table.barrier()) && watched.census.is_none();
        let is_kept = has_heard && watched.recalls.is_empty() && watch.may_wait && waited.ms() < RENEWAL_MS;
        if self.all.sessions.note_watch(session, watch, is_kept) {
            self.all.wakeups.wake(lane_of(session));
        }
        if is_kept {
            return None;
        }
        if watched.recalls.len() < RECALLS_MAX && !self.all.is_suspended(session) {
            let lapse_ms = if self.all.breaks(Sabotage::RecallsLapseEarly) { LAPSE_MS / 4 } else { LAPSE_MS };
            self.all.sessions.renew_cache(session, self.now_ms + lapse_ms);
            // A tenth is left to clocks that differ.
            watched.valid_ms = CACHE_VALIDITY_MS + u32::try_from(waited.ms().min(2 * RENEWAL_MS) / 10 * 9).unwrap_or(0);
        }
        watched.recalled_payers = self.recalled_payers(session);
        Some(watched)
    }

    /// Takes a session's report, and returns its share of the volume's rate limits.
    fn share_rates(&mut self, session: SessionId, watch: &Watch) -> Option<Rates> {
        let total = self.table.total_rates_for(session);
        if self.all.sessions.contains(session) {
            let report = watch.rates.as_deref().copied().unwrap_or_default();
            self.all.rates.report(session, report, total.is_some(), self.now_ms);
        }
        Some(self.all.rates.share(total?, self.now_ms))
    }

    /// The loads of the last second. Clients begin to count with the first call.
    pub(crate) fn list_loads(&mut self) -> Vec<Load> {
        self.all.loads.list(self.now_ms)
    }

    /// A client that takes no leases has shown up in this term.
    pub(crate) fn excuse(&mut self, session: SessionId) {
        self.all.recovery.complete(session, None);
        self.all.wakeups.wake_blocked();
    }

    fn attach(&mut self, session: SessionId, page: &Attach) {
        self.all.sessions.note_attach(session, page.is_last);
        let access = self.table.access_of(session);
        for file in page.files.iter().filter(|file| access.reaches(InodeId(file.inode))) {
            let (inode, rights) = (InodeId(file.inode), Rights::from_bits_truncate(file.rights));
            self.all.leases.set(session, inode, Lease { rights, stamp: 0 });
            if let Some(held) = file.range.filter(|_| !self.all.breaks(Sabotage::RangesNotReclaimed)) {
                self.all.leases.set_ranges(session, inode, Ranges { held, ..Ranges::default() });
            }
            if !rights.intersects(Rights::HOLD_BACK | Rights::DEFER) && !self.all.breaks(Sabotage::PagesKeptOverTerms) {
                // The former leader may have died between a change and its recall.
                self.send(session, recall_of(RecallKind::Pages, inode));
            }
            if rights & Rights::RECALLABLE == Rights::CACHE && self.table.marked_term(session) != 0 {
                self.recall_cache(session, inode);
            }
        }
        self.inherit_changes(session, page);
        page.unfinished.iter().for_each(|inode| self.all.leases.reserve_end(session, InodeId(*inode), None));
        let reclaims = !self.all.breaks(Sabotage::LocksNotReclaimed);
        let locks = page.locks.iter().copied().filter(|lock| reclaims && access.reaches(InodeId(lock.inode)));
        let downgrading = Some(InodeId(page.downgrading)).filter(|it| page.is_last && it.0 != 0 && access.reaches(*it));
        self.all.locks.reclaim(session, locks, downgrading);
        if page.is_last {
            let cache_expiry_ms = self.now_ms + (u64::from(page.believes_ms) * 11 / 10).min(LAPSE_MS);
            self.all.recovery.complete(session, Some(cache_expiry_ms));
            self.all.wakeups.wake_blocked();
        }
    }

    fn acknowledge(&mut self, session: SessionId, stamp: u64) -> Option<()> {
        let pending = self.all.recalls.acknowledge(session, stamp)?;
        let (inode, took_ms) = (InodeId(pending.recall.inode), self.now_ms.saturating_sub(pending.issued_ms));
        self.all.wakeups.wake_inode(inode);
        if self.table.kind_of(inode) == Some(Kind::Directory) {
            self.all.directories.acknowledged(session, inode, took_ms, self.now_ms);
        }
        let recalled = match pending.recall.kind() {
            RecallKind::Cache => Rights::RECALLABLE,
            RecallKind::Range => Rights::HOLD_RANGE,
            RecallKind::Deferred => Rights::DEFER,
            RecallKind::Locks => {
                // If the session has not returned the right, it never took it, and has the locks of the grant.
                if !self.all.locks.end_right(session, inode) {
                    self.all.suspensions.refute(session);
                }
                return None;
            }
            RecallKind::Name | RecallKind::Pages | RecallKind::Unused | RecallKind::Wake => return None,
        };
        let lease = self.all.leases.records().get(session, inode)?;
        self.all.leases.set(session, inode, Lease { rights: lease.rights - recalled, ..lease });
        Some(())
    }

    fn keep(&mut self, session: SessionId, kept: &Kept) {
        let (inode, mut rights) = (InodeId(kept.inode), Rights::from_bits_truncate(kept.rights));
        let Some(lease) = self.all.leases.records().get(session, inode) else { return };
        if self.all.recalls.contains(session, inode, RecallKind::Cache) {
            // The session has dropped them, and its kernel perhaps not yet.
            rights |= Rights::RECALLABLE;
        }
        if lease.stamp <= kept.stamp || self.all.breaks(Sabotage::LateReleasesTaken) {
            self.all.leases.set(session, inode, Lease { rights: lease.rights & rights, ..lease });
            if !rights.contains(lease.rights) {
                self.all.wakeups.wake_inode(inode);
            }
        } else if (lease.rights - rights).contains(Rights::DEFER)
            && !self.all.recalls.contains(session, inode, RecallKind::Deferred)
        {
            // The session may never have received the later grant, and would then never release the right.
            self.send(session, Recall { repeats_release: true, ..recall_of(RecallKind::Deferred, inode) });
        }
    }
}
