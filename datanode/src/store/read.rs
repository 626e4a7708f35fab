//! The read path: look up, read header and bytes, verify both, and only then let them leave (D8).
//!
//! A reader holds its segment's lock shared from before it gives up the index until it has its bytes, so that what it
//! located is neither punched nor recycled under it (R5).

use std::ops::Range;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use holdfast_common::limits::PAGE_BYTES;
use holdfast_common::{Buffer, ChunkId, Nonce};

use super::index::{Entry, all_shards};
use super::record::{Body, Header, decode, shard_header_area_bytes};
use super::segment::{Segment, SegmentKind};
use super::types::{ReadData, ReadRange, ShardError, ShardKey, VolumeKey};
use super::units::to_usize;
use super::whole::Record;
use super::{Reader, Sabotage};

/// A header and a range this close behind it are read at once.
const ONE_READ_BYTES: u32 = 64 << 10;
/// A range of a bulk shard may bypass the page cache from this length on: the block of a streaming client.
const LONG_BYTES_MIN: u32 = 256 << 10;

/// How a read uses the page cache.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Use {
    /// The bytes are not worth a place there.
    Once,
    Again,
}

impl Reader {
    /// Reads and verifies a range of a shard.
    ///
    /// # Errors
    /// See [`ShardError`]; bytes that do not verify are never returned.
    pub(crate) fn read(&self, range: &ReadRange) -> Result<ReadData, ShardError> {
        self.read_for(range, |segment, entry| {
            let whole_shards = self.shared.whole_shards.as_ref();
            // The last block of a shard may be short.
            let is_last_block = range.offset > 0
                && range.offset.is_multiple_of(LONG_BYTES_MIN)
                && range.offset + range.length_bytes == entry.shard_length_bytes;
            let is_block = range.length_bytes >= LONG_BYTES_MIN || (is_last_block && whole_shards.is_some());
            let is_new = is_block && !self.shared.recent_reads.note(range);
            let record = whole_shards.and_then(|it| it.take(entry, range.length_bytes, is_new));
            // Damage elsewhere in the shard must not fail this range.
            if let Some(data) = record.and_then(|record| read_of_whole(segment, entry, range, &record)) {
                return Ok(data);
            }
            if whole_shards.is_some() && is_block && !is_new {
                segment.file.prefetch(entry.at.offset, entry.at.bytes);
            }
            read_verified(segment, entry, range, if is_new { Use::Once } else { Use::Again }, self.shared.sabotage)
        })
    }

    fn read_for(
        &self,
        range: &ReadRange,
        read: impl FnOnce(&Segment, &Entry) -> Result<ReadData, ReadError>,
    ) -> Result<ReadData, ShardError> {
        let shared = &self.shared;
        shared.check_in_service()?;
        if range.length_bytes == 0 || !(range.offset | range.length_bytes).is_multiple_of(PAGE_BYTES) {
            return Err(ShardError::Invalid("a range must be non-empty and aligned to 4 KiB"));
        }
        let state = shared.state.read();
        if state.volumes.get(&range.key.chunk.volume).dropped {
            return Err(ShardError::Dropped);
        }
        let entry = state
            .index
            .get(&range.key)
            .filter(|entry| entry.nonce == range.nonce || shared.sabotage == Sabotage::ServeAnyNonce);
        let entry = entry.ok_or(ShardError::NotFound)?;
        let segment = state.segments[&entry.at.segment].clone();
        let _pin = segment.readers.read();
        drop(state);
        let end = range.offset.checked_add(range.length_bytes);
        if end.is_none_or(|end| end > entry.shard_length_bytes) {
            return Err(ShardError::Invalid("the range extends past the end of the shard"));
        }
        let read = read(&segment, &entry).map_err(|error| match error {
            // A shard that was restored or moved counts as another place if it cannot be read.
            ReadError::Io(error) => shared.unread(&(range.key, entry.version, entry.at), &error),
            ReadError::Corrupt => {
                shared.corrupt_reads.fetch_add(1, Ordering::Relaxed);
                tracing::warn!(disk = shared.disk.0, key = ?range.key, at = ?entry.at, "damaged shard found by a read");
                ShardError::Corrupt
            }
        });
        match read {
            Ok(_) => shared.unread_places.clear(),
            Err(ShardError::Corrupt) => shared.damage.note(&range.key, entry.version),
            Err(_) => {}
        }
        read
    }

