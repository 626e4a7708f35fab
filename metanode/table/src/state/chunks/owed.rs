//! Debts of disks: chunks that they still hold and the table has forgotten, or never knew. The floor (R4), and what a
//! member owes that did not confirm a deletion. Both are settled by comparing the disk with the table, below the floor.

use crate::level::OWED_LEVEL;
use crate::records::{Member, Owed};
use crate::sabotage::Sabotage;
use crate::{Outcome, Table};
use holdfast_common::proof::ShardName;
use holdfast_common::{ChunkId, DiskId};
use holdfast_proto::meta::{Code, ForgetChunks, MutateResponse, RaiseFloor, Swept};
use std::collections::BTreeSet;
use std::fmt::Debug;

/// Where a shard belongs, as seen from a disk that has it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Placed {
    /// On this disk.
    Here,
    /// Its slot has no member: wherever it is.
    Anywhere,
    /// It is an orphan.
    Nowhere,
}

impl Table {
    pub(crate) fn raise_floor(&mut self, op: &RaiseFloor) -> Outcome<MutateResponse> {
        if op.floor > self.counters.next_chunk {
            return Err(Code::Invalid.into());
        }
        self.counters.floor = self.counters.floor.max(op.floor);
        Ok(MutateResponse::default())
    }

    /// Members that did not confirm owe the highest of the chunks: one number a disk, however long it stays away.
    pub(crate) fn note_owed(&mut self, op: &ForgetChunks) {
        let known = op.chunks.iter().copied().filter(|chunk| *chunk < self.counters.next_chunk).max();
        let Some(chunk) = known.map(ChunkId).filter(|_| self.feature_level() >= OWED_LEVEL) else { return };
        if self.breaks(Sabotage::OwedNotWritten) {
            return;
        }
        for disk in op.disks.iter().copied().map(DiskId) {
            let former = self.owed.get(&disk).copied().unwrap_or_default();
            let owed = Owed { chunk: former.chunk.max(chunk), entries: former.entries + 1 };
            self.owed.remove(&disk);
            self.owed.insert(disk, owed);
        }
    }

    /// Settles what a disk owes. An entry since the comparison began may name a chunk that it found in the table, and left:
    /// such a disk owes on.
    pub(crate) fn swept(&mut self, op: &Swept) -> Outcome<MutateResponse> {
        if self.feature_level() < OWED_LEVEL || op.floor > self.counters.floor {
            return Err(Code::Invalid.into());
        }
        let disk = DiskId(op.disk);
        let Some(owed) = self.owed.get(&disk) else { return Ok(MutateResponse::default()) };
        let is_settled = owed.chunk.0 < op.floor && owed.entries == op.owed_entries;
        if is_settled || self.breaks(Sabotage::SweptClearsAll) {
            self.owed.remove(&disk);
        }
        Ok(MutateResponse::default())
    }

    /// Id below which chunks are committed no more (R4).
    #[must_use]
    pub fn floor(&self) -> ChunkId {
        ChunkId(self.counters.floor)
    }

    /// First id of the next reservation of chunks.
    #[must_use]
    pub fn next_chunk(&self) -> ChunkId {
        ChunkId(self.counters.next_chunk)
    }

    /// Debt of a disk.
    #[must_use]
    pub fn owed(&self, disk: DiskId) -> Option<Owed> {
        self.owed.get(&disk).copied()
    }

    /// Every disk that may have shards, with its node, ascending: those of the block groups' slots, and those that left one.
    #[must_use]
    pub fn disks(&self) -> BTreeSet<Member> {
        self.groups.disks().chain(self.departed.iter().map(|(disk, node)| (*node, *disk))).collect()
    }

    /// Whether this shard belongs on this disk, by a chunk that is live or not yet forgotten. While a slot has no member, what any
    /// disk has of it may be the last copy.
    #[must_use]
    pub fn place(&self, name: &ShardName, disk: DiskId) -> Placed {
        let chunk = self.chunks.get(&name.chunk).filter(|chunk| chunk.nonce == name.nonce);
        let Some(chunk) = chunk else { return Placed::Nowhere };
        if chunk.live_bytes == 0 && self.breaks(Sabotage::FreedChunksOrphaned) {
            return Placed::Nowhere;
        }
        let slot = chunk.slots.get(usize::from(name.shard)).copied();
        let group = self.groups.get(&chunk.group);
        match slot.and_then(|slot| group?.slots.get(usize::from(slot))).map(|slot| slot.member) {
            Some(Some(member)) if member.1 == disk => Placed::Here,
            Some(None) if !self.breaks(Sabotage::OpenSlotsOrphaned) => Placed::Anywhere,
            Some(_) | None => Placed::Nowhere,
        }
    }
}
