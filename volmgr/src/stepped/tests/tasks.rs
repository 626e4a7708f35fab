//! Disks that are emptied, as people and metanodes hear of them.

use holdfast_proto::control::{
    CancelTaskRequest, DrainRequest, GroupMember, LeavingDisk, ReplaceMemberRequest, SetHealingRequest, Task, TaskState,
};

use super::*;

impl Rig {
    fn drain(&mut self, node: u64) -> Result<Task, Denial> {
        match self.call(VolmgrRequest::Drain(DrainRequest { node, ..Default::default() }))? {
            VolmgrResponse::Task(task) => Ok(task),
            other => panic!("{other:?}"),
        }
    }

    fn cancel(&mut self, task: u64) -> TaskState {
        match self.call(VolmgrRequest::CancelTask(CancelTaskRequest { task })).unwrap() {
            VolmgrResponse::Task(task) => task.state(),
            other => panic!("{other:?}"),
        }
    }

    fn task(&mut self) -> Task {
        match self.call(VolmgrRequest::ListTasks).unwrap() {
            VolmgrResponse::ListTasks(list) => list.tasks.last().unwrap().clone(),
            other => panic!("{other:?}"),
        }
    }

    /// The table's leader says what it needs a disk for; `None`: it knows nothing of a drain.
    fn needs(&mut self, nodes: &[RegisterResponse], groups_count: u64, needed: Option<(u64, u64, u64)>) {
        let mut report = self.report_of(nodes, true);
        let leaving = needed.map(|(disk, places_count, bytes)| LeavingDisk { disk, places_count, bytes });
        report.tables[0] =
            TableReport { leaving: leaving.into_iter().collect(), groups_count, ..report.tables[0].clone() };
        self.beat(report).unwrap();
    }

    fn leaving(&mut self, asker: &RegisterResponse) -> Vec<u64> {
        let endpoints = self.beat(heartbeat(asker)).unwrap().nodes;
        endpoints.into_iter().flat_map(|endpoint| endpoint.leaving_disks).collect()
    }
}

#[test]
fn a_drain_ends_when_the_record_and_every_table_have_done_without_its_disks() {
    let mut rig = Rig::new(Sabotage::None);
    let nodes = rig.populate();
    let volume = rig.active(&nodes);
    let given = match rig.call(groups(&volume)).unwrap() {
        VolmgrResponse::AllocateGroups(given) => given.groups,
        other => panic!("{other:?}"),
    };
    let (leaving, disk) = (nodes[8].clone(), nodes[8].disks[0]);
    let refused = rig.drain(leaving.node).unwrap_err();
    assert!(refused.is_final(), "{}", refused.detail);
    assert_eq!(
        refused.detail,
        "volume 'demo' (4+2) needs 6 disks, but only 5 writable disks would remain; add datanodes first"
    );
    let spare = rig.register(Role::Datanode, 10, 1, 0).unwrap();
    let begun = rig.drain(leaving.node).unwrap();
    assert_eq!((begun.state(), begun.disks, begun.places_count), (TaskState::Running, vec![disk], given.len() as u64));
    assert_eq!(rig.drain(leaving.node).unwrap().task, begun.task, "it was asked for twice");
    assert_eq!(rig.leaving(&nodes[0]), [disk]);

    let groups_count = given.len() as u64;
    rig.needs(&nodes, groups_count, None);
    assert_eq!(rig.task().held_back, "", "it was asked a moment ago");
    rig.now.wall_ns += 11_000_000_000;
    assert!(rig.task().held_back.contains("have not yet reported"), "{}", rig.task().held_back);
    rig.needs(&nodes, groups_count, Some((disk, 0, 0)));
    assert_eq!(rig.task().state(), TaskState::Running, "it stands in the record");
    rig.needs(&nodes, groups_count, Some((disk, 2, 9)));
    for group in &given {
        let slot = group.members.iter().position(|member| member.disk == disk).unwrap();
        let taken = Some(GroupMember { disk: spare.disks[0], node: spare.node });
        let request = ReplaceMemberRequest {
            volume: volume.volume,
            incarnation: volume.incarnation,
            group: group.group,
            epoch: 3,
            slot: u32::try_from(slot).unwrap(),
            present: vec![],
            avoid: vec![],
            taken,
            serves: true,
        };
        rig.call(VolmgrRequest::ReplaceMember(request)).unwrap();
    }
    rig.needs(&nodes, groups_count - 1, Some((disk, 0, 0)));
    assert_eq!(rig.task().state(), TaskState::Running, "the table does not know all of its groups");
    rig.needs(&nodes, groups_count, Some((disk, 1, 5)));
    assert_eq!((rig.task().state(), rig.task().places_left, rig.task().bytes_left), (TaskState::Running, 1, 5));
    rig.crash();
    rig.needs(&nodes, groups_count, Some((disk, 0, 0)));
    assert_eq!(rig.task().state(), TaskState::Done);
    assert_eq!(rig.leaving(&nodes[0]), [disk], "it stays out of use");
    assert_eq!((rig.cancel(begun.task), rig.leaving(&nodes[0])), (TaskState::Cancelled, vec![]));
}

