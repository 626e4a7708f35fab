//! The life of a block group's slots (R12, decision 15): a member, none, the next one. Each change names the group's epoch and
//! raises it, so that of two that were decided on the same grounds one happens.

use super::Groups;
use super::index::Set;
use crate::level::{HEALING_LEVEL, MOVED_DISKS_LEVEL};
use crate::records::{Group, Member, Slot};
use crate::{Broken, Outcome};
use holdfast_common::{DiskId, Epoch, GroupId, NodeId};
use holdfast_proto::control::{GroupMember, Vacancy};
use holdfast_proto::meta::{AssignSlot, ChunkRecord, Code, FillSlot, GroupState, MoveDisk, MutateResponse, VacateSlot};
use std::ops::Bound;

/// A slot of a block group.
pub type SlotKey = (GroupId, u8);

/// Condition of a disk, in the volume manager's opinion.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Health {
    /// It is in normal use.
    Serving,
    /// It serves, and is to be emptied (decision 15).
    Leaving,
    /// It may come back as it was.
    Away,
    /// It is to be replaced.
    Lost,
}

impl Health {
    /// Whether its shards can be read.
    pub fn serves(self) -> bool {
        matches!(self, Self::Serving | Self::Leaving)
    }
}

/// Reason for another member, the most urgent first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Cause {
    /// The member is lost, or was.
    Lost,
    /// The slot was taken from a disk that is leaving, and serves.
    Moving,
    /// The member is leaving.
    Leaving,
}

/// A slot that is to get another member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Wound {
    /// The block group and the slot's index.
    pub slot: SlotKey,
    /// Of the block group, as every change of the slot names it.
    pub epoch: Epoch,
    /// The table's count of changes of groups by the last one of this group.
    pub changed: u64,
    /// The slot's disks.
    pub state: Slot,
    /// Why it needs another member.
    pub cause: Cause,
    /// Slots of its block group without a member, or with one that is lost.
    pub of_group: usize,
    /// Slots of its block group whose shards cannot be read now, for whatever reason.
    pub unserved: usize,
}

/// Redundancy that a table's block groups want.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Lacks {
    /// Slots that lost their member.
    pub open_slots: u64,
    /// Bytes that these have to get, about.
    pub open_bytes: u64,
    /// Block groups with as many slots as parity shards, or more, of which no disk serves that has all their shards.
    pub bare_groups: u64,
    /// Block groups with more slots than parity shards of which no disk serves that may have their shards.
    pub unreadable_groups: u64,
}

impl Groups {
    pub(crate) fn vacate_slot(&mut self, op: &VacateSlot, level: u32) -> Outcome<MutateResponse> {
        let remembers = level >= HEALING_LEVEL;
        self.change_slot((op.group, op.epoch, op.slot), level, |slot, _| {
            let former = slot.member.ok_or(Code::Changed)?;
            Ok(Slot { member: None, former: Some(former).filter(|_| remembers), ..slot })
        })
    }

    pub(crate) fn assign_slot(&mut self, op: &AssignSlot, level: u32) -> Outcome<MutateResponse> {
        if level < HEALING_LEVEL || op.disk == 0 || op.node == 0 {
            return Err(Code::Invalid.into());
        }
        let next = (NodeId(op.node), DiskId(op.disk));
        self.change_slot((op.group, op.epoch, op.slot), level, |slot, others| {
            // Nor one that may come back with all of another slot's shards.
            let is_taken = others.iter().flat_map(Slot::disks).any(|(_, disk)| disk == next.1);
            if slot.member.is_some() || is_taken {
                return Err(Code::Changed);
            }
            Ok(Slot { next: Some(next), ..slot })
        })
    }

    pub(crate) fn fill_slot(&mut self, op: &FillSlot, level: u32) -> Outcome<MutateResponse> {
        if level < HEALING_LEVEL {
            return Err(Code::Invalid.into());
        }
        self.change_slot((op.group, op.epoch, op.slot), level, |slot, _| {
            let member = slot.next.ok_or(Code::Changed)?;
            Ok(Slot { member: Some(member), former: None, next: None, ..slot })
        })
    }

