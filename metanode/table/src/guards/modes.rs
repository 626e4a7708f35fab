//! Refuses changes of snapshots, and those that the volume's mode forbids.

use super::Check;
use crate::state::view::paths::is_upload;
use crate::{Denial, Table};
use holdfast_common::{InodeFlags, InodeId, SessionId};
use holdfast_proto::effects::{Effect, Use};
use holdfast_proto::meta::{Code, FileCommit};
use holdfast_proto::snapshots::tag_of;
use holdfast_proto::volume::{Mode, Replica};

fn permit(mode: Mode, inodes: [u64; 2], only_adds: impl FnOnce() -> bool) -> Check {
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

pub(super) fn check(table: &Table, effects: &[Effect<'_>], session: SessionId, was_buffered: bool) -> Check {
    if !table.has_rules() {
        return Ok(());
    }
    let mode = table.mode_for(session, was_buffered);
    let add_to = |inode| permit(mode, [inode; 2], || true);
    effects.iter().try_for_each(|effect| match *effect {
        Effect::Inode(inode, how) => match how {
            Use::Link if tag_of(InodeId(inode)) != 0 => Err(Denial::crossing("the file is in a snapshot")),
            Use::Size { bytes: offset, .. } | Use::Zero(offset) | Use::Copy(offset) => {
                permit(mode, [inode; 2], || table.ends_by(inode, offset))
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
            permit(mode, [parent; 2], || table.path_in(parent, name).is_some_and(|path| is_upload(&path)))
        }
        Effect::Rename(op) => {
            permit(mode, [op.parent, op.new_parent], || false).and_then(|()| table.check_crossing(op, session))
        }
        Effect::AccessTimes(_) | Effect::Transaction(_) => add_to(0),
        Effect::TakeSnapshot if mode == Mode::Replica => table.check_replica_snapshot(session),
        Effect::TakeSnapshot | Effect::SnapshotIndex(_) | Effect::UnlistSnapshot(_) | Effect::Purge(_) => Ok(()),
        Effect::SetPolicy(_) | Effect::Administer | Effect::Removal(_) | Effect::Batch => Ok(()),
    })
}

impl Table {
    /// `None` unless the volume is in replica mode.
    pub fn replica(&self) -> Option<&Replica> {
        self.policy().incoming()
    }

    /// Changes that a mount has buffered follow a new mode only after its barrier.
    pub(crate) fn mode_for(&self, session: SessionId, was_buffered: bool) -> Mode {
        match self.replica() {
            Some(replica) if replica.receiver == session.0 && session.0 != 0 => Mode::ReadWrite,
            _ if was_buffered => self.governance.commit_mode(),
            _ => self.policy().mode(),
        }
    }

    /// Whether a file may be changed from this offset on in an append-only volume.
    fn ends_by(&self, inode: u64, offset: u64) -> bool {
        self.inodes
            .get(&InodeId(inode))
            .is_none_or(|it| it.size_bytes <= offset || it.flags.contains(InodeFlags::LINKABLE))
    }

    /// Refuses retained files, and those in snapshots, read-only volumes and replicas.
    pub fn check_open_for_writing(&self, session: SessionId, inode: u64) -> Check {
        permit(self.mode_for(session, false), [inode; 2], || true)?;
        self.check_unlocked(inode, session)
    }

    /// In an append-only volume it may fill a hole: another mount may have extended the file since the write was accepted.
    pub(crate) fn check_commit(&self, session: SessionId, file: &FileCommit) -> Check {
        let keeps_data = |from: u64, bytes| {
            self.ends_by(file.inode, from)
                || self.extents.live(InodeId(file.inode), from, from.saturating_add(bytes)).next().is_none()
        };
        permit(self.mode_for(session, true), [file.inode; 2], || {
            file.extents.iter().all(|it| keeps_data(it.file_offset, it.length_bytes))
        })
    }
}
