//! Protocol levels, and the minimum.

use holdfast_common::limits::PROTOCOL_LEVEL;
use holdfast_proto::control::{
    ClientLevels, LabelNodeRequest, Levels, OlderClient, RemoveNodeRequest, RequireLevelRequest,
};

use super::*;
use crate::state::ClusterState;

fn upgraded(node: &RegisterResponse) -> HeartbeatRequest {
    HeartbeatRequest { protocol_level: PROTOCOL_LEVEL, ..heartbeat(node) }
}

fn upgrade(rig: &mut Rig, nodes: &[RegisterResponse]) {
    nodes.iter().for_each(|node| drop(rig.beat(upgraded(node)).unwrap()));
}

fn levels(rig: &mut Rig) -> Levels {
    let Ok(VolmgrResponse::ShowCluster(cluster)) = rig.call(VolmgrRequest::ShowCluster) else { panic!() };
    cluster.levels.unwrap()
}

fn require(rig: &mut Rig, level: u32, nodes_only: bool) -> Result<(u32, u32), String> {
    rig.call(VolmgrRequest::RequireLevel(RequireLevelRequest { level, nodes_only })).map_err(|denial| denial.detail)?;
    let levels = levels(rig);
    Ok((levels.minimum_nodes, levels.minimum_clients))
}

fn report_clients(rig: &mut Rig, nodes: &[RegisterResponse], clients: Option<ClientLevels>) {
    let mut report = HeartbeatRequest { protocol_level: PROTOCOL_LEVEL, ..rig.report_of(nodes, true) };
    report.tables[0].clients = clients;
    rig.beat(report).unwrap();
}

#[test]
fn a_minimum_is_refused_while_a_node_is_older_or_has_not_reported() {
    let mut rig = Rig::new(Sabotage::None);
    let nodes = rig.populate();
    let volmgr = rig.register(Role::Volmgr, 99, 1, 1).unwrap();
    upgrade(&mut rig, &nodes[..8]);
    rig.beat(heartbeat(&volmgr)).unwrap();
    let shown = levels(&mut rig);
    assert_eq!(
        [shown.volmgrs, shown.metanodes, shown.datanodes, shown.clients],
        [Some(7), Some(PROTOCOL_LEVEL), Some(PROTOCOL_LEVEL), None]
    );
    let older = ["volume manager 1 at host99:1 (level 7)", "datanode 10 at host9:1 (level not reported)"];
    assert_eq!(shown.older, older);
    let refused = require(&mut rig, 8, false).unwrap_err();
    assert!(refused.ends_with(&older.join(", ")), "{refused}");

    rig.pass(5_000);
    rig.call(VolmgrRequest::RemoveNode(RemoveNodeRequest { node: nodes[8].node, disk: 0 })).unwrap();
    upgrade(&mut rig, &[volmgr]);
    rig.register(Role::Metanode, 1, 2, nodes[0].node).unwrap();
    let refused = require(&mut rig, 8, false).unwrap_err();
    assert!(refused.ends_with(": metanode 2 at host1:1 (level not reported)"), "it may be downgraded: {refused}");
    rig.beat(HeartbeatRequest { generation: 2, ..upgraded(&nodes[0]) }).unwrap();
    for impossible in [0, u32::MAX] {
        assert!(require(&mut rig, impossible, false).unwrap_err().starts_with("invalid protocol level"));
    }
    assert_eq!(require(&mut rig, 8, false), Ok((8, 8)));
}

#[test]
fn a_minimum_for_clients_waits_until_every_session_has_reported_that_level() {
    let mut rig = Rig::new(Sabotage::None);
    let nodes = rig.populate();
    rig.active(&nodes);
    upgrade(&mut rig, &nodes);
    for unknown in [None, Some(ClientLevels { lowest: Some(8), incomplete: true, ..ClientLevels::default() })] {
        report_clients(&mut rig, &nodes, unknown);
        let refused = require(&mut rig, 8, false).unwrap_err();
        assert!(refused.ends_with(": clients of volume 'demo' (level not reported)"), "{refused}");
    }
    let older = vec![OlderClient { session: 7, level: 7, description: "host:/mnt".into() }];
    let older_mounts = vec![OlderClient { session: 8, level: 8, description: "host:/srv".into() }];
    report_clients(&mut rig, &nodes, Some(ClientLevels { lowest: Some(7), older, older_mounts, ..Default::default() }));
    let shown = levels(&mut rig);
    assert_eq!(shown.clients, Some(7));
    assert_eq!(shown.older_clients, ["client 7 of volume 'demo' (host:/mnt, level 7)"]);
    assert_eq!(shown.older_mounts, ["client 8 of volume 'demo' (host:/srv, level 8)"]);
    let refused = require(&mut rig, 8, false).unwrap_err();
    assert!(refused.ends_with(": client 7 of volume 'demo' (host:/mnt, level 7)"), "{refused}");
    assert_eq!(require(&mut rig, 8, true), Ok((8, 7)));

    let mut report = upgraded(&nodes[0]);
    let volume = rig.beat(report.clone()).unwrap().tables[0].volume;
    let clients = Some(ClientLevels::default());
    report.tables = vec![TableReport { volume, incarnation: 1, leader: true, term: 3, clients, ..Default::default() }];
    let heard = rig.beat(report).unwrap().number;
    let waiting = rig.ask(VolmgrRequest::Heartbeat(HeartbeatRequest { heard, wait_ms: 500, ..upgraded(&nodes[0]) }));
    assert!(!rig.answers.contains_key(&waiting));
    assert_eq!(require(&mut rig, 8, false), Ok((8, 8)));
    let Some(Ok(VolmgrResponse::Heartbeat(told))) = rig.answers.remove(&waiting) else { panic!("it still waits") };
    assert_eq!(told.minimum_client_level, 8);
    assert_eq!(require(&mut rig, 8, true), Ok((8, 8)), "it is never lowered");
}

