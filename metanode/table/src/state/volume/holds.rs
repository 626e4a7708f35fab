//! Holds keep snapshots from being deleted, and record unfinished rollbacks and restores
//! ([decision 29](../../../../../docs/internals/decisions/0029-replication.md)).

use crate::level::ROLLBACK_LEVEL;
use crate::{Denial, Outcome, Table};
use bytes::Bytes;
use holdfast_common::{InodeId, SessionId};
use holdfast_proto::meta::Code;
use holdfast_proto::snapshots::{ROLLBACK_HOLD, check_name};
use holdfast_proto::volume::{Snapshot, SnapshotHold};

/// With these limits, all holds fit one answer. The two kinds are limited separately, so that readers cannot block a rollback.
const NAME_BYTES_MAX: usize = 100;
const LASTING_MAX: usize = 1024;
const OF_SESSIONS_MAX: usize = 3072;
const OF_ONE_SESSION_MAX: usize = 64;
const OF_MOUNTS_MAX: usize = 2048;
const MOUNT_HOLD: &str = "mount";

/// The session that the hold ends with.
fn owner_of(hold: &SnapshotHold) -> Option<SessionId> {
    (!hold.is_lasting).then_some(SessionId(hold.session))
}

fn key_of(hold: &SnapshotHold) -> (u64, &str, u64, Option<SessionId>) {
    (hold.snapshot, &hold.name, hold.directory, owner_of(hold))
}

impl Table {
    pub(crate) fn has_snapshot_holds(&self) -> bool {
        self.feature_level() >= ROLLBACK_LEVEL
    }

    /// Whether a hold keeps this session from deleting the snapshot.
    pub fn is_snapshot_held(&self, id: u64, deleter: SessionId) -> bool {
        self.governance.snapshot_holds.iter().any(|it| it.snapshot == id && owner_of(it) != Some(deleter))
    }

    fn rewrites(&self) -> impl Iterator<Item = &SnapshotHold> {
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

    /// The path and the snapshot of a directory that was left incomplete under a hold of this name.
    pub fn unfinished_rewrite(&self, name: &str) -> Option<(Bytes, &Snapshot)> {
        let mut abandoned = self.rewrites().filter(|it| it.name == name && !self.has_session(SessionId(it.session)));
        abandoned.find_map(|it| self.path_of(InodeId(it.directory)).zip(self.snapshots.get(it.snapshot)))
    }

    pub(crate) fn hold_snapshot(&mut self, wanted: &SnapshotHold, session: SessionId) -> Outcome<()> {
        if !self.has_snapshot_holds() {
            return Err(Code::NotSupported.into());
        }
        let new = SnapshotHold { session: session.0, ..wanted.clone() };
        self.snapshots.get(new.snapshot).ok_or(Code::NotFound)?;
        let is_named = new.name.len() <= NAME_BYTES_MAX && check_name(&new.name).is_ok();
        Denial::unless(is_named, Code::Invalid, "a hold's name must be a file name of up to 100 bytes")?;
        if !self.has_session(session) || (new.directory != 0 && !new.is_lasting) {
            return Err(Code::Invalid.into());
        }
        let mut all = self.governance.snapshot_holds.clone();
        all.retain(|it| key_of(it) != key_of(&new));
        if new.directory != 0 {
            let top = self.live_directory(new.directory)?;
            let is_covered = |it: &SnapshotHold| self.ancestry.is_within(InodeId(it.directory), top);
            let is_running = |it: &SnapshotHold| it.session != session.0 && self.has_session(SessionId(it.session));
            let overlaps = |it: &SnapshotHold| is_covered(it) || self.ancestry.is_within(top, InodeId(it.directory));
            let is_free = !self.rewrites().any(|it| is_running(it) && overlaps(it));
            Denial::unless(is_free, Code::Exists, "another rollback or restore of this directory is running")?;
            all.retain(|it| it.directory == 0 || (!is_covered(it) && self.live_directory(it.directory).is_ok()));
        }
        let similar_count = all.iter().filter(|it| it.is_lasting == new.is_lasting).count();
        let own_count = all.iter().filter(|it| owner_of(it) == Some(session)).count();
        let fits = match new.is_lasting {
            true => similar_count < LASTING_MAX,
            false => similar_count < OF_SESSIONS_MAX && own_count < OF_ONE_SESSION_MAX,
        };
        Denial::unless(fits, Code::TooBig, "the volume's snapshots have too many holds")?;
        let index = if new.directory == 0 { all.len() } else { 0 };
        all.insert(index, new);
        self.governance.snapshot_holds = all;
        Ok(())
    }

    /// Any credential can take this hold. So a session has one, and all together leave room for the holds of commands.
    pub(crate) fn hold_mounted(&mut self, top: InodeId, session: SessionId) -> Outcome<()> {
        let snapshot = self.snapshots.snapshot_of(top).ok_or(Code::NotFound)?.id;
        let is_mount = |it: &SnapshotHold| !it.is_lasting && it.name == MOUNT_HOLD;
        let others = self.governance.snapshot_holds.iter().filter(|it| is_mount(it) && it.session != session.0);
        Denial::unless(others.count() < OF_MOUNTS_MAX, Code::TooBig, "the volume's snapshots have too many mounts")?;
        self.hold_snapshot(&SnapshotHold { snapshot, name: MOUNT_HOLD.into(), ..SnapshotHold::default() }, session)?;
        self.drop_snapshot_holds(|it| is_mount(it) && it.session == session.0 && it.snapshot != snapshot);
        Ok(())
    }

    pub(crate) fn release_snapshot(&mut self, hold: &SnapshotHold, caller: SessionId) -> Outcome<()> {
        if !self.has_snapshot_holds() {
            return Err(Code::NotSupported.into());
        }
        let hold = SnapshotHold { session: if hold.session == 0 { caller.0 } else { hold.session }, ..hold.clone() };
        self.drop_snapshot_holds(|it| key_of(it) == key_of(&hold));
        Ok(())
    }

    pub(crate) fn release_snapshots_of(&mut self, session: SessionId) {
        self.drop_snapshot_holds(|it| owner_of(it) == Some(session));
    }

    pub(crate) fn drop_snapshot_holds(&mut self, matches: impl Fn(&SnapshotHold) -> bool) {
        if self.governance.snapshot_holds.iter().any(&matches) {
            self.governance.snapshot_holds.retain(|it| !matches(it));
        }
    }

    pub(crate) fn snapshot_holds_are_consistent(&self) -> bool {
        self.governance.snapshot_holds.iter().all(|it| {
            self.snapshots.get(it.snapshot).is_some() && owner_of(it).is_none_or(|owner| self.has_session(owner))
        })
    }
}
