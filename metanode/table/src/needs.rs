//! Inodes and names that an operation depends on, or changes.

use crate::Table;
use bytes::Bytes;
use holdfast_common::InodeId;
use holdfast_proto::bookkeeping;
use holdfast_proto::lease::ByteRange;
use holdfast_proto::meta::FileCommit;
use holdfast_proto::meta::mutation::Op;
use holdfast_proto::snapshots::{DIRECTORY_NAME, live};
use holdfast_proto::volume::manage::Change;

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
}

/// The table refuses extents that do not ascend. An append may land anywhere, because a truncation may precede it.
fn written(file: &FileCommit) -> ByteRange {
    match file.extents.first().zip(file.extents.last()).filter(|_| !file.appends) {
        Some((first, last)) => ByteRange {
            start: first.file_offset,
            end: last.file_offset.saturating_add(last.length_bytes).max(file.size_at_least),
        },
        None => ByteRange::ALL,
    }
}

/// Needs of an operation, by the inodes that its names lead to now.
pub fn needs_of(op: &Op, table: &Table) -> Vec<(InodeId, Need)> {
    let name = |parent: u64, name: &Bytes| (parent, Need::Name(name.clone()));
    let named = |parent: u64, name: &Bytes| (table.entry(InodeId(parent), name).inode, Need::Attributes);
    let needs = match op {
        Op::Create(op) if op.unnamed => Vec::new(),
        Op::Create(op) => match table.former_directory(op) {
            Some(former) => vec![name(op.parent, &op.name), (live(former).0, Need::Attributes)],
            None if op.exclusive => vec![name(op.parent, &op.name)],
            None => vec![name(op.parent, &op.name), named(op.parent, &op.name)],
        },
        Op::Link(op) => vec![name(op.parent, &op.name), (op.inode, Need::Attributes)],
        Op::Unlink(op) => vec![name(op.parent, &op.name), named(op.parent, &op.name)],
        Op::Rename(op) => [(op.parent, &op.name), (op.new_parent, &op.new_name)]
            .into_iter()
            .flat_map(|(parent, its)| [name(parent, its), named(parent, its)])
            .collect(),
        Op::SetAttr(op) if op.size_bytes.is_some() => vec![(op.inode, Need::Content)],
        Op::SetAttr(op) => vec![(op.inode, Need::Attributes)],
        Op::SetXattr(op) => vec![(op.inode, Need::Attributes)],
        Op::RemoveXattr(op) => vec![(op.inode, Need::Attributes)],
        Op::SetAcl(op) => vec![(op.inode, Need::Attributes)],
        Op::Protect(op) => vec![(op.inode, Need::Attributes)],
        Op::SetStorage(op) => op.inodes.iter().map(|inode| (*inode, Need::Attributes)).collect(),
        Op::Commit(op) => op.files.iter().map(|file| (file.inode, Need::Write(written(file)))).collect(),
        Op::Fallocate(op) => vec![(op.inode, Need::Content)],
        Op::CopyRange(op) => vec![(op.inode, Need::Content), (op.from_inode, Need::Look)],
        Op::NoteAccesses(op) => op.accesses.iter().map(|access| (access.inode, Need::Touch)).collect(),
        Op::Repack(op) => op.moves.iter().map(|moved| (moved.inode, Need::Touch)).collect(),
        Op::Transact(op) => {
            let steps = op.ops().flat_map(|step| needs_of(&step, table)).map(|(inode, need)| (inode.0, need));
            let uncharged = op.uncharged.iter().map(|inode| (*inode, Need::Touch));
            let locked = op.locked().iter().flat_map(|inode| {
                let above = table.ancestry.parents_of(InodeId(*inode)).flat_map(|parent| pinned_from(parent, table));
                above.chain([(*inode, Need::Attributes)])
            });
            steps.chain(uncharged).chain(locked).chain(op.guarded().map(|inode| (inode, Need::Look))).collect()
        }
        Op::Manage(op) => op.change.iter().flat_map(|change| managed(change, table)).collect(),
        Op::Maintain(op) => op
            .change
            .iter()
            .filter(|it| matches!(it, Change::Purge(_) | Change::ChargePurged(_)))
            .flat_map(|it| managed(it, table))
            .collect(),
        Op::Batch(op) => {
            let files = op.files.iter().map(|file| (file.inode, Need::Write(written(file))));
            op.inodes.iter().map(|inode| (*inode, Need::Attributes)).chain(files).collect()
        }
        Op::FreeDead(op) => op.inodes.iter().map(|inode| (*inode, Need::Attributes)).collect(),
        bookkeeping!()
        | Op::ExpireHolds(_)
        | Op::BindSession(_)
        | Op::ExpireSessions(_)
        | Op::ReapOrphans(_)
        | Op::AddGroups(_)
        | Op::VacateSlot(_)
        | Op::SetGroupState(_)
        | Op::ForgetChunks(_)
        | Op::RaiseFloor(_)
        | Op::Configure(_)
        | Op::RaiseFeatureLevel(_)
        | Op::Swept(_)
        | Op::AssignSlot(_)
        | Op::FillSlot(_)
        | Op::TakeChunks(_)
        | Op::MoveDisk(_) => Vec::new(),
    };
    needs.into_iter().filter(|(inode, _)| *inode != 0).map(|(inode, need)| (InodeId(inode), need)).collect()
}

/// The directories that a new lock pins. No mount may have deferred their renaming.
fn pinned_from(directory: InodeId, table: &Table) -> impl Iterator<Item = (u64, Need)> {
    table.ancestry.upward(directory).take_while(|it| !table.ancestry.is_pinned(*it)).map(|it| (it.0, Need::Look))
}

fn managed(change: &Change, table: &Table) -> Vec<(u64, Need)> {
    let index = |directory| vec![(directory, Need::Name(DIRECTORY_NAME.into()))];
    let trashed = |id: &u64| table.trash.inode_of(*id).unwrap_or_default().0;
    match change {
        Change::TakeSnapshot(it) => index(it.directory),
        Change::SetSchedule(it) => index(it.directory),
        Change::DeleteSnapshot(id) => index(table.snapshots.starting_at(*id).next().map_or(0, |it| it.directory)),
        Change::Restore(op) => {
            let mut needs = vec![(op.parent, Need::Name(op.name.clone())), (trashed(&op.id), Need::Attributes)];
            if table.declared_lock(InodeId(trashed(&op.id))).is_some() {
                needs.extend(pinned_from(InodeId(op.parent), table));
            }
            needs
        }
        Change::RemoveNames(op) => table.needs_of_removal(op),
        Change::Purge(op) => op.ids.iter().map(|id| (trashed(id), Need::Touch)).collect(),
        Change::ChargePurged(op) => op.inodes.iter().map(|inode| (*inode, Need::Touch)).collect(),
        Change::Dedupe(op) => op.redirects().iter().map(|it| (it.inode, Need::Touch)).collect(),
        Change::SetPolicy(_)
        | Change::StoreSettings(_)
        | Change::RaiseBarrier(_)
        | Change::PassBarrier(_)
        | Change::HoldSnapshot(_)
        | Change::HoldMounted(_)
        | Change::RetireSnapshot(_)
        | Change::ReleaseSnapshot(_)
        | Change::SetQuota(_)
        | Change::RemoveQuota(_)
        | Change::CountQuota(_)
        | Change::Tick(_)
        | Change::MergeHistory(_) => Vec::new(),
    }
}
