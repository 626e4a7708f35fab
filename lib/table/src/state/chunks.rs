//! Chunks, their references, and the ids that they may have.

mod accept;
mod census;
mod fills;
mod groups;
pub(crate) mod holds;
pub(crate) mod inline;
mod invariants;
mod membership;
mod owed;
mod shards;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

pub use census::{Census, ExposedStripe, Wanting};
pub use fills::{Fill, SparseCursor, stripe_bytes};
pub(crate) use groups::{Capacity, Set};
pub use groups::{Cause, Groups, Health, Lacks, SlotKey, Wound};
pub(crate) use inline::{InlineChunk, detached, stored_inline, weight};
pub use owed::Placed;
pub use shards::{PageLimits, SlotPage};

use super::{Next, getters};
use crate::level::{REPACKING_LEVEL, kept_chunks_max};
use crate::records::{Chunk, Owed};
use crate::sabotage::Sabotage;
use crate::tree::{PackedTree, Tree, paged};
use crate::{Broken, Outcome, RestoreError, broken};
use census::Stripes;
use fills::Fills;
use holdfast_common::{ChunkId, DiskId, GroupId, Uncompared};
use holdfast_proto::meta::{Code, MutateResponse};
use holdfast_proto::snapshot::{ChunkState, Header};
use holds::Holds;

/// Chunk ids that the leader takes at a time.
pub const TAKEN_CHUNKS: u64 = 64;

/// Chunk ids that the leader took last: `first + i` is unused if bit i is set. An id leaves when its chunk enters the table, so that a late
/// entry can never bring back what was freed and forgotten (R1).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Taken {
    pub(crate) first: u64,
    pub(crate) unused: u64,
    /// Unused ones that it took before those, ascending.
    pub(crate) kept: Vec<u64>,
}

impl Taken {
    fn bit(&self, chunk: ChunkId) -> u64 {
        let index = chunk.0.checked_sub(self.first).filter(|index| *index < TAKEN_CHUNKS);
        index.map_or(0, |index| 1 << index) & self.unused
    }

    pub(crate) fn has(&self, chunk: ChunkId) -> bool {
        self.bit(chunk) != 0 || self.kept.contains(&chunk.0)
    }

    /// Uses up an id. False if it is not one of the unused ones.
    fn burn(&mut self, chunk: ChunkId) -> bool {
        let was_unused = self.has(chunk);
        self.unused &= !self.bit(chunk);
        self.kept.retain(|id| *id != chunk.0);
        was_unused
    }
}

/// The chunks of a volume, with their block groups.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Chunks {
    groups: Groups,
    next: Next,
    /// Commits of chunks below are refused (R4).
    floor: u64,
    taken: Taken,
    all: PackedTree<ChunkId, Chunk>,
    /// The same chunks: what a slot has is a range.
    by_group: PackedTree<(GroupId, ChunkId), ()>,
    /// Sums over the live ones.
    fills: Fills,
    stripes: Stripes,
    /// Chunks without live bytes by (time freed, id), until they are deleted on the datanodes and forgotten.
    freed: PackedTree<(i64, ChunkId), ()>,
    /// Chunks without shards, whose bytes are here.
    inline: Tree<ChunkId, InlineChunk>,
    /// Sum of their weights.
    inline_bytes: u64,
    /// Disks of which chunks were forgotten before they confirmed the deletion.
    owed: Tree<DiskId, Owed>,
    holds: Holds,
    broken_rule: Uncompared<Sabotage>,
}

paged!(Chunks: all, by_group, fills, stripes, freed; groups, next, floor, taken, inline, inline_bytes, owed, holds, broken_rule);

impl Chunks {
    getters!(all: PackedTree<ChunkId, Chunk>, freed: PackedTree<(i64, ChunkId), ()>, by_group: PackedTree<(GroupId, ChunkId), ()>);
    getters!(inline: Tree<ChunkId, InlineChunk>, owed: Tree<DiskId, Owed>, taken: Taken, holds: Holds);

    /// The block groups.
    pub fn groups(&self) -> &Groups {
        &self.groups
    }

    pub(crate) fn groups_mut(&mut self) -> &mut Groups {
        &mut self.groups
    }

    pub(crate) fn get(&self, id: &ChunkId) -> Option<Chunk> {
        self.all.get(id)
    }

    pub(crate) fn next_chunk(&self) -> ChunkId {
        ChunkId(self.next.0)
    }

    pub(crate) fn floor(&self) -> ChunkId {
        ChunkId(self.floor)
    }

    pub(crate) fn break_rule(&mut self, rule: Sabotage) {
        self.broken_rule = Uncompared(rule);
    }

    fn breaks(&self, rule: Sabotage) -> bool {
        self.broken_rule.0 == rule
    }

    /// Returns the first of `count` unused ids.
    pub(crate) fn take_ids(&mut self, count: u64) -> u64 {
        self.next.0 += count;
        self.next.0 - count
    }