    /// The disk has all that it had, so that chunks which are on their way to its slots are taken as before.
    pub(crate) fn move_disk(&mut self, op: &MoveDisk, level: u32) -> Outcome<MutateResponse> {
        if level < MOVED_DISKS_LEVEL || op.node == 0 {
            return Err(Code::Invalid.into());
        }
        let (node, disk) = (NodeId(op.node), DiskId(op.disk));
        let moved = |member: Option<Member>| member.map(|member| if member.1 == disk { (node, disk) } else { member });
        let follow = |s: &Slot| Slot { member: moved(s.member), former: moved(s.former), next: moved(s.next), ..*s };
        let groups = self.index.clone();
        for (id, group) in &groups.select(groups.of_disk(disk)) {
            let slots: Vec<Slot> = group.slots.iter().map(follow).collect();
            if slots[..] != group.slots[..] {
                self.set_slots(*id, slots, level)?;
            }
        }
        if self.departed.remove(&disk).is_some() {
            self.departed.insert(disk, node);
        }
        Ok(MutateResponse::default())
    }

    fn set_slots(&mut self, id: GroupId, slots: Vec<Slot>, level: u32) -> Result<(), Broken> {
        let former = self.index.get(&id).map(|group| group.slots.to_vec()).unwrap_or_default();
        for (former, new) in former.iter().zip(&slots).filter(|(former, new)| former != new) {
            for (_, disk) in former.disks().chain(new.disks()) {
                self.slot_versions.0.insert(disk.0, self.version + 1);
            }
        }
        self.index.update(id, |group| (group.epoch, group.slots) = (group.epoch.next(), slots.into()))?;
        self.group_changed(id, level)
    }

    /// Compare-and-swap on the epoch. `change` sees the slot and the others of its group. Disks that leave are remembered: what they
    /// have left is to be found.
    pub(crate) fn change_slot(
        &mut self,
        (group_id, epoch, index): (u64, u64, u32),
        level: u32,
        change: impl FnOnce(Slot, &[Slot]) -> Result<Slot, Code>,
    ) -> Outcome<MutateResponse> {
        let id = GroupId(group_id);
        let group = self.index.get(&id).ok_or(Code::NotFound)?;
        let index = usize::try_from(index).map_err(|_| Code::Invalid)?;
        let former = *group.slots.get(index).ok_or(Code::Invalid)?;
        if group.epoch != Epoch(epoch) {
            return Err(Code::Changed.into());
        }
        let mut slots = group.slots.to_vec();
        slots.remove(index);
        let changed = Slot { since_epoch: group.epoch.next(), ..change(former, &slots)? };
        slots.insert(index, changed);
        for left in former.disks().filter(|disk| !changed.disks().any(|kept| kept == *disk)) {
            self.note_departed(left, level);
        }
        self.set_slots(id, slots, level)?;
        Ok(MutateResponse::default())
    }

    /// Slots that are to get another member, the most urgent first: those of the groups with the least redundancy left.
    #[must_use]
    pub fn wounds(&self, health: impl Fn(SlotKey, Member) -> Health) -> Vec<Wound> {
        self.wounds_among(self.index.iter(), health)
    }

    /// The same for one block group.
    #[must_use]
    pub fn wounds_of(&self, id: GroupId, health: impl Fn(SlotKey, Member) -> Health) -> Vec<Wound> {
        self.wounds_among(self.index.get(&id).map(|group| (&id, group)).into_iter(), health)
    }

    /// The block groups whose slots or state have changed since this [`Table::groups_version`](crate::Table::groups_version).
    #[must_use]
    pub fn groups_changed_after(&self, version: u64) -> Vec<GroupId> {
        let last = (version, GroupId(u64::MAX));
        self.changes.range(Bound::Excluded(&last), Bound::Unbounded).map(|(key, ())| key.1).collect()
    }

