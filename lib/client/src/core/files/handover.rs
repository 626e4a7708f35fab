//! Converts handles and lost writes to records of the ledger, and back. Pure.

use super::inode::Inode;
use super::loss::{Guard, Loss};
use super::{Files, OpenFile};
use crate::core::formats::records::{Flags, Record, lost_with_process};
use crate::core::formats::saved::SavedFile;
use crate::core::{Key, Sabotage};
use crate::{Error, FileHandle, OpenMode};
use holdfast_common::InodeId;
use holdfast_proto::meta::{Attr, Kind};

impl Files {
    pub(crate) fn labels(&self) -> Vec<(FileHandle, u64)> {
        self.handles.iter().map(|(handle, file)| (FileHandle(*handle), file.label)).collect()
    }

    pub(crate) fn label(&mut self, handle: FileHandle, label: u64) {
        self.handles.entry(handle.0).and_modify(|file| file.label = label);
        self.touched.push(Key::Handle(handle.0));
    }

    pub(crate) fn handle_record(&self, handle: u64) -> Option<Record> {
        let file = self.handles.get(&handle)?;
        let revoked = Flags::LOCK_LOST.when(self.lost_locks.contains(&handle))
            | Flags::FILE_LOST.when(file.revoked.as_ref().is_some_and(|error| *error != Error::LockLost));
        let flags = Flags::READ.when(file.mode.read)
            | Flags::WRITE.when(file.mode.write)
            | Flags::APPEND.when(file.mode.append)
            | Flags::SYNC.when(file.mode.sync)
            | Flags::INHERITED.when(file.is_inherited)
            | Flags::REPORTED.when(file.has_reported)
            | Flags::NO_USE.when(!file.is_use)
            | Flags::of_loss(file.error.as_ref())
            | Flags::of_guard(file.guard).when(file.error.is_some())
            | revoked;
        Some(Record { flags, number: file.inode.0, label: file.label })
    }

    pub(crate) fn inode_flags(&self, id: InodeId) -> Flags {
        let Some(inode) = self.get(id) else { return Flags::empty() };
        let is_omitted = self.sabotage == Sabotage::ClosedFilesUnrecorded && inode.handles.is_empty();
        Flags::DIRTY.when(!inode.is_clean() && !is_omitted)
            | Flags::OUTDATED.when(inode.outdated_until.is_some())
            | Flags::of_loss(inode.loss.as_ref().map(|loss| &loss.error))
            | Flags::WRITE_LOSS_HEARD.when(inode.loss.as_ref().is_some_and(|loss| loss.was_heard))
            | inode.loss.as_ref().map_or(Flags::empty(), |loss| Flags::of_guard(loss.guard))
    }

    pub(crate) fn restore_handle(&mut self, handle: u64, Record { flags, number, label }: Record) {
        let [read, write, append, sync] =
            [Flags::READ, Flags::WRITE, Flags::APPEND, Flags::SYNC].map(|flag| flags.contains(flag));
        let lost_file = flags.contains(Flags::FILE_LOST).then_some(Error::SessionLost);
        let file = OpenFile {
            inode: InodeId(number),
            mode: OpenMode { read, write, append, sync },
            error: flags.loss(),
            is_inherited: flags.contains(Flags::INHERITED),
            guard: flags.guard(),
            revoked: lost_file.or(flags.contains(Flags::LOCK_LOST).then_some(Error::LockLost)),
            has_reported: flags.contains(Flags::REPORTED),
            is_use: !flags.contains(Flags::NO_USE),
            label,
            ..Default::default()
        };
        self.restored(file.inode).handles.insert(handle);
        self.handles.insert(handle, file);
        self.lost_locks.extend(flags.contains(Flags::LOCK_LOST).then_some(handle));
    }

    /// Follows the handles. Whatever was not durable is lost.
    pub(crate) fn restore_inode(&mut self, id: InodeId, flags: Flags) {
        if flags.contains(Flags::UNCREATED) {
            self.revoke_handles(id);
        }
        if flags.contains(Flags::OUTDATED) {
            self.outdate_pages((id, 0));
        }
        if !flags.intersects(Flags::WRITE_LOST | Flags::DIRTY) {
            return;
        }
        self.has_lost = true;
        let inode = self.restored(id);
        inode.loss = flags.loss().map(|error| Loss {
            error,
            was_heard: flags.contains(Flags::WRITE_LOSS_HEARD),
            guard: flags.guard(),
        });
        if inode.handles.is_empty() {
            self.remembered.push_back(id);
            self.restored_losses_count += 1;
        }
        if flags.contains(Flags::DIRTY) {
            self.lost(id, &lost_with_process());
        }
    }

    /// Unless its attributes were saved, it gets some that any answer replaces.
    fn restored(&mut self, id: InodeId) -> &mut Inode {
        self.inodes.entry(id).or_insert_with(|| {
            let mut inode = Inode::new(Attr { inode: id.0, kind: Kind::File.into(), ..Attr::default() }, self.sabotage);
            inode.doubt();
            // It may have been, so a close must commit.
            inode.was_truncated = true;
            inode
        })
    }

    pub(crate) fn save(&self) -> Vec<SavedFile> {
        let save = |inode: &Inode| SavedFile {
            attr: inode.attributes(),
            is_doubtful: inode.is_doubtful(),
            was_truncated: inode.was_truncated,
            is_mappable: Some(self.mappable.contains(&inode.id))
                .filter(|has_right| !(*has_right && inode.may_share_right)),
        };
        self.inodes.values().filter(|inode| !inode.handles.is_empty()).map(save).collect()
    }

    /// Precedes the records.
    pub(crate) fn restore(&mut self, saved: &[SavedFile]) {
        for file in saved {
            let mut inode = Inode::new(file.attr, self.sabotage);
            (inode.was_truncated, inode.may_share_right) = (file.was_truncated, file.is_mappable.is_none());
            if file.is_doubtful {
                inode.doubt();
            }
            self.mappable.extend(file.is_mappable.unwrap_or(true).then_some(inode.id));
            self.inodes.insert(inode.id, inode);
        }
    }

    /// The highest handle so far.
    pub(crate) fn last_handle(&self) -> u64 {
        self.next_handle
    }

    pub(crate) fn restore_last_handle(&mut self, handle: u64) {
        self.next_handle = handle;
    }
}

impl Flags {
    fn of_guard(guard: Guard) -> Self {
        Self::WRITE_REFUSED.when(guard == Guard::Gaps) | Self::TRUNCATED.when(guard == Guard::Off)
    }

    fn guard(self) -> Guard {
        match self {
            _ if self.contains(Self::TRUNCATED) => Guard::Off,
            _ if self.contains(Self::WRITE_REFUSED) => Guard::Gaps,
            _ => Guard::All,
        }
    }
}
