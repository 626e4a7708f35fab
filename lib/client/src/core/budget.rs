//! Divides the memory of a mount. Pure.

use super::Core;

/// Dirty data's share; the rest is for readahead, cached blocks and maps.
const DIRTY_SHARE: usize = 2;
/// Share of the block cache that may be read ahead. Blocks that were used stay twice as long as those that wait for their reader.
pub(crate) const READAHEAD_SHARE: usize = 4;
/// The extent maps' share; names and attributes get as much.
const MAP_SHARE: usize = 12;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Budget {
    pub(crate) dirty_bytes: usize,
    pub(crate) map_bytes: usize,
    pub(crate) cache_bytes: usize,
    /// A part of `cache_bytes`.
    pub(crate) readahead_bytes: u64,
}

impl Budget {
    pub(crate) fn of(memory_bytes: usize) -> Self {
        let (dirty_bytes, map_bytes) = (memory_bytes / DIRTY_SHARE, memory_bytes / MAP_SHARE);
        let cache_bytes = memory_bytes - dirty_bytes - 2 * map_bytes;
        Self { dirty_bytes, map_bytes, cache_bytes, readahead_bytes: (cache_bytes / READAHEAD_SHARE) as u64 }
    }
}

impl Core {
    /// Dirty data beyond a smaller budget stays until it is flushed.
    pub(super) fn resize(&mut self, Budget { dirty_bytes, map_bytes, readahead_bytes, .. }: Budget) {
        let settings = &mut self.settings;
        (settings.dirty_bytes, settings.readahead_bytes) = (dirty_bytes, readahead_bytes);
        (settings.map_bytes, settings.lease_bytes) = (map_bytes, map_bytes);

        self.shrink_cache();
        if self.admission.resize(dirty_bytes) {
            self.writeback.freeze_for_memory(&mut self.files);
        }
    }
}
