//! The questions about chunks and block groups that most callers have. [`Table::chunks`] answers the others.

use crate::Table;
use crate::level::STRICT_LEVEL;
use crate::records::{Member, Owed};
use crate::state::{Capacity, Chunks, Fill, Set};
use crate::tree::PackedTree;
use holdfast_common::{ChunkId, DiskId, GroupId};
use holdfast_proto::Wire;
use holdfast_proto::meta::{BlockGroup, ChunkRecord};
use holdfast_proto::storage::Storage;
use std::collections::BTreeSet;
use std::ops::Bound;

impl Table {
    /// Free space in the open block groups of the standard class.
    #[must_use]
    pub fn capacity(&self) -> Capacity {
        self.chunks.groups().capacity_of(self.storage().target(0, 0).layout)
    }

    /// The open block groups of a layout, ascending.
    pub fn open_groups(&self, layout: u32) -> Vec<GroupId> {
        self.chunks.groups().index().ids(Set::Open(layout)).collect()
    }

    /// The layouts, classes, compression and encryption of the volume.
    #[must_use]
    pub fn storage(&self) -> &Storage {
        self.chunks.groups().storage()
    }

    /// `None` while the volume has only the code of its creation, and so serves clients of earlier releases.
    pub fn own_storage(&self) -> Option<&Storage> {
        Some(self.storage()).filter(|storage| storage.version > 0)
    }

    /// The number of a block group's layout.
    #[must_use]
    pub fn layout_of(&self, group: GroupId) -> u32 {
        self.chunks.groups().layout_of(group)
    }

    /// Debt of a disk.
    #[must_use]
    pub fn owed(&self, disk: DiskId) -> Option<Owed> {
        self.chunks.owed().get(&disk).copied()
    }

    /// Every disk that may have shards, with its node, ascending: those of the block groups' slots, and those that left one.
    #[must_use]
    pub fn disks(&self) -> BTreeSet<Member> {
        let groups = self.chunks.groups();
        groups.index().disks().chain(groups.departed_disks()).collect()
    }

    /// The chunks and block groups.
    pub fn chunks(&self) -> &Chunks {
        &self.chunks
    }

    /// Id below which chunks are no longer committed (R4).
    pub fn floor(&self) -> ChunkId {
        self.chunks.floor()
    }

    /// First id of the next reservation of chunks.
    pub fn next_chunk(&self) -> ChunkId {
        self.chunks.next_chunk()
    }

    /// Group and slots of a chunk, freed or not.
    #[must_use]
    pub fn chunk_record(&self, chunk: ChunkId) -> Option<ChunkRecord> {
        Some(self.chunks.get(&chunk)?.record(chunk))
    }

    /// Changes when a block group's membership or state does.
    #[must_use]
    pub fn groups_version(&self) -> u64 {
        self.chunks.groups().version()
    }

    /// Record of a block group, as clients get it.
    #[must_use]
    pub fn group(&self, group: GroupId) -> Option<BlockGroup> {
        Some(self.chunks.groups().index().get(&group)?.block_group(group))
    }

    /// Block groups that changed behind a cursor. At its end the cursor stands at the newest change, or at the start of
    /// all if changes are not recorded yet (feature level 0).
    #[must_use]
    pub fn groups_since(&self, cursor: (u64, GroupId)) -> GroupsPage {
        let mut page = GroupsPage { cursor, ..GroupsPage::default() };
        let mut bytes = 0;
        for (key, ()) in self.chunks.groups().changes().range(Bound::Excluded(&cursor), Bound::Unbounded) {
            if page.groups.len() >= GROUPS_PAGE_MAX || bytes >= GROUPS_PAGE_BYTES_MAX {
                page.more = true;
                return page;
            }
            let Some(group) = self.group(key.1) else { continue };
            bytes += group.encoded_len();
            page.groups.push(group);
            page.cursor = key;
        }
        if self.feature_level() < STRICT_LEVEL {
            page.cursor = (0, GroupId(0));
        }
        page
    }

