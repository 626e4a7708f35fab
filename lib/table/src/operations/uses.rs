//! Records the uses of files, which change nothing that programs, snapshots or the change feed see.

use crate::level::AGES_LEVEL;
use crate::records::seconds;
use crate::state::ages::{Ages, Stamper, shortest_after_s};
use crate::{Outcome, Table};
use holdfast_common::limits::ACCESSES_MAX;
use holdfast_common::{InodeId, SessionId};
use holdfast_proto::meta::{Code, SessionKind};
use holdfast_proto::snapshot::Aging;
use holdfast_proto::volume::Uses;

impl Table {
    /// The ages of its files.
    #[must_use]
    pub fn ages(&self) -> Ages<'_> {
        Ages::new(self.view(), self.storage())
    }

    pub(super) fn stamper_for(&self, session: SessionId, now_ns: i64) -> Stamper {
        let is_cloning = matches!(self.session_kind(session), Some(SessionKind::Command | SessionKind::Csi));
        Stamper { aging: self.volume.aging, now_s: seconds(now_ns), is_cloning }
    }

    /// Follows a change of the feature level.
    pub(crate) fn begin_aging(&mut self, begun_ns: i64) {
        if self.feature_level() >= AGES_LEVEL && self.volume.aging.is_none() {
            let shortest_after_s = shortest_after_s(self.storage());
            self.volume.set_aging(Aging { begun_ns, shortest_after_s, refined_ns: 0 });
        }
    }

    /// Uses up to now were recorded only with the former step.
    pub(super) fn note_step_change(&mut self, former_step_s: u32, now_ns: i64) {
        if let Some(aging) = self.volume.aging.filter(|_| self.ages().step_s() < former_step_s) {
            self.volume.set_aging(Aging { refined_ns: now_ns, ..aging });
        }
    }

    pub(super) fn note_uses(&mut self, op: &Uses, now_ns: i64) -> Outcome<()> {
        if op.inodes.len() > ACCESSES_MAX {
            return Err(Code::Invalid.into());
        }
        for id in op.inodes.iter().copied().map(InodeId) {
            if self.ages().is_due(id, now_ns) {
                self.note_redating(id, None);
                self.namespace.inode_mut(id).into_iter().for_each(|mut inode| self.scratch.stamper.used(&mut inode));
            }
        }
        Ok(())
    }
}
