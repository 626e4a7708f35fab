//! Block groups given to volumes: named by the table, so that a retry is answered with the same ones. Members that it lost are replaced.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_common::limits::GROUP_CAPACITY_BYTES;
use holdfast_common::{DiskId, Epoch, GroupId, Incarnation, NodeId, VolumeId};

use holdfast_proto::cluster::{AllocateGroups, ClusterReply, GroupRecord, MemberRecord, ReplaceMember, RetireGroups};
use holdfast_proto::control::{Group, GroupMember, VolumeState};

use super::{ClusterState, GroupInfo, Member, Refusal, Volumes};

/// Count of block groups on each set of disks, over all volumes. Sets are bounded by the disks, groups are not: placement reads these.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct DiskSets(BTreeMap<Vec<Member>, u64>);

impl DiskSets {
    pub(super) fn of(volumes: &Volumes) -> Self {
        // Equal groups share an address, which is much faster to compare.
        let mut distinct: BTreeMap<*const GroupInfo, (&GroupInfo, i64)> = BTreeMap::new();
        for group in volumes.values().flat_map(|volume| volume.groups.values()) {
            distinct.entry(std::ptr::from_ref(group)).or_insert((group, 0)).1 += 1;
        }
        let mut sets = Self::default();
        distinct.into_values().for_each(|(group, count)| sets.count(group, count));
        sets
    }

    /// Counts a group in, or out.
    pub(super) fn count(&mut self, group: &GroupInfo, change: i64) {
        if !group.is_local() {
            return;
        }
        let mut set = group.members.clone();
        set.sort();
        let count = self.0.remove(&set).unwrap_or(0).saturating_add_signed(change);
        if count > 0 {
            self.0.insert(set, count);
        }
    }
}

/// A block group as records carry it.
pub(crate) fn group_record(group: GroupId, info: &GroupInfo) -> GroupRecord {
    let members = info.members.iter().map(|m| MemberRecord { disk: m.disk.0, node: m.node.0 }).collect();
    GroupRecord { group: group.0, members, epoch: info.replaced.0, layout: info.layout }
}

/// A block group as the state keeps it.
pub(crate) fn group_of(record: &GroupRecord) -> GroupInfo {
    GroupInfo {
        members: record.members.iter().map(member_of).collect(),
        replaced: Epoch(record.epoch),
        layout: record.layout,
    }
}

fn member_of(record: &MemberRecord) -> Member {
    Member { disk: DiskId(record.disk), node: NodeId(record.node) }
}

impl GroupInfo {
    /// The group as its table gets it.
    pub(crate) fn to_message(&self, id: GroupId) -> Group {
        let members = self.members.iter().map(|m| GroupMember { disk: m.disk.0, node: m.node.0 }).collect();
        Group { group: id.0, members, capacity_bytes: GROUP_CAPACITY_BYTES, layout: self.layout }
    }

    /// Whether its id is below the bound of its layout.
    pub(crate) fn is_below(&self, id: GroupId, bounds: &[u64]) -> bool {
        bounds.get(self.layout as usize).is_some_and(|bound| id.0 < *bound)
    }
}

impl ClusterState {
    pub(super) fn allocate_groups(&mut self, command: AllocateGroups) -> Result<ClusterReply, Refusal> {
        let volume = VolumeId(command.volume);
        self.living_volume(volume, Incarnation(command.incarnation))?;
        let info = self.volumes.get(&volume).ok_or(Refusal::NoSuchVolumeId(volume))?;
        let mut next = info.next_group;
        let mut fresh = BTreeMap::new();
        let mut answer = Vec::with_capacity(command.groups.len());
        for record in &command.groups {
            let group = GroupId(record.group);
            if let Some(known) = info.groups.get(&group).or_else(|| info.retired_groups.get(&group)) {
                answer.push(group_record(group, known));
                continue;
            }
            if group != next {
                return Err(Refusal::GroupGap(group));
            }
            let made = group_of(record);
            let layout = info.storage.layout(made.layout).ok_or(Refusal::NoSuchLayout(made.layout))?;
            if layout.is_local() || made.members != [Member::of_store(layout.store)] {
                self.check_members(group, &made.members, layout.width() as usize)?;
            }
            answer.push(record.clone());
            fresh.insert(group, made);
            next = GroupId(group.0 + 1);
        }
        self.count_in(&fresh);
        let info = self.living_volume(volume, Incarnation(command.incarnation))?;
        info.groups.extend(fresh);
        info.next_group = next;
        Ok(ClusterReply { volume: volume.0, groups: answer, ..ClusterReply::default() })
    }

    /// Notes that these groups need their disks.
    pub(super) fn count_in(&mut self, groups: &BTreeMap<GroupId, GroupInfo>) {
        groups.values().for_each(|group| self.disk_sets.count(group, 1));
        let given: BTreeSet<DiskId> =
            groups.values().flat_map(|group| &group.members).map(|member| member.disk).collect();
        given.into_iter().for_each(|disk| self.resume_drain(disk));
    }