    /// A [read](Self::read) for upkeep. A whole bulk shard is not wanted again, and stays out of the page cache: a rebuild reads several disks' worth, and
    /// would push out all that clients use.
    ///
    /// # Errors
    /// As of a read.
    pub(crate) fn read_once(&self, range: &ReadRange) -> Result<ReadData, ShardError> {
        self.read_for(range, |segment, entry| read_verified(segment, entry, range, Use::Once, self.shared.sabotage))
    }

    /// The checksums of a range, without its bytes.
    ///
    /// # Errors
    /// As of a read.
    pub(crate) fn read_checksums(&self, range: &ReadRange) -> Result<ReadData, ShardError> {
        self.read_for(range, |segment, entry| {
            let header_bytes = RangeLayout::of(segment, entry, range).header_bytes;
            let header = read_bytes(segment, entry.at.offset, header_bytes, Use::Again)?;
            Ok(ReadData { bytes: Bytes::new(), page_checksums: checksums_in(segment, entry, range, &header)? })
        })
    }

    /// Drops a shard from the page cache, if the range is all of it.
    pub(super) fn forget_cached(&self, range: &ReadRange) {
        let state = self.shared.state.read();
        let whole = state.index.get(&range.key).filter(|entry| entry.shard_length_bytes == range.length_bytes);
        let Some(at) = whole.map(|entry| entry.at) else { return };
        let segment = state.segments[&at.segment].clone();
        drop(state);
        segment.file.forget_cached(at.offset, at.bytes);
    }

    /// Whether an attempt at a shard is here and whole. Leaves no note.
    pub(crate) fn has_whole(&self, key: &ShardKey, nonce: Nonce) -> bool {
        let state = self.shared.state.read();
        let Some(entry) = state.index.get(key).filter(|entry| entry.nonce == nonce) else { return false };
        let range = ReadRange { key: *key, nonce, offset: 0, length_bytes: entry.shard_length_bytes };
        !self.is_failed()
            && read_verified(&state.segments[&entry.at.segment], &entry, &range, Use::Again, Sabotage::None).is_ok()
    }

    /// The attempt at a shard that is here, if there is one (R1). It is durable, and not known to be damaged.
    ///
    /// # Errors
    /// [`ShardError::DiskFailed`], [`ShardError::Dropped`].
    pub(crate) fn attempt(&self, key: &ShardKey) -> Result<Option<Nonce>, ShardError> {
        self.shared.check_in_service()?;
        let state = self.shared.state.read();
        if state.volumes.get(&key.chunk.volume).dropped {
            return Err(ShardError::Dropped);
        }
        let entry = state.index.get(key).filter(|entry| !self.shared.damage.has(key, entry));
        Ok(entry.map(|entry| entry.nonce))
    }

    /// Whether a shard that was listed is known to be damaged.
    pub(crate) fn is_damaged(&self, key: &ShardKey, entry: &Entry) -> bool {
        self.shared.damage.has(key, entry)
    }

    /// Shards of a volume above a chunk, ascending, and whether that was all.
    ///
    /// # Errors
    /// [`ShardError::DiskFailed`].
    pub(crate) fn list(
        &self,
        volume: &VolumeKey,
        after: ChunkId,
        max_count: usize,
    ) -> Result<(Vec<(ShardKey, Entry)>, bool), ShardError> {
        self.shared.check_in_service()?;
        let state = self.shared.state.read();
        if state.volumes.get(volume).dropped {
            return Ok((Vec::new(), true));
        }
        let mut shards: Vec<(ShardKey, Entry)> = Vec::new();
        for (chunk, shard, entry) in state.index.list(volume, after) {
            // The next page starts above a chunk, so a page holds all shards of its last one.
            if shards.len() >= max_count && shards.last().is_some_and(|(key, _)| key.chunk.chunk != chunk) {
                return Ok((shards, false));
            }
            let chunk = super::types::ChunkKey { volume: *volume, chunk };
            shards.push((ShardKey { chunk, shard }, entry));
        }
        Ok((shards, true))
    }

    /// Every shard, those of dropped volumes included until they are removed.
    pub(crate) fn all(&self) -> Vec<(ShardKey, Entry)> {
        let state = self.shared.state.read();
        all_shards(&state.index.volumes).collect()
    }
}

pub(super) enum ReadError {
    Io(std::io::Error),
    Corrupt,
}

