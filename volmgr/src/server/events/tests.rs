//! The lines that a cluster's log gets.

use holdfast_proto::control::{DeleteVolumeRequest, DeleteVolumeResponse, RegisterResponse};

use super::Event::{Info, Warning};
use super::*;

/// Datanodes 1 and 2 on host `a`, and 3 on host `b`. Each has one disk, with its own number.
fn cluster() -> Cluster {
    let node = |(id, host): (u64, &str)| Node {
        node: id,
        role: Role::Datanode.into(),
        address: format!("{host}:{id}"),
        host: host.to_owned(),
        alive: true,
        disks: vec![Disk { disk: id, healthy: true, ..Disk::default() }],
        member_disks: vec![id],
        ..Node::default()
    };
    let nodes = [(1, "a"), (2, "a"), (3, "b")].map(node).to_vec();
    Cluster { cluster: "c1".to_owned(), nodes, healing: Some(Healing::default()), ..Cluster::default() }
}

#[test]
fn the_loss_and_the_return_of_a_host_are_logged_once() {
    let (mut observer, mut down) = (Observer::default(), cluster());
    assert_eq!(observer.observe(&cluster()), [Info("this volume manager now leads cluster c1".into())]);
    down.nodes[..2].iter_mut().for_each(|node| node.alive = false);
    down.healing = Some(Healing { held_back: "a host is silent".to_owned(), ..Healing::default() });
    let lost = [
        "host a is down or unreachable",
        "datanode 1 at a:1 stopped sending heartbeats",
        "datanode 2 at a:2 stopped sending heartbeats",
        "healing is blocked: a host is silent",
    ];
    assert_eq!(observer.observe(&down), lost.map(|text| Warning(text.into())));
    assert_eq!(observer.observe(&down), []);
    let back =
        ["host a is back", "datanode 1 at a:1 is back", "datanode 2 at a:2 is back", "healing is no longer blocked"];
    assert_eq!(observer.observe(&cluster()), back.map(|text| Info(text.into())));
}

#[test]
fn a_disk_is_followed_from_its_failure_to_the_end_of_its_rebuild() {
    let (mut observer, mut cluster) = (Observer::default(), cluster());
    observer.observe(&cluster);
    let mut after = |change: fn(&mut Node)| {
        change(&mut cluster.nodes[2]);
        observer.observe(&cluster)
    };
    let disk = |state: &str| format!("disk 3 of datanode 3 at b:3 {state}");
    assert_eq!(after(|node| node.disks[0].healthy = false), [Warning(disk("is out of service"))]);
    let lost = disk("is lost; its data will be rebuilt on other disks");
    assert_eq!(after(|node| node.lost_disks = vec![3]), [Warning(lost)]);
    assert_eq!(after(|node| node.member_disks.clear()), [Info(disk("is lost, and no data depends on it any more"))]);
}

#[test]
fn requests_that_change_the_cluster_are_logged_and_queries_are_not() {
    let register = |node| {
        let (role, address) = (Role::Metanode.into(), "a:1".to_owned());
        let request = VolmgrRequest::Register(RegisterRequest { node, role, address, ..RegisterRequest::default() });
        of_request(&request, &VolmgrResponse::Register(RegisterResponse { node: 7, ..RegisterResponse::default() }))
    };
    assert_eq!(register(0), Some(Info("metanode 7 at a:1 joined the cluster".into())));
    assert_eq!(register(7), Some(Info("metanode 7 at a:1 started".into())));
    let delete = VolmgrRequest::DeleteVolume(DeleteVolumeRequest { name: "photos".to_owned(), volume: 0 });
    let deleted = of_request(&delete, &VolmgrResponse::DeleteVolume(DeleteVolumeResponse {}));
    assert_eq!(deleted, Some(Warning("volume 'photos' deleted".into())));
    assert_eq!(of_request(&VolmgrRequest::ShowCluster, &VolmgrResponse::ShowCluster(cluster())), None);
}
