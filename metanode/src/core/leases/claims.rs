//! Clears the way for a request, and keeps it clear until the request's entry is applied.
//!
//! Attributes and names are recalled *before* a change. Pages are recalled *after* it: a READ holds a page's lock, and a recall
//! waits for that lock, so a READ must never wait for a recall of pages.

use super::mappings;
use super::state::claims::ClaimKey;
use super::state::directories::STALL_MS;
use super::{BLOCKED_LANE, Lessor, recall_of};
use crate::sabotage::Sabotage;
use bytes::Bytes;
use holdfast_common::{InodeId, Rights, SessionId};
use holdfast_proto::effects::{Effect, Use};
use holdfast_proto::lease::{ByteRange, Recall, RecallKind};
use holdfast_proto::meta::mutation::Op;
use holdfast_proto::meta::{FileCommit, Grants, Kind, MutateResponse};
use holdfast_proto::volume::Manage;
use holdfast_proto::volume::manage::Change;
use holdfast_table::{Need, needs_of};
use std::collections::BTreeMap;

/// Leave to propose an entry. Others get no lease on what it changes, until it is [concluded](Lessor::conclude).
#[derive(Debug, Default)]
#[must_use]
pub(crate) struct Claim {
    session: SessionId,
    needs: Vec<(InodeId, Need)>,
    entered: Vec<ClaimKey>,
    changes: Vec<(InodeId, mappings::Change)>,
    /// The files to which it appends, and whether a second part may follow.
    appends: Vec<(InodeId, bool)>,
    has_mapped_pages: bool,
    opens: bool,
    ends_session: bool,
}

impl Claim {
    fn new(session: SessionId, op: &Op, needs: Vec<(InodeId, Need)>) -> Self {
        let opens = matches!(op, Op::Create(create) if create.open);
        let ends_session = matches!(op, Op::OpenSession(_) | Op::CloseSession(_));
        let has_mapped_pages = commits_of(op).any(|file| file.is_mapped);
        Self { session, needs, has_mapped_pages, opens, ends_session, ..Self::default() }
    }
}

fn commits_of(op: &Op) -> impl Iterator<Item = &FileCommit> {
    op.effects().into_iter().filter_map(|effect| match effect {
        Effect::Inode(_, Use::Commit(file)) => Some(file),
        _ => None,
    })
}

