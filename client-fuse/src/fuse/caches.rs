//! The kernel's caches, taken back by notifications (decision 21).

use super::nodes::Nodes;
use super::page_cache::PageCache;
use holdfast_client::kernel::{Invalidation, Kernel};
use holdfast_common::{Backoff, InodeId};
use holdfast_fuse::{Call, Capabilities, NodeId, Notification, Notifier};
use holdfast_metrics::serial::Mutex;
use holdfast_metrics::{Layer, Stopwatch};
use std::collections::HashMap;
use std::io::{self, ErrorKind};
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// Longest wait for the kernel to drop the names of orphans. A call in their directory can block that.
const PRUNE_WAIT_MAX: Duration = Duration::from_secs(1);

/// Threads that have used the page cache of a file since its pages were dropped.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Users {
    Nobody,
    One(u32),
    Several,
}

/// Files whose pages were dropped once. Needless notifications are left out for them: each also makes the kernel discard the answer
/// to a GETATTR that is under way, and read(2) and lseek(2) then go on with the size from before.
#[derive(Default)]
struct Paged {
    changes_count: u64,
    /// Each with the number of its last change. Any file that is not here may have pages.
    files: HashMap<NodeId, (Users, u64)>,
}

impl Paged {
    fn set(&mut self, node: NodeId, users: Users) -> u64 {
        self.changes_count += 1;
        self.files.insert(node, (users, self.changes_count));
        self.changes_count
    }

    /// Thread 0 stands for all outside the mount's PID namespace.
    fn note(&mut self, node: NodeId, thread: u32, is_direct: bool) {
        let users = match self.files.get(&node) {
            None => return,
            // It makes no pages, but may meet those of another thread.
            Some((Users::Nobody, _)) if is_direct => return,
            Some((users, _)) if thread != 0 && [Users::Nobody, Users::One(thread)].contains(users) => {
                Users::One(thread)
            }
            Some(_) => Users::Several,
        };
        self.set(node, users);
    }

    /// The number to [end](Self::end_dropping) it with; nothing if no notification is needed.
    fn begin_dropping(&mut self, node: NodeId, spares_one_user: bool) -> Option<u64> {
        match self.files.get(&node) {
            Some((Users::Nobody, _)) => None,
            Some((Users::One(_), _)) if spares_one_user => None,
            Some((_, number)) => Some(*number),
            None => Some(self.set(node, Users::Several)),
        }
    }

    fn end_dropping(&mut self, node: NodeId, number: u64, is_dropped: bool) {
        if !is_dropped {
            // The kernel may not know the inode, and then never forgets it.
            self.files.remove(&node);
        } else if self.files.get(&node).is_some_and(|(_, last)| *last == number) {
            self.set(node, Users::Nobody);
        }
    }
}

/// Caches of one mount.
pub(crate) struct Caches {
    root: InodeId,
    /// Those that the kernel offers. Set before the first request is served.
    capabilities: OnceLock<Capabilities>,
    pub(super) pages: Arc<PageCache>,
    paged: Arc<Mutex<Paged>>,
    pub(super) nodes: Mutex<Nodes>,
    can_prune: OnceLock<bool>,
}

impl Caches {
    pub(super) fn new(root: InodeId) -> Self {
        let (capabilities, paged, nodes, can_prune) = Default::default();
        Self { root, capabilities, pages: Arc::new(PageCache::new()), paged, nodes, can_prune }
    }

    pub(super) fn agree(&self, capabilities: Capabilities) {
        self.capabilities.get_or_init(|| capabilities);
    }

    pub(crate) fn connect(&self, notifier: Notifier) {
        if !self.can_prune.get_or_init(|| notifier.can_prune() && super::capabilities::may_prune()) {
            self.nodes.lock().track_names();
        }
        self.pages.notifier.get_or_init(|| notifier);
    }

