//! The state that readers share with the writer, and reading. No lock is held during I/O.

use std::hash::{BuildHasher as _, RandomState};
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use holdfast_metrics::{Layer, Stopwatch};
use nix::errno::Errno;
use parking_lot::Mutex;

use crate::directory::Directory;
use crate::format::{CHECKSUM_BYTES, checksum_offset, page_offset};
use crate::index::{Index, Run};
use crate::{CAPACITY_BYTES_MIN, Pages, ShardKey};

/// A run takes up to 80 bytes of memory. Any cache may have this many, which is 4 GiB of single pages.
const RUNS_MIN: u64 = 1 << 20;
/// A larger cache may have one run for this much of its capacity.
const BYTES_PER_RUN: u64 = 64 << 10;

/// The occupancy of a cache.
#[derive(Clone, Copy, Debug, Default)]
pub struct Status {
    /// The limit of `used_bytes`.
    pub capacity_bytes: u64,
    /// Total length of the files.
    pub used_bytes: u64,
    /// Advances with each read and write.
    pub clock: u64,
    /// Nothing that was used after this value of the clock has been evicted.
    pub evicted_use: u64,
}

/// A cache. It is empty until a [`crate::Writer`] has opened its directory.
#[derive(Debug)]
pub struct Store {
    path: PathBuf,
    pub(crate) capacity_bytes: u64,
    pub(crate) runs_max: u64,
    pub(crate) index: Mutex<Index>,
    pub(crate) directory: Mutex<Option<Arc<Directory>>>,
    /// Keyed, so that a writer to one volume cannot choose a nonce that collides with a shard of another.
    hasher: RandomState,
}

impl Store {
    /// Does no I/O. The capacity is raised to [`CAPACITY_BYTES_MIN`].
    #[must_use]
    pub fn new(path: PathBuf, capacity_bytes: u64) -> Self {
        Self {
            path,
            capacity_bytes: capacity_bytes.max(CAPACITY_BYTES_MIN),
            runs_max: RUNS_MIN.max(capacity_bytes / BYTES_PER_RUN),
            index: Mutex::default(),
            directory: Mutex::default(),
            hasher: RandomState::new(),
        }
    }

    /// The directory that it was given.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Does no I/O.
    #[must_use]
    pub fn status(&self) -> Status {
        let Index { used_bytes, clock, evicted_use, .. } = *self.index.lock();
        Status { capacity_bytes: self.capacity_bytes, used_bytes, clock, evicted_use }
    }

    pub(crate) fn hash(&self, pages: &Pages) -> u64 {
        self.hasher.hash_one(pages.shard)
    }

    /// Whether the index has all of these pages. Does no I/O.
    #[must_use]
    pub fn contains(&self, pages: &Pages) -> bool {
        self.index.lock().first_gap(self.hash(pages), pages.numbers.clone()).is_none()
    }

    /// The runs of these pages that the index lacks, in order. Does no I/O.
    #[must_use]
    pub fn gaps(&self, pages: &Pages) -> Vec<Range<u16>> {
        let (index, shard) = (self.index.lock(), self.hash(pages));
        let next = |gap: &Range<u16>| index.first_gap(shard, gap.end..pages.numbers.end);
        std::iter::successors(index.first_gap(shard, pages.numbers.clone()), next).collect()
    }

    /// Whether a [`crate::Writer`] has opened the directory.
    #[must_use]
    pub fn is_open(&self) -> bool {
        self.directory.lock().is_some()
    }

    /// Reads and verifies all of these pages into a buffer, or none. A segment that fails is discarded.
    #[must_use]
    pub fn read(&self, pages: &Pages, mut data: Vec<u8>) -> Option<Vec<u8>> {
        let directory = self.directory.lock().clone()?;
        let runs = self.index.lock().use_runs(self.hash(pages), pages.numbers.clone());
        if runs.iter().map(|run| run.numbers.len()).sum::<usize>() != pages.numbers.len() {
            return None;
        }
        let _measuring = Stopwatch::start(Layer::DiskCache, "read");
        data.resize(pages.length_bytes(), 0);
        let mut is_intact = true;
        // All are tried: the write that follows a miss adds only the pages that the index lacks.
        for run in runs {
            if let Err(error) = read_run(&directory, &pages.shard, &run, &mut data[pages.bytes_of(&run.numbers)]) {
                self.discard(run.segment, &error);
                is_intact = false;
            }
        }
        is_intact.then_some(data)
    }

    fn discard(&self, segment: u32, error: &io::Error) {
        let is_transient =
            matches!(error.raw_os_error().map(Errno::from_raw), Some(Errno::EMFILE | Errno::ENFILE | Errno::ENOMEM));
        // A segment that is not in the index was evicted during the read.
        if !is_transient && self.index.lock().remove(segment).is_some() {
            drop(Stopwatch::start(Layer::DiskCache, "error"));
            tracing::warn!(directory = %self.path.display(), segment, %error, "discarding a file of the disk cache");
        }
    }
}

fn read_run(directory: &Directory, shard: &ShardKey, run: &Run, data: &mut [u8]) -> io::Result<()> {
    let (file, mut checksums) = (directory.open(run.segment)?, vec![0; run.numbers.len() * CHECKSUM_BYTES]);
    file.read_exact_at(&mut checksums, checksum_offset(run.slot))?;
    file.read_exact_at(data, page_offset(run.slot))?;
    if checksums == shard.checksums(run.numbers.clone(), data) {
        Ok(())
    } else {
        Err(io::Error::other("checksum mismatch"))
    }
}
