//! Validates the record of a new chunk, and adds it.

use super::Chunks;
use crate::Broken;
use crate::level::STRICT_LEVEL;
use crate::records::{Chunk, Group};
use crate::sabotage::Sabotage;
use crate::state::sessions::Sessions;
use holdfast_common::limits::{CHUNK_BYTES_MAX, SHARDS_MAX};
use holdfast_common::{ChunkId, Epoch, GroupId, SessionId};
use holdfast_erasure::geometry;
use holdfast_proto::meta::{ChunkRecord, Code, GroupState};

impl Chunks {
    /// Judges a chunk record and enters a new one into the table, without live bytes yet. Without a session it is the leader's own.
    pub(crate) fn accept_chunk(
        &mut self,
        record: &ChunkRecord,
        session: Option<(&mut Sessions, SessionId)>,
        touched: &mut Vec<ChunkId>,
        level: u32,
    ) -> Result<Result<u32, Code>, Broken> {
        let group = self.groups.index().get(&GroupId(record.group));
        let Some(group) =
            group.filter(|group| Epoch(record.epoch) <= group.epoch && group.state != GroupState::GroupRetired)
        else {
            return Ok(Err(Code::RewriteChunk));
        };
        let Some(chunk) = self.well_formed(record, group, level).filter(|_| session.is_none() || !record.is_in_store())
        else {
            return Ok(Err(Code::Invalid));
        };
        if record.chunk < self.floor && !self.breaks(Sabotage::CommitsBelowFloorTaken) {
            return Ok(Err(Code::RewriteChunk));
        }
        let id = ChunkId(record.chunk);
        if let Some(known) = self.all.get(&id) {
            // R1: the same attempt may be named by several commits while it lives; anything else is another chunk
            // under a burnt id. What was freed may be half deleted.
            let is_live = known.live_bytes > 0 || self.breaks(Sabotage::FreedChunksTakenAgain);
            // Replicas of 0.3.0 do not decode `excerpt`.
            let same = is_live && known.record(id) == ChunkRecord { excerpt: None, ..record.clone() };
            return Ok(if same { Ok(record.plain_bytes()) } else { Err(Code::RewriteChunk) });
        }
        let is_owned = match session {
            Some((sessions, session)) => sessions.take_chunk(session, record.chunk)?,
            None => self.taken.burn(id),
        };
        if !is_owned {
            return Ok(Err(Code::RewriteChunk));
        }
        let current = self.names_current_members(&chunk);
        self.groups.count_used(chunk.group, chunk.length_bytes.into())?;
        self.by_group.insert((chunk.group, id), ());
        self.all.insert(id, chunk);
        // Also if it is refused: it is then freed at the end of the commit, and its shards are deleted.
        touched.push(id);
        Ok(if current { Ok(record.plain_bytes()) } else { Err(Code::RewriteChunk) })
    }

    /// The chunk of a record whose geometry is possible in this volume.
    fn well_formed(&self, record: &ChunkRecord, group: &Group, level: u32) -> Option<Chunk> {
        let layout = self.groups.storage().layout(group.layout)?;
        let chunk = Chunk::of(record)?;
        let shards_count = usize::from(chunk.data_shards) + usize::from(chunk.parity_shards);
        let mut seen = [false; SHARDS_MAX];
        for &slot in &record.slots {
            let slot = usize::from(slot);
            if slot >= group.slots.len() || std::mem::replace(seen.get_mut(slot)?, true) {
                return None;
            }
        }
        let fits = (1..=layout.data_shards).contains(&record.data_shards)
            && (layout.least_parity()..=layout.parity_shards).contains(&record.parity_shards)
            && self.takes_encoding(record)
            && record.slots.len() == shards_count
            && Self::is_stripe(record, chunk.data_shards, level);
        fits.then_some(chunk)
    }

    /// A volume has either only encrypted chunks, or none. Encoded chunks require that older clients are refused.
    fn takes_encoding(&self, record: &ChunkRecord) -> bool {
        let Some(encoding) = &record.encoding else {
            return !self.groups.storage().is_encrypted
                && record.length_bytes <= CHUNK_BYTES_MAX
                && record.shard_length_bytes <= CHUNK_BYTES_MAX;
        };
        self.groups.storage().version > 0
            && self.groups.storage().is_encrypted != encoding.salt.is_empty()
            && holdfast_chunk::is_consistent(encoding, record.length_bytes)
    }

    /// From feature level 1 on exactly what readers accept; before, shards could be longer than they need be, or too many.
    fn is_stripe(record: &ChunkRecord, data_shards: u8, level: u32) -> bool {
        if level >= STRICT_LEVEL {
            return holdfast_chunk::geometry(record).is_some();
        }
        record.length_bytes > 0 && geometry::holds(data_shards, record.length_bytes, record.shard_length_bytes).is_ok()
    }

    /// R12: none of its slots was vacated or filled again since the client chose them.
    fn names_current_members(&self, chunk: &Chunk) -> bool {
        self.groups.index().get(&chunk.group).is_some_and(|group| {
            chunk.slots.iter().all(|&slot| {
                group
                    .slots
                    .get(usize::from(slot))
                    .is_some_and(|slot| slot.member.is_some() && slot.since_epoch <= chunk.epoch)
                    || self.breaks(Sabotage::VacatedSlotsTaken)
            })
        })
    }
}
