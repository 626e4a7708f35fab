//! Live chunks, counted by the shards that they have and want (decision 15).
//!
//! The table keeps a count for each set of slots that chunks of a block group use. So a census reads no chunk, but for those of which a
//! shard was found wanting.

use super::Chunks;
use crate::records::{Chunk, Group, Member};
use crate::tree::{PackedTree, adjust};
use holdfast_common::limits::SHARDS_MAX;
use holdfast_common::{ChunkId, DiskId, GroupId};
use holdfast_proto::meta::ChunkRecord;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::Included;

/// Slots of a block group, a bit for each.
type SlotSet = u64;

const _: () = assert!(SHARDS_MAX <= SlotSet::BITS as usize);

/// Chunks whose shard a disk lacks, or has damaged, as far as comparisons have shown. Known to the leader alone.
pub type Wanting = BTreeMap<DiskId, BTreeSet<ChunkId>>;

/// Counts of live chunks. Derived from the chunks: in no snapshot, and in no digest.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Stripes {
    /// The last part of these two keys is the number of parity shards.
    by_slots: PackedTree<(GroupId, (SlotSet, u64)), u64>,
    by_width: PackedTree<(u64, u64), u64>,
}

crate::tree::paged!(Stripes: by_slots, by_width);

/// The number of shards that a chunk should have, and of parity shards among them.
type Shape = (u32, u32);

/// Outcome of a count.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Census {
    /// Live chunks by the shards that they want, and those that can be read now. No count is 0.
    pub chunks: BTreeMap<(Shape, u32), u64>,
    /// Those of them with a shard that is wanting on a disk which serves.
    pub damaged: BTreeMap<(Shape, u32), u64>,
}

/// The disks of chunks that have less parity than their layout, because a zone was unreachable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExposedStripe {
    /// Without vacant slots.
    pub members: Vec<Member>,
    /// The shards that a read needs.
    pub data_shards: usize,
}

fn set_of(slots: impl Iterator<Item = u8>) -> SlotSet {
    slots.fold(0, |set, slot| set | SlotSet::checked_shl(1, slot.into()).unwrap_or(0))
}

/// Slots whose disk is of a kind.
fn slots_where(group: &Group, is_it: impl Fn(Member) -> bool) -> SlotSet {
    set_of(
        (0u8..).zip(group.slots.iter()).filter(|(_, slot)| slot.holder().is_some_and(&is_it)).map(|(index, _)| index),
    )
}

impl Stripes {
    /// A chunk has got its first live byte, or lost its last one.
    pub(crate) fn count(&mut self, chunk: &Chunk, lives: bool) {
        if chunk.is_written_off() {
            return;
        }
        let (slots, sign) = (set_of(chunk.slots.iter().copied()), if lives { 1 } else { -1 });
        adjust(&mut self.by_slots, (chunk.group, (slots, chunk.parity_shards.into())), sign);
        adjust(&mut self.by_width, (slots.count_ones().into(), chunk.parity_shards.into()), sign);
    }
}

impl Census {
    /// Some chunks of one width have another number of shards than they were counted with.
    fn shift(&mut self, wanted: Shape, (from, to): (u32, u32), count: u64) {
        self.chunks.entry((wanted, from)).and_modify(|counted| *counted = counted.saturating_sub(count));
        *self.chunks.entry((wanted, to)).or_default() += count;
    }
}

impl Chunks {
    /// The stripe of a chunk, if it has reduced parity.
    #[must_use]
    pub fn exposed_stripe(&self, record: &ChunkRecord) -> Option<ExposedStripe> {
        self.if_exposed(GroupId(record.group), set_of(record.slots.iter().copied()), record.parity_shards.into())
    }

    /// The stripes of all live chunks with reduced parity. It reads the counts of all block groups.
    pub fn exposed_stripes(&self) -> impl Iterator<Item = ExposedStripe> {
        self.stripes.by_slots.iter().filter_map(|((group, (slots, parity)), _)| self.if_exposed(group, slots, parity))
    }

