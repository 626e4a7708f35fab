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
        Raw {
            next_chunk: &mut self.next.0,
            floor: &mut self.floor,
            taken: &mut self.taken,
            chunks: &mut self.all,
            freed: &mut self.freed,
            owed: &mut self.owed,
            fills: &mut self.fills,
        }
    }
}
