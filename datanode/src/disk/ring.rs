//! One disk's io_uring. Network threads submit reads, and a task hands out their results (decision 13).

use holdfast_common::Buffer;
use std::collections::BTreeMap;
use std::io;
use std::os::fd::AsRawFd;
use std::sync::Arc;

use holdfast_storage::PendingRead;
use io_uring::{IoUring, opcode, squeue, types};
use parking_lot::Mutex;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::sync::oneshot;
use tokio::task::AbortHandle;

/// The kernel's workers belong to the submitting thread, so all disks share them. A hung disk must not exhaust them.
const KERNEL_WORKERS_MAX: u32 = 1 << 16;

pub(super) struct Ring {
    shared: Arc<AsyncFd<Shared>>,
    completing: AbortHandle,
    depth: usize,
}

struct Shared(Mutex<State>);

struct State {
    ring: IoUring,
    flights: BTreeMap<u64, Flight>,
    last_id: u64,
    /// The submission queue holds an entry whose buffer is gone, so nothing may be submitted any more.
    is_broken: bool,
}

/// Everything that the kernel uses until a read completes, whether or not anybody still waits for it.
struct Flight {
    file: PendingRead,
    buffer: Buffer,
    reply: oneshot::Sender<Buffer>,
}

impl Ring {
    /// Must be called within the runtime. Fails where io_uring is absent or forbidden.
    pub(super) fn start(depth: u16) -> io::Result<Self> {
        let ring = IoUring::new(u32::from(depth).next_power_of_two())?;
        ring.submitter().register_iowq_max_workers(&mut [KERNEL_WORKERS_MAX, 0])?;
        let state = State { ring, flights: BTreeMap::new(), last_id: 0, is_broken: false };
        // SAFETY: `Shared` owns the ring's descriptor, and never replaces it.
        let shared =
            Arc::new(unsafe { AsyncFd::register_with_interest(Shared(Mutex::new(state)), Interest::READABLE) }?);
        let completing = tokio::spawn(complete(shared.clone())).abort_handle();
        Ok(Self { shared, completing, depth: depth.into() })
    }

    /// Starts to fill `buffer`. The channel closes if the read cannot be submitted, fails or is short.
    ///
    /// With `is_mapped`, this thread passes the read to the device. Otherwise one of the kernel's workers does, because ext4 waits for
    /// the file's extent blocks even if it is asked not to.
    pub(super) fn read(
        &self,
        file: PendingRead,
        offset: u64,
        mut buffer: Buffer,
        is_mapped: bool,
    ) -> oneshot::Receiver<Buffer> {
        let (reply, answer) = oneshot::channel();
        let state = &mut *self.shared.get_ref().0.lock();
        let Ok(length_bytes) = u32::try_from(buffer.len()) else { return answer };
        if state.is_broken || state.flights.len() >= self.depth {
            return answer;
        }
        state.last_id += 1;
        let read = opcode::Read::new(types::Fd(file.as_raw_fd()), buffer.as_mut_ptr(), length_bytes).offset(offset);
        let flags = if is_mapped { squeue::Flags::empty() } else { squeue::Flags::ASYNC };
        let entry = read.build().flags(flags).user_data(state.last_id);
        // SAFETY: if the kernel takes the entry, `flights` keeps the descriptor and the buffer, whose address is fixed, until it
        // completes. Otherwise the ring is never entered again.
        let pushed = unsafe { state.ring.submission().push(&entry) };
        match pushed.map_err(io::Error::other).and_then(|()| state.ring.submit()) {
            Ok(1..) => drop(state.flights.insert(state.last_id, Flight { file, buffer, reply })),
            result => {
                state.is_broken = true;
                tracing::warn!(?result, "cannot submit to io_uring; this disk is now read by threads");
            }
        }
        answer
    }
}

async fn complete(shared: Arc<AsyncFd<Shared>>) {
    while let Ok(mut ready) = shared.readable().await {
        ready.clear_ready();
        holdfast_transport::burst(|| {
            while let Some((Flight { file, buffer, reply }, result)) = shared.get_ref().next_completed() {
                // Before the reader releases its segment: the last close of a removed file waits for the disk.
                drop(file);
                if usize::try_from(result) == Ok(buffer.len()) {
                    let _ = reply.send(buffer);
                }
            }
        });
    }
}

impl Shared {
    fn next_completed(&self) -> Option<(Flight, i32)> {
        let mut state = self.0.lock();
        let entry = state.ring.completion().next()?;
        Some((state.flights.remove(&entry.user_data()).expect("a read completes once"), entry.result()))
    }
}

impl AsRawFd for Shared {
    fn as_raw_fd(&self) -> i32 {
        self.0.lock().ring.as_raw_fd()
    }
}

impl Drop for Ring {
    fn drop(&mut self) {
        self.completing.abort();
    }
}

impl Drop for State {
    fn drop(&mut self) {
        // Closing a ring does not wait for its reads, and a hung disk may complete them at any time.
        for flight in std::mem::take(&mut self.flights).into_values() {
            std::mem::forget(flight.buffer);
        }
    }
}
