//! Export holds ([decision 6](../../../../../docs/internals/decisions/0006-metadata-restore.md)). An export names chunks by id, and repacking frees chunks of files that
//! nobody changed. So while a hold covers a chunk, a repack that moves data out of it *retains* it: the hold owns one of its live bytes. Healing,
//! draining and collection then treat it as any other live chunk.
//!
//! A hold is opened before the export is made, and covers all chunks. It is closed afterwards, to cover only those that the export can name.

use super::Chunks;
use crate::level::HOLDS_LEVEL;
use crate::state::volume::{Present, Volume};
use crate::tree::{Digest, Hasher, Tree};
use crate::{Broken, Outcome, RestoreError};
use holdfast_common::ChunkId;
use holdfast_proto::meta::change_hold::Change;
use holdfast_proto::meta::{ChangeHold, Code, ExpireHolds, ExportHold, HoldList, MutateResponse};
use holdfast_proto::snapshot::RetainedRecord;
use holdfast_proto::snapshot::snapshot_record::Record;
use std::ops::Bound;

/// Most holds of a table: an export every three minutes for a week. Their list must fit a frame's header.
pub(crate) const HOLDS_MAX: usize = 4096;
/// Lifetime of a hold that is never closed, because its export was interrupted.
pub(crate) const OPEN_NS_MAX: i64 = 2 * 3600 * 1_000_000_000;
/// `below` of an open hold.
const ALL_CHUNKS: ChunkId = ChunkId(u64::MAX);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Hold {
    created_ns: i64,
    expires_ns: i64,
    /// It covers the chunks below this id.
    below: ChunkId,
}

impl Hold {
    fn end_ns(&self) -> i64 {
        let limit_ns = if self.below == ALL_CHUNKS { self.created_ns.saturating_add(OPEN_NS_MAX) } else { i64::MAX };
        self.expires_ns.min(limit_ns)
    }

    fn wire(&self, hold: u64) -> ExportHold {
        ExportHold { hold, created_ns: self.created_ns, expires_ns: self.expires_ns, below_chunk: self.below.0 }
    }
}

impl Digest for Hold {
    fn feed(&self, to: &mut Hasher) {
        let Self { created_ns, expires_ns, below } = *self;
        ((created_ns, expires_ns), below).feed(to);
    }
}

/// A table's holds, and the chunks retained for them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Holds {
    by_id: Tree<u64, Hold>,
    /// With the time at which a repack last moved data out of the chunk. Exports made later do not need it.
    retained: Tree<ChunkId, i64>,
    /// Derived: the highest `below` of any hold.
    below: ChunkId,
    /// Derived: the size of the retained chunks' shards.
    retained_bytes: u64,
}

impl Digest for Holds {
    fn feed(&self, to: &mut Hasher) {
        let Self { by_id, retained, below: _, retained_bytes: _ } = self;
        by_id.feed(to);
        retained.feed(to);
    }
}

impl Holds {
    pub(crate) fn newest_ns(&self) -> Option<i64> {
        self.by_id.iter().map(|(_, hold)| hold.created_ns).max()
    }

    fn highest_below(&self) -> ChunkId {
        self.by_id.iter().map(|(_, hold)| hold.below).max().unwrap_or_default()
    }

    /// Whether some hold needs a chunk that was retained at a given time.
    fn needs(&self) -> impl Fn(ChunkId, i64) -> bool + use<> {
        let mut covered: Vec<_> = self.by_id.iter().map(|(_, hold)| (hold.created_ns, hold.below)).collect();
        covered.sort();
        for index in 1..covered.len() {
            covered[index].1 = covered[index].1.max(covered[index - 1].1);
        }
        move |chunk, retained_ns| {
            let earlier_count = covered.partition_point(|(created_ns, _)| *created_ns < retained_ns);
            covered[..earlier_count].last().is_some_and(|(_, below)| chunk < *below)
        }
    }

    pub(crate) fn retained_chunks(&self) -> impl Iterator<Item = ChunkId> {
        self.retained.iter().map(|(chunk, _)| *chunk)
    }

    pub(crate) fn retains(&self, id: ChunkId) -> bool {
        self.retained.contains(&id)
    }

    pub(crate) fn records(&self) -> impl Iterator<Item = Record> {
        let retained = |(chunk, retained_ns): (&ChunkId, &i64)| {
            Record::Retained(RetainedRecord { chunk: chunk.0, retained_ns: *retained_ns })
        };
        self.by_id.iter().map(|(id, hold)| Record::Hold(hold.wire(*id))).chain(self.retained.iter().map(retained))
    }
}

