//! Block groups, their layouts, and the disks that have left them.

mod index;
mod slots;
#[cfg(test)]
mod tests;

pub(crate) use index::Set;
pub use slots::{Cause, Health, Lacks, SlotKey, Wound};

use crate::level::{HEALING_LEVEL, STRICT_LEVEL};
use crate::records::{Group, Member, Slot};
use crate::state::{Next, getters};
use crate::tree::{PackedTree, Tree};
use crate::{Broken, Outcome, RestoreError, broken};
use holdfast_common::{DiskId, Epoch, GroupId, NodeId, Uncompared};
use holdfast_proto::meta::{AddGroups, BlockGroup, Code, GroupSlot, GroupState, MutateResponse, SetGroupState};
use holdfast_proto::snapshot::{DepartedRecord, GroupRecord, Header};
use holdfast_proto::storage::Storage;
use index::Index;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Room in a table's open block groups.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Capacity {
    /// Bytes of data until the open block groups are full that have enough members for a stripe.
    pub open_bytes: u64,
    /// These groups.
    pub open_count: u64,
    /// Id that the next block group has.
    pub next_group: GroupId,
    /// Block groups of any state.
    pub groups_count: u64,
}

/// The block groups of a volume.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Groups {
    /// At version 0 it follows from the configuration, and is not stored.
    storage: Arc<Storage>,
    next: Next,
    /// Raised by every change of a group's members or state.
    version: u64,
    index: Index,
    /// (last change, group): what a client has not seen yet is a range.
    changes: PackedTree<(u64, GroupId), ()>,
    /// Disks that have left a slot. They may still have shards of it.
    departed: Tree<DiskId, NodeId>,
    /// By disk: the version after the last change of one of its slots. Not stored.
    slot_versions: Uncompared<PackedTree<u64, u64>>,
}

impl Groups {
    getters!(storage: Storage, index: Index, changes: PackedTree<(u64, GroupId), ()>, departed: Tree<DiskId, NodeId>);

    pub(crate) fn next_group(&self) -> u64 {
        self.next.0
    }

    pub(crate) fn version(&self) -> u64 {
        self.version
    }

    pub(super) fn set_version(&mut self, version: u64) {
        self.version = version;
    }

    pub(crate) fn set_storage(&mut self, storage: Storage) {
        self.storage = Arc::new(storage);
    }

    /// Counts the bytes of a chunk that was added to a group, or forgotten.
    pub(super) fn count_used(&mut self, id: GroupId, change_bytes: i64) -> Result<(), Broken> {
        self.index.update(id, |group| {
            let Some(used_bytes) = group.used_bytes.checked_add_signed(change_bytes) else {
                return broken(format!("group {id} has fewer bytes than its chunks"));
            };
            group.used_bytes = used_bytes;
            Ok(())
        })?
    }

    pub(super) fn note_departed(&mut self, (node, disk): Member, level: u32) {
        if level >= HEALING_LEVEL {
            self.departed.insert(disk, node);
        }
    }

    pub(super) fn restore_header(&mut self, header: &Header) {
        (self.next.0, self.version) = (header.next_group, header.groups_version);
    }

    pub(crate) fn restore_departed(&mut self, record: DepartedRecord, level: u32) -> Result<(), RestoreError> {
        if level < HEALING_LEVEL {
            return Err(RestoreError::Malformed("a disk that left a slot, before these were remembered"));
        }
        self.departed.insert(DiskId(record.disk), NodeId(record.node));
        Ok(())
    }

