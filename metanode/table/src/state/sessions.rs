//! Sessions: fencing, replies remembered exactly once (R8), ranges of chunk ids (R3).

pub(crate) mod reservations;

use crate::records::Session;
use crate::sabotage::Sabotage;
use crate::tree::{Changing, Tree};
use crate::{Answer, Broken, Outcome, Table, broken, refusal};
use bytes::Bytes;
use holdfast_common::SessionId;
use holdfast_common::limits::{SESSION_IN_FLIGHT_MAX, SESSION_LEASE_MS};
use holdfast_proto::meta::mutation::Op;
use holdfast_proto::meta::{
    BindSession, Code, ExpireSessions, MutateResponse, OpenSession, ReserveChunks, SessionOwner,
};
use holdfast_proto::record::TableCommand;
use prost::Message;
use std::ops::Range;
use std::sync::Arc;

/// Most sessions of one table.
const SESSIONS_MAX: usize = 1 << 16;
/// Longest client key and longest description.
const CLIENT_KEY_BYTES_MAX: usize = 1024;
const DESCRIPTION_BYTES_MAX: usize = 4096;
/// What the leader puts before the key of a session that has an owner.
const OWNER_PREFIX_BYTES: usize = 17;
/// Most chunk ids by one `ReserveChunks`: 256 GiB of full chunks.
const RESERVE_CHUNKS_MAX: u32 = 1 << 16;
/// Most runs of unused chunk ids a session keeps; past it the lowest are given up, whose chunks are then rewritten.
const CHUNK_RANGES_MAX: usize = 1024;

impl Table {
    pub(crate) fn exactly_once(&mut self, command: &TableCommand, op: &Op, now_ns: i64) -> Result<Answer, Broken> {
        let id = SessionId(command.session);
        let sequence = command.sequence;
        let forgets = self.breaks(Sabotage::RepliesForgotten);
        let Some(mut session) = self.sessions.get_mut(&id) else {
            return Ok(Answer::Fresh(refusal(Code::SessionExpired)));
        };
        if sequence == 0 {
            return Ok(Answer::Fresh(refusal(Code::Invalid)));
        }
        if sequence < session.acknowledged_below {
            return Ok(Answer::Fresh(refusal(Code::SequenceStale)));
        }
        session.acknowledge(command.acknowledged_below.min(sequence));
        if let Some(reply) = session.replies.get(&sequence).filter(|_| !forgets) {
            return Ok(Answer::Remembered(reply.clone()));
        }
        // The oldest unanswered request is never refused: while it waits the floor cannot rise, and nothing would ever make
        // room again.
        if session.replies.len() >= SESSION_IN_FLIGHT_MAX && sequence > session.acknowledged_below {
            // Not remembered: the client acknowledges what it has and asks again under the same sequence.
            return Ok(Answer::Fresh(refusal(Code::Unavailable)));
        }
        drop(session);
        let response = self.execute_with_commit(op, id, now_ns)?;
        if response.code() == Code::Unavailable {
            // Not remembered: it is to be tried again once the leader has caught up.
            return Ok(Answer::Fresh(response));
        }
        let encoded = Bytes::from(response.encode_to_vec());
        // Closing the session took its replies along.
        if let Some(mut session) = self.sessions.get_mut(&id) {
            session.replies.insert(sequence, encoded.clone());
        }
        Ok(Answer::FreshEncoded(response, encoded))
    }

    /// The remembered reply of a command that was applied before, as a later duplicate would be answered.
    #[cfg(test)]
    pub(crate) fn remembered_reply(&self, session: SessionId, sequence: u64) -> Option<Bytes> {
        self.sessions.get(&session)?.replies.get(&sequence).cloned()
    }

