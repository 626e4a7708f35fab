//! Finds equal blocks within a volume, and makes files share one copy
//! ([decision 16](../../../docs/internals/decisions/0016-repacking.md)).
//!
//! A run can be abandoned at any point. It spawns no task and reads no clock, but it blocks its thread for hashing and sorting.

mod blocks;
mod contents;
mod hashes;
mod matching;
mod run;
#[cfg(test)]
mod tests;
mod volume;

use std::path::PathBuf;

pub use hashes::exchange_hashes;
pub use run::run;
pub use volume::{Remapped, Volume};

/// The parameters of a run.
#[derive(Clone)]
pub struct Settings {
    /// Compares the data, but changes nothing.
    pub is_dry_run: bool,
    /// Files are cut at multiples of this size.
    pub block_bytes: u32,
    /// Records that are sorted in memory, at most 88 bytes each. Two sorts overlap.
    pub sorted_records_max: usize,
    /// Extents take the metanodes' memory, so a run ends when it has added this many.
    pub added_extents_max: u64,
    /// Holds the unnamed files of larger sorts.
    pub scratch: PathBuf,
    /// Must be random, so that these files reveal no content, and no user can cause collisions.
    pub hash_key: [u8; 32],
    /// A directory that keeps hashes for later runs with the same key. No other run may use it meanwhile.
    pub hashes: Option<PathBuf>,
    /// The space that a run may take there.
    pub hashes_bytes_max: u64,
}

impl Settings {
    /// The defaults.
    #[must_use]
    pub fn new(scratch: PathBuf, hash_key: [u8; 32]) -> Self {
        Self {
            is_dry_run: false,
            block_bytes: 64 << 10,
            sorted_records_max: 1 << 18,
            added_extents_max: 1 << 22,
            scratch,
            hash_key,
            hashes: None,
            hashes_bytes_max: u64::MAX,
        }
    }
}

/// The reason why a run has failed. Its earlier changes stay.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages explain them")]
pub enum Error {
    #[error(transparent)]
    Volume(#[from] holdfast_client::Error),
    #[error("cannot use a temporary file: {0}")]
    Scratch(#[from] std::io::Error),
}
