//! Places of things: block groups, node addresses, and which disks failed lately and are avoided for a while. Pure.
//!
//! Groups and addresses come from the table's leader, which learns addresses from the volume manager. What the volume
//! manager thinks of a node is a preference: a member that it calls dead is used when there are too few others, because this
//! client may reach it all the same.

mod paths;
mod stores;
mod zones;

use crate::core::Moment;
use bytes::Bytes;
use holdfast_common::{Backoff, DiskId, GroupId, NodeId};
use holdfast_proto::control::Endpoint;
use holdfast_proto::meta::{BlockGroup, ChunkRecord, GroupSlot, GroupState, NodeAddress};
pub(crate) use paths::PROBE_TIMEOUT;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
pub(crate) use zones::Home;

/// First time a failing disk is left out; doubles with each further failure.
const AVOID_FIRST: Duration = Duration::from_millis(250);
/// Longest time a failing disk is left out: so long after its return it is used again at the latest.
const AVOID_MAX: Duration = Duration::from_secs(5);
/// A disk that failed so often in a row is out of this client's reach.
const UNREACHED_FAILURES_MIN: u32 = 3;
/// For so long after it should have been asked again: nobody may need it.
const UNREACHED_TIME: Duration = Duration::from_secs(30);
/// Time for which a disk is left alone that others outran.
const OUTRUN_PAUSE: Duration = Duration::from_secs(1);
/// Time for which a disk without space is not asked.
const FULL_PAUSE: Duration = Duration::from_secs(1);

#[derive(Clone, Debug)]
struct NodePlace {
    address: SocketAddr,
    /// In the volume manager's opinion, as are the disks below.
    alive: bool,
    failed_disks: Vec<u64>,
    full_disks: Vec<u64>,
    slow_disks: Vec<u64>,
    zone: String,
}

#[derive(Clone, Copy, Debug, Default)]
struct Health {
    failures: u32,
    pauses: Option<Backoff>,
    failing_since: Option<Moment>,
    avoid_until: Moment,
}

/// Place of a shard: slot, disk, and the address to send to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Member {
    pub(crate) slot: u8,
    pub(crate) disk: DiskId,
    pub(crate) node: NodeId,
    pub(crate) address: SocketAddr,
    /// The volume manager thinks that node and disk serve.
    pub(crate) alive: bool,
    /// The volume manager thinks that the disk takes no more data.
    pub(crate) full: bool,
    /// The disk takes far longer than others.
    pub(crate) slow: bool,
    /// This client has a zone, and the node is not in it.
    pub(crate) is_remote: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Members {
    groups: BTreeMap<GroupId, Arc<BlockGroup>>,
    /// Groups that take chunks, by layout and in a stable order.
    open: BTreeMap<u32, Vec<GroupId>>,
    nodes: BTreeMap<NodeId, NodePlace>,
    /// The addresses as datanodes accept them from a restricted credential.
    sealed_nodes: BTreeMap<NodeId, Bytes>,
    /// The datanodes that serve each object store.
    stores: BTreeMap<u64, Vec<u64>>,
    /// Shifts the choice among them.
    store_turn: u64,

    /// Every change of groups up to this number is known.
    changes: u64,
    /// Of addresses and liveness, as the table told them last: equal for equal ones, not ordered.
    nodes_version: u64,
    health: BTreeMap<DiskId, Health>,
    /// Nodes that are avoided until they answer a probe.
    suspects: BTreeMap<NodeId, paths::Suspect>,
    /// Disks that had no room for some write, and how long they are taken for full.
    full_until: BTreeMap<DiskId, Moment>,
    refused: Option<zones::Refused>,
    home: Home,
    /// The zone that follows from `home`; empty if there is none.
    zone: String,
}

