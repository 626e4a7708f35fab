//! Entries of protocol level 8 while a volume manager has not reported its level to the present leader.

use holdfast_common::limits::PROTOCOL_LEVEL;
use holdfast_proto::SecurityRequest;
use holdfast_proto::cluster::Home;
use holdfast_proto::control::ChangeVolmgrsRequest;
use holdfast_proto::security::RevokeCredentialRequest;

use super::*;

/// A cluster of three volume managers, of which the last has reported this level, and is silent after a restart of the leader.
fn with_offline_member(level: u32, is_secure: bool) -> Rig {
    let mut rig = Rig::new(Sabotage::None);
    let mut nodes = Vec::from_iter(
        [VOLMGR_NODE.0, 0, 0]
            .into_iter()
            .zip(100..)
            .map(|(node, port)| rig.register(Role::Volmgr, port, 1, node).unwrap()),
    );
    nodes.extend(rig.populate());
    let offline = nodes.remove(2);
    let report = |rig: &mut Rig, node, protocol_level| {
        drop(rig.beat(HeartbeatRequest { protocol_level, ..heartbeat(node) }).unwrap())
    };
    let report_online = |rig: &mut Rig| nodes.iter().for_each(|node| report(rig, node, PROTOCOL_LEVEL));
    report_online(&mut rig);
    report(&mut rig, &offline, level);
    rig.ask(VolmgrRequest::ChangeVolmgrs(ChangeVolmgrsRequest {
        add: vec![nodes[1].node, offline.node],
        remove: vec![],
    }));
    assert_eq!(rig.volmgr.cluster_state().volmgrs().wanted().len(), 3);
    if is_secure {
        rig.call(VolmgrRequest::Security(security::enabling(false))).unwrap();
    }
    rig.volmgr.manager.recovery.home = Some(Home { directory: 1, serials: String::new() });
    report_online(&mut rig);
    rig.crash();
    report_online(&mut rig);
    rig
}

#[test]
fn tokens_are_revoked_beside_an_offline_member_only_if_it_was_upgraded() {
    let revoke = |level| {
        let mut rig = with_offline_member(level, true);
        let request = RevokeCredentialRequest { all_tokens: true, ..Default::default() };
        let request = VolmgrRequest::Security(SecurityRequest::RevokeCredential(request));
        rig.volmgr.handle_as(rig.now, 0, request, Peer::Holder(security::admin().into()));
        rig.settle();
        rig.answers.remove(&0).unwrap().map(drop).map_err(|denial| denial.detail)
    };
    assert_eq!(revoke(8), Ok(()));
    assert!(revoke(7).unwrap_err().contains("may run an earlier release"));
}

#[test]
fn a_chosen_code_is_recorded_beside_an_offline_member_only_if_it_was_upgraded() {
    let is_recorded = |level| {
        let mut rig = with_offline_member(level, false);
        rig.create();
        rig.volmgr.cluster_state().volume_named("demo").unwrap().1.is_code_chosen
    };
    assert_eq!([7, 8].map(is_recorded), [false, true]);
}
