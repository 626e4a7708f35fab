//! Keeps the kernel's page cache consistent with direct writes and with growing files (decision 24).
//!
//! Linux before 6.6 ignores the page cache in direct transfers, and later versions may cache old bytes again during a direct write.
//! So the mount drops the pages itself, on every version, before it answers the write. [`Pages`] decides; this file notifies and waits.

use super::pages::{Access, Append, Dropping, Pages, SavedPages, Tick};
use backon::Retryable;
use holdfast_common::Backoff;
use holdfast_common::limits::REQUEST_DEADLINE_MS;
use holdfast_fuse::{Handle, NodeId, Notification, Notifier, page_bytes};
use holdfast_metrics::serial::Mutex;
use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::runtime::Handle as Runtime;
use tokio::sync::{Notify, Semaphore, oneshot};
use tokio::task::JoinHandle;
use tokio::time::timeout;

/// Longest wait for a drop that may not come, or that may itself wait for the waiter.
const DROP_WAIT_MAX: Duration = Duration::from_secs(1);
/// Longest wait of a refused or misplaced write(2) for its drop. The call locks its last page if that is not valid, and the drop stops there.
const UNDO_WAIT_MAX: Duration = Duration::from_millis(250);
/// Longest wait of a sync for the pages of one file.
const SYNC_WAIT_MAX: Duration = Duration::from_millis(REQUEST_DEADLINE_MS as u64);
/// Direct transfers that may wait for a drop without that limit. Asynchronous ones share the kernel's 128 background slots with the
/// read-ahead that holds the locks of the pages.
const WAITERS_MAX: usize = 64;

/// The page cache of one mount.
pub(super) struct PageCache {
    /// Set before the first request is served.
    pub(super) notifier: OnceLock<Notifier>,
    pages: Mutex<Pages>,
    tails_changed: Notify,
    waiters: Semaphore,
    /// Each pending drop that no operation waits for holds a clone.
    unawaited: Arc<()>,
    kernel_syncs: AtomicBool,
}

impl PageCache {
    pub(super) fn new() -> Self {
        Self {
            notifier: OnceLock::new(),
            pages: Mutex::new(Pages::new(page_bytes().into())),
            tails_changed: Notify::new(),
            waiters: Semaphore::new(WAITERS_MAX),
            unawaited: Arc::default(),
            kernel_syncs: AtomicBool::new(false),
        }
    }

    pub(super) fn open(&self, node: NodeId, handle: Handle, access: Access, size_bytes: u64, keeps_pages: bool) {
        self.pages.lock().open(node, handle, access, size_bytes, keeps_pages);
    }

    pub(super) fn save(&self) -> BTreeMap<u64, SavedPages> {
        self.pages.lock().save()
    }

    pub(super) fn adopt(&self, node: NodeId, handle: Handle, access: Access, saved: Option<&SavedPages>) {
        self.pages.lock().adopt(node, handle, access, saved);
    }

    pub(super) fn is_notifying(&self) -> bool {
        self.notifier.get().is_some_and(Notifier::is_busy)
    }

    pub(super) fn has_unawaited_drops(&self) -> bool {
        Arc::strong_count(&self.unawaited) > 1
    }

    /// Whether the cache may show stores that the file does not have.
    pub(super) fn may_differ(&self, node: NodeId) -> bool {
        self.pages.lock().may_be_dirty(node) || self.has_unawaited_drops()
    }

    pub(super) fn may_have_dirty(&self) -> bool {
        self.pages.lock().mapped().next().is_some()
    }

    fn drop_refused(self: Arc<Self>, node: NodeId, range: Range<u64>) -> impl Future<Output = ()> {
        let pending = Arc::clone(&self.unawaited);
        async move {
            // It fails only if the kernel no longer has the inode or the connection.
            let _ = self.notify(Notification::Pages(node, range)).await;
            drop(pending);
        }
    }

    pub(super) fn release(&self, node: NodeId, handle: Handle) {
        self.pages.lock().release(node, handle);
        self.tails_changed.notify_waiters();
    }

    pub(super) fn forget(&self, node: NodeId) {
        self.pages.lock().forget(node);
    }

