//! Opens and ends sessions, and applies their commands exactly once (R8).

use crate::level::SUSPENSIONS_LEVEL;
use crate::sabotage::Sabotage;
use crate::state::hold_owner;
use crate::{Answer, Broken, Outcome, Table, refusal};
use bytes::Bytes;
use holdfast_common::limits::SESSION_LEASE_MS;
use holdfast_common::{Incarnation, SessionId};
use holdfast_proto::Wire;
use holdfast_proto::meta::mutation::Op;
use holdfast_proto::meta::{
    BindSession, Code, ExpireSessions, MarkSessions, MutateResponse, OpenSession, ReserveChunks, SessionKind,
    SessionOwner,
};
use holdfast_proto::record::TableCommand;
use holdfast_proto::snapshot::SessionRecord;
use std::sync::Arc;

/// Most sessions of one table.
const SESSIONS_MAX: usize = 1 << 16;
/// Longest client key and longest description.
const CLIENT_KEY_BYTES_MAX: usize = 1024;
const DESCRIPTION_BYTES_MAX: usize = 4096;
/// Length of the prefix that the leader adds to the key of a session with an owner.
const OWNER_PREFIX_BYTES: usize = 17;
/// Most chunk ids by one `ReserveChunks`: 256 GiB of full chunks.
const RESERVE_CHUNKS_MAX: u32 = 1 << 16;

impl Table {
    pub(crate) fn open_session(&mut self, op: &OpenSession, now_ns: i64) -> Outcome<MutateResponse> {
        if op.client_key.is_empty()
            || op.client_key.len() > CLIENT_KEY_BYTES_MAX + if op.owner.is_some() { OWNER_PREFIX_BYTES } else { 0 }
            || op.description.len() > DESCRIPTION_BYTES_MAX
        {
            return Err(Code::Invalid.into());
        }
        if let Some(refused) = op.tenure.and_then(|tenure| self.volume.refuse_tenure(tenure, &self.sessions)) {
            return Ok(refused);
        }
        let former = self.sessions.by_key().get(&op.client_key).copied();
        if former.is_none() && self.sessions.len() >= SESSIONS_MAX {
            return Err(Code::NoSpace.into());
        }
        if let Some(former) = former {
            if op.fences_below.is_some_and(|bound| former.0 >= bound) {
                return Ok(MutateResponse { session: former.0, ..refusal(Code::Changed) });
            }
            self.end_session(former)?;
        }
        let (id, owner) = (self.sessions.take_id(), self.adopt(op.owner.as_ref()));
        let record = SessionRecord {
            session: id.0,
            client_key: op.client_key.clone(),
            description: op.description.clone(),
            kind: if self.stores_kinds() { op.kind } else { 0 },
            opened_ns: now_ns,
            ..SessionRecord::default()
        };
        self.sessions.insert(&record, owner);
        self.volume.record_tenure(op.tenure, id, former, &self.sessions);
        let number = op.tenure.map_or(0, |tenure| tenure.token);
        Ok(MutateResponse { session: id.0, number, session_lease_ms: SESSION_LEASE_MS, ..MutateResponse::default() })
    }

    /// Whether this is the open session in which the CSI controller creates the volume: the first that the table ever had.
    #[must_use]
    pub fn is_creating_session(&self, id: SessionId) -> bool {
        id == SessionId(1)
            && self.configuration().is_some_and(|it| it.incarnation == Incarnation::FIRST)
            && self.sessions.get(&id).is_some_and(|it| it.kind == i32::from(SessionKind::Csi))
    }

    /// The first owner stays.
    pub(super) fn bind_session(&mut self, op: &BindSession) -> Outcome<MutateResponse> {
        let id = SessionId(op.session);
        if self.sessions.get(&id).ok_or(Code::SessionExpired)?.owner.is_none() {
            let owner = self.adopt(op.owner.as_ref());
            self.sessions.set_owner(id, owner)?;
        }
        Ok(MutateResponse::default())
    }

    /// Counts the owner of one more session.
    pub(crate) fn adopt(&mut self, owner: Option<&SessionOwner>) -> Option<Arc<SessionOwner>> {
        let owner = owner.filter(|_| self.has_owners())?;
        self.namespace.ancestry_mut().count_session(owner, 1);
        Some(Arc::new(owner.clone()))
    }