impl From<std::io::Error> for ReadError {
    fn from(error: std::io::Error) -> Self {
        Self::Io(error)
    }
}

/// The parts of a record that a read needs, counted from the record's start.
pub(super) struct RangeLayout {
    pub(super) header_bytes: usize,
    pub(super) pages: Range<usize>,
}

impl RangeLayout {
    pub(super) fn of(segment: &Segment, entry: &Entry, range: &ReadRange) -> Self {
        let alignment = segment.header.kind.alignment_bytes();
        let header_bytes = to_usize(shard_header_area_bytes(&entry.stripe, entry.shard_length_bytes, alignment));
        let start = header_bytes + to_usize(range.offset.into());
        Self { header_bytes, pages: start..start + to_usize(range.length_bytes.into()) }
    }
}

fn read_bytes(segment: &Segment, offset: u64, count: usize, used: Use) -> std::io::Result<Bytes> {
    let mut buffer = Buffer::new(count);
    match used {
        Use::Once => segment.file.read_direct(offset, &mut buffer)?,
        Use::Again => segment.file.read_exact_at(offset, &mut buffer)?,
    }
    Ok(buffer.freeze())
}

fn read_verified(
    segment: &Segment,
    entry: &Entry,
    range: &ReadRange,
    used: Use,
    sabotage: Sabotage,
) -> Result<ReadData, ReadError> {
    let RangeLayout { header_bytes, pages } = RangeLayout::of(segment, entry, range);
    let is_long_bulk =
        segment.header.kind == SegmentKind::Bulk && range.length_bytes >= entry.shard_length_bytes.min(LONG_BYTES_MIN);
    let used = if used == Use::Once && !is_long_bulk { Use::Again } else { used };
    let (header, bytes) = if range.offset <= ONE_READ_BYTES {
        let all = read_bytes(segment, entry.at.offset, pages.end, used)?;
        (all.slice(..header_bytes), all.slice(pages))
    } else {
        // The other ranges of the shard need it too.
        let header = read_bytes(segment, entry.at.offset, header_bytes, Use::Again)?;
        (header, read_bytes(segment, entry.at.offset + pages.start as u64, pages.len(), used)?)
    };
    verify(segment, entry, range, (&header[..], bytes), sabotage)
}

/// Cuts a range out of its whole record, which the first reader loads.
fn read_of_whole(segment: &Segment, entry: &Entry, range: &ReadRange, record: &Record) -> Option<ReadData> {
    let load = || read_bytes(segment, entry.at.offset, to_usize(entry.at.bytes), Use::Once).ok();
    let record = record.get_or_init(load).as_ref()?;
    let RangeLayout { header_bytes, pages } = RangeLayout::of(segment, entry, range);
    let bytes = record.slice_ref(record.get(pages)?);
    verify(segment, entry, range, (&record[..header_bytes], bytes), Sabotage::None).ok()
}

/// The checksums of a range, out of its record's header.
fn checksums_in(segment: &Segment, entry: &Entry, range: &ReadRange, header_bytes: &[u8]) -> Result<Bytes, ReadError> {
    let alignment = segment.header.kind.alignment_bytes();
    let place = segment.place(entry.at.offset);
    let Ok(Header { body: Body::Shard(meta), version, .. }) = decode(header_bytes, &place, alignment) else {
        return Err(ReadError::Corrupt);
    };
    // The entry may come from a checkpoint, and the range was judged by its length.
    let is_meant =
        (meta.key, meta.nonce, meta.shard_length_bytes) == (range.key, entry.nonce, entry.shard_length_bytes);
    if !is_meant || version != entry.version {
        return Err(ReadError::Corrupt);
    }
    let position = |offset: u32| to_usize((offset / PAGE_BYTES).into()) * 4;
    Ok(meta.page_checksums.slice(position(range.offset)..position(range.offset + range.length_bytes)))
}

pub(super) fn verify(
    segment: &Segment,
    entry: &Entry,
    range: &ReadRange,
    (header_bytes, bytes): (&[u8], Bytes),
    sabotage: Sabotage,
) -> Result<ReadData, ReadError> {
    let page_checksums = checksums_in(segment, entry, range, header_bytes)?;
    let verified = range.key.place().verify(range.offset / PAGE_BYTES, &bytes, &page_checksums);
    if verified.is_err() && sabotage != Sabotage::ServeUnverified {
        return Err(ReadError::Corrupt);
    }
    Ok(ReadData { bytes, page_checksums })
}
