//! Collections that spill to a temporary file ([decision 29](../../../docs/internals/decisions/0029-replication.md#temporary-files)).
//!
//! The file has no name, so nothing remains of a process that dies. Results depend only on the calls, and every call may block.
//!
//! This crate is internal: its API may change in any release.

mod packed;
mod sorter;
mod spool;
mod store;

pub use packed::Packed;
pub use sorter::{Record, Sorted, Sorter};
pub use store::{Map, PAGE_RECORDS, Queue, Reader, Store};

/// A failure of a [`Store`]. The store is unusable afterwards.
#[derive(Debug, thiserror::Error)]
#[error("cannot use a temporary file: {0}; set TMPDIR to a directory with free space")]
pub struct Error(std::io::Error);

/// The result of a [`Store`]'s operations.
pub type Result<T, E = Error> = std::result::Result<T, E>;
