//! `cargo xtask sim`: builds the simulation of a whole cluster and runs seeds of it.

use crate::command::{self};
use crate::nextest::Build;
use crate::tally::Tally;
use anyhow::{Context, Result};
use std::path::PathBuf;
use std::process::{Command, ExitCode};

/// Options of the simulation, as `--help` of its own says them.
#[derive(clap::Args)]
#[command(disable_help_flag = true)]
pub(crate) struct Arguments {
    /// --seeds N [--jobs J] [--first S], or --seed S for one with every event printed; --find-bugs searches for every injected bug
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    passed_on: Vec<String>,
}

/// Runs it; its exit code is this one's.
pub(crate) fn run(arguments: &Arguments) -> Result<ExitCode> {
    command::require(&mut Build::Simulation.of(&["--test", "runs"])?)?;
    let simulation = program()?;
    let status = Command::new(&simulation).args(&arguments.passed_on).status();
    let status = status.with_context(|| format!("cannot run {}", simulation.display()))?;
    Ok(if status.success() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Runs a range of seeds as one test. The program must have been built.
pub(crate) fn campaign(first: u64, count: u64) -> Result<Tally> {
    let arguments = ["--first", &first.to_string(), "--seeds", &count.to_string()];
    command::check("simulation", Command::new(program()?).args(arguments))
}

/// Searches for every injected bug from a seed on, as one test. The program must have been built.
pub(crate) fn find_injected_bugs(first: u64) -> Result<Tally> {
    command::check("injected bugs", Command::new(program()?).args(["--find-bugs", "--first", &first.to_string()]))
}

fn program() -> Result<PathBuf> {
    Ok(command::tests_directory()?.join("holdfast-simulation"))
}
