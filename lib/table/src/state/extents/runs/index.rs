//! A tree of extents with its two indexes: the extents of each chunk, and the fragmented ranges of files (decision 16).
//!
//! The indexes are derived, and only guide repacking. Checkpoints store them, so the constants here are part of that format.

use crate::records::{HOLE, Run};
use crate::tree::{Counts, PackedTree, adjust};
use holdfast_common::{ChunkId, InodeId};
use holdfast_proto::snapshots::tag_of;
use std::ops::Bound::{Excluded, Included, Unbounded};
use std::ops::Deref;

/// Consecutive inodes that share a record of the index, so that a small file costs about one byte.
const BLOCK_INODES: u64 = 16;
/// Files are defragmented in aligned ranges of this length.
pub const RANGE_BYTES: u64 = 4 << 20;
/// Shorter extents count as fragments. A range has room for 64 others.
const LONG_BYTES: u32 = 64 << 10;

/// An inode and a file offset.
type Place = (InodeId, u64);

/// Extents by place. Reads go through [`Deref`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Runs {
    extents: PackedTree<Place, Run>,
    /// By chunk, block of inodes and file offset: a bit for each inode that has such an extent.
    referrers: Counts<(ChunkId, (u64, u64))>,
    /// The fragments of each range of a live file, by the range's number.
    short_counts: Counts<(InodeId, u64)>,
    /// The ranges with several fragments, by [`rank`].
    crowded: PackedTree<(u64, (InodeId, u64)), ()>,
}

crate::tree::paged!(Runs: extents, referrers, short_counts, crowded);

/// A range of a file with many short extents.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Fragmented {
    /// The file.
    pub inode: InodeId,
    /// A multiple of [`RANGE_BYTES`].
    pub offset: u64,
    /// Its extents of less than 64 KiB, except one at its start.
    pub fragments_count: u64,
}

/// Falls as the count doubles.
fn rank(fragments_count: u64) -> Option<u64> {
    (fragments_count > 1).then(|| fragments_count.leading_zeros().into())
}

/// The first extent of a range is none, so a small file has no record.
fn is_fragment((inode, offset): Place, run: &Run) -> bool {
    run.length_bytes < LONG_BYTES && !offset.is_multiple_of(RANGE_BYTES) && tag_of(inode) == 0
}

/// The key in the index of referrers, and the number of the bit.
fn referrer((inode, offset): Place) -> ((u64, u64), u64) {
    ((inode.0 / BLOCK_INODES, offset), inode.0 % BLOCK_INODES)
}

impl Deref for Runs {
    type Target = PackedTree<Place, Run>;

    fn deref(&self) -> &Self::Target {
        &self.extents
    }
}

/// For tests that damage a record.
#[cfg(test)]
impl std::ops::DerefMut for Runs {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.extents
    }
}

impl Runs {
    pub(crate) fn insert(&mut self, place: Place, run: Run) {
        let former = self.extents.get(&place);
        self.extents.insert(place, run);
        self.index(place, former, Some(run));
    }

    pub(crate) fn remove(&mut self, place: &Place) -> Option<Run> {
        let former = self.extents.remove(place);
        self.index(*place, former, None);
        former
    }

    /// With the indexes.
    pub(crate) fn bytes(&self) -> usize {
        self.extents.bytes() + self.referrers.bytes() + self.short_counts.bytes() + self.crowded.bytes()
    }

    fn index(&mut self, place: Place, former: Option<Run>, new: Option<Run>) {
        let ([from, to], (key, bit)) = ([former, new].map(|run| run.map_or(HOLE, |run| run.chunk)), referrer(place));
        for (chunk, sign) in [(from, -1_i64), (to, 1)] {
            if from != to && chunk != HOLE {
                adjust(&mut self.referrers, (chunk, key), sign << bit);
            }
        }
        let [was, is] = [former, new].map(|run| i64::from(run.is_some_and(|run| is_fragment(place, &run))));
        if was != is {
            self.count_fragments(place, is - was);
        }
    }

