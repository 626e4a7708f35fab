//! The settings of a disk cache, which mounts and gateways have in common.

use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use holdfast_client::DiskCache;
use holdfast_proto::cache_groups::check_name;

const SIZE_BYTES_DEFAULT: u64 = 10 << 30;

/// The default is no cache.
#[derive(Clone, Debug, Default)]
pub struct CacheConfig {
    /// An absolute path.
    pub directory: Option<PathBuf>,
    size_bytes: u64,
    group: Option<String>,
    ports: Option<RangeInclusive<u16>>,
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
            ..Self::default()
        })
    }

    /// Adds the settings of a cache group.
    pub fn in_group(self, group: Option<String>, ports: Option<RangeInclusive<u16>>) -> Result<Self> {
        ensure!(self.directory.is_some() || group.is_none(), "'cache_group' requires 'cache_dir'");
        ensure!(group.is_some() || ports.is_none(), "'cache_port' requires 'cache_group'");
        group.as_deref().map_or(Ok(()), check_name).map_err(anyhow::Error::msg).context("invalid 'cache_group'")?;
        Ok(Self { group, ports, ..self })
    }

    /// Starts threads, so it must not precede a fork.
    pub fn open(&self) -> Result<Option<DiskCache>> {
        let Some(directory) = &self.directory else { return Ok(None) };
        let cache = DiskCache::open(directory, self.size_bytes).context("cannot start the disk cache")?;
        Ok(Some(match &self.group {
            Some(group) => cache.in_group(group, self.ports.clone())?,
            None => cache,
        }))
    }
}
