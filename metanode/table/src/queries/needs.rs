//! The leases that an operation needs on inodes and names.

use crate::Table;
use bytes::Bytes;
use holdfast_common::InodeId;
use holdfast_proto::effects::{Effect, Use};
use holdfast_proto::lease::ByteRange;
use holdfast_proto::meta::mutation::Op;
use holdfast_proto::snapshots::{DIRECTORY_NAME, live};
use std::fmt::Debug;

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
    op.effects().into_iter().for_each(|effect| add_needs(effect, table, &mut needs));
    needs.into_iter().filter(|(inode, _)| *inode != 0).map(|(inode, need)| (InodeId(inode), need)).collect()
}

fn add_needs(effect: Effect<'_>, table: &Table, needs: &mut Vec<(u64, Need)>) {
    let name = |parent: u64, name: &Bytes| (parent, Need::Name(name.clone()));
    let named = |parent: u64, name: &Bytes| (table.entry(InodeId(parent), name).inode, Need::Attributes);
    let index = |directory: u64| (directory, Need::Name(DIRECTORY_NAME.into()));
    let trashed = |id| table.trash.inode_of(id).unwrap_or_default();
    match effect {
        Effect::Inode(inode, how) => {
            if matches!(how, Use::Lock) {
                needs.extend(table.ancestry.parents_of(InodeId(inode)).flat_map(|parent| pinned_from(parent, table)));
            }
            needs.push((inode, Need::of(how)));
        }
        Effect::Create(op) if op.unnamed => {}
        Effect::Create(op) => {
            needs.push(name(op.parent, &op.name));
            match table.former_directory(op) {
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
            if table.declared_lock(trashed(op.id)).is_some() {
                needs.extend(pinned_from(InodeId(op.parent), table));
            }
        }
        Effect::Purge(id) => needs.push((trashed(id).0, Need::Touch)),
        Effect::AccessTimes(accesses) => needs.extend(accesses.iter().map(|access| (access.inode, Need::Touch))),
        Effect::SnapshotIndex(directory) => needs.push(index(directory)),
        Effect::UnlistSnapshot(id) => {
            needs.extend(table.snapshots.starting_at(id).next().map(|it| index(it.directory)))
        }
        Effect::Transaction(op) => {
            for step in op.ops() {
                step.effects().into_iter().for_each(|effect| add_needs(effect, table, needs));
            }
        }
        Effect::Removal(op) => needs.extend(table.needs_of_removal(op)),
        Effect::TakeSnapshot | Effect::SetPolicy(_) | Effect::Administer | Effect::Batch => {}
    }
}

/// The directories that a new lock pins. No mount may have deferred their renaming.
fn pinned_from(directory: InodeId, table: &Table) -> impl Iterator<Item = (u64, Need)> {
    table.ancestry.upward(directory).take_while(|it| !table.ancestry.is_pinned(*it)).map(|it| (it.0, Need::Look))
}
