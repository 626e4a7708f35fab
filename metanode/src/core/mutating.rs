//! Mutations: what the leader checks, stamps and notes before it proposes, and what it notes and answers then. Between
//! [`admit`] and [`conclude`] lies the proposal, which is followed to its end whoever waits.

use super::NotLed;
use super::attendance::CreateTicket;
use super::command::{self, Place};
use super::known::Known;
use super::leases::{Claim, Waited};
use super::reclaiming::reclaim;
use super::view::View;
use bytes::Bytes;
use holdfast_common::{Incarnation, InodeId, SessionId};
use holdfast_consensus::{ProposeError, ReadError};
use holdfast_proto::Wire;
use holdfast_proto::meta::mutation::Op;
use holdfast_proto::meta::{Code, MutateRequest, MutateResponse, Refuse};
use holdfast_table::{REFUSAL_LEVEL, Table, frees, is_leader_only, refusal};

/// Entry to propose for a client.
#[derive(Debug)]
pub(crate) struct Entry {
    pub(crate) command: Bytes,
    /// Entry to propose when the first one is refused for want of room. Without it the refusal itself is the answer.
    ///
    /// A request that was sent before may be in a log already, of this leader or another one, and be agreed on after its
    /// client was told that there is no room (R8). What is refused by an entry stays refused.
    pub(crate) refusal: Option<Bytes>,
}

/// Note for the leader once the operation is done.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Note {
    Nothing,
    Entered,
    Left(SessionId),
    Linked(Vec<InodeId>),
    Opened { session: SessionId, ticket: CreateTicket },
}

/// The answer of a replica that does not lead.
pub(crate) fn not_led(why: &NotLed, known: &Known) -> MutateResponse {
    match why {
        NotLed::By(leader) => MutateResponse { leader: known.leader_hint(*leader), ..refusal(Code::NotLeader) },
        NotLed::Stopped => refusal(Code::TableStopped),
    }
}

/// A client's operation between its proposal and its answer.
#[derive(Debug)]
pub(crate) struct Proposed {
    pub(crate) note: Note,
    claim: Claim,
    command: Bytes,
}

/// Tries a request behind a read barrier, and takes it if it can be proposed. Nothing while leases are in its way.
pub(crate) fn admit(
    view: &mut impl View,
    request: &mut MutateRequest,
    barrier: Result<(), ReadError>,
    waited: Waited,
) -> Result<Option<(Entry, Proposed)>, Box<MutateResponse>> {
    let refuse = |code| Box::new(refusal(code));
    barrier.map_err(|error| match error {
        ReadError::NotLeader { leader } => Box::new(view.known(|known| not_led(&NotLed::By(leader), known))),
        ReadError::Overloaded => refuse(Code::Unavailable),
        ReadError::Stopped => refuse(Code::TableStopped),
    })?;
    let op = request.mutation.as_ref().and_then(|mutation| mutation.op.as_ref());
    let op = op.filter(|op| !is_leader_only(op)).ok_or_else(|| refuse(Code::Invalid))?;
    let (session, term) = (SessionId(request.session), view.term());
    let is_served = view.leases(|leases| {
        let is_exempt = !leases.table.has_session(session) || matches!(op, Op::CloseSession(_));
        leases.lead(term)
            && (is_exempt || (!leases.is_suspended(session) && (!request.caches || leases.is_attached(session))))
    });
    if is_served && !super::purging::prepare(view, request).map_err(refuse)? && !waited.is_over() {
        return Ok(None);
    }
    let op =
        request.mutation.as_ref().and_then(|mutation| mutation.op.as_ref()).ok_or_else(|| refuse(Code::Invalid))?;
    let (claim, refusal) = match is_served.then(|| view.leases(|leases| leases.claim(session, op))).flatten() {
        Some(claim) => {
            if let Some(op @ Op::Commit(_)) = request.mutation.as_mut().and_then(|mutation| mutation.op.as_mut()) {
                view.leases(|leases| leases.cut_outdated(session, op));
            }
            (claim, None)
        }
        None if !waited.is_over() => return Ok(None),
        // Its sequence number is used up by an entry. Requests that wait would else take all of a session's numbers, also from the
        // commits that others wait for (R17).
        None if is_served && request.caches => {
            let refusal = command::encode(view, Op::Refuse(Refuse { is_recalling: true }), place_of(request));
            (view.leases(|leases| leases.claim_refusal(session, op)), Some(refusal))
        }
        None => return Err(refuse(Code::Unavailable)),
    };
    match begin(view, std::mem::take(request)) {
        Ok((entry, note)) => {
            let proposed = Proposed { note, claim, command: entry.command.clone() };
            Ok(Some((refusal.map_or(entry, |command| Entry { command, refusal: None }), proposed)))
        }
        Err(code) => {
            view.leases(|leases| leases.conclude(claim, None));
            Err(refuse(code))
        }
    }
}

/// Makes the client's answer from the outcome of the proposal.
pub(crate) fn conclude(
    view: &mut impl View,
    proposed: Proposed,
    outcome: Result<Bytes, ProposeError>,
) -> MutateResponse {
    let is_applied = outcome.is_ok();
    let mut response = end(view, &proposed.note, outcome);
    let is_executed = is_applied && response.code() != Code::Recalling;
    response.grants = view.leases(|leases| leases.conclude(proposed.claim, is_executed.then_some(&response)));
    let_go(view, &proposed.note);
    response.is_inline_crowded = !response.commits.is_empty() && view.table(|table| table.chunks().is_inline_crowded());
    response.is_reclaiming = response.code() == Code::Quota && reclaim(view, proposed.command).is_some();
    response
}

