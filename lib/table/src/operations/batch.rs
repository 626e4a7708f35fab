//! Deferred changes of a mount, applied in order as one entry (R21, decision 23).
//!
//! The mount has already shown their results, so it chooses their inode numbers and times.

use crate::level::BATCH_LEVEL;
use crate::{Broken, Outcome, Table};
use holdfast_common::limits::{BATCH_CHANGES_MAX, RESERVED_INODES_MAX};
use holdfast_common::{InodeId, SessionId};
use holdfast_proto::meta::mutation::Op;
use holdfast_proto::meta::{Batch, Code, CopyRange, Deferred, MutateResponse, ReserveInodes};
use holdfast_proto::timeline::{CORRECTION_NS_MIN, DEFERRED_AHEAD_NS_MAX};

/// Furthest that a change may be ahead of a table without a timeline. Mounts follow the leader's clock, but the leader may have changed.
const CLOCK_SKEW_NS_MAX: i64 = 3_600_000_000_000;

impl Table {
    /// Whether the feature level allows deferred changes.
    pub fn takes_batches(&self) -> bool {
        self.feature_level() >= BATCH_LEVEL
    }

    /// Whether a session may have deferred changes. A new leader must wait for such a session.
    pub fn may_defer(&self, session: SessionId) -> bool {
        self.sessions.known(session).is_ok_and(|session| session.inodes.end != 0)
    }

    /// Whether a session may give this number to a new inode.
    pub fn is_reserved_for(&self, session: SessionId, inode: InodeId) -> bool {
        self.sessions.known(session).is_ok_and(|session| session.inodes.contains(&inode.0))
    }

    pub(super) fn reserve_inodes(&mut self, op: &ReserveInodes, session: SessionId) -> Outcome<MutateResponse> {
        if !self.takes_batches() || !(1..=RESERVED_INODES_MAX).contains(&op.count) {
            return Err(Code::Invalid.into());
        }
        self.check_inodes_left(op.count)?;
        let first_inode = self.namespace.take_inodes(op.count.into());
        self.sessions.set_inodes(session, first_inode..self.next_inode().0)?;
        Ok(MutateResponse { first_inode, ..MutateResponse::default() })
    }

    /// The commit and the sequel of a batch are executed as if they were the next entries, so a refusal leaves in place what precedes
    /// it (decision 18).
    pub(super) fn execute_with_commit(
        &mut self,
        op: &Op,
        session: SessionId,
        now_ns: i64,
    ) -> Result<MutateResponse, Broken> {
        let Op::Batch(batch) = op else { return self.execute(op, session, now_ns) };
        let sequel = batch.sequel().filter(|it| match it {
            Op::Rename(_) => self.takes_ordered_batches(),
            _ => self.takes_batched_attributes(),
        });
        let mut response = match sequel {
            None => self.execute(op, session, now_ns)?,
            Some(_) if batch.changes.is_empty() => MutateResponse::default(),
            // The guards and the feed would see the sequel too early.
            Some(_) => {
                self.execute(&Op::Batch(Batch { rename: None, set_attr: None, ..batch.clone() }), session, now_ns)?
            }
        };
        let next_ns = |table: &Self| table.last_time_ns().saturating_add(1).max(now_ns);
        let Some(commit) = batch.commit().filter(|_| response.code() == Code::Ok && self.takes_first_syncs()) else {
            return Ok(response);
        };
        // The mount has shown the times of the writes, like those of the changes.
        let written_ns = batch.files.iter().map(|file| file.mtime_ns).max();
        let written_ns = written_ns.filter(|_| !batch.changes.is_empty() && self.takes_ordered_batches());
        let shown_ns = written_ns.map_or(now_ns, |it| it.min(now_ns.saturating_add(DEFERRED_AHEAD_NS_MAX)));
        response.commits = self.execute(&commit, session, next_ns(self).max(shown_ns))?.commits;
        let committed_count = response.commits.iter().filter(|it| it.code() == Code::Ok).count();
        if let Some(sequel) = sequel.filter(|_| committed_count == batch.files.len()) {
            let done = self.execute(&sequel, session, next_ns(self))?;
            let (is_ok, is_rename) = (done.code() == Code::Ok, matches!(sequel, Op::Rename(_)));
            (response.has_renamed, response.has_set_attr) = (is_ok && is_rename, is_ok && !is_rename);
            (response.attr, response.other_attr) = (done.attr, done.other_attr);
        }
        Ok(response)
    }

