//! Standing of a Raft group, in its own words: part, term, leader, and how far it is. Pure.

use std::sync::Arc;

use holdfast_common::{LogIndex, NodeId, ReplicaId, Term};
use raft::StateRole;

use super::{GroupCore, wire};
use crate::status::{GroupStatus, Role, Unapplied};
use crate::stop::StopReason;

impl<P, R> GroupCore<P, R> {
    /// Reason of its stop, if it is stopped.
    pub(crate) fn stopped(&self) -> Option<&StopReason> {
        self.stopped.as_ref()
    }

    /// Whether it believes to lead.
    pub(crate) fn leads(&self) -> bool {
        self.raw.raft.state == StateRole::Leader
    }

    pub(super) fn term(&self) -> Term {
        Term(self.raw.raft.term)
    }

    pub(super) fn last_index(&self) -> LogIndex {
        LogIndex(self.raw.raft.raft_log.last_index())
    }

    pub(super) fn commit(&self) -> LogIndex {
        LogIndex(self.raw.raft.raft_log.committed)
    }

    /// The last entry that a leader knows a replica to have.
    pub(super) fn matched(&self, replica: ReplicaId) -> u64 {
        self.raw.raft.prs().get(replica.0).map_or(0, |progress| progress.matched)
    }

    pub(super) fn alone(&self) -> bool {
        self.raw.raft.prs().is_singleton()
    }

    pub(super) fn leader(&self) -> Option<NodeId> {
        Some(self.raw.raft.leader_id).filter(|id| *id != raft::INVALID_ID).map(|id| ReplicaId(id).node())
    }

    pub(crate) fn is_stopped(&self) -> bool {
        self.stopped.is_some()
    }

    pub(crate) fn unapplied(&self) -> Unapplied {
        // Entries after a leader's snapshot do not continue the state that it is about to replace.
        let mut entries = if self.unsynced.has_install() { Vec::new() } else { self.raw.store().live_entries() };
        entries.retain(|entry| entry.index > self.applied && entry.kind == wire::COMMAND && !entry.data.is_empty());
        Unapplied { after: self.applied, commands: entries.into_iter().map(|entry| entry.data).collect() }
    }

    pub(crate) fn id(&self) -> ReplicaId {
        self.id
    }

    pub(crate) fn status(&self) -> GroupStatus {
        let role = match self.raw.raft.state {
            _ if self.is_stopped() => Role::Stopped,
            StateRole::Follower => Role::Follower,
            StateRole::Candidate | StateRole::PreCandidate => Role::Candidate,
            StateRole::Leader => Role::Leader,
        };
        GroupStatus {
            replica: self.id,
            role,
            term: self.term(),
            leader: self.leader().filter(|_| !self.is_stopped()),
            applied: self.applied,
            commit: self.commit(),
            members: Arc::clone(&self.durable_members),
            is_asleep: self.is_asleep(),
            stopped: self.stopped.clone(),
            is_cramped: false,
        }
    }
}
