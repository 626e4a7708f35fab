//! Messages that the kernel did not ask for: they change its caches.
//!
//! Sending one blocks while a request holds what it changes: the directory for a name, the page for data. So they are sent by threads
//! that serve no request, and each kind by threads of its own.

use crate::abi::{self, flag, notice};
use crate::transport::{self, Queue};
use crate::types::NodeId;
use bytes::Bytes;
use parking_lot::Mutex;
use std::ops::Range;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, mpsc};
use std::{io, thread};
use zerocopy::IntoBytes;

/// Most notifications about pages, and about names, that are under way at once. One that waits behind a blocked one may be what that waits for.
const THREADS_MAX: usize = 256;
/// Most notifications of one kind that wait for a thread.
const WAITING_MAX: usize = 4096;

/// A change of the kernel's caches.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Notification {
    /// Drops the attributes and ACLs of an inode.
    Attributes(NodeId),
    /// Drops them and the pages with these bytes. Dirty pages come as writes first.
    Pages(NodeId, Range<u64>),
    /// Drops a name of a directory, and unmounts what is mounted on it.
    Entry(NodeId, Bytes),
    /// Has a name of a directory looked up again when it is used. Needs [`crate::Capabilities::HAS_EXPIRE_ONLY`].
    Expire(NodeId, Bytes),
    /// Drops the unused names of these inodes, which the kernel then forgets unless something else holds them. Linux 6.18 and later.
    Prune(Vec<NodeId>),
    /// Has all unanswered requests sent again, under new numbers. Needs [`crate::Capabilities::HAS_RESEND`].
    Resend,
}

impl Notification {
    pub(crate) fn send(&self, queue: &dyn Queue) -> io::Result<()> {
        let send = |code, body: &[&[u8]]| transport::send(queue, 0, code, body);
        let inode = |node: &NodeId, offset, length| {
            send(notice::INVAL_INODE, &[abi::InvalidateInode { node: node.0, offset, length }.as_bytes()])
        };
        let entry = |parent: &NodeId, name: &[u8], flags| {
            let head = abi::InvalidateEntry { parent: parent.0, namelen: abi::length(name.len()), flags };
            send(notice::INVAL_ENTRY, &[head.as_bytes(), name, &[0]])
        };
        match self {
            Self::Pages(node, bytes) if !bytes.is_empty() => {
                let [start, end] = [bytes.start, bytes.end].map(|offset| i64::try_from(offset).unwrap_or(i64::MAX));
                inode(node, start, end - start)
            }
            Self::Attributes(node) | Self::Pages(node, _) => inode(node, -1, 0),
            Self::Entry(parent, name) => entry(parent, name, 0),
            Self::Expire(parent, name) => entry(parent, name, flag::EXPIRE_ONLY),
            Self::Prune(nodes) => {
                let head = abi::Prune { count: abi::length(nodes.len()), ..abi::Prune::default() };
                send(notice::PRUNE, &[head.as_bytes(), Vec::from_iter(nodes.iter().map(|node| node.0)).as_bytes()])
            }
            Self::Resend => send(notice::RESEND, &[]),
        }
    }
}

type Posted = (Notification, Box<dyn FnOnce(io::Result<()>) + Send>);

/// Notifications of one kind. A thread is added whenever all are busy.
struct Lane {
    posts: mpsc::SyncSender<Posted>,
    waiting: Arc<Mutex<mpsc::Receiver<Posted>>>,
    unsent_count: Arc<AtomicUsize>,
    threads_count: Mutex<usize>,
    threads_max: AtomicUsize,
}

impl Lane {
    fn start(queue: &Arc<dyn Queue>) -> io::Result<Arc<Self>> {
        let (posts, waiting) = mpsc::sync_channel(WAITING_MAX);
        let waiting = Arc::new(Mutex::new(waiting));
        let threads_max = AtomicUsize::new(THREADS_MAX);
        let lane = Self { posts, waiting, unsent_count: Arc::default(), threads_count: Mutex::new(0), threads_max };
        lane.grow(queue, 1).map(|()| Arc::new(lane))
    }