impl Chunks {
    /// Has no session, so every change may be applied twice, or late.
    pub(crate) fn change_hold(&mut self, op: &ChangeHold, now_ns: i64, level: u32) -> Outcome<MutateResponse> {
        if level < HOLDS_LEVEL {
            return Err(Code::NotSupported.into());
        }
        let holds = &mut self.holds;
        match (op.change.ok_or(Code::Invalid)?, holds.by_id.get(&op.hold).copied()) {
            (Change::OpenMs(_), Some(_)) => {}
            (Change::OpenMs(_), None) if holds.by_id.len() >= HOLDS_MAX => return Err(Code::TooBig.into()),
            (Change::OpenMs(duration_ms), None) => {
                let expires_ns = now_ns.saturating_add_unsigned(duration_ms.saturating_mul(1_000_000));
                holds.by_id.insert(op.hold, Hold { created_ns: now_ns, expires_ns, below: ALL_CHUNKS });
            }
            (Change::CloseBelow(_) | Change::Release(_), None) => return Err(Code::NotFound.into()),
            (Change::CloseBelow(below), Some(hold)) => {
                holds.by_id.insert(op.hold, Hold { below: hold.below.min(ChunkId(below)), ..hold });
            }
            (Change::Release(_), Some(_)) => _ = holds.by_id.remove(&op.hold),
        }
        holds.below = holds.highest_below();
        Ok(MutateResponse::default())
    }

    /// Removes expired holds, and returns those of the named chunks that no hold needs.
    pub(crate) fn expire_holds(&mut self, op: &ExpireHolds, volume: &Volume, now_ns: i64) -> Outcome<Vec<ChunkId>> {
        if volume.feature_level() < HOLDS_LEVEL {
            return Err(Code::Invalid.into());
        }
        for id in self.expired_holds(volume, now_ns.into()).collect::<Vec<_>>() {
            self.holds.by_id.remove(&id);
        }
        self.holds.below = self.holds.highest_below();
        let needs = self.holds.needs();
        let is_unneeded = |id: &ChunkId| self.holds.retained.get(id).is_some_and(|time_ns| !needs(*id, *time_ns));
        Ok(op.chunks.iter().copied().map(ChunkId).filter(is_unneeded).collect())
    }

    /// To be called before a repack moves data out of a chunk. An export contains its inline chunks.
    pub(crate) fn retain_if_held(&mut self, id: ChunkId, volume: &Volume, now_ns: i64) -> Result<(), Broken> {
        let held = self.all.get(&id).filter(|_| id < self.holds.below);
        let Some(stored_bytes) = held.map(|chunk| chunk.stored_bytes()) else { return Ok(()) };
        if !self.holds.retained.contains(&id) {
            self.acquire(id, 1)?;
            self.holds.retained_bytes += stored_bytes;
            self.count_retained(id, true);
        }
        let retained_ns = volume.time_after(now_ns, || self.holds.newest_ns());
        self.holds.retained.insert(id, retained_ns);
        Ok(())
    }

    /// Gives up the holds' reference to a chunk, if they have one.
    pub(crate) fn stop_retaining(&mut self, id: ChunkId, now_ns: i64) -> Result<(), Broken> {
        if self.holds.retained.remove(&id).is_none() {
            return Ok(());
        }
        self.holds.retained_bytes -= self.all.get(&id).map_or(0, |chunk| chunk.stored_bytes());
        self.count_retained(id, false);
        let mut emptied = Vec::new();
        self.release(id, 1, &mut emptied)?;
        self.free_emptied(&emptied, now_ns)
    }

    /// An export contains its own hold, still open. Closing it keeps the export protected after it was imported.
    pub(crate) fn close_holds(&mut self) {
        let next_chunk = self.next_chunk();
        for (id, hold) in self.holds.by_id.clone().iter() {
            self.holds.by_id.insert(*id, Hold { below: hold.below.min(next_chunk), ..*hold });
        }
        self.holds.below = self.holds.highest_below();
    }