    /// The kernel calls the root of every mount 1.
    pub(super) fn node(&self, inode: InodeId) -> NodeId {
        if inode == self.root { NodeId::ROOT } else { NodeId(inode.0) }
    }

    /// A read or write has come; a direct one goes past the page cache.
    pub(super) fn note_transfer(&self, call: &Call, is_direct: bool) {
        self.paged.lock().note(call.node(), call.thread(), is_direct);
    }

    pub(super) fn forget(&self, node: NodeId, lookups: u64) {
        self.nodes.lock().forget(node, lookups);
        self.paged.lock().files.remove(&node);
        self.pages.forget(node);
    }

    /// An own change has ended. The kernel drops the attributes by itself, but would still believe an older answer that is under way.
    pub(super) fn changed(&self, node: NodeId) {
        self.pages.notifier.get().into_iter().for_each(|notifier| _ = notifier.drop_attributes(node));
    }
}

impl Kernel for Caches {
    fn is_notifying(&self) -> bool {
        self.pages.is_notifying()
    }

    /// Drops the orphans from the cache of names, and reports those that the kernel has even then.
    fn referenced(&self, orphans: Vec<InodeId>) -> Pin<Box<dyn Future<Output = Vec<InodeId>> + Send>> {
        let (pages, can_prune) = (Arc::clone(&self.pages), self.can_prune.get() == Some(&true));
        let (mut held, mut names) = (Vec::new(), Vec::new());
        for node in orphans.into_iter().map(|orphan| self.node(orphan)) {
            // Pruning spares a directory with cached names in it, which would then never be freed.
            if self.nodes.lock().last_attributes(node).is_some_and(|it| it.mode & libc::S_IFMT == libc::S_IFDIR) {
                continue;
            }
            // Without pruning, a file that only an earlier process has named could not be told from a cached one.
            let own = self.nodes.lock().orphan(node);
            held.extend((can_prune || own.is_some()).then_some(node));
            names.extend(own.into_iter().flatten());
        }
        Box::pin(async move {
            let Some(notifier) = pages.notifier.get() else {
                return held.into_iter().map(|it| InodeId(it.0)).collect();
            };
            let is_held = |node: &NodeId| notifier.drop_attributes(*node).is_ok();
            held.retain(is_held);
            let entries = names.into_iter().map(|(parent, name)| Notification::Entry(parent, name));
            let pruning = (can_prune && !held.is_empty()).then(|| Notification::Prune(held.clone()));
            let dropped = async {
                for notification in entries.chain(pruning) {
                    // It fails if the kernel has no such name.
                    let _ = pages.notify(notification).await;
                }
            };
            // The leader asks again about what is left.
            let _ = timeout(PRUNE_WAIT_MAX, dropped).await;
            held.into_iter().filter(is_held).map(|node| InodeId(node.0)).collect()
        })
    }

    fn invalidate(&self, what: Invalidation) -> Pin<Box<dyn Future<Output = bool> + Send>> {
        let (Invalidation::Attributes { inode, .. }
        | Invalidation::Name { directory: inode, .. }
        | Invalidation::Pages(inode)
        | Invalidation::Overwritten(inode)) = what;
        let stopwatch =
            matches!(what, Invalidation::Name { .. }).then(|| Stopwatch::start(Layer::Cache, "invalidate_name"));
        let can_expire = self.capabilities.get().is_some_and(|it| it.contains(Capabilities::HAS_EXPIRE_ONLY));
        if matches!(what, Invalidation::Name { names_directory: true, .. }) && !can_expire {
            // This kernel would drop the name, and unmount what is below. The recall ends when the loan has run out.
            return Box::pin(std::future::ready(false));
        }
        let (node, pages, paged) = (self.node(inode), Arc::clone(&self.pages), Arc::clone(&self.paged));
        Box::pin(async move {
            let failure = invalidate(&pages, &paged, node, what).await.err();
            drop(stopwatch);
            failure.is_none_or(|error| error.kind() == ErrorKind::NotFound)
        })
    }
}

