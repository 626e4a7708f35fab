//! An external merge sort of fixed-size records. Unlike a map, it writes and reads each record once, and in long runs.

use crate::spool::Spool;
use redb::StorageBackend as _;
use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::io::Result;
use std::ops::Range;
use std::path::Path;
use zerocopy::{FromBytes, Immutable, IntoBytes};

/// A value that is stored as it is in memory.
pub trait Record: Copy + Ord + FromBytes + IntoBytes + Immutable {}

impl<T: Copy + Ord + FromBytes + IntoBytes + Immutable> Record for T {}

/// Takes records in any order.
pub struct Sorter<T> {
    buffer: Vec<T>,
    records_max: usize,
    file: Spool,
    spilled_count: usize,
}

impl<T: Record> Sorter<T> {
    /// It creates its file in the directory once it has more than `records_max` records.
    pub fn new(directory: &Path, records_max: usize) -> Self {
        Self { buffer: Vec::new(), records_max, file: Spool::new(directory, 0), spilled_count: 0 }
    }

    /// Adds a record. Equal ones are all kept.
    pub fn push(&mut self, record: T) -> Result<()> {
        if self.buffer.len() == self.records_max {
            self.buffer.sort_unstable();
            self.file.write((self.spilled_count * size_of::<T>()) as u64, self.buffer.as_bytes())?;
            self.spilled_count += self.buffer.drain(..).len();
        }
        self.buffer.push(record);
        Ok(())
    }

    /// Begins the merge.
    pub fn finish(self) -> Result<Sorted<T>> {
        let Self { mut buffer, records_max, file, spilled_count } = self;
        buffer.sort_unstable();
        let total_count = (spilled_count + buffer.len()) as u64;
        let spilled = (0..spilled_count)
            .step_by(records_max)
            .map(|start| Sequence { loaded: Vec::new().into_iter(), rest: start..start + records_max });
        let sequences: Vec<_> = spilled.chain([Sequence { loaded: buffer.into_iter(), rest: 0..0 }]).collect();
        let load_count = records_max.div_ceil(sequences.len());
        let mut sorted = Sorted { total_count, file, sequences, load_count, heads: BinaryHeap::new() };
        (0..sorted.sequences.len()).try_for_each(|index| sorted.advance(index))?;
        Ok(sorted)
    }
}

/// Ascending records.
struct Sequence<T> {
    loaded: std::vec::IntoIter<T>,
    /// Positions in the file, counted in records.
    rest: Range<usize>,
}

/// The output of a [`Sorter`].
pub struct Sorted<T> {
    /// The records that were added.
    pub total_count: u64,
    file: Spool,
    sequences: Vec<Sequence<T>>,
    load_count: usize,
    /// The next record of each sequence.
    heads: BinaryHeap<Reverse<(T, usize)>>,
}

impl<T: Record> Sorted<T> {
    /// Takes the smallest record.
    pub fn pop(&mut self) -> Result<Option<T>> {
        let Some(Reverse((record, index))) = self.heads.pop() else { return Ok(None) };
        self.advance(index).map(|()| Some(record))
    }

    fn advance(&mut self, index: usize) -> Result<()> {
        let Sequence { loaded, rest } = &mut self.sequences[index];
        if loaded.as_slice().is_empty() {
            let mut records = vec![T::new_zeroed(); rest.len().min(self.load_count)];
            self.file.read((rest.start * size_of::<T>()) as u64, records.as_mut_bytes())?;
            rest.start += records.len();
            *loaded = records.into_iter();
        }
        self.heads.extend(loaded.next().map(|record| Reverse((record, index))));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_common::Random;

    #[test]
    fn any_number_of_records_is_sorted_and_leaves_no_file() {
        let (directory, mut random) = (tempfile::tempdir().unwrap(), Random::new(1));
        for count in [0, 1, 7, 8, 14, 15, 500] {
            let mut records = Vec::from_iter((0..count).map(|_| random.below(100)));
            let mut sorter = Sorter::new(directory.path(), 7);
            records.iter().for_each(|it| sorter.push(*it).unwrap());
            let mut sorted = sorter.finish().unwrap();
            assert_eq!((sorted.total_count, directory.path().read_dir().unwrap().count()), (count, 0));
            records.sort();
            assert!(std::iter::from_fn(|| sorted.pop().unwrap()).eq(records));
        }
    }

    #[test]
    fn only_a_sort_that_exceeds_the_memory_needs_its_directory() {
        let missing = tempfile::tempdir().unwrap().path().to_owned();
        let mut sorter = Sorter::new(&missing, 2);
        assert_eq!([3_u64, 2, 1].map(|it| sorter.push(it).is_ok()), [true, true, false]);
    }
}
