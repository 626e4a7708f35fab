//! CRC32C of 4 KiB pages, seeded with the place they belong to, so that misplaced bytes never verify (R6).

mod lanes;

use crate::limits::PAGE_BYTES;
use crate::{ChunkId, VolumeId};

/// Place of a shard; the seed of its pages' checksums.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ShardPlace {
    /// The volume the chunk belongs to.
    pub volume: VolumeId,
    /// The chunk.
    pub chunk: ChunkId,
    /// Number of the shard in the chunk.
    pub shard: u8,
}

impl ShardPlace {
    /// The checksum of page `page_index` of this shard. `page` has at most [`PAGE_BYTES`] bytes.
    #[must_use]
    pub fn page_checksum(&self, page_index: u32, page: &[u8]) -> u32 {
        crc32c_append(self.seed(page_index), page)
    }

    fn seed(&self, page_index: u32) -> u32 {
        let mut seed = [0u8; 21];
        seed[..8].copy_from_slice(&self.volume.0.to_le_bytes());
        seed[8..16].copy_from_slice(&self.chunk.0.to_le_bytes());
        seed[16] = self.shard;
        seed[17..].copy_from_slice(&page_index.to_le_bytes());
        crc32c(&seed)
    }

    /// The checksums of consecutive pages from `first_page` on.
    fn checksums(self, first_page: u32, payload: &[u8]) -> impl Iterator<Item = u32> {
        let (groups, _) = payload.as_chunks::<{ PAGE_BYTES as usize }>().0.as_chunks::<{ lanes::LANES_COUNT }>();
        let indices = first_page..;
        let grouped = groups.iter().zip(indices.clone().step_by(lanes::LANES_COUNT));
        let rest = payload.chunks(PAGE_BYTES as usize).zip(indices).skip(groups.len() * lanes::LANES_COUNT);
        grouped
            .flat_map(move |(pages, index)| lanes::append([0_u32, 1, 2, 3].map(|lane| self.seed(index + lane)), pages))
            .chain(rest.map(move |(page, index)| self.page_checksum(index, page)))
    }

    /// The checksums of consecutive pages from `first_page` on, little-endian, as headers carry them.
    #[must_use]
    pub fn page_checksums(&self, first_page: u32, payload: &[u8]) -> Vec<u8> {
        self.checksums(first_page, payload).flat_map(u32::to_le_bytes).collect()
    }

    /// Checks consecutive pages from `first_page` on against their checksums.
    ///
    /// # Errors
    /// The index of the first page that differs; `checksums` of another length than the payload needs count as
    /// differing in the first page.
    pub fn verify(&self, first_page: u32, payload: &[u8], checksums: &[u8]) -> Result<(), PageMismatch> {
        if checksums.len() != payload.len().div_ceil(PAGE_BYTES as usize) * 4 {
            return Err(PageMismatch { page_index: first_page });
        }
        for ((actual, expected), page_index) in
            self.checksums(first_page, payload).zip(checksums.chunks_exact(4)).zip(first_page..)
        {
            if actual.to_le_bytes() != expected {
                return Err(PageMismatch { page_index });
            }
        }
        Ok(())
    }
}

/// A page does not carry the bytes its checksum was made of.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("checksum mismatch in page {page_index}")]
pub struct PageMismatch {
    /// Index of the page within its shard.
    pub page_index: u32,
}

/// CRC32C (Castagnoli) of `bytes`, for records that are not shards.
#[must_use]
pub fn crc32c(bytes: &[u8]) -> u32 {
    crc_fast::crc32_iscsi(bytes)
}

/// Continues a CRC32C over more bytes.
#[must_use]
pub fn crc32c_append(crc: u32, bytes: &[u8]) -> u32 {
    let mut digest = crc_fast::Digest::new_with_init_state(crc_fast::CrcAlgorithm::Crc32Iscsi, u64::from(!crc));
    digest.update(bytes);
    u32::try_from(digest.finalize()).expect("a CRC32C has 32 bits")
}

/// Appends the CRC32C of the bytes, little-endian, as small files end.
pub fn append_crc32c(bytes: &mut Vec<u8>) {
    bytes.extend_from_slice(&crc32c(bytes).to_le_bytes());
}