impl Members {
    pub(crate) fn learn_endpoints(&mut self, endpoints: &[Endpoint]) {
        for endpoint in endpoints {
            if let Ok(address) = endpoint.address.parse() {
                let Endpoint { alive, failed_disks, full_disks, slow_disks, zone, .. } = endpoint.clone();
                let place = NodePlace { address, alive, failed_disks, full_disks, slow_disks, zone };
                self.nodes.insert(NodeId(endpoint.node), place);
            }
        }
        self.find_zone();
    }

    /// Learns a page of groups that changed.
    pub(crate) fn learn_groups(&mut self, groups: Vec<BlockGroup>) {
        for group in groups {
            let id = GroupId(group.group);
            if let Some(open) = self.groups.get(&id).and_then(|former| self.open.get_mut(&former.layout))
                && let Ok(at) = open.binary_search(&id)
            {
                open.remove(at);
            }
            if group.state == i32::from(GroupState::GroupOpen) {
                let open = self.open.entry(group.layout).or_default();
                open.insert(open.partition_point(|other| *other < id), id);
            }
            self.groups.insert(id, Arc::new(group));
        }
    }

    /// Learns a page of addresses.
    pub(crate) fn learn_nodes(&mut self, nodes: &[NodeAddress]) {
        for node in nodes {
            self.sealed_nodes.extend((!node.sealed.is_empty()).then(|| (NodeId(node.node), node.sealed.clone())));
            self.stores.extend((!node.servers.is_empty()).then(|| (node.node, node.servers.clone())));
            if let Ok(address) = node.address.parse() {
                let NodeAddress { alive, failed_disks, full_disks, slow_disks, zone, .. } = node.clone();
                let place = NodePlace { address, alive, failed_disks, full_disks, slow_disks, zone };
                self.nodes.insert(NodeId(node.node), place);
            }
        }
        self.find_zone();
    }

    /// All pages of groups up to this change are known.
    pub(crate) fn knows_groups(&mut self, changes: u64) {
        self.changes = self.changes.max(changes);
    }

    /// All pages of addresses are known, as of this version.
    pub(crate) fn knows_nodes(&mut self, version: u64) {
        self.nodes_version = version;
    }

    /// Whether an answer speaks of groups or addresses that are not known.
    pub(crate) fn is_behind(&self, changes: u64, nodes_version: u64) -> bool {
        changes > self.changes || nodes_version != self.nodes_version
    }

    pub(crate) fn address(&self, node: NodeId) -> Option<SocketAddr> {
        self.nodes.get(&node).map(|n| n.address)
    }

    pub(crate) fn sealed_address(&self, node: NodeId) -> Option<Bytes> {
        self.sealed_nodes.get(&node).cloned()
    }

    pub(crate) fn open_groups(&self, layout: u32) -> &[GroupId] {
        self.open.get(&layout).map_or(&[], Vec::as_slice)
    }

    pub(crate) fn group(&self, group: GroupId) -> Option<&Arc<BlockGroup>> {
        self.groups.get(&group)
    }

    /// The members of a group that a new chunk may use now, best first (R12): with an address and not avoided. At least `wanted`
    /// of those thought alive and not full if there are so many; otherwise the others, too. A single slow one is worth a narrower stripe.
    pub(crate) fn usable(&self, group: &BlockGroup, wanted: usize, now: Moment) -> Vec<Member> {
        let mut members = self.all(group);
        members.retain(|member| !self.is_suspect(member, now));
        let is_good = |member: &Member| member.alive && !member.full;
        if members.iter().filter(|member| is_good(member)).count() >= wanted {
            members.retain(is_good);
        }
        let quick_count = members.iter().filter(|member| !member.slow).count();
        if quick_count >= wanted && quick_count + 1 >= group.slots.len() {
            members.retain(|member| !member.slow);
        }
        members
    }

    pub(crate) fn all(&self, group: &BlockGroup) -> Vec<Member> {
        (0u8..).zip(&group.slots).filter_map(|(slot, at)| self.member(slot, DiskId(at.disk), NodeId(at.node))).collect()
    }

