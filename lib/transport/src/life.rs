//! Signs of life on the receiving side of a connection.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;
use tokio::time::Instant;

/// Written by the task that reads the connection.
#[derive(Default)]
pub(crate) struct Life {
    reads_count: AtomicU64,
    is_within_frame: AtomicBool,
    received_part_at: Mutex<Option<Instant>>,
}

impl Life {
    /// Everything that has arrived is decoded; `is_within_frame` if it ended in the middle of a frame.
    pub(crate) fn note_read(&self, is_within_frame: bool) {
        self.reads_count.fetch_add(1, Ordering::Relaxed);
        self.is_within_frame.store(is_within_frame, Ordering::Relaxed);
        if is_within_frame {
            *self.received_part_at.lock() = Some(Instant::now());
        }
    }

    pub(crate) fn reads_count(&self) -> u64 {
        self.reads_count.load(Ordering::Relaxed)
    }

    pub(crate) fn is_within_frame(&self) -> bool {
        self.is_within_frame.load(Ordering::Relaxed)
    }

    /// Last time that a frame arrived in part. Pings and pongs arrive whole, so they never extend a call's deadline.
    pub(crate) fn received_part_at(&self) -> Option<Instant> {
        *self.received_part_at.lock()
    }
}
