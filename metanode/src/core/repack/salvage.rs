//! Finds the chunks that have lost too many disks to be rebuilt. Their surviving data shards can still be read, so a pass copies
//! the extents in those to new chunks. What remains belongs to lost files.

use super::URGENT_PART;
use crate::core::patience::Patience;
use holdfast_common::limits::ENCODED_BYTES_MAX;
use holdfast_common::{ChunkId, Pauses};
use holdfast_proto::meta::ChunkRecord;
use holdfast_table::{Health, PageLimits, Run, SlotKey, Table};

/// The chunks of one pass.
const PASS_MAX: PageLimits = PageLimits { chunks: 1024, bytes: 256 << 20 };
/// Longest pause between two searches, in intervals of the floor.
const PAUSE_INTERVALS_MAX: u64 = 16;

/// The search in one term.
#[derive(Debug, Default)]
pub(super) struct Salvager {
    /// The vacant slots that are left, and the position in the last one.
    slots: Vec<SlotKey>,
    after: ChunkId,
    /// The version of the block groups at the last search, and its time.
    searched: Option<(u64, u64)>,
    /// While groups are beyond repair: the time of the next search, since a pass may fail, and the pauses after it.
    retry: Option<(u64, Pauses)>,
}

impl Salvager {
    /// The chunks for the next pass, if there are any.
    pub(super) fn step(&mut self, table: &Table, now_ms: u64, patience: &Patience) -> Vec<ChunkId> {
        if self.slots.is_empty() {
            self.search(table, now_ms, patience.raise_interval_ms);
        }
        let Some(&slot) = self.slots.last() else { return Vec::new() };
        let page = table.chunks().chunks_of(slot, self.after, PASS_MAX);
        self.slots.pop_if(|_| page.after.is_none());
        self.after = page.after.unwrap_or_default();
        let is_beyond_repair = |record: &&ChunkRecord| {
            let vacant = (0..record.slots.len()).filter(|shard| !table.chunks().groups().has_member(record, *shard));
            vacant.count() > record.parity_shards as usize
        };
        page.chunks.iter().filter(is_beyond_repair).map(|record| ChunkId(record.chunk)).collect()
    }

    fn search(&mut self, table: &Table, now_ms: u64, interval_ms: u64) {
        let (version, pause_ms) = (table.groups_version(), interval_ms / URGENT_PART);
        let has_changed = self.searched.is_none_or(|(known, at_ms)| known != version && now_ms >= at_ms + pause_ms);
        if !has_changed && self.retry.as_ref().is_none_or(|(at_ms, _)| now_ms < *at_ms) {
            return;
        }
        self.searched = Some((version, now_ms));
        let groups = table.chunks().groups();
        let vacant = groups.wounds(|_, _| Health::Serving).into_iter();
        self.slots = vacant.filter(|it| it.of_group > groups.parity_of(it.slot.0)).map(|it| it.slot).collect();
        let mut pauses = match self.retry.take().filter(|_| !has_changed) {
            Some((_, pauses)) => pauses,
            None => Pauses::from_ms(pause_ms, interval_ms * PAUSE_INTERVALS_MAX),
        };
        self.retry = (!self.slots.is_empty()).then(|| (now_ms + pauses.next_ms(), pauses));
    }
}

/// Whether all shards that hold a run still have their disks. A compressed or encrypted frame is read whole.
pub(super) fn survives(table: &Table, record: &ChunkRecord, run: Run) -> bool {
    let stored = holdfast_chunk::stored_range(record, run.chunk_offset..run.chunk_offset + run.length_bytes);
    holdfast_chunk::locate(record, stored, ENCODED_BYTES_MAX)
        .is_some_and(|mut pieces| pieces.all(|it| table.chunks().groups().has_member(record, it.shard.into())))
}
