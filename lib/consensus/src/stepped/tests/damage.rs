//! A snapshot that is found damaged at a start.

use super::full::{Site, Trio, put, try_open};
use super::*;

const OTHER: RaftGroupId = RaftGroupId(8);

fn snapshot_of(site: &Site) -> Option<String> {
    let names = site.disk.root().directory("snapshots").unwrap().list().unwrap();
    let name = names.into_iter().find(|name| crate::snapshot::parse_name(name).is_some_and(|it| it.0 == GROUP))?;
    Some(format!("snapshots/{name}"))
}

/// Starts the node again, and returns its report of the damage.
fn restart_damaged(site: &mut Site) -> String {
    site.disk.lose_unsynced();
    site.node = try_open(site.id, &site.disk).unwrap();
    site.node.tick();
    let mut broken = Vec::new();
    while site.node.has_work() || site.node.is_syncing() {
        broken.extend(if site.node.is_syncing() { site.node.synced() } else { site.node.turn(1) }.unwrap().broken);
    }
    let [(GROUP, StopReason::Damaged(what))] = &broken[..] else { panic!("{broken:?}") };
    what.clone()
}

#[test]
fn a_damaged_snapshot_stops_only_its_group_and_an_intact_copy_brings_it_back() {
    let mut site = Site::new(1, 64 << 20, &[NodeId(1)]);
    site.node.create_group(OTHER, Founding::of(&[NodeId(1)])).unwrap();
    (0..40).for_each(|_| drop(site.propose(&put()).unwrap()));
    let path = snapshot_of(&site).unwrap();
    let intact = site.disk.bytes(&path);
    for offset in [3, 30, 1000] {
        site.disk.flip(&path, offset);
        assert!(restart_damaged(&mut site).contains(&path));
        assert_eq!(site.propose(&put()), Err(ProposeError::Stopped));
        // The log is recycled meanwhile, and must keep the stopped group's entries.
        for ticket in 0..100 {
            site.node.propose(OTHER, put().into(), 1000 + ticket);
            site.tick(1);
        }
        site.disk.damage(&path, &intact);
    }
    site.restart();
    assert_eq!((site.boxes(), site.node.status(OTHER).unwrap().role), (40, Role::Leader));
}

#[test]
fn a_replica_with_a_damaged_snapshot_does_not_vote() {
    let (mut trio, leader) = Trio::elected();
    for _ in 0..40 {
        trio.sites[leader].ask(&put());
        trio.round();
    }
    let (damaged, intact) = ((leader + 1) % 3, (leader + 2) % 3);
    let site = &mut trio.sites[damaged];
    site.disk.flip(&snapshot_of(site).unwrap(), 1000);
    restart_damaged(site);
    trio.down = Some(leader);
    (0..100).for_each(|_| trio.round());
    assert_ne!(trio.sites[intact].node.status(GROUP).unwrap().role, Role::Leader);
}

#[test]
fn a_node_whose_replicas_cannot_be_replaced_does_not_open() {
    let disks = Disks::new();
    let mut node = alone(&disks);
    for ticket in 0..10 {
        node.propose(GROUP, vec![1; 10 << 10].into(), ticket);
        settle(&mut node, 1);
        while node.write_snapshot() {
            settle(&mut node, 1);
        }
    }
    disks.snapshots.list().unwrap().iter().for_each(|name| disks.snapshots.flip(name, 30));
    let (log, snapshots) = (disks.log.fork().root(), disks.snapshots.fork().root());
    let opened = Node::open(NodeConfig::small(NodeId(1), 1), log, snapshots, |_| Total::default());
    assert!(opened.is_err_and(|error| error.is_lost()));
}
