//! Requests to the metadata table: sequence numbers, the acknowledged floor, retries, and whom to ask. Pure.
//!
//! A mutation keeps its sequence number until it is answered, also when nobody waits for it any more, so that the table
//! executes it exactly once (R8). A number counts as acknowledged only when its answer was taken in. Questions may be
//! dropped at any time.

mod denials;
mod mutations;
pub(crate) mod postponing;
mod replicas;
mod verdict;

use super::effects::{AttemptId, Send, Wire};
use super::namespace::Extras;
use super::{Effects, Members, Moment, Note, RequestId, Response, Sabotage};
use crate::{CallFailed, Error};
use denials::Denials;
use holdfast_common::limits::SESSION_IN_FLIGHT_MAX;
use holdfast_common::{Backoff, Incarnation, NodeId, SessionId, VolumeId};
use holdfast_proto::meta::{Code, MutateRequest, Mutation, ReadRequest, mutation, read_request};
use holdfast_proto::verdict::{Verdict, judge};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::time::Duration;

/// First attempt at one metanode: above a sync on a busy disk, and no more than the others take to elect a leader when this one was
/// cut off. A retry under the same number is harmless.
const FIRST_ATTEMPT_TIMEOUT: Duration = Duration::from_millis(1500);
/// Later attempts: what is written again and again would never be answered by a disk that takes longer.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(3);
/// Pauses between attempts while there is no leader. The longest is what a mount stands still for beyond the election.
const RETRY_PAUSES: Backoff = Backoff::from_ms(30, 100);
/// Pause while the credential is refused. It may be replaced.
const DENIED_PAUSE: Duration = Duration::from_secs(1);
/// Pause before a named leader is asked: two replicas that name each other during an election must not make a busy loop.
const FOLLOW_PAUSE: Duration = Duration::from_millis(1);
/// Sequence number of the mutation that closes the session of another process, which cannot have come that far.
const FOREIGN_SEQUENCE: u64 = 1 << 59;

#[derive(Clone, Debug)]
pub(crate) enum Body {
    Mutation(mutation::Op),
    Question(read_request::Op, Option<Extras>),
}

#[derive(Debug)]
struct Request<A> {
    asker: A,
    body: Body,
    /// The caller of a mutation.
    uid: Option<u32>,
    sequence: Option<u64>,
    /// Session of the last attempt.
    session: SessionId,
    /// Its session is not this mount's, and never changes.
    is_foreign: bool,
    pauses: Backoff,
    retry_at: Option<Moment>,
    attempts: u32,
    /// When the leader first said that it is reclaiming quota for it.
    postponed_at: Option<Moment>,
    /// Address of the last attempt, until it is answered.
    sent_to: Option<SocketAddr>,
}

/// Meaning of an answer for the asker.
#[derive(Debug)]
pub(crate) enum Outcome<A> {
    /// An answer, or the table's refusal.
    Answered(A, Result<Response, Error>),
    /// The table says that this session has ended. The request waits for the next one, or has ended with [`Self::Answered`].
    Expired(SessionId),
    /// The metanodes refuse the credential. The request goes on.
    Denied(Error),
    /// It goes on.
    Pending,
}

/// Requests under way of one mount. `A` says what an answer is for.
#[derive(Debug)]
pub(crate) struct Requests<A> {
    volume: VolumeId,
    incarnation: Incarnation,
    replicas: Vec<NodeId>,
    /// The replica to ask, unless one has named the leader.
    replica_index: usize,
    leader: Option<SocketAddr>,
    session: Option<SessionId>,
    next_sequence: u64,
    outstanding: BTreeSet<u64>,
    next_id: u64,
    /// Boxed, to be moved cheaply.
    requests: BTreeMap<RequestId, Box<Request<A>>>,
    retries: BTreeSet<(Moment, RequestId)>,
    /// Without a number or a session yet, in their order.
    waiting: VecDeque<RequestId>,
    /// The mount takes leases.
    caches: bool,
    pub(crate) denials: Denials,
    sabotage: Sabotage,
}

/// Whether this lists what is open. It is not sent again: another leader would take an old list for the whole one, and reap what
/// was opened since, under its predecessor. The next keep-alive asks whether a list is needed.
fn lists_open(body: &Body) -> bool {
    matches!(body, Body::Question(read_request::Op::KeepAlive(keep_alive), _) if keep_alive.attach)
}

/// Whether a request for a session has met a former one of its key. It may fence that one from now on.
fn aim_fence(body: &mut Body, response: &Response) -> bool {
    match (body, response) {
        (Body::Mutation(mutation::Op::OpenSession(open)), Response::Mutate(met)) if met.code() == Code::Changed => {
            open.fences_below = Some(met.session.saturating_add(1));
            true
        }
        _ => false,
    }
}

