//! Attributes and truncation.

use super::namespace::with_attr;
use crate::records::Inode;
use crate::state::PAGE;
use crate::{Outcome, Table};
use holdfast_common::limits::{ACCESSES_MAX, FILE_BYTES_MAX};
use holdfast_common::{InodeFlags, InodeId};
use holdfast_proto::meta::{Code, Kind, MutateResponse, NoteAccesses, OwnerIds, Protect, SetAttr};

impl Table {
    pub(super) fn protect(&mut self, op: &Protect, now_ns: i64) -> Outcome<MutateResponse> {
        let (id, wanted) = (InodeId(op.inode), InodeFlags::from_bits_retain(op.flags));
        self.view().inode(id)?;
        if !InodeFlags::PROTECTION.contains(wanted) {
            return Err(Code::NotSupported.into());
        }
        let mut inode = self.changed_mut(id, now_ns)?;
        inode.flags = (inode.flags - InodeFlags::PROTECTION) | wanted;
        Ok(with_attr(inode.attr(id)))
    }

    pub(crate) fn set_attr(&mut self, op: &SetAttr, now_ns: i64) -> Outcome<MutateResponse> {
        let id = InodeId(op.inode);
        let inode = self.inode_of_owner(id, op.if_owner)?;
        if changes_nothing(op) {
            return Ok(with_attr(inode.attr(id)));
        }
        if let Some(size_bytes) = op.size_bytes {
            may_have_size(inode.kind, size_bytes)?;
            self.extents.may_cut(id, self.pieces_max.0)?;
        }
        if let Some(size_bytes) = op.size_bytes {
            self.truncate(id, size_bytes, op.is_first_overwrite, now_ns)?;
        }
        if op.size_bytes.is_some() || op.uid.is_some() || op.gid.is_some() {
            self.kill_capability(id);
        }
        if let Some(mode) = op.mode {
            self.set_mode(id, mode & 0o7777)?;
        }
        self.note_redating(id, op.atime_ns.into_iter().chain(op.mtime_ns).min());
        let (ctime_ns, stamper) = (self.view().change_time(id, now_ns), self.scratch.stamper);
        let mut inode = self.known_mut(id)?;
        stamper.keep(&mut inode);
        inode.uid = op.uid.unwrap_or(inode.uid);
        inode.gid = op.gid.unwrap_or(inode.gid);
        if op.kill_suid_sgid {
            inode.kill_suid_sgid();
        }
        inode.atime_ns = chosen_time(op.atime_now, op.atime_ns, now_ns).unwrap_or(inode.atime_ns);
        inode.mtime_ns = chosen_time(op.mtime_now, op.mtime_ns, now_ns).unwrap_or(inode.mtime_ns);
        inode.ctime_ns = op.ctime_ns.filter(|_| ctime_ns == now_ns).map_or(ctime_ns, |given_ns| given_ns.min(now_ns));
        Ok(with_attr(inode.attr(id)))
    }

    /// A mount has judged its caller by this owner.
    pub(super) fn inode_of_owner(&self, id: InodeId, owner: Option<OwnerIds>) -> Outcome<Inode> {
        let inode = self.view().inode(id)?;
        if owner.is_none_or(|ids| (ids.uid, ids.gid) == (inode.uid, inode.gid)) {
            Ok(inode)
        } else {
            Err(Code::Changed.into())
        }
    }

    pub(super) fn note_accesses(&mut self, op: &NoteAccesses, now_ns: i64) -> Outcome<MutateResponse> {
        if op.accesses.len() > ACCESSES_MAX {
            return Err(Code::Invalid.into());
        }
        for access in &op.accesses {
            self.note_redating(InodeId(access.inode), Some(access.atime_ns.min(now_ns)));
            if let Some(mut inode) = self.namespace.inode_mut(InodeId(access.inode)) {
                self.scratch.stamper.used(&mut inode);
                inode.atime_ns = access.atime_ns.min(now_ns);
            }
        }
        Ok(MutateResponse::default())
    }

    /// Sets the size of a file. Bytes cut off are gone: growing again shows zeros.
    fn truncate(&mut self, id: InodeId, size_bytes: u64, is_first_overwrite: bool, now_ns: i64) -> Outcome<()> {
        let former_bytes = self.namespace.known(id)?.size_bytes;
        if size_bytes <= former_bytes {
            self.thin_allocated(id, size_bytes.div_ceil(PAGE)..u64::MAX)?;
        }
        // All of the content is discarded, even if this edit has written it.
        self.before_edit(id, self.harm_from(id, size_bytes, is_first_overwrite || size_bytes == 0), now_ns)?;
        if size_bytes < former_bytes {
            self.unmap(id, size_bytes, u64::MAX, now_ns)?;
        }
        // As on other file systems, setting the size it has gives back what is allocated behind the end.
        if size_bytes <= former_bytes {
            self.edit_map(id, &mut Vec::new(), |map| map.deallocate(size_bytes.div_ceil(PAGE)..u64::MAX))?;
        }
        let mut inode = self.edited_mut(id)?;
        inode.size_bytes = size_bytes;
        inode.truncate_generation += 1;
        inode.touch(now_ns);
        Ok(())
    }
}

/// Whether an inode of this kind may be given this size.
pub(super) fn may_have_size(kind: Kind, size_bytes: u64) -> Result<(), Code> {
    match kind {
        Kind::File if size_bytes > FILE_BYTES_MAX => Err(Code::FileTooLarge),
        Kind::File => Ok(()),
        Kind::Directory => Err(Code::IsDirectory),
        Kind::Unknown | Kind::Symlink | Kind::Fifo | Kind::Socket | Kind::CharDevice | Kind::BlockDevice => {
            Err(Code::Invalid)
        }
    }
}

fn changes_nothing(op: &SetAttr) -> bool {
    *op == SetAttr { inode: op.inode, ..SetAttr::default() }
}

fn chosen_time(is_now: bool, given_ns: Option<i64>, now_ns: i64) -> Option<i64> {
    if is_now { Some(now_ns) } else { given_ns }
}
