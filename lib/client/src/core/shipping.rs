//! Sends the journal, holds back whatever must not overtake it, and reports its loss (R21).

use super::effects::{Note, OpId};
use super::journal::Follower;
use super::operations::{State, Then};
use super::records::{Flags, Key};
use super::requests::Body;
use super::sabotage::Sabotage;
use super::writeback::{JobId, Work};
use super::{Asker, Core};
use crate::Error;
use holdfast_common::InodeId;
use holdfast_proto::meta::{Grants, MutateResponse, ReadResponse, mutation, read_request};
use std::collections::BTreeMap;

/// Inodes that are remembered for lost changes: as many as two full journals can have.
const LOST_MAX: usize = 1 << 14;

/// Lost changes that no fsync has reported. The mount's next one does, and the next one of each changed inode.
#[derive(Debug, Default)]
pub(super) struct LostChanges {
    is_unreported: bool,
    /// Each with whether a change of it, or the fsync of any of them, has failed for the loss.
    inodes: BTreeMap<InodeId, bool>,
    /// The newest operation that was under way at the last loss. It and all before it may depend on what was lost.
    last_op: Option<OpId>,
    /// Keys of the ledger whose records this step may have changed.
    pub(super) touched: Vec<Key>,
}

impl LostChanges {
    pub(super) fn report(&mut self, op: OpId, inode: Option<InodeId>) -> Result<(), Error> {
        let is_hit = inode.is_some_and(|inode| self.inodes.remove(&inode).is_some());
        if is_hit {
            let unheard =
                self.inodes.iter_mut().filter_map(|(id, is_heard)| (!std::mem::replace(is_heard, true)).then_some(*id));
            self.touched.extend(unheard.chain(inode).map(Key::Inode));
        }
        self.touched.extend(self.is_unreported.then_some(Key::Mount));
        if std::mem::take(&mut self.is_unreported) || is_hit || Some(op) <= self.last_op {
            Err(Error::SessionLost)
        } else {
            Ok(())
        }
    }

    /// A report may not have reached its caller.
    pub(super) fn report_again(&mut self) {
        self.is_unreported |= self.last_op.is_some();
        self.touched.push(Key::Mount);
    }

    /// Whether a change must fail, so that its program does not build on lost ones unawares.
    pub(super) fn refuses(&mut self, op: OpId, inodes: impl Iterator<Item = InodeId>) -> bool {
        let unheard =
            inodes.filter(|inode| self.inodes.get_mut(inode).is_some_and(|heard| !std::mem::replace(heard, true)));
        unheard.inspect(|inode| self.touched.push(Key::Inode(*inode))).count() > 0 || Some(op) <= self.last_op
    }

    pub(super) fn inodes(&self) -> impl Iterator<Item = InodeId> {
        self.inodes.keys().copied()
    }

    pub(super) fn mount_flags(&self) -> Flags {
        Flags::CHANGES_LOST.when(self.is_unreported) | Flags::REPORTED.when(self.last_op.is_some())
    }

    pub(super) fn inode_flags(&self, id: InodeId) -> Flags {
        self.inodes
            .get(&id)
            .map_or(Flags::empty(), |is_heard| Flags::CHANGES_LOST | Flags::CHANGE_LOSS_HEARD.when(*is_heard))
    }

    pub(super) fn restore_mount(&mut self, flags: Flags) {
        self.is_unreported = flags.contains(Flags::CHANGES_LOST);
        // No operation of this process was under way.
        self.last_op = flags.contains(Flags::REPORTED).then_some(OpId(0));
    }

    /// Changes that were still deferred are lost now.
    pub(super) fn restore_inode(&mut self, id: InodeId, flags: Flags) {
        if flags.contains(Flags::DEFERRED) {
            self.restore_mount(Flags::CHANGES_LOST | Flags::REPORTED);
            self.inodes.insert(id, false);
        } else if flags.contains(Flags::CHANGES_LOST) {
            self.inodes.insert(id, flags.contains(Flags::CHANGE_LOSS_HEARD));
        }
    }
}

impl Core {
    pub(super) fn ship(&mut self) {
        if let Some(batch) = self.journal.next_batch(self.now) {
            self.mutate(mutation::Op::Batch(batch), Asker::Batch(None));
        }
    }

    /// Position in the journal after an inode's last change; 0 if the table has all of them.
    pub(super) fn position_of(&self, inode: u64) -> u64 {
        self.cache.ahead.get(&InodeId(inode)).map_or(0, |ahead| ahead.position)
    }

    /// Position that a batch must reach to carry the inline commit of these works. All of their files must have changes in it: the
    /// commit then needs no lease beyond those of the batch, for which other mounts may be waiting (R17).
    pub(super) fn position_to_join(&self, works: &[Work]) -> Option<u64> {
        let positions = || works.iter().map(|work| self.position_of(work.inode.0));
        positions()
            .max()
            .filter(|_| self.inlining.takes_first_syncs && positions().all(|it| self.journal.is_unsent(it)))
    }

    /// Position that the table must have reached before a request is sent.
    pub(super) fn position_before(&self, body: &Body) -> u64 {
        use mutation::Op;
        match body {
            Body::Question(question, _) => self.position_before_question(question),
            Body::Mutation(Op::Commit(op)) => {
                op.files.iter().map(|file| self.position_of(file.inode)).max().unwrap_or(0)
            }
            Body::Mutation(Op::Batch(_) | Op::OpenSession(_) | Op::ReserveChunks(_) | Op::ReserveQuota(_)) => 0,
            Body::Mutation(_) if self.settings.sabotage == Sabotage::JournalOvertaken => 0,
            Body::Mutation(_) => self.journal.end(),
        }
    }

