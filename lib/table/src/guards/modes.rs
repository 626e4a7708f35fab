//! Refuses changes of snapshots, and those that the volume's mode forbids.

use super::Check;
use super::crossing::check_crossing;
use crate::Denial;
use crate::level::{REPLICA_LEVEL, RULES_LEVEL};
use crate::state::{ExtentMaps, Quotas, View, is_upload};
use holdfast_common::{InodeFlags, InodeId, SessionId};
use holdfast_proto::effects::{Effect, Use};
use holdfast_proto::meta::{Code, FileCommit};
use holdfast_proto::snapshots::tag_of;
use holdfast_proto::volume::Mode;

pub(super) fn permit(mode: Mode, inodes: [u64; 2], only_adds: impl FnOnce() -> bool) -> Check {
    match mode {
        _ if inodes.iter().any(|inode| tag_of(InodeId(*inode)) != 0) => {
            Err(Denial::read_only("a snapshot cannot be changed"))
        }
        Mode::ReadWrite => Ok(()),
        Mode::AppendOnly => Denial::unless(only_adds(), Code::NotPermitted, "the volume is append-only"),
        Mode::ReadOnly => Err(Denial::read_only("the volume's mode forbids changes")),
        Mode::Replica => Err(Denial::read_only("the volume is a replica")),
    }
}

pub(super) fn check(
    view: View<'_>,
    quotas: &Quotas,
    effects: &[Effect<'_>],
    session: SessionId,
    was_buffered: bool,
) -> Check {
    if view.volume.feature_level() < RULES_LEVEL {
        return Ok(());
    }
    let mode = view.volume.mode_for(session, was_buffered);
    let add_to = |inode| permit(mode, [inode; 2], || true);
    effects.iter().try_for_each(|effect| match *effect {
        Effect::Inode(inode, how) => match how {
            Use::Link if tag_of(InodeId(inode)) != 0 => Err(Denial::crossing("the file is in a snapshot")),
            Use::Size { bytes: offset, .. } | Use::Zero(offset) | Use::Copy(offset) => {
                permit(mode, [inode; 2], || ends_by(view, inode, offset))
            }
            // It changes no content, so a read-only volume can still move to cheaper disks.
            Use::Storage if mode == Mode::ReadOnly => permit(Mode::ReadWrite, [inode; 2], || true),
            Use::Times | Use::Attributes { .. } | Use::Record(_) | Use::Flags(_) => add_to(inode),
            Use::Storage | Use::Allocate => add_to(inode),
            // The new name, the record or the commit is checked.
            Use::Link | Use::Lock | Use::Commit(_) => Ok(()),
            Use::Read | Use::Placement | Use::Indirect => Ok(()),
        },
        Effect::Create(op) => add_to(op.parent),
        Effect::AddName(parent, _) => add_to(parent),
        Effect::Restore(op) => add_to(op.parent),
        Effect::RemoveName(parent, name) => {
            permit(mode, [parent; 2], || view.path_in(parent, name).is_some_and(|path| is_upload(&path)))
        }
        Effect::Rename(op) => {
            permit(mode, [op.parent, op.new_parent], || false).and_then(|()| check_crossing(view, quotas, op, session))
        }
        Effect::AccessTimes(_) | Effect::Transaction(_) => add_to(0),
        Effect::TakeSnapshot if mode == Mode::Replica => check_replica_snapshot(view, session),
        Effect::TakeSnapshot | Effect::SnapshotIndex(_) | Effect::UnlistSnapshot(_) | Effect::Purge(_) => Ok(()),
        Effect::SetPolicy(_) | Effect::Administer | Effect::Removal(_) | Effect::Copies(_) | Effect::Batch => Ok(()),
    })
}

/// Whether a file may be changed from this offset on in an append-only volume.
fn ends_by(view: View<'_>, inode: u64, offset: u64) -> bool {
    view.namespace
        .inodes()
        .get(&InodeId(inode))
        .is_none_or(|it| it.size_bytes <= offset || it.flags.contains(InodeFlags::LINKABLE))
}

/// In an append-only volume it may fill a hole: another mount may have extended the file since the write was accepted.
pub(crate) fn check_commit(view: View<'_>, extents: &ExtentMaps, session: SessionId, file: &FileCommit) -> Check {
    let keeps_data = |from: u64, bytes| {
        ends_by(view, file.inode, from)
            || extents.live(InodeId(file.inode), from, from.saturating_add(bytes)).next().is_none()
    };
    permit(view.volume.mode_for(session, true), [file.inode; 2], || {
        file.extents.iter().all(|it| keeps_data(it.file_offset, it.length_bytes))
    })
}

/// During a round, a snapshot needs a spare id of the shown one. The leader's own wait for the end of the round.
fn check_replica_snapshot(view: View<'_>, session: SessionId) -> Result<(), Denial> {
    match view.volume.replica() {
        _ if view.volume.feature_level() < REPLICA_LEVEL => Err(Denial::read_only("the volume is a replica")),
        Some(replica) if replica.is_at_rest() => Ok(()),
        _ if session.0 == 0 => Err(Code::Unavailable.into()),
        Some(replica) if view.snapshots.get(replica.shown).is_some_and(|it| it.spare_ids > 0) => Ok(()),
        _ => Err(Denial::read_only("the replica has an unfinished round; try again when that has ended")),
    }
}
