//! The leader's part of a purge: which files are in use, and whether the disks leave room for the trash (decision 42).

use super::trash::missing_space;
use super::view::View;
use holdfast_common::InodeId;
use holdfast_proto::meta::mutation::Op;
use holdfast_proto::meta::{Code, MutateRequest};
use holdfast_proto::volume::manage::Change;
use holdfast_proto::volume::{Manage, Removal};

fn purge_in(request: &mut MutateRequest) -> Option<&mut Removal> {
    match request.mutation.as_mut()?.op.as_mut()? {
        Op::Manage(Manage { change: Some(Change::RemoveNames(op)) }) if op.is_purge => Some(op),
        _ => None,
    }
}

/// Notes in a purge which of its files may be in use. False while mounts that can open them unasked have not answered.
pub(super) fn prepare(view: &mut impl View, request: &mut MutateRequest) -> Result<bool, Code> {
    let Some(op) = purge_in(request) else { return Ok(true) };
    if view.table(|table| table.policy().trash_yields && missing_space(view, table).is_some()) {
        return Err(Code::NoSpace);
    }
    let (mut are_known, names) = (true, op.names.iter().take(Removal::NAMES_MAX));
    op.inodes_in_use.clear();
    for inode in names.map(|it| InodeId(it.inode)) {
        let is_used = view.attendance(|it| it.is_open(inode) || it.uses.has(inode));
        let is_known = is_used || view.leases(|it| it.knows_opens_of(inode));
        are_known &= is_known;
        op.inodes_in_use.extend((is_used || !is_known).then_some(inode.0));
    }
    Ok(are_known)
}
