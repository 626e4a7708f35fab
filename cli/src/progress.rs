//! A line on a terminal that says how far a command is. It is wiped when its value is dropped.

use std::io::IsTerminal as _;
use std::time::{Duration, Instant};

/// Pause between two lines.
const PAUSE: Duration = Duration::from_millis(200);

pub(crate) struct Progress {
    on_terminal: bool,
    begun: Instant,
    shown: Option<Instant>,
}

impl Progress {
    pub(crate) fn begin(json: bool) -> Self {
        Self { on_terminal: std::io::stderr().is_terminal() && !json, begun: Instant::now(), shown: None }
    }

    /// `line` is given the time since the beginning.
    pub(crate) fn show(&mut self, line: impl FnOnce(Duration) -> String) {
        if self.on_terminal && self.shown.is_none_or(|shown| shown.elapsed() >= PAUSE) {
            self.shown = Some(Instant::now());
            eprint!("\r{}\x1b[K", line(self.begun.elapsed()));
        }
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        if self.shown.is_some() {
            eprint!("\r\x1b[K");
        }
    }
}