    /// Adds block groups that are not there yet: a retry brings the same ones.
    pub(crate) fn add_groups(&mut self, op: &AddGroups, level: u32) -> Outcome<MutateResponse> {
        let is_member = |slot: &GroupSlot| {
            let GroupSlot { disk, node, former_disk, next_disk, .. } = *slot;
            disk != 0 && node != 0 && former_disk == 0 && next_disk == 0
        };
        let well_formed = |group: &BlockGroup| {
            group.group != 0
                && group.group < u64::MAX
                && self.storage.layout(group.layout).is_some_and(|layout| group.slots.len() == layout.width() as usize)
                && group.slots.iter().all(is_member)
        };
        if !op.groups.iter().all(well_formed) {
            return Err(Code::Invalid.into());
        }
        for group in &op.groups {
            let id = GroupId(group.group);
            self.next.0 = self.next.0.max(id.0 + 1);
            if self.index.contains(&id) {
                continue;
            }
            let epoch = Epoch(group.epoch);
            let slots = group.slots.iter().map(|slot| Slot::of(slot, epoch)).collect();
            let added = Group {
                epoch,
                slots,
                state: GroupState::GroupOpen,
                used_bytes: 0,
                capacity_bytes: group.capacity_bytes,
                changed: 0,
                layout: group.layout,
            };
            self.index.insert(id, added);
            self.changes.insert((0, id), ());
            self.group_changed(id, level)?;
        }
        Ok(MutateResponse::default())
    }

    /// Membership or state of a block group changed: clients are to fetch it again.
    fn group_changed(&mut self, id: GroupId, level: u32) -> Result<(), Broken> {
        self.version += 1;
        if level < STRICT_LEVEL {
            return Ok(());
        }
        let version = self.version;
        let former = self.index.update(id, |group| std::mem::replace(&mut group.changed, version))?;
        self.changes.remove(&(former, id));
        self.changes.insert((version, id), ());
        Ok(())
    }

    pub(crate) fn set_group_state(&mut self, op: &SetGroupState, level: u32) -> Outcome<MutateResponse> {
        let state = GroupState::try_from(op.state).map_err(|_| Code::Invalid)?;
        let id = GroupId(op.group);
        match (self.index.get(&id).ok_or(Code::NotFound)?.state, state) {
            (GroupState::GroupRetired, _) => return Err(Code::Changed.into()),
            (_, GroupState::GroupRetired) => self.retire_group(id)?,
            _ => self.index.update(id, |group| group.state = state)?,
        }
        self.group_changed(id, level)?;
        Ok(MutateResponse::default())
    }

    /// The same for one layout.
    pub fn capacity_of(&self, layout: u32) -> Capacity {
        // R13: the narrowest stripe has one data shard.
        let narrowest = self.storage.layout(layout).map_or(0, |it| 1 + it.least_parity() as usize);
        let [open_count, open_bytes] = self.index.open_totals(layout, narrowest as u64);
        let (next_group, groups_count) = (GroupId(self.next.0), self.index.len() as u64);
        Capacity { open_bytes, open_count, next_group, groups_count }
    }

    /// Groups whose state no longer fits their contents. Obsolete ones are retired once writers have others.
    #[must_use]
    pub fn groups_to_switch(&self) -> Vec<(GroupId, GroupState)> {
        let retiring = self.groups_to_retire();
        let wanted = |(id, group): (GroupId, &Group)| {
            Some((id, if retiring.contains(&id) { GroupState::GroupRetired } else { group.due_state()? }))
        };
        let ids = self.index.ids(Set::Switching).chain(retiring.iter().copied());
        self.index.select(ids).into_iter().filter_map(wanted).collect()
    }

    /// The obsolete groups of each layout, up to the first one that stays.
    fn groups_to_retire(&self) -> BTreeSet<GroupId> {
        if self.storage.layouts.len() <= 1
            || self.storage.current_layouts().any(|(it, _)| self.capacity_of(it).open_count == 0)
        {
            return BTreeSet::new();
        }
        let is_obsolete = |id: &GroupId| self.index.get(id).is_some_and(|group| self.is_obsolete(group));
        let of_layout = |layout: u32| self.index.ids(Set::InUse(layout)).take_while(is_obsolete);
        (0..).take(self.storage.layouts.len()).flat_map(of_layout).collect()
    }

