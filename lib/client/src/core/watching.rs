//! The mount's side of leases: it attaches to each term, takes grants in, obeys recalls, and gives back what it does not need.

mod handover;
mod mappings;

use super::cache::Loan;
use super::effects::{OpId, RequestId};
use super::inode::Freeze;
use super::operations::{State, Then};
use super::sabotage::Sabotage;
use super::session::Phase;
use super::time::Moment;
use super::{Asker, Core};
use crate::Error;
use crate::kernel::Invalidation;
use holdfast_common::limits::{CACHE_VALIDITY_MS, SESSION_LEASES_MAX};
use holdfast_common::{InodeId, Rights};
use holdfast_proto::lease::{Attach, Kept, Recall, RecallKind, Settle, Watch};
use holdfast_proto::meta::{Grants, ReadResponse, read_request};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::RangeBounds;
use std::time::Duration;

const VALIDITY: Duration = Duration::from_millis(CACHE_VALIDITY_MS as u64);
/// Most files, locks or releases of one request.
const PAGE_MAX: usize = 8192;
/// Releases that are sent at once. The leader counts them against the session's limit until then.
const RELEASES_URGENT: usize = SESSION_LEASES_MAX / 32;
/// An invalidation of pages that takes this long, while an own change of the file waits for other mounts, is taken to wait for that
/// change. The kernel ends it right after the change's answer (R17).
const BLOCKED_AFTER: Duration = Duration::from_secs(1);

/// A recall that is being obeyed.
#[derive(Debug)]
struct Duty {
    recall: Recall,
    /// The kernel is waited for; for names and attributes only until then.
    kernel_until: Option<Moment>,
    /// Generations below this must have ended.
    flushed_through: u64,
    /// The loan of a recalled name, and the start of its invalidation.
    name_loan: Option<(Loan, Moment)>,
    /// Another client has changed the file, and no conflict with a mapping has been reported for that.
    may_conflict: bool,
}

#[derive(Debug, Default)]
pub(super) struct Watching {
    /// The table gives leases.
    pub(super) is_on: bool,
    pub(super) term: u64,
    /// Pages that the leader of this term has not confirmed.
    attach: VecDeque<Attach>,
    /// The watch under way, and whether the leader may hold it: it carries nothing then, and can be given up.
    request: Option<(RequestId, bool)>,
    /// After a refusal, no watch is sent before then.
    paused_until: Moment,
    heard: u64,
    done: Vec<u64>,
    /// Another mount is slower until the leader hears of a release.
    is_urgent: bool,
    /// These two by inode, and a number that no term uses again.
    duties: BTreeMap<(InodeId, u64), Duty>,
    /// Own changes of which other mounts may still show the former pages, with the operations that wait for that to end.
    settling: BTreeMap<(InodeId, u64), Vec<OpId>>,
    next_number: u64,
    conflicts: mappings::Conflicts,
}

impl Watching {
    pub(super) fn is_attached(&self) -> bool {
        self.term > 0 && self.attach.is_empty()
    }

    /// Whether a recall of the inode has not been acknowledged yet.
    pub(super) fn is_recalled(&self, inode: InodeId) -> bool {
        self.duties.range((inode, 0)..=(inode, u64::MAX)).next().is_some()
    }

    fn number(&mut self) -> u64 {
        self.next_number += 1;
        self.next_number
    }

    fn last_settling(&mut self, inode: InodeId) -> Option<&mut Vec<OpId>> {
        self.settling.range_mut((inode, 0)..=(inode, u64::MAX)).next_back().map(|(_, waiting)| waiting)
    }
}

impl Core {
    pub(super) fn heed_level(&mut self, response: &ReadResponse) {
        self.watching.is_on |= response.gives_leases;
        self.inlining.follow(response, &self.settings);
        self.deferring.is_on |= response.takes_batches && self.settings.async_directories;
        self.requests.caches = self.watching.is_on;
    }

