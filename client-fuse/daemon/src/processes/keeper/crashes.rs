//! Detects a crash loop, such as a request that kills every worker that it is resent to. Pure.

use std::time::Duration;

/// A worker that served for this long ends a series of crashes.
const STABLE_TIME: Duration = Duration::from_secs(2);
const QUICK_CRASHES_MAX: u32 = 5;

#[derive(Debug, thiserror::Error)]
#[error("{QUICK_CRASHES_MAX} workers in a row crashed within {} s of their start", STABLE_TIME.as_secs())]
pub(super) struct CrashLoop;

#[derive(Default)]
pub(super) struct Crashes {
    quick_count: u32,
}

impl Crashes {
    pub(super) fn note(&mut self, served: Duration) -> Result<(), CrashLoop> {
        self.quick_count = if served < STABLE_TIME { self.quick_count + 1 } else { 0 };
        if self.quick_count < QUICK_CRASHES_MAX { Ok(()) } else { Err(CrashLoop) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_consecutive_quick_crashes_are_a_loop() {
        let (mut crashes, served) = (Crashes::default(), [0, 1, 0, 1, 2, 0, 0, 0, 0, 1].map(Duration::from_secs));
        assert_eq!(served.iter().position(|time| crashes.note(*time).is_err()), Some(9));
    }
}
