//! Sends requests to the table, and routes each reply to the part of the core that asked.

use super::asyncdirs::journal::Follower;
use super::effects::AttemptId;
use super::files::questions::Question;
use super::namespace::lookups::Changed;
use super::requests::{Body, Outcome};
use super::{Answer, Asker, Core, MutateResult, ReadResult, RequestId, Response, missing};
use crate::{CallFailed, Error};
use holdfast_common::{InodeId, Rights, SessionId};
use holdfast_proto::meta::{mutation, read_request};

/// A request's purpose, its place in the order of requests, and the inodes that it changes.
#[derive(Debug)]
pub(crate) struct Asked {
    asker: Asker,
    question: Question,
    changed: Changed,
}

impl Core {
    pub(super) fn ask(&mut self, op: read_request::Op, asker: Asker) -> RequestId {
        if self.settings.is_standby {
            return self.request_as(SessionId(0), Body::Question(op, None), asker);
        }
        let extras = self.extras_for(&op, &asker);
        self.request(Body::Question(op, extras), None, asker, Changed::new())
    }

    pub(super) fn mutate(&mut self, op: mutation::Op, asker: Asker) -> RequestId {
        self.mutate_as(None, op, asker)
    }

    pub(super) fn mutate_as(&mut self, uid: Option<u32>, op: mutation::Op, asker: Asker) -> RequestId {
        let changed = self.cache.begin_changes(&op, self.asyncdirs.is_on(), self.now);
        self.request(Body::Mutation(op), uid, asker, changed)
    }

    /// A request in the session of another process, or in none.
    pub(super) fn request_as(&mut self, session: SessionId, body: Body, asker: Asker) -> RequestId {
        let asked = Asked { asker, question: self.files.questions.begin(), changed: Changed::new() };
        let id = self.requests.hold_foreign(session, body, asked);
        self.requests.release(id, self.now, &self.cluster.members, &mut self.out);
        id
    }

    /// Sends a request once the table has the deferred changes that it depends on.
    fn request(&mut self, body: Body, uid: Option<u32>, asker: Asker, changed: Changed) -> RequestId {
        let position = self.position_before(&body);
        let id = self.requests.hold(uid, body, Asked { asker, question: self.files.questions.begin(), changed });
        if self.asyncdirs.journal.has_applied(position) {
            self.requests.release(id, self.now, &self.cluster.members, &mut self.out);
        } else {
            self.asyncdirs.journal.follow(position, Follower::Request(id));
        }
        id
    }

    /// Passes the final reply to the part of the core that asked.
    pub(super) fn answered(&mut self, asked: Asked, answer: Result<Response, Error>) {
        asked.changed.iter().for_each(|inode| self.cache.end_change(*inode));
        self.deliver(asked.asker, answer);
        self.files.questions.end(asked.question);
    }

    pub(super) fn deliver(&mut self, asker: Asker, answer: Result<Response, Error>) {
        match asker {
            Asker::Op(op) => {
                let outcome = self.outcome_of(op, answer);
                self.finish(op, outcome);
            }
            Asker::Barrier(change) => self.barrier_answered(change, answer),
            Asker::Create(op, opening) => self.create_answered(op, opening, answer.and_then(mutated)),
            Asker::Open(op, opening) => self.open_answered(op, opening, answer.and_then(read)),
            Asker::Map(inode, offset, losses) => self.map_answered(inode, offset, losses, answer.and_then(read)),
            Asker::MapFor(op) => self.map_for_answered(op, answer.and_then(read)),
            Asker::Quota { op, payer, flushed_before } => {
                self.quota_answered(op, &payer, flushed_before, answer.and_then(mutated))
            }
            Asker::Payer(op, inode, barrier) => self.payer_answered(op, inode, barrier, answer.and_then(read)),
            Asker::Freeing(op) => self.freeing_answered(op, answer.and_then(read)),
            Asker::QuotaReturn => self.admission.quotas.end_return(self.now),
            Asker::OpenSession { sent } => self.session_opened(sent, answer.and_then(mutated)),
            Asker::KeepAlive { sent, attach } => self.kept_alive(sent, attach, answer.and_then(read)),
            Asker::Chunks { asked } => self.chunks_reserved(asked, answer.and_then(mutated)),
            Asker::Groups => self.groups_answered(answer.and_then(read)),
            Asker::Nodes(version) => self.nodes_answered(version, answer.and_then(read)),
            Asker::Commit(job) => self.commit_answered(job, answer.and_then(mutated)),
            Asker::Watch { sent } => self.watched(sent, answer.and_then(read)),
            Asker::Settle(inode, number) => self.settled(inode, number),
            Asker::Lock => self.lock_answered(answer.and_then(read)),
            Asker::Acquire(op, waiting) => self.acquired(op, waiting.0, waiting.1),
            Asker::Inodes => self.inodes_reserved(answer.and_then(mutated)),
            Asker::Batch(job) => self.batch_answered(job, answer.and_then(mutated)),
            Asker::Probe(op) => {
                let outcome = answer.and_then(read).map(|response| self.learn_features(&response));
                self.finish(op, outcome.map(|()| Answer::Done));
            }
            Asker::Fence(op, session) => self.fenced(op, session, answer.and_then(mutated)),
            Asker::Refresh(op, inode, losses) => self.refreshed(op, inode, losses, answer.and_then(read)),
            Asker::Refused(job) => self.refused_answered(job, answer.and_then(read)),
        }
    }

