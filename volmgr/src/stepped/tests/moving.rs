//! Tables that change their metanodes.

use holdfast_common::{NodeId, ReplicaId};
use holdfast_proto::control::{LabelNodeRequest, RenewRequest, ReplaceMetanodeRequest};

use super::*;

fn replace(node: u64) -> VolmgrRequest {
    VolmgrRequest::ReplaceMetanode(ReplaceMetanodeRequest { node, by: 0, ..Default::default() })
}

/// Says that a metanode knows this plan to be carried out.
fn knows(volume: &Volume, node: &RegisterResponse, plan: u64) -> HeartbeatRequest {
    let report = TableReport { volume: volume.volume, incarnation: 1, plan, ..TableReport::default() };
    HeartbeatRequest { tables: vec![report], ..heartbeat(node) }
}

#[test]
fn a_metanode_gives_its_tables_up_when_a_majority_of_the_new_ones_knows() {
    let mut rig = Rig::new(Sabotage::None);
    let nodes = rig.populate();
    let volume = rig.active(&nodes);
    let refused = rig.call(replace(nodes[1].node)).unwrap_err();
    assert!(refused.to_string().contains("no other online metanode"), "{refused}");
    assert!(rig.call(replace(nodes[5].node)).unwrap_err().to_string().contains("is not a metanode"));
    let fourth = rig.register(Role::Metanode, 10, 1, 0).unwrap();
    let VolmgrResponse::ReplaceMetanode(moved) = rig.call(replace(nodes[1].node)).unwrap() else { panic!() };
    assert_eq!(moved.volumes, ["demo"]);
    let VolmgrResponse::ReplaceMetanode(again) = rig.call(replace(nodes[1].node)).unwrap() else { panic!() };
    assert_eq!(again.volumes, ["demo"], "it is on its way");

    let order = rig.beat(heartbeat(&fourth)).unwrap().tables.remove(0);
    let old = [&nodes[0], &nodes[1], &nodes[2]].map(|node| node.node);
    assert_eq!((order.plan, order.founders), (1, old.to_vec()));
    assert_eq!(order.voters, [old[0], old[2], fourth.node]);
    // The metanode that leaves knows the plan too, and drops nothing yet: it may lead.
    let drops = |rig: &mut Rig| rig.beat(heartbeat(&nodes[1])).unwrap().drops;
    rig.beat(knows(&volume, &nodes[1], 1)).unwrap();
    rig.beat(knows(&volume, &fourth, 1)).unwrap();
    assert!(drops(&mut rig).is_empty(), "one of three new voters knows, and one who does not count");
    rig.beat(knows(&volume, &nodes[0], 1)).unwrap();
    let order = drops(&mut rig).remove(0);
    let secret = ClusterSecret(nodes[1].secret[..].try_into().unwrap());
    let claim = Claim::DropReplica(ReplicaId(nodes[1].node));
    assert!(secret.verify(VolumeId(volume.volume), Incarnation(1), claim, &order.mac));

    // It may have dropped it, and not said so yet: what is made there under the old id would vote twice.
    let waiting = rig.ask(replace(fourth.node));
    assert!(!rig.answers.contains_key(&waiting), "it may say so in a moment");
    live(&mut rig, &[&nodes[0], &nodes[1], &nodes[2], &fourth], 5_500);
    let refused = rig.answers.remove(&waiting).unwrap().unwrap_err();
    assert!(refused.to_string().contains("no other online metanode"), "{refused}");
    let dropped = vec![DroppedVolume { volume: volume.volume, incarnation: 1, replica: order.replica }];
    rig.beat(HeartbeatRequest { dropped, ..heartbeat(&nodes[1]) }).unwrap();
    rig.crash();
    assert!(drops(&mut rig).is_empty());
    let replicas = &rig.volmgr.cluster_state().volumes()[&VolumeId(volume.volume)].replicas;
    assert!(!replicas.is_moving() && replicas.dropping().is_empty());
    assert!(replicas.wanted().contains(&NodeId(fourth.node)));
}

#[test]
fn a_replacement_is_planned_again_when_another_move_came_first() {
    let mut rig = Rig::new(Sabotage::None);
    let nodes = rig.populate();
    rig.active(&nodes);
    rig.register(Role::Metanode, 10, 1, 0).unwrap();
    rig.volmgr.handle(rig.now, u64::MAX, replace(nodes[0].node));
    rig.call(replace(nodes[1].node)).unwrap();
    assert!(rig.answers[&u64::MAX].is_ok());
    assert!(!wanted(&rig)[0].contains(&nodes[1].node));
}

