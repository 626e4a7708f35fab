//! An external merge sort of fixed-size records. Its file has no name, so nothing remains of a process that dies.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::fs::File;
use std::io::{Result, Write as _};
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use zerocopy::{FromBytes, Immutable, IntoBytes};

use crate::Settings;

pub(crate) trait Record: Copy + Ord + FromBytes + IntoBytes + Immutable {}

impl<T: Copy + Ord + FromBytes + IntoBytes + Immutable> Record for T {}

pub(crate) struct Sorter<'a, T> {
    settings: &'a Settings,
    buffer: Vec<T>,
    file: Option<File>,
    spilled_count: usize,
}

impl<'a, T: Record> Sorter<'a, T> {
    pub(crate) fn new(settings: &'a Settings) -> Self {
        Self { settings, buffer: Vec::new(), file: None, spilled_count: 0 }
    }

    pub(crate) fn push(&mut self, record: T) -> Result<()> {
        if self.buffer.len() == self.settings.sorted_records_max {
            let file = self.file.take().map_or_else(|| tempfile::tempfile_in(&self.settings.scratch), Ok)?;
            self.buffer.sort_unstable();
            self.file.insert(file).write_all(self.buffer.as_bytes())?;
            self.spilled_count += self.buffer.drain(..).len();
        }
        self.buffer.push(record);
        Ok(())
    }

    pub(crate) fn finish(self) -> Result<Sorted<T>> {
        let Self { settings: &Settings { sorted_records_max: length, .. }, mut buffer, file, spilled_count } = self;
        buffer.sort_unstable();
        let total_count = (spilled_count + buffer.len()) as u64;
        let spilled = (0..spilled_count)
            .step_by(length)
            .map(|start| Sequence { loaded: Vec::new().into_iter(), rest: start..start + length });
        let sequences: Vec<_> = spilled.chain([Sequence { loaded: buffer.into_iter(), rest: 0..0 }]).collect();
        let load_count = length.div_ceil(sequences.len());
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

pub(crate) struct Sorted<T> {
    pub(crate) total_count: u64,
    file: Option<File>,
    sequences: Vec<Sequence<T>>,
    load_count: usize,
    /// The next record of each sequence.
    heads: BinaryHeap<Reverse<(T, usize)>>,
}

impl<T: Record> Sorted<T> {
    /// Takes the smallest record.
    pub(crate) fn pop(&mut self) -> Result<Option<T>> {
        let Some(Reverse((record, index))) = self.heads.pop() else { return Ok(None) };
        self.advance(index).map(|()| Some(record))
    }

    fn advance(&mut self, index: usize) -> Result<()> {
        let Sequence { loaded, rest } = &mut self.sequences[index];
        if let Some(file) = self.file.as_ref().filter(|_| loaded.as_slice().is_empty()) {
            let mut records = vec![T::new_zeroed(); rest.len().min(self.load_count)];
            file.read_exact_at(records.as_mut_bytes(), (rest.start * size_of::<T>()) as u64)?;
            rest.start += records.len();
            *loaded = records.into_iter();
        }
        self.heads.extend(loaded.next().map(|record| Reverse((record, index))));
        Ok(())
    }
}
