//! Builds the test programs once and runs them with cargo-nextest, whose profiles are in `.config/nextest.toml`.
//! Runs reuse the list of built programs, so they neither rebuild nor wait for cargo's lock.

use crate::command::{self, TESTS_PROFILE, cargo, succeeds};
use crate::junit;
use crate::tally::Tally;
use anyhow::{Context, Result, ensure};
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

/// nextest's directory, below the workspace root wherever cargo's target directory is.
const STORE: &str = "target/nextest";
/// Lints test programs, and lowers their optimization level.
const WRAPPER: &str = "xtask/rustc-for-tests.sh";
/// Words that select end-to-end suites and tests; the harness reads it.
const FILTER_VARIABLE: &str = "HOLDFAST_TEST_FILTER";

/// One of the two builds of the tests. Cargo unifies features, so the simulation's injected bugs need a build of their own.
///
/// Both select the whole workspace: a single package would need other features of its dependencies, which would be compiled twice.
#[derive(Clone, Copy)]
pub(crate) enum Build {
    /// The binary, the unit tests and the end-to-end suites.
    Product,
    /// The simulation, and the crates that it drives with their injected bugs.
    Simulation,
}

impl Build {
    fn packages(self) -> &'static [&'static str] {
        match self {
            Self::Product => &["--workspace", "--exclude", "holdfast-simulation"],
            Self::Simulation => &["--workspace"],
        }
    }

    /// With the tests, cargo also builds the binaries of packages that have integration tests.
    fn tests(self) -> &'static [&'static str] {
        match self {
            Self::Product => &["--tests"],
            Self::Simulation => &["--test", "runs", "--test", "unit"],
        }
    }

    fn programs_list(self) -> PathBuf {
        Path::new(STORE).join(match self {
            Self::Product => "programs.json",
            Self::Simulation => "simulation-programs.json",
        })
    }

    /// A build of these targets.
    pub(crate) fn of(self, targets: &[&str]) -> Result<Command> {
        let mut build = cargo();
        build.args(["build", "--profile", TESTS_PROFILE]).args(self.packages()).args(targets);
        build.envs(std::env::var_os("RUSTC_WRAPPER").map(|outer| ("HOLDFAST_RUSTC_WRAPPER", outer)));
        build.env("RUSTC_WRAPPER", std::path::absolute(WRAPPER)?);
        Ok(build)
    }

    /// A build of everything that the tests run, and of the examples.
    pub(crate) fn of_all(self) -> Result<Command> {
        let others: &[&str] = match self {
            Self::Product => &["--lib", "--examples", "--bin", "holdfast-bench"],
            Self::Simulation => &[],
        };
        self.of(&[self.tests(), others].concat())
    }

    pub(crate) fn compile(self) -> Result<()> {
        command::require(&mut self.of_all()?)
    }

    /// Compiles and lists the test programs.
    pub(crate) fn prepare(self) -> Result<()> {
        self.compile()?;
        fs::create_dir_all(STORE).with_context(|| format!("cannot create {STORE}"))?;
        let list = File::create(self.programs_list()).context("cannot create the list of test programs")?;
        let mut command = cargo();
        command.args(["nextest", "list", "--cargo-profile", TESTS_PROFILE]).args(self.packages()).args(self.tests());
        command.args(["--list-type", "binaries-only", "--message-format", "json"]).stdout(list);
        ensure!(succeeds(&mut command)?, "cannot list the test programs");
        Ok(())
    }
}

/// Prepares both builds.
pub(crate) fn build() -> Result<()> {
    Build::Product.prepare().and_then(|()| Build::Simulation.prepare())
}

/// One run of a nextest profile.
pub(crate) struct Run {
    profile: &'static str,
    command: Command,
    is_filtered: bool,
}

impl Run {
    pub(crate) fn new(profile: &'static str) -> Self {
        let build = if profile == "sim" { Build::Simulation } else { Build::Product };
        let mut command = cargo();
        command.args(["nextest", "run", "--profile", profile, "--binaries-metadata"]).arg(build.programs_list());
        // Several runs may share the terminal.
        command.args(["--show-progress", "none", "--no-input-handler"]);
        Self { profile, command, is_filtered: false }
    }

    /// Selects the unit or simulation tests whose names contain one of these words.
    pub(crate) fn tests(mut self, filters: &[String]) -> Self {
        self.is_filtered |= !filters.is_empty();
        self.command.args(filters);
        self
    }

    /// Selects end-to-end tests: each word is the name of a suite, or a part of a test's name.
    pub(crate) fn suite_tests(mut self, filters: &[String]) -> Self {
        self.is_filtered |= !filters.is_empty();
        self.command.env(FILTER_VARIABLE, filters.join(" "));
        self
    }

    /// Limits the run to these end-to-end suites.
    pub(crate) fn suites(mut self, names: &[&str]) -> Self {
        self.command.args(names.iter().map(|name| format!("--filterset=test(={name})")));
        self
    }

    /// Limits the run to one of so many shares of its tests, counted from 1.
    pub(crate) fn partition(mut self, share: u32, shares: u32) -> Self {
        self.command.arg(format!("--partition=hash:{share}/{shares}"));
        self
    }

    /// Overrides the profile's number of tests or suites that run at once.
    pub(crate) fn jobs(mut self, jobs: Option<u16>) -> Self {
        self.command.args(jobs.map(|jobs| format!("--test-threads={jobs}")));
        self
    }

    pub(crate) fn env(mut self, name: &str, value: impl ToString) -> Self {
        self.command.env(name, value.to_string());
        self
    }

    /// Runs the tests. Finding none is a failure, unless a filter was given.
    pub(crate) fn results(mut self) -> Result<Tally> {
        let report = Path::new(STORE).join(self.profile).join("junit.xml");
        // The report of an earlier run must not be counted.
        if report.exists() {
            fs::remove_file(&report).with_context(|| format!("cannot remove {}", report.display()))?;
        }
        self.command.arg(if self.is_filtered { "--no-tests=pass" } else { "--no-tests=fail" });
        let succeeded = succeeds(&mut self.command)?;
        let text = fs::read_to_string(&report).context("nextest wrote no report; its output is above")?;
        let mut tally = junit::read(&text)?;
        if !succeeded && tally.failures.is_empty() {
            tally.add(self.profile, false, "nextest failed; its output is above");
        }
        Ok(tally)
    }
}
