//! Finds the chunks that lack too many shards to be rebuilt, through lost disks or damage. Much of their data can still be read, so a pass
//! copies it to new chunks. What remains belongs to lost files.
//!
//! The leader does not know which pages are damaged. It halves a batch that cannot be read, until it has isolated the lost extents.

use super::URGENT_PART;
use crate::core::patience::Patience;
use holdfast_common::limits::ENCODED_BYTES_MAX;
use holdfast_common::{Backoff, ChunkId, InodeId};
use holdfast_proto::meta::{ChunkRecord, Move};
use holdfast_table::{Health, PageLimits, Remnant, Run, SlotKey, Table, Wanting};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The chunks of one pass.
const PASS_MAX: PageLimits = PageLimits { chunks: 1024, bytes: 256 << 20 };
/// Longest pause between two searches, in intervals of the floor.
const PAUSE_INTERVALS_MAX: u64 = 16;
/// The same between two attempts at a damaged chunk, each of which costs two orders for a lost extent.
const DAMAGE_INTERVALS_MAX: u64 = 64;

/// The search in one term.
#[derive(Debug, Default)]
pub(super) struct Salvager {
    /// The vacant slots that are left, and the position in the last one.
    slots: Vec<SlotKey>,
    after: ChunkId,
    /// The version of the block groups at the last search, and its time.
    searched: Option<(u64, u64)>,
    /// While groups are beyond repair: the time of the next search, since a pass may fail, and the pauses after it.
    retry: Option<(u64, Backoff)>,
    /// The shards that are damaged or missing on disks that serve.
    pub(super) wanting: Arc<Wanting>,
    /// The chunks that lack too many shards with those, each with the time of its next attempt and the pauses after it.
    damaged: BTreeMap<ChunkId, (u64, Backoff)>,
    next_look_ms: u64,
}

impl Salvager {
    /// The chunks for the next pass, if there are any.
    pub(super) fn step(&mut self, table: &Table, now_ms: u64, patience: &Patience) -> Vec<ChunkId> {
        let damaged = self.due_damaged(table, now_ms, patience.raise_interval_ms);
        if !damaged.is_empty() {
            return damaged;
        }
        if self.slots.is_empty() {
            self.search(table, now_ms, patience.raise_interval_ms);
        }
        let Some(&slot) = self.slots.last() else { return Vec::new() };
        let page = table.chunks().chunks_of(slot, self.after, PASS_MAX);
        self.slots.pop_if(|_| page.after.is_none());
        self.after = page.after.unwrap_or_default();
        page.chunks.iter().filter(|it| is_broken(table, it, &Wanting::new())).map(|it| ChunkId(it.chunk)).collect()
    }

    /// A chunk waits for one look first, because shards that are damaged in different pages can be rebuilt.
    fn due_damaged(&mut self, table: &Table, now_ms: u64, interval_ms: u64) -> Vec<ChunkId> {
        if now_ms < self.next_look_ms {
            return Vec::new();
        }
        let pause_ms = interval_ms / URGENT_PART;
        self.next_look_ms = now_ms + pause_ms;
        let mut chunks = BTreeSet::from_iter(self.wanting.values().flatten().copied());
        chunks.retain(|chunk| table.readable(*chunk).is_some_and(|it| is_broken(table, &it, &self.wanting)));
        self.damaged.retain(|chunk, _| chunks.contains(chunk));
        let mut due = Vec::new();
        for chunk in chunks {
            let first = || (now_ms + pause_ms, Backoff::from_ms(pause_ms, interval_ms * DAMAGE_INTERVALS_MAX));
            let (at_ms, _) = *self.damaged.entry(chunk).or_insert_with(first);
            due.extend((at_ms <= now_ms).then_some((at_ms, chunk)));
        }
        due.sort();
        due.truncate(PASS_MAX.chunks);
        for (_, chunk) in &due {
            self.damaged.entry(*chunk).and_modify(|(at_ms, pauses)| *at_ms = now_ms + pauses.next_ms());
        }
        due.into_iter().map(|(_, chunk)| chunk).collect()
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
            None => Backoff::from_ms(pause_ms, interval_ms * PAUSE_INTERVALS_MAX),
        };
        self.retry = (!self.slots.is_empty()).then(|| (now_ms + pauses.next_ms(), pauses));
    }
}

/// Whether more shards of a chunk on disks are vacant or wanting than it has parity shards.
fn is_broken(table: &Table, record: &ChunkRecord, wanting: &Wanting) -> bool {
    let groups = table.chunks().groups();
    let is_wanting = |disk| wanting.get(&disk).is_some_and(|chunks| chunks.contains(&ChunkId(record.chunk)));
    let lacks = |shard: &usize| {
        !groups.has_member(record, *shard) || groups.disks_of(record, *shard).any(|(_, disk)| is_wanting(disk))
    };
    !record.is_in_store() && (0..record.slots.len()).filter(lacks).count() > record.parity_shards as usize
}

/// False if a run needs a shard that has no disk and cannot be reconstructed. A compressed or encrypted frame is read whole.
pub(super) fn may_survive(table: &Table, record: &ChunkRecord, run: Run) -> bool {
    let stored = holdfast_chunk::stored_range(record, run.chunk_offset..run.chunk_offset + run.length_bytes);
    !is_broken(table, record, &Wanting::new())
        || holdfast_chunk::locate(record, stored, ENCODED_BYTES_MAX)
            .is_some_and(|mut pieces| pieces.all(|it| table.chunks().groups().has_member(record, it.shard.into())))
}

/// The parts in which to repeat a batch: two halves of each unreadable chunk, and all others together. Each is sorted by its places in chunks.
/// A chunk with a single range is left out, because that range is lost.
pub(super) fn divide(moves: &[Move], unreadable: &[u64]) -> Vec<Vec<Remnant>> {
    let mut extents = Vec::from_iter(moves.iter().map(|it| Remnant {
        inode: InodeId(it.inode),
        file_offset: it.file_offset,
        run: Run { chunk: ChunkId(it.from_chunk), chunk_offset: it.from_offset, length_bytes: it.length_bytes },
    }));
    extents.sort_by_key(|Remnant { run, .. }| (run.chunk, run.chunk_offset, run.length_bytes));
    let mut parts = vec![Vec::new()];
    for of_chunk in extents.chunk_by(|one, other| one.run.chunk == other.run.chunk) {
        let ranges = Vec::from_iter(of_chunk.chunk_by(|one, other| one.run == other.run));
        if !unreadable.contains(&of_chunk[0].run.chunk.0) {
            parts[0].extend_from_slice(of_chunk);
        } else if ranges.len() > 1 {
            parts.extend(ranges.chunks(ranges.len().div_ceil(2)).map(<[&[Remnant]]>::concat));
        }
    }
    // An answer that blames none of the chunks must not bring the same batch back.
    parts.retain(|part| (1..extents.len()).contains(&part.len()));
    parts
}
