//! Counts running operations, so that a handover can wait for them.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::sync::watch;

#[derive(Default)]
pub(super) struct Activity {
    /// Includes operations that continue after their killed caller was answered, but not parked ones.
    running_count: AtomicUsize,
    is_parking: watch::Sender<bool>,
}

/// One operation, until it is dropped.
pub(super) struct Running(Arc<Activity>);

impl Activity {
    pub(super) fn begin(self: &Arc<Self>) -> Running {
        self.running_count.fetch_add(1, Ordering::SeqCst);
        Running(Arc::clone(self))
    }

    pub(super) fn is_idle(&self) -> bool {
        self.running_count.load(Ordering::SeqCst) == 0
    }

    /// Asks lock waits and new direct transfers to park, or lets them continue.
    pub(super) fn set_parking(&self, is_parking: bool) {
        self.is_parking.send_replace(is_parking);
    }

    pub(super) fn is_parking(&self) -> bool {
        *self.is_parking.borrow()
    }

    pub(super) async fn asked_to_park(&self) {
        // The sender is in `self`.
        let _ = self.is_parking.subscribe().wait_for(|is_parking| *is_parking).await;
    }

    /// The calling operation does not count until this returns. It must not be cancelled.
    pub(super) async fn park(&self) {
        self.running_count.fetch_sub(1, Ordering::SeqCst);
        let mut changes = self.is_parking.subscribe();
        // The borrowed value keeps the next handover from starting before the operation counts again.
        let _borrowed = changes.wait_for(|is_parking| !is_parking).await;
        self.running_count.fetch_add(1, Ordering::SeqCst);
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.0.running_count.fetch_sub(1, Ordering::SeqCst);
    }
}