    /// Retirement is final within an incarnation, so the command may come late or twice.
    pub(super) fn retire_groups(&mut self, command: &RetireGroups) -> ClusterReply {
        let found = self.volumes.get_mut(&VolumeId(command.volume));
        if let Some(info) = found.filter(|info| info.incarnation.0 == command.incarnation) {
            let retired = info.groups.take_if(|id, group| group.is_below(id, &command.below));
            retired.values().for_each(|group| self.disk_sets.count(group, -1));
            info.retired_groups.extend(retired);
        }
        ClusterReply { volume: command.volume, ..ClusterReply::default() }
    }

    fn check_members(&self, group: GroupId, members: &[Member], width: usize) -> Result<(), Refusal> {
        let distinct: BTreeSet<DiskId> = members.iter().map(|m| m.disk).collect();
        if members.len() == width && distinct.len() == width && members.iter().all(|member| self.is_known(member)) {
            Ok(())
        } else {
            Err(Refusal::BadMembers(group))
        }
    }

    fn is_known(&self, member: &Member) -> bool {
        self.nodes.get(&member.node).is_some_and(|node| node.disks.contains_key(&member.disk))
    }

    /// Notes the disk that serves a slot from now on. No disk stands twice in a group: one that stands at another slot here has none there, as the
    /// table knows better, and the two change places.
    pub(super) fn replace_member(&mut self, command: &ReplaceMember) -> Result<ClusterReply, Refusal> {
        let (volume, group, epoch) = (VolumeId(command.volume), GroupId(command.group), Epoch(command.epoch));
        let taken = command.member.as_ref().map(member_of).filter(|member| self.is_known(member));
        let info = self.living_volume(volume, Incarnation(command.incarnation))?;
        let known = info.groups.get_mut(&group).ok_or(Refusal::NoSuchGroup(group))?;
        let slot = usize::try_from(command.slot).ok().filter(|slot| *slot < known.members.len());
        let (Some(taken), Some(slot)) = (taken, slot) else { return Err(Refusal::BadMembers(group)) };
        if epoch < known.replaced {
            return Err(Refusal::OlderEpoch { group, known: known.replaced, got: epoch });
        }
        let before = known.clone();
        match known.members.iter().position(|member| member.disk == taken.disk) {
            Some(other) => known.members.swap(slot, other),
            None => known.members[slot] = taken,
        }
        known.replaced = epoch;
        let after = known.clone();
        self.disk_sets.count(&before, -1);
        self.disk_sets.count(&after, 1);
        self.resume_drain(taken.disk);
        Ok(ClusterReply { volume: volume.0, ..ClusterReply::default() })
    }

    /// Takes a disk away from its node: it is in another one now, with all that it has.
    pub(super) fn move_disk(&mut self, disk: DiskId, to: NodeId) {
        self.nodes.values_mut().for_each(|node| node.disks.retain(|id, _| *id != disk));
        let has_it = |group: &GroupInfo| group.members.iter().any(|member| member.disk == disk);
        self.volumes.edit_all(
            |_, info| info.groups.values().chain(info.retired_groups.values()).any(has_it),
            |info| {
                for group in info.groups.values_mut().chain(info.retired_groups.values_mut()).filter(|it| has_it(it)) {
                    group.members.iter_mut().filter(|member| member.disk == disk).for_each(|member| member.node = to);
                }
            },
        );
        self.disk_sets = DiskSets::of(&self.volumes);
    }

    /// Sets of disks that block groups are on, with their counts of groups.
    pub fn disk_sets(&self) -> impl Iterator<Item = (&[Member], u64)> {
        self.disk_sets.0.iter().map(|(set, count)| (set.as_slice(), *count))
    }

    /// Count of block groups by member disk, over all volumes.
    #[must_use]
    pub fn groups_per_disk(&self) -> BTreeMap<DiskId, u64> {
        let mut counts = BTreeMap::new();
        for (set, count) in &self.disk_sets.0 {
            set.iter().for_each(|member| *counts.entry(member.disk).or_default() += count);
        }
        counts
    }

    /// Disks that are members of a block group, those of volumes that are being deleted left out.
    #[must_use]
    pub fn member_disks(&self) -> BTreeSet<DiskId> {
        self.members_of(|state| state != VolumeState::Deleting)
    }

    /// The same of the active volumes, and of those in some other states.
    pub(crate) fn members_of(&self, is_meant: impl Fn(VolumeState) -> bool) -> BTreeSet<DiskId> {
        let mut slots = self.groups_per_disk();
        for ((_, disk), count) in self.volumes.indexes.inactive_slots.iter().filter(|((state, _), _)| !is_meant(*state))
        {
            slots.entry(*disk).and_modify(|total| *total = total.saturating_sub(*count));
        }
        let disks = self.nodes.values().flat_map(|node| node.disks.keys().copied());
        disks.filter(|disk| slots.get(disk).is_some_and(|count| *count > 0)).collect()
    }
}
