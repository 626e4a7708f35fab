//! The redundancy of a 4+2 volume while a slot changes its disk.

use holdfast_common::limits::PROTOCOL_LEVEL;
use holdfast_proto::control::{GroupMember, ListVolumesRequest, Remainder, ReplaceMemberRequest, Vacancy};

use super::*;

/// One block group, whose first slot moves from its member to a seventh disk.
struct Move {
    rig: Rig,
    nodes: Vec<RegisterResponse>,
    volume: Volume,
    members: Vec<GroupMember>,
    next: GroupMember,
}

impl Move {
    fn begin() -> Self {
        let mut rig = Rig::new(Sabotage::None);
        let mut nodes = rig.populate();
        let volume = rig.active(&nodes);
        let VolmgrRequest::AllocateGroups(two) = groups(&volume) else { panic!() };
        let given = rig.call(VolmgrRequest::AllocateGroups(AllocateGroupsRequest { count: 1, ..two }));
        let Ok(VolmgrResponse::AllocateGroups(mut given)) = given else { panic!("{given:?}") };
        let spare = rig.register(Role::Datanode, 10, 1, 0).unwrap();
        let next = GroupMember { disk: spare.disks[0], node: spare.node };
        nodes.push(spare);
        let mut moving = Self { rig, nodes, volume, members: given.groups.remove(0).members, next };
        moving.report(|_| ());
        moving
    }

    /// All nodes are heard, and the table's leader reports the vacancy.
    fn report(&mut self, change: impl FnOnce(&mut TableReport)) {
        let mut request = self.rig.report_of(&self.nodes, true);
        let vacancy = Vacancy { group: 1, slot: 0, former: Some(self.members[0]), next: Some(self.next) };
        request.tables[0].vacancies = vec![vacancy];
        change(&mut request.tables[0]);
        for request in self.nodes[1..].iter().map(heartbeat).chain([request]) {
            self.rig.beat(HeartbeatRequest { protocol_level: PROTOCOL_LEVEL, ..request }).unwrap();
        }
    }

    /// The volume manager records the next disk, which the table does only later.
    fn record(&mut self) {
        let Volume { volume, incarnation, .. } = self.volume;
        let (taken, serves) = (Some(self.next), true);
        let told =
            ReplaceMemberRequest { volume, incarnation, group: 1, epoch: 3, taken, serves, ..Default::default() };
        self.rig.call(VolmgrRequest::ReplaceMember(told)).unwrap();
    }

    fn list(&mut self, stopping: &[GroupMember]) -> (Volume, Remainder) {
        let request = ListVolumesRequest { without: stopping.iter().map(|it| it.node).collect(), ..Default::default() };
        let Ok(VolmgrResponse::ListVolumes(mut page)) = self.rig.call(VolmgrRequest::ListVolumes(request)) else {
            panic!()
        };
        (page.volumes.remove(0), page.remainders.pop().unwrap_or_default())
    }

    fn without(&mut self, stopping: &[GroupMember]) -> (u32, bool, bool) {
        let Remainder { lost_shards, unreadable, awaits_moves, .. } = self.list(stopping).1;
        (lost_shards, unreadable, awaits_moves)
    }
}

#[test]
fn a_moving_slot_is_lost_with_either_of_its_disks() {
    let mut moving = Move::begin();
    let (members, next) = (moving.members.clone(), moving.next);
    for _ in 0..2 {
        assert_eq!(moving.without(&members[..3]), (3, true, true));
        assert_eq!(moving.without(&[next, members[1], members[2]]), (3, true, true));
        assert_eq!(moving.without(&[next, members[0], members[1]]), (2, false, false));
        moving.record();
    }
    moving.report(|report| report.vacancies.clear());
    assert_eq!(moving.without(&members[..3]), (2, false, false));
    assert_eq!(moving.without(&members[1..4]), (3, true, false));
}

#[test]
fn the_former_disk_stands_in_for_a_recorded_one_that_is_offline() {
    let mut moving = Move::begin();
    moving.record();
    moving.nodes.pop();
    moving.rig.pass(4_000);
    moving.report(|_| ());
    let members = moving.members.clone();
    assert_eq!(moving.list(&[]).0.survival.unwrap().data.unwrap().disks, 2);
    assert_eq!(moving.without(&members[..1]), (1, false, false));
    assert_eq!(moving.without(&members[1..3]), (2, false, false));
}

#[test]
fn no_disk_can_stop_while_a_table_has_not_reported_all_its_vacancies() {
    let mut moving = Move::begin();
    let next = moving.next;
    moving.report(|report| (report.vacancies, report.has_more_vacancies) = (Vec::new(), true));
    assert_eq!(moving.without(&[next]), (0, true, true));
    moving.rig.crash();
    for node in &moving.nodes {
        moving.rig.beat(heartbeat(node)).unwrap();
    }
    let (volume, remainder) = moving.list(&[next]);
    assert_eq!((volume.leader_node, remainder.lost_shards), (0, 1));
}
