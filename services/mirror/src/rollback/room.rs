//! Estimates the metanode memory and the disk space that a rollback needs. Pure.
//!
//! Removals free neither, because the saved snapshot keeps what they remove. Restored data is shared, unless it is inline.

use super::Shortage;
use holdfast_common::limits::CHUNK_BYTES_MAX;
use holdfast_proto::volume::Summary;

/// An inode with its entry, cookie and link, whether new or saved.
const FILE_BYTES: u64 = 250;
const EXTENT_BYTES: u64 = 40;
/// A name is in the entry and the cookie, and in the saved state of each.
const NAME_COPIES: u64 = 4;
/// A rollback adds less than this many times what the table has.
const GROWTH_MAX: u64 = 4;

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Demand {
    memory_bytes: u64,
    data_bytes: u64,
}

impl Demand {
    /// No rollback of the volume needs more.
    pub(super) fn at_most(volume: &Summary) -> Self {
        Self { memory_bytes: volume.memory_bytes.saturating_mul(GROWTH_MAX), data_bytes: u64::MAX }
    }

    /// Counts a file that is created, changed or removed, and the data that it may get.
    pub(super) fn add(&mut self, name: &[u8], data_bytes: u64) {
        let extents_count = data_bytes.div_ceil(CHUNK_BYTES_MAX as u64);
        self.memory_bytes += FILE_BYTES + NAME_COPIES * name.len() as u64 + EXTENT_BYTES * extents_count;
        self.data_bytes = self.data_bytes.saturating_add(data_bytes);
    }

    pub(super) fn shortage(self, volume: &Summary, free_bytes: u64) -> Option<Shortage> {
        let memory_bytes = self.memory_bytes.saturating_sub(volume.memory_room_bytes.unwrap_or(u64::MAX));
        match (memory_bytes, self.data_bytes.min(volume.unshareable_bytes).saturating_sub(free_bytes)) {
            (0, 0) => None,
            (0, space_bytes) => Some(Shortage::Space(space_bytes)),
            _ => Some(Shortage::Memory(memory_bytes)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_disks_stop_only_data_that_cannot_be_shared() {
        let mut demand = Demand::default();
        demand.add(b"", 5000);
        let shortage = |memory_room_bytes, unshareable_bytes, free_bytes| {
            demand.shortage(&Summary { memory_room_bytes, unshareable_bytes, ..Summary::default() }, free_bytes)
        };
        assert_eq!(shortage(None, 0, 0), None);
        assert_eq!(shortage(Some(1000), 9000, 5000), None);
        assert_eq!(shortage(Some(1000), 3000, 1000), Some(Shortage::Space(2000)));
        assert_eq!(shortage(Some(FILE_BYTES), 0, 0), Some(Shortage::Memory(EXTENT_BYTES)));
    }
}