    /// Keeps one watch under way.
    pub(super) fn watch(&mut self) {
        self.watching.is_urgent |= self.advance_barrier();
        let Watching { is_on, term, heard, request, paused_until, .. } = self.watching;
        let has_news =
            self.watching.is_urgent || !self.watching.done.is_empty() || self.cache.kept.len() >= RELEASES_URGENT;
        let is_due = is_on && self.now >= paused_until && request.is_none_or(|(_, is_held)| is_held && has_news);
        if !is_due || !matches!(self.session.phase, Phase::Live | Phase::Unsure) {
            return;
        }
        self.forget_request(request.map(|(id, _)| id));
        let (number, attach) = (self.watching.number(), self.watching.attach.front().cloned());
        let mut watch =
            Watch { term, number, heard, attach, barriers: Some(self.heeding.barriers()), ..Watch::default() };
        if self.watching.is_attached() {
            watch.rates = self.pacing.report(self.now);
            watch.is_leaving = self.heeding.is_leaving;
            watch.kept = self.cache.kept.drain(..self.cache.kept.len().min(PAGE_MAX)).collect();
            (watch.done, self.watching.is_urgent) = (std::mem::take(&mut self.watching.done), false);
            // A session that is about to be unsure would gain nothing by a quick answer.
            let is_fresh =
                self.now + VALIDITY / 2 < self.cache.valid_until || self.session.lease_left(self.now) < Some(VALIDITY);
            watch.may_wait = is_fresh && watch.kept.is_empty() && watch.done.is_empty();
        }
        let is_held = watch.may_wait;
        self.watching.request =
            Some((self.ask(read_request::Op::Watch(watch), Asker::Watch { sent: self.now }), is_held));
    }

    pub(super) fn watched(&mut self, sent: Moment, answer: Result<ReadResponse, Error>) {
        self.watching.request = None;
        answer.iter().for_each(|response| self.tend_deferring(response.time_ns));
        let Some(watched) =
            answer.ok().and_then(|response| response.watched).filter(|it| it.term >= self.watching.term)
        else {
            return self.watching.paused_until = self.now + VALIDITY;
        };
        self.heed_rules(watched.rules.unwrap_or_default());
        if watched.term > self.watching.term {
            return self.enter_term(watched.term);
        }
        self.watching.attach.pop_front();
        watched.recalled_payers.iter().for_each(|payer| self.quotas.recall(payer, self.now));
        watched.recalls.into_iter().for_each(|recall| self.obey(recall));
        let from = if self.settings.sabotage == Sabotage::ValidityFromAnswer { self.now } else { sent };
        let session_ends = self.now + self.session.lease_left(self.now).unwrap_or_default();
        let renewed = (from + Duration::from_millis(watched.valid_ms.into())).min(session_ends);
        self.cache.valid_until = self.cache.valid_until.max(renewed);
        self.shrink_cache();
        self.end_duties(..);
    }

    /// Forgets the leases of former terms, and lists the open files for this one. Term 0: the session is lost.
    pub(super) fn enter_term(&mut self, term: u64) {
        let request = self.watching.request.take();
        self.forget_request(request.map(|(id, _)| id));
        let downgrading = self.forget_lock_request();
        let kept = |inode: InodeId| {
            let held = if term == 0 {
                Rights::empty()
            } else {
                self.cache.rights(inode) & (Rights::HOLD_BACK | Rights::HOLD_RANGE)
            };
            let held = if self.cache.ahead.contains_key(&inode) { held | Rights::DEFER } else { held };
            let range = self.cache.range(inode).filter(|_| held.contains(Rights::HOLD_RANGE));
            Kept { inode: inode.0, rights: (self.files.needs(inode) | held).bits(), stamp: 0, range }
        };
        let inodes: BTreeSet<InodeId> = self.files.ids().chain(self.unshipped()).collect();
        let files: Vec<Kept> = inodes.into_iter().map(kept).filter(|file| file.rights != 0).collect();
        self.cache.restart(&files);
        let locks = self.locks.all();
        let of_files = files.chunks(PAGE_MAX).map(|page| Attach { files: page.to_vec(), ..Attach::default() });
        let of_locks = locks.chunks(PAGE_MAX).map(|page| Attach { locks: page.to_vec(), ..Attach::default() });
        let mut attach: VecDeque<_> = of_files.chain(of_locks).collect();
        let believes_ms = u32::try_from(self.cache.loans.remaining(self.now).as_millis()).unwrap_or(u32::MAX);
        let last = Attach {
            believes_ms,
            downgrading,
            is_last: true,
            is_fine_grained: true,
            ..attach.pop_back().unwrap_or_default()
        };
        attach.push_back(last);
        let Watching { is_on, settling, next_number, mut conflicts, .. } = std::mem::take(&mut self.watching);
        conflicts.attach(&files);
        self.watching = Watching { is_on, term, attach, settling, next_number, conflicts, ..Watching::default() };
    }

