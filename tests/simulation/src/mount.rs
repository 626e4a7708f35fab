//! A mount as programs see it. Its worker, which has the real `FileSystem`, can be upgraded or crash while they go on.

mod calls;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::task::Poll;
use std::time::Duration;

use holdfast_client::handover::Ledger;
use holdfast_client::kernel::Kernel;
use holdfast_client::runtime::{Runtime, Work};
use holdfast_client::{Error, FileSystem};
use holdfast_common::SessionId;
use parking_lot::Mutex;
use tokio::sync::Notify;

/// The calls of a client's programs.
#[derive(Clone, Debug, Default)]
pub(crate) struct Progress {
    /// Of the oldest call in progress.
    pub(crate) waited: Duration,
    /// The first I/O error.
    pub(crate) failure: Option<String>,
}

/// The runtime of one worker. Once it is killed, none of its tasks is polled again.
#[derive(Clone)]
pub(crate) struct Process {
    machine: Arc<dyn Runtime>,
    is_dead: Arc<AtomicBool>,
}

impl Process {
    pub(crate) fn on(machine: Arc<dyn Runtime>) -> Self {
        Self { machine, is_dead: Arc::default() }
    }

    pub(crate) fn kill(&self) {
        self.is_dead.store(true, Ordering::Relaxed);
    }

    fn is_dead(&self) -> bool {
        self.is_dead.load(Ordering::Relaxed)
    }
}

impl Runtime for Process {
    fn now(&self) -> Duration {
        self.machine.now()
    }

    fn wall_ns(&self) -> i64 {
        self.machine.wall_ns()
    }

    fn spawn(&self, mut work: Work) {
        let process = self.clone();
        self.machine.spawn(Box::pin(std::future::poll_fn(move |context| {
            if process.is_dead() { Poll::Ready(()) } else { work.as_mut().poll(context) }
        })));
    }

    fn sleep(&self, duration: Duration) -> Work {
        self.machine.sleep(duration)
    }
}

#[derive(Clone)]
pub(crate) struct Worker {
    pub(crate) fs: FileSystem,
    pub(crate) process: Process,
}

/// Makes the worker crash between the end of a call and its reply.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Trap {
    AnyCall,
    FailedCall,
}

struct State {
    worker: Worker,
    kernel: Option<Weak<dyn Kernel>>,
    ledger: Option<Ledger>,
    /// New calls wait.
    is_paused: bool,
    /// When each call in progress began, the oldest first.
    calls: Vec<Duration>,
    /// The first I/O error of a call.
    failure: Option<String>,
    trap: Option<Trap>,
    crashes_count: u64,
}

#[derive(Clone)]
pub(crate) struct Mount {
    state: Arc<Mutex<State>>,
    changed: Arc<Notify>,
}

/// Counts a call until it ends or is cancelled.
struct InProgress<'a>(&'a Mount, Duration);

impl Drop for InProgress<'_> {
    fn drop(&mut self) {
        let mut state = self.0.state.lock();
        let position = state.calls.iter().position(|began| *began == self.1).expect("it was added");
        state.calls.remove(position);
        if state.is_paused {
            self.0.changed.notify_waiters();
        }
    }
}

impl Mount {
    pub(crate) fn new(worker: Worker, ledger: Option<Ledger>) -> Self {
        ledger.iter().for_each(|ledger| worker.fs.keep_ledger(ledger.clone()).expect("an empty ledger"));
        let (calls, failure) = Default::default();
        let state =
            State { worker, kernel: None, ledger, is_paused: false, calls, failure, trap: None, crashes_count: 0 };
        Self { state: Arc::new(Mutex::new(state)), changed: Arc::default() }
    }

    /// The file system that has answered the last call.
    pub(crate) fn current(&self) -> FileSystem {
        self.state.lock().worker.fs.clone()
    }

    pub(crate) fn ledger(&self) -> Ledger {
        self.state.lock().ledger.clone().expect("a mount with a keeper")
    }

    pub(crate) fn crashes_count(&self) -> u64 {
        self.state.lock().crashes_count
    }