    fn count_fragments(&mut self, (inode, offset): Place, by: i64) {
        let range = (inode, offset / RANGE_BYTES);
        let (former, new) = adjust(&mut self.short_counts, range, by);
        if rank(former) == rank(new) {
            return;
        }
        if let Some(rank) = rank(former) {
            self.crowded.remove(&(rank, range));
        }
        if let Some(rank) = rank(new) {
            self.crowded.insert((rank, range), ());
        }
    }

    /// The extents in a chunk that follow `after` in the order of the index.
    pub(crate) fn referring_to(&self, chunk: ChunkId, after: Place) -> impl Iterator<Item = (Place, Run)> {
        let after = referrer(after);
        let records = self.referrers.range(Included(&(chunk, after.0)), Included(&(chunk, (u64::MAX, u64::MAX))));
        let places = records.flat_map(move |((_, key), bits)| {
            let set = (0..BLOCK_INODES).filter(move |bit| (bits >> bit) & 1 == 1 && (key, *bit) > after);
            set.map(move |bit| (InodeId(key.0 * BLOCK_INODES + bit), key.1))
        });
        places.filter_map(move |place| Some((place, self.extents.get(&place).filter(|run| run.chunk == chunk)?)))
    }

    /// The most fragmented ranges come first, by powers of two.
    pub(crate) fn fragmented(&self, after: Option<Fragmented>) -> impl Iterator<Item = Fragmented> {
        let key = after.and_then(|it| Some((rank(it.fragments_count)?, (it.inode, it.offset / RANGE_BYTES))));
        self.crowded.range(key.as_ref().map_or(Unbounded, Excluded), Unbounded).filter_map(|((_, range), ())| {
            let fragments_count = self.short_counts.get(&range)?;
            Some(Fragmented { inode: range.0, offset: range.1 * RANGE_BYTES, fragments_count })
        })
    }

    /// Whether the indexes match the extents. Reads everything, in constant memory.
    pub(crate) fn is_indexed(&self) -> bool {
        let mut references_count = 0;
        let has_bits = self.extents.iter().filter(|(_, run)| run.chunk != HOLE).all(|(place, run)| {
            let (key, bit) = referrer(place);
            references_count += 1;
            self.referrers.get(&(run.chunk, key)).is_some_and(|bits| (bits >> bit) & 1 == 1)
        });
        let bits_count: u64 = self.referrers.iter().map(|(_, bits)| u64::from(bits.count_ones())).sum();
        let fragments = self.extents.iter().filter(|(place, run)| is_fragment(*place, run));
        let counted = self.short_counts.iter().flat_map(|(range, count)| (0..count).map(move |_| range));
        let ranked = || self.short_counts.iter().filter_map(|(range, count)| Some((rank(count)?, range)));
        has_bits
            && bits_count == references_count
            && fragments.map(|((inode, offset), _)| (inode, offset / RANGE_BYTES)).eq(counted)
            && ranked().all(|key| self.crowded.contains(&key))
            && ranked().count() == self.crowded.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_common::Random;

    #[test]
    fn the_references_of_a_chunk_are_those_of_a_walk_and_can_be_resumed() {
        let (mut runs, mut random) = (Runs::default(), Random::new(1));
        for _ in 0..500 {
            let (place, chunk) = ((InodeId(14 + random.below(4)), random.below(16) << 19), ChunkId(random.below(4)));
            if random.chance(30) {
                runs.remove(&place);
            } else {
                runs.insert(place, Run { chunk, chunk_offset: 0, length_bytes: 1 << random.below(19) });
            }
            let next = |after| runs.referring_to(ChunkId(1), after).next();
            let mut found = Vec::from_iter(std::iter::successors(next(Place::default()), |last| next(last.0)));
            found.sort_by_key(|(place, _)| *place);
            assert!(runs.is_indexed() && runs.iter().filter(|(_, run)| run.chunk == ChunkId(1)).eq(found));
        }
    }

    #[test]
    fn the_indexes_take_at_most_two_bytes_for_a_small_file() {
        let mut runs = Runs::default();
        for inode in 1_000_000_000..1_000_001_000 {
            runs.insert((InodeId(inode), 0), Run { chunk: ChunkId(inode / 250), chunk_offset: 0, length_bytes: 4096 });
        }
        assert!(runs.bytes() - runs.extents.bytes() <= 2 * 1000);
    }
}