impl<A> Requests<A> {
    pub(crate) fn new(volume: VolumeId, incarnation: Incarnation, replicas: Vec<NodeId>, sabotage: Sabotage) -> Self {
        Self {
            volume,
            incarnation,
            replicas,
            replica_index: 0,
            leader: None,
            session: None,
            next_sequence: 1,
            outstanding: BTreeSet::default(),
            next_id: 0,
            requests: BTreeMap::default(),
            retries: BTreeSet::default(),
            waiting: VecDeque::new(),
            caches: false,
            denials: Denials::default(),
            sabotage,
        }
    }

    pub(crate) fn session(&self) -> Option<SessionId> {
        self.session
    }

    /// Goes on under a new session; numbers start anew. What waited for it is sent.
    pub(crate) fn set_session(&mut self, session: SessionId, now: Moment, members: &Members, out: &mut Effects) {
        self.session = Some(session);
        self.next_sequence = 1;
        self.outstanding.clear();
        self.pump(now, members, out);
    }

    /// Ends the session. Gives back who asked for mutations: whether those happened will never be known. Questions wait for
    /// the next session.
    pub(crate) fn end_session(&mut self) -> Vec<A> {
        self.session = None;
        let mutations = self.requests.iter().filter(|(_, request)| matches!(request.body, Body::Mutation(_)));
        let ended: Vec<RequestId> = mutations.map(|(id, _)| *id).collect();
        ended.into_iter().filter_map(|id| self.remove(id)).map(|request| request.asker).collect()
    }

    /// Makes a request that is not sent before it is [released](Self::release). `uid` is the caller of a mutation, if known.
    pub(crate) fn hold(&mut self, uid: Option<u32>, body: Body, asker: A) -> RequestId {
        let id = RequestId(self.next_id);
        self.next_id += 1;
        let request = Request {
            asker,
            body,
            uid,
            sequence: None,
            session: SessionId(0),
            is_foreign: false,
            pauses: RETRY_PAUSES,
            retry_at: None,
            attempts: 0,
            postponed_at: None,
            sent_to: None,
        };
        self.requests.insert(id, Box::new(request));
        id
    }

    /// The same in the session of another process, or in none. If that session has ended, the request is refused.
    pub(crate) fn hold_foreign(&mut self, session: SessionId, body: Body, asker: A) -> RequestId {
        let id = self.hold(None, body, asker);
        if let Some(request) = self.requests.get_mut(&id) {
            (request.is_foreign, request.session, request.sequence) = (true, session, Some(FOREIGN_SEQUENCE));
        }
        id
    }

    pub(crate) fn body(&self, id: RequestId) -> Option<&Body> {
        self.requests.get(&id).map(|request| &request.body)
    }

    pub(crate) fn release(&mut self, id: RequestId, now: Moment, members: &Members, out: &mut Effects) {
        if !self.dispatch(id, now, members, out) {
            self.waiting.push_back(id);
        }
    }

    /// Forgets a question, or a mutation that was never sent, and gives back who asked it. A mutation that was sent goes on until
    /// it is answered.
    pub(crate) fn forget_unsent(&mut self, id: RequestId) -> Option<A> {
        let request = self.requests.get(&id)?;
        let unsent = matches!(request.body, Body::Question(..)) || request.sequence.is_none();
        unsent.then(|| self.remove(id)).flatten().map(|request| request.asker)
    }

    fn remove(&mut self, id: RequestId) -> Option<Box<Request<A>>> {
        let request = self.requests.remove(&id)?;
        if let Some(at) = request.retry_at {
            self.retries.remove(&(at, id));
        }
        if request.session == self.session.unwrap_or_default()
            && let Some(sequence) = request.sequence
        {
            self.outstanding.remove(&sequence);
        }
        Some(request)
    }

    /// Sends what waits, as far as the bound on numbers in flight allows.
    fn pump(&mut self, now: Moment, members: &Members, out: &mut Effects) {
        while let Some(id) = self.waiting.pop_front() {
            if self.requests.contains_key(&id) && !self.dispatch(id, now, members, out) {
                self.waiting.push_front(id);
                return;
            }
        }
    }

