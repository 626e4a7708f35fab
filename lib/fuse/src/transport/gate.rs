//! Holds back the one thread that reads a queue.

use parking_lot::{Condvar, Mutex};

#[derive(Debug, Default)]
pub(crate) struct Gate {
    state: Mutex<State>,
    opened: Condvar,
}

#[derive(Debug, Default)]
struct State {
    is_closed: bool,
    /// The thread has started, has no request in hand, and passes the gate before it reads one.
    is_idle: bool,
}

impl Gate {
    /// Precedes each read, and waits while the gate is closed. The previous request has been dispatched by then.
    pub(super) fn pass(&self) {
        let mut state = self.state.lock();
        state.is_idle = true;
        self.opened.wait_while(&mut state, |state| state.is_closed);
        state.is_idle = false;
    }

    /// The read returned no request.
    pub(super) fn note_idle(&self) {
        self.state.lock().is_idle = true;
    }

    pub(crate) fn set_closed(&self, is_closed: bool) {
        self.state.lock().is_closed = is_closed;
        self.opened.notify_one();
    }

    pub(crate) fn is_quiet(&self) -> bool {
        let state = self.state.lock();
        state.is_closed && state.is_idle
    }
}
