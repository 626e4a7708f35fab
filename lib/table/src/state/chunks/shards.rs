//! The shards of live chunks, by slot and by disk.

use super::Chunks;
use super::groups::SlotKey;
use crate::records::Chunk;
use holdfast_common::proof::ShardName;
use holdfast_common::{ChunkId, DiskId, GroupId};
use holdfast_proto::meta::ChunkRecord;
use std::collections::BTreeSet;
use std::ops::Bound;

impl Chunks {
    /// A page of the live chunks that name a slot, behind a chunk. While the slot has no member no other comes to them.
    #[must_use]
    pub fn chunks_of(&self, (group, slot): SlotKey, after: ChunkId, most: PageLimits) -> SlotPage {
        let (from, to) = ((group, after), (group, ChunkId(u64::MAX)));
        let mut page = SlotPage::default();
        let mut bytes = 0;
        for (looks, (key, ())) in self.by_group.range(Bound::Excluded(&from), Bound::Included(&to)).enumerate() {
            if page.chunks.len() >= most.chunks || bytes >= most.bytes || looks >= PAGE_LOOKS_MAX {
                return page;
            }
            page.after = Some(key.1);
            if let Some(chunk) = self.all.get(&key.1).filter(|c| c.live_bytes > 0 && c.slots.contains(&slot)) {
                bytes += u64::from(chunk.shard_length_bytes);
                page.chunks.push(chunk.record(key.1));
            }
        }
        page.after = None;
        page
    }

    /// Shards of live chunks whose slot has this disk as its member. Reads all chunks.
    pub fn placed_on(&self, disk: DiskId) -> impl Iterator<Item = ShardName> {
        self.all.iter().filter(|(_, chunk)| chunk.live_bytes > 0).filter_map(move |(id, chunk)| {
            let slots = &self.groups.index().get(&chunk.group)?.slots;
            let is_here =
                |slot: &u8| slots.get(usize::from(*slot)).and_then(|slot| slot.member).is_some_and(|m| m.1 == disk);
            let shard = u8::try_from(chunk.slots.iter().position(is_here)?).ok()?;
            Some(ShardName { chunk: id, shard, nonce: chunk.nonce })
        })
    }

    /// Shards of live chunks in a slot.
    pub fn shards_of(&self, (group, slot): (GroupId, u8)) -> impl Iterator<Item = ShardName> {
        self.live_in(group, ChunkId(0), ChunkId(u64::MAX)).filter_map(move |(id, chunk)| {
            let shard = u8::try_from(chunk.slots.iter().position(|of| *of == slot)?).ok()?;
            Some(ShardName { chunk: id, shard, nonce: chunk.nonce })
        })
    }

    /// Shards of live chunks that their slot's member lacks: of these slots, in a range of chunks, and not among those that are `there`. At
    /// most `most`, those of the lowest chunks.
    #[must_use]
    pub fn lacked(
        &self,
        (disk, slots): (DiskId, &[SlotKey]),
        (after, mut to): (ChunkId, ChunkId),
        there: &BTreeSet<ShardName>,
        most: usize,
    ) -> Vec<(ChunkRecord, usize)> {
        let mut lacked = Vec::new();
        let keep_lowest = |lacked: &mut Vec<(ChunkRecord, usize)>| {
            lacked.sort_by_key(|(chunk, _)| chunk.chunk);
            lacked.truncate(most);
        };
        for (group, slot) in slots {
            // Another disk may have the slot since they were looked up.
            let member = self.groups.index().get(group).and_then(|group| group.slots.get(usize::from(*slot))?.member);
            if member.is_none_or(|member| member.1 != disk) || to <= after {
                continue;
            }
            let of_slot = self.live_in(*group, after, to).filter_map(|(id, chunk)| {
                let shard = chunk.slots.iter().position(|of| of == slot)?;
                let name = ShardName { chunk: id, shard: u8::try_from(shard).ok()?, nonce: chunk.nonce };
                (!there.contains(&name)).then(|| (chunk.record(id), shard))
            });
            lacked.extend(of_slot.take(most));
            // The other slots are read only as far as they can still count: a disk may lack millions.
            if lacked.len() >= most.saturating_mul(2) {
                keep_lowest(&mut lacked);
                to = lacked.last().map_or(to, |(chunk, _)| ChunkId(chunk.chunk));
            }
        }
        keep_lowest(&mut lacked);
        lacked
    }

    /// The chunk of a shard, if it is live, and the shard's number.
    #[must_use]
    pub fn live_shard(&self, name: &ShardName) -> Option<(ChunkRecord, usize)> {
        let chunk = self.all.get(&name.chunk).filter(|chunk| chunk.live_bytes > 0 && chunk.nonce == name.nonce)?;
        (!chunk.is_written_off()).then(|| (chunk.record(name.chunk), name.shard.into()))
    }

    /// Whether anything refers to a chunk.
    #[must_use]
    pub fn is_live(&self, chunk: ChunkId) -> bool {
        self.live(chunk).is_some()
    }

    /// Live chunks behind one, ascending, and whether others follow.
    pub fn live_chunks(&self, after: ChunkId, max_count: usize) -> (Vec<ChunkRecord>, bool) {
        let behind = self.all.range(Bound::Excluded(&after), Bound::Unbounded);
        let mut live = behind.filter(|(_, chunk)| chunk.live_bytes > 0).map(|(id, chunk)| chunk.record(id));
        let page = live.by_ref().take(max_count.clamp(1, CHUNKS_PAGE_MAX)).collect();
        (page, live.next().is_some())
    }

    /// Count of files that have inline chunks.
    pub fn inline_files_count(&self) -> usize {
        BTreeSet::from_iter(self.inline.iter().map(|(_, chunk)| chunk.inode)).len()
    }

    /// The live chunks of a block group above `after`, up to `to`.
    pub(super) fn live_in(
        &self,
        group: GroupId,
        after: ChunkId,
        to: ChunkId,
    ) -> impl Iterator<Item = (ChunkId, Chunk)> {
        let ids = self.by_group.range(Bound::Excluded(&(group, after)), Bound::Included(&(group, to)));
        ids.filter_map(|((_, id), ())| Some((id, self.live(id)?)))
    }
}

/// Chunks looked at for one page.
const PAGE_LOOKS_MAX: usize = 4096;

/// Live chunks with a shard in a slot, ascending.
#[derive(Debug, Default, PartialEq)]
pub struct SlotPage {
    /// Their records.
    pub chunks: Vec<ChunkRecord>,
    /// Chunk behind which the next page begins; `None` at the end.
    pub after: Option<ChunkId>,
}

/// Most of one [`SlotPage`].
#[derive(Clone, Copy, Debug)]
pub struct PageLimits {
    /// Their number.
    pub chunks: usize,
    /// Of their shards in the slot.
    pub bytes: u64,
}

/// Chunks of one page.
const CHUNKS_PAGE_MAX: usize = 1024;