    /// Takes in the grants beside an answer, before the answer itself.
    pub(super) fn take_grants(&mut self, grants: &Grants, follow_change: bool) {
        let is_current = grants.term == self.watching.term || self.settings.sabotage == Sabotage::FormerGrantsTaken;
        let are_ours = is_current && grants.session == self.session_id().0;
        for grant in &grants.grants {
            let inode = InodeId(grant.inode);
            if are_ours {
                self.cache.take(grant, grants.stamp, follow_change);
                grant.attr.into_iter().for_each(|attr| _ = self.files.see(attr));
            }
            if grant.is_unsettled {
                self.begin_settling(inode);
            }
        }
    }

    fn begin_settling(&mut self, inode: InodeId) {
        let number = self.watching.number();
        self.watching.settling.insert((inode, number), Vec::new());
        self.ask(read_request::Op::Settle(Settle { inode: inode.0 }), Asker::Settle(inode, number));
    }

    /// Behind the answer, which may have opened a file.
    pub(super) fn trim_grants(&mut self, grants: &Grants) {
        grants.grants.iter().for_each(|grant| self.trim(InodeId(grant.inode)));
        self.shrink_cache();
    }

    pub(super) fn shrink_cache(&mut self) {
        let bounds = (self.settings.lease_bytes, SESSION_LEASES_MAX / 8 * 7);
        self.cache.shrink(bounds, self.now, |inode| self.files.get(inode).is_some());
    }

    /// Gives back rights that nothing here needs, and that are in the way of others.
    pub(super) fn trim(&mut self, inode: InodeId) {
        let (held, mut kept) = (self.cache.rights(inode), self.files.needs(inode));
        if held.contains(Rights::CACHE)
            && !(kept.is_empty() && self.cache.last_attributes(inode).is_some_and(|attr| attr.nlink == 0))
        {
            kept |= Rights::CACHE | Rights::READ;
            kept.set(Rights::DEFER, self.cache.may_defer(inode));
        }
        kept.set(Rights::HOLD_BACK | Rights::HOLD_RANGE, kept.contains(Rights::WRITE));
        if !kept.contains(held) {
            self.cache.keep(inode, kept, 0);
            self.watching.is_urgent |= !held.intersects(Rights::RECALLABLE);
        }
    }

    fn obey(&mut self, recall: Recall) {
        let (inode, number) = (InodeId(recall.inode), self.watching.number());
        self.watching.heard = recall.stamp;
        let loan = match recall.kind() {
            RecallKind::Name => self.cache.loans.of_name(inode, &recall.name, self.now),
            _ => self.cache.loans.of_inode(inode, self.now),
        };
        let digested_in = loan.map_or(Duration::ZERO, |loan| loan.digested.since(self.now));
        let (mut flushed_through, mut name_loan) = (0, None);
        let invalidation = match recall.kind() {
            RecallKind::Cache => {
                self.cache.keep(inode, !Rights::CACHE, recall.stamp);
                if let Some(lease) = self.cache.lease(inode).filter(|lease| lease.rights.contains(Rights::HOLD_BACK)) {
                    lease.is_yielding = true;
                    self.freeze(inode, Freeze::All);
                    self.writeback.expedite(inode);
                    flushed_through = self.files.get(inode).map_or(0, |state| state.frozen_through());
                }
                loan.map(|loan| (Invalidation::Attributes { inode, digested_in }, loan.ends))
            }
            RecallKind::Deferred => {
                self.cache.yield_deferring(inode, recall.stamp);
                self.deferring.pause(inode, self.now);
                self.journal.hurry(self.position_of(inode.0));
                None
            }
            RecallKind::Range => {
                flushed_through = self.yield_range(inode, recall.stamp);
                None
            }
            RecallKind::Name => {
                let (name, names_directory) = (recall.name.clone(), recall.names_directory);
                name_loan = loan.map(|loan| (loan, self.now));
                if loan.is_some() {
                    let is_locked = self.cache.is_changing(inode);
                    self.cache.loans.contention.loan_recalled(inode, &name, is_locked, self.now);
                }
                self.cache.loans.contention.name_recalled(inode, &name, names_directory, self.now);
                loan.map(|loan| {
                    (Invalidation::Name { directory: inode, name, names_directory, digested_in }, loan.ends)
                })
            }
            RecallKind::Pages if self.cache.rights(inode).contains(Rights::READ) => {
                Some((Invalidation::Pages(inode), self.now + BLOCKED_AFTER))
            }
            RecallKind::Pages | RecallKind::Unused => {
                if loan.is_none() && self.files.needs(inode).is_empty() {
                    self.cache.keep(inode, Rights::empty(), recall.stamp);
                }
                None
            }
            RecallKind::Wake => {
                self.out.woken_locks.push(recall.wait);
                None
            }
        };
        let (invalidation, kernel_until) = invalidation.unzip();
        self.out.invalidations.extend(invalidation.map(|what| ((inode, number), what)));
        let may_conflict = self.check_recall(&recall);
        self.watching
            .duties
            .insert((inode, number), Duty { recall, kernel_until, flushed_through, name_loan, may_conflict });
    }