#[test]
fn the_pace_of_a_drain_tells_when_it_will_be_over() {
    let mut rig = Rig::new(Sabotage::None);
    let nodes = rig.populate();
    let volume = rig.active(&nodes);
    rig.call(groups(&volume)).unwrap();
    rig.register(Role::Datanode, 10, 1, 0).unwrap();
    rig.drain(nodes[8].node).unwrap();
    for left in [100, 90, 80, 70] {
        rig.needs(&nodes, 99, Some((nodes[8].disks[0], 1, left * GIB)));
        rig.pass(10_000);
    }
    let task = rig.task();
    assert_eq!((task.bytes_left, task.bytes_per_s, task.left_ms), (70 * GIB, GIB, Some(70_000)));
}

#[test]
fn what_cannot_be_drained_is_said_and_changes_nothing() {
    let mut rig = Rig::new(Sabotage::None);
    let nodes = rig.populate();
    for (request, said) in [
        (DrainRequest { node: nodes[0].node, disk: 0, ..Default::default() }, "is not a datanode"),
        (DrainRequest { node: 99, disk: 0, ..Default::default() }, "node 99 is not known"),
        (DrainRequest { node: 0, disk: 99, ..Default::default() }, "no disk 99"),
    ] {
        let refused = rig.call(VolmgrRequest::Drain(request)).unwrap_err();
        assert!(refused.is_final() && refused.detail.contains(said), "{}", refused.detail);
    }
    assert_eq!(rig.leaving(&nodes[0]), [0_u64; 0]);
}

#[test]
fn a_balance_that_is_cancelled_moves_nothing_until_it_is_wanted_again() {
    let mut rig = Rig::new(Sabotage::None);
    let mut nodes = rig.populate();
    let volume = rig.active(&nodes);
    let groups_count = 16;
    let (volume, incarnation) = (volume.volume, volume.incarnation);
    let wanted = AllocateGroupsRequest { volume, incarnation, count: 16, first_group: 1, layout: 0, open_count: 0 };
    rig.call(VolmgrRequest::AllocateGroups(wanted)).unwrap();
    nodes.push(rig.register(Role::Datanode, 10, 1, 0).unwrap());
    let moves = |rig: &mut Rig| {
        for _ in 0..6 {
            nodes.iter().for_each(|node| drop(rig.beat(heartbeat(node)).unwrap()));
            rig.needs(&nodes, groups_count, None);
            rig.pass(500);
        }
        rig.beat(heartbeat(&nodes[0])).unwrap().tables[0].moves.len()
    };
    let set = |rig: &mut Rig, is_off| {
        let request = SetHealingRequest { balance_off: Some(is_off), ..SetHealingRequest::default() };
        rig.call(VolmgrRequest::SetHealing(request)).unwrap();
    };
    assert!(moves(&mut rig) > 0);
    set(&mut rig, true);
    assert_eq!(moves(&mut rig), 0);
    rig.crash();
    assert_eq!(moves(&mut rig), 0);
    set(&mut rig, false);
    assert!(moves(&mut rig) > 0);
}