    pub(super) fn begin_read(&self, node: NodeId, end: u64) -> CachedRead<'_> {
        CachedRead { cache: self, node, read: self.pages.lock().begin_read(node, end) }
    }

    pub(super) fn note_cached_write(&self, node: NodeId, end: u64) {
        self.pages.lock().note_transfer(node, end);
    }

    pub(super) fn note_append(&self, node: NodeId, range: Range<u64>) -> Append {
        self.pages.lock().note_append(node, range)
    }

    /// Drops the pages of an append that has landed elsewhere, before the kernel's size covers them.
    pub(super) async fn drop_misplaced(self: &Arc<Self>, runtime: &Runtime, node: NodeId, range: Range<u64>) {
        let (cache, pending) = (Arc::clone(self), Arc::clone(&self.unawaited));
        let dropping = self.pages.lock().begin_dropping(range);
        let dropped = runtime.spawn(async move {
            // It fails only if the kernel no longer has the inode or the connection.
            let _ = cache.carry_out(node, &dropping).await;
            drop(pending);
        });
        let _ = timeout(UNDO_WAIT_MAX, dropped).await;
    }

    pub(super) fn begin_cached_write<'a>(
        self: &'a Arc<Self>,
        runtime: &'a Runtime,
        node: NodeId,
        range: Range<u64>,
    ) -> CachedWrite<'a> {
        CachedWrite { cache: self, runtime, node, range: Some(range) }
    }

    pub(super) fn begin_direct_write(&self, node: NodeId, range: Range<u64>) -> DirectWrite<'_> {
        DirectWrite { cache: self, node, range, is_dropped: false }
    }

    /// See [`Pages::grow`].
    pub(super) fn begin_growth(&self, node: NodeId, size_bytes: u64) -> Growth<'_> {
        self.grow(node, size_bytes);
        Growth { cache: self, node, size_bytes }
    }

    fn grow(&self, node: NodeId, size_bytes: u64) {
        self.pages.lock().grow(node, size_bytes);
        self.tails_changed.notify_waiters();
    }

    /// Whether the kernel may be told this size now.
    pub(super) fn admits_size(&self, node: NodeId, size_bytes: u64) -> bool {
        self.pages.lock().admit_size(node, size_bytes)
    }

    /// Waits until it may. The change that has extended the file drops the pages, on whichever mount it was made.
    pub(super) async fn await_size(&self, node: NodeId, size_bytes: u64) {
        let admitted = async {
            loop {
                let changed = self.tails_changed.notified();
                if self.admits_size(node, size_bytes) {
                    return;
                }
                changed.await;
            }
        };
        if !self.admits_size(node, size_bytes) && timeout(DROP_WAIT_MAX, admitted).await.is_err() {
            // The kernel drops the pages itself, right after it has taken the size.
            tracing::debug!(?node, size_bytes, "a file has grown, and its cached pages were not dropped in time");
            self.grow(node, size_bytes);
        }
    }

    /// Makes the kernel write back the dirty pages of a range.
    pub(super) async fn write_back(&self, node: NodeId, range: Range<u64>) {
        let dropping = self.pages.lock().begin_write_back(node, range);
        self.drop_for_transfer(node, dropping).await;
    }

    /// The kernel passes sync(2) on, which it does only after the mount has received all pages of mappings.
    pub(super) fn note_kernel_sync(&self) {
        self.kernel_syncs.store(true, Ordering::Relaxed);
    }

    /// Follows the caller's syncfs(2), and waits for the pages of mappings. Unless the kernel passes that call on, it only starts
    /// their write-back. False if a page stays busy, as it may in an outage.
    pub(super) async fn finish_sync(&self) -> bool {
        if self.kernel_syncs.load(Ordering::Relaxed) {
            return true;
        }
        let nodes = Vec::from_iter(self.pages.lock().mapped());
        for node in nodes {
            let dropping = self.begin_dropping_all();
            if timeout(SYNC_WAIT_MAX, self.carry_out(node, &dropping)).await.is_err() {
                return false;
            }
        }
        true
    }

    /// Returns false if it gave up waiting.
    async fn drop_for_transfer(&self, node: NodeId, dropping: Option<Dropping>) -> bool {
        let Some(dropping) = dropping else { return true };
        // It fails only if the kernel no longer has the inode or the connection.
        let dropped = async { drop(self.carry_out(node, &dropping).await) };
        let Ok(_permit) = self.waiters.try_acquire() else { return timeout(DROP_WAIT_MAX, dropped).await.is_ok() };
        dropped.await;
        true
    }

    pub(super) fn begin_dropping_all(&self) -> Dropping {
        self.pages.lock().begin_dropping(0..u64::MAX)
    }

    pub(super) async fn carry_out(&self, node: NodeId, dropping: &Dropping) -> io::Result<()> {
        let outcome = self.notify(Notification::Pages(node, dropping.range.clone())).await;
        self.end_dropping(node, dropping);
        outcome
    }

    pub(super) fn end_dropping(&self, node: NodeId, dropping: &Dropping) {
        self.pages.lock().end_dropping(node, dropping);
        self.tails_changed.notify_waiters();
    }

    /// Sends a notification and waits for its effect.
    pub(super) async fn notify(&self, notification: Notification) -> io::Result<()> {
        let Some(notifier) = self.notifier.get() else { return Ok(()) };
        let post = || async {
            let (done, outcome) = oneshot::channel();
            notifier.post(notification.clone(), |sent| _ = done.send(sent));
            outcome.await.map_err(io::Error::other)?
        };
        post.retry(Backoff::LOCAL).when(|error| error.kind() == ErrorKind::WouldBlock).await
    }
}

