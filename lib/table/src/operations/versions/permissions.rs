//! Takes from a version the permissions that its directories withheld, because it may return into new ones.

use super::KEPT_MAX;
use crate::records::Inode;
use crate::{Outcome, Table};
use holdfast_common::{AclKind, InodeFlags, InodeId};
use holdfast_proto::bucket::Role;
use holdfast_proto::meta::Kind;

const WITHHELD_SHIFT: u32 = InodeFlags::WITHHELD.bits().trailing_zeros();

impl Table {
    /// The permission bits of a file that have no effect for some user, because of this directory or one above it.
    pub(super) fn withheld_in(&self, parent: InodeId, id: InodeId) -> Outcome<u32> {
        let Inode { gid, flags, .. } = self.namespace.known(id)?;
        let withheld = |it: InodeId| {
            let directory = self.view().inode(it).ok()?;
            Some(match directory.mode & 0o011 {
                _ if self.view().acl(it, AclKind::Access).is_some_and(|acl| !acl.grants_group_class(1)) => 0o077,
                0o011 => 0,
                0o010 if directory.gid == gid && !flags.contains(InodeFlags::ACCESS_ACL) => 0o007,
                _ => 0o077,
            })
        };
        let above = self.namespace.ancestry().upward(parent).filter(|it| *it != InodeId::ROOT);
        Ok(above.filter_map(withheld).fold(0, |all, bits| all | bits))
    }

    /// The same for all its names outside `.s3`.
    pub(super) fn withheld_from_names(&self, store: InodeId, id: InodeId) -> Outcome<u32> {
        let ancestry = self.namespace.ancestry();
        let mut parents = ancestry.parents_of(id).take(KEPT_MAX).filter(|it| !ancestry.is_within(*it, store));
        parents.try_fold(0, |all, parent| Ok(all | self.withheld_in(parent, id)?))
    }

    /// Whether a directory above a key is younger than its history, and so may have replaced a private one.
    pub(super) fn is_newer_place(&self, parent: InodeId, history: InodeId) -> Outcome<bool> {
        let begun_ns = self.namespace.known(history)?.btime_ns;
        let mut above = self.namespace.ancestry().upward(parent).filter(|it| *it != InodeId::ROOT);
        Ok(above.any(|it| self.view().inode(it).is_ok_and(|it| it.btime_ns > begun_ns)))
    }

    /// For a file whose first name is among the versions, as after an import. It is treated as if it had left its key.
    pub(crate) fn withhold_imported(&mut self, id: InodeId, history: InodeId, name: &[u8]) -> Outcome<()> {
        if self.scratch.locking.is_none() || !self.holds_versions(history) {
            return Ok(());
        }
        let role = self.view().recorded_path_in(history.0, name).map(|path| Role::of(&path, false));
        let Some(Role::Version(key)) = role else { return Ok(()) };
        let mut parent = InodeId::ROOT;
        for name in key.rsplit_once('/').into_iter().flat_map(|(above, _)| above.split('/')) {
            match self.view().dentry(parent, name.as_bytes()) {
                Some(dentry) if dentry.kind == Kind::Directory => parent = dentry.inode,
                _ => break,
            }
        }
        self.withhold(id, parent)
    }

    /// Clears these permission bits. Returns those that the file had.
    pub(super) fn narrow(&mut self, id: InodeId, bits: u32) -> Outcome<u32> {
        let mode = self.namespace.known(id)?.mode;
        if mode & bits != 0 {
            self.set_mode(id, mode & !bits)?;
        }
        Ok(mode & bits)
    }

    /// For a file that has lost its last name outside `.s3`, in this directory.
    pub(super) fn withhold(&mut self, id: InodeId, parent: InodeId) -> Outcome<()> {
        let lost = self.narrow(id, self.withheld_in(parent, id)?)?;
        if lost != 0 && self.trash.has(id) {
            self.known_mut(id)?.flags |= InodeFlags::from_bits_retain(lost << WITHHELD_SHIFT);
        }
        Ok(())
    }

    /// Must precede a restore from the trash. An implicit directory may have been created in place of a private one.
    pub(crate) fn return_withheld(&mut self, id: InodeId, parent: InodeId) -> Outcome<()> {
        let Inode { mode, flags, .. } = self.namespace.known(id)?;
        let lost = (flags & InodeFlags::WITHHELD).bits() >> WITHHELD_SHIFT;
        if lost == 0 || self.holds_versions(parent) {
            return Ok(());
        }
        let is_implicit = self.view().stored_record(parent).is_implicit;
        self.set_mode(id, mode | if is_implicit { lost & self.withheld_in(parent, id)? } else { lost })
    }
}
