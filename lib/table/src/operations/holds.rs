//! Takes holds on snapshots.

use crate::state::{hold_key, hold_owner};
use crate::{Denial, Outcome, Table};
use bytes::Bytes;
use holdfast_common::{InodeId, SessionId};
use holdfast_proto::meta::Code;
use holdfast_proto::snapshots::check_name;
use holdfast_proto::volume::{Snapshot, SnapshotHold};

/// With these limits, all holds fit one answer. The two kinds are limited separately, so that readers cannot block a rollback.
const NAME_BYTES_MAX: usize = 100;
const LASTING_MAX: usize = 1024;
const OF_SESSIONS_MAX: usize = 3072;
const OF_ONE_SESSION_MAX: usize = 64;
const OF_MOUNTS_MAX: usize = 2048;
const MOUNT_HOLD: &str = "mount";

impl Table {
    /// The path of a directory that was left incomplete under a hold of this name, the held snapshot, and the path of its directory.
    pub fn unfinished_rewrite(&self, name: &str) -> Option<(Bytes, &Snapshot, Bytes)> {
        let mut abandoned =
            self.volume.rewrites().filter(|it| it.name == name && !self.has_session(SessionId(it.session)));
        abandoned.find_map(|it| {
            let (path, snapshot) = (self.view().path_of(InodeId(it.directory))?, self.snapshots.get(it.snapshot)?);
            let top = self.view().path_of(InodeId(snapshot.directory));
            Some((path, snapshot, top.unwrap_or_else(|| snapshot.former_path.clone())))
        })
    }

    pub(super) fn hold_snapshot(&mut self, wanted: &SnapshotHold, session: SessionId) -> Outcome<()> {
        if !self.volume.has_snapshot_holds() {
            return Err(Code::NotSupported.into());
        }
        let is_disturbed = self.volume.rewrites().any(|it| hold_key(it) == hold_key(wanted) && it.is_disturbed);
        let new = SnapshotHold { session: session.0, is_disturbed, ..wanted.clone() };
        self.snapshots.get(new.snapshot).ok_or(Code::NotFound)?;
        let is_named = new.name.len() <= NAME_BYTES_MAX && check_name(&new.name).is_ok();
        Denial::unless(is_named, Code::Invalid, "a hold's name must be a file name of up to 100 bytes")?;
        if !self.has_session(session) || (new.directory != 0 && !new.is_lasting) {
            return Err(Code::Invalid.into());
        }
        let mut all = self.volume.snapshot_holds.clone();
        all.retain(|it| hold_key(it) != hold_key(&new));
        if new.directory != 0 {
            let top = self.view().live_directory(new.directory)?;
            let is_covered = |it: &SnapshotHold| self.namespace.ancestry().is_within(InodeId(it.directory), top);
            let is_running = |it: &SnapshotHold| it.session != session.0 && self.has_session(SessionId(it.session));
            let overlaps =
                |it: &SnapshotHold| is_covered(it) || self.namespace.ancestry().is_within(top, InodeId(it.directory));
            let is_free = !self.volume.rewrites().any(|it| is_running(it) && overlaps(it));
            Denial::unless(is_free, Code::Exists, "another rollback or restore of this directory is running")?;
            all.retain(|it| it.directory == 0 || (!is_covered(it) && self.view().live_directory(it.directory).is_ok()));
        }
        let similar_count = all.iter().filter(|it| it.is_lasting == new.is_lasting).count();
        let own_count = all.iter().filter(|it| hold_owner(it) == Some(session)).count();
        let fits = match new.is_lasting {
            true => similar_count < LASTING_MAX,
            false => similar_count < OF_SESSIONS_MAX && own_count < OF_ONE_SESSION_MAX,
        };
        Denial::unless(fits, Code::TooBig, "the volume's snapshots have too many holds")?;
        let index = if new.directory == 0 { all.len() } else { 0 };
        all.insert(index, new);
        self.volume.set_snapshot_holds(all);
        Ok(())
    }

    /// Any credential can take this hold. So a session has one, and all together leave room for the holds of commands.
    pub(super) fn hold_mounted(&mut self, top: InodeId, session: SessionId) -> Outcome<()> {
        let snapshot = self.snapshots.snapshot_of(top).ok_or(Code::NotFound)?.id;
        let is_mount = |it: &SnapshotHold| !it.is_lasting && it.name == MOUNT_HOLD;
        let others = self.volume.snapshot_holds.iter().filter(|it| is_mount(it) && it.session != session.0);
        Denial::unless(others.count() < OF_MOUNTS_MAX, Code::TooBig, "the volume's snapshots have too many mounts")?;
        self.hold_snapshot(&SnapshotHold { snapshot, name: MOUNT_HOLD.into(), ..SnapshotHold::default() }, session)?;
        self.volume.drop_snapshot_holds(|it| is_mount(it) && it.session == session.0 && it.snapshot != snapshot);
        Ok(())
    }
}
