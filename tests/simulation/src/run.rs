//! One run: the cluster is set up, things go wrong while programs work, everything is well again, and it must all come to rest.

use std::panic::{AssertUnwindSafe, catch_unwind};

use crate::checks;
use crate::clock::SECOND;
use crate::cluster;
use crate::coverage::Coverage;
use crate::faults::{self, FATE};
use crate::machines::CLIENTS;
use crate::plan::Plan;
use crate::sabotage::Sabotage;
use crate::scenario::{Feature, Scenario};
use crate::trace::Trace;
use crate::truth::log::Log;
use crate::truth::volumes::Demands;
use crate::truth::{Stage, Truth};
use crate::world::World;

/// All clients are mounted within this while all is well.
const MOUNT_NS_MAX: u64 = 30 * SECOND;
/// Programs end within this after all is well: the longest lease, and a deadline of requests.
const STOP_NS_MAX: u64 = 180 * SECOND;
/// Everybody has heard of everybody within this after all is well: a heartbeat's longest wait, and the next one.
const KNOWN_NS: u64 = 5 * SECOND;
/// Longest time until replicas agree.
const CONVERGE_NS_MAX: u64 = 60 * SECOND;
/// Longest time until every slot has a member again: the longest grace period, and some rounds of healing.
const HEAL_NS_MAX: u64 = 180 * SECOND;
/// Everything is read, removed and unmounted within this.
const LEAVE_NS_MAX: u64 = 180 * SECOND;
/// Longest time until removed files are deleted and forgotten: a freed chunk's delay, and the floor's behind what is
/// owed.
const FORGET_NS_MAX: u64 = 600 * SECOND;

/// Options of a run.
#[derive(Clone, Copy, Debug, Default)]
pub struct Options {
    /// The rule that is broken.
    pub sabotage: Sabotage,
    /// The features of the run; if there are none, the seed draws them.
    pub scenario: Scenario,
    /// Every event is printed.
    pub shown: bool,
}

impl Options {
    /// The command that repeats a run.
    #[must_use]
    pub fn command(&self, seed: u64) -> String {
        let mut command = format!("cargo xtask sim --seed {seed}");
        if self.sabotage != Sabotage::None {
            command += &format!(" --sabotage {}", self.sabotage.name());
        }
        if self.scenario != Scenario::default() {
            command += &format!(" --with {}", self.scenario.names());
        }
        command
    }
}

/// Findings of a run in which everything held.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Report {
    /// Equal for equal runs.
    pub trace: u64,
    /// Counts of its events.
    pub coverage: Coverage,
    /// Bytes that the bulk programs wrote, and read back.
    pub bulk_bytes: u64,
}

/// Runs a seed.
///
/// # Errors
/// The claim that did not hold, in words.
pub fn run(seed: u64, options: Options) -> Result<Report, String> {
    let ran = catch_unwind(AssertUnwindSafe(|| live(seed, options)));
    ran.map_err(|panic| {
        let text = panic.downcast_ref::<String>().map(String::as_str).or(panic.downcast_ref::<&str>().copied());
        text.unwrap_or("a panic without a text").to_owned()
    })
}

fn live(seed: u64, options: Options) -> Report {
    let plan = Plan::new(seed, options.scenario.or_drawn(seed));
    let (features, demands) = (plan.features, Demands::new(seed, &plan));
    let mut world = World::new(seed, Truth::new(CLIENTS, demands), (plan, FATE), Trace::new(options.shown));
    world.trace.note(0, || format!("{:?}", world.plan));
    world.truth.lock().shards.rotting = world.plan.rotting();
    world.truth.lock().sharing.is_pressed = world.plan.presses_leases || features.has(Feature::Echoes);
    world.truth.lock().sharing.has_regions = features.has(Feature::Regions);
    world.truth.lock().pages_logs = world.plan.pages_logs;
    if options.sabotage.metanode() == holdfast_table::Sabotage::PastExtentsDropped {
        world.truth.lock().log = Log::sharing_bug(options.sabotage.metanode());
    }
    cluster::build(&mut world, options.sabotage, demands);
    wait(&mut world, "all clients mount", MOUNT_NS_MAX, |world| world.truth.lock().mounted() == CLIENTS);
    if !features.has(Feature::NoFaults) {
        faults::begin(&mut world);
    }
    let end = world.now + world.plan.faults_ns;
    world.run_until(end, |_| false);
    if features.has(Feature::Bulk) || features.has(Feature::Removals) {
        wait(&mut world, "all bulk transfers and removals end", STOP_NS_MAX, |world| world.truth.lock().programs == 0);
    }
    if !features.has(Feature::Brief) {
        come_to_rest(&mut world);
    }
    let coverage = checks::coverage(&world);
    let bulk_bytes = world.truth.lock().bulk_bytes_written;
    Report { trace: world.trace.hash(), coverage, bulk_bytes }
}

/// Ends the faults, waits until everything is healed, audits it and removes it.
fn come_to_rest(world: &mut World) {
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
    wait(world, "all replicas agree", CONVERGE_NS_MAX, checks::replicas_agree);
    wait(world, "the newcomer has its part", HEAL_NS_MAX, checks::newcomer_has_its_part);
    wait(world, "block groups are whole", HEAL_NS_MAX, checks::groups_are_whole);
    checks::members_have_all(world);
    wait(world, "all shards are whole", HEAL_NS_MAX, checks::shards_are_whole);
    wait(world, "inline data is spilled", HEAL_NS_MAX, |world| world.truth.lock().log.table().inline_bytes() == 0);
    wait(world, "data has left former layouts", HEAL_NS_MAX, checks::data_is_converted);
    world.truth.lock().stage = Stage::Audit;
    wait(world, "all clients leave", LEAVE_NS_MAX, |world| world.truth.lock().left == CLIENTS);
    wait(world, "what was removed is forgotten", FORGET_NS_MAX, checks::all_forgotten);
    checks::nothing_is_left(world);
}

fn wait(world: &mut World, what: &str, most_ns: u64, done: impl FnMut(&World) -> bool) {
    let end = world.now + most_ns;
    assert!(world.run_until(end, done), "within {} s not: {what}: {}", most_ns / SECOND, checks::state(world));
}