    fn member(&self, slot: u8, disk: DiskId, node: NodeId) -> Option<Member> {
        let place = self.nodes.get(&node)?;
        let (alive, full) = (place.alive && !place.failed_disks.contains(&disk.0), place.full_disks.contains(&disk.0));
        let (slow, is_remote) = (place.slow_disks.contains(&disk.0), !self.zone.is_empty() && place.zone != self.zone);
        (disk.0 != 0).then_some(Member { slot, disk, node, address: place.address, alive, full, slow, is_remote })
    }

    /// Place of shard `shard` of a chunk, if its slot and node are known. Without a member its former disk has it, and while that is out
    /// of reach the next one may: it is asked when others do not suffice.
    pub(crate) fn locate(&self, chunk: &ChunkRecord, shard: usize) -> Option<Member> {
        let slot = *chunk.slots.get(shard)?;
        let at = self.groups.get(&GroupId(chunk.group))?.slots.get(usize::from(slot))?;
        if holdfast_proto::stores::is_store(at.disk) {
            return self.locate_object(chunk, at.disk);
        }
        let former = || self.member(slot, DiskId(at.former_disk), NodeId(at.former_node));
        let next = || {
            self.member(slot, DiskId(at.next_disk), NodeId(at.next_node)).map(|next| Member { alive: false, ..next })
        };
        let member = self.member(slot, DiskId(at.disk), NodeId(at.node));
        member.or_else(|| former().filter(|former| former.alive)).or_else(next).or_else(former)
    }

    /// Whether a read should turn to other members first.
    pub(crate) fn is_doubtful(&self, member: &Member, now: Moment) -> bool {
        !member.is_store() && (!member.alive || member.slow || self.is_suspect(member, now))
    }

    /// Disks that have failed again and again, up to a moment ago.
    pub(crate) fn unreached(&self, now: Moment) -> Vec<u64> {
        let is_unreached =
            |health: &Health| health.failures >= UNREACHED_FAILURES_MIN && now < health.avoid_until + UNREACHED_TIME;
        self.health.iter().filter(|(_, health)| is_unreached(health)).map(|(disk, _)| disk.0).collect()
    }

    fn is_suspect(&self, member: &Member, now: Moment) -> bool {
        self.suspects.contains_key(&member.node) || self.is_avoided(member.disk, now)
    }

    fn is_avoided(&self, disk: DiskId, now: Moment) -> bool {
        self.health.get(&disk).is_some_and(|health| now < health.avoid_until)
    }

    pub(crate) fn failed(&mut self, disk: DiskId, now: Moment) {
        let entry = self.health.entry(disk).or_default();
        let pause = entry.pauses.get_or_insert(Backoff::new(AVOID_FIRST, AVOID_MAX)).next_pause();
        entry.failures = entry.failures.saturating_add(1);
        entry.failing_since.get_or_insert(now);
        entry.avoid_until = now + pause;
    }

    /// It answers, and too late.
    pub(crate) fn outrun(&mut self, disk: DiskId, now: Moment) {
        let health = self.health.entry(disk).or_default();
        health.avoid_until = health.avoid_until.max(now + OUTRUN_PAUSE);
    }

    pub(crate) fn full(&mut self, disk: DiskId, now: Moment) {
        self.health.entry(disk).or_default().avoid_until = now + FULL_PAUSE;
        self.full_until.insert(disk, now + FULL_PAUSE);
    }

    /// Whether some group of a layout has this many members, within reach or not, whose disks serve and are neither of these, which were full for
    /// one write, nor were full for any within the last second.
    pub(crate) fn have_room(&self, layout: u32, wanted: usize, full: &BTreeSet<DiskId>, now: Moment) -> bool {
        let was_full = |disk| full.contains(&disk) || self.full_until.get(&disk).is_some_and(|until| now < *until);
        let has_room = |slot: &&GroupSlot| {
            let disk = DiskId(slot.disk);
            // A node whose address is yet to be learnt may have room.
            let place = self.nodes.get(&NodeId(slot.node));
            disk.0 != 0
                && !was_full(disk)
                && !place
                    .is_some_and(|place| place.failed_disks.contains(&disk.0) || place.full_disks.contains(&disk.0))
        };
        self.groups_of(layout).map(|group| group.slots.iter().filter(has_room).count()).any(|count| count >= wanted)
    }

