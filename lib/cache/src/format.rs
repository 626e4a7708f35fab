//! The layout of a segment file: entries, page checksums and pages. See `docs/internals/formats/cache.md`. Pure.

use std::io::Read;
use std::ops::Range;

use holdfast_common::checksum::{append_crc32c, crc32c, crc32c_append, strip_crc32c};
use holdfast_common::limits::PAGE_BYTES;
use holdfast_common::{ChunkId, ClusterId, VolumeId};

pub(crate) const PAGE: usize = PAGE_BYTES as usize;
pub(crate) const SEGMENT_BYTES: u64 = 16 << 20;
/// Pages that a segment holds.
pub const SLOTS_COUNT: u16 = 4032;
/// Length of an encoded [`Entry`].
pub const ENTRY_BYTES: usize = 55;
pub(crate) const CHECKSUM_BYTES: usize = 4;
const MAGIC: &[u8; 4] = b"HFC1";
const KEY_BYTES: usize = 41;

const _: () = assert!(entry_offset(SLOTS_COUNT) <= checksum_offset(0));
const _: () = assert!(checksum_offset(SLOTS_COUNT) <= page_offset(0) && page_offset(SLOTS_COUNT) == SEGMENT_BYTES);

pub(crate) const fn entry_offset(number: u16) -> u64 {
    number as u64 * ENTRY_BYTES as u64
}

pub(crate) const fn checksum_offset(slot: u16) -> u64 {
    (240 << 10) + slot as u64 * CHECKSUM_BYTES as u64
}

pub(crate) const fn page_offset(slot: u16) -> u64 {
    (256 << 10) + slot as u64 * PAGE as u64
}

/// The name of a shard among all clusters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ShardKey([u8; KEY_BYTES]);

impl ShardKey {
    /// `nonce` is that of the chunk's record (R1).
    #[must_use]
    pub fn new(cluster: ClusterId, volume: VolumeId, chunk: ChunkId, nonce: u64, shard: u8) -> Self {
        let mut key = [0; KEY_BYTES];
        key[..16].copy_from_slice(&cluster.0);
        key[16..40].copy_from_slice([volume.0, chunk.0, nonce].map(u64::to_le_bytes).as_flattened());
        key[40] = shard;
        Self(key)
    }

    /// The checksums of consecutive pages, as they are stored.
    pub(crate) fn checksums(&self, numbers: Range<u16>, data: &[u8]) -> Vec<u8> {
        let seed = crc32c(&self.0);
        let checksum = |(number, page): (u16, _)| crc32c_append(crc32c_append(seed, &number.to_le_bytes()), page);
        numbers.zip(data.chunks(PAGE)).map(checksum).flat_map(u32::to_le_bytes).collect()
    }
}

/// Consecutive 4 KiB pages of a shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pages {
    /// The shard.
    pub shard: ShardKey,
    /// Their numbers within it.
    pub numbers: Range<u16>,
}

impl Pages {
    /// The length of their data.
    #[must_use]
    pub fn length_bytes(&self) -> usize {
        self.numbers.len() * PAGE
    }

    /// The position of some of them in the data of all.
    pub(crate) fn bytes_of(&self, some: &Range<u16>) -> Range<usize> {
        usize::from(some.start - self.numbers.start) * PAGE..usize::from(some.end - self.numbers.start) * PAGE
    }
}

/// Pages in consecutive slots of a segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// At least one.
    pub pages: Pages,
    /// The slot of the first.
    pub slot: u16,
}

impl Entry {
    /// Returns [`ENTRY_BYTES`] bytes.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let numbers = [self.pages.numbers.start, self.pages.numbers.end, self.slot].map(u16::to_le_bytes);
        let mut bytes = [MAGIC, &self.pages.shard.0[..], numbers.as_flattened()].concat();
        append_crc32c(&mut bytes);
        bytes
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let (key, numbers) = strip_crc32c(bytes)?.strip_prefix(MAGIC)?.split_first_chunk()?;
        let [start, end, slot] = <[[u8; 2]; 3]>::try_from(numbers.as_chunks().0).ok()?.map(u16::from_le_bytes);
        let fits = start < end && end - start <= SLOTS_COUNT.checked_sub(slot)?;
        fits.then_some(Self { pages: Pages { shard: ShardKey(*key), numbers: start..end }, slot })
    }
}

/// The entries of a segment file, up to the first that is unwritten, unreadable or damaged.
pub fn entries(mut file: impl Read) -> impl Iterator<Item = Entry> {
    (0..SLOTS_COUNT).map_while(move |_| {
        let mut bytes = [0; ENTRY_BYTES];
        file.read_exact(&mut bytes).ok().and_then(|()| Entry::decode(&bytes))
    })
}
