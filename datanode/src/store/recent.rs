//! The ranges that were read lately. Only a second read brings one into the page cache: filling the cache costs more processor time than
//! the rest of a read, and a scan would evict what is in use.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU16, Ordering};

use holdfast_common::Random;

use super::types::ReadRange;

/// With ranges of 256 KiB, about 16 GiB of each disk are remembered.
const SLOTS_COUNT: usize = 1 << 16;

/// Fingerprints in a table without collision handling. A wrong answer costs only time.
#[derive(Debug, Default)]
pub(super) struct RecentReads(OnceLock<Box<[AtomicU16]>>);

impl RecentReads {
    /// Notes a read, and returns whether it is a repetition.
    pub(super) fn note(&self, ReadRange { key, nonce, offset, .. }: &ReadRange) -> bool {
        let slots = self.0.get_or_init(|| (0..SLOTS_COUNT).map(|_| AtomicU16::new(0)).collect());
        let hash = [key.chunk.chunk.0, key.shard.into(), (*offset).into()]
            .into_iter()
            .fold(nonce.0, |hash, word| Random::new(hash ^ word).bits());
        let [a, b, c, d, ..] = hash.to_le_bytes();
        let (slot, fingerprint) = (u16::from_le_bytes([a, b]), u16::from_le_bytes([c, d]) | 1);
        slots[usize::from(slot)].swap(fingerprint, Ordering::Relaxed) == fingerprint
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_common::Nonce;

    #[test]
    fn a_scan_is_new_the_first_time_and_known_the_second() {
        let recent = RecentReads::default();
        let range = |index: u32| ReadRange {
            key: crate::store::tests::key((index / 4).into()),
            nonce: Nonce(1),
            offset: (index % 4) << 18,
            length_bytes: 1 << 18,
        };
        let [first, second] = [(); 2].map(|()| (0..1000).filter(|index| recent.note(&range(*index))).count());
        assert!(first == 0 && second > 950, "{first} {second}");
    }
}
