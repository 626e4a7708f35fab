//! Shards on the wire. Every read names the nonce, so that only shards of one attempt combine (R1), and every page is
//! verified against its place (D8).

use bytes::Bytes;
use holdfast_common::checksum::ShardPlace;
use holdfast_common::limits::PAGE_BYTES;
use holdfast_common::{ChunkId, Incarnation, VolumeId};
use holdfast_proto::data::{ReadShardsResponse, ShardHeader, ShardRange, Status};
use holdfast_proto::meta::ChunkRecord;
use holdfast_proto::storage::Encoding;

/// Pages of a shard that passed verification, or were reconstructed from such.
#[derive(Clone, Debug)]
pub struct Verified {
    /// The pages.
    pub bytes: Bytes,
    /// The allocation that they keep in memory.
    pub body: Bytes,
}

/// Reason why a disk did not deliver a range.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The bytes have a wrong length or checksum.
    Damaged,
    /// The disk reported an error.
    Refused(Status),
    /// There was no answer, or none that this version understands.
    Unanswered,
}

/// The seed of a shard's page checksums.
#[must_use]
pub fn place(volume: u64, chunk: u64, shard: u8) -> ShardPlace {
    ShardPlace { volume: VolumeId(volume), chunk: ChunkId(chunk), shard }
}

/// The header of a recorded chunk's shard, without checksums.
#[must_use]
pub fn header(volume: VolumeId, record: &ChunkRecord, shard: usize) -> ShardHeader {
    ShardHeader {
        volume: volume.0,
        incarnation: Incarnation::FIRST.0,
        chunk: record.chunk,
        nonce: record.nonce,
        group: record.group,
        epoch: record.epoch,
        shard: u32::try_from(shard).unwrap_or(u32::MAX),
        data_shards: record.data_shards,
        parity_shards: record.parity_shards,
        slots: record.slots.clone(),
        chunk_length_bytes: record.length_bytes,
        shard_length_bytes: record.shard_length_bytes,
        page_checksums: Bytes::new(),
    }
}

/// The inverse of [`header`]. Shards do not record their chunk's encoding.
#[must_use]
pub fn record(header: &ShardHeader, encoding: Option<Encoding>) -> ChunkRecord {
    ChunkRecord {
        chunk: header.chunk,
        nonce: header.nonce,
        group: header.group,
        epoch: header.epoch,
        length_bytes: header.chunk_length_bytes,
        data_shards: header.data_shards,
        parity_shards: header.parity_shards,
        slots: header.slots.clone(),
        shard_length_bytes: header.shard_length_bytes,
        inline: None,
        excerpt: None,
        encoding: encoding.map(Box::new),
    }
}

/// The request for whole pages of a shard on a disk.
#[must_use]
pub fn range(header: &ShardHeader, disk: u64, offset: u32, length_bytes: u32) -> ShardRange {
    let ShardHeader { volume, incarnation, chunk, nonce, shard, .. } = *header;
    ShardRange { disk, volume, incarnation, chunk, nonce, shard, offset, length_bytes }
}

/// Splits the response to a read of `ranges` and verifies each part, without a copy. Ends early if the response does.
pub fn verify(
    ranges: impl IntoIterator<Item = ShardRange>,
    response: &ReadShardsResponse,
    body: &Bytes,
) -> impl Iterator<Item = Result<Verified, Fault>> {
    let mut end = 0;
    ranges.into_iter().zip(&response.results).map(move |(range, data)| {
        // Not by the accessor, which takes a number that this version does not know for OK.
        let status = Status::try_from(data.status).map_err(|_| Fault::Unanswered)?;
        if status != Status::Ok {
            return Err(Fault::Refused(status));
        }
        let start = end;
        end += data.length_bytes as usize;
        let pages = body.get(start..end).filter(|_| data.length_bytes == range.length_bytes).ok_or(Fault::Damaged)?;
        let place = place(range.volume, range.chunk, u8::try_from(range.shard).map_err(|_| Fault::Damaged)?);
        place.verify(range.offset / PAGE_BYTES, pages, &data.page_checksums).map_err(|_| Fault::Damaged)?;
        Ok(Verified { bytes: body.slice(start..end), body: body.clone() })
    })
}