    /// Reserves ids for the leader. Its earlier ones become void unless they are `kept`, and with them the orders of a former leader.
    pub(crate) fn take_chunks(&mut self, kept: &[u64], level: u32) -> Outcome<MutateResponse> {
        if level < REPACKING_LEVEL || kept.len() > kept_chunks_max(level) {
            return Err(Code::Invalid.into());
        }
        let kept = BTreeSet::from_iter(kept.iter().copied().filter(|id| self.taken.has(ChunkId(*id))));
        self.taken = Taken { first: self.take_ids(TAKEN_CHUNKS), unused: u64::MAX, kept: kept.into_iter().collect() };
        Ok(MutateResponse { first_chunk: self.taken.first, ..MutateResponse::default() })
    }

    /// Disks remember ids and counts that were given out after a copy was made (R3). The floor also tells them which table may delete.
    pub(crate) fn restart_at(&mut self, first: u64) {
        (self.next.0, self.floor, self.taken) = (first, first, Taken::default());
        self.groups.set_version(first);
    }

    pub(crate) fn bytes(&self) -> usize {
        self.all.bytes() + self.by_group.bytes() + self.freed.bytes() + self.fills.bytes()
    }

    pub(crate) fn restore_header(&mut self, header: &Header) {
        (self.next.0, self.floor) = (header.next_chunk, header.floor);
        self.taken = Taken { first: header.taken_first, unused: header.taken_unused, kept: header.taken_kept.clone() };
        self.groups.restore_header(header);
    }

    /// An extent names so many bytes of the chunk.
    pub(crate) fn acquire(&mut self, id: ChunkId, bytes: u64) -> Result<(), Broken> {
        if self.inline.contains(&id) {
            return self.count_inline(id, bytes, 0);
        }
        let Some(mut chunk) = self.all.get_mut(&id) else {
            return broken(format!("chunk {id} is not there"));
        };
        if chunk.live_bytes == 0 && bytes > 0 {
            self.stripes.count(&chunk, true);
        }
        chunk.live_bytes += bytes;
        let changed = chunk.clone();
        drop(chunk);
        self.count_fill(id, &changed, changed.live_bytes - bytes);
        Ok(())
    }

    pub(crate) fn release(&mut self, id: ChunkId, bytes: u64, emptied: &mut Vec<ChunkId>) -> Result<(), Broken> {
        if self.inline.contains(&id) {
            return self.count_inline(id, 0, bytes);
        }
        if self.breaks(Sabotage::SharedChunksFreed) {
            emptied.push(id);
        }
        let Some(mut chunk) = self.all.get_mut(&id) else {
            return broken(format!("chunk {id} is not there"));
        };
        let Some(rest) = chunk.live_bytes.checked_sub(bytes) else {
            return broken(format!("chunk {id} has fewer live bytes than its extents"));
        };
        if chunk.live_bytes > 0 && rest == 0 {
            self.stripes.count(&chunk, false);
        }
        chunk.live_bytes = rest;
        let changed = chunk.clone();
        drop(chunk);
        self.count_fill(id, &changed, rest + bytes);

        if rest == 0 {
            emptied.push(id);
        }
        Ok(())
    }

    /// Puts those of the chunks that are without live bytes on the freed list. Last step of an operation: a chunk that
    /// one file of a commit lets go may be named again by the next.
    pub(crate) fn free_emptied(&mut self, emptied: &[ChunkId], now_ns: i64) -> Result<(), Broken> {
        let shared_too = self.breaks(Sabotage::SharedChunksFreed);
        for id in emptied {
            let Some(mut chunk) = self.all.get_mut(id) else {
                return broken(format!("chunk {id} is not there"));
            };
            if (chunk.live_bytes == 0 || shared_too) && chunk.freed_ns == 0 {
                chunk.freed_ns = now_ns;
                self.freed.insert((now_ns, *id), ());
            }
        }
        Ok(())
    }

    /// Takes a live chunk's shards away. Nothing waits for them any more, and those that are left become orphans.
    pub(crate) fn write_off(&mut self, id: ChunkId) {
        let Some(chunk) = self.live(id) else { return };
        self.stripes.count(&chunk, false);
        self.count_fill(id, &Chunk { live_bytes: 0, ..chunk.clone() }, chunk.live_bytes);
        if self.holds.retains(id) {
            self.count_retained(id, false);
        }
        self.all
            .insert(id, Chunk { data_shards: 0, parity_shards: 0, shard_length_bytes: 0, slots: [].into(), ..chunk });
    }

    pub(crate) fn restore_chunk(&mut self, state: ChunkState) -> Result<(), RestoreError> {
        let record = state.chunk.ok_or(RestoreError::Malformed("a chunk without a record"))?;
        let id = ChunkId(record.chunk);
        if state.live_bytes == 0 {
            self.freed.insert((state.freed_ns, id), ());
        }
        let chunk = Chunk::of(&record).ok_or(RestoreError::Malformed("too many shards"))?;
        let chunk = Chunk { live_bytes: state.live_bytes, freed_ns: state.freed_ns, ..chunk };
        if chunk.live_bytes > 0 {
            self.stripes.count(&chunk, true);
        }
        self.by_group.insert((chunk.group, id), ());
        self.all.insert(id, chunk);
        Ok(())
    }

    fn live(&self, id: ChunkId) -> Option<Chunk> {
        self.all.get(&id).filter(|chunk| chunk.live_bytes > 0)
    }
}