/// A read into the page cache, until it is dropped.
pub(super) struct CachedRead<'a> {
    cache: &'a PageCache,
    node: NodeId,
    read: Tick,
}

impl CachedRead<'_> {
    /// See [`Pages::admit_short_read`].
    pub(super) fn may_end_at(&self, size_bytes: u64) -> bool {
        self.cache.pages.lock().admit_short_read(self.node, self.read, size_bytes)
    }
}

impl Drop for CachedRead<'_> {
    fn drop(&mut self) {
        self.cache.pages.lock().end_read(self.node, self.read);
    }
}

/// A call that extends a file, until it is dropped. A read may find the former end until then.
pub(super) struct Growth<'a> {
    cache: &'a PageCache,
    node: NodeId,
    size_bytes: u64,
}

impl Drop for Growth<'_> {
    fn drop(&mut self) {
        self.cache.grow(self.node, self.size_bytes);
    }
}

/// A write whose bytes are already in the page cache. Its pages are dropped unless it succeeds: the kernel keeps them as clean after a
/// failed write-back, and recent versions also after a failed write(2).
pub(super) struct CachedWrite<'a> {
    cache: &'a Arc<PageCache>,
    runtime: &'a Runtime,
    node: NodeId,
    range: Option<Range<u64>>,
}

impl CachedWrite<'_> {
    pub(super) fn keep(mut self) {
        self.range = None;
    }

    /// Waits for the drop, so that the caller's next read finds the stored bytes. A write-back must not: the drop waits for its answer.
    pub(super) async fn undo(mut self) {
        if let Some(dropping) = self.begin_dropping() {
            let _ = timeout(UNDO_WAIT_MAX, dropping).await;
        }
    }

    fn begin_dropping(&mut self) -> Option<JoinHandle<()>> {
        let range = self.range.take()?;
        Some(self.runtime.spawn(Arc::clone(self.cache).drop_refused(self.node, range)))
    }
}

impl Drop for CachedWrite<'_> {
    fn drop(&mut self) {
        self.begin_dropping();
    }
}

/// A write past the page cache. Its pages are dropped even if it is cancelled, for it may have taken effect.
pub(super) struct DirectWrite<'a> {
    cache: &'a PageCache,
    node: NodeId,
    range: Range<u64>,
    is_dropped: bool,
}

impl DirectWrite<'_> {
    /// Drops the pages that show the former bytes. The kernel holds no page's lock for a direct write, so that this cannot wait for it.
    pub(super) async fn finish(mut self) {
        let dropping = self.cache.pages.lock().begin_dropping_written(self.node, self.range.clone());
        self.is_dropped = self.cache.drop_for_transfer(self.node, dropping).await;
    }
}

impl Drop for DirectWrite<'_> {
    fn drop(&mut self) {
        if let Some(notifier) = self.cache.notifier.get().filter(|_| !self.is_dropped) {
            let pending = Arc::clone(&self.cache.unawaited);
            notifier.post(Notification::Pages(self.node, self.range.clone()), |_| drop(pending));
        }
    }
}
