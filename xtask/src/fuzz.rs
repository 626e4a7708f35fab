//! `cargo xtask fuzz`: builds the fuzz targets with instructions that count coverage, and lets libFuzzer look for inputs that one of
//! them does not stand. No nightly compiler is needed: the sanitizers that want one find what safe Rust does not have.

use crate::command::{TESTS_PROFILE, capture, cargo};
use crate::install;
use anyhow::{Context, Result, bail};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::sync::Mutex;
use std::time::Duration;

/// Inputs that the tests run, a folder for each target.
const CORPUS: &str = "tests/fuzz/corpus";
/// Everything of libFuzzer's own: the build, and inputs that reach new code.
const WORK: &str = "target/fuzz";
/// What libFuzzer steers by: blocks of code that were reached, and values that were compared.
const COVERAGE: &str = "-Cpasses=sancov-module -Cllvm-args=-sanitizer-coverage-level=4 \
    -Cllvm-args=-sanitizer-coverage-inline-8bit-counters -Cllvm-args=-sanitizer-coverage-pc-table \
    -Cllvm-args=-sanitizer-coverage-trace-compares";
/// Longest that one input may take, in seconds: most take less than a millisecond.
const INPUT_SECONDS_MAX: u32 = 20;
/// Longest input: the states that hold much take their time.
const INPUT_BYTES_MAX: u32 = 1024;
/// What libFuzzer may take beyond its time, to load its inputs and to end.
const GRACE: Duration = Duration::from_secs(300);

/// Options of `cargo xtask fuzz`.
#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// Targets, as the folders of `tests/fuzz/corpus` are called [default: all]
    targets: Vec<String>,
    /// Minutes for each target
    #[arg(long, value_name = "N", default_value_t = 1.0)]
    minutes: f64,
    /// Targets that run at the same time
    #[arg(long, value_name = "J", default_value_t = 1)]
    jobs: usize,
}

/// Runs the targets; fails if an input was found. It is in the corpus then, where the tests run it.
pub(crate) fn run(arguments: &Arguments) -> Result<ExitCode> {
    if !(arguments.minutes > 0.0 && arguments.minutes.is_finite()) {
        bail!("--minutes must be positive");
    }
    let targets = chosen(&arguments.targets)?;
    install::tools_of_fuzz()?;
    let program = build()?;
    let time = Duration::from_secs_f64(arguments.minutes * 60.0);
    let (queue, outcomes) = (Mutex::new(targets), Mutex::new(Vec::new()));
    let next = || queue.lock().expect("no worker panics holding it").pop();
    let worker = || {
        while let Some(target) = next() {
            let outcome = fuzz(&program, &target, time);
            outcomes.lock().expect("no worker panics holding it").push(outcome);
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..arguments.jobs.max(1) {
            scope.spawn(worker);
        }
    });
    let outcomes: Result<Vec<bool>> = outcomes.into_inner().expect("no worker panics holding it").into_iter().collect();
    Ok(if outcomes?.into_iter().all(|held| held) { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// The targets that were named, or all, the first one last.
fn chosen(named: &[String]) -> Result<Vec<String>> {
    let folders = std::fs::read_dir(CORPUS).with_context(|| format!("cannot read {CORPUS}; run this at the top"))?;
    let mut known = Vec::new();
    for folder in folders {
        known.push(folder?.file_name().to_string_lossy().into_owned());
    }
    known.sort_unstable();
    if let Some(unknown) = named.iter().find(|name| !known.contains(name)) {
        bail!("there is no target {unknown}; there are {}", known.join(", "));
    }
    let mut chosen = if named.is_empty() { known } else { named.to_vec() };
    chosen.reverse();
    Ok(chosen)
}

/// Builds the program; says where it is.
fn build() -> Result<PathBuf> {
    // Named, so that build scripts and procedural macros are made without counters, which only libFuzzer's program has a place for.
    let machine = format!("{}-unknown-linux-gnu", std::env::consts::ARCH);
    let what = ["--package", "holdfast-fuzz", "--features", "guided", "--bin", "holdfast-fuzz"];
    let status = cargo()
        .args(["build", "--profile", TESTS_PROFILE, "--target", &machine, "--target-dir", WORK])
        .args(what)
        .env("RUSTFLAGS", COVERAGE)
        .status()
        .context("cannot run cargo")?;
    anyhow::ensure!(status.success(), "the build failed");
    Ok(Path::new(WORK).join(machine).join(TESTS_PROFILE).join("holdfast-fuzz"))
}

/// Runs one target for this long. Whether it stood every input.
fn fuzz(program: &Path, target: &str, time: Duration) -> Result<bool> {
    let found_before = Path::new(CORPUS).join(target);
    let reached = Path::new(WORK).join("corpus").join(target);
    std::fs::create_dir_all(&reached).with_context(|| format!("cannot make {}", reached.display()))?;
    let mut command = Command::new(program);
    command
        .env("HOLDFAST_FUZZ_TARGET", target)
        .arg(format!("-max_total_time={}", time.as_secs().max(1)))
        .arg(format!("-timeout={INPUT_SECONDS_MAX}"))
        .arg(format!("-max_len={INPUT_BYTES_MAX}"))
        .arg(format!("-artifact_prefix={}/found-", found_before.display()))
        .arg("-print_final_stats=1")
        .args([&reached, &found_before]);
    println!("{target}: {} s", time.as_secs());
    let captured = capture(&mut command, time + GRACE, |_| {})?;
    let held = captured.status.is_some_and(|status| status.success());
    if !held {
        println!("---- output of {target} ----\n{}---- end of output ----", captured.output);
    }
    let executed = captured.output.lines().find_map(|line| line.strip_prefix("stat::number_of_executed_units:"));
    println!("{target}: {} inputs, {}", executed.unwrap_or("?").trim(), if held { "all stood" } else { "one FAILED" });
    Ok(held)
}
