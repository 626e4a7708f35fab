//! Short reads from the network thread: out of the page cache, or through the disk's ring.

use std::sync::OnceLock;
use std::time::{Duration, Instant};

use holdfast_common::Buffer;
use holdfast_metrics::{Layer, count_bytes};
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use super::ring::Ring;
use super::{Disk, ReadOptions};
use crate::latency::READ_MIN;
use crate::store::short::Miss;
use crate::store::types::{ReadData, ReadRange};

/// A disk that has answered quickly within this time is unlikely to hang now.
const ALIVE_TIME: Duration = Duration::from_millis(10);

pub(super) struct ShortReads {
    options: ReadOptions,
    /// The transport limits the requests that wait here.
    turns: Semaphore,
    ring: OnceLock<Option<Ring>>,
    last: Mutex<Option<Ended>>,
}

#[derive(Clone, Copy)]
struct Ended {
    at: Instant,
    /// It took so long that the cost of caching does not matter.
    was_slow: bool,
}

impl ShortReads {
    pub(super) fn new(options: ReadOptions) -> Self {
        let turns = Semaphore::new(options.depth().into());
        Self { options, turns, ring: OnceLock::new(), last: Mutex::default() }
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
        let last = *short.last.lock();
        let is_direct = may_bypass_cache && last.is_none_or(|it| !it.was_slow);
        let pending = file.begin_read(is_direct)?;
        // The record's header is in the page cache, so the kernel has very likely kept the extent too.
        let is_mapped = is_direct && last.is_some_and(|it| begun.saturating_duration_since(it.at) < ALIVE_TIME);
        let in_flight = usize::from(short.options.depth()) - short.turns.available_permits();
        count_bytes(Layer::Disk, "read_io_uring", buffer.len());
        let buffer = self.answer(ring.read(pending, offset, buffer, is_mapped)).await.ok()?;
        let ended = Instant::now();
        *short.last.lock() = Some(Ended { at: ended, was_slow: ended - begun >= READ_MIN });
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
