//! Notes in a restore's hold that another session has changed its directory (decision 29).

use crate::Table;
use crate::level::INTERFERENCE_LEVEL;
use holdfast_common::{InodeId, SessionId};
use holdfast_proto::effects::{Effect, Use};
use holdfast_proto::snapshots::RESTORE_HOLD;
use holdfast_proto::volume::SnapshotHold;

impl Table {
    /// Follows each successful operation.
    pub(super) fn note_interference(&mut self, effects: &[Effect<'_>], session: SessionId) {
        let is_watched = |hold: &SnapshotHold| {
            hold.directory != 0 && hold.name == RESTORE_HOLD && hold.session != session.0 && !hold.is_disturbed
        };
        let is_hit = |hold: &SnapshotHold| {
            is_watched(hold) && effects.iter().any(|effect| self.changes_below(InodeId(hold.directory), effect))
        };
        if session.0 == 0 || self.feature_level() < INTERFERENCE_LEVEL || !self.volume.rewrites().any(is_hit) {
            return;
        }
        let mut all = self.volume.snapshot_holds.clone();
        all.iter_mut().for_each(|hold| hold.is_disturbed |= is_hit(hold));
        self.volume.set_snapshot_holds(all);
    }

    /// A restore ends by setting the attributes of its top, and gateways keep their own state in `.s3`, so neither counts.
    fn changes_below(&self, top: InodeId, effect: &Effect<'_>) -> bool {
        let is_within = |inode, directory| self.namespace.ancestry().is_within(InodeId(inode), directory);
        let counts =
            |inode| is_within(inode, top) && self.view().store_directory().is_none_or(|store| !is_within(inode, store));
        match *effect {
            Effect::Inode(inode, how) => match how {
                Use::Times | Use::Attributes { .. } | Use::Record(_) | Use::Flags(_) | Use::Storage | Use::Link => {
                    inode != top.0 && counts(inode)
                }
                Use::Size { .. } | Use::Allocate | Use::Zero(_) | Use::Copy(_) | Use::Commit(_) => counts(inode),
                Use::Read | Use::Placement | Use::Indirect | Use::Lock => false,
            },
            Effect::Create(op) => counts(op.parent),
            Effect::AddName(parent, _) | Effect::RemoveName(parent, _) => counts(parent),
            Effect::Rename(op) => counts(op.parent) || counts(op.new_parent),
            Effect::Restore(op) => counts(op.parent),
            // Each step is an operation of its own.
            Effect::Transaction(_) | Effect::Removal(_) | Effect::Copies(_) | Effect::Batch => false,
            Effect::Purge(_) | Effect::AccessTimes(_) | Effect::SnapshotIndex(_) | Effect::UnlistSnapshot(_) => false,
            Effect::TakeSnapshot | Effect::SetPolicy(_) | Effect::Administer => false,
        }
    }
}
