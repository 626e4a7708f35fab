//! One target under libFuzzer, which makes inputs and keeps those that reach new code. `cargo xtask fuzz` builds and runs it.

#![no_main]

use holdfast_fuzz::{TARGETS, Target};
use std::sync::LazyLock;

/// The environment names it: what stands on the command line is libFuzzer's.
static TARGET: LazyLock<&Target> = LazyLock::new(|| {
    // libFuzzer's crate ends the process in any panic. Some are caught, as a part of what the real code does.
    drop(std::panic::take_hook());
    let name = std::env::var("HOLDFAST_FUZZ_TARGET").expect("HOLDFAST_FUZZ_TARGET names a target");
    TARGETS.iter().find(|target| target.name == name).expect("HOLDFAST_FUZZ_TARGET names one of the targets")
});

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| TARGET.run(bytes));
