//! Divides the time in which a mount has unanswered kernel requests by what it is waiting for, for `holdfast bench`.
//!
//! The sums of a [`Stopwatch`](crate::Stopwatch) cannot be subtracted from each other, because calls overlap: one write waits
//! for many shards at once. Here each moment counts once.

mod ledger;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{LazyLock, Mutex, PoisonError};
use std::time::{Duration, Instant, SystemTime};

use ledger::Ledger;
pub use ledger::{Calls, Server, Timeline};

static LEDGER: LazyLock<(Instant, Mutex<Ledger>)> =
    LazyLock::new(|| (Instant::now(), Mutex::new(Ledger::new(SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default()))));

/// Counting takes a process-wide lock, so it starts only with the first reading.
static IS_ON: AtomicBool = AtomicBool::new(false);

fn record_if_on<T>(event: impl FnOnce(&mut Ledger) -> T) -> Option<T> {
    IS_ON.load(Ordering::Relaxed).then(|| record(event))
}

fn record<T>(event: impl FnOnce(&mut Ledger) -> T) -> T {
    let now = LEDGER.0.elapsed();
    let mut ledger = LEDGER.1.lock().unwrap_or_else(PoisonError::into_inner);
    ledger.advance(now);
    event(&mut ledger)
}

/// The totals of this process since the first call.
#[must_use]
pub fn current() -> Timeline {
    IS_ON.store(true, Ordering::Relaxed);
    record(|ledger| ledger.totals)
}

/// A request of the kernel, which is unanswered until this is dropped.
#[derive(Debug)]
#[must_use = "it measures until it is dropped"]
pub struct Request {
    is_counted: bool,
}

impl Request {
    /// `thread` is the caller, or 0 if the kernel names none.
    pub fn begin(thread: u32) -> Self {
        Self { is_counted: record_if_on(|ledger| ledger.begin_request(thread)).is_some() }
    }
}

impl Drop for Request {
    fn drop(&mut self) {
        if self.is_counted {
            record(Ledger::end_request);
        }
    }
}

/// A call to a server, which is in flight until this is dropped.
#[derive(Debug)]
#[must_use = "it measures until it is dropped"]
pub struct Call {
    server: Server,
    begun: Option<Duration>,
    server_time: Option<Duration>,
}

impl Call {
    /// Begins to measure.
    pub fn begin(server: Server) -> Self {
        Self { server, begun: record_if_on(|ledger| ledger.begin_call(server)), server_time: None }
    }

    /// Ends the call, with the time that the server reported for it.
    pub fn answered(mut self, server_time: Option<Duration>) {
        self.server_time = server_time;
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        if let Some(begun) = self.begun {
            record(|ledger| ledger.end_call(self.server, begun, self.server_time));
        }
    }
}
