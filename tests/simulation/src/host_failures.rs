//! The scenario in which each host fails in turn, while the clients read and write.

use crate::checks;
use crate::clock::SECOND;
use crate::machines::{DATANODES, METANODES};
use crate::programs::EXCHANGE_BYTES;
use crate::rest::wait;
use crate::world::World;

/// Longest time for each step of [`run`].
const STEP_NS_MAX: u64 = 60 * SECOND;

/// Kills each host in turn until the clients have exchanged files without it. Host n has the nth node of each role.
pub(crate) fn run(world: &mut World) {
    exchange(world, "the clients read and write");
    for (host, datanode) in DATANODES.into_iter().enumerate() {
        let others = [METANODES.get(host).copied(), world.volmgrs().get(host).copied()];
        let nodes = Vec::from_iter(others.into_iter().flatten().chain([datanode]));
        nodes.iter().for_each(|node| world.kill_for(*node, 2 * STEP_NS_MAX));
        exchange(world, &format!("the clients read and write without {nodes:?}"));
        nodes.iter().for_each(|node| world.start(*node));
        exchange(world, &format!("the clients read and write with {nodes:?} again"));
        wait(world, "block groups are whole", STEP_NS_MAX, checks::groups_are_whole);
    }
}

fn exchange(world: &mut World, what: &str) {
    let wanted_bytes = world.truth.lock().bulk_bytes_written + EXCHANGE_BYTES;
    wait(world, what, STEP_NS_MAX, |world| world.truth.lock().bulk_bytes_written >= wanted_bytes);
}
