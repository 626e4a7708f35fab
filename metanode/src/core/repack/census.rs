//! A walk over all extents that finds the chunks in which references overlap.
//!
//! A chunk counts its live bytes once for each reference, and has no back references, so only a walk shows sharing. The table changes between
//! the steps: an error in the result costs space, never data.

use crate::table::{Run, Table};
use holdfast_common::{ChunkId, InodeId};
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ops::Range;

/// Most ranges in memory, 8 bytes each. The chunks that do not fit are left to another walk.
const RANGES_MAX: usize = if cfg!(test) { 1 << 15 } else { 1 << 21 };
/// The memory of a chunk's entry, counted in ranges.
const ENTRY_RANGES: usize = 16;
const NO_LIMIT: ChunkId = ChunkId(u64::MAX);

/// The references to one chunk that were seen so far.
#[derive(Debug, Default)]
struct Coverage {
    /// Their union, ascending.
    ranges: Vec<Range<u32>>,
    seen_bytes: u64,
    live_bytes: u64,
}

impl Coverage {
    fn add(&mut self, run: Run) {
        let new = run.chunk_offset..run.chunk_offset + run.length_bytes;
        let first = self.ranges.partition_point(|range| range.end < new.start);
        let touched = first..self.ranges.partition_point(|range| range.start <= new.end);
        let join = |all: Range<u32>, range: &Range<u32>| all.start.min(range.start)..all.end.max(range.end);
        let joined = self.ranges[touched.clone()].iter().fold(new, join);
        self.ranges.splice(touched, [joined]);
        self.seen_bytes += u64::from(run.length_bytes);
    }

    /// The bytes in use, if any is used twice. References that were not seen count in full.
    fn distinct_bytes(&self) -> Option<u64> {
        let covered_bytes: u64 = self.ranges.iter().map(|range| u64::from(range.end - range.start)).sum();
        (covered_bytes < self.seen_bytes).then(|| covered_bytes + self.live_bytes.saturating_sub(self.seen_bytes))
    }
}

#[derive(Debug)]
pub(super) struct Census {
    /// The chunks of this walk.
    window: Range<ChunkId>,
    from: (InodeId, u64),
    /// Chunks with references that are still to come.
    open: BTreeMap<ChunkId, Coverage>,
    ranges_count: usize,
}

impl Census {
    pub(super) fn new() -> Self {
        Self { window: ChunkId(0)..NO_LIMIT, from: (InodeId(0), 0), open: BTreeMap::new(), ranges_count: 0 }
    }

    /// Looks at the next extents, and tells `found` of each wanted chunk that is shared, with its distinct bytes. True at the end.
    pub(super) fn step(
        &mut self,
        table: &Table,
        looks_max: usize,
        wants: impl Fn(ChunkId) -> bool,
        mut found: impl FnMut(ChunkId, u64),
    ) -> bool {
        let mut report = |(chunk, coverage): (ChunkId, Coverage)| {
            coverage.distinct_bytes().into_iter().for_each(|bytes| found(chunk, bytes));
        };
        for (looks, remnant) in table.remnants(self.from).enumerate() {
            if looks == looks_max {
                self.from = (remnant.inode, remnant.file_offset);
                return false;
            }
            if self.window.contains(&remnant.run.chunk) && wants(remnant.run.chunk) {
                self.note(table, remnant.run).into_iter().for_each(&mut report);
                self.narrow_window();
            }
        }
        let next = Self { window: self.window.end..NO_LIMIT, ..Self::new() };
        std::mem::replace(self, next).open.into_iter().for_each(report);
        self.window.is_empty()
    }

    /// Returns the chunk's coverage if this was its last reference.
    fn note(&mut self, table: &Table, run: Run) -> Option<(ChunkId, Coverage)> {
        let mut entry = match self.open.entry(run.chunk) {
            Entry::Occupied(entry) => entry,
            Entry::Vacant(entry) => {
                entry.insert_entry(Coverage { live_bytes: table.fill(run.chunk)?.live_bytes, ..Coverage::default() })
            }
        };
        let coverage = entry.get_mut();
        self.ranges_count -= coverage.ranges.len();
        coverage.add(run);
        if coverage.seen_bytes >= coverage.live_bytes {
            return Some(entry.remove_entry());
        }
        self.ranges_count += coverage.ranges.len();
        None
    }

    fn narrow_window(&mut self) {
        while self.ranges_count + self.open.len() * ENTRY_RANGES > RANGES_MAX
            && self.open.len() > 1
            && let Some((chunk, coverage)) = self.open.pop_last()
        {
            self.ranges_count -= coverage.ranges.len();
            self.window.end = chunk;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_common::Random;
    use std::collections::BTreeSet;

    #[test]
    fn a_coverage_counts_each_byte_once() {
        for seed in 0..200 {
            let (mut random, mut coverage, mut bytes) = (Random::new(seed), Coverage::default(), BTreeSet::new());
            let mut overlaps = false;
            for _ in 0..20 {
                let [chunk_offset, length_bytes] = [100, 12].map(|most| u32::try_from(random.below(most)).unwrap() + 1);
                coverage.add(Run { chunk: ChunkId(1), chunk_offset, length_bytes });
                (chunk_offset..chunk_offset + length_bytes).for_each(|byte| overlaps |= !bytes.insert(byte));
                assert_eq!(coverage.distinct_bytes(), overlaps.then_some(bytes.len() as u64), "seed {seed}");
            }
        }
    }
}
