//! The seam to caches above the client: those of the kernel, or of its model in a simulation.
//!
//! The client *lends* names and attributes for less than a second. An invalidation of these only ends that sooner, so it may fail or
//! hang. Pages stay until they are invalidated.

use bytes::Bytes;
use holdfast_common::InodeId;
use std::pin::Pin;
use std::time::Duration;

/// Longest time between an answer to the kernel and its effect. The kernel counts a validity from the latter.
pub const DIGESTION: Duration = Duration::from_millis(100);

/// A cache that is to be dropped. `digested_in` is the time until the kernel has surely taken in the last answer that lent it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "the sentences name the fields")]
pub enum Invalidation {
    /// Attributes of an inode.
    Attributes { inode: InodeId, digested_in: Duration },
    /// A name in a directory, which leads to a directory or not.
    Name { directory: InodeId, name: Bytes, names_directory: bool, digested_in: Duration },
    /// All pages of a file, and its attributes.
    Pages(InodeId),
    /// The same, if another thread may have read during a write that has just been committed. A recall may have dropped the page
    /// under the write, and that read have filled it again with the former bytes.
    Overwritten(InodeId),
}

/// Caches above a mount.
pub trait Kernel: Send + Sync + 'static {
    /// Ends when the cache is dropped; with false if that failed.
    fn invalidate(&self, what: Invalidation) -> Pin<Box<dyn Future<Output = bool> + Send>>;

    /// Those of these deleted files to which more than a cache refers, such as a bind mount. They are not reaped.
    fn referenced(&self, _orphans: Vec<InodeId>) -> Pin<Box<dyn Future<Output = Vec<InodeId>> + Send>> {
        Box::pin(std::future::ready(Vec::new()))
    }

    /// Whether the kernel is being told to drop something. Reads then do not wait long for a rate limit, for they hold locks of pages.
    fn is_notifying(&self) -> bool {
        false
    }
}

/// Use of the page cache by a handle that was just opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Paging {
    /// Pages from before are still right.
    Keep,
    /// They must go.
    Drop,
    /// Another mount has the file open, and one of the two writes: the handle goes past the cache. So only one mount has writes
    /// that hold a page's lock, and no two can wait for each other.
    Bypass,
}
