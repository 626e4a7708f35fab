//! The entries of a segment file of the disk cache, and the hashes that deduplication keeps.

use std::fs;

use holdfast_cache::format::{ENTRY_BYTES, Entry, SLOTS_COUNT, entries};
use holdfast_common::checksum::append_crc32c;
use holdfast_dedupe::{Settings, exchange_hashes};
use holdfast_proto::dedupe::StoredExtent;

const BLOCKS_COUNT: usize = 4;

/// The input is parsed as it is, and again with correct checksums.
pub(crate) fn run(bytes: &[u8]) {
    check_hashes(bytes);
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

/// The input is one file of hashes, and damages another. Records before the damage are found, and no wrong hash is.
fn check_hashes(bytes: &[u8]) {
    let directory = tempfile::tempdir().expect("a directory can be created");
    let (path, stranger) = (directory.path().join("0"), directory.path().join("1"));
    let defaults = Settings::new(directory.path().to_owned(), [7; 32]);
    let mut settings = Settings { hashes: Some(directory.path().to_owned()), block_bytes: 4096, ..defaults };
    let extent = StoredExtent { chunk: 1, length_bytes: 4 * 4096, ..StoredExtent::default() };
    assert_eq!(exchange_hashes(&settings, &extent), [None; BLOCKS_COUNT]);
    let mut file = fs::read(&path).expect("the hashes were kept");
    let (start, record_bytes) = (bytes.len() % file.len(), file.len() / BLOCKS_COUNT);
    file[start..].iter_mut().zip(bytes).for_each(|(byte, mask)| *byte ^= mask);
    // Truncating a file makes some file systems flush it.
    fs::remove_file(&path).and_then(|()| fs::write(&path, file)).expect("a file can be replaced");
    fs::write(stranger, bytes).expect("a file can be written");
    // Without space for a new file, nothing is synced.
    settings.hashes_bytes_max = 0;
    for (index, found) in exchange_hashes(&settings, &extent).into_iter().enumerate() {
        assert!(found.map_or(index >= start / record_bytes, |hash| hash == index as u64 * 4096));
    }
}
