//! A request from its arrival to its one answer. It stands in [`InFlight`] meanwhile; taking it out is the right to answer it.

use crate::abi::{InHeader, UNIQUE_RESEND, opcode};
use crate::answer::encode::Answer;
use crate::request::parse::Message;
use crate::transport::{self, Queue};
use crate::types::NodeId;
use bytes::Bytes;
use holdfast_metrics::serial;
use nix::errno::Errno;
use parking_lot::Mutex;
use procfs_core::FromRead as _;
use procfs_core::process::{Stat, StatFlags};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::task::{Poll, Waker};
use std::time::{Duration, Instant};
use zerocopy::IntoBytes;

/// Interrupts that are kept for requests that may still come. Most are of requests that were just answered.
const EARLY_MAX: usize = 1024;

/// A request of the kernel, and its caller. Cheap to clone.
#[derive(Clone)]
pub struct Call {
    node: NodeId,
    state: Arc<State>,
}

struct State {
    header: InHeader,
    operation: &'static str,
    /// Kept for a request that may become [`crate::Parked`].
    body: Option<Bytes>,
    arrived: Instant,
    /// Tasks that wait for a signal; `None` once it has come.
    listeners: Mutex<Option<Vec<Waker>>>,
    queue: Arc<dyn Queue>,
    in_flight: InFlight,
}

impl Call {
    /// The inode that it is about; for a name, the directory.
    #[must_use]
    pub fn node(&self) -> NodeId {
        self.node
    }

    /// The caller's user and group ids for file access. See [`crate::Capabilities::ALLOW_IDMAP`] for their absence.
    #[must_use]
    pub fn ids(&self) -> Option<(u32, u32)> {
        let InHeader { uid, gid, .. } = self.state.header;
        (uid != u32::MAX).then_some((uid, gid))
    }

    /// Id of the calling thread; 0 for the kernel itself, and for threads outside the PID namespace of the mount.
    #[must_use]
    pub fn thread(&self) -> u32 {
        self.state.header.pid
    }

    /// Name of the method of [`crate::Operations`] that serves it.
    #[must_use]
    pub fn operation(&self) -> &'static str {
        self.state.operation
    }

    /// The kernel's number of the request. It stays the same when the request is resent.
    #[must_use]
    pub fn number(&self) -> u64 {
        self.state.header.unique & !UNIQUE_RESEND
    }

    /// Whether a session that crashed had read the request, and may have executed it.
    #[must_use]
    pub fn is_resent(&self) -> bool {
        self.state.header.unique & UNIQUE_RESEND != 0
    }

    /// Whether it reads or writes past the page cache, and so holds no page's lock.
    #[must_use]
    pub fn is_direct_transfer(&self) -> bool {
        self.state.body.is_some() && self.opcode() != opcode::SETLKW
    }

    /// Whether [`Self::interrupted`] would return at once.
    #[must_use]
    pub fn is_interrupted(&self) -> bool {
        self.state.listeners.lock().is_none()
    }

    /// Whether it has been answered, as by [`Self::fail`].
    #[must_use]
    pub fn is_answered(&self) -> bool {
        !self.state.in_flight.0.lock().calls.contains_key(&self.state.header.unique)
    }

    /// Time since it was received.
    #[must_use]
    pub fn age(&self) -> Duration {
        self.state.arrived.elapsed()
    }

    /// The session's other unanswered calls, the oldest first.
    #[must_use]
    pub fn others(&self) -> Vec<Self> {
        self.state.in_flight.calls().into_iter().filter(|other| !Arc::ptr_eq(&other.state, &self.state)).collect()
    }

    /// Ends when the caller has got a signal. The kernel tells only of the first one, and not which it is; the caller waits on
    /// until there is an answer.
    pub async fn interrupted(&self) {
        std::future::poll_fn(|context| {
            let Some(listeners) = &mut *self.state.listeners.lock() else { return Poll::Ready(()) };
            if !listeners.iter().any(|known| known.will_wake(context.waker())) {
                listeners.push(context.waker().clone());
            }
            Poll::Pending
        })
        .await;
    }

    /// Whether the caller dies as soon as it is answered. Every fatal signal without a core dump shows as a pending SIGKILL in /proc,
    /// until the thread begins to exit and closes its files.
    #[must_use]
    pub fn is_dying(&self) -> bool {
        // procfs-core cannot read the status of a thread whose name is not UTF-8.
        let status = std::fs::read(format!("/proc/{}/status", self.thread())).unwrap_or_default();
        let status = String::from_utf8_lossy(&status);
        let mut pending =
            status.lines().filter_map(|line| line.strip_prefix("SigPnd:").or(line.strip_prefix("ShdPnd:")));
        let has_kill =
            |set: &str| u128::from_str_radix(set.trim(), 16).is_ok_and(|it| it >> (libc::SIGKILL - 1) & 1 == 1);
        self.exit_status().is_some() || pending.any(has_kill)
    }

    /// If the caller is exiting, its status as wait(2) will report it. It is 0 for a thread that this process may not trace.
    #[must_use]
    pub fn exit_status(&self) -> Option<i32> {
        let stat = Stat::from_file(format!("/proc/{}/stat", self.thread())).ok()?;
        (stat.flags & StatFlags::PF_EXITING.bits() != 0).then_some(stat.exit_code.unwrap_or(0))
    }

    /// Answers with an error now, unless it was answered. Its operation goes on; a handle or entry in the result is given back.
    pub fn fail(&self, errno: Errno) {
        self.send(-(errno as i32), &[]);
    }

    /// The same call, about another inode.
    pub(crate) fn about(&self, node: NodeId) -> Self {
        Self { node, ..self.clone() }
    }

    pub(crate) fn parkable_request(&self) -> Option<Vec<u8>> {
        self.state.body.as_ref().map(|body| [self.state.header.as_bytes(), body].concat())
    }

    pub(crate) fn came_from(&self, queue: &dyn Queue) -> bool {
        std::ptr::addr_eq(Arc::as_ptr(&self.state.queue), queue)
    }

    pub(crate) fn opcode(&self) -> u32 {
        self.state.header.opcode
    }

    /// Says whether the kernel took it.
    fn send(&self, code: i32, body: &[&[u8]]) -> bool {
        let State { header, operation, queue, in_flight, .. } = &*self.state;
        if in_flight.0.lock().calls.remove(&header.unique).is_none() {
            return false;
        }
        let Err(error) = transport::send(&**queue, header.unique, code, body) else { return true };
        // ENOENT: the connection was aborted.
        if error.raw_os_error() != Some(libc::ENOENT) {
            tracing::error!(operation, %error, "the kernel rejected a reply");
        }
        false
    }
}

