//! The mount's side of the lease protocol: it attaches to each leader, keeps a watch open, takes grants and carries out recalls.

mod handover;
mod mappings;
mod uses;

use super::files::inode::Inode;
use super::namespace::Loan;
use super::{Asker, Core, Moment, OpId, ReadResult, RequestId, Sabotage, State, Then};
use crate::kernel::Invalidation;
use holdfast_common::limits::{CACHE_VALIDITY_MS, SESSION_LEASES_MAX};
use holdfast_common::{InodeId, Rights};
use holdfast_proto::lease::{Attach, ByteRange, Kept, Recall, RecallKind, References, Settle, Watch};
use holdfast_proto::meta::{Grants, ReadResponse, read_request};
use mappings::Conflicts;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::RangeInclusive;
use std::time::Duration;

const VALIDITY: Duration = Duration::from_millis(CACHE_VALIDITY_MS as u64);
/// Most files, locks or releases of one request.
const PAGE_MAX: usize = 8192;
/// Releases that are sent at once. The leader counts them against the session's limit until then.
const RELEASES_URGENT: usize = SESSION_LEASES_MAX / 32;
/// An invalidation of pages that takes this long, while an own change of the file waits for other mounts, is assumed to be blocked
/// by that change. The kernel completes it right after the change's reply (R17).
const BLOCKED_AFTER: Duration = Duration::from_secs(1);
/// A read that has blocked a recall of pages for this long fails. The leader would end the session after 41 s (R20).
const READ_YIELDS_AFTER: Duration = Duration::from_secs(15);
/// A change fails if it has blocked such a recall on the mapping mount for this long. Other mounts' reads have yielded by then.
const CHANGE_YIELDS_AFTER: Duration = Duration::from_secs(20);

/// The keys of all recalls.
pub(crate) const ALL_RECALLS: RangeInclusive<(InodeId, u64)> = (InodeId(0), 0)..=(InodeId(u64::MAX), u64::MAX);

/// A recall that is being carried out.
#[derive(Debug)]
struct PendingRecall {
    recall: Recall,
    /// The kernel's invalidation is in progress. For names and attributes, the wait ends at this time.
    kernel_until: Option<Moment>,
    /// Generations below this must have ended.
    flushed_through: u64,
    /// The loan of a recalled name, and the start of its invalidation.
    name_loan: Option<(Loan, Moment)>,
    /// Another client has changed the file, and no conflict with a mapping has been reported for that.
    may_conflict: bool,
    /// Since when another client has waited for its pages. Nobody waits for a new leader's precaution.
    awaited_since: Option<Moment>,
    /// The leader is told that the kernel cannot drop the pages yet.
    is_blocked: bool,
}

/// An own change for which other mounts are still invalidating pages.
#[derive(Debug, Default)]
struct Settling {
    waiting: Vec<OpId>,
    /// The bytes that it has changed, unless it is a write at an offset.
    changed: Vec<ByteRange>,
}

#[derive(Debug, Default)]
pub(crate) struct Recalls {
    /// The table gives leases.
    is_on: bool,
    term: u64,
    /// Pages of open files and locks that the leader of this term has not confirmed.
    attach: VecDeque<Attach>,
    /// The watch in flight, and whether it is a long poll. That carries nothing, and can be cancelled.
    request: Option<(RequestId, bool)>,
    /// After a refusal, no watch is sent before then.
    paused_until: Moment,
    heard: u64,
    done: Vec<u64>,
    /// A release is pending that slows another mount down.
    is_urgent: bool,
    /// Keyed by inode and a number that is never reused, as is `settling`.
    pending: BTreeMap<(InodeId, u64), PendingRecall>,
    settling: BTreeMap<(InodeId, u64), Settling>,
    next_number: u64,
    conflicts: Conflicts,
    /// `None` without a kernel.
    references: Option<References>,
}

