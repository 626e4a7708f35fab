//! Configuration, block groups, freed chunks: what leaders propose.

pub(crate) mod index;
pub(crate) mod slots;

use crate::level::STRICT_LEVEL;
use crate::operations::storage::storage_of;
use crate::records::{Group, Slot, root_directory};
use crate::{Broken, Configuration, Outcome, Table, broken};
use holdfast_common::limits::SHARDS_MAX;
use holdfast_common::{ChunkId, Epoch, GroupId, Incarnation, InodeId, VolumeId};
use holdfast_proto::meta::{
    AddGroups, BlockGroup, Code, Configure, ForgetChunks, GroupSlot, GroupState, MutateResponse, SetGroupState,
};
use index::Set;
use std::collections::BTreeSet;
use std::fmt::Debug;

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

impl Table {
    pub(crate) fn configure(&mut self, op: &Configure, now_ns: i64) -> Outcome<MutateResponse> {
        let wanted = configuration(op)?;
        let identity = |it: &Configuration| (it.volume, it.incarnation, it.data_shards, it.parity_shards);
        if self.configuration.as_ref().is_some_and(|present| identity(present) != identity(&wanted)) {
            return Err(Code::Invalid.into());
        }
        self.update_storage(storage_of(&wanted, op.storage.as_ref()).ok_or(Code::Invalid)?)?;
        if self.configuration.is_none() {
            self.inodes.insert(InodeId::ROOT, root_directory(now_ns));
        }
        self.announce_quota(wanted.quota_bytes);
        self.configuration = Some(wanted);
        Ok(MutateResponse::default())
    }

    /// Adds block groups that are not there yet: a retry brings the same ones.
    pub(crate) fn add_groups(&mut self, op: &AddGroups) -> Outcome<MutateResponse> {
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
            self.counters.next_group = self.counters.next_group.max(id.0 + 1);
            if self.groups.contains(&id) {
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
            self.groups.insert(id, added);
            self.group_changes.insert((0, id), ());
            self.group_changed(id)?;
        }
        Ok(MutateResponse::default())
    }

    /// Membership or state of a block group changed: clients are to fetch it again.
    pub(crate) fn group_changed(&mut self, id: GroupId) -> Result<(), Broken> {
        self.counters.groups_version += 1;
        if self.feature_level() < STRICT_LEVEL {
            return Ok(());
        }
        let version = self.counters.groups_version;
        let Some(mut group) = self.groups.get_mut(&id) else {
            return broken(format!("group {id} is not there"));
        };
        let former = std::mem::replace(&mut group.changed, version);
        drop(group);
        self.group_changes.remove(&(former, id));
        self.group_changes.insert((version, id), ());
        Ok(())
    }

    pub(crate) fn set_group_state(&mut self, op: &SetGroupState) -> Outcome<MutateResponse> {
        let state = GroupState::try_from(op.state).map_err(|_| Code::Invalid)?;
        let id = GroupId(op.group);
        match (self.groups.get(&id).ok_or(Code::NotFound)?.state, state) {
            (GroupState::GroupRetired, _) => return Err(Code::Changed.into()),
            (_, GroupState::GroupRetired) => self.retire_group(id)?,
            _ => self.groups.get_mut(&id).ok_or(Code::NotFound)?.state = state,
        }
        self.group_changed(id)?;
        Ok(MutateResponse::default())
    }

    /// Their shards are deleted; what is not on the freed list is left alone.
    pub(crate) fn forget_chunks(&mut self, op: &ForgetChunks) -> Outcome<MutateResponse> {
        let mut epochs = op.epochs.iter();
        for id in op.chunks.iter().copied().map(ChunkId) {
            let epoch = epochs.next();
            let Some(chunk) = self.chunks.get(&id).filter(|chunk| chunk.live_bytes == 0) else { continue };
            let (freed_ns, group) = (chunk.freed_ns, self.groups.get(&chunk.group));
            if group.is_some_and(|group| epoch.is_none_or(|asked| group.epoch.0 == *asked)) {
                self.freed.remove(&(freed_ns, id));
                self.forget_chunk(id)?;
            }
        }
        self.note_owed(op);
        Ok(MutateResponse::default())
    }

    fn forget_chunk(&mut self, id: ChunkId) -> Result<(), Broken> {
        let Some(chunk) = self.chunks.remove(&id) else {
            return broken(format!("chunk {id} is not there"));
        };
        self.chunks_by_group.remove(&(chunk.group, id));
        let Some(mut group) = self.groups.get_mut(&chunk.group) else {
            return broken(format!("chunk {id} is in no group"));
        };
        match group.used_bytes.checked_sub(chunk.length_bytes.into()) {
            Some(rest) => group.used_bytes = rest,
            None => return broken(format!("group {} has fewer bytes than its chunks", chunk.group)),
        }
        Ok(())
    }

    /// Free space in the open block groups of the standard class.
    #[must_use]
    pub fn capacity(&self) -> Capacity {
        self.capacity_of(self.storage.target(0, 0).layout)
    }

    /// The same for one layout.
    pub fn capacity_of(&self, layout: u32) -> Capacity {
        // R13: the narrowest stripe has one data shard.
        let narrowest = self.storage.layout(layout).map_or(0, |it| 1 + it.least_parity() as usize);
        let [open_count, open_bytes] = self.groups.open_totals(layout, narrowest as u64);
        let (next_group, groups_count) = (GroupId(self.counters.next_group), self.groups.len() as u64);
        Capacity { open_bytes, open_count, next_group, groups_count }
    }

    /// The open block groups of a layout, ascending.
    pub fn open_groups(&self, layout: u32) -> Vec<GroupId> {
        self.groups.ids(Set::Open(layout)).collect()
    }

    /// Groups whose state no longer fits their contents. Obsolete ones are retired once writers have others.
    #[must_use]
    pub fn groups_to_switch(&self) -> Vec<(GroupId, GroupState)> {
        let retiring = self.groups_to_retire();
        let wanted = |(id, group): (GroupId, &Group)| {
            Some((id, if retiring.contains(&id) { GroupState::GroupRetired } else { group.due_state()? }))
        };
        let ids = self.groups.ids(Set::Switching).chain(retiring.iter().copied());
        self.groups.select(ids).into_iter().filter_map(wanted).collect()
    }

    /// The obsolete groups of each layout, up to the first one that stays.
    fn groups_to_retire(&self) -> BTreeSet<GroupId> {
        if self.storage.layouts.len() <= 1
            || self.storage.current_layouts().any(|(it, _)| self.capacity_of(it).open_count == 0)
        {
            return BTreeSet::new();
        }
        let is_obsolete = |id: &GroupId| self.groups.get(id).is_some_and(|group| self.is_obsolete(group));
        let of_layout = |layout: u32| self.groups.ids(Set::InUse(layout)).take_while(is_obsolete);
        (0..).take(self.storage.layouts.len()).flat_map(of_layout).collect()
    }
}

fn configuration(op: &Configure) -> Result<Configuration, Code> {
    let data_shards = u8::try_from(op.data_shards).map_err(|_| Code::Invalid)?;
    let parity_shards = u8::try_from(op.parity_shards).map_err(|_| Code::Invalid)?;
    if op.volume == 0 || data_shards == 0 || usize::from(data_shards) + usize::from(parity_shards) > SHARDS_MAX {
        return Err(Code::Invalid);
    }
    Ok(Configuration {
        volume: VolumeId(op.volume),
        incarnation: Incarnation(op.incarnation),
        data_shards,
        parity_shards,
        quota_bytes: op.quota_bytes,
        name: op.name.clone(),
    })
}
