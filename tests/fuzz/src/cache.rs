//! The entries of a segment file of the disk cache.

use holdfast_cache::format::{ENTRY_BYTES, Entry, SLOTS_COUNT, entries};
use holdfast_common::checksum::append_crc32c;

/// The input is parsed as it is, and again with correct checksums.
pub(crate) fn run(bytes: &[u8]) {
    let sealed = bytes.chunks_exact(ENTRY_BYTES).flat_map(|entry| {
        let mut entry = entry[..ENTRY_BYTES - 4].to_vec();
        append_crc32c(&mut entry);
        entry
    });
    for file in [bytes, &sealed.collect::<Vec<_>>()] {
        for (entry, stored) in entries(file).zip(file.chunks(ENTRY_BYTES)) {
            assert_eq!(entry.encode(), stored);
            let Entry { pages, slot } = entry;
            assert!(!pages.numbers.is_empty() && usize::from(slot) + pages.numbers.len() <= usize::from(SLOTS_COUNT));
        }
    }
}
