//! Faults that only scenarios ask for. Each makes a rare situation common.

use holdfast_common::NodeId;

use super::{both_ways, cut_for, die, isolate, leaders, refuse};
use crate::clock::{MS, SECOND};
use crate::machines::{DATANODES, NEWCOMER};
use crate::plan::Later;
use crate::role::Role;
use crate::scenario::Feature;
use crate::world::World;

/// Causes a fault, and returns the time until the next.
type Strike = fn(&mut World) -> u64;

const STRIKES: [(Feature, Strike); 6] = [
    (Feature::DeposedLeaders, depose_leader),
    (Feature::DividedLeaders, divide_leader),
    (Feature::KilledLeaders, kill_leader),
    (Feature::CrashingMetanodes, crash_metanode),
    (Feature::DatanodeFaults, hit_datanode),
    (Feature::PausedVolmgrs, pause_volmgr),
];
/// Time until a fault is tried again that found no leader.
const AGAIN_NS: u64 = 300 * MS;
/// A datanode that is cut off has lost its slots after this, with a short grace period.
const VACATED_NS: u64 = 8 * SECOND;
/// Both slots ask for a disk within this.
const CHOOSING_NS: u64 = 14 * SECOND;
/// Duration of the script of [`Feature::TwoOpenSlots`].
pub(super) const TWO_OPEN_SLOTS_NS: u64 = 2 * VACATED_NS + CHOOSING_NS;

/// One of the faults that the run's features name, if they name any. Returns the time until the next.
pub(super) fn strike(world: &mut World) -> Option<u64> {
    let named: Vec<_> = STRIKES.into_iter().filter(|(feature, _)| world.plan.features.has(*feature)).collect();
    let (_, strike) = named.get(world.random.index(named.len().max(1)))?;
    Some(strike(world))
}

fn depose_leader(world: &mut World) -> u64 {
    let Some(leader) = world.leader() else { return AGAIN_NS };
    let duration = 1800 * MS + world.random.below(2 * SECOND);
    leaders::part(world, leader, duration);
    duration + SECOND + world.random.below(SECOND)
}

fn divide_leader(world: &mut World) -> u64 {
    let Some(leader) = world.leader() else { return AGAIN_NS };
    let others: Vec<NodeId> = world.metanodes().filter(|node| *node != leader).collect();
    leaders::divide(world, leader, (others[0], others[1])) + 2 * SECOND
}

fn kill_leader(world: &mut World) -> u64 {
    let Some(leader) = world.leader() else { return AGAIN_NS };
    let restart_delay = world.random.below(200 * MS);
    world.kill_for(leader, restart_delay);
    SECOND + world.random.below(3 * SECOND)
}

fn crash_metanode(world: &mut World) -> u64 {
    let metanodes: Vec<NodeId> = world.metanodes().collect();
    let (node, operations) = (metanodes[world.random.index(metanodes.len())], world.random.below(40));
    world.machines[&node].disk.die_after(operations);
    world.random.below(2 * SECOND)
}

fn hit_datanode(world: &mut World) -> u64 {
    let node = DATANODES[world.random.index(DATANODES.len())];
    if world.random.chance(50) {
        die(world, node)
    } else {
        isolate(world, node)
    }
    world.random.below(3 * SECOND)
}

/// The leader resumes with heartbeats in its queue whose senders have since restarted and registered with its successor.
fn pause_volmgr(world: &mut World) -> u64 {
    let leads = |node: &NodeId| world.role(*node).is_some_and(Role::leads_cluster);
    let Some(leader) = world.volmgrs().into_iter().find(leads) else { return AGAIN_NS };
    let duration = 7 * SECOND + world.random.below(3 * SECOND);
    world.pause(leader, duration);
    for node in DATANODES {
        world.later(1100 * MS, Later::Die { node, restart_delay: 100 * MS });
    }
    duration + SECOND
}

/// Two datanodes are cut off, one after the other, and lose their slots. The first then reaches the volume managers again,
/// or these would refuse to declare the second lost. No replacement is chosen until both are.
pub(super) fn open_two_slots(world: &mut World) {
    let first = world.random.index(DATANODES.len());
    let second = (first + 1 + world.random.index(DATANODES.len() - 1)) % DATANODES.len();
    let (first, second) = (DATANODES[first], DATANODES[second]);
    let volmgrs = world.volmgrs();
    let others = world.machines.keys().copied().chain([NEWCOMER]).filter(|node| !volmgrs.contains(node));
    let others: Vec<NodeId> = others.collect();
    let links = |node, to: &[NodeId]| to.iter().flat_map(|other| both_ways(node, *other)).collect::<Vec<_>>();
    world.plan.no_choices_until = world.now + 2 * VACATED_NS;
    cut_for(world, links(first, &volmgrs), VACATED_NS);
    refuse(world, links(first, &others), TWO_OPEN_SLOTS_NS);
    let pairs = [links(second, &volmgrs), links(second, &others)].concat();
    world.later(VACATED_NS, Later::Cut { pairs, duration: VACATED_NS + CHOOSING_NS, refused: true });
}
