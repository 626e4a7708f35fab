//! Sessions, with their remembered replies (R8), ranges of chunk ids (R3) and reservations.

mod reservations;
#[cfg(test)]
mod tests;

pub(crate) use reservations::{ACCOUNTS_MAX, Reservations, accounts, is_valid_payer};

use super::{Next, getters};
use crate::Broken;
use crate::records::{Session, session_of};
use crate::tree::{Changing, Tree};
use bytes::Bytes;
use holdfast_common::SessionId;
use holdfast_common::limits::SESSION_IN_FLIGHT_MAX;
use holdfast_proto::meta::{Code, SessionOwner};
use holdfast_proto::record::TableCommand;
use holdfast_proto::snapshot::{Header, Reservation, SessionRecord};
use std::ops::{Deref, Range};
use std::sync::Arc;

/// Most runs of unused chunk ids a session keeps; past it the lowest are given up, whose chunks are then rewritten.
const CHUNK_RANGES_MAX: usize = 1024;

/// The open sessions, which are read through [`Deref`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Sessions {
    next: Next,
    by_id: Tree<SessionId, Session>,
    by_key: Tree<Bytes, SessionId>,
    reservations: Reservations,
}

impl Deref for Sessions {
    type Target = Tree<SessionId, Session>;

    fn deref(&self) -> &Self::Target {
        &self.by_id
    }
}

impl Sessions {
    getters!(by_key: Tree<Bytes, SessionId>, reservations: Reservations);

    pub(crate) fn next_id(&self) -> u64 {
        self.next.0
    }

    pub(crate) fn known(&self, id: SessionId) -> Result<&Session, Broken> {
        self.by_id.get(&id).ok_or_else(|| absent(id))
    }

    fn known_mut(&mut self, id: SessionId) -> Result<Changing<'_, Session>, Broken> {
        self.by_id.get_mut(&id).ok_or_else(|| absent(id))
    }

    /// Drops the replies that a command acknowledges, and returns its own if it was applied before.
    pub(crate) fn admit(&mut self, command: &TableCommand) -> Result<Option<Bytes>, Code> {
        let mut session = self.by_id.get_mut(&SessionId(command.session)).ok_or(Code::SessionExpired)?;
        let sequence = command.sequence;
        if sequence == 0 {
            return Err(Code::Invalid);
        }
        if sequence < session.acknowledged_below {
            return Err(Code::SequenceStale);
        }
        session.acknowledge(command.acknowledged_below.min(sequence));
        let reply = session.replies.get(&sequence).cloned();
        // The oldest unanswered request is never refused: nothing would make room while it waits.
        let is_full = session.replies.len() >= SESSION_IN_FLIGHT_MAX && sequence > session.acknowledged_below;
        if is_full && reply.is_none() { Err(Code::Unavailable) } else { Ok(reply) }
    }

    /// Does nothing if the command has closed its session.
    pub(crate) fn remember(&mut self, id: SessionId, sequence: u64, reply: Bytes) {
        if let Some(mut session) = self.by_id.get_mut(&id) {
            session.replies.insert(sequence, reply);
        }
    }

    pub(crate) fn take_id(&mut self) -> SessionId {
        self.next.0 += 1;
        SessionId(self.next.0 - 1)
    }

    /// Adds a new or restored session. No other may have its client key.
    pub(crate) fn insert(&mut self, record: &SessionRecord, owner: Option<Arc<SessionOwner>>) {
        let (id, session) = (SessionId(record.session), session_of(record, owner));
        self.reservations.restore_session(session.reserved_bytes);
        self.by_key.insert(session.client_key.clone(), id);
        self.by_id.insert(id, session);
    }

    /// Also releases its reservations.
    pub(crate) fn remove(&mut self, id: SessionId) -> Result<Session, Broken> {
        let session = self.by_id.remove(&id).ok_or_else(|| absent(id))?;
        self.by_key.remove(&session.client_key);
        self.reservations.end_session(id, session.reserved_bytes).map(|()| session)
    }

    pub(crate) fn set_owner(&mut self, id: SessionId, owner: Option<Arc<SessionOwner>>) -> Result<(), Broken> {
        self.known_mut(id).map(|mut session| session.owner = owner)
    }

    pub(crate) fn set_marked_term(&mut self, id: SessionId, term: u64) -> Result<(), Broken> {
        self.known_mut(id).map(|mut session| session.marked_term = term)
    }

    /// Does nothing if the session has ended.
    pub(crate) fn raise_suspension_number(&mut self, id: SessionId, number: u64) {
        if let Some(mut session) = self.by_id.get_mut(&id) {
            session.suspension_number = session.suspension_number.max(number);
        }
    }

    pub(crate) fn set_inodes(&mut self, id: SessionId, unused: Range<u64>) -> Result<(), Broken> {
        self.known_mut(id).map(|mut session| session.inodes = unused)
    }

    pub(crate) fn add_chunks(&mut self, id: SessionId, chunks: Range<u64>) -> Result<(), Broken> {
        self.known_mut(id).map(|mut session| session.add_chunk_range(chunks))
    }

    /// Uses up a chunk id. False if the session does not own it.
    pub(super) fn take_chunk(&mut self, id: SessionId, chunk: u64) -> Result<bool, Broken> {
        let is_owned = self.known(id)?.chunk_ranges.iter().any(|range| range.contains(&chunk));
        if is_owned {
            self.known_mut(id)?.burn_chunk(chunk);
        }
        Ok(is_owned)
    }

    pub(crate) fn set_reservation(&mut self, id: SessionId, payer: &Bytes, bytes: u64) -> Result<(), Broken> {
        let mut session = self.by_id.get_mut(&id).ok_or_else(|| absent(id))?;
        self.reservations.set(id, &mut session.reserved_bytes, payer, bytes)
    }

    pub(crate) fn restore_header(&mut self, header: &Header) {
        self.next.0 = header.next_session;
    }

    pub(crate) fn restore_reservation(&mut self, Reservation { session, payer, bytes }: &Reservation) -> Option<()> {
        is_valid_payer(payer).then(|| self.set_reservation(SessionId(*session), payer, *bytes).ok())?
    }
}

fn absent(id: SessionId) -> Broken {
    Broken(format!("session {id} is not there"))
}

impl Session {
    /// Drops replies that the client has received.
    fn acknowledge(&mut self, below: u64) {
        if below <= self.acknowledged_below {
            return;
        }
        self.acknowledged_below = below;
        while let Some((&sequence, _)) = self.replies.first().filter(|(sequence, _)| **sequence < below) {
            self.replies.remove(&sequence);
        }
    }

    fn add_chunk_range(&mut self, range: Range<u64>) {
        let mut ranges = self.chunk_ranges.to_vec();
        match ranges.last_mut() {
            Some(last) if last.end == range.start => last.end = range.end,
            _ => ranges.push(range),
        }
        self.set_chunk_ranges(ranges);
    }

    /// The id is used up.
    fn burn_chunk(&mut self, chunk: u64) {
        let mut ranges = Vec::with_capacity(self.chunk_ranges.len() + 1);
        for range in self.chunk_ranges.iter() {
            if range.contains(&chunk) {
                ranges.extend([range.start..chunk, chunk + 1..range.end].into_iter().filter(|part| !part.is_empty()));
            } else {
                ranges.push(range.clone());
            }
        }
        self.set_chunk_ranges(ranges);
    }

    fn set_chunk_ranges(&mut self, mut ranges: Vec<Range<u64>>) {
        let excess = ranges.len().saturating_sub(CHUNK_RANGES_MAX);
        ranges.drain(..excess);
        self.chunk_ranges = ranges.into();
    }
}
