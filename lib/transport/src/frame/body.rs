//! The memory that a frame's body is received into.

use bytes::buf::UninitSlice;
use bytes::{BufMut, Bytes, BytesMut};
use holdfast_common::Buffer;

use super::{Head, Kind, to_usize};

#[derive(Debug)]
pub(super) enum Body {
    Heap(BytesMut),
    /// With the number of bytes received. The rest is stale.
    Pooled(Buffer, usize),
}

impl Body {
    /// Long request bodies are written to disks from where they arrive. Others stay in caches and logs, and would pin the pool.
    pub(super) fn of(head: &Head) -> Self {
        let length = to_usize(head.body_bytes);
        let pooled = if head.kind == Kind::Request { Buffer::pooled(length) } else { None };
        pooled.map_or_else(|| Self::Heap(BytesMut::with_capacity(length)), |buffer| Self::Pooled(buffer, 0))
    }

    pub(super) fn len(&self) -> usize {
        match self {
            Self::Heap(bytes) => bytes.len(),
            Self::Pooled(_, filled) => *filled,
        }
    }

    pub(super) fn space(&mut self) -> Space<'_> {
        match self {
            Self::Heap(bytes) => Space::Heap(bytes),
            Self::Pooled(buffer, filled) => Space::Pooled(buffer, filled),
        }
    }

    pub(super) fn freeze(self) -> Bytes {
        match self {
            Self::Heap(bytes) => bytes.freeze(),
            Self::Pooled(buffer, filled) => buffer.freeze().slice(..filled),
        }
    }
}

/// The place for the next bytes of a stream.
#[derive(Debug)]
pub enum Space<'a> {
    /// The end of a growing buffer.
    Heap(&'a mut BytesMut),
    /// A buffer, and the number of its bytes that are filled.
    Pooled(&'a mut Buffer, &'a mut usize),
}

// SAFETY: each method either forwards to `BytesMut`, or works on the initialized rest of the buffer.
unsafe impl BufMut for Space<'_> {
    fn remaining_mut(&self) -> usize {
        match self {
            Self::Heap(bytes) => bytes.remaining_mut(),
            Self::Pooled(buffer, filled) => buffer.len() - **filled,
        }
    }

    unsafe fn advance_mut(&mut self, count: usize) {
        match self {
            // SAFETY: the caller has initialized that many bytes.
            Self::Heap(bytes) => unsafe { bytes.advance_mut(count) },
            Self::Pooled(_, filled) => **filled += count,
        }
    }

    fn chunk_mut(&mut self) -> &mut UninitSlice {
        match self {
            Self::Heap(bytes) => bytes.chunk_mut(),
            Self::Pooled(buffer, filled) => UninitSlice::new(&mut buffer[**filled..]),
        }
    }
}
