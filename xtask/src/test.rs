//! `cargo xtask check` and `cargo xtask test`: the quick loop, and the full run of CI. Both use fixed seeds.

use crate::nextest::{self, Build, Run};
use crate::selection::Selection;
use crate::stages::Stages;
use crate::{command, install, lint, sim};
use std::process::ExitCode;

/// Simulation seeds of `check`.
const CHECK_SEEDS: u64 = 100;
/// The end-to-end suite of `check`: system calls on one mounted cluster.
const SMOKE_SUITE: &str = "posix";

/// A part of `cargo xtask test`.
#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Part {
    /// rustfmt, the house rules, shellcheck, clippy, cargo-deny
    Lint,
    /// Unit and model tests of every crate
    Unit,
    /// The simulation of a whole cluster
    Sim,
    /// All end-to-end suites, on mounted clusters
    E2e,
}

/// Options of `cargo xtask test`.
pub(crate) type Arguments = Selection<Part>;

/// Runs `cargo xtask check`.
pub(crate) fn check() -> ExitCode {
    let stages = Stages::new();
    if stages.prepare("install", install::tools_of_check) {
        stages.run("source lint", lint::sources);
        if stages.prepare("build", nextest::build) {
            stages.run("clippy", || lint::warnings(Build::Product));
            stages.run("simulation lint", || lint::warnings(Build::Simulation));
            stages.run("unit", || Run::new("unit").results());
            stages.run("simulation", || sim::campaign(0, CHECK_SEEDS));
            stages.run("smoke test", || Run::new("e2e").suite_tests(&[SMOKE_SUITE.to_owned()]).results());
        }
    }
    stages.close()
}

/// Runs `cargo xtask test`.
pub(crate) fn run(arguments: &Arguments) -> ExitCode {
    let stages = Stages::new();
    if !stages.prepare("compilers", install::compilers) {
        return stages.close();
    }
    let is_ready = std::thread::scope(|scope| {
        let tools = scope.spawn(|| install_and_lint(&stages, arguments));
        stages.prepare("build", || Build::Product.compile()) & tools.join().unwrap_or(false)
    });
    if !is_ready || !stages.prepare("list", || Build::Product.prepare()) {
        return stages.close();
    }
    if arguments.wants(Part::Lint) {
        stages.run("clippy", || lint::warnings(Build::Product));
    }
    std::thread::scope(|scope| {
        scope.spawn(|| run_in_background(&stages, arguments));
        if arguments.wants(Part::Unit) {
            stages.run("unit", || Run::new("unit").tests(&arguments.filters).results());
        }
        if arguments.wants(Part::E2e) {
            stages.run("end to end", || Run::new("e2e").jobs(arguments.jobs).suite_tests(&arguments.filters).results());
        }
    });
    stages.close()
}

/// Runs beside the build. Returns whether the tools were installed.
fn install_and_lint(stages: &Stages, arguments: &Arguments) -> bool {
    let is_installed = stages.prepare("install", install::tools_of_test);
    if is_installed && arguments.wants(Part::Lint) {
        stages.run("source lint", lint::sources);
    }
    is_installed
}

/// Stages without timeouts take the processor time that the other tests leave.
fn run_in_background(stages: &Stages, arguments: &Arguments) {
    command::lower_thread_priority();
    let (lints, simulates) = (arguments.wants(Part::Lint), arguments.wants(Part::Sim));
    // It comes first, because its last crate is compiled on one core.
    let is_built = (lints || simulates) && stages.prepare("simulation build", || Build::Simulation.prepare());
    if lints {
        stages.run("quick start", lint::without_features);
        stages.run("dependencies", lint::dependencies);
    }
    if is_built && lints {
        stages.run("simulation lint", || lint::warnings(Build::Simulation));
    }
    if is_built && simulates {
        stages.run("simulation", || Run::new("sim").tests(&arguments.filters).results());
    }
}