    pub(super) fn invalidated(&mut self, key: (InodeId, u64)) {
        self.watching.duties.entry(key).and_modify(|duty| duty.kernel_until = None);
        self.end_duties(key..=key);
    }

    /// Acknowledges the recalls among these that wait for nothing any more.
    pub(super) fn end_duties(&mut self, keys: impl RangeBounds<(InodeId, u64)> + Clone) {
        let mut duties = std::mem::take(&mut self.watching.duties);
        for (loan, began) in duties.range(keys.clone()).filter_map(|(_, it)| it.name_loan) {
            self.cache.loans.contention.waited(loan.digested, began, self.now);
        }
        let ended: Vec<_> = duties.extract_if(keys, |_, duty| self.is_done(duty)).collect();
        self.watching.duties = duties;
        for ((inode, _), Duty { recall, .. }) in ended {
            match recall.kind() {
                RecallKind::Cache => {
                    self.cache.keep(inode, self.files.needs(inode) | Rights::HOLD_RANGE, 0);
                    self.trim(inode);
                }
                RecallKind::Deferred => {
                    self.cache.yield_deferring(inode, 0);
                    self.cache.yield_entries(inode);
                }
                RecallKind::Range => self.cache.keep(inode, !Rights::HOLD_RANGE, 0),
                RecallKind::Pages => self.cache.lease(inode).into_iter().for_each(|lease| lease.has_lost_pages = true),
                RecallKind::Name | RecallKind::Unused | RecallKind::Wake => {}
            }
            self.watching.done.push(recall.stamp);
        }
    }

    fn is_done(&self, duty: &Duty) -> bool {
        let (inode, sabotage) = (InodeId(duty.recall.inode), self.settings.sabotage);
        if duty.recall.kind() == RecallKind::Deferred {
            return !self.cache.ahead.contains_key(&inode);
        }
        let mut settling = self.watching.settling.range((inode, 0)..=(inode, u64::MAX));
        let is_blocked = settling.any(|(_, waiting)| !waiting.is_empty()) && sabotage != Sabotage::BlockedDropsAwaited;
        let may_lapse = duty.recall.kind() != RecallKind::Pages || is_blocked;
        let is_dropped = duty.kernel_until.is_none_or(|until| may_lapse && self.now >= until);
        let is_flushed = self.files.get(inode).is_none_or(|state| state.has_ended(duty.flushed_through));
        (is_dropped || sabotage == Sabotage::KernelNotAwaited) && (is_flushed || sabotage == Sabotage::CommitNotAwaited)
    }

    /// The kernel's pages of a file may show what is lost, or what others have changed unheard.
    pub(super) fn drop_pages(&mut self, inode: InodeId) {
        if let Some(lease) = self.cache.lease(inode) {
            lease.has_right_pages = false;
            self.out.invalidations.push(((inode, 0), Invalidation::Pages(inode)));
        }
    }

    /// The session is unsure or lost.
    pub(super) fn drop_all_pages(&mut self) {
        self.files.ids().collect::<Vec<_>>().into_iter().for_each(|inode| self.drop_pages(inode));
    }

    /// Goes on with an operation once no other mount shows the file as it was before this mount's changes.
    pub(super) fn settle(&mut self, op: OpId, inode: InodeId, then: Then) {
        let Some(waiting) = self.watching.last_settling(inode) else { return self.go_on(op, then) };
        waiting.push(op);
        self.set(op, State::Settling(inode, then));
    }

    pub(super) fn settled(&mut self, inode: InodeId, number: u64) {
        for op in self.watching.settling.remove(&(inode, number)).unwrap_or_default() {
            if let Some(State::Settling(_, then)) = self.take_state(op) {
                self.go_on(op, then);
            }
        }
    }
}
