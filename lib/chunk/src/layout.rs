//! The mapping between a chunk's data and the bytes of its shards.

use std::ops::Range;

use bytes::Bytes;
use holdfast_common::limits::PAGE_BYTES;
use holdfast_erasure::{CodeMode, Geometry};
use holdfast_proto::data::ShardHeader;
use holdfast_proto::meta::ChunkRecord;
use holdfast_proto::storage::Layout;

use crate::shard::place;

/// A part of a data shard that holds wanted bytes of the chunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Piece {
    /// Number of the shard in the chunk.
    pub shard: u8,
    /// Offset to read at in the shard: a multiple of 4 KiB.
    pub offset: u32,
    /// Bytes to read: a multiple of 4 KiB, not zero, within the shard.
    pub length_bytes: u32,
    /// Bytes of what was read before the wanted ones.
    pub skip_bytes: u32,
    /// Wanted bytes.
    pub take_bytes: u32,
}

/// The code of a layout, with its zones; `None` if the layout is invalid.
#[must_use]
pub fn mode(layout: &Layout) -> Option<CodeMode> {
    let mode = if layout.is_local() {
        CodeMode::new(layout.data_shards, layout.parity_shards).ok()?
    } else {
        CodeMode::SINGLE
    };
    layout.is_valid().then(|| mode.with_zones(layout.zones_count))
}

/// The stripe of a recorded chunk; `None` if the record is inconsistent.
#[must_use]
pub fn geometry(record: &ChunkRecord) -> Option<Geometry> {
    Geometry::recorded(record.data_shards, record.parity_shards, record.length_bytes, record.shard_length_bytes)
}

/// Header and payload of each shard of the chunk that `header` describes. `data` is concatenated, and must have the
/// geometry's length.
pub fn encode(
    header: ShardHeader,
    geometry: &Geometry,
    data: &[Bytes],
) -> impl Iterator<Item = (ShardHeader, Bytes)> + use<> {
    (0u8..).zip(holdfast_erasure::encode(geometry, data)).map(move |(shard, payload)| {
        let page_checksums = place(header.volume, header.chunk, shard).page_checksums(0, &payload).into();
        (ShardHeader { shard: shard.into(), page_checksums, ..header.clone() }, payload)
    })
}

/// The pages that hold a range of a chunk's data, in order, up to the chunk's end. No piece crosses a multiple of
/// `block_bytes` (whole pages) in its shard. `None` if the record is inconsistent.
pub fn locate(
    record: &ChunkRecord,
    range: Range<u32>,
    block_bytes: u32,
) -> Option<impl Iterator<Item = Piece> + use<>> {
    assert!(block_bytes > 0 && block_bytes.is_multiple_of(PAGE_BYTES), "a block is whole pages");
    let shard_length = geometry(record)?.shard_length_bytes();
    let (mut at, end) = (range.start, range.end.min(record.length_bytes));
    Some(std::iter::from_fn(move || {
        if at >= end {
            return None;
        }
        let (shard, from) = (at / shard_length, at % shard_length);
        let shard = u8::try_from(shard).expect("a byte of the chunk lies in one of its shards");
        let take_bytes = (end - at).min(shard_length - from).min(block_bytes - from % block_bytes);
        at += take_bytes;
        let offset = from - from % PAGE_BYTES;
        let length_bytes = (from + take_bytes).next_multiple_of(PAGE_BYTES) - offset;
        Some(Piece { shard, offset, length_bytes, skip_bytes: from - offset, take_bytes })
    }))
}

/// The pages of one data shard that hold a part of a range of the chunk's data.
#[must_use]
pub fn locate_in_shard(record: &ChunkRecord, range: &Range<u64>, shard: u8) -> Range<u32> {
    let shard_bytes = record.shard_length_bytes;
    let in_shard = |at: u64| {
        let at = at.saturating_sub(u64::from(shard) * u64::from(shard_bytes));
        u32::try_from(at).unwrap_or(shard_bytes).min(shard_bytes)
    };
    in_shard(range.start) / PAGE_BYTES * PAGE_BYTES..in_shard(range.end).next_multiple_of(PAGE_BYTES)
}

/// The data of a [`Piece`], out of its verified pages and without a copy; `None` if they are too short.
#[must_use]
pub fn decode(pages: &Bytes, skip_bytes: u32, take_bytes: u32) -> Option<Bytes> {
    let data = pages.get(skip_bytes as usize..)?.get(..take_bytes as usize)?;
    Some(pages.slice_ref(data))
}
