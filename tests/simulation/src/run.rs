//! One run: the cluster is set up, things go wrong while programs work, everything is well again, and it must all come to rest.

use std::panic::{AssertUnwindSafe, catch_unwind};

use crate::bad_store;
use crate::checks;
use crate::clock::SECOND;
use crate::cluster;
use crate::coverage::Coverage;
use crate::faults::{self, FATE};
use crate::host_failures;
use crate::liveness;
use crate::machines::CLIENTS;
use crate::plan::Plan;
use crate::rest::{STOP_NS_MAX, come_to_rest, wait};
use crate::sabotage::Sabotage;
use crate::scenario::{Feature, Scenario};
use crate::trace::Trace;
use crate::truth::Truth;
use crate::truth::log::Log;
use crate::truth::volumes::Demands;
use crate::world::World;

/// All clients are mounted within this while all is well.
const MOUNT_NS_MAX: u64 = 30 * SECOND;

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
    let mut world = work(seed, options);
    if !world.plan.features.has(Feature::Brief) {
        come_to_rest(&mut world);
    }
    let coverage = checks::coverage(&world);
    let bulk_bytes = world.truth.lock().bulk_bytes_written;
    Report { trace: world.trace.hash(), coverage, bulk_bytes }
}

/// Sets the cluster up, and lets the programs work until the time of faults is over.
pub(crate) fn work(seed: u64, options: Options) -> World {
    let plan = Plan::new(seed, options.scenario.or_drawn(seed));
    let (features, demands) = (plan.features, Demands::new(seed, &plan));
    let mut world = World::new(seed, Truth::new(CLIENTS, demands), (plan, FATE), Trace::new(options.shown));
    world.trace.note(0, || format!("{:?}", world.plan));
    world.truth.lock().shards.rotting = world.plan.rotting();
    world.truth.lock().sharing.is_pressed = world.plan.presses_leases || features.has(Feature::Echoes);
    world.truth.lock().sharing.has_regions = features.has(Feature::Regions);
    world.truth.lock().pages_logs = world.plan.pages_logs;
    let shared_bug = Some(options.sabotage.table()).filter(|it| *it == holdfast_table::Sabotage::PastExtentsDropped);
    world.truth.lock().log = Log::new(features, shared_bug.unwrap_or_default());
    cluster::build(&mut world, options.sabotage, demands);
    wait(&mut world, "all clients mount", MOUNT_NS_MAX, |world| world.truth.lock().mounted() == CLIENTS);
    if features.has(Feature::BadPaths) {
        liveness::run(&mut world);
        return world;
    }
    if features.has(Feature::HostFailures) {
        host_failures::run(&mut world);
        return world;
    }
    if features.has(Feature::BadStore) {
        bad_store::run(&mut world);
        return world;
    }
    if !features.has(Feature::NoFaults) {
        faults::begin(&mut world);
    }
    let end = world.now + world.plan.faults_ns;
    world.run_until(end, |_| false);
    if features.has(Feature::Bulk) || features.has(Feature::Removals) {
        wait(&mut world, "all bulk transfers and removals end", STOP_NS_MAX, |world| world.truth.lock().programs == 0);
    }
    world
}