/// The duty to answer a call. Dropped, it answers EIO, or EINTR to a caller that was killed.
pub(crate) struct Reply {
    pub(crate) call: Call,
    is_done: bool,
}

impl Reply {
    /// Says whether the kernel took it.
    pub(crate) fn answer(mut self, answer: &dyn Answer) -> bool {
        let mut is_taken = false;
        answer.encode(self.call.opcode(), &mut |body| is_taken = self.call.send(0, body));
        self.is_done = true;
        is_taken
    }

    pub(crate) fn refuse(mut self, errno: Errno) {
        self.call.fail(errno);
        self.is_done = true;
    }
}

impl Drop for Reply {
    fn drop(&mut self) {
        if !self.is_done && self.call.is_interrupted() && self.call.is_dying() {
            self.call.fail(Errno::EINTR);
        } else if !self.is_done && self.call.send(-libc::EIO, &[]) {
            tracing::error!(operation = self.call.operation(), "an operation was dropped; replying with EIO");
        }
        // A waker may own work that owns the call. It is dropped behind the lock.
        let listeners = self.call.state.listeners.lock().as_mut().map(std::mem::take);
        drop(listeners);
    }
}

/// Unanswered calls by the kernel's number. The kernel bounds them: one for each waiting thread, and those in the background.
#[derive(Clone, Default)]
pub(crate) struct InFlight(Arc<serial::Mutex<Table>>);

#[derive(Default)]
struct Table {
    calls: BTreeMap<u64, Call>,
    /// An interrupt may overtake its request, which another thread has just received.
    early: BTreeSet<u64>,
}

impl InFlight {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.lock().calls.is_empty()
    }

    pub(crate) fn calls(&self) -> Vec<Call> {
        self.0.lock().calls.values().cloned().collect()
    }

    pub(crate) fn enter(&self, operation: &'static str, message: &Message, queue: &Arc<dyn Queue>) -> Reply {
        let state = State {
            header: message.header,
            operation,
            body: message.parkable_body(),
            arrived: Instant::now(),
            listeners: Mutex::new(Some(Vec::new())),
            queue: Arc::clone(queue),
            in_flight: self.clone(),
        };
        let call = Call { node: NodeId(message.header.node), state: Arc::new(state) };
        let mut table = self.0.lock();
        if table.early.remove(&message.header.unique) {
            *call.state.listeners.lock() = None;
        }
        table.calls.insert(message.header.unique, call.clone());
        Reply { call, is_done: false }
    }

    /// Tells a call of a signal, now or when it comes.
    pub(crate) fn interrupt(&self, unique: u64) {
        let mut table = self.0.lock();
        let Some(call) = table.calls.get(&unique) else {
            if table.early.insert(unique) && table.early.len() > EARLY_MAX {
                table.early.pop_first();
            }
            return;
        };
        let listeners = call.state.listeners.lock().take();
        drop(table);
        listeners.into_iter().flatten().for_each(Waker::wake);
    }

    /// The connection has ended: calls that wait without a limit are to end too.
    pub(crate) fn interrupt_all(&self) {
        let all: Vec<u64> = self.0.lock().calls.keys().copied().collect();
        for unique in all {
            self.interrupt(unique);
        }
    }
}
