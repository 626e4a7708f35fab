//! The inodes and names that each operation touches, and how.
//!
//! The checks of inode flags, volume modes, Object Lock and quotas, the change feed, leases and the client's cache all match
//! exhaustively on [`Effect`] and [`Use`]. An operation that is described here is therefore subject to all of them.
//! Tables replay their logs through these descriptions, so changing one for an existing operation needs a new feature level.

use crate::lease::ByteRange;
use crate::meta::mutation::Op;
use crate::meta::{Access, CreateNode, FallocateMode, FileCommit, Rename, SetAttr, Transact};
use crate::volume::manage::Change;
use crate::volume::{Manage, NameCopies, Policy, Removal, Restore};
use crate::{RECORD_XATTR, bookkeeping};
use bytes::Bytes;
use smallvec::{SmallVec, smallvec};

/// The effects of one operation, in the order in which they are checked.
pub type Effects<'a> = SmallVec<[Effect<'a>; 2]>;

/// One thing that an operation does.
#[derive(Clone, Copy, Debug)]
pub enum Effect<'a> {
    /// Reads or changes an inode.
    Inode(u64, Use<'a>),
    /// Creates an inode, or opens the file that already has the name.
    Create(&'a CreateNode),
    /// Adds a name for an existing inode to a directory.
    AddName(u64, &'a Bytes),
    /// Removes a name from a directory.
    RemoveName(u64, &'a Bytes),
    /// Moves a name, or exchanges two.
    Rename(&'a Rename),
    /// Gives a name to an entry of the trash.
    Restore(&'a Restore),
    /// Deletes this entry of the trash.
    Purge(u64),
    /// Sets access times, which no lease covers.
    AccessTimes(&'a [Access]),
    /// Changes the `.snapshots` of this directory.
    SnapshotIndex(u64),
    /// Removes this snapshot from its directory's `.snapshots`.
    UnlistSnapshot(u64),
    /// Takes a snapshot.
    TakeSnapshot,
    /// Replaces the volume's policy.
    SetPolicy(&'a Policy),
    /// An administrator's change, which may move usage between quota accounts.
    Administer,
    /// Runs steps, each of which is checked as an operation of its own.
    Transaction(&'a Transact),
    /// Removes names, each of which is checked as an unlink.
    Removal(&'a Removal),
    /// Copies names out of a snapshot, each of which is checked as a create.
    Copies(&'a NameCopies),
    /// Applies a mount's deferred changes, each of which is checked as an operation of its own.
    Batch,
}

/// The way in which an operation uses an inode.
#[derive(Clone, Copy, Debug)]
pub enum Use<'a> {
    /// Reads it.
    Read,
    /// Changes only where its data is stored, or which quota it counts against.
    Placement,
    /// Changes it through steps that are checked separately, or frees data that is no longer visible.
    Indirect,
    /// Changes no more than an append would: sets its times to now, and clears its set-ID bits.
    Times,
    /// Changes its permissions, times or extended attributes.
    Attributes {
        /// Whether it also sets the user or the group.
        sets_owner: bool,
    },
    /// Adds a hard link to it.
    Link,
    /// Sets or removes the record that describes it as an S3 object.
    Record(Option<&'a Bytes>),
    /// Starts to enforce the Object Lock in that record.
    Lock,
    /// Replaces its chattr(1) flags with these.
    Flags(u32),
    /// Sets its storage class or compression.
    Storage,
    /// Truncates or extends it, and may change its attributes.
    Size {
        /// The new size.
        bytes: u64,
        /// Whether it also sets the user or the group.
        sets_owner: bool,
    },
    /// Allocates space, and leaves its data as it is.
    Allocate,
    /// Replaces its data with zeros, from this offset.
    Zero(u64),
    /// Replaces its data with that of another file, from this offset.
    Copy(u64),
    /// Commits writes that have already returned. The commit checks each file itself.
    Commit(&'a FileCommit),
}

fn each<'a>(inodes: impl IntoIterator<Item = u64>, how: Use<'a>) -> impl Iterator<Item = Effect<'a>> {
    inodes.into_iter().map(move |inode| Effect::Inode(inode, how))
}

fn commits(files: &[FileCommit]) -> impl Iterator<Item = Effect<'_>> {
    files.iter().map(|file| Effect::Inode(file.inode, Use::Commit(file)))
}

impl Op {
    /// Describes the operation.
    #[must_use]
    pub fn effects(&self) -> Effects<'_> {
        const ATTRIBUTES: Use<'_> = Use::Attributes { sets_owner: false };
        let only = |inode, how| smallvec![Effect::Inode(inode, how)];
        match self {
            Self::Create(op) => smallvec![Effect::Create(op)],
            Self::Link(op) => smallvec![Effect::AddName(op.parent, &op.name), Effect::Inode(op.inode, Use::Link)],
            Self::Unlink(op) => smallvec![Effect::RemoveName(op.parent, &op.name)],
            Self::Rename(op) => smallvec![Effect::Rename(op)],
            Self::SetAttr(op) => only(op.inode, op.inode_use()),
            Self::SetXattr(op) if op.name == RECORD_XATTR => only(op.inode, Use::Record(Some(&op.value))),
            Self::RemoveXattr(op) if op.name == RECORD_XATTR => only(op.inode, Use::Record(None)),
            Self::SetXattr(op) => only(op.inode, ATTRIBUTES),
            Self::RemoveXattr(op) => only(op.inode, ATTRIBUTES),
            Self::SetAcl(op) => only(op.inode, ATTRIBUTES),
            Self::Protect(op) => only(op.inode, Use::Flags(op.flags)),
            Self::SetStorage(op) => each(op.inodes.iter().copied(), Use::Storage).collect(),
            Self::Fallocate(op) if op.mode() == FallocateMode::Allocate => only(op.inode, Use::Allocate),
            Self::Fallocate(op) => only(op.inode, Use::Zero(op.offset)),
            Self::CopyRange(op) => {
                smallvec![Effect::Inode(op.inode, Use::Copy(op.offset)), Effect::Inode(op.from_inode, Use::Read)]
            }
            Self::Commit(op) => commits(&op.files).collect(),
            Self::NoteAccesses(op) => smallvec![Effect::AccessTimes(&op.accesses)],
            Self::Batch(op) => {
                let changed = each(op.inodes.iter().copied(), Use::Indirect);
                let rename = op.rename.as_deref().map(Effect::Rename);
                let set_attr = op.set_attr.as_deref().map(|it| Effect::Inode(it.inode, it.inode_use()));
                [Effect::Batch]
                    .into_iter()
                    .chain(changed)
                    .chain(commits(&op.files))
                    .chain(rename.or(set_attr))
                    .collect()
            }
            Self::Transact(op) => ([Effect::Transaction(op)].into_iter())
                .chain(each(op.uncharged.iter().copied(), Use::Placement))
                .chain(each(op.locked().iter().copied(), Use::Lock))
                .chain(each(op.guarded(), Use::Read))
                .collect(),
            Self::Manage(op) => op.effects(),
            // The leader's own steps wait for no mount, and no quota refuses them.
            Self::Maintain(op) => (op.effects().into_iter())
                .filter(|it| !matches!(it, Effect::Administer | Effect::SnapshotIndex(_) | Effect::UnlistSnapshot(_)))
                .collect(),
            Self::Repack(op) => each(op.moves.iter().map(|moved| moved.inode), Use::Placement).collect(),
            Self::FreeDead(op) => each(op.inodes.iter().copied(), Use::Indirect).collect(),
            bookkeeping!()
            | Self::ExpireHolds(_)
            | Self::BindSession(_)
            | Self::ExpireSessions(_)
            | Self::MarkSessions(_)
            | Self::ReapOrphans(_)
            | Self::AddGroups(_)
            | Self::VacateSlot(_)
            | Self::SetGroupState(_)
            | Self::ForgetChunks(_)
            | Self::RaiseFloor(_)
            | Self::Configure(_)
            | Self::RaiseFeatureLevel(_)
            | Self::Swept(_)
            | Self::AssignSlot(_)
            | Self::FillSlot(_)
            | Self::TakeChunks(_)
            | Self::MoveDisk(_) => Effects::new(),
        }
    }
}

impl Manage {
    fn effects(&self) -> Effects<'_> {
        let mut effects: Effects<'_> = match &self.change {
            Some(Change::RemoveNames(op)) => return smallvec![Effect::Removal(op)],
            Some(Change::CopyNames(op)) => return smallvec![Effect::Copies(op)],
            Some(Change::Restore(op)) => smallvec![Effect::Restore(op)],
            Some(Change::TakeSnapshot(it)) => smallvec![Effect::TakeSnapshot, Effect::SnapshotIndex(it.directory)],
            Some(Change::SetSchedule(it)) => smallvec![Effect::SnapshotIndex(it.directory)],
            Some(Change::DeleteSnapshot(id)) => smallvec![Effect::UnlistSnapshot(*id)],
            Some(Change::SetPolicy(policy)) => smallvec![Effect::SetPolicy(policy)],
            Some(Change::Purge(op)) => op.ids.iter().copied().map(Effect::Purge).collect(),
            Some(Change::ChargePurged(op)) => each(op.inodes.iter().copied(), Use::Placement).collect(),
            Some(Change::Dedupe(op)) => each(op.redirects().iter().map(|it| it.inode), Use::Placement).collect(),
            Some(
                Change::StoreSettings(_)
                | Change::RaiseBarrier(_)
                | Change::PassBarrier(_)
                | Change::HoldSnapshot(_)
                | Change::HoldMounted(_)
                | Change::RetireSnapshot(_)
                | Change::ReleaseSnapshot(_)
                | Change::SetQuota(_)
                | Change::RemoveQuota(_)
                | Change::SetPurgeRule(_)
                | Change::WriteOff(_)
                | Change::CountQuota(_)
                | Change::Tick(_)
                | Change::NoteUses(_)
                | Change::MergeHistory(_),
            )
            | None => Effects::new(),
        };
        effects.push(Effect::Administer);
        effects
    }
}

impl SetAttr {
    fn inode_use(&self) -> Use<'static> {
        let Self { inode, atime_now, mtime_now, kill_suid_sgid, .. } = *self;
        let sets_owner = self.uid.or(self.gid).is_some();
        match self.size_bytes {
            Some(bytes) => Use::Size { bytes, sets_owner },
            None if *self == Self { inode, atime_now, mtime_now, kill_suid_sgid, ..Self::default() } => Use::Times,
            None => Use::Attributes { sets_owner },
        }
    }
}

impl FileCommit {
    /// The bytes that it may change. Its extents ascend, or the table refuses it.
    /// An append may land anywhere, because a truncation may precede it.
    #[must_use]
    pub fn written(&self) -> ByteRange {
        match self.extents.first().zip(self.extents.last()).filter(|_| !self.appends) {
            Some((first, last)) => ByteRange {
                start: first.file_offset,
                end: last.file_offset.saturating_add(last.length_bytes).max(self.size_at_least),
            },
            None => ByteRange::ALL,
        }
    }
}
