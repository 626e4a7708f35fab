//! Hands a mount from one process to the next: with its session in an upgrade, or without it after a crash (decision 25). Pure.

use super::effects::{Answer, HandoverStep, Input, OpId};
use super::operations::{State, Then};
use super::records::{Key, Records};
use super::requests::Body;
use super::sabotage::Sabotage;
use super::saved::Saved;
use super::session::LEASE;
use super::time::Moment;
use super::{Asker, Core};
use crate::Error;
use crate::kernel::Invalidation;
use holdfast_common::{InodeId, SessionId};
use holdfast_proto::meta::{
    CloseSession, Code, GetAttr, KeepAlive, MutateResponse, ReadResponse, mutation, read_request,
};
use std::collections::BTreeSet;

#[derive(Debug, Default)]
pub(super) struct Handover {
    pub(super) is_recording: bool,
    /// The inputs that have arrived since the core was suspended. It starts nothing meanwhile, which bounds them.
    pub(super) suspended: Option<Vec<Input>>,
    /// The kernel is not connected yet. An invalidation would count as done without having reached it.
    pub(super) withholds_invalidations: bool,
    /// Sessions of processes that have crashed.
    pub(super) unfenced: BTreeSet<SessionId>,
    /// A step that waits for a state of the core.
    waiting: Option<(OpId, HandoverStep)>,
    /// When the probe was sent. The lease of a resumed session counts from then (R20).
    probed_at: Moment,
}

impl Core {
    pub(super) fn begin_handover(&mut self, op: OpId, step: HandoverStep) {
        self.set(op, State::Asked(None, None));
        match step {
            HandoverStep::WriteBack => self.sync(op, Then::Nothing),
            HandoverStep::Suspend | HandoverStep::Attach => {
                self.journal.hurry(self.journal.end());
                self.freeze_everything();
                self.handover.waiting = Some((op, step));
            }
            HandoverStep::Probe(session) => {
                self.handover.probed_at = self.now;
                let body = Body::Question(read_request::Op::KeepAlive(KeepAlive::default()), None);
                self.request_as(session, body, Asker::Probe(op));
            }
            HandoverStep::Fence(session) => {
                let body = Body::Mutation(mutation::Op::CloseSession(CloseSession {}));
                self.request_as(session, body, Asker::Fence(op, session));
            }
            HandoverStep::Refresh(inode) => {
                self.ask(read_request::Op::GetAttr(GetAttr { inode: inode.0 }), Asker::Refresh(op, inode, self.losses));
            }
        }
    }

    pub(super) fn probed(&mut self, op: OpId, answer: Result<ReadResponse, Error>) {
        answer.iter().for_each(|response| self.heed_level(response));
        self.finish(op, answer.map(|_| Answer::Done));
    }

    pub(super) fn fenced(&mut self, op: OpId, session: SessionId, answer: Result<MutateResponse, Error>) {
        match answer {
            Ok(_) | Err(Error::Refused { code: Code::SessionExpired, .. }) => {
                self.handover.unfenced.remove(&session);
                self.files.touched.push(Key::Session(session));
                self.finish(op, Ok(Answer::Done));
            }
            Err(error) => self.finish(op, Err(error)),
        }
    }

    /// A refusal affects only the handles of that file.
    pub(super) fn refreshed(&mut self, op: OpId, id: InodeId, losses: u64, answer: Result<ReadResponse, Error>) {
        match answer.map(|response| response.attr) {
            Ok(Some(attr)) => {
                let newest = self.files.see(attr);
                if let Some(inode) = self.files.inode(id).filter(|_| losses == self.losses) {
                    inode.believe(newest);
                }
            }
            // Commits of a removed file succeed, and so would its fsync.
            Err(Error::Refused { code: Code::NotFound | Code::Stale, .. }) => self.files.revoke_handles(id),
            Ok(None) | Err(_) => {}
        }
        self.finish(op, Ok(Answer::Done));
    }

