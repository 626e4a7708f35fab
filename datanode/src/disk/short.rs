//! Short reads from the network thread: out of the page cache, or through the disk's ring.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use holdfast_common::Buffer;
use holdfast_metrics::{Layer, count_bytes};
use tokio::sync::Semaphore;

use super::ring::Ring;
use super::{Disk, ReadOptions};
use crate::latency::READ_MIN;
use crate::store::short::Miss;
use crate::store::types::{ReadData, ReadRange};

pub(super) struct ShortReads {
    options: ReadOptions,
    /// The transport limits the requests that wait here.
    turns: Semaphore,
    ring: OnceLock<Option<Ring>>,
    /// The last read took so long that the cost of caching does not matter.
    is_slow: AtomicBool,
}

impl ShortReads {
    pub(super) fn new(options: ReadOptions) -> Self {
        let turns = Semaphore::new(options.depth().into());
        Self { options, turns, ring: OnceLock::new(), is_slow: AtomicBool::new(false) }
    }
}

impl Disk {
    /// Reads without blocking. `None` leaves the range, and any error, to a thread.
    pub(crate) async fn read_short(&self, range: &ReadRange, is_cancelled: impl Fn() -> bool) -> Option<ReadData> {
        let begun = self.short.options.io_uring.then(Instant::now)?;
        let (mut read, mut turn) = (self.reader.locate_short(range)?, self.short.turns.try_acquire().ok());
        while let Some(miss) = read.next_miss() {
            if turn.is_some() {
                read.fill(self.load(miss).await?);
            } else {
                // The segment is released meanwhile, so that the writer does not wait for the whole queue.
                drop((miss, read));
                turn = Some(self.short.turns.acquire().await.ok().filter(|_| !is_cancelled())?);
                read = self.reader.locate_short(range)?;
            }
        }
        let data = read.finish()?;
        self.traffic.count_read(data.bytes.len(), begun);
        Some(data)
    }

    async fn load(&self, Miss { file, offset, buffer, may_bypass_cache }: Miss) -> Option<Buffer> {
        let (ring, short, begun) = (self.ring()?, &self.short, Instant::now());
        let pending = file.begin_read(may_bypass_cache && !short.is_slow.load(Ordering::Relaxed))?;
        let in_flight = usize::from(short.options.depth()) - short.turns.available_permits();
        count_bytes(Layer::Disk, "read_io_uring", buffer.len());
        let buffer = self.answer(ring.read(pending, offset, buffer)).await.ok()?;
        let ended = Instant::now();
        short.is_slow.store(ended - begun >= READ_MIN, Ordering::Relaxed);
        self.latency.lock().add_read(begun..ended, in_flight);
        Some(buffer)
    }

    pub(super) fn ring(&self) -> Option<&Ring> {
        let start = || {
            Ring::start(self.short.options.depth())
                .inspect_err(
                    |error| tracing::info!(disk = self.id.0, %error, "io_uring is unavailable; reading by threads"),
                )
                .ok()
        };
        self.short.ring.get_or_init(start).as_ref()
    }
}
