//! `cargo xtask bench`: builds the file system and its benchmark, and runs `holdfast-bench run` with the arguments given, or
//! compares this build with a revision ([`against`]).

use crate::against::{self, Plan, Set};
use crate::{command, install};
use anyhow::{Context, Result};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

/// Options of a benchmark, and arguments for `holdfast-bench run`.
#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// Compare with this revision in interleaved pairs; fails if this build is slower
    #[arg(long, value_name = "REV")]
    against: Option<String>,
    /// Pairs to run
    #[arg(long, value_name = "N", default_value_t = 10, requires = "against", value_parser = clap::value_parser!(u32).range(2..=1000))]
    pairs: u32,
    /// Figures to measure in each pair
    #[arg(long, value_enum, default_value_t = Set::Short, requires = "against")]
    set: Set,
    /// Measure a FUSE file system in memory too, to see what FUSE itself allows
    #[arg(long, conflicts_with = "against")]
    ceiling: bool,
    /// Build this revision, and measure it in a column of its own
    #[arg(long, value_name = "REV", conflicts_with = "against")]
    baseline: Option<String>,
    /// Write all figures to this file
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    /// Arguments of `holdfast-bench run`
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    arguments: Vec<String>,
}

/// The option that all benchmarks with a table in the manual share.
#[derive(clap::Args)]
pub(crate) struct Docs {
    /// Replace the table of this name in the benchmark pages with the results
    #[arg(long, value_name = "TABLE")]
    write_docs: Option<String>,
}

/// Runs the benchmark and passes its exit code on.
pub(crate) fn run(arguments: &Arguments) -> Result<ExitCode> {
    install::tools_of_bench()?;
    command::build(&["--release", "--package", "holdfast", "--package", "holdfast-bench"])?;
    let release = command::release_directory()?;
    match &arguments.against {
        None => run_once(arguments, &release),
        Some(revision) => {
            let Arguments { pairs, set, json, arguments, .. } = arguments;
            against::run(&Plan { revision, pairs: *pairs, set: *set, json: json.as_deref(), arguments }, &release)
        }
    }
}

fn run_once(arguments: &Arguments, release: &Path) -> Result<ExitCode> {
    let bench = release.join("holdfast-bench");
    let mut command = Command::new(&bench);
    command.args(["run", "--holdfast"]).arg(release.join("holdfast")).args(&arguments.arguments);
    if arguments.ceiling {
        command::build(&["--release", "--package", "holdfast-fuse", "--example", "memory"])?;
        command.arg("--ceiling").arg(release.join("examples/memory"));
    }
    if let Some(revision) = &arguments.baseline {
        command.arg("--baseline").arg(against::baseline(revision)?);
    }
    if let Some(json) = &arguments.json {
        command.arg("--json").arg(json);
    }
    let status = command.status().with_context(|| format!("cannot run {}", bench.display()))?;
    Ok(status.code().and_then(|code| u8::try_from(code).ok()).map_or(ExitCode::FAILURE, ExitCode::from))
}

/// Options of the S3 benchmark.
#[derive(clap::Args)]
pub(crate) struct S3 {
    /// Number of small objects
    #[arg(long, default_value_t = 100_000)]
    keys: u32,
    /// Build this revision, and measure it in a column of its own
    #[arg(long, value_name = "REV")]
    baseline: Option<String>,
    #[command(flatten)]
    docs: Docs,
}

pub(crate) fn s3(S3 { keys, baseline, docs }: &S3) -> Result<ExitCode> {
    let mut options = vec![format!("--keys={keys}")];
    if let Some(revision) = baseline {
        options.push(format!("--baseline={}", against::baseline(revision)?.display()));
    }
    become_bench("s3", Path::new("target"), &options.iter().map(String::as_str).collect::<Vec<_>>(), docs)
}

/// Becomes a benchmark, so that Ctrl-C reaches it alone, and the prompt is back when all is removed.
pub(crate) fn become_bench(name: &str, dir: &Path, options: &[&str], docs: &Docs) -> Result<ExitCode> {
    let packages = ["holdfast", "holdfast-bench", "holdfast-faulty"].map(|package| ["--package", package]);
    command::build(&[&["--release"], packages.as_flattened()].concat())?;
    let release = command::release_directory()?;
    let bench = release.join("holdfast-bench");
    let mut command = Command::new(&bench);
    command.arg(name).arg("--holdfast").arg(release.join("holdfast")).arg("--dir").arg(dir).args(options);
    command.args(docs.write_docs.iter().flat_map(|table| ["--write-docs", table]));
    Err(command.exec()).with_context(|| format!("cannot run {}", bench.display()))
}
