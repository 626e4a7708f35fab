//! The end-to-end tests' harness. A suite ([`room`]) is one process, one mount namespace, and a list of tests ([`Claim`]) that run
//! one after another, mostly on one shared cluster. A test that hangs fails: a watchdog aborts the mounts
//! and ends the processes. See `docs/internals/testing.md`.

pub mod attribute;
pub mod block;
pub mod clock;
pub mod cluster;
pub mod command;
pub mod diagnose;
pub mod faulty;
pub mod forgetful;
pub mod golden;
pub mod guest;
pub mod health;
pub mod hosts;
pub mod linearizable;
pub mod load;
pub mod loop_disk;
pub mod manifest;
pub mod manual;
pub mod namespace;
pub mod paths;
pub mod posix;
pub mod preloaded;
pub mod processes;
pub mod random;
pub mod room;
mod selection;
pub mod shards;
pub mod sharing;
pub mod soak;
pub mod steps;
pub mod tree;
pub mod variables;
pub mod wait;
mod watchdog;
pub mod workload;

pub use cluster::{Cluster, Mounted};
pub use command::Run;
pub use room::{Claim, Room, is_linux, needing};