#[test]
fn a_metanode_without_tables_can_be_given_up_and_one_with_tables_cannot() {
    let mut rig = Rig::new(Sabotage::None);
    let nodes = rig.populate();
    rig.active(&nodes);
    let fourth = rig.register(Role::Metanode, 10, 1, 0).unwrap();
    let remove = |rig: &mut Rig, node: u64| {
        rig.call(VolmgrRequest::RemoveNode(holdfast_proto::control::RemoveNodeRequest { node, disk: 0 }))
    };
    let refused = remove(&mut rig, nodes[1].node).unwrap_err();
    assert!(refused.to_string().contains("still holds volume metadata"), "{refused}");
    assert!(remove(&mut rig, fourth.node).unwrap_err().to_string().contains("stop it before"));
    rig.pass(5_000);
    assert!(matches!(remove(&mut rig, fourth.node), Ok(VolmgrResponse::Node(_))));
}

/// Else the volume would be listed for ever: a metanode that is lost never says that it dropped its table.
#[test]
fn a_lost_metanode_can_be_given_up_once_its_volumes_are_deleted() {
    let mut rig = Rig::new(Sabotage::None);
    let nodes = rig.populate();
    rig.active(&nodes);
    rig.call(VolmgrRequest::DeleteVolume(DeleteVolumeRequest { name: "demo".into(), volume: 0 })).unwrap();
    rig.pass(5_000);
    let remove = holdfast_proto::control::RemoveNodeRequest { node: nodes[1].node, disk: 0 };
    assert!(matches!(rig.call(VolmgrRequest::RemoveNode(remove)), Ok(VolmgrResponse::Node(_))));
}

#[test]
fn a_table_does_not_move_while_half_of_its_metanodes_are_gone() {
    let mut rig = Rig::new(Sabotage::None);
    let nodes = rig.populate();
    rig.active(&nodes);
    let fourth = rig.register(Role::Metanode, 10, 1, 0).unwrap();
    for _ in 0..40 {
        rig.pass(500);
        [&nodes[0], &fourth].iter().for_each(|node| drop(rig.beat(heartbeat(node)).unwrap()));
    }
    let refused = rig.call(replace(nodes[1].node)).unwrap_err();
    assert!(refused.to_string().contains("only 1 of 3 metanodes"), "{refused}");
}

/// Lets time pass, while these nodes and the volume manager itself send their heartbeats.
fn live(rig: &mut Rig, nodes: &[&RegisterResponse], ms: u64) {
    let own = rig.register(Role::Volmgr, 99, 1, 1).unwrap();
    for _ in 0..ms / 500 {
        rig.pass(500);
        nodes.iter().copied().chain([&own]).for_each(|node| drop(rig.beat(heartbeat(node)).unwrap()));
    }
}

fn wanted(rig: &Rig) -> Vec<Vec<u64>> {
    let volumes = rig.volmgr.cluster_state().volumes().values();
    volumes.map(|volume| volume.replicas.wanted().iter().map(|node| node.0).collect()).collect()
}

#[test]
fn a_silent_metanode_gives_its_tables_to_another_after_the_grace_period_unless_many_are_silent() {
    let mut rig = Rig::new(Sabotage::None);
    let nodes = rig.populate();
    rig.active(&nodes);
    let fourth = rig.register(Role::Metanode, 10, 1, 0).unwrap();
    let set = holdfast_proto::control::SetHealingRequest { grace_ms: Some(10_000), ..Default::default() };
    rig.call(VolmgrRequest::SetHealing(set)).unwrap();
    let [first, second, third] = [&nodes[0], &nodes[1], &nodes[2]];
    let before = wanted(&rig);
    live(&mut rig, &[first, second, third, &fourth], 2_000);
    live(&mut rig, &[first, &fourth], 60_000);
    assert_eq!(wanted(&rig), before, "two of four are silent: they are more likely cut off than lost");
    live(&mut rig, &[first, second, third, &fourth], 2_000);
    live(&mut rig, &[first, third, &fourth], 12_000);
    assert_eq!(wanted(&rig), before, "it has some time left");
    live(&mut rig, &[first, third, &fourth], 2_000);
    assert_eq!(wanted(&rig), [[first.node, third.node, fourth.node]]);
}

#[test]
fn a_metanode_that_is_added_gets_its_part_of_the_tables_and_then_nothing_moves() {
    let mut rig = Rig::new(Sabotage::None);
    let nodes = rig.populate();
    for name in ["a", "b", "c", "d"] {
        let request = CreateVolumeRequest { name: name.into(), data_shards: 4, parity_shards: 2, ..Default::default() };
        rig.ask(VolmgrRequest::CreateVolume(request));
    }
    rig.report(&nodes, true);
    let fourth = rig.register(Role::Metanode, 10, 1, 0).unwrap();
    let all = [&nodes[0], &nodes[1], &nodes[2], &fourth];
    live(&mut rig, &all, 5_000);
    let moved = wanted(&rig);
    let counts = all.map(|node| moved.iter().flatten().filter(|id| **id == node.node).count());
    assert_eq!(counts, [3, 3, 3, 3]);
    live(&mut rig, &all, 5_000);
    assert_eq!(wanted(&rig), moved);
}

