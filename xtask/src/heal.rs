//! `cargo xtask heal`: builds the file system and its benchmark, and measures how fast what a lost datanode had is rebuilt.

use crate::bench;
use anyhow::Result;
use std::path::PathBuf;
use std::process::ExitCode;

/// What `--help` adds to the options.
pub(crate) const HELP: &str = "\
Starts clusters of eight datanodes with volumes of code 4+2. Each is filled, and loses two
datanodes for good: the first with nothing else to do, the second while a client writes and
reads. The disk is measured in the same run. Prints lines of progress, and at the end the
table of docs/benchmarks.md, which says what each row means.

Needs root, for mounts and the page cache, and free space: ten times the largest amount and
8 GiB. An amount of 4G takes some ten minutes a round. Ctrl-C ends it, removes what was
started, and prints what was measured.

Examples:
  cargo xtask heal                                    the table, some 45 minutes
  cargo xtask heal --amounts 256M --rounds 1          whether it works
  cargo xtask heal --amounts 1G,2G,4G,8G --dir /srv   how it grows, on another disk
  cargo xtask heal --faulty                           beside a disk that misbehaves, 5 minutes
  cargo xtask heal --overwrite 4G                     the room that overwriting takes, 9 minutes
  cargo xtask heal --small-files 80000                the room that small files take, 15 minutes";

/// Options of the benchmark of healing.
#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// Data on the datanode that is lost, one column of the table each
    #[arg(long, value_name = "SIZE,...", default_value = "1G,4G")]
    amounts: String,
    /// Clusters measured for each amount; the table has the medians
    #[arg(long, value_name = "N", default_value_t = 3)]
    rounds: u32,
    /// Instead: a client beside a disk that fails, is slow, or is full
    #[arg(long, conflicts_with = "overwrite")]
    faulty: bool,
    /// Instead: the room that a file of this size takes while it is overwritten at random
    #[arg(long, value_name = "SIZE")]
    overwrite: Option<String>,
    /// Instead: the room that so many files of 4 KiB take, for ten minutes after they were written.
    #[arg(long, value_name = "N", conflicts_with_all = ["faulty", "overwrite"])]
    small_files: Option<String>,
    /// Directory on the disk to measure; nothing is left in it
    #[arg(long, value_name = "DIR", default_value = "target")]
    dir: PathBuf,
}

pub(crate) fn run(arguments: &Arguments) -> Result<ExitCode> {
    let rounds = arguments.rounds.to_string();
    let mut options = vec!["--amounts", &arguments.amounts, "--rounds", &rounds];
    options.extend(arguments.faulty.then_some("--faulty"));
    options.extend(arguments.overwrite.iter().flat_map(|size| ["--overwrite", size]));
    options.extend(arguments.small_files.iter().flat_map(|count| ["--small-files", count]));
    bench::become_bench("heal", &arguments.dir, &options)
}
