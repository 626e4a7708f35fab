//! Volumes that are renamed out of the pattern of a service.

use holdfast_proto::recovery::{AdoptRequest, TableCopy};
use holdfast_proto::security::{DelegateRequest, ServiceGrant, Withdrawals};

use super::*;

/// A cluster that is being secured, with the volume `demo`.
struct Scene {
    rig: Rig,
    nodes: Vec<RegisterResponse>,
    volume: u64,
    /// The state before the volume was created.
    empty: [SimulatedDisk; 2],
    /// The service of `de*`.
    service: Claims,
    /// As the first metanode enforces them.
    enforced: Withdrawals,
}

impl Scene {
    fn new() -> Self {
        let (mut rig, nodes) = Rig::with_history();
        nodes.iter().for_each(|node| drop(rig.witness(node)));
        rig.by(admin(), enabling(false)).unwrap();
        for node in nodes.iter().map(|it| it.node).chain([VOLMGR_NODE.0]) {
            let report = ReportRequest { policy_version: u64::MAX, ..Default::default() };
            rig.by(metanode(node), Request::Report(report)).unwrap();
        }
        let (service, empty) = (create_service(&mut rig, "de*", 1), rig.copy());
        rig.create();
        let volume = rig.volmgr.cluster_state().volume_named("demo").unwrap().0.0;
        let ready = TableReport { volume, incarnation: 1, leader: true, term: 3, ready: true, ..Default::default() };
        let report = HeartbeatRequest { tables: vec![ready], ..recovery::current(&nodes[0], &Witness::default()) };
        rig.as_node(&metanode(nodes[0].node), VolmgrRequest::Heartbeat(report));
        Self { rig, nodes, volume, empty, service, enforced: Withdrawals::default() }
    }

    fn rename(&mut self, to: &str) {
        let name = self.rig.volmgr.cluster_state().volumes()[&VolumeId(self.volume)].name.clone();
        let request = SetVolumeRequest { name, new_name: Some(to.into()), ..Default::default() };
        self.rig.ask(VolmgrRequest::SetVolume(request));
        assert!(self.rig.volmgr.cluster_state().volume_named(to).is_some());
    }

    /// Reports as the first metanode, and returns whether that then refuses a service.
    fn refuses(&mut self, service: u64) -> bool {
        let request = ReportRequest { withdrawals_digest: Some(self.enforced.digest), ..Default::default() };
        let answer = self.rig.by(metanode(self.nodes[0].node), Request::Report(request));
        let Ok(VolmgrResponse::Report(response)) = answer else { panic!("{answer:?}") };
        response.withdrawals.into_iter().for_each(|news| self.enforced.update(news));
        self.enforced.contains(service, self.volume)
    }

    fn exchange(&mut self, witness: &Witness) -> Witness {
        self.rig.exchange(&metanode(self.nodes[0].node), witness)
    }

    fn delegate(&mut self) -> Result<Claims, String> {
        let request = DelegateRequest { volume: "demo".into(), public_key: key(9) };
        self.rig.by(self.service.clone(), Request::Delegate(request)).map(issued)
    }
}

fn metanode(node: u64) -> Claims {
    let grant = NodeGrant { role: Role::Metanode.into(), node };
    Claims { id: node, name: grant.name(), grant: Some(Grant::Node(grant)), ..founder() }
}

fn create_service(rig: &mut Rig, pattern: &str, number: u8) -> Claims {
    let grant = Some(Grant::Service(ServiceGrant { volumes: pattern.into(), shares_cache: false }));
    let claims = Some(Claims { name: format!("service{number}"), grant, ..Claims::default() });
    let request = CreateCredentialRequest { claims, valid_s: 100, public_key: key(number) };
    issued(rig.by(admin(), Request::CreateCredential(request)).unwrap())
}

#[test]
fn a_service_loses_a_volume_while_its_name_is_outside_the_pattern() {
    let mut scene = Scene::new();
    scene.rig.volmgr.manager.recovery.home = Some(Default::default());
    let [wide, late] = [("*", 2), ("late", 3)].map(|(pattern, key)| create_service(&mut scene.rig, pattern, key).id);
    let services = [scene.service.id, wide, late];
    for (name, expected) in [
        ("desk", [false, false, false]),
        ("a", [true, false, false]),
        ("b", [true, false, false]),
        ("c", [true, false, false]),
        ("late", [true, false, false]),
        ("d", [true, false, true]),
        ("demo", [false, false, true]),
    ] {
        scene.rename(name);
        assert_eq!(services.map(|id| scene.refuses(id)), expected, "{name}");
    }
    let names = &scene.rig.volmgr.cluster_state().volumes()[&VolumeId(scene.volume)].first_names;
    assert_eq!(names, &["demo", "desk", "a", "b", "late"]);
    scene.rig.crash();
    scene.enforced = Withdrawals::default();
    scene.exchange(&Witness::default());
    assert_eq!(services.map(|id| scene.refuses(id)), [false, false, true]);
}

#[test]
fn only_the_first_names_are_kept_until_all_members_are_known_to_keep_more() {
    let mut scene = Scene::new();
    create_service(&mut scene.rig, "late", 2);
    ["a", "b", "c", "late", "d"].into_iter().for_each(|name| scene.rename(name));
    let names = &scene.rig.volmgr.cluster_state().volumes()[&VolumeId(scene.volume)].first_names;
    assert_eq!(names, &["demo", "a", "b", "c"]);
}

#[test]
fn a_lost_volume_keeps_its_key_and_is_given_back_once_the_nodes_know() {
    let mut scene = Scene::new();
    let (id, delegated) = (scene.service.id, scene.delegate().unwrap());
    scene.rename("private");
    let request = holdfast_proto::security::VolumeKeyRequest { volume: scene.volume };
    refused(scene.rig.by(delegated, Request::GetVolumeKey(request)), "does not cover volume 'demo'");
    assert_eq!([scene.refuses(id), scene.refuses(id)], [true, true]);
    scene.rename("demo");
    refused(scene.delegate(), "not yet learned");
    assert_eq!([scene.refuses(id), scene.refuses(id)], [false, false]);
    scene.delegate().unwrap();
}

#[test]
fn a_restore_that_has_lost_the_rename_gives_nothing_back() {
    let mut scene = Scene::new();
    let (id, backup) = (scene.service.id, scene.rig.copy());
    scene.rename("private");
    assert!(scene.refuses(id));
    let witness = scene.exchange(&Witness::default());
    scene.rig.copy_back(&backup);
    assert!(scene.refuses(id));
    scene.exchange(&witness);
    assert!(scene.refuses(id) && scene.enforced.is_partial);
}

#[test]
fn a_volume_that_is_adopted_under_another_name_leaves_the_pattern() {
    let mut scene = Scene::new();
    let (volume, heartbeat) = (scene.volume, recovery::current(&scene.nodes[0], &Witness::default()));
    let saved = scene.rig.beat(heartbeat.clone()).unwrap().tables.remove(0).saved.map(|it| *it);
    scene.rig.copy_back(&scene.empty);
    let copies = vec![TableCopy { volume, saved, ..Default::default() }];
    let report = VolmgrRequest::Heartbeat(HeartbeatRequest { copies, ..heartbeat });
    scene.rig.as_node(&metanode(scene.nodes[0].node), report);
    assert!(!scene.refuses(scene.service.id));
    scene.rig.ask(VolmgrRequest::AdoptVolume(AdoptRequest { volume, name: "private".into(), ..Default::default() }));
    assert!(scene.refuses(scene.service.id));
}
