//! Follows inodes into and out of a bucket's histories, whoever moves them.
//!
//! Quotas read a flag instead of an inode's path, so that neither a moved directory nor a new feature level changes their usage unseen.

use super::VISITED_MAX;
use crate::{Broken, Outcome, Table};
use holdfast_common::{InodeFlags, InodeId};
use holdfast_proto::meta::Kind;

/// The directories of `.s3` that have no versions. Commands prepare histories in others than the index.
const UPLOADS: [&str; 2] = ["uploads", "parts"];

impl Table {
    /// Whether the entries of a directory are histories or older versions.
    pub(super) fn holds_versions(&self, directory: InodeId) -> bool {
        let Some(store) = self.scratch.any_store else { return false };
        let mut below = None;
        for above in self.namespace.ancestry().upward(directory) {
            if above == store {
                return below.is_some() && UPLOADS.iter().all(|name| self.descend(store, name) != below);
            }
            below = Some(above);
        }
        false
    }

    fn has_flag(&self, id: InodeId, flags: InodeFlags) -> bool {
        self.namespace.inodes().get(&id).is_some_and(|it| it.flags.intersects(flags))
    }

    /// Whether it has names, and all of them are among the versions.
    fn is_only_version(&self, id: InodeId) -> bool {
        let mut parents = self.namespace.ancestry().parents_of(id).peekable();
        parents.peek().is_some() && parents.all(|it| self.holds_versions(it))
    }

    pub(super) fn mark_older(&mut self, id: InodeId, is_older: bool) -> Result<(), Broken> {
        if self.has_flag(id, InodeFlags::OLDER_VERSION) != is_older {
            self.known_mut(id)?.flags.set(InodeFlags::OLDER_VERSION, is_older);
        }
        Ok(())
    }

    /// After an inode has got a name in this directory.
    pub(crate) fn note_place(&mut self, id: InodeId, parent: InodeId) -> Result<(), Broken> {
        let marks = InodeFlags::OLDER_VERSION | InodeFlags::WITHHELD;
        if !self.holds_versions(parent) {
            if self.has_flag(id, marks) {
                self.known_mut(id)?.flags -= marks;
            }
        } else if !self.has_flag(id, InodeFlags::OLDER_VERSION) && self.is_only_version(id) {
            self.mark_older(id, true)?;
        }
        Ok(())
    }

    /// After a client has removed one of its names from this directory.
    pub(crate) fn note_departure(&mut self, id: InodeId, parent: InodeId) -> Outcome<()> {
        let Some(store) = self.scratch.any_store.filter(|_| self.kind_of(id) == Some(Kind::File)) else {
            return Ok(());
        };
        let ancestry = self.namespace.ancestry();
        if ancestry.is_within(parent, store) {
            return Ok(());
        }
        // The restore of an object creates its directories as a put does.
        let is_deleted_object =
            self.scratch.locking.is_some() && self.trash.has(id) && ancestry.parents_of(id).next().is_none();
        let is_older = self.is_only_version(id);
        self.mark_older(id, is_older)?;
        if (is_older || is_deleted_object) && !self.scratch.is_mirroring { self.withhold(id, parent) } else { Ok(()) }
    }

    /// Must precede a rename. A version without the flag still has all its permissions, and loses them when it returns to its key.
    pub(crate) fn before_version_return(&mut self, id: InodeId, from: InodeId, to: InodeId) -> Outcome<()> {
        let Some(store) = self.scratch.any_store.filter(|_| self.scratch.locking.is_some()) else { return Ok(()) };
        let returns = self.kind_of(id) == Some(Kind::File) && self.holds_versions(from) && !self.holds_versions(to);
        if !returns || self.has_flag(id, InodeFlags::OLDER_VERSION) {
            return Ok(());
        }
        // Without another name, it left its key below feature level 25, and its directories at that time are unknown.
        let is_unknown = self.is_only_version(id) && self.is_newer_place(to, from)?;
        let withheld = if is_unknown { 0o077 } else { self.withheld_from_names(store, id)? };
        self.narrow(id, withheld & !self.withheld_in(to, id)?).map(drop)
    }

    /// After a rename. Only a transaction that knows Object Lock moves versions between the places of their keys.
    pub(crate) fn note_version_move(&mut self, id: InodeId, from: InodeId, to: InodeId) -> Outcome<()> {
        if self.scratch.locking.is_none() {
            return Ok(());
        }
        match (self.holds_versions(from), self.holds_versions(to), self.kind_of(id)) {
            (false, true, Some(Kind::File)) if self.has_flag(id, InodeFlags::OLDER_VERSION) => self.withhold(id, from),
            (false, true, Some(Kind::Directory)) => {
                let versions = Vec::from_iter(self.versions_in(id).take(VISITED_MAX));
                versions.into_iter().try_for_each(|(_, it)| Ok(self.note_place(it, id)?))
            }
            _ => Ok(()),
        }
    }
}
