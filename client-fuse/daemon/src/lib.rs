//! The life of a mount. [`mounting`] joins it with its session, [`processes`] runs it in a keeper and a worker, and [`umount`] waits for
//! its last flush. None of this serves requests, so a source build does not optimize it (decision 36).
//!
//! This crate is internal: its API may change in any release.

#[macro_use]
extern crate holdfast_process;

pub mod mounting;
pub mod processes;
pub mod systemd;
pub mod umount;