/// The bytes before their CRC32C, as [`append_crc32c`] leaves them; `None` if they are not those that it was made of.
#[must_use]
pub fn strip_crc32c(bytes: &[u8]) -> Option<&[u8]> {
    let (covered, crc) = bytes.split_last_chunk()?;
    (crc32c(covered) == u32::from_le_bytes(*crc)).then_some(covered)
}

/// The BLAKE3 hash of little-endian words.
#[must_use]
pub fn hash_words(words: &[u64]) -> [u8; 32] {
    blake3::hash(&Vec::from_iter(words.iter().flat_map(|word| word.to_le_bytes()))).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    const PLACE: ShardPlace = ShardPlace { volume: VolumeId(7), chunk: ChunkId(9), shard: 2 };

    #[test]
    fn a_flipped_bit_names_its_page() {
        let mut payload = vec![5u8; 3 * 4096];
        let sums = PLACE.page_checksums(4, &payload);
        assert_eq!(PLACE.verify(4, &payload, &sums), Ok(()));
        payload[4096 + 17] ^= 0x40;
        assert_eq!(PLACE.verify(4, &payload, &sums), Err(PageMismatch { page_index: 5 }));
    }

    #[test]
    fn pages_have_the_same_checksums_together_as_alone() {
        for length in (0..=20_usize).map(|halves| halves * 2048) {
            let mut payload = vec![0_u8; length];
            crate::Random::new(1).fill(&mut payload);
            let alone = payload.chunks(4096).zip(3..).map(|(page, index)| PLACE.page_checksum(index, page));
            let sums: Vec<u8> = alone.flat_map(u32::to_le_bytes).collect();
            assert_eq!(PLACE.page_checksums(3, &payload), sums);
            assert_eq!(PLACE.verify(3, &payload, &sums), Ok(()));
            for (at, page_index) in (0..length).step_by(4096).zip(3..) {
                payload[at] ^= 1;
                assert_eq!(PLACE.verify(3, &payload, &sums), Err(PageMismatch { page_index }));
                payload[at] ^= 1;
            }
        }
    }

    #[test]
    fn bytes_of_another_place_never_verify() {
        let payload = vec![5u8; 4096];
        let sums = PLACE.page_checksums(0, &payload);
        for other in [
            ShardPlace { volume: VolumeId(8), ..PLACE },
            ShardPlace { chunk: ChunkId(8), ..PLACE },
            ShardPlace { shard: 3, ..PLACE },
        ] {
            assert!(other.verify(0, &payload, &sums).is_err(), "{other:?}");
        }
        assert!(PLACE.verify(1, &payload, &sums).is_err());
    }

    #[test]
    fn no_bit_of_a_file_changes_unnoticed() {
        let mut file = b"file".to_vec();
        append_crc32c(&mut file);
        assert_eq!(strip_crc32c(&file), Some(&b"file"[..]));
        for bit in 0..file.len() * 8 {
            let mut damaged = file.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(strip_crc32c(&damaged), None, "bit {bit}");
        }
        assert!((0..file.len()).all(|end| strip_crc32c(&file[..end]).is_none()));
    }

    /// The library chooses its code by the processor, the length and the alignment.
    #[test]
    fn every_length_and_split_gives_the_checksum_of_the_definition() {
        let bytes: Vec<u8> = (0..=250).cycle().take(9000).collect();
        let mut state = u32::MAX;
        for (length, byte) in bytes.iter().enumerate() {
            let (first, second) = bytes[..length].split_at(length / 3);
            assert_eq!([crc32c(&bytes[..length]), crc32c_append(crc32c(first), second)], [!state; 2], "{length}");
            state = (0..8).fold(state ^ u32::from(*byte), |bits, _| (bits >> 1) ^ ((bits & 1) * 0x82F6_3B78));
        }
    }

    #[test]
    fn the_checksum_of_a_page_is_pinned() {
        assert_eq!(crc32c(b"123456789"), 0xE306_9283);
        // The seed, byte by byte: volume 7, chunk 9, shard 2, page 3, all little-endian; then the page.
        let mut bytes = vec![7, 0, 0, 0, 0, 0, 0, 0, 9, 0, 0, 0, 0, 0, 0, 0, 2, 3, 0, 0, 0];
        bytes.extend_from_slice(b"page");
        assert_eq!(PLACE.page_checksum(3, b"page"), crc32c(&bytes));
    }
}