    pub(crate) fn session_lease(&self) -> Option<(SessionId, Duration)> {
        let worker = &self.state.lock().worker;
        worker.fs.session_lease().filter(|_| !worker.process.is_dead())
    }

    pub(crate) fn progress(&self) -> Progress {
        let state = self.state.lock();
        let waited = state.calls.first().map(|began| state.worker.process.now().saturating_sub(*began));
        Progress { waited: waited.unwrap_or_default(), failure: state.failure.clone() }
    }

    fn note_error(&self, error: &Error) {
        if error.errno() == libc::EIO {
            self.state.lock().failure.get_or_insert_with(|| error.to_string());
        }
    }

    pub(crate) fn set_kernel(&self, kernel: Weak<dyn Kernel>) {
        self.current().set_kernel(kernel.clone());
        self.state.lock().kernel = Some(kernel);
    }

    fn change(&self, change: impl FnOnce(&mut State)) {
        change(&mut self.state.lock());
        self.changed.notify_waiters();
    }

    async fn until(&self, holds: impl Fn(&State) -> bool) {
        while !holds(&self.state.lock()) {
            self.changed.notified().await;
        }
    }

    /// Holds new calls back, and waits for those in progress.
    pub(crate) async fn drain(&self) {
        self.change(|state| state.is_paused = true);
        self.until(|state| state.calls.is_empty()).await;
    }

    pub(crate) fn replace(&self, successor: Worker) {
        let mut state = self.state.lock();
        state.kernel.iter().for_each(|kernel| successor.fs.set_kernel(kernel.clone()));
        std::mem::replace(&mut state.worker, successor).process.kill();
    }

    pub(crate) fn activate(&self) {
        self.current().activate();
        self.change(|state| state.is_paused = false);
    }

    pub(crate) fn crash(&self) {
        self.change(|state| {
            state.worker.process.kill();
            // A real crash runs no destructors, so these must not reach the ledger.
            state.ledger = state.ledger.as_ref().map(Ledger::copy);
            (state.is_paused, state.trap) = (true, None);
            state.crashes_count += 1;
        });
    }

    /// Ends with the crash.
    pub(crate) async fn crash_at(&self, trap: Trap) {
        self.state.lock().trap = Some(trap);
        self.until(|state| state.trap.is_none()).await;
    }

    /// `None`, after the recovery, if the worker has crashed before its reply.
    async fn attempt<T, E, F>(&self, call: impl FnOnce(FileSystem) -> F) -> Option<Result<T, E>>
    where
        F: Future<Output = Result<T, E>>,
    {
        self.until(|state| !state.is_paused).await;
        let Worker { fs, process } = self.state.lock().worker.clone();
        let in_progress = InProgress(self, process.now());
        self.state.lock().calls.push(in_progress.1);
        tokio::select! {
            biased;
            () = self.until(|_| process.is_dead()) => {}
            outcome = Box::pin(call(fs)) => {
                if self.state.lock().trap.is_none_or(|trap| trap == Trap::FailedCall && outcome.is_ok()) {
                    return Some(outcome);
                }
                self.crash();
            }
        }
        drop(in_progress);
        self.until(|state| !state.is_paused).await;
        None
    }

    /// A call that fails with a crash, because it may have taken effect.
    pub(crate) async fn once<T, E, F>(&self, call: impl FnOnce(FileSystem) -> F) -> Result<T, E>
    where
        E: From<Error>,
        F: Future<Output = Result<T, E>>,
    {
        self.attempt(call).await.unwrap_or_else(|| Err(Error::SessionLost.into()))
    }

    /// A call that the next worker repeats. It is told whether it is a repetition.
    async fn repeated<T, F>(&self, call: impl Fn(FileSystem, bool) -> F) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let mut is_repeated = false;
        loop {
            match self.attempt(|fs| call(fs, is_repeated)).await {
                Some(outcome) => return outcome.inspect_err(|error| self.note_error(error)),
                None => is_repeated = true,
            }
        }
    }
}