    /// Ignores an earlier version, which a new leader may have heard last. Returns whether it took settings above version 0.
    pub(crate) fn update_storage(&mut self, new: Storage, is_first: bool) -> Result<bool, Code> {
        if !is_first {
            if new.version <= self.storage.version {
                return Ok(false);
            }
            if !new.layouts.starts_with(&self.storage.layouts) || new.is_encrypted != self.storage.is_encrypted {
                return Err(Code::Invalid);
            }
        }
        let is_own = new.version > 0;
        self.version += u64::from(is_own);
        self.set_storage(new);
        Ok(is_own)
    }

    /// The number of parity shards in a block group's layout.
    pub fn parity_of(&self, group: GroupId) -> usize {
        self.storage.layout(self.layout_of(group)).map_or(0, |layout| layout.parity_shards as usize)
    }

    /// An estimate of the bytes in each slot of a block group.
    fn slot_bytes(&self, group: &Group) -> u64 {
        group.used_bytes / self.storage.layout(group.layout).map_or(1, |layout| layout.data_shards.max(1).into())
    }

    /// Whether a block group has no chunks, not even freed ones, and no class uses its layout.
    fn is_obsolete(&self, group: &Group) -> bool {
        group.used_bytes == 0 && self.storage.live_classes().all(|(_, class)| class.layout != group.layout)
    }

    /// Releases the disks of an obsolete block group. Those without another slot are remembered, because they may still have orphans.
    fn retire_group(&mut self, id: GroupId) -> Outcome<()> {
        let group = self.index.get(&id).filter(|group| self.is_obsolete(group)).ok_or(Code::Changed)?.clone();
        // The volume manager knows only `retired_below`, so the groups of a layout retire in order.
        if self.retired_below().get(group.layout as usize) != Some(&id.0) {
            return Err(Code::Changed.into());
        }
        for (node, disk) in group.slots.iter().flat_map(Slot::disks) {
            let has_disk = |other: &Group| other.slots.iter().any(|slot| slot.member == Some((node, disk)));
            if !self.index.of_disk(disk).any(|other| other != id && self.index.get(&other).is_some_and(has_disk)) {
                self.departed.insert(disk, node);
            }
        }
        let retired =
            Group { state: GroupState::GroupRetired, slots: Arc::default(), epoch: group.epoch.next(), ..group };
        self.index.insert(id, retired);
        Ok(())
    }

    /// For each layout, the id below which all of its block groups are retired.
    pub fn retired_below(&self) -> Vec<u64> {
        let lowest = |layout: u32| self.index.ids(Set::InUse(layout)).next().map_or(self.next.0, |id| id.0);
        (0..).take(if self.storage.version > 0 { self.storage.layouts.len() } else { 0 }).map(lowest).collect()
    }

    pub(crate) fn restore_group(&mut self, record: GroupRecord) -> Result<(), RestoreError> {
        let group = record.group.ok_or(RestoreError::Malformed("a group record without a group"))?;
        if group.slots.len() != record.slot_epochs.len() {
            return Err(RestoreError::Malformed("slots and their epochs differ in number"));
        }
        let state = GroupState::try_from(group.state).map_err(|_| RestoreError::Malformed("unknown group state"))?;
        let slots = group.slots.iter().zip(record.slot_epochs.iter().copied().map(Epoch));
        let restored = Group {
            epoch: Epoch(group.epoch),
            slots: slots.map(|(slot, since_epoch)| Slot::of(slot, since_epoch)).collect(),
            state,
            used_bytes: group.used_bytes,
            capacity_bytes: group.capacity_bytes,
            changed: record.changed,
            layout: group.layout,
        };
        self.changes.insert((record.changed, GroupId(group.group)), ());
        self.index.insert(GroupId(group.group), restored);
        Ok(())
    }

    pub(crate) fn layout_of(&self, group: GroupId) -> u32 {
        self.index.get(&group).map_or(0, |group| group.layout)
    }
}