    fn if_exposed(&self, id: GroupId, slots: SlotSet, parity_shards: u64) -> Option<ExposedStripe> {
        let group = self.groups.index().get(&id)?;
        self.groups.storage().layout(group.layout).filter(|it| parity_shards < it.parity_shards.into())?;
        let used = (0..).zip(group.slots.iter()).filter(|(index, _)| slots >> index & 1 == 1);
        let data_shards = u64::from(slots.count_ones()).checked_sub(parity_shards)?.try_into().ok()?;
        Some(ExposedStripe { members: used.filter_map(|(_, slot)| slot.holder()).collect(), data_shards })
    }

    /// Counts the live chunks. A shard is there if its slot's disk serves, and does not want it.
    #[must_use]
    pub fn census(&self, serves: impl Fn(Member) -> bool, wanting: &Wanting) -> Census {
        let narrow = |shards: u64| u32::try_from(shards).expect("a number of shards");
        let whole = |((width, parity), count)| (((narrow(width), narrow(parity)), narrow(width)), count);
        let mut census = Census { chunks: self.stripes.by_width.iter().map(whole).collect(), damaged: BTreeMap::new() };
        for (id, group) in self.groups.index().troubled(&serves) {
            let served = slots_where(group, &serves);
            if served.count_ones() as usize == group.slots.len() {
                continue;
            }
            for ((_, (slots, parity)), count) in
                self.stripes.by_slots.range(Included(&(id, (0, 0))), Included(&(id, (SlotSet::MAX, u64::MAX))))
            {
                census.shift(
                    (slots.count_ones(), narrow(parity)),
                    (slots.count_ones(), (slots & served).count_ones()),
                    count,
                );
            }
        }
        for id in BTreeSet::<ChunkId>::from_iter(wanting.values().flatten().copied()) {
            let Some((chunk, served, there)) = self.shards_there(id, &serves, wanting) else { continue };
            if there < served {
                let wanted = (set_of(chunk.slots.iter().copied()).count_ones(), chunk.parity_shards.into());
                census.shift(wanted, (served, there), 1);
                *census.damaged.entry((wanted, there)).or_default() += 1;
            }
        }
        // A store keeps its own redundancy. Only the objects that it lacks are counted, as damaged.
        census.chunks.retain(|((width, _), _), count| *count > 0 && *width > 1);
        census
    }

    /// Whether a live chunk has no shard to spare, as [`Self::census`] counts them.
    #[must_use]
    pub fn is_bare(&self, id: ChunkId, serves: impl Fn(Member) -> bool, wanting: &Wanting) -> bool {
        self.shards_there(id, &serves, wanting).is_some_and(|(chunk, _, there)| there <= chunk.data_shards.into())
    }

    /// Whether a disk has left a slot of a chunk's block group, which has no member since.
    #[must_use]
    pub fn is_former(&self, id: ChunkId, disk: DiskId) -> bool {
        let group = self.all.get(&id).and_then(|chunk| self.groups.index().get(&chunk.group));
        group.is_some_and(|group| group.slots.iter().any(|slot| slot.former.is_some_and(|former| former.1 == disk)))
    }

    /// A live chunk, how many of its shards are on disks that serve, and how many of these are not wanting.
    fn shards_there(
        &self,
        id: ChunkId,
        serves: &impl Fn(Member) -> bool,
        wanting: &Wanting,
    ) -> Option<(Chunk, u32, u32)> {
        let chunk = self.live(id)?;
        let group = self.groups.index().get(&chunk.group)?;
        let served = set_of(chunk.slots.iter().copied()) & slots_where(group, serves);
        let wanted = slots_where(group, |(_, disk)| wanting.get(&disk).is_some_and(|chunks| chunks.contains(&id)));
        Some((chunk, served.count_ones(), (served & !wanted).count_ones()))
    }
}
