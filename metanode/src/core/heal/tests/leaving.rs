//! Disks that are emptied while they serve (decision 15).

use super::*;
use crate::core::testing::assignment;
use holdfast_proto::control::TableAssignment;

impl World {
    /// The volume manager says whether a disk that serves is to be emptied.
    fn leaves(&mut self, (node, disk): Member, leaves: bool) {
        let leaving_disks = if leaves { vec![disk.0] } else { Vec::new() };
        let address = format!("there:{node}");
        let nodes = vec![Endpoint { node: node.0, address, alive: true, leaving_disks, ..Default::default() }];
        self.rig.known.learn(&HeartbeatResponse { nodes, ..Default::default() }, 0);
    }

    /// Up to the entry that would fill the slot, which is lost.
    fn until_told(&mut self) {
        loop {
            match self.healer.next(&self.rig.view(), &SECRET) {
                Step::Propose(_) => return self.healer.proposed(None, &self.rig.view()),
                Step::Ask(questions) => {
                    for (slot, question) in questions {
                        let answer = self.answer(question);
                        self.healer.answered(slot, answer, &self.rig.view());
                    }
                }
                Step::Wait | Step::Rest => self.rig.now_ms += ROUND_INTERVAL_MS,
            }
        }
    }

    fn lacks_nothing(&self) -> bool {
        let lacks =
            self.rig.table.chunks().groups().lacks(|slot, member| self.rig.known.health_in(VOLUME, slot, member));
        (lacks.open_slots, lacks.bare_groups, lacks.unreadable_groups) == (0, 0, 0)
    }
}

#[test]
fn a_disk_that_is_leaving_serves_until_another_has_its_shards() {
    let mut world = World::new(Sabotage::None);
    let chunks = world.write(100);
    world.leaves(MEMBER, true);
    world.run(1_000);
    assert_eq!(world.entries, [vacated(1), assigned(2, SPARE), filled(3)]);
    assert_eq!(world.shards[&SPARE.1], chunks.into_iter().collect());
    world.run(5_000);
    let groups = [1, 2].map(|group| world.rig.table.group(GroupId(group)).unwrap().slots[3].disk);
    assert_eq!((groups, world.entries.len()), ([SPARE.1.0; 2], 3));
}

#[test]
fn without_another_disk_or_another_whole_group_the_member_stays() {
    let mut world = World::new(Sabotage::None);
    world.write(1);
    world.spares.clear();
    world.leaves(MEMBER, true);
    world.run(100_000);
    assert!(world.entries.is_empty() && world.told.is_empty());
    // A disk of both groups is away: none of them is whole.
    world.spares.push(SPARE);
    world.heard(101, false, false);
    world.run(100_000);
    assert!(world.entries.is_empty());
    world.heard(101, true, false);
    world.run(61_000);
    assert_eq!(world.member(), SPARE.1);
}

/// It has some room, and not enough: it must not take turns with the disk that is leaving.
#[test]
fn a_disk_that_was_no_use_is_not_tried_again_before_something_changes() {
    let mut world = World::new(Sabotage::None);
    world.write(3);
    world.wanting.insert(2, Status::NoSpace);
    world.leaves(MEMBER, true);
    world.run(600_000);
    assert_eq!(world.entries, [vacated(1), assigned(2, SPARE), assigned(3, MEMBER), filled(4)]);
    world.wanting.clear();
    world.heard(109, true, false);
    world.run(61_000);
    assert_eq!(world.member(), SPARE.1);
}

#[test]
fn a_drain_that_is_taken_back_gives_the_slot_back() {
    let mut world = World::new(Sabotage::None);
    world.write(3);
    world.wanting.insert(2, Status::Busy);
    world.leaves(MEMBER, true);
    world.run(10_000);
    assert_eq!(world.entries, [vacated(1), assigned(2, SPARE)], "it does not go back while it is leaving");
    assert!(world.lacks_nothing());
    world.leaves(MEMBER, false);
    world.run(1_000);
    assert_eq!(world.entries[2..], [assigned(3, MEMBER), filled(4)]);
}

/// The next disk is lost in the middle, or when it had everything and the volume manager knew it, and there is no third one.
#[test]
fn a_slot_for_which_there_is_no_other_disk_goes_back_to_one_that_is_leaving() {
    for is_complete in [false, true] {
        let mut world = World::new(Sabotage::None);
        world.write(3);
        world.wanting.insert(2, Status::Busy);
        world.leaves(MEMBER, true);
        world.run(1_000);
        world.wanting.clear();
        if is_complete {
            world.until_told();
        }
        world.spares.clear();
        world.loses(SPARE);
        world.run(61_000);
        assert_eq!(world.entries[2..], [assigned(3, MEMBER), filled(4)]);
    }
}

/// It does not know yet that the disk is leaving.
#[test]
fn a_metanode_that_was_told_nothing_gives_no_slot_back() {
    let mut world = World::new(Sabotage::None);
    world.write(3);
    world.wanting.insert(2, Status::Busy);
    world.leaves(MEMBER, true);
    world.run(1_000);
    world.rig.known = Known::recalled(world.rig.known.record());
    world.healer.follow(Term(2));
    world.run(100_000);
    assert_eq!(world.entries.len(), 2);
    world.wanting.clear();
    world.run(61_000);
    assert_eq!(world.member(), SPARE.1);
}

#[test]
fn a_lost_disk_is_replaced_before_a_slot_of_the_same_group_leaves_another() {
    let mut world = World::new(Sabotage::None);
    world.write(3);
    let lost = (NodeId(102), DiskId(12));
    world.heard(108, true, false);
    world.spares = vec![SPARE, (NodeId(108), DiskId(18))];
    world.leaves(MEMBER, true);
    world.loses(lost);
    world.run(61_000);
    let slot_of = |op: &Op| match op {
        Op::VacateSlot(VacateSlot { slot, .. }) | Op::AssignSlot(AssignSlot { slot, .. }) => *slot,
        Op::FillSlot(FillSlot { slot, .. }) => *slot,
        other => panic!("{other:?}"),
    };
    assert_eq!(world.entries.iter().map(slot_of).collect::<Vec<_>>(), [1, 1, 1, 3, 3, 3]);
    assert!(world.lacks_nothing() && world.member() != MEMBER.1);
}

#[test]
fn a_slot_that_moves_for_balance_leaves_its_disk_alone_and_the_others_stay() {
    let mut world = World::new(Sabotage::None);
    world.write(100);
    let told = |moves| {
        let table = TableAssignment { moves, ..assignment() };
        HeartbeatResponse { tables: vec![table], ..Default::default() }
    };
    let step = SlotMove { group: 1, slot: 3, disk: MEMBER.1.0 };
    world.rig.known.learn(&told(vec![step]), 0);
    world.wanting.insert(2, Status::Busy);
    world.run(10_000);
    assert_eq!(world.entries, [vacated(1), assigned(2, SPARE)], "it does not go back while it moves");
    assert!(world.lacks_nothing());
    world.wanting.clear();
    world.run(61_000);
    let members = [1, 2].map(|group| world.rig.table.group(GroupId(group)).unwrap().slots[3].disk);
    assert_eq!(members, [SPARE.1.0, MEMBER.1.0]);
    world.rig.known.learn(&told(vec![]), 0);
    world.run(61_000);
    assert_eq!(world.entries.len(), 3);
}