    /// Records of all block groups, ascending.
    #[must_use]
    pub fn groups(&self) -> Vec<BlockGroup> {
        self.chunks.groups().index().iter().map(|(id, group)| group.block_group(*id)).collect()
    }

    /// Freed chunks behind `after` in (time freed, id) order, oldest first.
    #[must_use]
    pub fn freed_chunks(&self, after: (i64, ChunkId), max_count: usize) -> Vec<FreedChunk> {
        self.still_freed(&self.freed(), after, max_count)
    }

    /// The freed chunks as they are now, at no cost.
    #[must_use]
    pub fn freed(&self) -> Freed {
        Freed(self.chunks.freed().clone())
    }

    /// Those of some freed chunks that are not forgotten yet, behind `after`, oldest first.
    #[must_use]
    pub fn still_freed(&self, of: &Freed, after: (i64, ChunkId), max_count: usize) -> Vec<FreedChunk> {
        let left =
            of.0.range(Bound::Excluded(&after), Bound::Unbounded).filter(|(key, ())| self.chunks.freed().contains(key));
        let freed =
            left.filter_map(|((freed_ns, id), ())| Some(FreedChunk { record: self.chunk_record(id)?, freed_ns }));
        freed.take(max_count).collect()
    }

    /// Count of live chunks.
    pub fn live_count(&self) -> u64 {
        (self.chunks.all().len() - self.chunks.freed().len()) as u64
    }

    /// A chunk that may be read by its record. Those from before feature level 1 may have shards that no reader accepts.
    pub fn readable(&self, chunk: ChunkId) -> Option<ChunkRecord> {
        self.chunk_record(chunk).filter(|record| holdfast_chunk::geometry(record).is_some())
    }

    /// The space of one chunk.
    pub fn fill(&self, id: ChunkId) -> Option<Fill> {
        self.chunks.fill(id)
    }

    /// The space of the live chunks in a layout, without those retained for exports.
    pub fn fill_in(&self, layout: u32) -> Fill {
        self.chunks.fill_in(layout)
    }

    /// Disk space of the chunks that export holds retain, parity included.
    pub fn retained_bytes(&self) -> u64 {
        self.chunks.retained_bytes()
    }

    /// Memory of all inline chunks; 0 if there are none.
    pub fn inline_bytes(&self) -> u64 {
        self.chunks.inline_bytes()
    }

    /// The same for all layouts.
    pub fn whole_fill(&self) -> Fill {
        let layouts = (0..).take(self.storage().layouts.len());
        layouts.fold(Fill::default(), |sum, layout| sum.combine(self.fill_in(layout), u64::saturating_add))
    }
}

/// Most block groups of one page, and about how many bytes of them: a frame's header holds 1 MiB.
const GROUPS_PAGE_MAX: usize = 1024;
const GROUPS_PAGE_BYTES_MAX: usize = 256 << 10;

/// Block groups in the order of their last changes, and where the next page begins.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct GroupsPage {
    /// As they are now, those that changed longest ago first.
    pub groups: Vec<BlockGroup>,
    /// (last change, group) of the last one seen: the place of the next page.
    pub cursor: (u64, GroupId),
    /// True if another page follows.
    pub more: bool,
}

/// A chunk that no extent names any more.
#[derive(Clone, Debug, PartialEq)]
pub struct FreedChunk {
    /// Group and slots of its shards.
    pub record: ChunkRecord,
    /// The table's time at which it was freed.
    pub freed_ns: i64,
}

/// Freed chunks, by the time of the table at which they were.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Freed(PackedTree<(i64, ChunkId), ()>);

impl FromIterator<(i64, ChunkId)> for Freed {
    fn from_iter<I: IntoIterator<Item = (i64, ChunkId)>>(chunks: I) -> Self {
        let mut freed = Self::default();
        chunks.into_iter().for_each(|chunk| freed.0.insert(chunk, ()));
        freed
    }
}
