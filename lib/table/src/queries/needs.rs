//! The leases that an operation needs on inodes and names.

use crate::Table;
use crate::records::dentry_probe;
use crate::state::{Ancestry, Trash, View};
use bytes::Bytes;
use holdfast_common::InodeId;
use holdfast_proto::effects::{Effect, Use};
use holdfast_proto::lease::ByteRange;
use holdfast_proto::meta::mutation::Op;
use holdfast_proto::snapshots::{DIRECTORY_NAME, live};
use holdfast_proto::volume::{NameCopies, Removal, RemovedName};
use std::collections::BTreeSet;

/// Use that an operation makes of an inode.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Need {
    /// Reads it: nobody may hold data back.
    Look,
    /// Changes what no promise covers: the access time, the place of data. Caches are recalled, and nobody waits for that.
    Touch,
    /// Changes attributes.
    Attributes,
    /// Changes attributes and content.
    Content,
    /// Changes attributes, and content within this range.
    Write(ByteRange),
    /// Changes attributes and this name of a directory.
    Name(Bytes),
}

impl Need {
    /// Bytes that no other session may buffer meanwhile.
    pub fn bytes(&self) -> ByteRange {
        if let Self::Write(range) = self { *range } else { ByteRange::ALL }
    }

    fn of(how: Use<'_>) -> Self {
        match how {
            Use::Read => Self::Look,
            Use::Placement => Self::Touch,
            Use::Indirect | Use::Times | Use::Attributes { .. } | Use::Link => Self::Attributes,
            Use::Record(_) | Use::Lock | Use::Flags(_) | Use::Storage => Self::Attributes,
            Use::Size { .. } | Use::Allocate | Use::Zero(_) | Use::Copy(_) => Self::Content,
            Use::Commit(file) => Self::Write(file.written()),
        }
    }
}

/// Needs of an operation, by the inodes that its names lead to now.
pub fn needs_of(op: &Op, table: &Table) -> Vec<(InodeId, Need)> {
    let mut needs = Vec::new();
    op.effects().into_iter().for_each(|effect| add_needs(effect, table.view(), &table.trash, &mut needs));
    if let Op::Batch(batch) = op {
        needs.extend(batch.changes.iter().filter_map(|change| match change.op()? {
            Op::SetAttr(op) => op.size_bytes.map(|_| (op.inode, Need::Content)),
            Op::CopyRange(op) => Some((op.inode, Need::Content)),
            _ => None,
        }));
    }
    needs.into_iter().filter(|(inode, _)| *inode != 0).map(|(inode, need)| (InodeId(inode), need)).collect()
}

fn add_needs(effect: Effect<'_>, view: View<'_>, trash: &Trash, needs: &mut Vec<(u64, Need)>) {
    let name = |parent: u64, name: &Bytes| (parent, Need::Name(name.clone()));
    let named = |parent: u64, name: &Bytes| (view.entry(InodeId(parent), name).inode, Need::Attributes);
    let ancestry = view.namespace.ancestry();
    let index = |directory: u64| (directory, Need::Name(DIRECTORY_NAME.into()));
    let trashed = |id| trash.inode_of(id).unwrap_or_default();
    match effect {
        Effect::Inode(inode, how) => {
            if matches!(how, Use::Lock) {
                needs.extend(ancestry.parents_of(InodeId(inode)).flat_map(|parent| pinned_from(parent, ancestry)));
            }
            needs.push((inode, Need::of(how)));
        }
        Effect::Create(op) if op.unnamed => {}
        Effect::Create(op) => {
            needs.push(name(op.parent, &op.name));
            match view.former_directory(op) {
                Some(former) => needs.push((live(former).0, Need::Attributes)),
                None if op.exclusive => {}
                None => needs.push(named(op.parent, &op.name)),
            }
        }
        Effect::AddName(parent, it) => needs.push(name(parent, it)),
        Effect::RemoveName(parent, it) => needs.extend([name(parent, it), named(parent, it)]),
        Effect::Rename(op) => {
            for (parent, it) in [(op.parent, &op.name), (op.new_parent, &op.new_name)] {
                needs.extend([name(parent, it), named(parent, it)]);
            }
        }
        Effect::Restore(op) => {
            needs.extend([name(op.parent, &op.name), (trashed(op.id).0, Need::Attributes)]);
            if view.declared_lock(trashed(op.id)).is_some() {
                needs.extend(pinned_from(InodeId(op.parent), ancestry));
            }
        }
        Effect::Purge(id) => needs.push((trashed(id).0, Need::Touch)),
        Effect::AccessTimes(accesses) => needs.extend(accesses.iter().map(|access| (access.inode, Need::Touch))),
        Effect::SnapshotIndex(directory) => needs.push(index(directory)),
        Effect::UnlistSnapshot(id) => needs.extend(view.snapshots.starting_at(id).next().map(|it| index(it.directory))),
        Effect::Transaction(op) => {
            for step in op.ops() {
                step.effects().into_iter().for_each(|effect| add_needs(effect, view, trash, needs));
            }
        }
        Effect::Removal(op) => needs.extend(needs_of_removal(ancestry, op)),
        Effect::Copies(op) => {
            let valid =
                op.names.iter().take(NameCopies::NAMES_MAX).filter(|it| dentry_probe(InodeId(op.to), it).is_ok());
            needs.extend(valid.map(|it| name(op.to, it)));
        }
        Effect::TakeSnapshot | Effect::SetPolicy(_) | Effect::Administer | Effect::Batch => {}
    }
}

/// The directories that a new lock pins. No mount may have deferred their renaming.
fn pinned_from(directory: InodeId, ancestry: &Ancestry) -> impl Iterator<Item = (u64, Need)> {
    ancestry.upward(directory).take_while(|it| !ancestry.is_pinned(*it)).map(|it| (it.0, Need::Look))
}

/// Includes the directories up to the top: another mount may have deferred a rename or a change of mode there.
fn needs_of_removal(ancestry: &Ancestry, op: &Removal) -> Vec<(u64, Need)> {
    let (top, mut seen, mut needs) = (op.requester.as_ref().map_or(0, |by| by.top), BTreeSet::new(), Vec::new());
    // A user chooses the names, and the reply's grant would make the mount cache `..` as absent.
    let is_valid = |it: &&RemovedName| dentry_probe(InodeId(it.parent), &it.name).is_ok();
    for it in op.names.iter().take(Removal::NAMES_MAX).filter(is_valid) {
        needs.extend([(it.parent, Need::Name(it.name.clone())), (it.inode, Need::Attributes)]);
        seen.insert(it.parent);
    }
    for parent in seen.clone().into_iter().filter(|it| *it != top) {
        for above in ancestry.upward(InodeId(parent)).skip(1).take_while(|it| seen.insert(it.0)) {
            needs.push((above.0, Need::Look));
            if above.0 == top {
                break;
            }
        }
    }
    needs
}
