//! The settings of a disk cache, which mounts and gateways have in common.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use holdfast_client::DiskCache;

const SIZE_BYTES_DEFAULT: u64 = 10 << 30;

/// The default is no cache.
#[derive(Clone, Debug, Default)]
pub struct CacheConfig {
    /// An absolute path.
    pub directory: Option<PathBuf>,
    size_bytes: u64,
}

impl CacheConfig {
    /// Does not access the directory.
    pub fn new(directory: Option<&Path>, size_bytes: Option<u64>) -> Result<Self> {
        ensure!(directory.is_some() || size_bytes.is_none(), "'cache_size' requires 'cache_dir'");
        let size_bytes = size_bytes.unwrap_or(SIZE_BYTES_DEFAULT);
        ensure!(size_bytes >= DiskCache::SIZE_BYTES_MIN, "'cache_size' must be at least 64M");
        ensure!(
            !directory.is_some_and(|it| it.starts_with("~")),
            "'~' is not expanded in 'cache_dir'; give the full path"
        );
        Ok(Self {
            directory: directory.map(std::path::absolute).transpose().context("invalid 'cache_dir'")?,
            size_bytes,
        })
    }

    /// Starts threads, so it must not precede a fork.
    pub fn open(&self) -> Result<Option<DiskCache>> {
        self.directory
            .as_ref()
            .map(|it| DiskCache::open(it, self.size_bytes))
            .transpose()
            .context("cannot start the disk cache")
    }
}
