//! The disk space that chunks take, and the space that their live bytes need (decision 16). Totals are derived, and kept by layout.

use super::Chunks;
use crate::records::Chunk;
use crate::tree::{Counts, PackedTree, adjust};
use holdfast_common::ChunkId;
use holdfast_common::limits::{CHUNK_BYTES_MAX, ENCODED_BYTES_MAX};
use holdfast_erasure::Geometry;
use holdfast_proto::storage::{Layout, Usage};
use std::ops::Bound;

/// Sparse chunks are indexed in grades of fullness that are this far apart. Checkpoints store them.
const GRADE_PERCENT: u64 = 5;
/// Chunks that are this full are never repacked.
const INDEXED_PERCENT: u64 = 90;

/// A place in the index of a layout's sparse chunks: a grade and a chunk.
pub type SparseCursor = (u64, ChunkId);

/// The space of one chunk, or of several.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Fill {
    /// Of all their shards.
    pub stored_bytes: u64,
    /// That their live bytes would take in full chunks of the same layout and compression ratio.
    pub needed_bytes: u64,
    /// Before encoding.
    pub live_bytes: u64,
}

crate::tree::paged!(Fill: stored_bytes, needed_bytes, live_bytes);

impl Fill {
    /// Applies an operation to each pair of fields.
    pub fn combine(self, other: Self, op: fn(u64, u64) -> u64) -> Self {
        Self {
            stored_bytes: op(self.stored_bytes, other.stored_bytes),
            needed_bytes: op(self.needed_bytes, other.needed_bytes),
            live_bytes: op(self.live_bytes, other.live_bytes),
        }
    }
}

/// Sums by layout. The last one is never zero, so that equal sums compare equal.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Sums(Vec<Fill>);

crate::tree::paged!(Sums: 0);

impl Sums {
    fn get(&self, layout: u32) -> Fill {
        self.0.get(layout as usize).copied().unwrap_or_default()
    }

    fn change(&mut self, rate: Rate, from_bytes: u64, to_bytes: u64) {
        // Copies that share a chunk need no more than its length, and must not hide the waste of other chunks.
        let [from, to] = [from_bytes, to_bytes].map(|bytes| rate.fill(bytes.min(rate.plain_bytes)));
        let sum = self.get(rate.layout).combine(from, u64::saturating_sub).combine(to, u64::saturating_add);
        self.0.resize(self.0.len().max(rate.layout as usize + 1), Fill::default());
        self.0[rate.layout as usize] = sum;
        while self.0.pop_if(|last| *last == Fill::default()).is_some() {}
    }
}

/// The totals of a table. They are zero until it has layouts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Fills {
    all: Sums,
    /// The chunks that export holds retain, each with the one byte that they own.
    retained: Sums,
    /// By layout.
    sparse: PackedTree<(u64, SparseCursor), ()>,
    /// Their stored bytes, by layout and grade.
    sparse_bytes: Counts<(u64, u64)>,
    /// The four sums of a [`Usage`] for each layout, numbered in the order of its fields.
    usage: Counts<(u64, u64)>,
}

crate::tree::paged!(Fills: all, retained, sparse, sparse_bytes, usage);

impl Fills {
    pub(crate) fn bytes(&self) -> usize {
        self.sparse.bytes()
    }

    fn change(&mut self, id: ChunkId, chunk: &Chunk, rate: Rate, former_bytes: u64) {
        self.all.change(rate, former_bytes, chunk.live_bytes);
        let (layout, [from, to]) = (u64::from(rate.layout), [former_bytes, chunk.live_bytes].map(|it| rate.grade(it)));
        if let Some(grade) = from.filter(|_| from != to) {
            self.sparse.remove(&(layout, (grade, id)));
            adjust(&mut self.sparse_bytes, (layout, grade), -rate.stored_bytes.cast_signed());
        }
        if let Some(grade) = to.filter(|_| from != to) {
            self.sparse.insert((layout, (grade, id)), ());
            adjust(&mut self.sparse_bytes, (layout, grade), rate.stored_bytes.cast_signed());
        }
        let sign = i64::from(chunk.live_bytes > 0) - i64::from(former_bytes > 0);
        if sign != 0 {
            for (sum, amount) in (0..).zip([1, rate.plain_bytes, chunk.length_bytes.into(), rate.stored_bytes]) {
                adjust(&mut self.usage, (layout, sum), sign * amount.cast_signed());
            }
        }
    }
}

