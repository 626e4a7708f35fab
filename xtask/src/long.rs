//! `cargo xtask long` and `cargo xtask torture`: the long forms of the tests, with a fresh seed.

use crate::command::{self, cargo};
use crate::nextest::{self, Run};
use crate::selection::Selection;
use crate::stages::Stages;
use crate::tally::Tally;
use crate::{install, pods, sim};
use anyhow::Result;
use std::process::ExitCode;
use std::time::UNIX_EPOCH;

/// The suites of `cargo xtask torture`.
const TORTURE_SUITES: [&str; 5] = ["coherence", "file_corruption", "like_ext4", "recalls", "torture"];
/// The suites that depend on the servers' local file system.
const DISK_SUITES: [&str; 7] =
    ["crash", "disk_errors", "disk_outages", "file_corruption", "returning_disks", "shard_corruption", "space"];
/// Cases of each property test, and seeds of each model test.
const MODEL_CASES: u64 = 2000;
/// Overwrites of the client's memory test.
const MEMORY_TEST_FSYNCS: u64 = 200_000;

/// A part of `cargo xtask long`.
#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Part {
    /// Unit, property and model tests, with more cases
    Unit,
    /// The simulation's tests, and a seed campaign
    Sim,
    /// The search for every injected bug
    Bugs,
    /// The long form of every end-to-end suite, torture and the kernel matrix among them
    E2e,
    /// The disk suites on XFS
    Xfs,
    /// The disk suites on Btrfs
    Btrfs,
    /// The Helm chart with real pods, on a one-node Kubernetes
    Pods,
    /// The soak, on a release build
    Soak,
    /// Every fuzz target
    Fuzz,
}

/// Options of `cargo xtask long`.
#[derive(clap::Args)]
pub(crate) struct Arguments {
    #[command(flatten)]
    selection: Selection<Part>,
    /// Repeat the run that printed this seed [default: a fresh one]
    #[arg(long)]
    seed: Option<u32>,
    /// Length of the simulation's campaign
    #[arg(long, value_name = "N", default_value_t = 10_000)]
    seeds: u64,
    /// Minutes of the soak
    #[arg(long, value_name = "N", default_value_t = 60.0)]
    soak_minutes: f64,
    /// Minutes for each fuzz target
    #[arg(long, value_name = "N", default_value_t = 5.0)]
    fuzz_minutes: f64,
}

/// Runs `cargo xtask long`.
pub(crate) fn run(arguments: &Arguments) -> ExitCode {
    let stages = Stages::new();
    let selection = &arguments.selection;
    let seed = arguments.seed.map_or_else(fresh_seed, u64::from);
    println!("seed {seed}");
    if prepare(&stages, [Part::E2e, Part::Xfs, Part::Btrfs].into_iter().any(|part| selection.wants(part))) {
        let stage = |part, name, body: &dyn Fn() -> Result<Tally>| selection.wants(part) && stages.run(name, body);
        let (soak, fuzz) = (arguments.soak_minutes, arguments.fuzz_minutes);
        stage(Part::Unit, "unit", &|| models(seed).tests(&selection.filters).results());
        stage(Part::Sim, "simulation", &|| long_form("sim").tests(&selection.filters).results());
        stage(Part::Sim, "campaign", &|| sim::campaign(seed, arguments.seeds));
        stage(Part::Bugs, "bugs", &|| sim::find_injected_bugs(seed));
        stage(Part::E2e, "end to end", &|| suites(seed).jobs(selection.jobs).suite_tests(&selection.filters).results());
        stage(Part::Xfs, "xfs", &|| disk_suites("xfs", seed, selection));
        stage(Part::Btrfs, "btrfs", &|| disk_suites("btrfs", seed, selection));
        stage(Part::Pods, "pods", &|| pods::run(&selection.filters));
        stage(Part::Soak, "soak", &|| task("soak", &format!("--strict --seed {seed} --minutes {soak}")));
        stage(Part::Fuzz, "fuzz", &|| task("fuzz", &format!("--jobs 2 --minutes {fuzz}")));
    }
    println!("\nTo repeat this run, add --seed {seed}");
    stages.close()
}

/// Runs `cargo xtask torture`.
pub(crate) fn torture(filters: &[String]) -> ExitCode {
    let stages = Stages::new();
    if prepare(&stages, true) {
        stages.run("torture", || suites(fresh_seed()).suites(&TORTURE_SUITES).suite_tests(filters).results());
    }
    stages.close()
}

fn prepare(stages: &Stages, runs_suites: bool) -> bool {
    stages.prepare("install", if runs_suites { install::tools_of_long } else { install::tools_of_check })
        && stages.prepare("build", nextest::build)
}

/// Campaigns take consecutive seeds, so runs must not begin at neighbouring ones, as they would with the time in seconds.
fn fresh_seed() -> u64 {
    UNIX_EPOCH.elapsed().unwrap_or_default().subsec_nanos().into()
}

fn long_form(profile: &'static str) -> Run {
    Run::new(profile).env("HOLDFAST_TEST_WHOLE", 1)
}

fn models(seed: u64) -> Run {
    long_form("unit-long")
        .env("PROPTEST_RNG_SEED", seed)
        .env("PROPTEST_CASES", MODEL_CASES)
        .env("HOLDFAST_FIRST", seed)
        .env("HOLDFAST_SEEDS", MODEL_CASES)
        .env("HOLDFAST_MODEL_SEEDS", format!("{seed}..{}", seed + MODEL_CASES))
        .env("HOLDFAST_FSYNCS", MEMORY_TEST_FSYNCS)
}

fn suites(seed: u64) -> Run {
    long_form("e2e-long").env("HOLDFAST_TEST_SEED", seed)
}

fn disk_suites(file_system: &str, seed: u64, selection: &Selection<Part>) -> Result<Tally> {
    let run = suites(seed).env("HOLDFAST_TEST_FS", file_system).suites(&DISK_SUITES);
    run.jobs(selection.jobs).suite_tests(&selection.filters).results()
}

/// Runs another task of this program as one check.
fn task(name: &str, arguments: &str) -> Result<Tally> {
    command::check(name, cargo().args(["xtask", name]).args(arguments.split(' ')))
}
