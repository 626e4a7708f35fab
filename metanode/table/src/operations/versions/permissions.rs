//! Takes from a version the permissions that its directories withheld, because it may return into new ones.

use super::KEPT_MAX;
use crate::records::Inode;
use crate::{Outcome, Table};
use holdfast_common::{AclKind, InodeFlags, InodeId};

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