    /// The ids of the holds that have ended.
    pub fn expired_holds(&self, volume: &Volume, now: Present) -> impl Iterator<Item = u64> {
        let has_expired = move |hold: &Hold| {
            hold.end_ns()
                <= match volume.timeline() {
                    Some(_) => hold.created_ns.saturating_add(volume.age_ns(hold.created_ns, now)),
                    None => now.wall_ns,
                }
        };
        self.holds.by_id.iter().filter(move |(_, hold)| has_expired(hold)).map(|(id, _)| *id)
    }

    /// Whether a hold has ended by this clock, or is dated after it.
    pub fn has_overdue_hold(&self, volume: &Volume, now_ns: i64) -> bool {
        self.holds
            .by_id
            .iter()
            .any(|(_, hold)| hold.end_ns() <= now_ns || hold.created_ns > now_ns.max(volume.last_time_ns()))
    }

    /// Retained chunks above `after`, ascending, and whether a hold needs each.
    pub fn retained(&self, after: ChunkId) -> impl Iterator<Item = (ChunkId, bool)> {
        let needs = self.holds.needs();
        let above = self.holds.retained.range(Bound::Excluded(&after), Bound::Unbounded);
        above.map(move |(chunk, retained_ns)| (*chunk, needs(*chunk, *retained_ns)))
    }

    /// Chunks below this id are retained if they are repacked.
    pub fn held_below(&self) -> ChunkId {
        self.holds.below
    }

    /// The number of export holds.
    pub fn holds_count(&self) -> u64 {
        self.holds.by_id.len() as u64
    }

    /// Disk space of the retained chunks, parity included.
    pub(crate) fn retained_bytes(&self) -> u64 {
        self.holds.retained_bytes
    }

    /// All holds, oldest first, and the space that they cost. Reads all chunks. Repacking leaves chunks alone that are `full_percent` full.
    pub fn hold_list(&self, full_percent: u64) -> HoldList {
        let shown = |(id, hold): (&u64, &Hold)| ExportHold { expires_ns: hold.end_ns(), ..hold.wire(*id) };
        let mut holds: Vec<ExportHold> = self.holds.by_id.iter().map(shown).collect();
        holds.sort_by_key(|hold| (hold.created_ns, hold.hold));
        let held = self.fills(ChunkId::default()).take_while(|(chunk, _)| *chunk < self.holds.below);
        let sparse = held.filter(|(chunk, fill)| {
            !self.holds.retained.contains(chunk) && fill.needed_bytes * 100 < fill.stored_bytes * full_percent
        });
        let unreclaimed_bytes = sparse.map(|(_, fill)| fill.stored_bytes - fill.needed_bytes).sum();
        HoldList { holds, retained_bytes: self.holds.retained_bytes, unreclaimed_bytes }
    }

    pub(crate) fn restore_hold(&mut self, record: &ExportHold, level: u32) -> Result<(), RestoreError> {
        let ExportHold { hold, created_ns, expires_ns, below_chunk } = *record;
        if level < HOLDS_LEVEL || self.holds.by_id.contains(&hold) {
            return Err(RestoreError::Malformed("a duplicate hold, or one below its feature level"));
        }
        self.holds.by_id.insert(hold, Hold { created_ns, expires_ns, below: ChunkId(below_chunk) });
        self.holds.below = self.holds.below.max(ChunkId(below_chunk));
        Ok(())
    }

    /// Chunks come before these records.
    pub(crate) fn restore_retained(&mut self, record: RetainedRecord, level: u32) -> Result<(), RestoreError> {
        let id = ChunkId(record.chunk);
        let is_possible = level >= HOLDS_LEVEL && !self.holds.retained.contains(&id);
        let chunk = self.all.get(&id).filter(|chunk| is_possible && chunk.live_bytes > 0);
        let chunk = chunk.ok_or(RestoreError::Malformed("an invalid retained chunk"))?;
        self.holds.retained_bytes = self.holds.retained_bytes.saturating_add(chunk.stored_bytes());
        self.holds.retained.insert(id, record.retained_ns);
        Ok(())
    }

    /// Whether the derived values and the sums of hashes match the records.
    pub(crate) fn holds_are_consistent(&self) -> bool {
        let holds = &self.holds;
        let bytes = holds.retained_chunks().map(|id| self.all.get(&id).map(|chunk| chunk.stored_bytes()));
        bytes.sum::<Option<u64>>() == Some(holds.retained_bytes)
            && holds.below == holds.highest_below()
            && holds.by_id.sum_is_right()
            && holds.retained.sum_is_right()
    }
}
