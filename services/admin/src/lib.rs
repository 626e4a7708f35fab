//! Cluster administration for the command line and other front ends. Internal: its API may change in any release.
//!
//! [`Admin`] talks to the volume managers and [`Table`] to the metadata table of one volume. Operations return typed values and errors,
//! and report progress to an [`Observer`]. Nothing here prints or prompts.

pub mod classes;
mod client;
pub mod cluster;
mod disk;
mod disk_recovery;
mod error;
mod event;
pub mod former_admins;
pub mod fsck;
pub mod health;
pub mod hosts;
pub mod master_keys;
pub mod paths;
pub mod plan;
pub mod restore;
pub mod security;
pub mod stopping;
pub mod stores;
pub mod survey;
pub mod survival;
mod table;
pub mod tasks;
pub mod text;
pub mod top;
pub mod volume;
mod volume_changes;

pub use client::{Admin, Poller};
pub use disk_recovery::RecoveredDisk;
pub use error::{Error, Result};
pub use event::{Event, Observer};
pub use table::{Table, slots_of};
