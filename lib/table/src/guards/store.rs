//! Keeps the clients of a bucket's files from changing `.s3`, and those of any volume from taking its name.

use super::Check;
use crate::Denial;
use crate::state::View;
use holdfast_common::InodeId;
use holdfast_proto::bucket::STORE;
use holdfast_proto::effects::{Effect, Use};
use holdfast_proto::meta::Code;

fn is_store(parent: u64, name: &[u8]) -> bool {
    parent == InodeId::ROOT.0 && name == STORE.as_bytes()
}

/// Any volume can become a bucket, and a gateway cannot serve one in which the name is taken.
pub(super) fn check_name(effects: &[Effect<'_>]) -> Check {
    let takes_name = |effect: &Effect<'_>| match *effect {
        Effect::Create(op) => is_store(op.parent, &op.name),
        Effect::AddName(parent, name) => is_store(parent, name),
        Effect::Rename(op) => is_store(op.new_parent, &op.new_name),
        Effect::Restore(op) => is_store(op.parent, &op.name),
        _ => false,
    };
    Denial::unless(!effects.iter().any(takes_name), Code::NotPermitted, "the name .s3 is reserved for the S3 gateway")
}

/// A file in `.s3` may also be open or have other names. Changing its content is allowed, and leaves a copy in its place there.
pub(super) fn check(view: View<'_>, store: InodeId, effects: &[Effect<'_>]) -> Check {
    let is_outside = |inode| !view.namespace.ancestry().is_within(InodeId(inode), store);
    let is_free = |parent: u64, name: &[u8]| is_outside(parent) && !is_store(parent, name);
    let is_allowed = |effect: &Effect<'_>| match *effect {
        Effect::Inode(inode, how) => match how {
            Use::Record(_) | Use::Lock => is_outside(inode),
            Use::Times | Use::Attributes { .. } | Use::Flags(_) | Use::Storage => {
                view.directory(InodeId(inode)).is_err() || is_outside(inode)
            }
            Use::Size { .. } | Use::Allocate | Use::Zero(_) | Use::Copy(_) | Use::Commit(_) => true,
            Use::Read | Use::Placement | Use::Indirect | Use::Link => true,
        },
        Effect::Create(op) => is_free(op.parent, &op.name),
        Effect::AddName(parent, name) | Effect::RemoveName(parent, name) => is_free(parent, name),
        Effect::Rename(op) => is_free(op.parent, &op.name) && is_free(op.new_parent, &op.new_name),
        Effect::Restore(op) => is_free(op.parent, &op.name),
        Effect::Purge(_) | Effect::AccessTimes(_) | Effect::SnapshotIndex(_) | Effect::UnlistSnapshot(_) => true,
        Effect::TakeSnapshot | Effect::SetPolicy(_) | Effect::Administer => true,
        Effect::Transaction(_) | Effect::Removal(_) | Effect::Copies(_) | Effect::Batch => true,
    };
    Denial::unless(effects.iter().all(is_allowed), Code::NotPermitted, "the directory .s3 belongs to the S3 gateway")
}
