//! Memory for direct I/O: aligned, reused without clearing, and in huge pages where the kernel grants them (decision 35).

mod pool;

use std::fmt;
use std::ops::{Deref, DerefMut};

use bytes::Bytes;

use pool::{Block, Pool};

const ALIGNMENT_BYTES: usize = crate::limits::PAGE_BYTES as usize;

static POOL: Pool = Pool::new();

/// Bytes at a fixed address that is a multiple of 4 KiB. It is meant for transfers: a buffer that is kept can pin 8 MiB.
#[derive(Default)]
pub struct Buffer(Memory);

enum Memory {
    Pooled(Block),
    /// The buffer is the vector from this index on.
    Heap(Vec<u8>, usize),
}

impl Default for Memory {
    fn default() -> Self {
        Self::Heap(Vec::new(), 0)
    }
}

impl Buffer {
    /// Shorter buffers come from the heap, as do those that the pool has no space for.
    pub const POOLED_BYTES_MIN: usize = pool::UNIT_BYTES;
    /// Longer buffers come from the heap.
    pub const POOLED_BYTES_MAX: usize = pool::SLAB_BYTES;

    /// The content is left from earlier buffers. Overwrite every byte that is sent or stored, including padding.
    #[must_use]
    pub fn new(length_bytes: usize) -> Self {
        Self::pooled(length_bytes).unwrap_or_else(|| {
            let mut bytes = vec![0_u8; length_bytes + ALIGNMENT_BYTES];
            let start = bytes.as_ptr().align_offset(ALIGNMENT_BYTES);
            bytes.truncate(start + length_bytes);
            Self(Memory::Heap(bytes, start))
        })
    }

    /// As [`Self::new`], but `None` instead of heap memory.
    #[must_use]
    pub fn pooled(length_bytes: usize) -> Option<Self> {
        POOL.take(length_bytes).map(|block| Self(Memory::Pooled(block)))
    }

    /// Shares the buffer without a copy.
    #[must_use]
    pub fn freeze(self) -> Bytes {
        Bytes::from_owner(self)
    }
}

impl Deref for Buffer {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match &self.0 {
            Memory::Pooled(block) => block.bytes(),
            Memory::Heap(bytes, start) => &bytes[*start..],
        }
    }
}

impl DerefMut for Buffer {
    fn deref_mut(&mut self) -> &mut [u8] {
        match &mut self.0 {
            Memory::Pooled(block) => block.bytes_mut(),
            Memory::Heap(bytes, start) => &mut bytes[*start..],
        }
    }
}

impl AsRef<[u8]> for Buffer {
    fn as_ref(&self) -> &[u8] {
        self
    }
}

impl fmt::Debug for Buffer {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Buffer({} bytes)", self.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buffers_of_any_length_are_aligned_and_keep_their_bytes() {
        let (least, most) = (Buffer::POOLED_BYTES_MIN, Buffer::POOLED_BYTES_MAX);
        let mut held = Vec::new();
        for (length, stamp) in [1, least - 1, least, least + 1, least, most, most + 1].into_iter().zip(1_u8..) {
            let mut buffer = Buffer::new(length);
            buffer.fill(stamp);
            held.push((buffer.freeze(), length, stamp));
        }
        for (bytes, length, stamp) in held {
            assert!(bytes.as_ptr().addr().is_multiple_of(4096) && bytes == vec![stamp; length], "{length}");
        }
    }
}
