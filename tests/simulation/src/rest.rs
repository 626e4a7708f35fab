//! The end of a run: the faults are removed, and the cluster must recover from all of them within stated times.

#[cfg(test)]
mod tests;

use crate::checks::{self, recovery};
use crate::clock::SECOND;
use crate::faults;
use crate::machines::CLIENTS;
use crate::scenario::Feature;
use crate::truth::Stage;
use crate::world::World;

/// Programs end within this after all is well: the longest lease, and a deadline of requests.
pub(crate) const STOP_NS_MAX: u64 = 180 * SECOND;
/// Everybody has heard of everybody within this after all is well: a heartbeat's longest wait, and the next one.
const KNOWN_NS: u64 = 5 * SECOND;
/// Longest time until replicas agree.
const CONVERGE_NS_MAX: u64 = 60 * SECOND;
/// Longest time until every slot has a member again: the longest grace period, and some rounds of healing.
const HEAL_NS_MAX: u64 = 180 * SECOND;
/// Longest time for the rest of one pass of the scrub and the whole next one: nine periods.
const SCRUB_NS_MAX: u64 = 90 * SECOND;
/// Longest time until no duty fails. A leader forgets a failed request to a lost disk after 150 s.
const DUTIES_NS_MAX: u64 = 180 * SECOND;
/// Everything is read, removed and unmounted within this.
const LEAVE_NS_MAX: u64 = 180 * SECOND;
/// Longest time until removed files are deleted and forgotten: a freed chunk's delay, and the floor's behind what is
/// owed.
const FORGET_NS_MAX: u64 = 600 * SECOND;
/// Longest time from then until their space is free: reservations last up to a minute.
const SPACE_NS_MAX: u64 = 120 * SECOND;
/// Interval of the checks that are too slow to follow every event.
const POLL_NS: u64 = SECOND / 4;
/// The free space that `filled-metanodes` leaves to each metanode.
const FILLED_BYTES: u64 = 3 << 20;

/// Ends the faults, waits until everything is healed, audits it and removes it.
pub(crate) fn come_to_rest(world: &mut World) {
    stop(world);
    let passes = recovery::scrub_passes(world);
    heal(world);
    complete_duties(world, passes);
    clear(world);
    return_space(world);
}

fn stop(world: &mut World) {
    faults::end(world);
    world.truth.lock().stage = Stage::Stop;
    let known = world.now + KNOWN_NS;
    wait(world, "all programs end", STOP_NS_MAX, |world| {
        let truth = world.truth.lock();
        world.now >= known
            && truth.programs == 0
            && truth.mounted() == CLIENTS
            && world.machines.keys().all(|node| world.lives(*node) || world.plan.is_lost(*node))
    });
}

fn heal(world: &mut World) {
    wait(world, "all replicas agree", CONVERGE_NS_MAX, checks::replicas_agree);
    require(world, "every replica catches up", CONVERGE_NS_MAX, recovery::lagging_replica);
    wait(world, "the newcomer has its part", HEAL_NS_MAX, checks::newcomer_has_its_part);
    wait(world, "block groups are whole", HEAL_NS_MAX, checks::groups_are_whole);
    checks::members_have_all(world);
    wait(world, "all shards are whole", HEAL_NS_MAX, checks::shards_are_whole);
    wait(world, "inline data is spilled", HEAL_NS_MAX, |world| world.truth.lock().log.table().inline_bytes() == 0);
    wait(world, "data has left former layouts", HEAL_NS_MAX, checks::data_is_converted);
    require(world, "every host may fail", HEAL_NS_MAX, checks::hosts::indispensable_host);
}

/// `passes` are those of the scrubs when the faults had ended.
fn complete_duties(world: &mut World, mut passes: recovery::Passes) {
    if world.plan.features.has(Feature::Churn) {
        world.truth.lock().stage = Stage::Churn;
        // Until the first versions of the file are deleted, the disks only grow.
        world.run_until(world.now + 15 * SECOND, |_| false);
        passes = recovery::scrub_passes(world);
    }
    require(world, "every disk is scrubbed", SCRUB_NS_MAX, |world| recovery::unscrubbed_disk(world, &passes));
    require(world, "every duty succeeds", DUTIES_NS_MAX, recovery::unfinished_duty);
    recovery::scrub_logs(world);
}

fn clear(world: &mut World) {
    if world.plan.features.has(Feature::FilledMetanodes) {
        let disks = world.metanodes().map(|node| &world.machines[&node].disk);
        disks.for_each(|disk| disk.set_capacity(disk.allocated_bytes() + FILLED_BYTES));
    }
    world.truth.lock().stage = Stage::Audit;
    wait(world, "all clients leave", LEAVE_NS_MAX, |world| world.truth.lock().left == CLIENTS);
    wait(world, "what was removed is forgotten", FORGET_NS_MAX, checks::all_forgotten);
    checks::nothing_is_left(world);
    require(world, "every replica catches up", CONVERGE_NS_MAX, recovery::lagging_replica);
}

fn return_space(world: &mut World) {
    require(world, "space returns on data disks", SPACE_NS_MAX, recovery::occupied_data_disk);
    require(world, "space returns on metadata disks", SPACE_NS_MAX, recovery::occupied_metadata_disk);
}

pub(crate) fn wait(world: &mut World, what: &str, most_ns: u64, done: impl FnMut(&World) -> bool) {
    let end = world.now + most_ns;
    assert!(world.run_until(end, done), "within {} s not: {what}: {}", most_ns / SECOND, checks::state(world));
}

/// Waits until `obstacle` finds nothing.
fn require(world: &mut World, what: &str, most_ns: u64, obstacle: impl Fn(&World) -> Option<String>) {
    let (end, mut next) = (world.now + most_ns, world.now);
    while let Some(why) = obstacle(world) {
        assert!(next < end, "within {} s not: {what}: {why}", most_ns / SECOND);
        next += POLL_NS;
        world.run_until(next, |_| false);
    }
}
