//! `cargo xtask long` and `cargo xtask torture`: the long forms of the tests, with a fresh seed.

mod plan;
mod progress;

use crate::command::{self, cargo};
use crate::nextest::{self, Run};
use crate::stages::Stages;
use crate::tally::Tally;
use crate::{dist, install, pods, sim};
use anyhow::{Result, ensure};
use plan::{Part, Sizes, Suites, Work};
use progress::Progress;
use std::path::Path;
use std::process::ExitCode;
use std::time::{Instant, UNIX_EPOCH};

/// The suites of `cargo xtask torture`.
const TORTURE_SUITES: [&str; 5] = ["coherence", "file_corruption", "like_ext4", "recalls", "torture"];
/// Cases of each property test, and seeds of each model test.
const MODEL_CASES: u64 = 2000;
/// Overwrites of the client's memory test.
const MEMORY_TEST_FSYNCS: u64 = 200_000;
/// A part that takes longer should be divided.
const PART_MINUTES_MAX: u64 = 60;

/// Options of `cargo xtask long`.
#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// List the parts and which of them have passed, and run nothing
    #[arg(long, conflicts_with_all = ["restart", "filters"])]
    list: bool,
    /// Run only this part, or those whose names begin with it and a hyphen; may be repeated
    #[arg(long, value_name = "PART")]
    only: Vec<String>,
    /// Forget what has passed, and take a fresh seed; with --only, forget only those parts, and keep the seed
    #[arg(long, conflicts_with = "filters")]
    restart: bool,
    /// Use the seed that another run printed [default: that of the first run on this commit]
    #[arg(long)]
    seed: Option<u32>,
    #[command(flatten)]
    sizes: Sizes,
    /// End-to-end suites of a part that run at once [default: 2]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
    jobs: Option<u16>,
    /// Run only the tests whose names contain one of these words, or the end-to-end suites of these names; such a run is not recorded
    filters: Vec<String>,
}

/// Runs `cargo xtask long`.
pub(crate) fn run(arguments: &Arguments) -> Result<ExitCode> {
    let is_filtered = !arguments.filters.is_empty();
    let mut progress = Progress::of_working_tree()?;
    if arguments.restart && arguments.only.is_empty() {
        progress.clear();
    }
    let seed = progress.seed(arguments.seed.map(u64::from), fresh_seed());
    let parts = plan::select(plan::parts(Path::new("."), seed, &arguments.sizes, is_filtered)?, &arguments.only)?;
    if arguments.list {
        list(&parts, &progress);
        return Ok(ExitCode::SUCCESS);
    }
    if is_filtered {
        progress = Progress::default();
    } else if arguments.restart {
        parts.iter().for_each(|part| progress.forget(part));
    }
    progress.save()?;
    Ok(run_parts(&parts, seed, &mut progress, &Runner { jobs: arguments.jobs, filters: &arguments.filters }))
}

/// Runs `cargo xtask torture`.
pub(crate) fn torture(filters: &[String]) -> Result<ExitCode> {
    let seed = fresh_seed();
    let parts = plan::parts_of_suites(&TORTURE_SUITES, seed, !filters.is_empty());
    Ok(run_parts(&parts, seed, &mut Progress::default(), &Runner { jobs: None, filters }))
}

/// Campaigns take consecutive seeds, so runs must not begin at neighbouring ones, as they would with the time in seconds.
fn fresh_seed() -> u64 {
    UNIX_EPOCH.elapsed().unwrap_or_default().subsec_nanos().into()
}

fn list(parts: &[Part], progress: &Progress) {
    for part in parts {
        let state = match progress.minutes(part) {
            Some(minutes) if minutes > PART_MINUTES_MAX => format!("passed in {minutes} min, and should be divided"),
            Some(minutes) => format!("passed in {minutes} min"),
            None => "pending".to_owned(),
        };
        println!("{:<34} {state}", part.name);
    }
}

fn run_parts(parts: &[Part], seed: u64, progress: &mut Progress, runner: &Runner<'_>) -> ExitCode {
    let (stages, pending) = (Stages::new(), progress.pending(parts));
    println!("seed {seed}; {} of {} parts have passed before", parts.len() - pending.len(), parts.len());
    let runs_suites = pending.iter().any(|part| matches!(part.work, Work::Suites(_) | Work::Static(_)));
    let tools = if runs_suites { install::tools_of_long } else { install::tools_of_check };
    if !pending.is_empty() && stages.prepare("install", tools) && stages.prepare("build", nextest::build) {
        for part in pending {
            stages.run(&part.name, || {
                build_for(&part.work)?;
                let started = Instant::now();
                let tally = runner.run(&part.work)?;
                progress.record(part, &tally, started.elapsed())?;
                Ok(tally)
            });
        }
    }
    println!();
    list(parts, progress);
    println!("\nTo repeat this run, use: cargo xtask long --seed {seed}");
    stages.close()
}

/// Optimized builds do not count as time of a part: cargo resumes them.
fn build_for(work: &Work) -> Result<()> {
    match work {
        Work::Soak { .. } => command::build(&["--release", "--package", "holdfast"]),
        Work::Static(_) => dist::build().map(drop),
        _ => Ok(()),
    }
}

/// The options that apply to every part.
struct Runner<'a> {
    jobs: Option<u16>,
    filters: &'a [String],
}

impl Runner<'_> {
    fn run(&self, work: &Work) -> Result<Tally> {
        match work {
            Work::Unit { seed, share, shares } => {
                models(*seed).partition(*share, *shares).tests(self.filters).results()
            }
            Work::SimulationTests => long_form("sim").tests(self.filters).results(),
            Work::Campaign { first, count } => sim::campaign(*first, *count),
            Work::Bugs { first } => sim::find_injected_bugs(*first),
            Work::Suites(suites) => self.suites(long_form("e2e-long"), suites),
            Work::Static(suites) => self.suites(Run::new("e2e").env("HOLDFAST_BIN", dist::build()?.display()), suites),
            Work::Pods => pods::run(self.filters),
            Work::Soak { seed, minutes } => task("soak", &format!("--strict --seed {seed} --minutes {minutes}")),
            Work::Fuzz { targets, minutes } => {
                task("fuzz", &format!("--jobs 2 --minutes {minutes} {}", targets.join(" ")))
            }
        }
    }

    fn suites(&self, run: Run, suites: &Suites) -> Result<Tally> {
        let run = suites.file_system.iter().fold(run, |run, name| run.env("HOLDFAST_TEST_FS", name));
        let names: Vec<&str> = suites.names.iter().map(String::as_str).collect();
        let run = run.env("HOLDFAST_TEST_SEED", suites.seed).suites(&names).jobs(self.jobs);
        let tally = run.suite_tests(&[&suites.words, self.filters].concat()).results()?;
        ensure!(tally != Tally::default() || !self.filters.is_empty(), "the part selects no test: {suites:?}");
        Ok(tally)
    }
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

/// Runs another task of this program as one check.
fn task(name: &str, arguments: &str) -> Result<Tally> {
    command::check(name, cargo().args(["xtask", name]).args(arguments.split(' ')))
}