/// The kernel may not know the inode yet, because the answer that makes it is under way.
async fn drop_attributes(notifier: &Notifier, node: NodeId, mut digested_in: Duration) -> io::Result<()> {
    // The pauses are summed, so that the last attempt begins after the limit even if this task is delayed.
    let mut pauses = Backoff::LOCAL;
    loop {
        let dropped = notifier.drop_attributes(node);
        if dropped.is_ok() || digested_in.is_zero() {
            return dropped;
        }
        let pause = pauses.next_pause().min(digested_in);
        sleep(pause).await;
        digested_in -= pause;
    }
}

async fn invalidate(pages: &PageCache, paged: &Mutex<Paged>, node: NodeId, what: Invalidation) -> io::Result<()> {
    let Some(notifier) = pages.notifier.get() else { return Ok(()) };
    match what {
        Invalidation::Attributes { digested_in, .. } => drop_attributes(notifier, node, digested_in).await,
        // Dropping it would unmount what is below, and break getcwd(2) there, also if the change is refused. Expiring does not void
        // an answer that is under way.
        Invalidation::Name { name, names_directory: true, digested_in, .. } => {
            sleep(digested_in).await;
            pages.notify(Notification::Expire(node, name)).await
        }
        Invalidation::Name { name, .. } => pages.notify(Notification::Entry(node, name)).await,
        Invalidation::Pages(_) | Invalidation::Overwritten(_) => {
            let (dropping, spares_one_user) =
                (pages.begin_dropping_all(), matches!(what, Invalidation::Overwritten(_)));
            let begun = paged.lock().begin_dropping(node, spares_one_user);
            let Some(number) = begun else {
                if !spares_one_user {
                    pages.end_dropping(node, &dropping);
                }
                return Ok(());
            };
            let dropped = pages.carry_out(node, &dropping).await;
            paged.lock().end_dropping(node, number, dropped.is_ok());
            dropped
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: NodeId = NodeId(7);

    fn dropped_once() -> Paged {
        let mut paged = Paged::default();
        let number = paged.begin_dropping(FILE, true).expect("an unknown file may have pages");
        paged.end_dropping(FILE, number, true);
        paged
    }

    #[test]
    fn pages_are_dropped_again_only_after_somebody_made_some() {
        let mut paged = dropped_once();
        paged.note(FILE, 1, true);
        assert_eq!(paged.begin_dropping(FILE, false), None);
        paged.note(FILE, 1, false);
        let number = paged.begin_dropping(FILE, false).unwrap();
        assert!(paged.begin_dropping(FILE, false).is_some(), "the first has not ended");
        paged.note(FILE, 1, false);
        paged.end_dropping(FILE, number, true);
        assert!(paged.begin_dropping(FILE, false).is_some(), "a read came meanwhile");
    }

    #[test]
    fn a_kernel_that_cannot_expire_names_is_not_told_of_directories() {
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        let is_told = |capabilities, names_directory| {
            let caches = Caches::new(InodeId::ROOT);
            caches.agree(capabilities);
            let (directory, name, digested_in) = (InodeId::ROOT, "name".into(), Duration::ZERO);
            runtime.block_on(caches.invalidate(Invalidation::Name { directory, name, names_directory, digested_in }))
        };
        assert!(!is_told(Capabilities::empty(), true));
        assert!(is_told(Capabilities::empty(), false) && is_told(Capabilities::HAS_EXPIRE_ONLY, true));
    }

    #[test]
    fn a_writer_keeps_its_pages_unless_another_thread_has_used_them() {
        for (reader, writer, is_dropped) in [(1, 1, false), (1, 2, true), (0, 0, true)] {
            let mut paged = dropped_once();
            paged.note(FILE, reader, false);
            paged.note(FILE, writer, true);
            assert_eq!(paged.begin_dropping(FILE, true).is_some(), is_dropped);
        }
    }
}