    /// Whether it could be sent, or tried.
    fn dispatch(&mut self, id: RequestId, now: Moment, members: &Members, out: &mut Effects) -> bool {
        let Some(request) = self.requests.get_mut(&id) else { return true };
        let opens_session = matches!(request.body, Body::Mutation(mutation::Op::OpenSession(_)));
        let is_mutation = matches!(request.body, Body::Mutation(_));
        if opens_session {
            request.session = SessionId(0);
        } else if !request.is_foreign {
            let Some(session) = self.session else { return false };
            if self.sabotage == Sabotage::NewNumberOnRetry
                && let Some(former) = request.sequence.take()
            {
                self.outstanding.remove(&former);
            }
            if is_mutation && request.sequence.is_none() {
                // The table keeps every reply from the oldest unanswered number on, and refuses what it has no room for (R8).
                let oldest = self.outstanding.first().map_or(self.next_sequence, |sequence| *sequence);
                if self.next_sequence - oldest >= SESSION_IN_FLIGHT_MAX as u64 {
                    return false;
                }
                request.sequence = Some(self.next_sequence);
                self.outstanding.insert(self.next_sequence);
                self.next_sequence += 1;
            }
            request.session = session;
        }
        self.send(id, now, members, out);
        true
    }

    fn send(&mut self, id: RequestId, now: Moment, members: &Members, out: &mut Effects) {
        let (to, unreached_replicas) = (self.address(members), self.unreached(members));
        let floor = self.outstanding.first().copied();
        let Some(request) = self.requests.get_mut(&id) else { return };
        let Some(to) = to else {
            out.ask_volmgr = true;
            return self.pause(id, now);
        };
        request.attempts += 1;
        request.sent_to = Some(to);
        let attempt = AttemptId { request: id, attempt: request.attempts };
        let timeout = if request.attempts == 1 { FIRST_ATTEMPT_TIMEOUT } else { ATTEMPT_TIMEOUT };
        let (volume, incarnation, session) = (self.volume.0, self.incarnation.0, request.session.0);
        let floor = floor.filter(|_| !request.is_foreign);
        let wire = match &request.body {
            Body::Mutation(op) => Wire::Mutate(Box::new(MutateRequest {
                volume,
                incarnation,
                session,
                sequence: request.sequence.unwrap_or(0),
                // Its own number is outstanding, so that the floor is never above it.
                acknowledged_below: request.sequence.map_or(0, |own| floor.unwrap_or(own).min(own)),
                mutation: Some(Mutation { op: Some(op.clone()), uid: request.uid }),
                sent_before: request.attempts > 1,
                caches: self.caches,
                unreached_replicas,
            })),
            Body::Question(op, extras) => Wire::Read(Box::new(ReadRequest {
                volume,
                incarnation,
                session,
                op: Some(op.clone()),
                caches: self.caches,
                list_after: extras.as_ref().and_then(|it| it.list_after),
                prefetch: extras.as_ref().and_then(|it| it.prefetch.clone()),
                lists_only_names: extras.as_ref().is_some_and(|it| it.lists_only_names),
                knows_inline: true,
                knows_sealed: true,
                unreached_replicas,
            })),
        };
        out.sends.push(Send { attempt, to, request: wire, timeout });
    }

    /// Tries again after its pause, which doubles.
    fn pause(&mut self, id: RequestId, now: Moment) {
        let Some(request) = self.requests.get_mut(&id) else { return };
        let at = now + request.pauses.next_pause();
        self.retry_at(id, at);
    }

    fn retry_at(&mut self, id: RequestId, at: Moment) {
        if let Some(request) = self.requests.get_mut(&id) {
            request.retry_at = Some(at);
            self.retries.insert((at, id));
        }
    }

    /// Time of the next [`Requests::tick`] that has something to do.
    pub(crate) fn wake(&self) -> Option<Moment> {
        self.retries.first().map(|(at, _)| *at)
    }

    /// Tries again what has paused long enough.
    pub(crate) fn tick(&mut self, now: Moment, members: &Members, out: &mut Effects) {
        while let Some((at, id)) = self.retries.first().copied().filter(|(at, _)| *at <= now) {
            self.retries.remove(&(at, id));
            if let Some(request) = self.requests.get_mut(&id) {
                request.retry_at = None;
            }
            self.release(id, now, members, out);
        }
    }