fn place_of(request: &MutateRequest) -> Place {
    let uid = request.mutation.as_ref().and_then(|it| it.uid);
    Place { session: request.session, sequence: request.sequence, acknowledged_below: request.acknowledged_below, uid }
}

/// Prepares the entry to propose for a client, and the note for when it is answered.
fn begin(view: &mut impl View, request: MutateRequest) -> Result<(Entry, Note), Code> {
    let place = place_of(&request);
    let op = request.mutation.and_then(|mutation| mutation.op);
    let mut op = op.filter(|op| !is_leader_only(op) && !matches!(op, Op::Refuse(_))).ok_or(Code::Invalid)?;
    view.table(|table| {
        let incarnation = Incarnation(request.incarnation);
        if !matches!(op, Op::Import(_)) || incarnation == Incarnation::FIRST {
            check_incarnation(table, incarnation)?;
        }
        stamp(view, table, &mut op);
        table.fit_to_level(&mut op);
        table.check_level(&op)
    })?;
    if let Op::Commit(commit) = &mut op {
        view.judge_zones(&mut commit.chunks);
    }
    if let Op::CloseSession(close) = &mut op {
        super::uses::report(view, SessionId(request.session), &std::mem::take(&mut close.used));
    }
    let note = note_before(view, &op, SessionId(request.session));
    let may_wait = request.sent_before && !frees(&op) && request.session != 0;
    let has_refusal = may_wait && view.table(|table| table.feature_level() >= REFUSAL_LEVEL);
    let refusal = has_refusal.then(|| command::encode(view, Op::Refuse(Refuse::default()), place));
    Ok((Entry { command: command::encode(view, op, place), refusal }, note))
}

/// Notes what the operation did, and gives its reply or a refusal.
fn end(view: &mut impl View, note: &Note, answer: Result<Bytes, ProposeError>) -> MutateResponse {
    match answer {
        Ok(encoded) => {
            let response = MutateResponse::decode_shared(&encoded).expect("apply answers with an encoded response");
            note_after(view, note, &response);
            response
        }
        Err(ProposeError::NotLeader { leader }) => view.known(|known| not_led(&NotLed::By(leader), known)),
        Err(ProposeError::Unknown | ProposeError::Overloaded) => refusal(Code::Unavailable),
        Err(ProposeError::NoSpace) => refusal(Code::NoSpace),
        Err(ProposeError::TooLarge) => refusal(Code::Invalid),
        Err(ProposeError::Stopped) => refusal(Code::TableStopped),
    }
}

/// The request is under way no more, answered or not: its create holds up no reaping.
fn let_go(view: &mut impl View, note: &Note) {
    if let Note::Opened { ticket, .. } = note {
        view.attendance(|attendance| attendance.end_create(ticket));
    }
}

/// A request for another life of the table, or before its first entry, does not reach the log.
fn check_incarnation(table: &Table, incarnation: Incarnation) -> Result<(), Code> {
    match table.configuration() {
        None => Err(Code::Unavailable),
        Some(configuration) if configuration.incarnation != incarnation => Err(Code::NoSuchVolume),
        Some(_) => Ok(()),
    }
}

/// Puts into the command what only heartbeats know (docs/internals/decisions/0007), whatever the client wrote there.
fn stamp(view: &impl View, table: &Table, op: &mut Op) {
    if let Op::Fallocate(op) = op {
        op.available_bytes = Some(view.available_for(table, InodeId(op.inode)));
    }
}

fn note_before(view: &mut impl View, op: &Op, session: SessionId) -> Note {
    let now_ms = view.now_ms();
    view.attendance(|attendance| {
        attendance.renew(session, now_ms);
        match op {
            Op::OpenSession(_) => Note::Entered,
            Op::CloseSession(_) => Note::Left(session),
            Op::Create(create) if create.open => Note::Opened { session, ticket: attendance.begin_create() },
            Op::Link(link) => Note::Linked(vec![InodeId(link.inode)]),
            Op::Transact(op) => Note::Linked(
                op.ops()
                    .filter_map(|op| if let Op::Link(link) = op { Some(InodeId(link.inode)) } else { None })
                    .collect(),
            ),
            _ => Note::Nothing,
        }
    })
}

fn note_after(view: &mut impl View, note: &Note, response: &MutateResponse) {
    if *note == Note::Nothing || response.code() != Code::Ok {
        return;
    }
    let now_ms = view.now_ms();
    view.attendance(|attendance| match note {
        Note::Nothing => {}
        Note::Entered => attendance.enter(SessionId(response.session), now_ms),
        Note::Left(session) => attendance.leave(*session),
        Note::Linked(inodes) => inodes.iter().for_each(|inode| attendance.linked(*inode)),
        Note::Opened { session, .. } => {
            if let Some(attr) = &response.attr {
                // Refused only for what is going already: the answer of a repeated request may be that late.
                attendance.open(*session, InodeId(attr.inode), now_ms);
            }
        }
    });
}

#[cfg(test)]
mod tests;
