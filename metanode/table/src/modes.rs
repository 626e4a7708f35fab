//! Refuses changes of snapshots, and those that the volume's mode forbids.

use super::paths::is_upload;
use super::{Denial, Table};
use holdfast_common::{InodeFlags, InodeId, SessionId};
use holdfast_proto::meta::mutation::Op;
use holdfast_proto::meta::{Code, FallocateMode, FileCommit};
use holdfast_proto::snapshots::tag_of;
use holdfast_proto::volume::manage::Change;
use holdfast_proto::volume::{Manage, Mode, Replica};
use holdfast_proto::{bookkeeping, housekeeping, leader_only};

type Check = Result<(), Denial>;

fn check(mode: Mode, inodes: [u64; 2], only_adds: impl FnOnce() -> bool) -> Check {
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

impl Table {
    /// `None` unless the volume is in replica mode.
    pub fn replica(&self) -> Option<&Replica> {
        self.policy().incoming()
    }

    /// Changes that a mount has buffered follow a new mode only after its barrier.
    pub(super) fn mode_for(&self, session: SessionId, was_buffered: bool) -> Mode {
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

    pub(super) fn check_mode(&self, op: &Op, session: SessionId, was_buffered: bool) -> Check {
        let mode = self.mode_for(session, was_buffered);
        let add_to = |inode| check(mode, [inode; 2], || true);
        let write = |inode, offset| check(mode, [inode; 2], || self.ends_by(inode, offset));
        match op {
            _ if !self.has_rules() => Ok(()),
            Op::Create(op) => add_to(op.parent),
            Op::Link(op) if tag_of(InodeId(op.inode)) != 0 => {
                add_to(op.parent).and(Err(Denial::crossing("the file is in a snapshot")))
            }
            Op::Link(op) => add_to(op.parent),
            Op::Unlink(op) => {
                check(mode, [op.parent; 2], || self.path_in(op.parent, &op.name).is_some_and(|path| is_upload(&path)))
            }
            Op::Rename(op) => {
                check(mode, [op.parent, op.new_parent], || false).and_then(|()| self.check_crossing(op, session))
            }
            Op::SetAttr(op) => write(op.inode, op.size_bytes.unwrap_or(u64::MAX)),
            Op::Fallocate(op) if op.mode() == FallocateMode::Allocate => add_to(op.inode),
            Op::Fallocate(op) => write(op.inode, op.offset),
            Op::CopyRange(op) => write(op.inode, op.offset),
            Op::SetXattr(op) => add_to(op.inode),
            Op::RemoveXattr(op) => add_to(op.inode),
            Op::SetAcl(op) => add_to(op.inode),
            Op::Protect(op) => add_to(op.inode),
            // It changes no content, so a read-only volume can still move to cheaper disks.
            Op::SetStorage(op) if mode == Mode::ReadOnly => {
                op.inodes.iter().try_for_each(|it| check(Mode::ReadWrite, [*it; 2], || true))
            }
            Op::SetStorage(op) => op.inodes.iter().copied().try_for_each(add_to),
            Op::NoteAccesses(_) | Op::Transact(_) => add_to(0),
            Op::Manage(Manage { change: Some(change) }) | Op::Maintain(Manage { change: Some(change) }) => match change
            {
                Change::Restore(op) => add_to(op.parent),
                Change::TakeSnapshot(_) if mode == Mode::Replica => self.check_replica_snapshot(session),
                Change::TakeSnapshot(_) | Change::SetSchedule(_) | Change::SetPolicy(_) | housekeeping!() => Ok(()),
                Change::Purge(_) | Change::ChargePurged(_) | Change::Dedupe(_) => Ok(()),
                // Each name is checked as an unlink.
                Change::RemoveNames(_) => Ok(()),
            },
            // Each file and each deferred change is checked.
            Op::Commit(_) | Op::Batch(_) => Ok(()),
            Op::Manage(Manage { change: None }) | bookkeeping!() | leader_only!() => Ok(()),
        }
    }

    /// Refuses retained files, and those in snapshots, read-only volumes and replicas.
    pub fn check_open_for_writing(&self, session: SessionId, inode: u64) -> Check {
        check(self.mode_for(session, false), [inode; 2], || true)?;
        self.check_unlocked(inode, session)
    }

    /// In an append-only volume it may fill a hole: another mount may have extended the file since the write was accepted.
    pub(super) fn check_commit(&self, session: SessionId, file: &FileCommit) -> Check {
        let keeps_data = |from: u64, bytes| {
            self.ends_by(file.inode, from)
                || self.extents.live(InodeId(file.inode), from, from.saturating_add(bytes)).next().is_none()
        };
        check(self.mode_for(session, true), [file.inode; 2], || {
            file.extents.iter().all(|it| keeps_data(it.file_offset, it.length_bytes))
        })
    }
}
