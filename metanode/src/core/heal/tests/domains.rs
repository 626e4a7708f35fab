//! Two slots of a group that are open at once get no disks of one failure domain (D9).

use super::*;

/// The member of slot 4, and a second spare disk.
const OTHER: Member = (NodeId(105), DiskId(15));
const SECOND_SPARE: Member = (NodeId(108), DiskId(18));

impl World {
    /// Members of the first group on the host that has two nodes.
    fn twins_count(&self) -> usize {
        let slots = self.rig.table.group(SLOT.0).unwrap().slots;
        slots.iter().filter(|slot| self.twins.contains(&NodeId(slot.node))).count()
    }
}

#[test]
fn a_choice_is_asked_for_again_when_another_slot_has_got_a_disk_since() {
    let twins_count = |sabotage| {
        let mut world = World::new(sabotage);
        world.heard(SECOND_SPARE.0.0, true, false);
        (world.spares, world.twins) = (Vec::new(), Vec::new());
        [MEMBER, OTHER].into_iter().for_each(|member| world.loses(member));
        world.run(1_000);
        (world.spares, world.twins) = (vec![SPARE, SECOND_SPARE], vec![SPARE.0, SECOND_SPARE.0]);
        world.run(200_000);
        world.twins_count()
    };
    assert_eq!([Sabotage::None, Sabotage::StaleChoicesTaken].map(twins_count), [1, 2]);
}

#[test]
fn no_slot_gets_a_disk_beside_the_former_member_of_another_which_may_come_back() {
    let twins_count = |sabotage| {
        let mut world = World::new(sabotage);
        world.spares.clear();
        [MEMBER, OTHER].into_iter().for_each(|member| world.loses(member));
        world.run(1_000);
        // The first slot that asks is not that of the spare's twin.
        (world.spares, world.twins) = (vec![SPARE], vec![SPARE.0, OTHER.0]);
        world.run(200_000);
        world.returns(OTHER);
        world.run(200_000);
        world.twins_count()
    };
    assert_eq!([Sabotage::None, Sabotage::FormersUncounted].map(twins_count), [1, 2]);
}
