//! Sessions, driven by bytes and by the kernel.
#![allow(clippy::unwrap_used, reason = "every function here is a test")]

mod kernel;
#[path = "../../examples/memory/memory.rs"]
mod memory;
mod wire;

/// Longest wait for anything.
const LIMIT: std::time::Duration = std::time::Duration::from_secs(20);
