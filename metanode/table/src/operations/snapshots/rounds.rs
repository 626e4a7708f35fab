//! A replica's snapshots while rounds change its tree
//! ([decision 29](../../../../../docs/internals/decisions/0029-replication.md)).

use crate::level::REPLICA_LEVEL;
use crate::state::view::paths::PATH_BYTES_MAX;
use crate::{Outcome, Table};
use bytes::Bytes;
use holdfast_common::{InodeFlags, InodeId, SessionId};
use holdfast_proto::meta::Code;
use holdfast_proto::snapshots::tagged;
use holdfast_proto::volume::{Account, AccountKind, Snapshot};

impl Table {
    /// Takes a snapshot as if just before the shown one. It has no records of its own, and so reads those of that.
    pub(crate) fn take_shown_snapshot(&mut self, wanted: &Snapshot, now_ns: i64) -> Outcome<u64> {
        let shown = self.replica().and_then(|it| self.snapshots.get(it.shown)).ok_or(Code::Stale)?.clone();
        let directory = self.view().live_directory(wanted.directory)?;
        self.view().directory(tagged(shown.id, directory))?;
        let serial = self.volume.last_snapshot.saturating_add(1);
        let wanted =
            Snapshot { created_ns: now_ns, next_inode: shown.next_inode, spare_ids: 0, serial, ..wanted.clone() };
        let (ids, level) = (shown.id.saturating_sub(shown.spare_ids.into())..shown.id, self.feature_level());
        let id = self.snapshots.catalog_mut().add(wanted, ids, false, level)?;
        self.volume.set_last_snapshot(serial);
        self.snapshots.catalog_mut().amend(shown.id, |it| it.spare_ids = u32::try_from(shown.id - id - 1).unwrap_or(0));
        self.mark_directory(directory, now_ns);
        Ok(id)
    }

    pub(crate) fn retire_snapshot(&mut self, id: u64) -> Outcome<()> {
        if self.feature_level() < REPLICA_LEVEL {
            return Err(Code::NotSupported.into());
        }
        self.snapshots.catalog_mut().retire(id)
    }

    /// The snapshots that only open files can still need, oldest first.
    pub fn retired_snapshots(&self) -> impl Iterator<Item = u64> {
        let shown = self.replica().map(|it| it.shown);
        self.snapshots
            .retired()
            .filter(move |id| shown != Some(*id) && !self.volume.is_snapshot_held(*id, SessionId(0)))
    }

    /// Lets a round remove an empty directory in spite of its snapshots, which stay under its former path.
    pub(crate) fn detach_snapshots(&mut self, directory: InodeId) {
        if !self.volume.is_current_replica()
            || self.view().is_removable(directory)
            || !self.view().is_empty_directory(directory)
        {
            return;
        }
        let Some(path) = self.last_complete_path(directory).filter(|it| it.len() <= PATH_BYTES_MAX) else { return };
        self.set_former_path(directory, &path);
        if let Some(mut inode) = self.namespace.inode_mut(directory) {
            inode.flags -= InodeFlags::SNAPSHOTS;
        }
    }

    /// The round may have moved the directory, or one above it.
    fn last_complete_path(&self, directory: InodeId) -> Option<Bytes> {
        let complete = self.snapshots.in_directory(InodeId::ROOT).filter(|it| !it.is_temporary());
        let ids = Vec::from_iter(complete.map(|it| it.id).chain(self.replica().map(|it| it.shown)));
        ids.into_iter()
            .rev()
            .find_map(|id| self.view().path_of(tagged(id, directory)))
            .or_else(|| self.view().path_of(directory))
    }

    /// The round that removed the directory is being undone.
    pub(crate) fn reattach_snapshots(&mut self, directory: InodeId, now_ns: i64) {
        self.set_former_path(directory, &Bytes::new());
        self.mark_directory(directory, now_ns);
    }

    fn set_former_path(&mut self, directory: InodeId, path: &Bytes) {
        for id in Vec::from_iter(self.snapshots.in_directory(directory).map(|it| it.id)) {
            self.snapshots.catalog_mut().amend(id, |it| it.former_path = path.clone());
        }
    }

    /// The schedules and quotas of removed directories end once the round can no longer be undone.
    pub(crate) fn drop_detached_settings(&mut self) {
        if self.feature_level() < REPLICA_LEVEL || self.replica().is_some_and(|it| !it.is_at_rest()) {
            return;
        }
        let is_removed = |directory: u64| self.view().live_directory(directory).is_err();
        let schedules = Vec::from_iter(self.snapshots.schedules().filter(|it| is_removed(it.directory)).cloned());
        let limited = Vec::from_iter(self.quotas.directories().filter(|it| is_removed(it.0)));
        for schedule in schedules {
            self.snapshots.catalog_mut().remove_schedule(&schedule);
        }
        for InodeId(id) in limited {
            self.remove_quota(Account { kind: AccountKind::Directory.into(), id });
        }
    }
}