    pub(crate) fn works(&mut self, disk: DiskId) {
        self.health.remove(&disk);
    }

    /// Whether [`Self::works`] would change anything.
    pub(crate) fn has_complaint(&self, disk: DiskId) -> bool {
        self.health.contains_key(&disk)
    }

    pub(crate) fn groups_of(&self, layout: u32) -> impl Iterator<Item = &BlockGroup> {
        self.open_groups(layout).iter().filter_map(|id| self.groups.get(id)).map(|group| &**group)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn members() -> (Members, BlockGroup) {
        let mut members = Members::default();
        let group = BlockGroup {
            group: 1,
            slots: (1..=3).map(|i| GroupSlot { disk: i, node: 10 + i, ..GroupSlot::default() }).collect(),
            ..BlockGroup::default()
        };
        let nodes: Vec<_> = (11..=13).map(|node| address(node, node != 13)).collect();
        members.learn_groups(vec![group.clone()]);
        members.learn_nodes(&nodes);
        (members, group)
    }

    #[test]
    fn failing_disks_take_no_new_chunks_until_they_work() {
        let (mut members, group) = members();
        let slots = |members: &Members, at| members.usable(&group, 2, at).iter().map(|m| m.slot).collect::<Vec<_>>();
        let now = Moment(0);
        assert_eq!(slots(&members, now), [0, 1]);
        members.failed(DiskId(1), now);
        assert_eq!(slots(&members, now + AVOID_FIRST), [0, 1]);
        members.failed(DiskId(1), now);
        assert!(!slots(&members, now + AVOID_FIRST).contains(&0));
        members.works(DiskId(1));
        assert_eq!(slots(&members, now), [0, 1]);
    }

    fn address(node: u64, alive: bool) -> NodeAddress {
        NodeAddress { node, address: format!("127.0.0.1:{node}"), alive, ..NodeAddress::default() }
    }

    #[test]
    fn disks_that_are_out_of_service_or_full_are_left_out_while_enough_others_are_there() {
        let (mut members, group) = members();
        let failed = NodeAddress { failed_disks: vec![1], ..address(11, true) };
        let full = NodeAddress { full_disks: vec![2], ..address(12, true) };
        members.learn_nodes(&[failed, full, address(13, true)]);
        let disks = |members: &Members, wanted| -> Vec<u64> {
            members.usable(&group, wanted, Moment(0)).iter().map(|member| member.disk.0).collect()
        };
        assert_eq!((disks(&members, 1), disks(&members, 2)), (vec![3], vec![1, 2, 3]));
        let doubtful =
            members.all(&group).iter().map(|member| members.is_doubtful(member, Moment(0))).collect::<Vec<_>>();
        assert_eq!(doubtful, [true, false, false], "a full disk is read as any other");
        let slow = NodeAddress { slow_disks: vec![2], ..address(12, true) };
        members.learn_nodes(&[address(11, true), slow]);
        assert_eq!((disks(&members, 2), disks(&members, 3)), (vec![1, 3], vec![1, 2, 3]));
        assert!(members.is_doubtful(&members.all(&group)[1], Moment(0)), "others are quicker together");
        let slow = |disk: u64| NodeAddress { slow_disks: vec![disk], ..address(10 + disk, true) };
        members.learn_nodes(&[slow(1), slow(2)]);
        assert_eq!(disks(&members, 1), [1, 2, 3], "two slots less would cost more than they hold up");
    }

    #[test]
    fn a_member_that_the_volume_manager_calls_dead_is_used_when_too_few_are_left() {
        let (members, group) = members();
        let count = |wanted| members.usable(&group, wanted, Moment(0)).len();
        assert_eq!((count(2), count(3)), (2, 3));
    }

    #[test]
    fn groups_that_changed_take_the_place_of_what_was_known_of_them() {
        let (mut members, group) = members();
        assert_eq!(members.open_groups(0), [GroupId(1)]);
        let full = BlockGroup { state: GroupState::GroupFull.into(), ..group.clone() };
        members.learn_groups(vec![full, BlockGroup { group: 2, ..group.clone() }]);
        assert_eq!(members.open_groups(0), [GroupId(2)]);
        members.learn_groups(vec![group]);
        assert_eq!(members.open_groups(0), [GroupId(1), GroupId(2)]);
        members.knows_groups(5);
        members.knows_nodes(9);
        assert!(!members.is_behind(4, 9) && !members.is_behind(5, 9));
        assert!(members.is_behind(6, 9) && members.is_behind(5, 8));
    }

    #[test]
    fn a_group_in_an_unknown_state_takes_no_new_chunks() {
        let (mut members, group) = members();
        members.learn_groups(vec![BlockGroup { state: 999, ..group }]);
        assert_eq!(members.open_groups(0), []);
    }

    #[test]
    fn a_shard_is_located_through_its_chunks_slot_set() {
        let (members, _) = members();
        let chunk = ChunkRecord { group: 1, slots: vec![2, 0].into(), ..ChunkRecord::default() };
        assert_eq!(members.locate(&chunk, 0).map(|m| m.disk), Some(DiskId(3)));
        assert_eq!(members.locate(&chunk, 1).map(|m| m.disk), Some(DiskId(1)));
        assert_eq!(members.locate(&chunk, 2), None);
    }

    /// However often it fails: it is left out for at most so long, and one success makes it as good as new.
    #[test]
    fn a_disk_that_fails_again_and_again_is_looked_for_every_five_seconds() {
        let (mut members, group) = members();
        let mut now = Moment(0);
        let mut pauses = Vec::new();
        for _ in 0..50 {
            members.failed(DiskId(1), now);
            let back = |wait: &u32| !members.is_avoided(DiskId(1), now + Duration::from_millis(250) * *wait);
            let wait = (0..100).find(back).unwrap();
            pauses.push(250 * wait);
            now = now + Duration::from_millis(250) * wait;
        }
        assert_eq!(pauses[..6], [250, 500, 1000, 2000, 4000, 5000]);
        assert!(pauses[6..].iter().all(|pause| *pause == 5000));
        assert_eq!((members.unreached(now), members.unreached(now + UNREACHED_TIME)), (vec![1], vec![]));
        members.works(DiskId(1));
        members.failed(DiskId(1), now);
        assert_eq!(members.unreached(now), []);
        assert!(!members.is_avoided(DiskId(1), now + AVOID_FIRST));
        assert_eq!(members.usable(&group, 1, now + AVOID_FIRST).len(), 2);
    }

    #[test]
    fn a_disk_that_others_outran_is_left_alone_for_a_second_and_is_within_reach() {
        let (mut members, _) = members();
        (0..5).for_each(|_| members.outrun(DiskId(1), Moment(0)));
        assert!(members.is_avoided(DiskId(1), Moment(0)) && !members.is_avoided(DiskId(1), Moment(0) + OUTRUN_PAUSE));
        assert_eq!(members.unreached(Moment(0)), []);
    }

    #[test]
    fn a_full_disk_rests_for_a_second_and_has_not_failed() {
        let (mut members, _) = members();
        members.full(DiskId(1), Moment(0));
        assert!(members.is_avoided(DiskId(1), Moment(0)));
        let later = Moment(0) + FULL_PAUSE;
        assert!(!members.is_avoided(DiskId(1), later));
        members.failed(DiskId(1), later);
        assert!(!members.is_avoided(DiskId(1), later + AVOID_FIRST), "its first failure");
    }

    #[test]
    fn a_member_out_of_reach_may_have_room_and_a_full_or_failed_one_has_none() {
        let (mut members, mut group) = members();
        let (full, now) = (|disks: &[u64]| disks.iter().copied().map(DiskId).collect(), Moment(0));
        assert!(members.have_room(0, 3, &full(&[]), now), "also the one that is dead");
        assert!(members.have_room(0, 2, &full(&[1]), now) && !members.have_room(0, 3, &full(&[1]), now));
        members.learn_nodes(&[NodeAddress { failed_disks: vec![2], ..address(12, true) }]);
        assert!(members.have_room(0, 1, &full(&[1]), now) && !members.have_room(0, 2, &full(&[1]), now));
        members.learn_nodes(&[NodeAddress { full_disks: vec![3], ..address(13, true) }]);
        assert!(!members.have_room(0, 1, &full(&[1]), now));
        members.full(DiskId(1), now);
        assert!(!members.have_room(0, 1, &full(&[]), now) && members.have_room(0, 1, &full(&[]), now + FULL_PAUSE));
        members.full_until.clear();
        group.slots[0].node = 99;
        members.learn_groups(vec![group.clone()]);
        assert!(members.have_room(0, 1, &full(&[]), now), "one whose address is not known yet");
        // It may never be filled, and nothing can be written there before.
        group.slots[0] = GroupSlot { former_disk: 1, next_disk: 4, next_node: 99, ..GroupSlot::default() };
        members.learn_groups(vec![group]);
        assert!(!members.have_room(0, 1, &full(&[]), now), "a slot that is being filled");
    }

    #[test]
    fn a_slot_without_a_member_is_read_on_its_former_disk_or_on_the_next_and_written_on_neither() {
        let (mut members, mut group) = members();
        let chunk = ChunkRecord { group: 1, slots: vec![0].into(), ..ChunkRecord::default() };
        let read = |members: &Members| members.locate(&chunk, 0).map(|member| member.disk.0);
        let slot = GroupSlot { former_disk: 1, former_node: 11, next_disk: 2, next_node: 12, ..GroupSlot::default() };
        group.slots[0] = slot;
        members.learn_groups(vec![group.clone()]);
        assert_eq!(read(&members), Some(1));
        assert_eq!(members.all(&group).iter().map(|member| member.slot).collect::<Vec<_>>(), [1, 2]);
        members.learn_nodes(&[address(11, false)]);
        assert_eq!(read(&members), Some(2));
        group.slots[0] = GroupSlot { next_disk: 0, next_node: 0, ..slot };
        members.learn_groups(vec![group]);
        assert_eq!(read(&members), Some(1), "there is no other");
    }

    #[test]
    fn a_vacant_slot_and_one_of_an_unknown_node_are_no_members() {
        let (mut members, mut group) = members();
        group.slots[0].disk = 0;
        group.slots[1].node = 99;
        members.learn_groups(vec![group.clone()]);
        let slots: Vec<_> = members.all(&group).iter().map(|member| member.slot).collect();
        assert_eq!(slots, [2], "slots keep their numbers");
        let chunk = ChunkRecord { group: 1, slots: vec![0, 1, 2, 7].into(), ..ChunkRecord::default() };
        let found = [0, 1, 2, 3, 4].map(|shard| members.locate(&chunk, shard).map(|member| member.disk.0));
        assert_eq!(found, [None, None, Some(3), None, None]);
        assert_eq!(members.locate(&ChunkRecord { group: 5, ..chunk }, 2), None);
    }

    #[test]
    fn an_address_that_cannot_be_read_leaves_the_known_one() {
        let (mut members, _) = members();
        let known = members.address(NodeId(11));
        members.learn_nodes(&[NodeAddress { address: "nowhere".into(), ..address(11, true) }]);
        members.learn_endpoints(&[Endpoint { node: 11, address: String::new(), ..Endpoint::default() }]);
        assert!(known.is_some() && members.address(NodeId(11)) == known);
    }
}
