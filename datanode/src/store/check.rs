//! The check after which a failed disk may serve again.
//!
//! A failed write or sync leaves in doubt only what was never acknowledged, and [`super::recover`] verifies and rewrites that at every start. So
//! the check tests the drive, not the data: reads and the scrub verify every shard anyway. To the tables, the disk returns like one that was
//! missing, whether or not its slots have moved.

use std::io;
use std::sync::Arc;

use holdfast_common::{DiskId, Random};
use holdfast_storage::Directory;

use super::damage::DAMAGE_FILE;
use super::index::all_shards;
use super::recover::OpenError;
use super::surroundings::Surroundings;
use super::types::{ReadRange, ShardError};
use super::units::to_usize;
use super::{Reader, Store, StoreOptions, failure};

const TEST_FILE: &str = "check.tmp";
const TEST_BYTES: u64 = 1 << 20;
/// Shards that are verified: a few seconds of a rotating disk.
const SAMPLE_SHARDS_MAX: u64 = 256;

/// The shards that a check has read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Sample {
    pub(crate) shards_count: u64,
    /// Those of them that are damaged or unreadable. They will be rebuilt.
    pub(crate) damaged_count: u64,
}

/// Checks a disk that is not open, and removes the notes of its failure if it passes. The notes go last, so a crash leaves it failed. Blocks.
///
/// # Errors
/// [`OpenError::Check`]; the disk stays failed.
pub(crate) fn check(
    directory: &Arc<dyn Directory>,
    disk: DiskId,
    options: StoreOptions,
    surroundings: &Surroundings,
) -> Result<Sample, OpenError> {
    let written = write_and_read_back(&**directory);
    written.and(directory.discard(TEST_FILE)).map_err(failed("cannot write a test file and read it back"))?;
    let (mut store, _) =
        Store::load(directory.clone(), disk, options, surroundings.clone()).map_err(failed("cannot load its index"))?;
    let sample = store.reader().verify_sample().map_err(failed("cannot read its shards"))?;
    let Sample { shards_count, damaged_count } = sample;
    // A few bad shards do not take a disk out of service either.
    if damaged_count > shards_count.div_ceil(2) {
        return Err(OpenError::Check(format!("{damaged_count} of {shards_count} sampled shards are damaged")));
    }
    if let Some(damage) = store.shared.damage.take_unwritten() {
        directory.replace(DAMAGE_FILE, &damage).map_err(failed("cannot record its damaged shards"))?;
    }
    // It spares the next opening the same scan.
    store.checkpoint().map_err(failed("cannot write a checkpoint"))?;
    failure::clear(&**directory, surroundings.witness.as_deref(), disk)
        .map_err(failed("cannot remove the record of its failure"))?;
    Ok(sample)
}

fn failed<E: std::fmt::Display>(what: &str) -> impl FnOnce(E) -> OpenError {
    move |error| OpenError::Check(format!("{what}: {error}"))
}

fn write_and_read_back(directory: &dyn Directory) -> io::Result<()> {
    let mut random = Random::new(TEST_BYTES);
    let written: Vec<u8> = (0..TEST_BYTES / 8).flat_map(|_| random.bits().to_le_bytes()).collect();
    let file = directory.create_empty(TEST_FILE)?;
    file.write_at(0, &written)?;
    file.sync_data()?;
    file.forget_cached(0, TEST_BYTES);
    let mut read = vec![0; written.len()];
    file.read_exact_at(0, &mut read)?;
    if read == written { Ok(()) } else { Err(io::Error::other("it has other bytes than were written")) }
}

impl Reader {
    /// Verifies shards at even distances in the index, past the page cache.
    fn verify_sample(&self) -> Result<Sample, ShardError> {
        let index = self.shared.state.read().index.clone();
        let stride = index.shards_count().div_ceil(SAMPLE_SHARDS_MAX).max(1);
        let mut sample = Sample::default();
        for (key, entry) in all_shards(&index.volumes).step_by(to_usize(stride)) {
            let range = ReadRange { key, nonce: entry.nonce, offset: 0, length_bytes: entry.shard_length_bytes };
            self.forget_cached(&range);
            match self.read_once(&range) {
                Ok(_) => {}
                Err(ShardError::Corrupt) => sample.damaged_count += 1,
                Err(ShardError::Dropped) => continue,
                Err(error) => return Err(error),
            }
            sample.shards_count += 1;
        }
        Ok(sample)
    }
}