    pub(super) fn expire_sessions(&mut self, op: &ExpireSessions) -> Outcome<MutateResponse> {
        for &session in &op.sessions {
            if self.sessions.contains(&SessionId(session)) {
                self.end_session(SessionId(session))?;
            }
        }
        Ok(MutateResponse::default())
    }

    /// A late entry does not undo the mark of a later term.
    pub(super) fn mark_sessions(&mut self, op: &MarkSessions) -> Outcome<MutateResponse> {
        let changes = op.marked.iter().map(|id| (*id, op.term)).chain(op.unmarked.iter().map(|id| (*id, 0)));
        for (id, term) in changes {
            if self.sessions.get(&SessionId(id)).is_some_and(|session| session.marked_term <= op.term) {
                self.sessions.set_marked_term(SessionId(id), term)?;
            }
        }
        if self.records_suspensions() {
            op.suspensions
                .iter()
                .for_each(|it| self.sessions.raise_suspension_number(SessionId(it.session), it.number));
        }
        Ok(MutateResponse::default())
    }

    /// Whether every replica that may lead heeds [`Self::suspension_number`].
    #[must_use]
    pub fn records_suspensions(&self) -> bool {
        self.feature_level() >= SUSPENSIONS_LEVEL
    }

    /// Odd from a session's suspension until it may resume. No keep-alive is answered meanwhile.
    #[must_use]
    pub fn suspension_number(&self, session: SessionId) -> u64 {
        self.sessions.get(&session).map_or(0, |session| session.suspension_number)
    }

    /// The last term whose leader has stopped waiting for a session, unless that has attached since; or 0.
    #[must_use]
    pub fn marked_term(&self, session: SessionId) -> u64 {
        self.sessions.get(&session).map_or(0, |session| session.marked_term)
    }

    /// The reply to a mutation that was applied, until its session acknowledges it.
    #[must_use]
    pub fn remembered_reply(&self, session: SessionId, sequence: u64) -> Option<MutateResponse> {
        MutateResponse::decode(self.sessions.get(&session)?.replies.get(&sequence)?.as_ref()).ok()
    }

    pub(crate) fn end_session(&mut self, id: SessionId) -> Result<(), Broken> {
        let owner = self.sessions.remove(id)?.owner;
        owner.iter().for_each(|owner| self.namespace.ancestry_mut().count_session(owner, -1));
        self.volume.drop_snapshot_holds(|it| hold_owner(it) == Some(id));
        Ok(())
    }

    pub(super) fn reserve_chunks(&mut self, op: &ReserveChunks, session: SessionId) -> Outcome<MutateResponse> {
        if op.count == 0 || op.count > RESERVE_CHUNKS_MAX {
            return Err(Code::Invalid.into());
        }
        let count = u64::from(op.count);
        let first = self.chunks.take_ids(if self.breaks(Sabotage::ChunkIdsGivenTwice) { 0 } else { count });
        self.sessions.add_chunks(session, first..first + count)?;
        Ok(MutateResponse { first_chunk: first, ..MutateResponse::default() })
    }

    pub(crate) fn exactly_once(&mut self, command: &TableCommand, op: &Op, now_ns: i64) -> Result<Answer, Broken> {
        let id = SessionId(command.session);
        match self.sessions.admit(command) {
            Err(code) => return Ok(Answer::Fresh(refusal(code))),
            Ok(Some(reply)) if !self.breaks(Sabotage::RepliesForgotten) => return Ok(Answer::Remembered(reply)),
            Ok(_) => {}
        }
        self.scratch.actor = self.actor_of(command, op);
        let response = self.execute_with_commit(op, id, now_ns)?;
        self.scratch.actor = None;
        if response.code() == Code::Unavailable {
            // Not remembered: it is to be tried again once the leader has caught up.
            return Ok(Answer::Fresh(response));
        }
        let encoded = Bytes::from(response.encode_to_vec());
        self.sessions.remember(id, command.sequence, encoded.clone());
        Ok(Answer::FreshEncoded(response, encoded))
    }
}
