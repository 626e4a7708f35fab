//! Requests to the table by their purposes, and the way of each answer to its asker.

use super::cached::Changed;
use super::effects::{AttemptId, OpId, RequestId, Response};
use super::journal::Follower;
use super::questions::Question;
use super::requests::{Body, Outcome};
use super::session::OpeningId;
use super::time::Moment;
use super::writeback::JobId;
use super::{Core, missing};
use crate::{CallFailed, Error};
use bytes::Bytes;
use holdfast_common::{FileOffset, InodeId, SessionId};
use holdfast_proto::meta::{MutateResponse, ReadResponse, mutation, read_request};

/// The purpose of a request: who takes its answer in.
#[derive(Debug)]
pub(super) enum Asker {
    /// The answer is an operation's outcome.
    Op(OpId),
    /// The same, and the change of an inode ends, which others may wait for.
    Barrier(Change),
    Create(OpId, OpeningId),
    Open(OpId, OpeningId),
    /// A part of an inode's map, for whoever waits for it; how many sessions had been lost when it was asked for.
    Map(InodeId, FileOffset, u64),
    /// A part of an inode's map, for one operation.
    MapFor(OpId),
    Quota {
        op: OpId,
        payer: Bytes,
        flushed_before: u64,
    },
    /// The payer of a file, under the rules of this barrier.
    Payer(OpId, InodeId, u64),
    QuotaReturn,
    /// Deleted data, for a write that finds the disks full.
    Freeing(OpId),
    OpenSession {
        sent: Moment,
    },
    KeepAlive {
        sent: Moment,
        attach: bool,
    },
    Chunks {
        asked: Moment,
    },
    /// A page of groups.
    Groups,
    /// A page of addresses, and the version that the first page was of.
    Nodes(Option<u64>),
    Commit(JobId),
    /// The attributes of an inode whose commit was refused.
    Refused(JobId),
    Watch {
        sent: Moment,
    },
    Settle(InodeId, u64),
    Lock,
    /// Rights for deferring an operation's change, whose answer is for the inner asker.
    Acquire(OpId, Box<(mutation::Op, Asker)>),
    Inodes,
    /// With the job whose commit it carries.
    Batch(Option<JobId>),
    Probe(OpId),
    Fence(OpId, SessionId),
    /// With the count of lost sessions, as for a map.
    Refresh(OpId, InodeId, u64),
}

/// A change of an inode that was sent.
#[derive(Clone, Copy, Debug)]
pub(super) struct Change {
    pub(super) op: OpId,
    pub(super) inode: InodeId,
    /// It sets the time of modification: that of writes up to this one counts no more.
    pub(super) overrules_ns: Option<i64>,
    /// The size that it sets.
    pub(super) size_bytes: Option<u64>,
}

/// A request's purpose, and its place among the questions.
#[derive(Debug)]
pub(super) struct Asked {
    asker: Asker,
    question: Question,
    changed: Changed,
}

impl Core {
    pub(super) fn ask(&mut self, op: read_request::Op, asker: Asker) -> RequestId {
        if self.settings.is_standby {
            return self.request_as(SessionId(0), Body::Question(op, None), asker);
        }
        let asked = Asked { asker, question: self.files.begin_question(), changed: Changed::new() };
        let list_after = self.list_after(&op);
        self.request(Body::Question(op, list_after), asked)
    }

    pub(super) fn mutate(&mut self, op: mutation::Op, asker: Asker) -> RequestId {
        let asked = Asked { asker, question: self.files.begin_question(), changed: self.begin_changes(&op) };
        self.request(Body::Mutation(op), asked)
    }

    /// A request in the session of another process, or in none.
    pub(super) fn request_as(&mut self, session: SessionId, body: Body, asker: Asker) -> RequestId {
        let asked = Asked { asker, question: self.files.begin_question(), changed: Changed::new() };
        let id = self.requests.hold_foreign(session, body, asked);
        self.requests.release(id, self.now, &self.members, &mut self.out);
        id
    }

    fn request(&mut self, body: Body, asked: Asked) -> RequestId {
        let position = self.position_before(&body);
        if self.journal.has_applied(position) {
            return self.requests.start(body, asked, self.now, &self.members, &mut self.out);
        }
        let id = self.requests.hold(body, asked);
        self.journal.follow(position, Follower::Request(id));
        id
    }

    /// Hands an answer to whom it is for.
    pub(super) fn answered(&mut self, asked: Asked, answer: Result<Response, Error>) {
        asked.changed.iter().for_each(|inode| self.cache.end_change(*inode));
        self.deliver(asked.asker, answer);
        self.files.end_question(asked.question);
    }

    pub(super) fn deliver(&mut self, asker: Asker, answer: Result<Response, Error>) {
        match asker {
            Asker::Op(op) => self.op_answered(op, answer),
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
            Asker::QuotaReturn => self.quotas.end_return(self.now),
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
            Asker::Probe(op) => self.probed(op, answer.and_then(read)),
            Asker::Fence(op, session) => self.fenced(op, session, answer.and_then(mutated)),
            Asker::Refresh(op, inode, losses) => self.refreshed(op, inode, losses, answer.and_then(read)),
            Asker::Refused(job) => self.refused_answered(job, answer.and_then(read)),
        }
    }

    /// Answers whether it stirs.
    pub(super) fn take_answer(&mut self, attempt: AttemptId, mut answer: Result<Response, CallFailed>) -> bool {
        let (grants, follow_change) = match &mut answer {
            Ok(Response::Read(response)) => (response.grants.take(), false),
            Ok(Response::Mutate(response)) => (response.grants.take(), true),
            Err(_) => (None, false),
        };
        match self.requests.answered(attempt, answer, self.now, &self.members, &mut self.out) {
            Outcome::Answered(asked, answer) => {
                let stirs = !matches!(asked.asker, Asker::Op(_) | Asker::Lock);
                if self.deferring.is_on && follow_change && answer.is_ok() && grants.is_none() {
                    // The term has ended, and nothing tells the cache of this change. No prediction may rest on it.
                    self.cache.valid_until = self.now;
                }
                if matches!(asked.asker, Asker::Batch(_)) && answer.is_ok() {
                    self.batch_applied(grants.as_ref());
                }
                grants.iter().for_each(|grants| self.take_grants(grants, follow_change));
                self.answered(asked, answer);
                grants.iter().for_each(|grants| self.trim_grants(grants));
                return stirs;
            }
            Outcome::Expired(session) => self.session_lost(session),
            Outcome::Denied(error) => self.access_denied(&error),
            Outcome::Pending => {}
        }
        true
    }

    /// Gives a request up, unless it is a mutation that may still be executed.
    pub(super) fn forget_request(&mut self, request: Option<RequestId>) {
        request.into_iter().for_each(|id| self.journal.forget(Follower::Request(id)));
        if let Some(asked) = request.and_then(|id| self.requests.forget_unsent(id)) {
            asked.changed.iter().for_each(|inode| self.cache.end_change(*inode));
            self.files.end_question(asked.question);
        }
    }
}

fn read(response: Response) -> Result<ReadResponse, Error> {
    match response {
        Response::Read(response) => Ok(*response),
        Response::Mutate(_) => Err(missing()),
    }
}

fn mutated(response: Response) -> Result<MutateResponse, Error> {
    match response {
        Response::Mutate(response) => Ok(*response),
        Response::Read(_) => Err(missing()),
    }
}
