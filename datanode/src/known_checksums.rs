//! The page checksums of data that cache groups have fetched from object stores (decision 44). Pure.
//!
//! An object has its checksums between its pages, so that asking the store for them would fetch the data again.

use std::collections::BTreeMap;

use holdfast_common::limits::PAGE_BYTES;
use holdfast_proto::data::{ReadShardsResponse, ShardData, ShardRange, Status};

/// The size of each of the two generations. It covers about 120 GiB of data.
const GENERATION_BYTES: usize = 128 << 20;
const ENTRY_BYTES: usize = 128;
/// A page that has this checksum is fetched each time.
const UNKNOWN: [u8; 4] = [0; 4];

/// Volume, chunk and nonce.
type Key = [u64; 3];

/// Forgets the objects that were not used for a whole generation.
#[derive(Debug, Default)]
pub(crate) struct KnownChecksums {
    current: BTreeMap<Key, Vec<[u8; 4]>>,
    previous: BTreeMap<Key, Vec<[u8; 4]>>,
    current_bytes: usize,
}

fn key_of(range: &ShardRange) -> Key {
    [range.volume, range.chunk, range.nonce]
}

impl KnownChecksums {
    /// The response with the checksums of all these ranges, if they are known.
    pub(crate) fn answer(&mut self, ranges: &[ShardRange]) -> Option<ReadShardsResponse> {
        let mut results = Vec::new();
        for range in ranges {
            let key = key_of(range);
            (self.current.contains_key(&key) || self.previous.contains_key(&key)).then_some(())?;
            let known = self.entry(key, 0).get((range.offset / PAGE_BYTES) as usize..)?;
            let known = known.get(..(range.length_bytes / PAGE_BYTES) as usize).filter(|it| !it.contains(&UNKNOWN))?;
            results.push(ShardData { page_checksums: known.concat().into(), ..ShardData::default() });
        }
        Some(ReadShardsResponse { results, rest_ms: 0 })
    }

    /// Keeps the checksums in the response to a read of these ranges.
    pub(crate) fn learn(&mut self, ranges: &[ShardRange], response: &ReadShardsResponse) {
        for (range, data) in ranges.iter().zip(&response.results).filter(|(_, it)| it.status() == Status::Ok) {
            let (first, checksums) = ((range.offset / PAGE_BYTES) as usize, data.page_checksums.as_chunks().0);
            let end = first + checksums.len();
            self.entry(key_of(range), end)[first..end].copy_from_slice(checksums);
        }
    }

    /// An object in the current generation, with at least this many pages.
    fn entry(&mut self, key: Key, pages_count: usize) -> &mut [[u8; 4]] {
        if self.current_bytes >= GENERATION_BYTES {
            (self.previous, self.current_bytes) = (std::mem::take(&mut self.current), 0);
        }
        let known = self.current.entry(key).or_insert_with(|| {
            let known = self.previous.remove(&key).unwrap_or_default();
            self.current_bytes += ENTRY_BYTES + size_of_val(&known[..]);
            known
        });
        if let Some(more_count) = pages_count.checked_sub(known.len()) {
            self.current_bytes += more_count * size_of_val(&UNKNOWN);
            known.reserve_exact(more_count);
            known.resize(pages_count, UNKNOWN);
        }
        known
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn range(chunk: u64, first_page: u32, pages_count: u32) -> [ShardRange; 1] {
        let (offset, length_bytes) = (first_page * PAGE_BYTES, pages_count * PAGE_BYTES);
        [ShardRange { chunk, offset, length_bytes, ..ShardRange::default() }]
    }

    fn response(checksums: &[u32]) -> ReadShardsResponse {
        let page_checksums = checksums.iter().flat_map(|it| it.to_le_bytes()).collect();
        ReadShardsResponse { results: vec![ShardData { page_checksums, ..ShardData::default() }], rest_ms: 0 }
    }

    #[test]
    fn any_range_of_known_pages_is_answered() {
        let mut known = KnownChecksums::default();
        known.learn(&range(1, 3, 2), &response(&[13, 14]));
        known.learn(&range(1, 1, 2), &response(&[11, 12]));
        assert_eq!(known.answer(&range(1, 2, 2)), Some(response(&[12, 13])));
        for unknown in [range(1, 0, 2), range(1, 4, 2), range(1, 9, 1), range(2, 2, 2)] {
            assert_eq!(known.answer(&unknown), None);
        }
    }

    #[test]
    fn an_object_stays_while_it_is_used() {
        let mut known = KnownChecksums::default();
        for chunk in [1, 2] {
            known.learn(&range(chunk, 0, 1), &response(&[7]));
        }
        for _ in 0..2 {
            known.current_bytes = GENERATION_BYTES;
            assert!(known.answer(&range(1, 0, 1)).is_some());
        }
        assert_eq!(known.answer(&range(2, 0, 1)), None);
    }
}