    /// Takes an answer in.
    pub(crate) fn answered(
        &mut self,
        attempt: AttemptId,
        answer: Result<Response, CallFailed>,
        now: Moment,
        members: &Members,
        out: &mut Effects,
    ) -> Outcome<A> {
        let id = attempt.request;
        let request = self.requests.get_mut(&id).filter(|request| request.attempts == attempt.attempt);
        let Some(asked) = request.and_then(|request| request.sent_to.take()) else { return Outcome::Pending };
        if let Some(error) = self.denials.judge(asked, &answer, self.replicas.len()) {
            self.turn_from(asked, members);
            // The metanode may have moved, and access may return.
            out.ask_volmgr |= answer.is_err_and(|failed| !failed.is_refusal());
            self.retry_at(id, now + DENIED_PAUSE);
            return Outcome::Denied(error);
        }
        if let Ok(response) = &answer
            && let Some(outcome) = self.postpone(id, response, now)
        {
            self.pump(now, members, out);
            return outcome;
        }
        let verdict = match &answer {
            Ok(response)
                if self.requests.get_mut(&id).is_some_and(|request| aim_fence(&mut request.body, response)) =>
            {
                Verdict::Again
            }
            // One that this version does not know ends the request, too: asked again it would be answered the same.
            Ok(response) => response.code().map_or(Verdict::Done, |code| judge(code, response.leader())),
            // No replica would do better, and its number would keep later mutations waiting.
            Err(failed) if failed.is_too_large() => Verdict::Done,
            Err(_) => Verdict::Another,
        };
        let reason = match &answer {
            Ok(response) => response.detail(),
            Err(failed) => failed.to_string(),
        };
        let is_foreign = self.requests.get(&id).is_some_and(|request| request.is_foreign);
        match verdict {
            Verdict::Expired if !is_foreign => return self.expired(id, now, members, out),
            Verdict::Done | Verdict::Expired => {
                let Some(request) = self.remove(id) else { return Outcome::Pending };
                self.pump(now, members, out);
                let answer = answer.map_err(|it| verdict::oversized(&request, &it)).and_then(Response::checked);
                return Outcome::Answered(request.asker, answer);
            }
            Verdict::Follow(leader) if leader != asked && !self.is_avoided(leader, members) => {
                self.leader = Some(leader);
                self.retry_at(id, now + FOLLOW_PAUSE);
            }
            Verdict::Again => self.pause(id, now),
            Verdict::Anew => {
                let used = self.requests.get_mut(&id).and_then(|request| {
                    // Its sequel waits for other mounts, which may be waiting for the rest (R17).
                    if let Body::Mutation(mutation::Op::Batch(batch)) = &mut request.body {
                        (batch.rename, batch.set_attr) = (None, None);
                        // Only a session that defers changes may send a batch without a sequel.
                        if let Some(commit) = batch.commit().filter(|_| batch.changes.is_empty()) {
                            request.body = Body::Mutation(commit);
                        }
                    }
                    request.sequence.take()
                });
                used.iter().for_each(|sequence| _ = self.outstanding.remove(sequence));
                self.waiting.push_back(id);
                self.pump(now, members, out);
            }
            Verdict::Follow(_) | Verdict::Another => {
                self.turn_from(asked, members);
                out.ask_volmgr = true;
                self.pause(id, now);
            }
        }
        out.notes.push(Note::Again(reason.clone()));
        if self.requests.get(&id).is_some_and(|request| lists_open(&request.body)) {
            let ended = self.remove(id).map(|request| request.asker);
            return ended.map_or(Outcome::Pending, |asker| Outcome::Answered(asker, Err(Error::TimedOut(reason))));
        }
        Outcome::Pending
    }

    fn expired(&mut self, id: RequestId, now: Moment, members: &Members, out: &mut Effects) -> Outcome<A> {
        let Some(request) = self.requests.get(&id) else { return Outcome::Pending };
        let under = request.session;
        if Some(under) == self.session {
            if request.sequence.is_none() {
                // A question is asked again under the next session.
                self.waiting.push_back(id);
            }
            return Outcome::Expired(under);
        }
        if request.sequence.is_some() {
            // Of a session that was replaced meanwhile.
            return self.remove(id).map_or(Outcome::Pending, |r| Outcome::Answered(r.asker, Err(Error::SessionLost)));
        }
        self.release(id, now, members, out);
        Outcome::Pending
    }

    /// Takes note of the metanodes that have the table now.
    pub(crate) fn learn_replicas(&mut self, replicas: Vec<NodeId>) {
        if !replicas.is_empty() {
            self.replicas = replicas;
            self.denials.note_volume();
        }
    }

    pub(crate) fn replicas_count(&self) -> usize {
        self.replicas.len()
    }

    pub(crate) fn ask_for_leases(&mut self, caches: bool) {
        self.caches = caches;
    }

    pub(crate) fn next_sequence(&self) -> u64 {
        self.next_sequence
    }

    /// Continues the numbering of the previous process.
    pub(crate) fn resume_at(&mut self, sequence: u64) {
        self.next_sequence = sequence;
    }
}

#[cfg(test)]
mod tests;
