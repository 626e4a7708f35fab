//! Three hosts with a 2+1 volume. Host N has the volume manager N, the metanode 10 + N and the datanode 20 + N.

use holdfast_proto::control::{ChunkCount, Disk, Endpoint, FailureDomain, VolmgrPart};

use super::*;

struct World {
    cluster: Cluster,
    volume: Volume,
    remainders: Vec<Remainder>,
}

impl World {
    fn node(&mut self, id: u64) -> &mut Node {
        self.cluster.nodes.iter_mut().find(|node| node.node == id).unwrap()
    }
}

fn node(id: u64) -> Node {
    let member_disks = Vec::from_iter((id > 20).then_some(id));
    Node {
        node: id,
        role: [Role::Volmgr, Role::Metanode, Role::Datanode][usize::try_from(id / 10).unwrap()].into(),
        host: (id % 10).to_string(),
        alive: true,
        part: VolmgrPart::Member.into(),
        protocol_level: Some(7),
        disks: member_disks.iter().map(|&disk| Disk { disk, healthy: true, ..Disk::default() }).collect(),
        member_disks,
        ..Node::default()
    }
}

fn chunks(present_shards: u32) -> Vec<ChunkCount> {
    vec![ChunkCount { wanted_shards: 3, present_shards, chunks_count: 1, parity_shards: 1 }]
}

/// The codes of the obstacles to stopping these hosts; permanent ones in capitals.
fn verdict(hosts: &str, change: impl FnOnce(&mut World)) -> String {
    let mut world = World {
        cluster: Cluster { nodes: [1, 2, 3, 11, 12, 13, 21, 22, 23].map(node).into(), ..Cluster::default() },
        volume: Volume {
            state: VolumeState::Active.into(),
            data_shards: 2,
            parity_shards: 1,
            failure_domain: FailureDomain::Host.into(),
            metanodes: [11, 12, 13].map(|node| Endpoint { node, ..Endpoint::default() }).into(),
            leader_node: 11,
            chunks: chunks(3),
            ..Volume::default()
        },
        remainders: vec![Remainder { current_replicas: vec![11, 12, 13], lost_shards: 1, ..Remainder::default() }],
    };
    change(&mut world);
    let nodes: Vec<u64> = hosts.split(' ').flat_map(|host| nodes_on(&world.cluster, host)).collect();
    let found = obstacles(&world.cluster, &[world.volume], &world.remainders, &nodes);
    let name = |it: &Obstacle| if it.is_permanent { it.code.to_uppercase() } else { it.code.to_owned() };
    found.iter().map(name).collect::<Vec<_>>().join(" ")
}

#[test]
fn a_quorum_counts_only_members_that_are_ready_and_have_caught_up() {
    assert_eq!(verdict("1", |_| ()), "");
    assert_eq!(verdict("1 2", |_| ()), "VOLMGR_QUORUM METADATA_QUORUM");
    assert_eq!(verdict("1", |it| it.node(2).unready = true), "volmgr_quorum");
    assert_eq!(verdict("1", |it| it.node(12).alive = false), "metadata_quorum");
    assert_eq!(verdict("1", |it| it.remainders[0].current_replicas.truncate(2)), "metadata_quorum");
    assert_eq!(verdict("3", |it| it.remainders[0].current_replicas.truncate(2)), "");
    assert_eq!(verdict("1", |it| it.volume.replicas_change = true), "replicas_change");
    assert_eq!(verdict("1", |it| it.volume.leader_node = 0), "no_leader");
}

#[test]
fn a_lack_of_disks_is_permanent_only_while_all_others_serve() {
    assert_eq!(verdict("1", |it| it.remainders[0].unwritable = true), "UNWRITABLE");
    let failed = |it: &mut World| (it.remainders[0].unreadable, it.node(22).disks[0].healthy) = (true, false);
    assert_eq!(verdict("1", failed), "unreadable");
}

#[test]
fn a_stop_waits_for_a_slot_that_is_moving() {
    let with = |awaits_moves| {
        verdict("1", |it| (it.remainders[0].unreadable, it.remainders[0].awaits_moves) = (true, awaits_moves))
    };
    assert_eq!([false, true].map(with), ["UNREADABLE", "unreadable"]);
}

#[test]
fn a_draining_disk_may_have_any_shard_until_the_servers_are_upgraded() {
    for (older, expected) in [(None, ""), (Some(2), "degraded"), (Some(12), "degraded"), (Some(22), "")] {
        let draining = |it: &mut World| {
            for node in &mut it.cluster.nodes {
                node.protocol_level = Some(MOVES_PROTOCOL_LEVEL - u32::from(older == Some(node.node)));
            }
            it.node(21).leaving_disks = vec![21];
            (it.remainders[0].lost_shards, it.volume.damaged) = (0, chunks(2));
        };
        assert_eq!(verdict("1", draining), expected, "{older:?}");
    }
}

#[test]
fn chunks_that_await_a_rebuild_hold_the_stop_back_and_lost_ones_do_not() {
    assert_eq!(verdict("1", |it| it.volume.damaged = chunks(2)), "degraded");
    assert_eq!(verdict("1", |it| (it.volume.open_slots, it.volume.chunks) = (1, chunks(2))), "degraded");
    assert_eq!(verdict("1", |it| it.volume.damaged = chunks(1)), "");
    assert_eq!(verdict("1", |it| it.volume.chunks = chunks(2)), "", "the offline disk shares no group with this host");
}

#[test]
fn a_datanode_that_is_yet_to_report_to_a_new_leader_is_not_blamed() {
    let unheard = |id| Node { unheard: true, unready: true, ..node(id) };
    let cause = |third| {
        let cluster = Cluster { nodes: vec![unheard(21), node(22), third], ..Cluster::default() };
        let remainder = Remainder { unreadable: true, ..Remainder::default() };
        Stop::new(&cluster, &[22]).of_data(&Volume::default(), &remainder).unwrap().text
    };
    assert!(cause(unheard(23)).contains("some datanodes are yet to report"));
    assert!(cause(Node { alive: false, ..unheard(23) }).contains("datanode 23"));
    assert!(cause(Node { unready: true, ..node(23) }).contains("datanode 23"));
}