    /// Handles the reply to one attempt. Returns whether a tick is needed.
    pub(super) fn take_answer(&mut self, attempt: AttemptId, mut answer: Result<Response, CallFailed>) -> bool {
        let (grants, follow_change) = match &mut answer {
            Ok(Response::Read(response)) => (response.grants.take(), false),
            Ok(Response::Mutate(response)) => (response.grants.take(), true),
            Err(_) => (None, false),
        };
        let is_unanswered = answer.as_ref().is_err_and(|failed| !failed.is_refusal());
        let silent = is_unanswered.then(|| self.requests.replica_asked(attempt, &self.cluster.members)).flatten();
        let outcome = self.requests.answered(attempt, answer, self.now, &self.cluster.members, &mut self.out);
        silent.into_iter().for_each(|node| self.cluster.members.suspect(node, self.now));
        match outcome {
            Outcome::Answered(asked, answer) => {
                let needs_tick = !matches!(asked.asker, Asker::Op(_) | Asker::Lock);
                if self.asyncdirs.is_on() && follow_change && answer.is_ok() && grants.is_none() {
                    // The term has ended, and no grant updates the cache for this change. No prediction may rely on the cache.
                    self.cache.set_valid_until(self.now);
                }
                if matches!(answer, Err(Error::TimedOut(_))) {
                    // The change may have been made, and no grant updates the cache.
                    for inode in &asked.changed {
                        if self.cache.rights(*inode).contains(Rights::CACHE) {
                            self.cache.keep(*inode, !Rights::CACHE, 0);
                        }
                    }
                }
                if matches!(asked.asker, Asker::Batch(_)) && answer.is_ok() {
                    self.batch_applied(grants.as_ref());
                }
                grants.iter().for_each(|grants| self.take_grants(grants, follow_change));
                self.answered(asked, answer);
                // This follows the reply, which may have opened a file.
                if let Some(grants) = grants {
                    grants.grants.iter().for_each(|grant| self.trim(InodeId(grant.inode)));
                    self.shrink_cache();
                }
                return needs_tick;
            }
            Outcome::Expired(session) => self.session_lost(session),
            Outcome::Denied(error) => self.access_denied(&error),
            Outcome::Pending => {}
        }
        true
    }

    /// Cancels a request, unless it is a mutation that may still be executed.
    pub(super) fn forget_request(&mut self, request: Option<RequestId>) {
        request.into_iter().for_each(|id| self.asyncdirs.journal.forget(Follower::Request(id)));
        if let Some(asked) = request.and_then(|id| self.requests.forget_unsent(id)) {
            asked.changed.iter().for_each(|inode| self.cache.end_change(*inode));
            self.files.questions.end(asked.question);
        }
    }
}

fn read(response: Response) -> ReadResult {
    match response {
        Response::Read(response) => Ok(*response),
        Response::Mutate(_) => Err(missing()),
    }
}

fn mutated(response: Response) -> MutateResult {
    match response {
        Response::Mutate(response) => Ok(*response),
        Response::Read(_) => Err(missing()),
    }
}
