//! Holds keep snapshots from being deleted, and record unfinished rollbacks and restores
//! ([decision 29](../../../../../docs/internals/decisions/0029-replication.md)).

use super::Volume;
use crate::Outcome;
use crate::level::ROLLBACK_LEVEL;
use holdfast_common::SessionId;
use holdfast_proto::meta::Code;
use holdfast_proto::snapshots::ROLLBACK_HOLD;
use holdfast_proto::volume::SnapshotHold;

/// The session that the hold ends with.
pub(crate) fn hold_owner(hold: &SnapshotHold) -> Option<SessionId> {
    (!hold.is_lasting).then_some(SessionId(hold.session))
}

pub(crate) fn hold_key(hold: &SnapshotHold) -> (u64, &str, u64, Option<SessionId>) {
    (hold.snapshot, &hold.name, hold.directory, hold_owner(hold))
}

impl Volume {
    pub(crate) fn has_snapshot_holds(&self) -> bool {
        self.feature_level() >= ROLLBACK_LEVEL
    }

    /// Whether a hold keeps this session from deleting the snapshot.
    pub fn is_snapshot_held(&self, id: u64, deleter: SessionId) -> bool {
        self.governance.snapshot_holds.iter().any(|it| it.snapshot == id && hold_owner(it) != Some(deleter))
    }

    pub(crate) fn rewrites(&self) -> impl Iterator<Item = &SnapshotHold> {
        self.governance.snapshot_holds.iter().take_while(|it| it.directory != 0)
    }

    /// Whether the session rolls a directory back, or restores a backup into it.
    pub(crate) fn is_rewriting(&self, session: SessionId) -> bool {
        self.rewrites().any(|it| it.session == session.0)
    }

    /// Whether the session undoes changes, which limits must not stop halfway.
    pub fn is_rolling_back(&self, session: SessionId) -> bool {
        self.rewrites().any(|it| it.session == session.0 && it.name == ROLLBACK_HOLD)
            || (self.replica().is_some_and(|it| it.is_restoring) && !self.is_replica_for(session))
    }

    pub(crate) fn release_snapshot(&mut self, hold: &SnapshotHold, caller: SessionId) -> Outcome<()> {
        if !self.has_snapshot_holds() {
            return Err(Code::NotSupported.into());
        }
        let hold = SnapshotHold { session: if hold.session == 0 { caller.0 } else { hold.session }, ..hold.clone() };
        self.drop_snapshot_holds(|it| hold_key(it) == hold_key(&hold));
        Ok(())
    }

    pub(crate) fn drop_snapshot_holds(&mut self, matches: impl Fn(&SnapshotHold) -> bool) {
        if self.governance.snapshot_holds.iter().any(&matches) {
            self.stored().snapshot_holds.retain(|it| !matches(it));
        }
    }

    /// Those of rollbacks and restores must come first.
    pub(crate) fn set_snapshot_holds(&mut self, all: Vec<SnapshotHold>) {
        self.stored().snapshot_holds = all;
    }
}
