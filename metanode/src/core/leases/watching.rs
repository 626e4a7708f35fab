//! A session's own requests about its leases and locks.

use super::local_locks::Recalling;
use super::ranges::Ranges;
use super::{LAPSE_MS, Lease, Lessor, Waited, lane_of, recall_of};
use crate::sabotage::Sabotage;
use holdfast_common::limits::CACHE_VALIDITY_MS;
use holdfast_common::{InodeId, Rights, SessionId};
use holdfast_proto::lease::{
    Attach, Kept, Lock, LockAction, LockAnswer, LockRequest, LockVerdict, Recall, RecallKind, Watch, Watched,
};
use holdfast_proto::meta::Kind;

/// A watch without recalls is answered after this.
const RENEWAL_MS: u64 = 300;
/// Most recalls of one answer.
const RECALLS_MAX: usize = 1024;
/// A page of locks takes no further file beyond this many.
const LISTED_LOCKS_MAX: usize = 1024;

impl super::Pending {
    /// Whether its session must answer in time. One that needs datanodes, to flush or to end a read, may take long if nobody waits.
    pub(super) fn is_due(&self) -> bool {
        (self.is_awaited && !self.is_blocked)
            || matches!(
                self.recall.kind(),
                RecallKind::Name | RecallKind::Unused | RecallKind::Wake | RecallKind::Locks
            )
    }
}

