//! The disks of a restored table's slots. Both the copy and the volume manager may be older than the last move of a slot, and a table deletes
//! shards from every disk but their slot's member. So the disks' own listings decide, and a slot that they do not confirm stays vacant:
//! none of its shards is deleted until healing has verified a new member.

use super::Chunks;
use crate::records::{Chunk, Group, Member, Slot};
use crate::state::inventory::Inventory;
use crate::{Broken, broken};
use holdfast_common::{ChunkId, DiskId, GroupId, NodeId};
use holdfast_proto::control::GroupMember;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// Evidence about the member of one slot.
#[derive(Debug)]
struct Evidence {
    /// As the copy has it.
    slot: Slot,
    /// Its member according to the volume manager.
    told: Option<Member>,
    /// Its shards of chunks that are, or may be, readable.
    needed_count: u64,
    /// How many of these each disk has.
    found: BTreeMap<Member, u64>,
    /// One of these was found, but not on the disk that the volume manager names.
    is_contradicted: bool,
}

impl Evidence {
    fn count_on(&self, member: Member) -> u64 {
        self.found.iter().filter(|(other, _)| other.1 == member.1).map(|(_, count)| count).sum()
    }

    /// The disk that may be the member without healing.
    fn confirmed(&self) -> Option<Member> {
        let told = self.told?;
        // Shards already rebuilt for a slot that is still healing would become garbage.
        let is_healing = self.slot.member.is_none() && self.slot.former == Some(told);
        let is_undisputed = self.slot.member.is_some_and(|member| member.1 == told.1) && !self.is_contradicted;
        (is_undisputed || (!is_healing && self.count_on(told) == self.needed_count)).then_some(told)
    }

    /// Disks that may have its shards, those with the most first. One that did not answer comes before one that has none.
    fn candidates(&self, inventory: &Inventory) -> Vec<Member> {
        let mut all: Vec<Member> =
            self.told.into_iter().chain(self.slot.disks()).chain(self.found.keys().copied()).collect();
        all.sort_by_key(|member| (Reverse(self.count_on(*member)), inventory.node_of(member.1).is_some()));
        all
    }
}

impl Chunks {
    /// Gives a group's slots their present disks. `told` is empty if the volume manager does not know the group.
    pub(crate) fn settle_members(
        &mut self,
        id: GroupId,
        told: &[GroupMember],
        inventory: &Inventory,
        level: u32,
    ) -> Result<(), Broken> {
        let Some(group) = self.groups.index().get(&id) else { return Ok(()) };
        let slots = self.gather_evidence((id, group), told, inventory);
        // No disk may be in two slots of a group.
        let mut taken = BTreeSet::new();
        let members: Vec<Option<Member>> =
            slots.iter().map(|slot| slot.confirmed().filter(|member| taken.insert(member.1))).collect();
        for (index, (evidence, member)) in (0u32..).zip(slots.iter().zip(members)) {
            let candidates = if member.is_none() { evidence.candidates(inventory) } else { Vec::new() };
            let former = candidates.iter().copied().find(|candidate| taken.insert(candidate.1));
            self.replace_slot(id, index, Slot { member, former, next: None, ..evidence.slot }, level)?;
            // Healing reads from disks that have left a slot, too.
            for other in candidates.into_iter().filter(|other| Some(*other) != former) {
                self.groups.note_departed(other, level);
            }
        }
        Ok(())
    }

    fn replace_slot(&mut self, id: GroupId, index: u32, new: Slot, level: u32) -> Result<(), Broken> {
        let Some(group) = self.groups.index().get(&id).filter(|group| group.slots.get(index as usize) != Some(&new))
        else {
            return Ok(());
        };
        let changed = self.groups.change_slot((id.0, group.epoch.0, index), level, |_, _| Ok(new));
        changed.map(drop).or_else(|fault| broken(format!("block group {id}: {fault:?}")))
    }

    fn gather_evidence(
        &self,
        (id, group): (GroupId, &Group),
        told: &[GroupMember],
        inventory: &Inventory,
    ) -> Vec<Evidence> {
        let evidence = |(index, slot): (usize, &Slot)| {
            let told = told.get(index).map(|member| (NodeId(member.node), DiskId(member.disk))).or(slot.holder());
            Evidence { slot: *slot, told, needed_count: 0, found: BTreeMap::new(), is_contradicted: false }
        };
        let mut slots: Vec<Evidence> = group.slots.iter().enumerate().map(evidence).collect();
        for (id, chunk) in self.live_in(id, ChunkId(0), ChunkId(u64::MAX)) {
            count_shards(&mut slots, &chunk, &inventory.copies(id, chunk.nonce).collect::<Vec<_>>(), inventory);
        }
        slots
    }

    /// Whether enough shards were found to read a chunk.
    pub(crate) fn is_found(&self, id: ChunkId, inventory: &Inventory) -> bool {
        self.all.get(&id).is_some_and(|chunk| {
            let mut found = [false; 256];
            inventory.copies(id, chunk.nonce).for_each(|(shard, _)| found[usize::from(shard)] = true);
            found.iter().filter(|it| **it).count() >= usize::from(chunk.data_shards)
        })
    }
}

/// Counts one chunk, unless it is certainly gone, as those of files deleted since the export are. `copies`: its shards, with their disks.
fn count_shards(slots: &mut [Evidence], chunk: &Chunk, copies: &[(u8, DiskId)], inventory: &Inventory) {
    let disks_of = |shard: u8| copies.iter().filter(move |copy| copy.0 == shard).map(|copy| copy.1);
    let shards = || (0u8..).zip(chunk.slots.iter().map(|slot| usize::from(*slot)));
    let is_unlisted = |slot: &Evidence| {
        slot.told.into_iter().chain(slot.slot.disks()).any(|(_, disk)| inventory.node_of(disk).is_none())
    };
    let may_exist =
        |(shard, slot): &(u8, usize)| disks_of(*shard).next().is_some() || slots.get(*slot).is_some_and(is_unlisted);
    if shards().filter(may_exist).count() < usize::from(chunk.data_shards) {
        return;
    }
    for (shard, slot) in shards() {
        let Some(slot) = slots.get_mut(slot) else { continue };
        slot.needed_count += 1;
        for member in disks_of(shard).filter_map(|disk| Some((inventory.node_of(disk)?, disk))) {
            *slot.found.entry(member).or_default() += 1;
        }
        let is_on_told = disks_of(shard).any(|disk| slot.told.is_some_and(|told| told.1 == disk));
        slot.is_contradicted |= !is_on_told && disks_of(shard).next().is_some();
    }
}