#[test]
fn a_metanode_that_leaves_gets_no_tables_back_until_it_is_wanted_again() {
    let mut rig = Rig::new(Sabotage::None);
    let nodes = rig.populate();
    let fourth = rig.register(Role::Metanode, 10, 1, 0).unwrap();
    for name in ["a", "b"] {
        let request = CreateVolumeRequest { name: name.into(), data_shards: 4, parity_shards: 2, ..Default::default() };
        rig.ask(VolmgrRequest::CreateVolume(request));
    }
    let all = [&nodes[0], &nodes[1], &nodes[2], &fourth];
    let label = |rig: &mut Rig, leaving| {
        let request = LabelNodeRequest { node: nodes[1].node, leaving: Some(leaving), ..Default::default() };
        rig.call(VolmgrRequest::LabelNode(request)).unwrap();
    };
    // Each plan is known to all metanodes at once.
    let settle = |rig: &mut Rig| {
        for _ in 0..20 {
            live(rig, &all, 500);
            let volumes = rig.volmgr.cluster_state().volumes().clone();
            for node in all {
                let tables = volumes.iter().map(|(id, info)| TableReport {
                    volume: id.0,
                    incarnation: 1,
                    plan: info.replicas.plan_number(),
                    ready: true,
                    leader: node.node == nodes[0].node,
                    term: 1,
                    ..TableReport::default()
                });
                let drops = rig.beat(HeartbeatRequest { tables: tables.collect(), ..heartbeat(node) }).unwrap().drops;
                let dropped = drops.into_iter().map(|drop| DroppedVolume {
                    volume: drop.volume,
                    incarnation: drop.incarnation,
                    replica: drop.replica,
                });
                rig.beat(HeartbeatRequest { dropped: dropped.collect(), ..heartbeat(node) }).unwrap();
            }
        }
        wanted(rig).iter().filter(|nodes_of| nodes_of.contains(&nodes[1].node)).count()
    };
    assert!(settle(&mut rig) > 0, "it has tables");
    label(&mut rig, true);
    assert_eq!(settle(&mut rig), 0, "it gives them up without being asked again, and gets none back");
    rig.crash();
    assert_eq!(settle(&mut rig), 0);
    label(&mut rig, false);
    assert!(settle(&mut rig) > 0, "it gets its part again");
}

#[test]
fn tables_of_one_replica_get_three_when_three_metanodes_are_heard_and_a_few_at_a_time() {
    let mut rig = Rig::new(Sabotage::None);
    let first = rig.register(Role::Metanode, 1, 1, 0).unwrap();
    (4..=9).for_each(|port| drop(rig.register(Role::Datanode, port, 1, 0).unwrap()));
    for name in ["a", "b", "c", "d", "e"] {
        let request = CreateVolumeRequest { name: name.into(), data_shards: 4, parity_shards: 2, ..Default::default() };
        rig.ask(VolmgrRequest::CreateVolume(request));
    }
    rig.report(std::slice::from_ref(&first), true);
    let counts = |rig: &Rig| wanted(rig).iter().map(Vec::len).collect::<Vec<_>>();
    let second = rig.register(Role::Metanode, 2, 1, 0).unwrap();
    let third = rig.register(Role::Metanode, 3, 1, 0).unwrap();
    rig.pass(5_000);
    live(&mut rig, &[&first, &second], 5_000);
    assert_eq!(counts(&rig), [1; 5], "the third one is silent");

    let all = [&first, &second, &third];
    live(&mut rig, &all, 5_000);
    assert_eq!(counts(&rig), [3, 3, 3, 3, 1]);
    let order = rig.beat(heartbeat(&third)).unwrap().tables.remove(0);
    assert_eq!((order.founders, order.voters), (vec![first.node], all.map(|node| node.node).to_vec()));
    let arrived = Volume { volume: order.volume, ..Volume::default() };
    [&first, &third].iter().for_each(|node| drop(rig.beat(knows(&arrived, node, 1)).unwrap()));
    live(&mut rig, &all, 1_000);
    assert_eq!(counts(&rig), [3; 5]);
}

#[test]
fn a_table_that_grows_does_without_its_new_metanodes_if_they_are_lost_before_they_vote() {
    let mut rig = Rig::new(Sabotage::None);
    let first = rig.register(Role::Metanode, 1, 1, 0).unwrap();
    (4..=9).for_each(|port| drop(rig.register(Role::Datanode, port, 1, 0).unwrap()));
    rig.active(std::slice::from_ref(&first));
    let lost = [2, 3].map(|port| rig.register(Role::Metanode, port, 1, 0).unwrap());
    live(&mut rig, &[&first, &lost[0], &lost[1]], 1_000);
    live(&mut rig, &[&first], 10_000);
    let renew = RenewRequest { cluster: CLUSTER.to_string(), node: lost[0].node, generation: 2, ..Default::default() };
    rig.call(VolmgrRequest::Renew(renew)).unwrap();
    let others = [10, 11].map(|port| rig.register(Role::Metanode, port, 1, 0).unwrap());
    lost.iter().for_each(|node| drop(rig.call(replace(node.node)).unwrap()));
    assert_eq!(wanted(&rig), [[first.node, others[0].node, others[1].node]]);
}
