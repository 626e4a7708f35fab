//! Immutable and append-only inodes (chattr(1)). The kernel leaves them to a FUSE file system.

use crate::state::View;
use holdfast_common::{InodeFlags, InodeId};
use holdfast_proto::effects::{Effect, Use};
use holdfast_proto::meta::Code;

/// Refuses what a flag forbids. Other errors are left to the operation.
pub(super) fn check(view: View<'_>, effects: &[Effect<'_>]) -> Result<(), Code> {
    let has = |id, flags| view.namespace.inodes().get(&InodeId(id)).is_some_and(|inode| inode.flags.intersects(flags));
    let may_grow = |id| !has(id, InodeFlags::IMMUTABLE);
    let may_change = |id| !has(id, InodeFlags::PROTECTION);
    let may_remove = |parent, name: &[u8]| {
        view.lookup(InodeId(parent), name).ok().is_none_or(|named| may_change(parent) && may_change(named.inode))
    };
    let is_allowed = |effect: &Effect<'_>| match *effect {
        Effect::Inode(inode, how) => match how {
            Use::Times | Use::Allocate => may_grow(inode),
            Use::Attributes { .. } | Use::Link | Use::Record(_) => may_change(inode),
            Use::Size { .. } | Use::Zero(_) | Use::Copy(_) => may_change(inode),
            // Its writes have returned. Mounts refuse to open and to write.
            Use::Commit(_) => true,
            Use::Read | Use::Placement | Use::Indirect | Use::Lock | Use::Flags(_) | Use::Storage => true,
        },
        Effect::Create(op) => may_grow(op.parent),
        Effect::AddName(parent, _) => may_grow(parent),
        Effect::RemoveName(parent, name) => may_remove(parent, name),
        Effect::Rename(op) => {
            may_remove(op.parent, &op.name) && may_grow(op.new_parent) && may_remove(op.new_parent, &op.new_name)
        }
        // It checks the flags itself.
        Effect::Restore(_) => true,
        // These change no name, content or permission of a live file.
        Effect::Purge(_) | Effect::AccessTimes(_) | Effect::SnapshotIndex(_) | Effect::UnlistSnapshot(_) => true,
        Effect::TakeSnapshot | Effect::SetPolicy(_) | Effect::Administer => true,
        Effect::Transaction(_) | Effect::Removal(_) | Effect::Copies(_) | Effect::Batch => true,
    };
    if effects.iter().all(is_allowed) { Ok(()) } else { Err(Code::NotPermitted) }
}
