//! The block groups, with the indexes and totals that spare heartbeats and upkeep a walk over them (decision 16).

use crate::records::{Group, Member, Slot};
use crate::tree::{Counts, Digest, PackedTree, Tree, Unpack, adjust};
use crate::{Broken, broken};
use holdfast_common::{DiskId, GroupId, NodeId};
use holdfast_proto::meta::GroupState;
use std::collections::BTreeSet;
use std::ops::Bound::{Excluded, Included, Unbounded};
use std::ops::Deref;

const FIRST: GroupId = GroupId(0);
const LAST: GroupId = GroupId(u64::MAX);
/// Most free space that one group adds to a total, which must not overflow.
const LEFT_BYTES_MAX: u64 = 1 << 44;

/// Reads go through [`Deref`]. The indexes are not stored: inserting the groups restores them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Index {
    all: Tree<GroupId, Group>,
    /// By [`Set::key`].
    sets: PackedTree<((u64, u64), GroupId), ()>,
    /// By each disk of their slots, and its node.
    by_disk: PackedTree<((u64, u64), GroupId), ()>,
    /// The number and the free space of the open groups, by layout and number of members.
    open_counts: Counts<(u64, u64)>,
    open_bytes: Counts<(u64, u64)>,
}

/// An indexed set of groups.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Set {
    /// Of a layout.
    Open(u32),
    /// Of a layout: open or full.
    InUse(u32),
    /// A slot has no member.
    Vacant,
    /// See [`Group::due_state`].
    Switching,
}

impl Set {
    fn key(self) -> (u64, u64) {
        match self {
            Self::Open(layout) => (0, layout.into()),
            Self::InUse(layout) => (1, layout.into()),
            Self::Vacant => (2, 0),
            Self::Switching => (3, 0),
        }
    }
}

impl Group {
    /// The state that fits its contents, if it has another. A full group reopens only when a quarter is free, so that it does not switch
    /// with every chunk.
    pub(super) fn due_state(&self) -> Option<GroupState> {
        match self.state {
            GroupState::GroupOpen if self.used_bytes >= self.capacity_bytes => Some(GroupState::GroupFull),
            GroupState::GroupFull if self.used_bytes < self.capacity_bytes - self.capacity_bytes / 4 => {
                Some(GroupState::GroupOpen)
            }
            GroupState::GroupOpen | GroupState::GroupFull | GroupState::GroupRetired => None,
        }
    }

    fn sets(&self) -> [Option<Set>; 4] {
        [
            (self.state == GroupState::GroupOpen).then_some(Set::Open(self.layout)),
            (self.state != GroupState::GroupRetired).then_some(Set::InUse(self.layout)),
            (self.members_count() < self.slots.len()).then_some(Set::Vacant),
            self.due_state().map(|_| Set::Switching),
        ]
    }
}

impl Deref for Index {
    type Target = Tree<GroupId, Group>;

    fn deref(&self) -> &Self::Target {
        &self.all
    }
}

fn mark<K: Unpack + Digest>(set: &mut PackedTree<K, ()>, key: K, sign: i64) {
    if sign > 0 {
        set.insert(key, ());
    } else {
        set.remove(&key);
    }
}

impl Index {
    /// Changes a group that must exist.
    pub(crate) fn update<T>(&mut self, id: GroupId, change: impl FnOnce(&mut Group) -> T) -> Result<T, Broken> {
        let Some(mut group) = self.all.get(&id).cloned() else { return broken(format!("group {id} is not there")) };
        let result = change(&mut group);
        self.insert(id, group);
        Ok(result)
    }

    pub(crate) fn insert(&mut self, id: GroupId, new: Group) {
        let former = self.all.get(&id).cloned();
        // Most changes only add a chunk.
        let stays = former.as_ref().is_some_and(|former| former.sets() == new.sets() && former.slots == new.slots);
        for (group, sign) in former.iter().map(|former| (former, -1_i64)).chain([(&new, 1)]) {
            let (key, is_open) =
                ((u64::from(group.layout), group.members_count() as u64), group.state == GroupState::GroupOpen);
            if is_open {
                let left_bytes = group.capacity_bytes.saturating_sub(group.used_bytes).min(LEFT_BYTES_MAX);
                adjust(&mut self.open_bytes, key, sign * left_bytes.cast_signed());
            }
            if stays {
                continue;
            }
            adjust(&mut self.open_counts, key, sign * i64::from(is_open));
            for set in group.sets().into_iter().flatten() {
                mark(&mut self.sets, (set.key(), id), sign);
            }
            for (node, disk) in group.slots.iter().flat_map(Slot::disks) {
                mark(&mut self.by_disk, ((disk.0, node.0), id), sign);
            }
        }
        self.all.insert(id, new);
    }

    /// For tests that damage a table.
    #[cfg(test)]
    pub(crate) fn remove(&mut self, id: &GroupId) -> Option<Group> {
        self.all.remove(id)
    }

    /// Ascending.
    pub(crate) fn ids(&self, set: Set) -> impl Iterator<Item = GroupId> {
        self.sets.range(Included(&(set.key(), FIRST)), Included(&(set.key(), LAST))).map(|((_, id), ())| id)
    }

    /// The groups in which a disk is a member, a former one or the next one.
    pub(super) fn of_disk(&self, disk: DiskId) -> impl Iterator<Item = GroupId> {
        let (from, to) = (((disk.0, 0), FIRST), ((disk.0, u64::MAX), LAST));
        self.by_disk.range(Included(&from), Included(&to)).map(|((_, id), ())| id)
    }

    /// The disks of all slots.
    pub(crate) fn disks(&self) -> impl Iterator<Item = Member> {
        let after = move |key: &(u64, u64)| Some(self.by_disk.range(Excluded(&(*key, LAST)), Unbounded).next()?.0.0);
        std::iter::successors(after(&(0, 0)), after).map(|(disk, node)| (NodeId(node), DiskId(disk)))
    }

    /// These groups, ascending and each once.
    pub(super) fn select(&self, ids: impl Iterator<Item = GroupId>) -> Vec<(GroupId, &Group)> {
        BTreeSet::from_iter(ids).into_iter().filter_map(|id| Some((id, self.all.get(&id)?))).collect()
    }

    /// The groups with a slot that has no member, or a disk that is not fine.
    pub(crate) fn troubled(&self, is_fine: impl Fn(Member) -> bool) -> Vec<(GroupId, &Group)> {
        let of_disks = self.disks().filter(|member| !is_fine(*member)).flat_map(|(_, disk)| self.of_disk(disk));
        self.select(of_disks.chain(self.ids(Set::Vacant)))
    }

    /// The number and the free space of a layout's open groups with enough members.
    pub(super) fn open_totals(&self, layout: u32, members_min: u64) -> [u64; 2] {
        let (from, to) = ((u64::from(layout), members_min), (u64::from(layout), u64::MAX));
        [&self.open_counts, &self.open_bytes].map(|totals| {
            totals.range(Included(&from), Included(&to)).map(|(_, total)| total).fold(0, u64::saturating_add)
        })
    }

    /// Whether the indexes match the groups.
    pub(crate) fn is_indexed(&self) -> bool {
        let mut rebuilt = Self::default();
        self.all.iter().for_each(|(id, group)| rebuilt.insert(*id, group.clone()));
        rebuilt == *self
    }
}