    /// The disks that are read to fill a slot, ascending: the one that has its shards if that serves, else those of the other slots.
    #[must_use]
    pub fn sources_of(&self, wound: &Wound, serves: impl Fn(Member) -> bool) -> Vec<DiskId> {
        let serving = |slot: &Slot| slot.holder().filter(|member| serves(*member)).map(|(_, disk)| disk);
        if let Some(own) = serving(&wound.state) {
            return vec![own];
        }
        let slots = self.index.get(&wound.slot.0).into_iter().flat_map(|group| group.slots.iter());
        let mut disks: Vec<DiskId> = slots.filter_map(serving).collect();
        disks.sort();
        disks
    }

    fn wounds_among<'a>(
        &self,
        groups: impl Iterator<Item = (&'a GroupId, &'a Group)>,
        health: impl Fn(SlotKey, Member) -> Health,
    ) -> Vec<Wound> {
        let mut wounds = Vec::new();
        for (id, group) in groups {
            let causes = || {
                (0u8..).zip(group.slots.iter()).map(|(index, slot)| {
                    let health = |member| health((*id, index), member);
                    (index, slot, cause(slot, health))
                })
            };
            let of_group = causes().filter(|(.., cause)| matches!(cause, Some(Cause::Lost | Cause::Moving))).count();
            let unserved = unserved_count(group, |index, member| health((*id, index), member));
            let wound = |(index, state, cause): (u8, &Slot, Option<Cause>)| {
                let (epoch, changed) = (group.epoch, group.changed);
                Some(Wound { slot: (*id, index), epoch, changed, state: *state, cause: cause?, of_group, unserved })
            };
            wounds.extend(causes().filter_map(wound));
        }
        let spare = |wound: &Wound| self.parity_of(wound.slot.0).cast_signed() - wound.unserved.cast_signed();
        wounds.sort_by_key(|wound| (wound.cause, spare(wound), std::cmp::Reverse(wound.of_group)));
        wounds
    }

    /// The missing redundancy. Whether a disk serves must not depend on the slot.
    #[must_use]
    pub fn lacks(&self, health: impl Fn(SlotKey, Member) -> Health) -> Lacks {
        let mut lacks = Lacks::default();
        for (id, group) in &self.index.troubled(|member| health((GroupId(0), 0), member).serves()) {
            // A store that is unreachable has lost no redundancy.
            let (parity_shards @ 1.., mut unreadable) = (self.parity_of(*id), 0) else { continue };
            for (index, slot) in (0u8..).zip(group.slots.iter()) {
                let health = |member| health((*id, index), member);
                let serves = |member| health(member).serves();
                unreadable += usize::from(!slot.disks().any(serves));
                let is_open = u64::from(cause(slot, health) == Some(Cause::Lost));
                lacks.open_slots += is_open;
                lacks.open_bytes += is_open * self.slot_bytes(group);
            }
            let unserved = unserved_count(group, |index, member| health((*id, index), member));
            lacks.bare_groups += u64::from(unserved >= parity_shards);
            lacks.unreadable_groups += u64::from(unreadable > parity_shards);
        }
        lacks
    }

    /// The slots without a member of which a disk serves, ascending.
    pub fn vacancies(&self, serves: impl Fn(Member) -> bool) -> impl Iterator<Item = Vacancy> {
        let wire = |(node, disk): Member| GroupMember { disk: disk.0, node: node.0 };
        let groups = self.index.ids(Set::Vacant).filter_map(|id| Some((id, self.index.get(&id)?)));
        let slots = groups.flat_map(|(id, group)| (0..).zip(group.slots.iter()).map(move |it| (id.0, it)));
        slots.filter(move |(_, (_, it))| it.member.is_none() && it.disks().any(&serves)).map(
            move |(group, (slot, it))| Vacancy { group, slot, former: it.former.map(wire), next: it.next.map(wire) },
        )
    }

    /// Slots that a disk is needed for, and about how many bytes they have there. It was the member, is the last one or may be the next; or it
    /// left some slot, and another lost its member, whose last copies it may have.
    #[must_use]
    pub fn needs(&self, disk: DiskId, health: impl Fn(Member) -> Health) -> (u64, u64) {
        let has_left = self.departed.contains(&disk);
        let is_lost = |slot: &Slot| slot.member.is_none() && !slot.former.is_some_and(|former| health(former).serves());
        let needs = |slot: &&Slot| slot.disks().any(|(_, of)| of == disk) || (has_left && is_lost(slot));
        let mut needed = (0, 0);
        for (_, group) in self.index.select(self.index.of_disk(disk).chain(self.index.ids(Set::Vacant))) {
            let slots_count = group.slots.iter().filter(needs).count() as u64;
            needed.0 += slots_count;
            needed.1 += slots_count * self.slot_bytes(group);
        }
        needed
    }

    /// Whether new chunks find whole stripes while a slot of this group has no member.
    #[must_use]
    pub fn is_dispensable(&self, group: GroupId, health: impl Fn(Member) -> Health) -> bool {
        let layout = self.layout_of(group);
        let is_current = self.storage.current_layouts().any(|(current, _)| current == layout);
        let is_open = |group: &Group| is_current && group.layout == layout && group.state == GroupState::GroupOpen;
        let serves = |slot: &Slot| slot.member.is_some_and(|member| health(member).serves());
        let is_whole =
            |(id, other): (&GroupId, &Group)| *id != group && is_open(other) && other.slots.iter().all(serves);
        !self.index.get(&group).is_some_and(is_open) || self.index.iter().any(is_whole)
    }

    /// Slots whose member a disk is.
    #[must_use]
    pub fn slots_of(&self, disk: DiskId) -> Vec<SlotKey> {
        let of_group = |(id, group): (GroupId, &Group)| {
            let slot = group.slots.iter().position(|slot| slot.member.is_some_and(|member| member.1 == disk))?;
            Some((id, u8::try_from(slot).ok()?))
        };
        self.index.select(self.index.of_disk(disk)).into_iter().filter_map(of_group).collect()
    }

    /// Disks that have left some slot. While a slot has no member any of them may have the last copy of a shard.
    pub fn departed_disks(&self) -> impl Iterator<Item = Member> {
        self.departed.iter().map(|(disk, node)| (*node, *disk))
    }

    /// Whether a shard's slot has a member.
    pub fn has_member(&self, chunk: &ChunkRecord, shard: usize) -> bool {
        self.slot_of(chunk, shard).is_some_and(|slot| slot.member.is_some())
    }

    /// Disks that may have a shard of a chunk, the one that has it most surely first.
    pub fn disks_of(&self, chunk: &ChunkRecord, shard: usize) -> impl Iterator<Item = Member> {
        self.slot_of(chunk, shard).into_iter().flat_map(Slot::disks)
    }

    fn slot_of(&self, chunk: &ChunkRecord, shard: usize) -> Option<&Slot> {
        self.index.get(&GroupId(chunk.group))?.slots.get(usize::from(*chunk.slots.get(shard)?))
    }

    /// Rises when a disk enters or leaves a slot. It is 0 after the table was loaded.
    pub fn slots_version(&self, disk: DiskId) -> u64 {
        self.slot_versions.0.get(&disk.0).unwrap_or(0)
    }
}

/// Slots of a group of which no disk serves that has all their shards.
fn unserved_count(group: &Group, health: impl Fn(u8, Member) -> Health) -> usize {
    let is_served = |(index, slot): &(u8, &Slot)| slot.holder().is_some_and(|member| health(*index, member).serves());
    (0u8..).zip(group.slots.iter()).filter(|slot| !is_served(slot)).count()
}

fn cause(slot: &Slot, health: impl Fn(Member) -> Health) -> Option<Cause> {
    match (slot.member.map(&health), slot.former.map(&health)) {
        (Some(Health::Leaving), _) => Some(Cause::Leaving),
        (Some(Health::Serving | Health::Away), _) => None,
        (None, Some(Health::Leaving)) => Some(Cause::Moving),
        (Some(Health::Lost) | None, _) => Some(Cause::Lost),
    }
}
