//! Full and incremental backups of snapshots as pax archives
//! ([decision 29](../../../docs/internals/decisions/0029-replication.md)).
//!
//! Sessions must [stop on a loss](holdfast_client::FileSystem::stop_on_loss), and should be closed afterwards.
//!
//! This crate is internal: its API may change in any release.

pub mod archive;
mod catalog;
mod create;
mod error;
mod files;
mod inspect;
mod lost;
mod progress;
mod reading;
mod restore;
pub mod scheduled;
mod selection;

pub use catalog::{Catalog, Listed};
pub use create::{Backup, keep_as_base};
pub use error::{Error, Result};
pub use files::{Destination, concatenate};
pub use lost::{LostFile, Recovery, Repair};
pub use progress::{Progress, Totals};
pub use reading::Archives;
pub use restore::{Restore, Restored, pending_locks};
pub use selection::Selection;