impl Recalls {
    pub(super) fn is_attached(&self) -> bool {
        self.term > 0 && self.attach.is_empty()
    }

    /// Whether a recall of the inode has not been acknowledged yet.
    pub(super) fn is_recalled(&self, inode: InodeId) -> bool {
        self.pending.range((inode, 0)..=(inode, u64::MAX)).next().is_some()
    }

    /// Whether an own change of the inode waits for other mounts, and so may block its invalidation.
    fn is_blocking(&self, inode: InodeId) -> bool {
        self.settling.range((inode, 0)..=(inode, u64::MAX)).any(|(_, it)| !it.waiting.is_empty())
    }

    fn number(&mut self) -> u64 {
        self.next_number += 1;
        self.next_number
    }

    /// Whether the table gives leases.
    pub(super) fn has_leases(&self) -> bool {
        self.is_on
    }

    pub(super) fn term(&self) -> u64 {
        self.term
    }
}

impl Core {
    /// Turns on the features that the table's level allows.
    pub(super) fn learn_features(&mut self, response: &ReadResponse) {
        self.feature_level = self.feature_level.max(response.feature_level);
        self.recalls.is_on |= response.gives_leases;
        self.requests.ask_for_leases(self.recalls.is_on);
        self.writeback.inlining.follow(response, &self.settings);
        self.asyncdirs.follow(response, &self.settings);
    }

    /// Keeps one watch in flight.
    pub(super) fn watch(&mut self) {
        self.recalls.is_urgent |= self.advance_barrier();
        let Recalls { is_on, term, heard, request, paused_until, .. } = self.recalls;
        let has_news = self.recalls.is_urgent
            || !self.recalls.done.is_empty()
            || self.cache.releases_count() >= RELEASES_URGENT
            || self.locks.has_returns();
        let is_due = is_on && self.now >= paused_until && request.is_none_or(|(_, is_held)| is_held && has_news);
        if !is_due || !self.session.is_open() {
            return;
        }
        self.forget_request(request.map(|(id, _)| id));
        let (number, attach) = (self.recalls.number(), self.recalls.attach.front().cloned());
        let mut watch =
            Watch { term, number, heard, attach, barriers: Some(self.rules.barriers()), ..Watch::default() };
        (watch.references, watch.programs) = (self.recalls.references.clone(), self.uncached_programs());
        if self.recalls.is_attached() {
            (watch.rates, watch.user_demands) = self.rate_limiter.report(self.now);
            watch.loads = self.meter.report(self.now);
            watch.blocked = self.recalls.blocked().map(|it| it.stamp).collect();
            watch.is_leaving = self.rules.is_leaving();
            watch.kept = self.cache.take_releases(PAGE_MAX);
            watch.returned_locks = self.locks.send_returns(self.now);
            (watch.done, self.recalls.is_urgent) = (std::mem::take(&mut self.recalls.done), false);
            // A session whose lease is about to run out would gain nothing from a quick reply.
            let is_fresh = self.now + VALIDITY / 2 < self.cache.valid_until()
                || self.session.lease_left(self.now) < Some(VALIDITY);
            watch.may_wait =
                is_fresh && watch.kept.is_empty() && watch.done.is_empty() && watch.returned_locks.is_empty();
        }
        let is_held = watch.may_wait;
        self.recalls.request =
            Some((self.ask(read_request::Op::Watch(watch.into()), Asker::Watch { sent: self.now }), is_held));
    }