    /// Applies all changes or none (D3). The mount has checked them, so a refusal means a defect.
    pub(crate) fn batch(&mut self, op: &Batch, session: SessionId, now_ns: i64) -> Outcome<MutateResponse> {
        if !self.may_defer(session) || op.changes.len() > BATCH_CHANGES_MAX {
            return Err(Code::Invalid.into());
        }
        // A refused change has no effect, except for a short copy. The rollback makes every write copy its pages.
        let has_copy = op.changes.iter().any(|change| matches!(change.op(), Some(Op::CopyRange(_))));
        let before = (op.changes.len() > 1 || has_copy).then(|| self.clone());
        self.scratch.batch_ns = Some(now_ns);
        for change in &op.changes {
            let time_ns = match self.volume.timeline() {
                Some(_) if change.time_ns.saturating_sub(now_ns) > CORRECTION_NS_MIN => now_ns.max(self.last_time_ns()),
                _ => change.time_ns.min(now_ns.saturating_add(CLOCK_SKEW_NS_MAX)),
            };
            let uid = change.mutation.as_ref().and_then(|it| it.uid);
            if let Err(fault) = self.as_user(uid, |table| table.apply_deferred(change, session, time_ns)) {
                if let Some(before) = before {
                    *self = before;
                }
                return Err(fault);
            }
            self.volume.set_last_time(self.last_time_ns().max(time_ns));
        }
        Ok(MutateResponse::default())
    }

    fn apply_deferred(&mut self, change: &Deferred, session: SessionId, time_ns: i64) -> Outcome<()> {
        let op = change.op().ok_or(Code::Invalid)?;
        let effects = op.effects();
        self.check_guards(op, &effects, session, true)?;
        let response = match op {
            Op::Create(op)
                if op.exclusive && !op.unnamed && self.sessions.known(session)?.inodes.contains(&change.new_inode) =>
            {
                let created = self.create_named(op, Some(InodeId(change.new_inode)), time_ns)?;
                self.sessions.set_inodes(session, change.new_inode + 1..self.sessions.known(session)?.inodes.end)?;
                Ok(created)
            }
            Op::Unlink(op) => self.unlink(op, time_ns),
            Op::Rename(op) if op.whiteout.is_none() => self.rename(op, time_ns),
            Op::SetAttr(op) if op.size_bytes.is_none() => self.set_attr(op, time_ns),
            Op::SetAcl(op) => self.set_acl(op, time_ns),
            _ if !self.takes_ordered_batches() => Err(Code::Invalid.into()),
            Op::SetAttr(op) => self.set_attr(op, time_ns),
            Op::Link(op) => self.link(op, time_ns),
            Op::SetXattr(op) => self.set_xattr(op, time_ns),
            Op::CopyRange(op) => self.deferred_copy(op, time_ns),
            _ => Err(Code::Invalid.into()),
        }?;
        self.note_interference(&effects, session);
        self.feed(op, &effects, &response, session, time_ns);
        Ok(())
    }

    /// Like a commit, it may precede a quota of the volume that its mount has not heard of.
    fn deferred_copy(&mut self, op: &CopyRange, time_ns: i64) -> Outcome<MutateResponse> {
        let ignored_quotas = self.scratch.ignores_quotas;
        self.scratch.ignores_quotas |= self.volume.is_quota_pending;
        let copied = self.copy_range(op, time_ns);
        self.scratch.ignores_quotas = ignored_quotas;
        copied.and_then(|it| if it.covered_bytes == op.length_bytes { Ok(it) } else { Err(Code::Invalid.into()) })
    }
}
