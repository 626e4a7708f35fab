//! Code whose panic leaves the client unusable: the core's state may be half changed, or a task that the core waits for is gone.

use crate::runtime::Work;
use holdfast_metrics::serial::Mutex;
use std::sync::OnceLock;

static HANDLER: OnceLock<fn()> = OnceLock::new();

/// Sets the function that such a panic calls, before any other thread can see the core again. Only the first call has an effect.
pub fn on_fatal_panic(handler: fn()) {
    HANDLER.get_or_init(|| handler);
}

struct Unwinding;

impl Drop for Unwinding {
    fn drop(&mut self) {
        HANDLER.get().into_iter().for_each(|handler| handler());
    }
}

/// Destructors call this during harmless panics too, so it cannot use `thread::panicking`.
pub(crate) fn call<T>(work: impl FnOnce() -> T) -> T {
    let unwinding = Unwinding;
    let result = work();
    std::mem::forget(unwinding);
    result
}

pub(crate) fn task(mut work: Work) -> Work {
    Box::pin(std::future::poll_fn(move |context| call(|| work.as_mut().poll(context))))
}

/// A mutex that is only held by vital code.
pub(crate) struct Locked<T>(Mutex<T>);

impl<T> Locked<T> {
    pub(crate) fn new(state: T) -> Self {
        Self(Mutex::new(state))
    }

    pub(crate) fn with<R>(&self, work: impl FnOnce(&mut T) -> R) -> R {
        let mut state = self.0.lock();
        call(|| work(&mut state))
    }
}