    fn grow(&self, queue: &Arc<dyn Queue>, wanted_count: usize) -> io::Result<()> {
        let mut threads_count = self.threads_count.lock();
        while *threads_count < wanted_count.min(self.threads_max.load(Ordering::Relaxed)) {
            let (queue, waiting, unsent_count) =
                (Arc::clone(queue), Arc::clone(&self.waiting), Arc::clone(&self.unsent_count));
            let posted = std::iter::from_fn(move || waiting.lock().recv().ok());
            let send = move |(notification, done): Posted| {
                let sent = notification.send(&*queue);
                unsent_count.fetch_sub(1, Ordering::Relaxed);
                done(sent);
            };
            thread::Builder::new().name("fuse-notify".into()).spawn(|| posted.for_each(send))?;
            *threads_count += 1;
        }
        Ok(())
    }
}

/// Sends notifications. Its threads end with its last clone.
#[derive(Clone)]
pub struct Notifier {
    queue: Arc<dyn Queue>,
    names: Arc<Lane>,
    pages: Arc<Lane>,
}

impl Notifier {
    pub(crate) fn start(queue: &Arc<dyn Queue>) -> io::Result<Self> {
        Ok(Self { queue: Arc::clone(queue), names: Lane::start(queue)?, pages: Lane::start(queue)? })
    }

    /// Sends [`Notification::Attributes`] from this thread, for it waits for no request. Answers under way are not believed after it.
    ///
    /// # Errors
    /// ENOENT if the kernel does not have the inode.
    pub fn drop_attributes(&self, node: NodeId) -> io::Result<()> {
        Notification::Attributes(node).send(&*self.queue)
    }

    /// Whether the kernel knows [`Notification::Prune`], which no capability announces.
    #[must_use]
    pub fn can_prune(&self) -> bool {
        Notification::Prune(Vec::new()).send(&*self.queue).is_ok()
    }

    /// Allows one more thread for each of so many reads that may keep their pages locked for long.
    pub fn allow_for_reads(&self, count: usize) {
        self.pages.threads_max.fetch_max(THREADS_MAX + count, Ordering::Relaxed);
    }

    /// Whether a notification is pending that may wait for a request.
    #[must_use]
    pub fn is_busy(&self) -> bool {
        [&self.names, &self.pages].iter().any(|lane| lane.unsent_count.load(Ordering::Relaxed) > 0)
    }

    /// Has a notification sent, and returns at once. `done` is called when it has had its effect, or with ENOENT if the kernel had
    /// nothing of it, EINVAL if it does not know the kind, `WouldBlock` if too many wait. They may overtake each other.
    pub fn post(&self, notification: Notification, done: impl FnOnce(io::Result<()>) + Send + 'static) {
        let lane = match notification {
            Notification::Entry(..) | Notification::Expire(..) => &self.names,
            _ => &self.pages,
        };
        // Without a further thread it waits for one of those that there are.
        let _ = lane.grow(&self.queue, lane.unsent_count.fetch_add(1, Ordering::Relaxed) + 1);
        if let Err(mpsc::TrySendError::Full((_, done))) = lane.posts.try_send((notification, Box::new(done))) {
            lane.unsent_count.fetch_sub(1, Ordering::Relaxed);
            done(Err(io::ErrorKind::WouldBlock.into()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Barrier;

    /// A kernel in which notifications end only together.
    struct Blocking(Barrier);

    impl Queue for Blocking {
        fn receive(&self, _: &mut Vec<u8>) -> io::Result<bool> {
            Ok(false)
        }

        fn send(&self, _: &[io::IoSlice<'_>]) -> io::Result<()> {
            self.0.wait();
            Ok(())
        }
    }

    #[test]
    fn notifications_that_wait_for_announced_reads_leave_threads_for_others() {
        let queue: Arc<dyn Queue> = Arc::new(Blocking(Barrier::new(THREADS_MAX + 1)));
        let (notifier, (sender, sent)) = (Notifier::start(&queue).unwrap(), mpsc::channel());
        notifier.allow_for_reads(THREADS_MAX);
        for sender in vec![sender; THREADS_MAX + 1] {
            notifier.post(Notification::Pages(NodeId(2), 0..1), move |outcome| _ = sender.send(outcome));
        }
        sent.recv_timeout(std::time::Duration::from_secs(60)).unwrap().unwrap();
    }
}
