//! Gathers the extents of a pass into batches.
//!
//! A census first tells which of its chunks are shared. A walk in the order of files then batches the extents of the others at once. Those of shared
//! chunks wait for the end of the walk, when all their references are known.

use super::batch::{Batch, Source, file_bytes};
use super::census::Census;
use super::spans::{References, Span};
use super::splits::{self, Stretch};
use crate::table::{Fill, Remnant, Table};
use holdfast_common::{ChunkId, InodeId};
use std::collections::{BTreeMap, BTreeSet};

/// Extents that the walk looks at in one round.
const LOOKS_PER_ROUND_MAX: usize = 65_536;
/// The same of the census. It hurries, since the pass may be urgent.
const CENSUS_LOOKS_MAX: usize = 4 * LOOKS_PER_ROUND_MAX;

#[derive(Debug, Default)]
enum Stage {
    Census(Census),
    /// With the place from which it goes on.
    Walk((InodeId, u64), References),
    /// The next one last.
    Spans(Vec<Span>),
    #[default]
    Done,
}

#[derive(Debug, Default)]
pub(super) struct Gatherer {
    /// The chunks to take from, with their live bytes when they were last seen.
    chunks: BTreeMap<ChunkId, u64>,
    /// If there are any, only these parts of files are taken, and nothing of shared chunks. Ascending.
    stretches: Vec<Stretch>,
    pub(super) shared: BTreeSet<ChunkId>,
    stage: Stage,
    batch: Batch,
}

impl Gatherer {
    pub(super) fn new(table: &Table, chunks: impl IntoIterator<Item = ChunkId>, stretches: Vec<Stretch>) -> Self {
        let chunks = chunks.into_iter().filter_map(|chunk| Some((chunk, table.fill(chunk)?.live_bytes))).collect();
        Self { chunks, stretches, stage: Stage::Census(Census::new()), ..Self::default() }
    }

    pub(super) fn chunks_count(&self) -> usize {
        self.chunks.len()
    }

    pub(super) fn is_ordering(&self) -> bool {
        !self.stretches.is_empty()
    }

    pub(super) fn is_done(&self) -> bool {
        matches!(self.stage, Stage::Done)
    }

    pub(super) fn stop(&mut self) {
        self.stage = Stage::Done;
    }

    /// The next full batch, or the last one. `looks` counts the work of this round.
    pub(super) fn next_batch(&mut self, table: &Table, looks: &mut usize) -> Option<Batch> {
        while *looks < LOOKS_PER_ROUND_MAX {
            let is_ready;
            (self.stage, is_ready) = match std::mem::take(&mut self.stage) {
                Stage::Census(census) => (self.count(table, census, looks), false),
                Stage::Walk(from, references) => self.walk(table, from, references, looks),
                Stage::Spans(spans) => (self.take_spans(table, spans), true),
                Stage::Done => return None,
            };
            if is_ready && !self.batch.moves.is_empty() {
                return Some(std::mem::take(&mut self.batch));
            }
        }
        None
    }

    fn count(&mut self, table: &Table, mut census: Census, looks: &mut usize) -> Stage {
        let wants = |chunk| self.chunks.contains_key(&chunk);
        if !census.step(table, CENSUS_LOOKS_MAX, wants, |chunk, _| self.shared.extend([chunk])) {
            *looks = LOOKS_PER_ROUND_MAX;
            return Stage::Census(census);
        }
        let from = self.stretches.first().map(|first| (first.inode, first.bytes.start));
        Stage::Walk(from.unwrap_or_default(), References::default())
    }

    /// Also returns whether the batch is full.
    fn walk(
        &mut self,
        table: &Table,
        from: (InodeId, u64),
        mut shared: References,
        looks: &mut usize,
    ) -> (Stage, bool) {
        for remnant in table.remnants(from) {
            let (place, chunk) = ((remnant.inode, remnant.file_offset), remnant.run.chunk);
            if self.stretches.last().is_some_and(|last| (last.inode, last.bytes.end) <= place) {
                break;
            }
            *looks += 1;
            if *looks > LOOKS_PER_ROUND_MAX {
                return (Stage::Walk(place, shared), false);
            }
            if !self.wants(table, &remnant) {
                continue;
            }
            if self.shared.contains(&chunk) {
                if !shared.add(remnant) {
                    self.chunks.remove(&chunk);
                }
            } else if let (Some(fill), Some(record)) = (self.fill_unless_copied(table, chunk), table.readable(chunk)) {
                let source = Source { record: &record, fill, file_bytes: file_bytes(table, &remnant) };
                if !self.batch.push(remnant.run, &[remnant], &source) {
                    return (Stage::Walk(place, shared), true);
                }
            }
        }
        (Stage::Spans(shared.into_spans(table)), false)
    }

    fn take_spans(&mut self, table: &Table, mut spans: Vec<Span>) -> Stage {
        while let Some(Span { run, references, fill }) = spans.last() {
            if let Some(record) = self.fill_unless_copied(table, run.chunk).and(table.readable(run.chunk)) {
                let source = Source { record: &record, fill: *fill, file_bytes: file_bytes(table, &references[0]) };
                if !self.batch.push(*run, references, &source) {
                    return Stage::Spans(spans);
                }
            }
            spans.pop();
        }
        Stage::Done
    }

    fn wants(&self, table: &Table, remnant: &Remnant) -> bool {
        let is_split = || {
            splits::is_within(&self.stretches, remnant)
                && splits::is_movable(table, remnant)
                && !self.shared.contains(&remnant.run.chunk)
        };
        self.chunks.contains_key(&remnant.run.chunk)
            && if self.is_ordering() { is_split() } else { table.is_settled(remnant.inode) }
    }

    /// A chunk whose live bytes have grown has references that this pass may not know. It is left to the next one.
    fn fill_unless_copied(&mut self, table: &Table, chunk: ChunkId) -> Option<Fill> {
        let seen_bytes = self.chunks.remove(&chunk)?;
        let fill = table.fill(chunk).filter(|fill| (1..=seen_bytes).contains(&fill.live_bytes))?;
        self.chunks.insert(chunk, fill.live_bytes);
        Some(fill)
    }
}
