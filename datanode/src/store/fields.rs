//! Little-endian fields of on-disk structures. Reading them never panics, whatever a disk returns.

use bytes::BufMut as _;
use holdfast_common::{ChunkId, Incarnation, VolumeId};

use super::types::{ChunkKey, VolumeKey};

/// Reads fields one after another; `None` once the bytes are used up.
pub(super) trait Fields {
    fn take(&mut self, count: usize) -> Option<&[u8]>;

    fn u8(&mut self) -> Option<u8> {
        self.take(1).map(|bytes| bytes[0])
    }

    fn u16(&mut self) -> Option<u16> {
        self.take(2)?.try_into().ok().map(u16::from_le_bytes)
    }

    fn u32(&mut self) -> Option<u32> {
        self.take(4)?.try_into().ok().map(u32::from_le_bytes)
    }

    fn u64(&mut self) -> Option<u64> {
        self.take(8)?.try_into().ok().map(u64::from_le_bytes)
    }

    fn volume(&mut self) -> Option<VolumeKey> {
        Some(VolumeKey { volume: VolumeId(self.u64()?), incarnation: Incarnation(self.u64()?) })
    }

    fn chunk(&mut self) -> Option<ChunkKey> {
        Some(ChunkKey { volume: self.volume()?, chunk: ChunkId(self.u64()?) })
    }
}

impl Fields for &[u8] {
    fn take(&mut self, count: usize) -> Option<&[u8]> {
        self.split_off(..count)
    }
}

/// Writes what [`Fields::volume`] reads.
pub(super) fn put_volume(out: &mut Vec<u8>, volume: &VolumeKey) {
    out.put_u64_le(volume.volume.0);
    out.put_u64_le(volume.incarnation.0);
}
