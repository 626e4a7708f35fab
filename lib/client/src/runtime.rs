//! The seam between the client and what it runs in: who carries its tasks, and what time it is. It exists so that a simulation
//! can drive whole clients in one thread, under clocks of its own.

use futures::FutureExt as _;
use parking_lot::Mutex;
use std::future::Future;
use std::pin::Pin;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::time::{Instant, Sleep};

/// Less data is encoded or decoded in place, which takes little longer than waking another thread.
const OFFLOADED_BYTES_MIN: usize = 256 << 10;

/// Other timers of a mount are usually due before a sleep that is longer.
const SHORT_SLEEP_MAX: Duration = Duration::from_millis(100);

/// A task that the runtime carries on until it ends.
pub type Work = Pin<Box<dyn Future<Output = ()> + Send>>;

/// Carries tasks and tells the time.
pub trait Runtime: Send + Sync + 'static {
    /// Time since a fixed moment of this process. Never goes back.
    fn now(&self) -> Duration;

    /// Nanoseconds since the epoch, by a clock that may be set.
    fn wall_ns(&self) -> i64;

    /// Carries a work beside its caller, until it ends or the process does.
    fn spawn(&self, work: Work);
    /// The same for short work with a deadline. It may begin in this thread, so that no other has to be woken.
    fn begin(&self, work: Work) {
        self.spawn(work);
    }

    /// Runs a computation of some milliseconds, if possible on a thread that carries no tasks.
    fn offload(&self, computation: Box<dyn FnOnce() + Send>) {
        self.spawn(Box::pin(async move { computation() }));
    }

    /// Ends after `duration`, or somewhat later.
    fn sleep(&self, duration: Duration) -> Work;
}

pub(crate) struct TokioRuntime {
    handle: Handle,
    /// Without it the time is CLOCK_BOOTTIME.
    started: Option<Instant>,
    early_timer: Mutex<Option<Pin<Box<Sleep>>>>,
}

impl TokioRuntime {
    /// The runtime that this is called in; panics outside of one.
    pub(crate) fn current() -> Self {
        Self { handle: Handle::current(), started: Some(Instant::now()), early_timer: Mutex::default() }
    }

    /// The same, by a clock that goes on while the machine sleeps, as leases do (R20).
    pub(crate) fn on_boot_clock() -> Self {
        Self { started: None, ..Self::current() }
    }

    /// Tokio wakes a worker for each timer that becomes its earliest. The hedge timer of every read would, because that of the
    /// previous read was cancelled. One timer that is left to expire prevents this for as long as it runs.
    fn keep_early_timer(&self, duration: Duration) {
        let now = Instant::now();
        if let Some(mut kept) = self.early_timer.try_lock()
            && kept.as_ref().is_none_or(|timer| !(now..=now + duration).contains(&timer.deadline()))
        {
            // The first poll registers it.
            let _ = kept.insert(Box::pin(tokio::time::sleep(duration))).as_mut().now_or_never();
        }
    }
}

impl Runtime for TokioRuntime {
    fn now(&self) -> Duration {
        self.started.map_or_else(|| Duration::from_nanos(holdfast_common::clock::now_ns()), |started| started.elapsed())
    }

    fn wall_ns(&self) -> i64 {
        holdfast_security::now_ns()
    }

    fn spawn(&self, work: Work) {
        self.handle.spawn(work);
    }

    fn begin(&self, work: Work) {
        holdfast_transport::begin(&self.handle, "request", work);
    }

    fn offload(&self, computation: Box<dyn FnOnce() + Send>) {
        // Tests on tokio's clock stay on its threads, so that they are repeatable.
        match self.started {
            Some(_) => drop(self.handle.spawn(async move { computation() })),
            None => drop(self.handle.spawn_blocking(computation)),
        }
    }

    fn sleep(&self, duration: Duration) -> Work {
        let _entered = self.handle.enter();
        if self.started.is_none() && duration <= SHORT_SLEEP_MAX {
            self.keep_early_timer(duration);
        }
        Box::pin(tokio::time::sleep(duration))
    }
}

/// Processes so many bytes without delaying other tasks for long. `None` if the runtime shuts down.
pub(crate) async fn compute<T: Send + 'static>(
    runtime: &dyn Runtime,
    length_bytes: usize,
    computation: impl FnOnce() -> T + Send + 'static,
) -> Option<T> {
    if length_bytes < OFFLOADED_BYTES_MIN {
        return Some(computation());
    }
    let (sender, receiver) = tokio::sync::oneshot::channel();
    runtime.offload(Box::new(move || drop(sender.send(computation()))));
    receiver.await.ok()
}

/// Waits for `work` as long as `duration`; `None` if it did not end by then. It is dropped in any case.
pub async fn within<T>(runtime: &dyn Runtime, duration: Duration, work: impl Future<Output = T>) -> Option<T> {
    tokio::select! {
        biased;
        output = work => Some(output),
        () = runtime.sleep(duration) => None,
    }
}
