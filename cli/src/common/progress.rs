//! A line on a terminal that says how far a command is. It is wiped when its value is dropped.

use std::io::IsTerminal as _;
use std::time::{Duration, Instant};

const BAR_CELLS: u128 = 24;

/// Pause between two lines.
const PAUSE: Duration = Duration::from_millis(200);

/// A barrier that takes longer is waiting for a busy or dead mount.
const BARRIER_NOTICE: Duration = Duration::from_secs(2);

pub(crate) struct Progress {
    on_terminal: bool,
    begun: Instant,
    shown: Option<Instant>,
    obstacle: Option<String>,
}

impl Progress {
    pub(crate) fn begin(json: bool) -> Self {
        Self {
            on_terminal: std::io::stderr().is_terminal() && !json,
            begun: Instant::now(),
            shown: None,
            obstacle: None,
        }
    }

    /// `line` is given the time since the beginning.
    pub(crate) fn show(&mut self, line: impl FnOnce(Duration) -> String) {
        if self.on_terminal && self.shown.is_none_or(|shown| shown.elapsed() >= PAUSE) {
            self.shown = Some(Instant::now());
            eprint!("\r{}\x1b[K", line(self.begun.elapsed()));
        }
    }

    /// Prints what the command waits for, when that changes. Scripts get it too.
    pub(crate) fn wait_for(&mut self, obstacle: Option<String>) {
        if let Some(new) = obstacle.as_ref().filter(|_| obstacle != self.obstacle) {
            self.clear();
            eprintln!("holdfast: waiting for {new}");
        }
        self.obstacle = obstacle;
    }

    /// Wipes the line, so that a message can be printed.
    pub(crate) fn clear(&mut self) {
        if self.shown.take().is_some() {
            eprint!("\r\x1b[K");
        }
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        self.clear();
    }
}

/// Awaits an operation that passes a barrier, and explains a delay.
pub(crate) async fn waiting_for_mounts<T>(operation: impl Future<Output = T>) -> T {
    let mut operation = Box::pin(operation);
    if let Ok(outcome) = tokio::time::timeout(BARRIER_NOTICE, &mut operation).await {
        return outcome;
    }
    eprintln!("waiting for all mounts to flush; see 'holdfast client list'");
    operation.await
}

/// A bar, of which a part is filled.
pub(crate) fn bar(done: u64, total: u64) -> String {
    let filled = u128::from(done) * BAR_CELLS / u128::from(total.max(1));
    let cells: String = (0..BAR_CELLS).map(|cell| if cell < filled { '#' } else { '.' }).collect();
    format!("[{cells}]")
}

/// Pace of some work, by what a command has seen of it since the most was left.
#[derive(Default)]
pub(crate) struct Pace {
    since: Duration,
    left_bytes: u64,
}

impl Pace {
    /// Bytes a second; 0 until some are done.
    pub(crate) fn measure(&mut self, now: Duration, left_bytes: u64) -> u64 {
        if left_bytes > self.left_bytes {
            *self = Self { since: now, left_bytes };
        }
        let per_s = u128::from(self.left_bytes - left_bytes) * 1000 / now.saturating_sub(self.since).as_millis().max(1);
        u64::try_from(per_s).unwrap_or(u64::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pace_counts_from_when_the_most_was_left() {
        let mut pace = Pace::default();
        let seen = [(0, 500), (1, 900), (2, 900), (3, 700), (5, 100)];
        let measured = seen.map(|(second, left_bytes)| pace.measure(Duration::from_secs(second), left_bytes));
        assert_eq!(measured, [0, 0, 0, 100, 200]);
        assert_eq!(bar(2, 8), "[######..................]");
    }
}
