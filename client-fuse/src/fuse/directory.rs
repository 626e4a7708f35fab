//! Listing a directory: "." and "..", cookies, and where the listing of an open directory ends.
//!
//! Offsets as the kernel sees them: 1 stands behind ".", 2 behind "..", an entry's cookie behind that entry. The kernel
//! asks with the last offset it took.
//!
//! A listing leaves out names that were made after it began, or a program that renames what it lists would never end. It begins at a
//! handle's first request, and at each one for offset 0: the kernel does not tell of rewinddir(3).
//!
//! While a program looks at one page, the next is fetched into the mount's cache.

use super::convert::{errno, kind_bits};
use holdfast_client::{Attributes, DirectoryEntry, FileSystem};
use holdfast_common::InodeId;
use holdfast_common::limits::FIRST_COOKIE;
use holdfast_fuse::answer::{Entry, Listed};
use holdfast_fuse::request::ReadDirectory;
use holdfast_fuse::{Handle, Result};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::task::JoinHandle;

const BEHIND_SELF: u64 = 1;
const BEHIND_PARENT: u64 = 2;
const _: () = assert!(BEHIND_PARENT < FIRST_COOKIE);

/// Guessed length of a name. Entries that do not fit are fetched again.
const NAME_BYTES_GUESS: usize = 16;

/// Open directories; the kernel bounds their number.
#[derive(Debug, Default)]
pub(super) struct Directories {
    next_handle: AtomicU64,
    open: Mutex<HashMap<Handle, OpenDirectory>>,
}

#[derive(Debug, Default)]
struct OpenDirectory {
    /// The highest offset of its listing, once that has begun.
    end: Option<u64>,
    /// Fetches the next page.
    ahead: Option<JoinHandle<()>>,
}

impl Directories {
    pub(super) fn open(&self) -> Handle {
        let handle = Handle(self.next_handle.fetch_add(1, Ordering::Relaxed));
        self.open.lock().insert(handle, OpenDirectory::default());
        handle
    }

    pub(super) fn release(&self, handle: Handle) {
        self.open.lock().remove(&handle);
    }

    /// Fills the request's listing, with the entries that can be lent. Answers the directory's attributes, unless it had ended.
    pub(super) async fn list(
        &self,
        file_system: &FileSystem,
        inode: InodeId,
        request: &mut ReadDirectory,
        lend: impl Fn(&[u8], InodeId) -> Option<Entry>,
    ) -> Result<Option<Attributes>> {
        let ReadDirectory { handle, offset, ref mut listing, .. } = *request;
        let (end, ahead) =
            self.open.lock().get_mut(&handle).map(|open| (open.end, open.ahead.take())).unwrap_or_default();
        let end = end.filter(|_| offset > 0).unwrap_or(u64::MAX);
        if offset >= end {
            return Ok(None);
        }
        if let Some(ahead) = ahead {
            // A failed fetch does no harm: the page is asked for below.
            drop(ahead.await);
        }
        let count = u32::try_from(listing.room_for(NAME_BYTES_GUESS)).unwrap_or(u32::MAX);
        let (page, parent) = tokio::join!(
            file_system.read_directory(inode, offset, count, false),
            parent_of(file_system, inode, offset)
        );
        let page = page.map_err(errno)?;
        let last = page.entries.last().map_or(offset.max(BEHIND_PARENT), |entry| entry.cookie);
        let end = end.min(page.next_cookie - 1).min(if page.is_last { last } else { u64::MAX });
        let dots = [dot(".", inode, BEHIND_SELF), dot("..", parent, BEHIND_PARENT)];
        // The kernel takes as long for an entry that it has as for a new one.
        let are_lent = file_system.are_newly_lent(page.entries.iter().map(|entry| entry.inode));
        let names = dots.into_iter().zip([true; 2]).chain(page.entries.iter().map(listed).zip(are_lent));
        for (name, is_lent) in names.filter(|(name, _)| name.offset > offset) {
            let entry = (listing.takes_entries() && !is_lent).then(|| lend(name.name, InodeId(name.inode))).flatten();
            if name.offset > end || !listing.push(Listed { entry, ..name }) {
                break;
            }
        }
        let ahead = (last < end && file_system.lacks_page(inode, last)).then(|| {
            let file_system = file_system.clone();
            tokio::spawn(async move { drop(file_system.read_directory(inode, last, count, false).await) })
        });
        self.open.lock().entry(handle).and_modify(|open| *open = OpenDirectory { end: Some(end), ahead });
        Ok(page.attributes)
    }
}

fn dot(name: &str, inode: InodeId, offset: u64) -> Listed<'_> {
    Listed { name: name.as_bytes(), inode: inode.0, mode: libc::S_IFDIR, offset, entry: None }
}

fn listed(entry: &DirectoryEntry) -> Listed<'_> {
    Listed { name: &entry.name, inode: entry.inode.0, mode: kind_bits(entry.kind), offset: entry.cookie, entry: None }
}

/// The inode that ".." shows, if that comes behind `offset`. A listing does not fail for it.
async fn parent_of(file_system: &FileSystem, inode: InodeId, offset: u64) -> InodeId {
    if inode == InodeId::ROOT || offset >= BEHIND_PARENT {
        return inode;
    }
    file_system.lookup(inode, b"..").await.map_or(inode, |parent| parent.inode)
}
