//! The positions of an encoded chunk's frames, in its data and in its stored bytes.

use std::ops::Range;

use holdfast_common::limits::{CHUNK_BYTES_MAX, ENCODED_BYTES_MAX};
use holdfast_proto::meta::ChunkRecord;
use holdfast_proto::storage::{Compression, Encoding};

use crate::SALT_BYTES;

/// Data in each frame of a chunk that has compressed frames.
pub(crate) const COMPRESSED_FRAME_BYTES: u32 = 64 << 10;
/// Data in each frame of any other chunk. A read fetches whole frames, so these are small.
pub(crate) const PLAIN_FRAME_BYTES: u32 = 16 << 10;
/// The AES-GCM tag after each frame of an encrypted chunk.
pub(crate) const TAG_BYTES: u32 = 16;

const _: () = assert!(CHUNK_BYTES_MAX + CHUNK_BYTES_MAX / PLAIN_FRAME_BYTES * TAG_BYTES <= ENCODED_BYTES_MAX);

/// The unit in which a chunk is compressed and encrypted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Frame {
    /// Its position among the frames.
    pub number: u32,
    /// Its part of the chunk's data.
    pub plain: Range<u32>,
    /// Its part of the chunk's stored bytes.
    pub stored: Range<u32>,
    pub(crate) is_compressed: bool,
}

/// Whether a chunk's stored bytes are its data, so that any range can be read directly.
#[must_use]
pub fn is_verbatim(record: &ChunkRecord) -> bool {
    record.encoding.as_ref().is_none_or(|encoding| encoding.frames.is_empty() && encoding.salt.is_empty())
}

/// The frames that hold a range of a chunk's data, in order.
pub fn frames(encoding: &Encoding, range: Range<u32>) -> impl Iterator<Item = Frame> {
    let frame_bytes = if encoding.frames.is_empty() { PLAIN_FRAME_BYTES } else { COMPRESSED_FRAME_BYTES };
    let tag_bytes = if encoding.salt.is_empty() { 0 } else { TAG_BYTES };
    let (plain_bytes, lengths) = (encoding.plain_bytes.min(CHUNK_BYTES_MAX), encoding.frames.as_chunks().0);
    let end = if range.is_empty() { 0 } else { range.end.min(plain_bytes) };
    let all = (0..end.div_ceil(frame_bytes)).scan(0, move |offset, number| {
        let plain = number * frame_bytes..plain_bytes.min((number + 1) * frame_bytes);
        let compressed = lengths.get(number as usize).map(|it| u16::from_le_bytes(*it)).filter(|bytes| *bytes != 0);
        let stored = *offset..*offset + compressed.map_or(plain.end - plain.start, u32::from) + tag_bytes;
        *offset = stored.end;
        Some(Frame { number, plain, stored, is_compressed: compressed.is_some() })
    });
    all.skip_while(move |frame| frame.plain.end <= range.start)
}

/// The stored bytes that must be read for a range of a chunk's data.
#[must_use]
pub fn stored_range(record: &ChunkRecord, range: Range<u32>) -> Range<u32> {
    let Some(encoding) = record.encoding.as_ref().filter(|_| !is_verbatim(record)) else { return range };
    frames(encoding, range).map(|frame| frame.stored).reduce(|first, last| first.start..last.end).unwrap_or(0..0)
}

/// Whether an encoding describes exactly `length_bytes` of stored bytes.
#[must_use]
pub fn is_consistent(encoding: &Encoding, length_bytes: u32) -> bool {
    let lengths_bytes = match Compression::try_from(encoding.compression) {
        Ok(Compression::Lz4 | Compression::Zstd) => 2 * encoding.plain_bytes.div_ceil(COMPRESSED_FRAME_BYTES) as usize,
        Ok(Compression::Inherit | Compression::None) => 0,
        Err(_) => return false,
    };
    encoding.plain_bytes <= CHUNK_BYTES_MAX
        && [0, lengths_bytes].contains(&encoding.frames.len())
        && [0, SALT_BYTES].contains(&encoding.salt.len())
        && frames(encoding, 0..encoding.plain_bytes).last().is_some_and(|last| last.stored.end == length_bytes)
}