    fn position_before_question(&self, question: &read_request::Op) -> u64 {
        use read_request::Op;
        match question {
            Op::Lookup(op) => self.position_of(op.parent),
            Op::GetAttr(op) => self.position_of(op.inode),
            Op::Open(op) => self.position_of(op.inode),
            Op::ReadDirectory(op) => self.position_of(op.inode),
            Op::ReadMap(op) => self.position_of(op.inode),
            Op::ReadLink(op) => self.position_of(op.inode),
            Op::GetXattr(op) => self.position_of(op.inode),
            Op::ListXattr(op) => self.position_of(op.inode),
            Op::Acquire(op) => op.places.iter().map(|place| self.position_of(place.inode)).max().unwrap_or(0),
            Op::Query(op) if op.subject.is_some_and(|it| it.is_tree()) => self.journal.end(),
            Op::Walk(_) | Op::Resolve(_) | Op::ListKeys(_) | Op::StatFs(_) => self.journal.end(),
            _ => 0,
        }
    }

    /// A lookup or listing may lead to inodes that are ahead of the table.
    pub(super) fn show_deferred(&self, response: &mut ReadResponse) {
        let entries = response.entries.iter_mut().filter_map(|entry| entry.attr.as_mut());
        for attr in response.attr.iter_mut().chain(entries) {
            *attr = self.cache.ahead.get(&InodeId(attr.inode)).map_or(*attr, |ahead| ahead.attr);
        }
    }

    /// Goes on with an operation once all deferred changes so far are durable. An fsync waits only for those that preceded it.
    pub(super) fn drain(&mut self, op: OpId, then: Then) {
        let fsync = self.operations.get(&op).filter(|_| matches!(then, Then::Synced(_)));
        let position = fsync.map_or(self.journal.end(), |operation| operation.position);
        if self.journal.has_applied(position) || self.settings.sabotage == Sabotage::JournalNotSynced {
            return self.go_on(op, then);
        }
        self.journal.follow(position, Follower::Op(op));
        self.set(op, State::Draining(then));
    }

    /// The table has the batch. Precedes its grants, which describe the inodes that are no longer ahead.
    pub(super) fn batch_applied(&mut self, grants: Option<&Grants>) {
        let attrs = grants.iter().flat_map(|it| &it.grants).filter_map(|grant| grant.attr);
        let times: BTreeMap<u64, i64> = attrs.map(|attr| (attr.inode, attr.ctime_ns)).collect();
        for inode in self.journal.take_sent().into_iter().flat_map(|entry| entry.inodes) {
            self.files.touched.push(Key::Inode(inode));
            if self.journal.has_applied(self.position_of(inode.0))
                && let Some(ahead) = self.cache.ahead.remove(&inode)
            {
                self.files.see_changed(ahead.attr);
                // The table replaces a time that is far ahead of its clock. Later changes must not seem older than the prediction.
                if let Some(ctime_ns) = times.get(&inode.0).filter(|it| **it < ahead.attr.ctime_ns) {
                    self.files.set_change_time(inode, *ctime_ns);
                }
            }
        }
    }

    /// `job` is the one whose commit the batch carried.
    pub(super) fn batch_answered(&mut self, job: Option<JobId>, answer: Result<MutateResponse, Error>) {
        match &answer {
            Ok(_) => {
                self.release_followers();
                self.end_duties(..);
            }
            Err(Error::SessionLost) => {}
            // A full metanode takes changes, but no data. The batch keeps its bounds, on which commit points rely.
            Err(Error::Refused { .. }) if job.is_some() => {
                self.mutate(mutation::Op::Batch(self.journal.sent_batch()), Asker::Batch(None));
            }
            // The cache shows what the table will never have. Only a new session discards all that was built on it.
            Err(error) => {
                self.note(Note::BatchRefused(error.clone()));
                self.session_lost(self.session_id());
            }
        }
        if let Some(job) = job {
            self.commit_answered(job, answer);
        }
    }

    pub(super) fn release_followers(&mut self) {
        for follower in self.journal.take_followers() {
            match follower {
                Follower::Request(id) => self.requests.release(id, self.now, &self.members, &mut self.out),
                Follower::Op(op) => {
                    if let Some(State::Draining(then)) = self.take_state(op) {
                        self.go_on(op, then);
                    }
                }
            }
        }
    }

    /// The journal belongs to the session that has ended. The table may have its first batch.
    pub(super) fn drop_journal(&mut self) {
        self.deferring.inodes = 0..0;
        let entries = self.journal.take_all();
        if entries.is_empty() {
            return;
        }
        self.note(Note::ChangesLost(entries.len()));
        // The table would answer their commits as those of removed files, which succeed.
        entries.iter().for_each(|entry| self.files.revoke_handles(InodeId(entry.change.new_inode)));
        let lost = &mut self.lost_changes;
        lost.is_unreported = true;
        lost.touched.extend(self.cache.ahead.keys().copied().map(Key::Inode).chain([Key::Mount]));
        lost.last_op = Some(self.operations.iter().last().map_or(OpId(0), |(op, _)| *op));
        for inode in std::mem::take(&mut self.cache.ahead).into_keys() {
            self.files.set_change_time(inode, 0);
            lost.inodes.insert(inode, false);
        }
        while lost.inodes.len() > LOST_MAX {
            lost.touched.extend(lost.inodes.pop_first().map(|(inode, _)| Key::Inode(inode)));
        }
    }

    /// Inodes with lost changes that no fsync of theirs has reported.
    pub(crate) fn with_lost_changes(&self) -> impl Iterator<Item = InodeId> {
        self.lost_changes.inodes()
    }

    /// Inodes with changes that the table lacks.
    pub(crate) fn unshipped(&self) -> Vec<InodeId> {
        self.cache.ahead.keys().copied().collect()
    }
}