/// The fill of one chunk as a function of its live bytes.
#[derive(Clone, Copy)]
struct Rate {
    layout: u32,
    stored_bytes: u64,
    plain_bytes: u64,
    /// Needed bytes for each live one, as a fraction.
    cost: (u64, u64),
}

impl Rate {
    /// `None` unless the chunk is live and sparse.
    fn grade(self, live_bytes: u64) -> Option<u64> {
        let fill = self.fill(live_bytes);
        let percent = fill.needed_bytes.saturating_mul(100).checked_div(fill.stored_bytes)?;
        (percent < INDEXED_PERCENT).then_some(percent / GRADE_PERCENT)
    }

    fn fill(self, live_bytes: u64) -> Fill {
        let stored_bytes = if live_bytes > 0 { self.stored_bytes } else { 0 };
        Fill { stored_bytes, needed_bytes: live_bytes.saturating_mul(self.cost.0) / self.cost.1.max(1), live_bytes }
    }
}

/// The size of all shards of a stripe.
pub fn stripe_bytes(geometry: &Geometry) -> u64 {
    geometry.shards_count() as u64 * u64::from(geometry.shard_length_bytes())
}

/// A full chunk of data that compresses well has a narrow stripe, and repacking cannot widen it. `None` unless the chunk is encoded.
fn encoded_cost(chunk: &Chunk, layout: &Layout) -> Option<(u64, u64)> {
    let (plain_bytes, full_bytes) = (u64::from(chunk.encoding.as_ref()?.plain_bytes), u64::from(CHUNK_BYTES_MAX));
    let length_bytes =
        (full_bytes * u64::from(chunk.length_bytes)).checked_div(plain_bytes)?.min(ENCODED_BYTES_MAX.into());
    let mode = holdfast_chunk::mode(layout)?;
    let stored_bytes = stripe_bytes(&Geometry::new(mode, u32::try_from(length_bytes).ok()?, mode.width())?);
    Some((stored_bytes.min(chunk.stored_bytes().saturating_mul(full_bytes) / plain_bytes), full_bytes))
}

impl Chunks {
    fn rate_of(&self, chunk: &Chunk) -> Option<Rate> {
        let number = if self.groups.storage().layouts.len() == 1 { 0 } else { self.groups.layout_of(chunk.group) };
        let layout = self.groups.storage().layout(number).filter(|_| !chunk.is_written_off())?;
        let cost = encoded_cost(chunk, layout).unwrap_or((layout.width().into(), layout.data_shards.into()));
        Some(Rate { layout: number, stored_bytes: chunk.stored_bytes(), plain_bytes: chunk.plain_bytes().into(), cost })
    }

    /// To be called after a chunk's live bytes have changed.
    pub(crate) fn count_fill(&mut self, id: ChunkId, chunk: &Chunk, former_bytes: u64) {
        if let Some(rate) = self.rate_of(chunk) {
            self.fills.change(id, chunk, rate, former_bytes);
        }
    }

    /// To be called when holds begin or cease to retain a chunk.
    pub(crate) fn count_retained(&mut self, id: ChunkId, is_retained: bool) {
        if let Some(rate) = self.all.get(&id).and_then(|chunk| self.rate_of(&chunk)) {
            self.fills.retained.change(rate, (!is_retained).into(), is_retained.into());
        }
    }

    /// Computes the totals from all chunks. Restoring ends with this, because groups and layouts follow the chunks.
    pub(crate) fn count_fills(&mut self) {
        self.fills = self.recount_fills(|_| {});
    }

