//! A directory that the cache has whole, read in place: copying its names takes longer than the kernel needs for them.

use super::{FileSystem, attributes_of, kind_of};
use crate::core::Core;
use crate::core::namespace::Names;
use crate::core::time::Moment;
use crate::{Attributes, NodeKind};
use holdfast_common::InodeId;

/// A directory as the leader would list it now.
pub struct CachedDirectory<'a> {
    /// Of the directory itself.
    pub attributes: Attributes,
    /// The inode that ".." leads to.
    pub parent: InodeId,
    /// Cookie of the last entry; 0 if there is none.
    pub last_cookie: u64,
    names: &'a Names,
    core: &'a Core,
    now: Moment,
}

/// A [`crate::DirectoryEntry`] whose name stays in the cache.
#[derive(Clone, Copy, Debug)]
pub struct CachedEntry<'a> {
    /// Raw bytes, without a slash or a zero.
    pub name: &'a [u8],
    /// Number of the inode it refers to.
    pub inode: InodeId,
    /// `None` for a kind that this build does not know.
    pub kind: Option<NodeKind>,
    /// Stable for the entry's life.
    pub cookie: u64,
}

impl CachedDirectory<'_> {
    /// Entries behind a cookie, in the order of their cookies.
    pub fn entries(&self, after_cookie: u64) -> impl Iterator<Item = CachedEntry<'_>> + Clone {
        self.names.behind(after_cookie).map(|(&cookie, listed)| CachedEntry {
            name: &listed.name,
            inode: InodeId(listed.inode),
            kind: kind_of(listed.kind).ok(),
            cookie,
        })
    }

    /// See [`FileSystem::are_newly_lent`].
    #[must_use]
    pub fn is_newly_lent(&self, inode: InodeId) -> bool {
        self.core.cache.loans.is_newly_lent(inode, self.now)
    }
}

impl FileSystem {
    /// Notes a listing, and says whether to lend its entries to the kernel. False while mounts compete for names. Asks nobody.
    #[must_use]
    pub fn lends_entries(&self, directory: InodeId) -> bool {
        self.mounted.shell.with(|core, now| core.cache.loans.contention.admit_listing(directory, now))
    }

    /// Looks at a directory, if a lease vouches for all its names. Asks nobody.
    ///
    /// `look` runs under the mount's lock. It must be short, and must not call this file system.
    pub fn with_directory<T>(&self, inode: InodeId, look: impl FnOnce(CachedDirectory<'_>) -> Option<T>) -> Option<T> {
        self.mounted.shell.with(|core, now| {
            core.cache.note_names_used(inode, usize::MAX, now);
            let (attr, names) = core.cache.whole_directory(inode, now)?;
            let last_cookie = names.behind(0).next_back().map_or(0, |(cookie, _)| *cookie);
            let attributes = attributes_of(attr).ok()?;
            look(CachedDirectory { attributes, parent: names.parent, last_cookie, names, core, now })
        })
    }
}
