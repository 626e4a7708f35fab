//! The keys and contents of a store's objects (docs/internals/formats/object-store.md). Pure.

use std::ops::Range;

use bytes::{Bytes, BytesMut};
use holdfast_common::checksum::ShardPlace;
use holdfast_common::limits::PAGE_BYTES;
use holdfast_common::{ChunkId, Nonce, VolumeId};

use crate::store::types::ReadData;

const PAGE: usize = PAGE_BYTES as usize;
/// Each page is followed by its checksum, so that one range has both.
const STRIDE: usize = PAGE + 4;

/// The name of an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Object {
    pub(super) volume: VolumeId,
    pub(super) chunk: ChunkId,
    pub(super) nonce: Nonce,
}

pub(super) fn prefix_of(volume: VolumeId) -> String {
    format!("{:016x}/", volume.0)
}

/// The object with the incarnation of a volume that has been restored.
pub(super) fn fence_of(volume: VolumeId) -> String {
    prefix_of(volume) + "incarnation"
}

/// The offset in an object of an offset in its shard.
pub(super) fn position(offset: u32) -> u64 {
    u64::from(offset / PAGE_BYTES) * STRIDE as u64
}

/// The length of the shard in an object of this size, if it consists of whole pages.
pub(super) fn shard_length(size_bytes: u64) -> Option<u32> {
    let length_bytes = u32::try_from(size_bytes / STRIDE as u64).ok()?.checked_mul(PAGE_BYTES)?;
    (length_bytes > 0 && position(length_bytes) == size_bytes).then_some(length_bytes)
}

impl Object {
    pub(super) fn key(self) -> String {
        holdfast_proto::stores::object_key(self.volume.0, self.chunk.0, self.nonce.0)
    }

    /// `None` for a key that is not ours.
    pub(super) fn parse(volume: VolumeId, key: &str) -> Option<Self> {
        let (chunk, nonce) = key.split_once('/')?.1.split_once('-')?;
        let [chunk, nonce] = [chunk, nonce].map(|text| u64::from_str_radix(text, 16).ok());
        Some(Self { volume, chunk: ChunkId(chunk?), nonce: Nonce(nonce?) }).filter(|it| it.key() == key)
    }

    fn place(self) -> ShardPlace {
        ShardPlace { volume: self.volume, chunk: self.chunk, shard: 0 }
    }

    /// `None` if the payload does not match its checksums.
    pub(super) fn encode(self, payload: &[u8], page_checksums: &[u8]) -> Option<Bytes> {
        self.place().verify(0, payload, page_checksums).ok()?;
        let parts = payload.chunks(PAGE).zip(page_checksums.chunks(4)).flat_map(<[_; 2]>::from);
        Some(Vec::from_iter(parts).concat().into())
    }

    /// A range of the shard, from the object's bytes at its [`position`]. `None` if they are damaged or too few.
    pub(super) fn decode(self, range: Range<u32>, stored: &[u8]) -> Option<ReadData> {
        let (mut bytes, mut checksums) = (BytesMut::with_capacity(range.len()), Vec::new());
        for stride in stored.get(..range.len() / PAGE * STRIDE)?.chunks(STRIDE) {
            bytes.extend_from_slice(&stride[..PAGE]);
            checksums.extend_from_slice(&stride[PAGE..]);
        }
        self.place().verify(range.start / PAGE_BYTES, &bytes, &checksums).ok()?;
        Some(ReadData { bytes: bytes.freeze(), page_checksums: checksums.into() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OBJECT: Object = Object { volume: VolumeId(1), chunk: ChunkId(0xab), nonce: Nonce(7) };

    #[test]
    fn only_the_exact_key_names_an_object() {
        let key = "0000000000000001/00000000000000ab-0000000000000007";
        assert_eq!(Object::parse(VolumeId(1), key), Some(OBJECT));
        assert_eq!(Object::parse(VolumeId(2), key), None);
        for other in [key.to_uppercase(), format!("{key}.bak"), key.replace("-0", "-+"), fence_of(VolumeId(1))] {
            assert_eq!(Object::parse(VolumeId(1), &other), None, "{other}");
        }
    }

    #[test]
    fn a_range_is_read_only_if_its_pages_are_whole_and_in_their_place() {
        let payload = holdfast_common::Random::new(1).bytes(3 * PAGE);
        let mut stored = OBJECT.encode(&payload, &OBJECT.place().page_checksums(0, &payload)).unwrap().to_vec();
        assert_eq!([0, 1].map(|less| shard_length(stored.len() as u64 - less)), [Some(12_288), None]);
        stored[0] ^= 1;
        assert_eq!(OBJECT.decode(4096..12_288, &stored[STRIDE..]).unwrap().bytes, payload[PAGE..]);
        for (range, from) in [(0..4096, 0), (4096..8192, 2 * STRIDE), (8192..16_384, 2 * STRIDE)] {
            assert!(OBJECT.decode(range, &stored[from..]).is_none());
        }
    }
}
