//! Debts of disks: chunks that they still hold and the table has forgotten, or never knew. The floor (R4), and what a
//! member owes that did not confirm a deletion. Both are settled by comparing the disk with the table, below the floor.

use super::Chunks;
use crate::level::OWED_LEVEL;
use crate::records::Owed;
use crate::sabotage::Sabotage;
use crate::{Broken, Outcome, RestoreError, broken};
use holdfast_common::proof::ShardName;
use holdfast_common::{ChunkId, DiskId};
use holdfast_proto::meta::{Code, ForgetChunks, MutateResponse, RaiseFloor, Swept};
use holdfast_proto::snapshot::OwedRecord;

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

impl Chunks {
    pub(crate) fn raise_floor(&mut self, op: &RaiseFloor) -> Outcome<MutateResponse> {
        if op.floor > self.next.0 {
            return Err(Code::Invalid.into());
        }
        self.floor = self.floor.max(op.floor);
        Ok(MutateResponse::default())
    }

    /// Members that did not confirm owe the highest of the chunks: one number a disk, however long it stays away.
    fn note_owed(&mut self, op: &ForgetChunks, level: u32) {
        let known = op.chunks.iter().copied().filter(|chunk| *chunk < self.next.0).max();
        let Some(chunk) = known.map(ChunkId).filter(|_| level >= OWED_LEVEL) else { return };
        if self.breaks(Sabotage::OwedNotWritten) {
            return;
        }
        for disk in op.disks.iter().copied().map(DiskId) {
            let former = self.owed.get(&disk).copied().unwrap_or_default();
            let owed = Owed { chunk: former.chunk.max(chunk), entries: former.entries + 1 };
            self.owed.insert(disk, owed);
        }
    }

    /// Settles what a disk owes. An entry since the comparison began may name a chunk that it found in the table, and left:
    /// such a disk owes on.
    pub(crate) fn swept(&mut self, op: &Swept, level: u32) -> Outcome<MutateResponse> {
        if level < OWED_LEVEL || op.floor > self.floor {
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

    /// Whether this shard belongs on this disk, by a chunk that is live or not yet forgotten. While a slot has no member, what any
    /// disk has of it may be the last copy.
    #[must_use]
    pub fn place(&self, name: &ShardName, disk: DiskId) -> Placed {
        let chunk = self.all.get(&name.chunk).filter(|chunk| chunk.nonce == name.nonce);
        let Some(chunk) = chunk else { return Placed::Nowhere };
        if chunk.live_bytes == 0 && self.breaks(Sabotage::FreedChunksOrphaned) {
            return Placed::Nowhere;
        }
        let slot = chunk.slots.get(usize::from(name.shard)).copied();
        let group = self.groups.index().get(&chunk.group);
        match slot.and_then(|slot| group?.slots.get(usize::from(slot))).map(|slot| slot.member) {
            Some(Some(member)) if member.1 == disk => Placed::Here,
            Some(None) if !self.breaks(Sabotage::OpenSlotsOrphaned) => Placed::Anywhere,
            Some(_) | None => Placed::Nowhere,
        }
    }

    /// Their shards are deleted; what is not on the freed list is left alone.
    pub(crate) fn forget_chunks(&mut self, op: &ForgetChunks, level: u32) -> Outcome<MutateResponse> {
        let mut epochs = op.epochs.iter();
        for id in op.chunks.iter().copied().map(ChunkId) {
            let epoch = epochs.next();
            let Some(chunk) = self.all.get(&id).filter(|chunk| chunk.live_bytes == 0) else { continue };
            let (freed_ns, group) = (chunk.freed_ns, self.groups.index().get(&chunk.group));
            if group.is_some_and(|group| epoch.is_none_or(|asked| group.epoch.0 == *asked)) {
                self.freed.remove(&(freed_ns, id));
                self.forget_chunk(id)?;
            }
        }
        self.note_owed(op, level);
        Ok(MutateResponse::default())
    }

    fn forget_chunk(&mut self, id: ChunkId) -> Result<(), Broken> {
        let Some(chunk) = self.all.remove(&id) else {
            return broken(format!("chunk {id} is not there"));
        };
        self.by_group.remove(&(chunk.group, id));
        self.groups.count_used(chunk.group, -i64::from(chunk.length_bytes))
    }

    pub(crate) fn restore_owed(&mut self, record: OwedRecord, level: u32) -> Result<(), RestoreError> {
        if level < OWED_LEVEL || self.owed.contains(&DiskId(record.disk)) {
            return Err(RestoreError::Malformed("what a disk owes, twice or before there were debts"));
        }
        self.owed.insert(DiskId(record.disk), Owed { chunk: ChunkId(record.chunk), entries: record.entries });
        Ok(())
    }
}
