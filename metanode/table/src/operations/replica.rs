//! Finishes a replica's round, and undoes the removal of a directory.

use super::namespace::with_attr;
use crate::records::Body;
use crate::{Outcome, Table};
use holdfast_common::InodeId;
use holdfast_proto::meta::{CreateNode, MutateResponse, ReapOrphans};
use holdfast_proto::snapshots::live;
use holdfast_proto::volume::Schedule;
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
    pub(crate) fn finish_round(&mut self, now_ns: i64) {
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
    pub(crate) fn recreate_directory(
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
}
