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
use holdfast_client::{Attributes, CachedDirectory, CachedEntry, FileSystem, NodeKind};
use holdfast_common::InodeId;
use holdfast_common::limits::FIRST_COOKIE;
use holdfast_fuse::answer::{Entry, Listed, Listing};
use holdfast_fuse::request::ReadDirectory;
use holdfast_fuse::{Handle, Result};
use holdfast_proto::snapshots::{DIRECTORY_NAME, INDEX_TAG, tag_of};
use parking_lot::Mutex;
use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::task::JoinHandle;

const BEHIND_SELF: u64 = 1;
const BEHIND_PARENT: u64 = 2;
const _: () = assert!(BEHIND_PARENT < FIRST_COOKIE);

/// Guessed length of a name. Entries that do not fit are fetched again.
const NAME_BYTES_GUESS: usize = 16;
/// One entry in so many is checked for its loan: a program that lists has mostly looked at all or none. A wrong guess costs look-ups.
const SAMPLE_STRIDE: usize = 8;
/// Each process of a mount has its own range of handles, of this many bits.
const HANDLE_BITS: u32 = 40;
/// Open flags with which the kernel searches for the name of a file handle's directory. Programs and NFS clients list with
/// O_LARGEFILE or O_DIRECTORY.
const NAME_SEARCH_FLAGS: i32 = libc::O_RDONLY;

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

    /// The ends of the listings that have begun, by handle.
    pub(super) fn save(&self) -> BTreeMap<u64, u64> {
        self.open.lock().iter().filter_map(|(handle, open)| Some((handle.0, open.end?))).collect()
    }

    /// A handle that is missing begins its listing at its next request.
    pub(super) fn restore(&self, ends: BTreeMap<u64, u64>, generation: u32) {
        self.next_handle.store(u64::from(generation) << HANDLE_BITS, Ordering::Relaxed);
        let restored = |(handle, end)| (Handle(handle), OpenDirectory { end: Some(end), ahead: None });
        self.open.lock().extend(ends.into_iter().map(restored));
    }

    /// Fills the request's listing, with the entries that can be lent. Answers the directory's attributes, unless it had ended.
    pub(super) async fn list(
        &self,
        file_system: &FileSystem,
        inode: InodeId,
        request: &mut ReadDirectory,
        (lend, on_listed): (impl Fn(&[u8], InodeId) -> Option<Entry>, impl Fn(&[u8], &Entry)),
    ) -> Result<Option<Attributes>> {
        let ReadDirectory { handle, offset, flags, ref mut listing } = *request;
        if flags == NAME_SEARCH_FLAGS && offset == 0 && Box::pin(list_snapshots(file_system, inode, listing)).await {
            return Ok(None);
        }
        let take = |open: &mut OpenDirectory| (open.end, open.ahead.take());
        let (end, ahead) = take(self.open.lock().entry(handle).or_default());
        let end = end.filter(|_| offset > 0).unwrap_or(u64::MAX);
        if offset >= end {
            return Ok(None);
        }
        if let Some(ahead) = ahead {
            // A failed fetch does no harm: the page is asked for below.
            drop(ahead.await);
        }
        let lends = listing.takes_entries() && file_system.lends_entries(inode);
        let filled = file_system.with_directory(inode, |directory| {
            let end = end.min(directory.last_cookie.max(BEHIND_PARENT));
            fill_from_cache(listing, &directory, offset, end, lends).then_some((directory.attributes, end))
        });
        if let Some((attributes, end)) = filled {
            self.open.lock().entry(handle).and_modify(|open| open.end = Some(end));
            return Ok(Some(attributes));
        }
        let count = u32::try_from(listing.room_for(NAME_BYTES_GUESS)).unwrap_or(u32::MAX);
        let (page, parent) = tokio::join!(
            file_system.read_directory(inode, offset, count, false),
            parent_of(file_system, inode, offset)
        );
        let page = page.map_err(errno)?;
        let last = page.entries.last().map_or(offset.max(BEHIND_PARENT), |entry| entry.cookie);
        let end = end.min(page.next_cookie - 1).min(if page.is_last { last } else { u64::MAX });
        // The kernel takes as long for an entry that it has as for a new one.
        let are_lent = file_system.are_newly_lent(page.entries.iter().map(|entry| entry.inode));
        let names = page.entries.iter().zip(are_lent).map(|(entry, is_lent)| Listed {
            entry: (lends && !is_lent).then(|| lend(&entry.name, entry.inode)).flatten(),
            ..listed(&entry.name, entry.inode, entry.kind, entry.cookie)
        });
        fill(listing, dots(inode, parent).chain(names), (offset, end), on_listed);
        let ahead = (last < end && file_system.lacks_page(inode, last)).then(|| {
            let file_system = file_system.clone();
            tokio::spawn(async move { drop(file_system.read_directory(inode, last, count, false).await) })
        });
        self.open.lock().entry(handle).and_modify(|open| *open = OpenDirectory { end: Some(end), ahead });
        Ok(page.attributes)
    }
}

