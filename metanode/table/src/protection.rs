//! Immutable and append-only inodes (chattr(1)). The kernel leaves them to a FUSE file system.
//!
//! Commits are not refused: their writes have returned. Mounts refuse to open and to write.

use super::namespace::with_attr;
use super::{Outcome, Table};
use holdfast_common::{InodeFlags, InodeId};
use holdfast_proto::meta::mutation::Op;
use holdfast_proto::meta::{Code, FallocateMode, MutateResponse, Protect, SetAttr};
use holdfast_proto::volume::manage::Change;
use holdfast_proto::{bookkeeping, housekeeping, leader_only};

impl Table {
    pub(super) fn protect(&mut self, op: &Protect, now_ns: i64) -> Outcome<MutateResponse> {
        let (id, wanted) = (InodeId(op.inode), InodeFlags::from_bits_retain(op.flags));
        self.inode(id)?;
        if !InodeFlags::PROTECTION.contains(wanted) {
            return Err(Code::NotSupported.into());
        }
        let ctime_ns = self.change_time(id, now_ns);
        let mut inode = self.known_mut(id)?;
        inode.flags = (inode.flags - InodeFlags::PROTECTION) | wanted;
        inode.ctime_ns = ctime_ns;
        Ok(with_attr(inode.attr(id)))
    }

    /// Refuses what a flag forbids. Whatever else is wrong with an operation is left to it.
    pub(super) fn check_protection(&self, op: &Op) -> Result<(), Code> {
        let has = |id, flags| self.inodes.get(&InodeId(id)).is_some_and(|inode| inode.flags.intersects(flags));
        let may_grow = |id| !has(id, InodeFlags::IMMUTABLE);
        let may_change = |id| !has(id, InodeFlags::PROTECTION);
        let may_remove = |parent, name: &[u8]| {
            self.lookup(InodeId(parent), name).ok().is_none_or(|named| may_change(parent) && may_change(named.inode))
        };
        let is_allowed = match op {
            Op::Create(op) => may_grow(op.parent),
            Op::Link(op) => may_grow(op.parent) && may_change(op.inode),
            Op::Unlink(op) => may_remove(op.parent, &op.name),
            Op::Rename(op) => {
                may_remove(op.parent, &op.name) && may_grow(op.new_parent) && may_remove(op.new_parent, &op.new_name)
            }
            Op::SetAttr(op) if only_touches(op) => may_grow(op.inode),
            Op::Fallocate(op) if op.mode() == FallocateMode::Allocate => may_grow(op.inode),
            Op::SetAttr(op) => may_change(op.inode),
            Op::Fallocate(op) => may_change(op.inode),
            Op::CopyRange(op) => may_change(op.inode),
            Op::SetXattr(op) => may_change(op.inode),
            Op::RemoveXattr(op) => may_change(op.inode),
            Op::SetAcl(op) => may_change(op.inode),
            Op::Manage(op) => match &op.change {
                // A restore checks the flags itself, and a removal is checked name by name.
                Some(Change::Restore(_) | Change::RemoveNames(_)) => true,
                // These change no name, content or permission of a live file.
                Some(Change::TakeSnapshot(_) | Change::SetSchedule(_) | Change::SetPolicy(_) | Change::Dedupe(_)) => {
                    true
                }
                Some(Change::Purge(_) | Change::ChargePurged(_) | housekeeping!()) | None => true,
            },
            // Each of their steps is checked.
            Op::Batch(_) | Op::Transact(_) => true,
            Op::Protect(_) | Op::Commit(_) | Op::NoteAccesses(_) | Op::SetStorage(_) => true,
            bookkeeping!() | leader_only!() => true,
        };
        if is_allowed { Ok(()) } else { Err(Code::NotPermitted) }
    }
}

/// Whether it does no more than an append would.
fn only_touches(op: &SetAttr) -> bool {
    let SetAttr { inode, atime_now, mtime_now, kill_suid_sgid, .. } = *op;
    *op == SetAttr { inode, atime_now, mtime_now, kill_suid_sgid, ..SetAttr::default() }
}