    pub(crate) fn open_session(&mut self, op: &OpenSession, now_ns: i64) -> Outcome<MutateResponse> {
        if op.client_key.is_empty()
            || op.client_key.len() > CLIENT_KEY_BYTES_MAX + if op.owner.is_some() { OWNER_PREFIX_BYTES } else { 0 }
            || op.description.len() > DESCRIPTION_BYTES_MAX
        {
            return Err(Code::Invalid.into());
        }
        if let Some(refused) = op.tenure.and_then(|tenure| self.refuse_tenure(tenure)) {
            return Ok(refused);
        }
        let former = self.client_keys.get(&op.client_key).copied();
        if former.is_none() && self.sessions.len() >= SESSIONS_MAX {
            return Err(Code::NoSpace.into());
        }
        if let Some(former) = former {
            if op.fences_below.is_some_and(|bound| former.0 >= bound) {
                return Ok(MutateResponse { session: former.0, ..refusal(Code::Changed) });
            }
            self.end_session(former)?;
        }
        let id = SessionId(self.counters.next_session);
        self.counters.next_session += 1;
        let client_key = Bytes::copy_from_slice(&op.client_key);
        self.client_keys.insert(client_key.clone(), id);
        let session = Session {
            client_key,
            description: op.description.as_str().into(),
            kind: if self.stores_kinds() { op.kind } else { 0 },
            opened_ns: now_ns,
            acknowledged_below: 0,
            replies: Tree::default(),
            chunk_ranges: Arc::new([]),
            reserved_bytes: 0,
            inodes: 0..0,
            owner: self.adopt(op.owner.as_ref()),
        };
        self.sessions.insert(id, session);
        self.record_tenure(op.tenure, id, former);
        let number = op.tenure.map_or(0, |tenure| tenure.token);
        Ok(MutateResponse { session: id.0, number, session_lease_ms: SESSION_LEASE_MS, ..MutateResponse::default() })
    }

    /// The first owner stays.
    pub(crate) fn bind_session(&mut self, op: &BindSession) -> Outcome<MutateResponse> {
        let id = SessionId(op.session);
        if self.sessions.get(&id).ok_or(Code::SessionExpired)?.owner.is_none() {
            let owner = self.adopt(op.owner.as_ref());
            self.session_mut(id)?.owner = owner;
        }
        Ok(MutateResponse::default())
    }

    /// Counts the owner of one more session.
    pub(crate) fn adopt(&mut self, owner: Option<&SessionOwner>) -> Option<Arc<SessionOwner>> {
        let owner = owner.filter(|_| self.has_owners())?;
        self.ancestry.count_session(owner, 1);
        Some(Arc::new(owner.clone()))
    }

    /// The credential that a session is bound to.
    pub fn owner_of(&self, session: SessionId) -> Option<&SessionOwner> {
        self.sessions.get(&session)?.owner.as_deref()
    }

    /// The open session with this client key.
    pub fn session_of(&self, client_key: &Bytes) -> Option<SessionId> {
        self.client_keys.get(client_key).copied()
    }

    pub(crate) fn close_session(&mut self, session: SessionId) -> Outcome<MutateResponse> {
        self.end_session(session)?;
        Ok(MutateResponse::default())
    }

    pub(crate) fn expire_sessions(&mut self, op: &ExpireSessions) -> Outcome<MutateResponse> {
        for &session in &op.sessions {
            if self.sessions.contains(&SessionId(session)) {
                self.end_session(SessionId(session))?;
            }
        }
        Ok(MutateResponse::default())
    }

    pub(crate) fn end_session(&mut self, id: SessionId) -> Result<(), Broken> {
        let Some(session) = self.sessions.remove(&id) else {
            return broken(format!("session {id} is not there"));
        };
        self.client_keys.remove(&session.client_key);
        self.release_snapshots_of(id);
        session.owner.iter().for_each(|owner| self.ancestry.count_session(owner, -1));
        self.reservations.end_session(id, session.reserved_bytes)
    }

    pub(crate) fn reserve_chunks(&mut self, op: &ReserveChunks, session: SessionId) -> Outcome<MutateResponse> {
        if op.count == 0 || op.count > RESERVE_CHUNKS_MAX {
            return Err(Code::Invalid.into());
        }
        let first = self.counters.next_chunk;
        let end = first + u64::from(op.count);
        self.session_mut(session)?.add_chunk_range(first..end);
        if !self.breaks(Sabotage::ChunkIdsGivenTwice) {
            self.counters.next_chunk = end;
        }
        Ok(MutateResponse { first_chunk: first, ..MutateResponse::default() })
    }

    pub(crate) fn session(&self, session: SessionId) -> Result<&Session, Broken> {
        self.sessions.get(&session).ok_or_else(|| Broken(format!("session {session} is not there")))
    }

    pub(crate) fn session_mut(&mut self, session: SessionId) -> Result<Changing<'_, Session>, Broken> {
        self.sessions.get_mut(&session).ok_or_else(|| Broken(format!("session {session} is not there")))
    }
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

    pub(crate) fn owns_chunk(&self, chunk: u64) -> bool {
        self.chunk_ranges.iter().any(|range| range.contains(&chunk))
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
    pub(crate) fn burn_chunk(&mut self, chunk: u64) {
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
