//! The liveness check, after TigerBeetle's: while a client reaches a metadata majority and enough disks, its calls succeed within a few seconds.
//!
//! One path or host is broken. Only the outage of a client justifies a longer wait, and none lasts long enough to cost a session.

use std::time::Duration;

use holdfast_common::NodeId;

use crate::clock::{MS, SECOND};
use crate::machines::{CLIENTS, DATANODES, VOLMGR, client_node, key_of};
use crate::mount::Progress;
use crate::world::{Heal, World};

/// Longest wait of a call that no fault justifies. A leader that only sends is deposed after two election timeouts, of up to 2 s each.
const STALL_MAX: Duration = Duration::from_secs(7);
/// The programs work for up to this long before the fault.
const PRELUDE_NS_MAX: u64 = 2 * SECOND;
/// A fault lasts longer than a call may wait. The check goes on after it.
const FAULT_NS: u64 = 9 * SECOND;
const SEQUEL_NS: u64 = 3 * SECOND;
/// The longest outage of a client.
const OUTAGE_NS_MAX: u64 = 7 * SECOND;
const CHECK_INTERVAL_NS: u64 = 100 * MS;

/// Causes the fault, and checks the clients meanwhile.
pub(crate) fn run(world: &mut World) {
    world.begin_fault("path", 0);
    let prelude = world.random.below(PRELUDE_NS_MAX);
    world.run_for(prelude);
    let (fault, excused_until) = strike(world);
    world.trace.note(world.now, || fault.clone());
    let end = (world.now + FAULT_NS).max(excused_until + STALL_MAX.as_secs() * SECOND) + SEQUEL_NS;
    while world.now < end {
        world.run_for(CHECK_INTERVAL_NS);
        (0..CLIENTS).for_each(|client| check(world, client, &fault, excused_until));
    }
}

fn check(world: &mut World, client: usize, fault: &str, excused_until: u64) {
    let Progress { waited, failure } = world.role(client_node(client)).map(|it| it.progress()).unwrap_or_default();
    let waited = waited.min(Duration::from_nanos(world.now.saturating_sub(excused_until)));
    assert!(waited <= STALL_MAX, "client {client} has waited {waited:?}, which no fault justifies: {fault}");
    assert!(failure.is_none(), "client {client} has got the error {failure:?}, which no fault justifies: {fault}");
    assert!(world.truth.lock().losses_of(&key_of(client)) == 0, "client {client} has lost its session: {fault}");
}

/// Returns a description of the fault, and the time until which calls may wait.
fn strike(world: &mut World) -> (String, u64) {
    let clients = Vec::from_iter((0..CLIENTS).map(client_node));
    let (metanodes, all) = (Vec::from_iter(world.metanodes()), Vec::from_iter(world.machines.keys().copied()));
    let leader = world.leader().unwrap_or(metanodes[0]);
    let random = &mut world.random;
    let (client, datanode) = (clients[random.index(CLIENTS)], DATANODES[random.index(DATANODES.len())]);
    let server =
        [leader, leader, datanode, datanode, metanodes[random.index(metanodes.len())], VOLMGR][random.index(6)];
    let (node, others) = match random.below(6) {
        0 => (server, vec![client]),
        1 => (server, clients),
        2 => (server, vec![metanodes[random.index(metanodes.len())]]),
        3 | 4 => (server, all),
        _ => (client, all),
    };
    let (way, is_narrow) = (random.below(3), random.one_in(3));
    let duration = if node == client { random.below(OUTAGE_NS_MAX) } else { FAULT_NS };
    let directions = |other: NodeId| [(way != 0).then_some((node, other)), (way != 1).then_some((other, node))];
    let pairs = Vec::from_iter(others.into_iter().filter(|other| *other != node).flat_map(directions).flatten());
    let fault = format!("{} packets are lost on {pairs:?}; {leader} has led", if is_narrow { "large" } else { "all" });
    if is_narrow {
        world.network.narrow.add(&pairs);
        world.heal_after(duration, Heal::Narrow(pairs));
    } else {
        world.network.cut.add(&pairs);
        world.heal_after(duration, Heal::Link(pairs));
    }
    (fault, if node == client { world.now + duration } else { 0 })
}
