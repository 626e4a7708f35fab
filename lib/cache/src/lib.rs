//! Pages of shards in a bounded set of files on a local disk (decision 19).
//!
//! Shards are immutable, so nothing is ever invalidated. Nothing is synced either: each page is verified against its full name when it is
//! read, and any failure is a miss. Any number of threads read a [`Store`], and one [`Writer`] changes its files.
//!
//! This crate is internal: its API may change in any release.

mod directory;
pub mod format;
pub mod group;
mod index;
mod store;
#[cfg(test)]
mod tests;
mod writer;

pub use format::{Pages, ShardKey};
pub use store::{Status, Store};
pub use writer::{Unavailable, Writer};

/// The smallest cache. Space is reclaimed a segment at a time.
pub const CAPACITY_BYTES_MIN: u64 = 4 * format::SEGMENT_BYTES;
