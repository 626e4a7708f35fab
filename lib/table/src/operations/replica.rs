//! A replica's snapshots and directories while rounds change its tree
//! ([decision 29](../../../../docs/internals/decisions/0029-replication.md)).

use super::namespace::with_attr;
use crate::level::REPLICA_LEVEL;
use crate::records::Body;
use crate::state::PATH_BYTES_MAX;
use crate::{Outcome, Table};
use bytes::Bytes;
use holdfast_common::{InodeFlags, InodeId, SessionId};
use holdfast_proto::meta::{Code, CreateNode, MutateResponse, ReapOrphans};
use holdfast_proto::snapshots::{live, tagged};
use holdfast_proto::volume::{Account, AccountKind, Schedule, Snapshot};
use std::cmp::Ordering;

impl Table {
    /// Whether a schedule lacks the snapshot of the present period.
    pub fn is_due(&self, schedule: &Schedule, now_ns: i64) -> bool {
        let period = |time_ns: i64| (time_ns / 1_000_000_000).unsigned_abs() / schedule.period_s;
        self.snapshots.last_of(schedule).is_none_or(|last| match period(last.created_ns).cmp(&period(now_ns)) {
            Ordering::Less => true,
            Ordering::Equal => false,
            // After a correction, the latest snapshot may be dated in the future.
            Ordering::Greater => last.created_ns > self.last_time_ns(),
        })
    }

    /// Follows a change of the policy. The next round may begin before the leader looks at the schedules.
    pub(super) fn finish_round(&mut self, now_ns: i64) {
        self.drop_detached_settings();
        // A promotion stores settings while the replica is at rest.
        if self.replica().is_none_or(|it| it.is_at_rest() && !it.is_promoting) {
            self.volume.drop_unused_settings();
        }
        if self.replica().is_some() && self.volume.follows_schedules() {
            let due = self.snapshots.schedules().filter(|it| self.is_due(it, now_ns));
            for snapshot in Vec::from_iter(due.map(|it| it.snapshot_at(now_ns))) {
                // After a refusal it stays due, and the leader reports that.
                self.take_snapshot(&snapshot, now_ns).ok();
            }
        }
    }

    /// Mounts and credentials know a directory by its number and its birth time.
    pub(super) fn recreate_directory(
        &mut self,
        op: &CreateNode,
        former: InodeId,
        now_ns: i64,
    ) -> Outcome<MutateResponse> {
        let (id, former) = (live(former), self.view().inode(former)?);
        self.reap_orphans(&ReapOrphans { inodes: vec![id.0], max_extents: 1 }, now_ns)?;
        if self.namespace.inodes().contains(&id) {
            return self.create_named(op, None, now_ns);
        }
        self.create_named(op, Some(id), now_ns)?;
        self.reattach_snapshots(id, now_ns);
        let mut inode = self.known_mut(id)?;
        inode.btime_ns = former.btime_ns;
        if let Body::Directory { next_cookie, .. } = former.body {
            inode.body = Body::Directory { parent: InodeId(op.parent), next_cookie };
        }
        Ok(with_attr(inode.attr(id)))
    }

    /// Takes a snapshot as if just before the shown one. It has no records of its own, and so reads those of that.
    pub(super) fn take_shown_snapshot(&mut self, wanted: &Snapshot, now_ns: i64) -> Outcome<u64> {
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

    pub(super) fn retire_snapshot(&mut self, id: u64) -> Outcome<()> {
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
    pub(super) fn detach_snapshots(&mut self, directory: InodeId) {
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
    fn reattach_snapshots(&mut self, directory: InodeId, now_ns: i64) {
        self.set_former_path(directory, &Bytes::new());
        self.mark_directory(directory, now_ns);
    }

    fn set_former_path(&mut self, directory: InodeId, path: &Bytes) {
        for id in Vec::from_iter(self.snapshots.in_directory(directory).map(|it| it.id)) {
            self.snapshots.catalog_mut().amend(id, |it| it.former_path = path.clone());
        }
    }

    /// The schedules and quotas of removed directories end once the round can no longer be undone.
    fn drop_detached_settings(&mut self) {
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
