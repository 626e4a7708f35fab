//! A wrong wall clock for chosen processes, through libfaketime. The machine's clock is never set.

use std::path::{Path, PathBuf};

/// Running processes follow it within about two seconds.
#[derive(Clone)]
pub struct FakeClock(PathBuf);

impl FakeClock {
    pub(crate) fn new(directory: &Path) -> Self {
        let clock = Self(directory.join("faketime"));
        clock.set_days(0);
        clock
    }

    /// Sets its distance from the true time.
    ///
    /// # Panics
    /// If its file cannot be written.
    pub fn set_days(&self, days: i32) {
        let next = self.0.with_extension("next");
        std::fs::write(&next, format!("{days:+}d\n")).expect("the clock's file can be written");
        std::fs::rename(next, &self.0).expect("the clock's file can be replaced");
    }

    pub(crate) fn environment(&self) -> [(&'static str, PathBuf); 5] {
        [
            // The dynamic linker expands $LIB.
            ("LD_PRELOAD", "/usr/$LIB/faketime/libfaketimeMT.so.1".into()),
            ("FAKETIME_TIMESTAMP_FILE", self.0.clone()),
            ("FAKETIME_CACHE_DURATION", "1".into()),
            ("FAKETIME_DONT_FAKE_MONOTONIC", "1".into()),
            ("NO_FAKE_STAT", "1".into()),
        ]
    }
}