impl Lessor<'_> {
    /// Takes in what a session gives back. Nothing while there is nothing to tell it.
    pub(crate) fn watch(&mut self, session: SessionId, watch: &Watch, waited: Waited) -> Option<Watched> {
        let mut watched = Watched { term: self.all.term.0, rules: self.table.rules_for(session), ..Watched::default() };
        if let Some(rules) = &mut watched.rules {
            rules.shared_rates = self.share_rates(session, watch.rates.as_deref());
        }
        watch.barriers.into_iter().for_each(|barriers| self.note_barriers(session, barriers));
        if let Some(page) = watch.attach.as_ref().filter(|_| watch.term == watched.term && !self.is_attached(session)) {
            self.may_reclaim(session, page).then(|| self.attach(session, page))?;
        }
        if watch.term != watched.term || !self.is_attached(session) {
            return Some(watched);
        }
        watched.lacks_predecessor = watch.attach.as_ref().is_some_and(|page| self.lacks_predecessor(page));
        watch.returned_locks.iter().for_each(|returned| self.take_back_locks(session, returned));
        watch.done.iter().for_each(|stamp| _ = self.acknowledge(session, *stamp));
        watch.blocked.iter().for_each(|stamp| _ = self.note_blocked(session, *stamp));
        watch.kept.iter().for_each(|kept| self.keep(session, kept));
        watched.census = watch.references.as_ref().and_then(|references| self.survey(session, references));
        let is_suspended = self.all.is_suspended(session);
        let holder = self.all.holders.get_mut(&session)?;
        if watch.number < holder.last_watch.0 {
            // Given up by its client, whose connection has only so many places.
            return Some(watched);
        }
        holder.programs.clone_from(&watch.programs);
        if watch.number > holder.last_watch.0 && holder.last_watch.1 {
            self.all.stirred |= 1 << lane_of(session);
        }
        let unheard = holder.recalls.range(watch.heard.saturating_add(1)..).take(RECALLS_MAX);
        watched.recalls = unheard.map(|(stamp, inode)| self.all.recalls[&(*inode, *stamp)].recall.clone()).collect();
        // The directory may have been moved out of the session's reach since it was leased.
        let access = self.table.access_of(session);
        let is_hidden = |inode| !access.reaches(inode) || !access.may_cache(inode);
        for recall in
            watched.recalls.iter_mut().filter(|it| it.kind() == RecallKind::Name && is_hidden(InodeId(it.inode)))
        {
            recall.name = "?".into();
        }
        let has_heard = watch.barriers.is_none_or(|it| it.heard == self.table.barrier()) && watched.census.is_none();
        let is_kept = has_heard && watched.recalls.is_empty() && watch.may_wait && waited.ms() < RENEWAL_MS;
        holder.last_watch = (watch.number, is_kept);
        holder.is_leaving = watch.is_leaving;
        if is_kept {
            return None;
        }
        if watched.recalls.len() < RECALLS_MAX && !is_suspended {
            holder.believes_until_ms =
                self.now_ms + if self.all.sabotage == Sabotage::RecallsLapseEarly { LAPSE_MS / 4 } else { LAPSE_MS };
            // A tenth is left to clocks that differ.
            watched.valid_ms = CACHE_VALIDITY_MS + u32::try_from(waited.ms().min(2 * RENEWAL_MS) / 10 * 9).unwrap_or(0);
        }
        watched.recalled_payers = self.recalled_payers(session);
        Some(watched)
    }

    /// A client from before leases has shown up in this term: it holds none.
    pub(crate) fn excuse(&mut self, session: SessionId) {
        self.all.absent.remove(&session);
        self.all.absent_deferring.remove(&session);
        self.all.former.remove(&session);
        self.all.stir_blocked();
    }

    /// Executes a request about locks once. Nothing while another session may hold some that it has not told.
    pub(crate) fn lock(&mut self, session: SessionId, request: &LockRequest) -> Option<LockAnswer> {
        if request.term != self.all.term.0 {
            return Some(LockAnswer { term: self.all.term.0, ..LockAnswer::default() });
        }
        let asks = matches!(request.action(), LockAction::Test | LockAction::Try | LockAction::Wait);
        let (inode, downgrading) = (InodeId(request.lock.unwrap_or_default().inode), &self.all.downgrading);
        let is_behind = !downgrading.contains_key(&session) && downgrading.values().any(|file| *file == inode);
        if asks && is_behind {
            let ahead = downgrading.iter().filter(|(_, file)| **file == inode).map(|(session, _)| *session);
            self.need_suspended(ahead.collect());
            return None;
        }
        if asks && self.awaits_absent(session, inode) {
            return None;
        }
        let (last_number, mut answer) = self.all.holders.get(&session)?.last_lock;
        if request.number > last_number || self.all.breaks(Sabotage::LocksExecutedAgain) {
            answer = match asks.then(|| self.recall_lock_right(session, inode)).flatten() {
                Some(Recalling::Awaited) => return None,
                Some(Recalling::Stalled) => {
                    LockAnswer { term: request.term, verdict: LockVerdict::Later.into(), ..LockAnswer::default() }
                }
                None if asks && self.awaits_lockers(session, request) => return None,
                None => {
                    let executed = self.all.locks.execute(session.0, request, self.now_ms);
                    LockAnswer { grants_right: self.offer_lock_right(session, request, executed.verdict()), ..executed }
                }
            };
            self.all.holders.get_mut(&session)?.last_lock = (request.number, answer);
        }
        self.all.downgrading.remove(&session);
        answer.conflict.take_if(|lock| !self.table.access_of(session).reaches(InodeId(lock.inode)));
        self.wake_waiters();
        Some(answer)
    }

    /// Needs the locks in a request's way. True if it would be refused for one that is about to end, with its suspended session.
    fn awaits_lockers(&mut self, session: SessionId, request: &LockRequest) -> bool {
        let wanted = Lock { session: session.0, ..request.lock.unwrap_or_default() };
        let mut lockers = Vec::from_iter(self.all.locks.conflicts(wanted).map(|held| SessionId(held.session)));
        lockers.retain(|locker| *locker != session);
        if request.action() != LockAction::Wait {
            return self.need_suspended(lockers);
        }
        lockers.into_iter().for_each(|locker| self.need(locker));
        false
    }

    /// A page of locks, of whole files.
    pub(crate) fn locks_after(&self, inode: u64) -> Vec<Lock> {
        let mut page = Vec::new();
        for locks in self.all.locks.files_after(inode) {
            if page.len() >= LISTED_LOCKS_MAX {
                break;
            }
            page.extend(locks);
        }
        page
    }

    fn attach(&mut self, session: SessionId, page: &Attach) {
        self.all.holders.entry(session).or_default().is_attached = page.is_last;
        let access = self.table.access_of(session);
        for file in page.files.iter().filter(|file| access.reaches(InodeId(file.inode))) {
            let (inode, rights) = (InodeId(file.inode), Rights::from_bits_truncate(file.rights));
            self.all.set(session, inode, Lease { rights, stamp: 0 });
            if let Some(held) = file.range.filter(|_| !self.all.breaks(Sabotage::RangesNotReclaimed)) {
                self.all.ranges.insert((inode, session), Ranges { held, ..Ranges::default() });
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
        page.unfinished.iter().for_each(|inode| self.reserve_end(session, InodeId(*inode), None));
        let locks = page.locks.iter().filter(|lock| access.reaches(InodeId(lock.inode)));
        for lock in locks.filter(|_| self.all.sabotage != Sabotage::LocksNotReclaimed) {
            self.all.locks.follow(LockAction::Try, Lock { session: session.0, ..*lock }, LockVerdict::Done);
        }
        if page.is_last {
            let downgrading = Some(InodeId(page.downgrading)).filter(|inode| inode.0 != 0 && access.reaches(*inode));
            self.all.downgrading.extend(downgrading.map(|inode| (session, inode)));
            self.excuse(session);
            self.all.former.insert(session, self.now_ms + (u64::from(page.believes_ms) * 11 / 10).min(LAPSE_MS));
        }
    }

    fn note_blocked(&mut self, session: SessionId, stamp: u64) -> Option<()> {
        let inode = *self.all.holders.get(&session)?.recalls.get(&stamp)?;
        let pending = self.all.recalls.get_mut(&(inode, stamp)).filter(|it| it.recall.kind() == RecallKind::Pages)?;
        (!std::mem::replace(&mut pending.is_blocked, true)).then(|| self.all.stir_inode(inode))
    }

    fn acknowledge(&mut self, session: SessionId, stamp: u64) -> Option<()> {
        let inode = self.all.holders.get_mut(&session)?.recalls.remove(&stamp)?;
        self.all.stir_inode(inode);
        let pending = self.all.recalls.remove(&(inode, stamp))?;
        if self.table.kind_of(inode) == Some(Kind::Directory) {
            self.all.directories.acknowledged(
                session,
                inode,
                self.now_ms.saturating_sub(pending.issued_ms),
                self.now_ms,
            );
        }
        let recalled = match pending.recall.kind() {
            RecallKind::Cache => Rights::RECALLABLE,
            RecallKind::Range => Rights::HOLD_RANGE,
            RecallKind::Deferred => Rights::DEFER,
            RecallKind::Locks => {
                self.all.end_lock_right(session, inode);
                return None;
            }
            RecallKind::Name | RecallKind::Pages | RecallKind::Unused | RecallKind::Wake => return None,
        };
        let lease = self.all.leases.get(session, inode)?;
        self.all.set(session, inode, Lease { rights: lease.rights - recalled, ..lease });
        Some(())
    }

    fn keep(&mut self, session: SessionId, kept: &Kept) {
        let (inode, mut rights) = (InodeId(kept.inode), Rights::from_bits_truncate(kept.rights));
        let Some(lease) = self.all.leases.get(session, inode) else { return };
        if self.all.is_recalled(session, inode, RecallKind::Cache) {
            // The session has dropped them, and its kernel perhaps not yet.
            rights |= Rights::RECALLABLE;
        }
        if lease.stamp <= kept.stamp || self.all.breaks(Sabotage::LateReleasesTaken) {
            self.all.set(session, inode, Lease { rights: lease.rights & rights, ..lease });
            if !rights.contains(lease.rights) {
                self.all.stir_inode(inode);
            }
        } else if (lease.rights - rights).contains(Rights::DEFER)
            && !self.all.is_recalled(session, inode, RecallKind::Deferred)
        {
            // The session may never have received the later grant, and would then never release the right.
            self.send(session, Recall { repeats_release: true, ..recall_of(RecallKind::Deferred, inode) });
        }
    }
}