    /// Whether the totals and the index match the chunks. Builds no second index.
    pub(super) fn fills_add_up(&self) -> bool {
        let (mut count, mut is_listed) = (0, true);
        let totals = self.recount_fills(|fills| {
            for (key, ()) in std::mem::take(&mut fills.sparse).iter() {
                count += 1;
                is_listed &= self.fills.sparse.contains(&key);
            }
        });
        let own = Fills { sparse: PackedTree::default(), ..self.fills.clone() };
        is_listed && count == self.fills.sparse.len() && totals == own
    }

    fn recount_fills(&self, mut after_each: impl FnMut(&mut Fills)) -> Fills {
        let mut fills = Fills::default();
        for (id, chunk) in self.all.iter() {
            let Some(rate) = self.rate_of(&chunk) else { continue };
            fills.change(id, &chunk, rate, 0);
            after_each(&mut fills);
            if self.holds.retains(id) {
                fills.retained.change(rate, 0, 1);
            }
        }
        fills
    }

    /// Chunks above `after` that files use, ascending.
    pub fn fills(&self, after: ChunkId) -> impl Iterator<Item = (ChunkId, Fill)> {
        let behind = self.all.range(Bound::Excluded(&after), Bound::Unbounded);
        behind.filter_map(|(id, chunk)| Some((id, self.fill_of(id, &chunk).filter(|fill| fill.live_bytes > 0)?)))
    }

    /// The chunks of a layout that are less full than `full_percent`, which is at most 90. The emptiest grade comes first.
    pub fn sparse_chunks(
        &self,
        layout: u32,
        full_percent: u64,
        after: SparseCursor,
    ) -> impl Iterator<Item = SparseCursor> {
        let [from, to] = [after, (full_percent / GRADE_PERCENT, ChunkId(0))].map(|it| (u64::from(layout), it));
        self.fills.sparse.range(Bound::Excluded(&from), Bound::Excluded(&to)).map(|((_, cursor), ())| cursor)
    }

    /// An upper bound of the space that repacking all of these would free.
    pub fn sparse_waste_bytes(&self, layout: u32, full_percent: u64) -> u64 {
        let waste = |grade: u64| {
            let stored_bytes = self.fills.sparse_bytes.get(&(u64::from(layout), grade)).unwrap_or(0);
            stored_bytes.div_ceil(100) * (100 - grade * GRADE_PERCENT)
        };
        (0..full_percent / GRADE_PERCENT).map(waste).sum()
    }

    /// The live chunks of each layout that has any.
    #[must_use]
    pub fn usage(&self) -> Vec<Usage> {
        let of_layout = |layout: u32| {
            let [chunks_count, plain_bytes, encoded_bytes, stored_bytes] =
                [0_u64, 1, 2, 3].map(|sum| self.fills.usage.get(&(u64::from(layout), sum)).unwrap_or(0));
            (chunks_count > 0).then_some(Usage { layout, chunks_count, plain_bytes, encoded_bytes, stored_bytes })
        };
        (0..).take(self.groups.storage().layouts.len()).filter_map(of_layout).collect()
    }

    /// The space of one chunk.
    pub(crate) fn fill(&self, id: ChunkId) -> Option<Fill> {
        self.fill_of(id, &self.all.get(&id)?)
    }

    /// Without the byte that holds own.
    fn fill_of(&self, id: ChunkId, chunk: &Chunk) -> Option<Fill> {
        let live_bytes = chunk.live_bytes.saturating_sub(self.holds.retains(id).into());
        self.rate_of(chunk).map(|rate| rate.fill(live_bytes))
    }

    /// Of the live chunks in a layout. Those retained for exports are left out: repacking cannot reclaim their space.
    pub(crate) fn fill_in(&self, layout: u32) -> Fill {
        self.fills.all.get(layout).combine(self.fills.retained.get(layout), u64::saturating_sub)
    }
}