    pub(super) fn watched(&mut self, sent: Moment, answer: ReadResult) {
        self.recalls.request = None;
        if let Ok(response) = &answer {
            self.clock.set_leader(response.time_ns, self.now);
            self.asyncdirs.sweep(&mut self.cache, self.now).into_iter().for_each(|inode| self.trim(inode));
        }
        let Some(watched) = answer.ok().and_then(|response| response.watched).filter(|it| it.term >= self.recalls.term)
        else {
            return self.recalls.paused_until = self.now + VALIDITY;
        };
        self.apply_rules(watched.rules.unwrap_or_default());
        if watched.term > self.recalls.term {
            return self.enter_term(watched.term);
        }
        self.rate_limiter.heed_users(&watched.user_rates, self.now);
        self.meter.heed(watched.wants_loads, self.now);
        if watched.lacks_predecessor {
            self.files.outdate_all_pages();
        }
        if self.recalls.attach.pop_front().is_some_and(|page| page.is_last) {
            self.drop_outdated_pages();
        }
        self.locks.watched(self.now);
        self.out.census = self.recalls.hear_census(watched.census);
        watched.recalled_payers.iter().for_each(|payer| self.admission.quotas.recall(payer, self.now));
        watched.recalls.into_iter().for_each(|recall| self.begin_recall(recall));
        let from = if self.settings.sabotage == Sabotage::ValidityFromAnswer { self.now } else { sent };
        let session_ends = self.now + self.session.lease_left(self.now).unwrap_or_default();
        let renewed = (from + Duration::from_millis(watched.valid_ms.into())).min(session_ends);
        self.cache.set_valid_until(self.cache.valid_until().max(renewed));
        self.shrink_cache();
        self.end_recalls(ALL_RECALLS);
        self.unblock_kernel();
    }