impl Lessor<'_> {
    /// Claims all that an operation needs, or nothing: then what is in its way is being recalled.
    pub(crate) fn claim(&mut self, session: SessionId, op: &Op) -> Option<Claim> {
        if let Op::Manage(Manage { change: Some(Change::PassBarrier(number)) }) = op
            && !self.has_passed(*number)
        {
            return None;
        }
        if let Op::Manage(Manage { change: Some(Change::SetPolicy(new)) }) = op
            && self.switches(new)
        {
            let entered = vec![self.claim_switch(session, new)?];
            return Some(Claim { entered, ..Claim::new(session, op, Vec::new()) });
        }
        // Like a repack, it recalls the sender's maps too, and grants no leases.
        if let Op::Manage(Manage { change: Some(Change::Dedupe(_)) }) = op {
            self.announce(op);
            return Some(Claim::new(session, op, Vec::new()));
        }
        if self.need_suspended(self.table.sessions_against(op)) {
            return None;
        }
        if let Op::Batch(batch) = op {
            self.lease_created(session, batch);
        }
        let needs = if self.table.has_session(session) { needs_of(op, self.table) } else { Vec::new() };
        let blocked_count = needs.iter().filter(|(inode, need)| !self.clear(session, *inode, need)).count();
        if blocked_count > 0 {
            // Else it might find the one leased again whenever the other is free.
            needs.iter().for_each(|(inode, _)| self.all.contests.want(session, *inode, self.now_ms));
            return None;
        }
        if !commits_of(op).all(|file| self.is_in_order(session, file))
            || !needs.iter().all(|(inode, need)| self.follows_write_backs(session, *inode, need))
        {
            return None;
        }
        if let Some(op) = op.rename() {
            self.pass_on(session, InodeId(op.parent), InodeId(op.new_parent), &op.new_name);
            self.pass_on(session, InodeId(op.new_parent), InodeId(op.parent), &op.name);
        }
        let appends = commits_of(op).filter(|file| !file.is_mapped && (file.appends || file.is_unfinished));
        let appends = appends.map(|file| (InodeId(file.inode), file.is_unfinished)).collect();
        let mut claim = Claim { changes: self.changes_of(session, op), appends, ..Claim::new(session, op, needs) };
        for (inode, need) in claim.needs.iter().filter(|(_, need)| !matches!(need, Need::Touch | Need::Look)) {
            let key = (*inode, self.all.leases.next_stamp());
            self.all.claims.insert(key, session, need.clone(), claim.has_mapped_pages);
            self.note_claim(session, *inode, need);
            claim.entered.push(key);
        }
        Some(claim)
    }

    /// Whether the commit of a file that no lease hinders may be proposed now. The two parts of a split append stay together.
    fn is_in_order(&mut self, session: SessionId, file: &FileCommit) -> bool {
        let (all, inode) = (&mut *self.all, InodeId(file.inode));
        let awaited = match file {
            _ if file.appends && all.leases.has_other_appender(session, inode, self.now_ms) => {
                return all.wakeups.note_way(inode, false);
            }
            FileCommit { is_mapped: true, .. } => file.written(),
            FileCommit { is_unfinished: true, .. } => {
                // Before the wait, so that a stream of other appends cannot prolong it.
                all.leases.reserve_end(session, inode, Some(self.now_ms));
                ByteRange::ALL
            }
            _ => return true,
        };
        let is_clear = !all.claims.bytes_of_others(session, inode).any(|bytes| bytes.overlaps(awaited));
        all.wakeups.note_way(inode, is_clear)
    }

    fn note_claim(&mut self, session: SessionId, inode: InodeId, need: &Need) {
        self.all.contests.served(session, inode);
        match need {
            Need::Name(name) => {
                let names_directory = || self.table.entry(inode, name).kind() == Kind::Directory;
                self.all.directories.changed(session, inode, names_directory, self.now_ms);
            }
            // Before the entry is applied: the next writer's may be concluded first.
            Need::Write(range) => self.all.leases.expose(session, inode, *range),
            Need::Content => self.revoke_own_range(session, inode),
            Need::Look | Need::Touch | Need::Attributes => {}
        }
    }

    /// For an entry that changes nothing, and so is in nobody's way: else the refusals of many that want one name would keep it taken.
    /// Its answer may be a remembered one, and is followed by the same grants and recalls.
    pub(crate) fn claim_refusal(&mut self, session: SessionId, op: &Op) -> Claim {
        Claim { changes: self.changes_of(session, op), ..Claim::new(session, op, needs_of(op, self.table)) }
    }

    /// Ends a claim, with the reply if its operation was executed. The grants bring the asker's own cache up to date.
    pub(crate) fn conclude(&mut self, claim: Claim, reply: Option<&MutateResponse>) -> Option<Grants> {
        let session = claim.session;
        for key in &claim.entered {
            self.all.claims.remove(*key);
            self.all.wakeups.wake_inode(key.0);
        }
        self.all.wakeups.wake(BLOCKED_LANE);
        if claim.ends_session {
            self.forget_ended();
        }
        let reply = reply?;
        // The names of a repeated request lead elsewhere by now; its reply says what it has changed.
        let replied = reply.attr.iter().chain(&reply.other_attr);
        let mut changed: BTreeMap<_, _> = replied.map(|attr| (InodeId(attr.inode), (Vec::new(), false))).collect();
        for (inode, need) in claim.needs {
            let (names, is_unsettled) = changed.entry(inode).or_default();
            match need {
                Need::Name(name) => names.push(name),
                Need::Content => *is_unsettled = self.recall_pages(session, inode, ByteRange::ALL, true),
                Need::Write(range) => {
                    *is_unsettled |= self.recall_pages(session, inode, range, !claim.has_mapped_pages);
                    self.offer_range(session, inode, range);
                }
                Need::Touch => self.touch(session, inode),
                Need::Look | Need::Attributes => {}
            }
        }
        for (inode, change) in claim.changes {
            changed.entry(inode).or_default().1 |= self.note_change(session, inode, change, reply);
        }
        for (inode, is_unfinished) in claim.appends {
            self.all.leases.note_append(session, inode, is_unfinished, self.now_ms);
        }
        let mut grants = self.begin_grants(session)?;
        for (inode, (names, is_unsettled)) in changed {
            let opens = claim.opens && reply.attr.is_some_and(|attr| attr.inode == inode.0);
            // A repeated create may find its file in another session's hands. Its client then opens the file again.
            let opens = opens && self.all.others(session, inode, Rights::DEFER).next().is_none();
            let mut grant = self.grant(session, inode, if opens { Rights::of_open(true) } else { Rights::empty() });
            let shown = self.table.shown(session, inode);
            if !names.is_empty() && self.table.access_of(session).may_search(shown.inode) {
                grant.names =
                    names.iter().map(|name| shown.entry(self.table.entry_for(session, shown.inode, name))).collect();
            }
            grant.is_unsettled = is_unsettled;
            grants.grants.push(grant);
        }
        Some(grants)
    }

    /// An entry of the leader's own is about to move or free data. It waits for nobody: a reader finds moved data again (R5).
    pub(crate) fn announce(&mut self, op: &Op) {
        for (inode, need) in needs_of(op, self.table) {
            self.all.contests.contest(SessionId(0), inode, self.now_ms);
            match need {
                Need::Touch => self.touch(SessionId(0), inode),
                _ => self.recall(SessionId(0), inode, Rights::RECALLABLE),
            }
        }
    }

    pub(super) fn is_committed(&mut self, session: SessionId, inode: InodeId, bytes: ByteRange) -> bool {
        if self.recall_buffers(session, inode, bytes) {
            let holders = self.buffering(session, inode, bytes);
            self.all.suspensions.need(&holders, self.now_ms);
            self.all.recalls.note_awaited(session, inode);
            return false;
        }
        !self.awaits_absent(session, inode)
    }

    /// Has other sessions commit what they buffer of these bytes. False if there is nothing to wait for.
    pub(super) fn recall_buffers(&mut self, session: SessionId, inode: InodeId, bytes: ByteRange) -> bool {
        let is_held = self.all.others(session, inode, Rights::HOLD_BACK).next().is_some()
            && !self.all.breaks(Sabotage::HeldDataNotFetched);
        let must_wait = self.recall_deferred(session, inode) | self.recall_ranges(session, inode, bytes) || is_held;
        if must_wait {
            self.recall(session, inode, Rights::HOLD_BACK);
            self.all.contests.want(session, inode, self.now_ms);
            self.all.wakeups.note_way(inode, false);
        }
        must_wait
    }

    /// Whether no other session believes anything of an inode but its pages and names. If one does, it is being recalled.
    pub(crate) fn may_change(&mut self, session: SessionId, inode: InodeId) -> bool {
        self.may_write(session, inode, ByteRange::ALL)
    }

    fn may_write(&mut self, session: SessionId, inode: InodeId, bytes: ByteRange) -> bool {
        self.recall(session, inode, Rights::RECALLABLE);
        let is_believed = self.awaits(session, inode, RecallKind::Cache, &[], u64::MAX);
        self.is_committed(session, inode, bytes)
            && self.all.wakeups.note_way(inode, !is_believed)
            && !self.is_former_believed(session)
    }

    /// Whether all other sessions have dropped the pages of a file that were recalled until `since_ms`.
    pub(crate) fn is_settled(&mut self, session: SessionId, inode: InodeId, since_ms: u64) -> bool {
        // Those of an attach stand for changes of former terms, whenever it came.
        let is_shown = self.all.dropping(session, inode).any(|it| it.issued_ms <= since_ms || it.lapses_ms == 0);
        if is_shown {
            self.all.recalls.note_awaited(session, inode);
        }
        !is_shown && !self.awaits_absent(session, inode)
    }

    fn clear(&mut self, session: SessionId, inode: InodeId, need: &Need) -> bool {
        match need {
            Need::Touch => true,
            Need::Look => self.may_look(session, inode),
            Need::Attributes | Need::Content | Need::Write(_) => self.may_write(session, inode, need.bytes()),
            // Both recalls go out together.
            Need::Name(name) => self.may_change(session, inode) & self.may_change_name(session, inode, name),
        }
    }

    /// One change of a name at a time is in the log: else it is not known which inode the second one meets.
    fn may_change_name(&mut self, session: SessionId, directory: InodeId, name: &Bytes) -> bool {
        let is_deferred = self.all.others(session, directory, Rights::DEFER).next().is_some();
        if is_deferred || self.all.claims.has_name(directory, name) {
            return self.all.wakeups.note_way(directory, false);
        }
        let (told, expiry_ms) = match self.all.breaks(Sabotage::NamesNotRecalled) {
            true => (Vec::new(), 0),
            false => self.all.leases.recall_name(session, directory, name, self.now_ms),
        };
        for holder in told {
            let names_directory = self.table.entry(directory, name).kind() == Kind::Directory;
            self.send(holder, Recall { name: name.clone(), names_directory, ..recall_of(RecallKind::Name, directory) });
        }
        let is_shown = self.awaits(session, directory, RecallKind::Name, name, expiry_ms);
        self.all.wakeups.note_way(directory, !is_shown)
    }

    /// Whether a recall from another session is neither acknowledged nor has lapsed, as it does at `until_ms` at the latest.
    fn awaits(&mut self, session: SessionId, inode: InodeId, kind: RecallKind, name: &[u8], until_ms: u64) -> bool {
        let now_ms = self.now_ms;
        let awaited: Vec<_> = (self.all.recalls.of(inode, kind))
            .filter(|it| it.session != session && it.recall.name == name && now_ms < it.lapses_ms.min(until_ms))
            .map(|it| (it.session, it.issued_ms, it.recall.names_directory))
            .collect();
        for &(holder, issued_ms, names_directory) in &awaited {
            if self.table.kind_of(inode) != Some(Kind::Directory) {
                self.all.contests.contest(session, inode, now_ms);
            } else if kind == RecallKind::Name && now_ms >= issued_ms + STALL_MS {
                self.all.directories.stalled(holder, inode, names_directory, now_ms);
            }
        }
        !awaited.is_empty() && !self.all.breaks(Sabotage::RecallsNotAwaited)
    }

    /// The kernel moves a name together with its validity, also into a directory of which the session has no lease.
    fn pass_on(&mut self, session: SessionId, from: InodeId, to: InodeId, name: &Bytes) {
        let expiry_ms = self.all.leases.names_expiry_ms(session, from, self.all.sessions.cache_expiry_ms(session));
        if self.now_ms < expiry_ms && !self.all.breaks(Sabotage::MovedNamesForgotten) {
            self.all.leases.add_name(session, to, name, expiry_ms);
        }
    }

    /// A writer is left alone: its next commit tells it.
    fn touch(&mut self, session: SessionId, inode: InodeId) {
        if self.all.others(session, inode, Rights::HOLD_BACK).next().is_none() {
            self.recall(session, inode, Rights::CACHE);
        }
    }
}