/// Lists `.snapshots` in place of ".", if it exists. Unless the kernel finds it, handles of directories in snapshots are stale.
async fn list_snapshots(file_system: &FileSystem, inode: InodeId, listing: &mut Listing) -> bool {
    let index = file_system.lookup(inode, DIRECTORY_NAME).await.ok().filter(|it| tag_of(it.inode) == INDEX_TAG);
    index.is_some_and(|it| listing.push(listed(DIRECTORY_NAME, it.inode, NodeKind::Directory, BEHIND_SELF)))
}

/// Fills a listing without copies. False, and nothing is listed, if entries have to be lent: that cannot be done under the mount's lock.
fn fill_from_cache(listing: &mut Listing, directory: &CachedDirectory<'_>, offset: u64, end: u64, lends: bool) -> bool {
    let entries = directory.entries(offset).take(listing.room_for(NAME_BYTES_GUESS).max(1));
    let is_ready = |(index, entry): (usize, CachedEntry<'_>)| {
        let is_sample = lends && index.is_multiple_of(SAMPLE_STRIDE);
        entry.kind.is_some() && (!is_sample || directory.is_newly_lent(entry.inode))
    };
    if !entries.clone().enumerate().all(is_ready) {
        return false;
    }
    let names = entries.filter_map(|entry| Some(listed(entry.name, entry.inode, entry.kind?, entry.cookie)));
    fill(listing, dots(directory.attributes.inode, directory.parent).chain(names), (offset, end), |_, _| ());
    true
}

/// Lists the names behind `offset` and up to `end`, as many as fit.
fn fill<'a>(
    listing: &mut Listing,
    names: impl Iterator<Item = Listed<'a>>,
    (offset, end): (u64, u64),
    on_listed: impl Fn(&[u8], &Entry),
) {
    for name in names.filter(|name| name.offset > offset) {
        if name.offset > end || !listing.push(name) {
            break;
        }
        name.entry.iter().for_each(|entry| on_listed(name.name, entry));
    }
}

fn dots<'a>(inode: InodeId, parent: InodeId) -> impl Iterator<Item = Listed<'a>> {
    [listed(b".", inode, NodeKind::Directory, BEHIND_SELF), listed(b"..", parent, NodeKind::Directory, BEHIND_PARENT)]
        .into_iter()
}

fn listed(name: &[u8], inode: InodeId, kind: NodeKind, offset: u64) -> Listed<'_> {
    Listed { name, inode: inode.0, mode: kind_bits(kind), offset, entry: None }
}

/// The inode that ".." shows, if that comes behind `offset`. A listing does not fail for it.
async fn parent_of(file_system: &FileSystem, inode: InodeId, offset: u64) -> InodeId {
    if inode == InodeId::ROOT || offset >= BEHIND_PARENT {
        return inode;
    }
    file_system.lookup(inode, b"..").await.map_or(inode, |parent| parent.inode)
}
