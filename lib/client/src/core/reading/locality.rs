//! Whether a mount reads files in the order in which they are stored (decision 19). Pure.
//!
//! Small files share blocks. A read is a *hit* if the block of a recently read file holds its start, whether or not that block was fetched.
//! Hits are therefore counted for free, and only they earn the fetching of neighbours.

use super::blocks::BLOCK_BYTES;
use holdfast_common::limits::PAGE_BYTES;
use std::collections::VecDeque;

/// Blocks that are remembered: enough for as many ordered readers, and few enough that a shuffled one seldom hits them by chance.
const RECENT_MAX: usize = 16;
/// Score from which neighbours are fetched. A new mount has it, and loses it with its first miss.
const ORDERED_SCORE: u8 = 3;
/// An ordered reader may miss a few times in a row, and a shuffled one after it wastes few blocks.
const SCORE_MAX: u8 = 8;
/// A longer file fills its blocks alone, and says nothing about the order.
const FILE_BYTES_MAX: u64 = 4 << 20;

#[derive(Debug)]
pub(crate) struct Locality {
    /// Chunks and offsets at which the successors of recent files begin, oldest first. No two are in one block.
    recent: VecDeque<(u64, u64)>,
    /// The start of the last file.
    last: Option<(u64, u64)>,
    /// Hits less misses.
    score: u8,
}

impl Default for Locality {
    fn default() -> Self {
        Self { recent: VecDeque::new(), last: None, score: ORDERED_SCORE }
    }
}

impl Locality {
    pub(super) fn is_ordered(&self) -> bool {
        self.score >= ORDERED_SCORE
    }

    /// Counts the read of a file that begins at this offset of a chunk.
    pub(super) fn note(&mut self, chunk: u64, offset: u64, size_bytes: u64) {
        if size_bytes > FILE_BYTES_MAX {
            return;
        }
        let end = (offset + size_bytes).next_multiple_of(PAGE_BYTES.into());
        // A loader may read a file twice, first for its header.
        if self.last.replace((chunk, offset)) == Some((chunk, offset)) {
            return;
        }
        let block = |(chunk, at): (u64, u64)| (chunk, at / u64::from(BLOCK_BYTES));
        let is_hit = self.recent.iter().any(|it| block(*it) == block((chunk, offset)));
        self.score = if is_hit { SCORE_MAX.min(self.score + 1) } else { self.score.saturating_sub(1) };
        self.recent.retain(|it| block(*it) != block((chunk, end)));
        if self.recent.len() == RECENT_MAX {
            self.recent.pop_front();
        }
        self.recent.push_back((chunk, end));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_common::Random;

    /// How many of these files would be read with their neighbours.
    fn ordered_count(locality: &mut Locality, files: impl Iterator<Item = u64>) -> usize {
        let read = |file: &u64| {
            let is_ordered = locality.is_ordered();
            locality.note(file / 128, file % 128 * 32_768, 30_000);
            is_ordered
        };
        files.filter(read).count()
    }

    #[test]
    fn neighbours_are_lost_by_shuffling_and_earned_again_by_interleaved_ordered_readers() {
        let (mut locality, mut random) = (Locality::default(), Random::new(1));
        assert_eq!(ordered_count(&mut locality, 0..1000), 999);
        assert!(ordered_count(&mut locality, (0..1000).map(|_| random.below(5000))) < 10);
        assert!(ordered_count(&mut locality, (0..1000).map(|turn| turn % 8 * 1000 + turn / 8)) > 980);
    }
}
