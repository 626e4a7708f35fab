//! The table's part in replication: a replica's own snapshots, its source's settings, and the undoing of a round
//! ([decision 29](../../../../../docs/internals/decisions/0029-replication.md)).

use crate::level::REPLICA_LEVEL;
use crate::operations::namespace::with_attr;
use crate::records::Body;
use crate::{Denial, Outcome, Table};
use bytes::Bytes;
use holdfast_common::{InodeId, SessionId};
use holdfast_proto::meta::{Code, CreateNode, Kind, MutateResponse, ReapOrphans};
use holdfast_proto::snapshots::{live, tagged};
use holdfast_proto::volume::{Policy, Replica, Schedule, SettingsPart};
use std::cmp::Ordering;

/// Enough for the most quotas, each with a path of nearly 1 KiB.
const SETTINGS_PARTS_MAX: u32 = 256;

impl Table {
    /// Whether scheduled snapshots can be taken now. A replica takes them between rounds, once it has data.
    pub fn follows_schedules(&self) -> bool {
        self.replica().is_none_or(|it| {
            self.feature_level() >= REPLICA_LEVEL && it.is_at_rest() && it.freshness.unwrap_or_default().synced_ns != 0
        })
    }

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

    /// During a round, a snapshot needs a spare id of the shown one. The leader's own wait for the end of the round.
    pub(crate) fn check_replica_snapshot(&self, session: SessionId) -> Result<(), Denial> {
        match self.replica() {
            _ if self.feature_level() < REPLICA_LEVEL => Err(Denial::read_only("the volume is a replica")),
            Some(replica) if replica.is_at_rest() => Ok(()),
            _ if session.0 == 0 => Err(Code::Unavailable.into()),
            Some(replica) if self.snapshots.get(replica.shown).is_some_and(|it| it.spare_ids > 0) => Ok(()),
            _ => Err(Denial::read_only("the replica has an unfinished round; try again when that has ended")),
        }
    }

    /// The replica's state to store for a new policy. Older metanodes and older commands drop the fields that they do not know.
    pub(crate) fn replica_to_store(&self, new: &Policy) -> Option<Replica> {
        let mut replica = new.replica.as_deref()?.clone();
        if self.feature_level() < REPLICA_LEVEL {
            return Some(Replica {
                is_restoring: false,
                settings: 0,
                has_adopted: false,
                own_settings: 0,
                bookmark: None,
                ..replica
            });
        }
        if let Some(old) = self.replica().filter(|_| new.incoming().is_some()) {
            replica.own_settings |= old.own_settings;
            if replica.settings == 0 {
                replica.settings = old.settings;
            }
        }
        Some(replica)
    }

    /// Follows a change of the policy. The next round may begin before the leader looks at the schedules.
    pub(crate) fn finish_round(&mut self, now_ns: i64) {
        self.drop_detached_settings();
        // A promotion stores settings while the replica is at rest.
        if self.replica().is_none_or(|it| it.is_at_rest() && !it.is_promoting) {
            self.drop_unused_settings();
        }
        if self.replica().is_some() && self.follows_schedules() {
            let due = self.snapshots.schedules().filter(|it| self.is_due(it, now_ns));
            for snapshot in Vec::from_iter(due.map(|it| it.snapshot_at(now_ns))) {
                // After a refusal it stays due, and the leader reports that.
                self.take_snapshot(&snapshot, now_ns).ok();
            }
        }
    }

    fn settings_id(&self) -> u64 {
        self.policy().replica.as_ref().map_or(0, |it| it.settings)
    }

    fn drop_unused_settings(&mut self) {
        let id = self.settings_id();
        self.governance.source_settings.retain(|it| it.id == id);
    }

    pub(crate) fn store_settings(&mut self, part: &SettingsPart, session: SessionId) -> Outcome<()> {
        if self.feature_level() < REPLICA_LEVEL {
            return Err(Code::NotSupported.into());
        }
        let is_receiver = self.is_receiver(session);
        Denial::unless(is_receiver, Code::NotPermitted, "another process has taken over the replica")?;
        let fits = part.index < SETTINGS_PARTS_MAX && part.data.len() <= SettingsPart::BYTES_MAX;
        Denial::unless(fits, Code::TooBig, "the source's settings exceed 64 MiB")?;
        let last = self.governance.source_settings.last();
        let follows = |index| last.is_some_and(|it| (it.id, it.index) == (part.id, index));
        if part.id == self.settings_id() || !part.index.checked_sub(1).is_none_or(follows) {
            return Err(Code::Invalid.into());
        }
        if part.index == 0 {
            self.drop_unused_settings();
        }
        self.governance.source_settings.push(SettingsPart { data: Bytes::copy_from_slice(&part.data), ..*part });
        Ok(())
    }

    pub(crate) fn source_settings(&self) -> Result<impl Iterator<Item = &SettingsPart>, Code> {
        let parts = self.governance.source_settings.iter().filter(|it| it.id == self.settings_id());
        if self.feature_level() >= REPLICA_LEVEL { Ok(parts) } else { Err(Code::NotSupported) }
    }

    /// The directory of the shown snapshot that this request recreates, if an undone round had removed it.
    pub(crate) fn former_directory(&self, op: &CreateNode) -> Option<InodeId> {
        let replica = self.replica().filter(|it| it.is_restoring && op.kind() == Kind::Directory)?;
        let parent = self.live_directory(op.parent).ok().filter(|it| self.dentry(*it, &op.name).is_none())?;
        let former =
            self.dentry(tagged(replica.shown, parent), &op.name).filter(|it| it.kind == Kind::Directory)?.inode;
        (self.is_orphan(live(former)) || !self.inodes.contains(&live(former))).then_some(former)
    }

    /// Mounts and credentials know a directory by its number and its birth time.
    pub(crate) fn recreate_directory(
        &mut self,
        op: &CreateNode,
        former: InodeId,
        now_ns: i64,
    ) -> Outcome<MutateResponse> {
        let (id, former) = (live(former), self.inode(former)?);
        self.reap_orphans(&ReapOrphans { inodes: vec![id.0], max_extents: 1 }, now_ns)?;
        if self.inodes.contains(&id) {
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

    /// Whether a later round may need to know which files have shared their data. After a promotion, that is a failback.
    pub(crate) fn records_lenders(&self) -> bool {
        let policy = self.policy();
        let is_source = !policy.replications.is_empty() || policy.replica.is_some();
        is_source && self.replica().is_none() && self.feature_level() >= REPLICA_LEVEL
    }
}
