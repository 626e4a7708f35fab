//! The admin credentials of volume managers whose removal no command finishes.

use holdfast_common::NodeId;
use holdfast_proto::control::{ChangeVolmgrsRequest, LabelNodeRequest};
use holdfast_security::admin_name_of;

use super::*;

/// The nodes report the present level, and that the present plan is carried out.
fn report(rig: &mut Rig, nodes: &[RegisterResponse]) {
    for node in nodes {
        let volmgr_plan = rig.volmgr.cluster_state().volmgrs().plan().number;
        drop(rig.beat(HeartbeatRequest { protocol_level: PROTOCOL_LEVEL, volmgr_plan, ..heartbeat(node) }));
    }
}

#[test]
fn a_new_leader_revokes_the_admin_credential_of_a_removed_volume_manager_only_if_it_was_marked() {
    let mut rig = Rig::new(Sabotage::None);
    let nodes = [(VOLMGR_NODE.0, 100), (0, 101), (0, 102)]
        .map(|(node, port)| rig.register(Role::Volmgr, port, 1, node).unwrap());
    let ids = [0, 1, 2].map(|index| nodes[index].node);
    rig.volmgr.manager.recovery.home = Some(Default::default());
    report(&mut rig, &nodes);
    rig.by(admin(), enabling(false)).unwrap();
    for (number, node) in (1..).zip(ids) {
        let claims = Some(Claims { name: admin_name_of(node), ..admin() });
        let request = CreateCredentialRequest { claims, valid_s: 1000, public_key: key(number) };
        rig.by(admin(), Request::CreateCredential(request)).unwrap();
    }
    // The first is marked and stays, as after a refusal. The last leaves unmarked, as in the drain of its host.
    for node in [ids[0], ids[1]] {
        rig.call(VolmgrRequest::LabelNode(LabelNodeRequest { node, leaving: Some(true), ..Default::default() }))
            .unwrap();
    }
    for (add, remove) in [(ids[1..].to_vec(), vec![]), (vec![], ids[1..].to_vec())] {
        rig.ask(VolmgrRequest::ChangeVolmgrs(ChangeVolmgrsRequest { add, remove }));
    }
    report(&mut rig, &nodes[..1]);
    assert!(rig.volmgr.cluster_state().nodes()[&NodeId(ids[1])].removed);
    rig.crash();
    for expected in [[true, true, true], [true, false, true]] {
        report(&mut rig, &nodes[..1]);
        let security = rig.volmgr.cluster_state().security();
        assert_eq!(ids.map(|node| security.named(&admin_name_of(node)).is_some()), expected);
        rig.pass(45_000);
    }
    assert!(rig.volmgr.cluster_state().nodes().values().all(|it| !it.leaving));
}