#[test]
fn an_older_node_is_refused_for_good_once_a_minimum_is_recorded() {
    let mut rig = Rig::new(Sabotage::None);
    let nodes = rig.populate();
    upgrade(&mut rig, &nodes);
    assert_eq!(rig.volmgr.cluster_state().minimum_levels().nodes, 0);
    require(&mut rig, 8, false).unwrap();
    rig.crash();
    let refusals = [rig.beat(heartbeat(&nodes[3])).unwrap_err(), rig.register(Role::Datanode, 20, 1, 0).unwrap_err()];
    for refusal in refusals {
        assert!(refusal.is_final() && refusal.detail.contains("requires level 8"), "{refusal}");
    }
    assert_eq!(rig.beat(upgraded(&nodes[3])).unwrap().minimum_client_level, 8);
    let state = rig.volmgr.cluster_state();
    assert_eq!(&ClusterState::from_snapshot(&state.to_snapshot()).unwrap(), state);
}

#[test]
fn a_node_of_an_unsupported_release_is_refused_without_a_recorded_minimum() {
    let mut rig = Rig::new(Sabotage::None);
    let nodes = rig.populate();
    let (before, protocol_level) = (rig.volmgr.cluster_state().clone(), PROTOCOL_LEVEL_MIN - 1);
    let (role, address) = (Role::Metanode.into(), "host20:1".to_owned());
    let joining = RegisterRequest { role, address, generation: 1, protocol_level, ..Default::default() };
    let beat = HeartbeatRequest { protocol_level, ..heartbeat(&nodes[0]) };
    for request in [VolmgrRequest::Register(joining), VolmgrRequest::Heartbeat(beat)] {
        let refusal = rig.call(request).unwrap_err();
        assert!(refusal.is_final() && refusal.detail.contains("requires level 7 of its nodes; upgrade"), "{refusal}");
    }
    assert_eq!(rig.volmgr.cluster_state(), &before);
    assert_eq!(require(&mut rig, 1, false), Ok((7, 7)), "scripts may require a level that is already implied");
}

#[test]
fn a_maintenance_can_be_ended_by_a_leader_that_has_not_heard_of_the_stopped_nodes() {
    let mut rig = Rig::new(Sabotage::None);
    let mut nodes = rig.populate();
    nodes.push(rig.register(Role::Volmgr, 99, 1, 1).unwrap());
    let maintain = |rig: &mut Rig, ms| {
        let request = LabelNodeRequest { node: nodes[0].node, maintenance_ms: Some(ms), ..Default::default() };
        rig.call(VolmgrRequest::LabelNode(request)).is_ok()
    };
    assert!(!maintain(&mut rig, 60_000), "the levels are not known");
    upgrade(&mut rig, &nodes);
    assert!(maintain(&mut rig, 60_000));
    rig.crash();
    assert!(maintain(&mut rig, 0));
}

fn set_async_dirs(rig: &mut Rig, async_dirs: Option<bool>) -> bool {
    let request = SetVolumeRequest { name: "demo".into(), async_dirs, ..Default::default() };
    let Ok(VolmgrResponse::Volume(volume)) = rig.call(VolmgrRequest::SetVolume(request)) else { panic!() };
    volume.async_dirs
}

#[test]
fn async_dirs_survives_a_crash_and_a_snapshot() {
    let mut rig = Rig::new(Sabotage::None);
    let nodes = rig.populate();
    assert!(!rig.active(&nodes).async_dirs);
    for is_on in [true, false] {
        assert_eq!(set_async_dirs(&mut rig, Some(is_on)), is_on);
        rig.crash();
        assert_eq!(set_async_dirs(&mut rig, None), is_on);
        let state = rig.volmgr.cluster_state();
        assert_eq!(&ClusterState::from_snapshot(&state.to_snapshot()).unwrap(), state);
    }
}

#[test]
fn a_new_volume_does_not_wait_for_the_feature_level_of_an_offline_metanode() {
    let mut rig = Rig::new(Sabotage::None);
    let nodes = rig.populate();
    let volmgr = rig.register(Role::Volmgr, 99, 1, 1).unwrap();
    rig.crash();
    rig.create();
    let mut told = |ms| {
        rig.pass(ms);
        rig.beat(heartbeat(&volmgr)).unwrap();
        let mut beat = |node| rig.beat(HeartbeatRequest { feature_level: 20, ..heartbeat(node) }).unwrap();
        beat(&nodes[1]);
        beat(&nodes[0]).tables[0].feature_level
    };
    assert_eq!([0, 2_000, 2_000, 2_000].map(&mut told).map(|level| level == 20), [false, false, true, true]);
}
