//! Access for the tests of the table.

use super::*;

/// For tests that damage the state.
pub(crate) struct Raw<'a> {
    pub(crate) next_chunk: &'a mut u64,
    pub(crate) floor: &'a mut u64,
    pub(crate) taken: &'a mut Taken,
    pub(crate) chunks: &'a mut PackedTree<ChunkId, Chunk>,
    pub(crate) freed: &'a mut PackedTree<(i64, ChunkId), ()>,
    pub(crate) owed: &'a mut Tree<DiskId, Owed>,
    pub(crate) fills: &'a mut Fills,
}

impl Chunks {
    pub(crate) fn raw(&mut self) -> Raw<'_> {
        // A new field that the replicas share belongs in `Table::digest`.
        let Self {
            next,
            floor,
            taken,
            all,
            freed,
            owed,
            fills,
            groups: _,
            by_group: _,
            stripes: _,
            inline: _,
            inline_bytes: _,
            holds: _,
            broken_rule: _,
        } = self;
        Raw { next_chunk: &mut next.0, floor, taken, chunks: all, freed, owed, fills }
    }
}