    /// Forgets the leases of former terms, and lists the open files for this one. Term 0: the session is lost.
    pub(super) fn enter_term(&mut self, term: u64) {
        let request = self.recalls.request.take();
        self.forget_request(request.map(|(id, _)| id));
        let downgrading = self.forget_lock_request();
        // Their writers have returned, and so report nothing to the next leader.
        self.recalls.blocked().for_each(|it| self.files.outdate_until_attached(InodeId(it.inode)));
        let kept = |inode: InodeId| {
            let held = if term == 0 {
                Rights::empty()
            } else {
                self.cache.rights(inode) & (Rights::HOLD_BACK | Rights::HOLD_RANGE)
            };
            let held = if self.cache.is_ahead(inode) { held | Rights::DEFER } else { held };
            let range = self.cache.range(inode).filter(|_| held.contains(Rights::HOLD_RANGE));
            Kept { inode: inode.0, rights: (self.files.needs(inode) | held).bits(), stamp: 0, range }
        };
        let mut inodes = BTreeSet::new();
        inodes.extend(self.files.ids().chain(self.cache.inodes_ahead()));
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
            unsettled: self.unsettled_changes(),
            predecessors: self.handover.unfenced().iter().map(|session| session.0).collect(),
            unfinished: self.files.unfinished_appends(),
            is_last: true,
            is_fine_grained: true,
            ..attach.pop_back().unwrap_or_default()
        };
        attach.push_back(last);
        let Recalls { is_on, settling, next_number, mut conflicts, references, .. } = std::mem::take(&mut self.recalls);
        conflicts.attach(&files);
        let references = references.map(|_| References::default());
        self.recalls =
            Recalls { is_on, term, attach, settling, next_number, conflicts, references, ..Recalls::default() };
    }

    /// Enters the grants that came with a reply. It precedes the handling of the reply itself.
    pub(super) fn take_grants(&mut self, grants: &Grants, follow_change: bool) {
        let is_current = grants.term == self.recalls.term || self.settings.sabotage == Sabotage::FormerGrantsTaken;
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
        let number = self.recalls.number();
        self.recalls.settling.insert((inode, number), Settling::default());
        self.ask(read_request::Op::Settle(Settle { inode: inode.0 }), Asker::Settle(inode, number));
    }

    pub(super) fn shrink_cache(&mut self) {
        let bounds = (self.settings.lease_bytes, SESSION_LEASES_MAX / 8 * 7);
        self.cache.shrink(bounds, self.now, |inode| self.files.get(inode).is_some());
    }

    /// Releases rights that are not needed here, and that hinder other mounts.
    pub(super) fn trim(&mut self, inode: InodeId) {
        let (held, mut kept) = (self.cache.rights(inode), self.files.needs(inode));
        if held.contains(Rights::CACHE)
            && !(kept.is_empty() && self.cache.last_attributes(inode).is_some_and(|attr| attr.nlink == 0))
        {
            kept |= Rights::CACHE | Rights::READ;
            kept.set(Rights::DEFER, self.cache.may_defer(inode));
            if kept.contains(Rights::DEFER) && self.asyncdirs.was_overwritten(inode) {
                kept |= Rights::WRITE;
            }
        }
        kept.set(Rights::HOLD_BACK | Rights::HOLD_RANGE, kept.contains(Rights::WRITE));
        if !kept.contains(held) {
            self.cache.keep(inode, kept, 0);
            self.recalls.is_urgent |= !held.intersects(Rights::RECALLABLE);
        }
    }

    fn begin_recall(&mut self, recall: Recall) {
        let (inode, number) = (InodeId(recall.inode), self.recalls.number());
        self.recalls.heard = recall.stamp;
        if matches!(recall.kind(), RecallKind::Name | RecallKind::Deferred) && !recall.repeats_release {
            self.recalls.is_urgent |= self.yield_prefetched(inode);
        }
        let loan = match recall.kind() {
            RecallKind::Name => self.cache.loans.of_name(inode, &recall.name, self.now),
            _ => self.cache.loans.of_inode(inode, self.now),
        };
        let digested_in = loan.map_or(Duration::ZERO, |loan| loan.digested.since(self.now));
        let (mut flushed_through, mut name_loan) = (0, None);
        let invalidation = match recall.kind() {
            RecallKind::Cache => {
                self.cache.keep(inode, !Rights::CACHE, recall.stamp);
                if self.cache.yield_file(inode) {
                    self.writeback.expedite(inode, &mut self.files);
                    flushed_through = self.files.get(inode).map_or(0, |state| state.frozen_through());
                }
                loan.map(|loan| (Invalidation::Attributes { inode, digested_in }, loan.ends))
            }
            RecallKind::Deferred => {
                self.cache.yield_deferring(inode, recall.stamp);
                self.asyncdirs.pause(inode, self.now);
                self.asyncdirs.journal.hurry(self.cache.position_of(inode.0));
                None
            }
            RecallKind::Range => {
                self.cache.yield_range(inode, recall.stamp);
                flushed_through = self.writeback.flush_range(inode, &mut self.files);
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
            RecallKind::Locks => {
                self.locks.recall_right(inode.0);
                None
            }
            RecallKind::Wake => {
                self.out.woken_locks.push(recall.wait);
                None
            }
        };
        let (invalidation, kernel_until) = invalidation.unzip();
        self.out.invalidations.extend(invalidation.map(|what| ((inode, number), what)));
        let is_awaited = recall.kind() == RecallKind::Pages && !self.recalls.conflicts.is_precaution(inode);
        let awaited_since = is_awaited.then_some(self.now);
        let may_conflict = self.recalls.check_recall(&recall, &self.files, self.now, &mut self.out);
        self.recalls.pending.insert(
            (inode, number),
            PendingRecall {
                recall,
                kernel_until,
                flushed_through,
                name_loan,
                may_conflict,
                awaited_since,
                is_blocked: false,
            },
        );
    }

    /// Whether a read that waits for disks must fail, so that the kernel can drop the pages of its file.
    pub(crate) fn is_holding_up_writer(&self, handle: crate::FileHandle, now: Moment) -> bool {
        let Some(inode) = self.files.of_handle(handle).map(|it| it.id) else { return false };
        let recalls = self.recalls.pending.range((inode, 0)..=(inode, u64::MAX));
        recalls.filter_map(|(_, it)| it.awaited_since).any(|since| now >= since + READ_YIELDS_AFTER)
    }

    pub(super) fn invalidated(&mut self, key: (InodeId, u64)) {
        self.files.note_dropped_pages(key);
        if let Some(it) = self.recalls.pending.get_mut(&key) {
            it.kernel_until = None;
            // The leader knows which bytes of these pages are outdated only until the recall is acknowledged.
            if it.recall.kind() == RecallKind::Pages && self.files.get(key.0).is_some_and(Inode::has_mapped_data) {
                self.writeback.expedite(key.0, &mut self.files);
                it.flushed_through = self.files.get(key.0).map_or(0, Inode::frozen_through);
            }
        }
        self.end_recalls(key..=key);
    }

    /// Acknowledges the recalls in this range that are complete.
    pub(super) fn end_recalls(&mut self, keys: RangeInclusive<(InodeId, u64)>) {
        let mut pending = std::mem::take(&mut self.recalls.pending);
        for (loan, began) in pending.range(keys.clone()).filter_map(|(_, it)| it.name_loan) {
            self.cache.loans.contention.waited(loan.digested, began, self.now);
        }
        for (_, it) in pending.range_mut(keys.clone()).filter(|(_, it)| !it.is_blocked) {
            it.is_blocked = self.reports_blocked_kernel() && self.has_lapsed_pages(it);
            self.recalls.is_urgent |= it.is_blocked;
        }
        let ended: Vec<_> = pending.extract_if(keys, |_, it| self.is_done(it)).collect();
        self.recalls.pending = pending;
        for ((inode, number), PendingRecall { recall, kernel_until, .. }) in ended {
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
                RecallKind::Pages => {
                    self.cache.replace_lost_pages(inode, true);
                    if kernel_until.is_some() {
                        self.files.outdate_pages((inode, number));
                    }
                }
                RecallKind::Name | RecallKind::Unused | RecallKind::Wake | RecallKind::Locks => {}
            }
            self.recalls.done.push(recall.stamp);
        }
    }

    fn is_done(&self, it: &PendingRecall) -> bool {
        let (inode, sabotage) = (InodeId(it.recall.inode), self.settings.sabotage);
        if it.recall.kind() == RecallKind::Deferred {
            return !self.cache.is_ahead(inode);
        }
        if it.recall.kind() == RecallKind::Locks {
            return !self.locks.has_right(inode.0);
        }
        let is_dropped = match it.recall.kind() {
            RecallKind::Pages => it.kernel_until.is_none() || (!it.is_blocked && self.has_lapsed_pages(it)),
            _ => it.kernel_until.is_none_or(|until| self.now >= until),
        };
        let is_flushed = self.files.has_ended(inode, it.flushed_through);
        (is_dropped || sabotage == Sabotage::KernelNotAwaited) && (is_flushed || sabotage == Sabotage::CommitNotAwaited)
    }

    /// The session is unsure or lost.
    pub(super) fn drop_all_pages(&mut self) {
        self.files.ids().for_each(|inode| self.cache.drop_pages(inode, &mut self.out));
    }

    /// Continues an operation once no other mount has pages from before this mount's changes of the file.
    pub(super) fn settle(&mut self, op: OpId, inode: InodeId, then: Then) {
        let is_first = !self.recalls.is_blocking(inode);
        let last = self.recalls.settling.range_mut((inode, 0)..=(inode, u64::MAX)).next_back();
        let Some((_, last)) = last else { return self.go_on(op, then) };
        last.waiting.push(op);
        // The time for which an invalidation has already been slow does not count as blocked.
        if is_first {
            self.recalls.restart_blocked_timers(inode, self.now);
        }
        self.operations.set(op, State::Settling(inode, then));
    }

    pub(super) fn settled(&mut self, inode: InodeId, number: u64) {
        for op in self.recalls.settling.remove(&(inode, number)).unwrap_or_default().waiting {
            if let Some(State::Settling(_, then)) = self.operations.take_state(op) {
                self.go_on(op, then);
            }
        }
    }
}

#[cfg(test)]
pub(crate) mod tests;