    /// Ends each step, so that nothing starts between the check and the suspension.
    pub(super) fn advance_handover(&mut self) {
        let Some((op, step)) = self.handover.waiting else { return };
        match step {
            _ if !self.operations.contains(&op) => {}
            _ if self.requests.session().is_none() => return,
            HandoverStep::Suspend if self.is_quiet() && self.can_pause() => self.suspend(),
            HandoverStep::Attach if self.has_told_open_files() => {}
            _ => return,
        }
        self.handover.waiting = None;
        self.finish(op, Ok(Answer::Done));
    }

    /// Whether everything is durable, and no request in flight could change what the session owns.
    fn is_quiet(&self) -> bool {
        self.memory.used_bytes() == 0
            && self.writers.is_empty()
            && self.journal.has_applied(self.journal.end())
            && self.locks.is_idle()
            && !self.session.is_opening()
            && !self.requests.has_mutations()
    }

    /// Whether the lease outlasts a successor that hangs. Nobody renews it during the suspension.
    fn can_pause(&self) -> bool {
        self.session.lease_left(self.now).is_some_and(|left| left > LEASE * 2 / 3)
    }

    fn has_told_open_files(&self) -> bool {
        let is_attached = self.keep_alive.is_none() && (!self.watching.is_on || self.watching.is_attached());
        is_attached || self.settings.sabotage == Sabotage::FencedBeforeAttach
    }

    /// Until [`Input::Activate`] the core has no effects, and lends nothing to the kernel.
    pub(crate) fn suspend(&mut self) {
        self.handover.suspended.get_or_insert_default();
        self.cache.valid_until = Moment(0);
    }

    pub(super) fn activate(&mut self) {
        self.handover.withholds_invalidations = false;
        for input in self.handover.suspended.take().unwrap_or_default() {
            self.handle(input);
        }
    }

    /// The state of a suspended core. The shell adds its own.
    pub(crate) fn save(&self) -> Saved {
        Saved {
            session: self.session_id().0,
            next_sequence: self.requests.next_sequence,
            files: self.files.save(),
            released: self.session.unconfirmed_releases(),
            cache: self.cache.save(self.now),
            watch: self.save_watch(),
            rules: self.heeding.rules,
            locks: self.locks.all(),
            lock_requests_count: self.locks.sent_count,
            payers: self.quotas.save(),
            ..Saved::default()
        }
    }

    /// Turns a standby, after its probe, into a suspended copy of the saved core.
    pub(crate) fn resume(&mut self, now: Moment, saved: Saved, records: &Records) {
        self.leave_standby(now);
        self.suspend();
        self.requests.set_session(SessionId(saved.session), self.now, &self.members, &mut self.out);
        self.requests.next_sequence = saved.next_sequence;
        self.session.renewed(self.handover.probed_at, self.now);
        self.session.restore_releases(&saved.released);
        self.locks.restore(&saved.locks, saved.lock_requests_count);
        self.files.restore(&saved.files);
        self.restore_records(records);
        self.cache.restore(saved.cache, self.now);
        self.restore_watch(saved.watch);
        self.heed_rules(saved.rules);
        self.quotas.restore(&saved.payers);
        self.invalidate_pages(saved.stale_pages.into_iter().map(InodeId).collect());
    }

    /// Gives a standby the handles and losses of a crashed process. Its next step opens a session, with a key that fences nobody.
    pub(crate) fn recover(&mut self, now: Moment, records: &Records) {
        self.leave_standby(now);
        self.handover.withholds_invalidations = true;
        self.reopen_at = Some(self.now);
        self.restore_records(records);
        self.assume_loans();
        self.invalidate_pages(self.files.ids().collect());
    }

    fn leave_standby(&mut self, now: Moment) {
        (self.now, self.mounted, self.settings.is_standby) = (self.now.max(now), true, false);
    }

    fn invalidate_pages(&mut self, inodes: Vec<InodeId>) {
        self.out.invalidations.extend(inodes.into_iter().map(|inode| ((inode, 0), Invalidation::Pages(inode))));
    }

    pub(crate) fn unfenced(&self) -> Vec<SessionId> {
        self.handover.unfenced.iter().copied().collect()
    }

    pub(crate) fn open_inodes(&self) -> Vec<InodeId> {
        self.files.ids().filter(|id| !self.files.needs(*id).is_empty()).collect()
    }
}
