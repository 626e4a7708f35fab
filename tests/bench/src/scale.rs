//! Shows that work follows change and not size: generated tables, sparse disks and simulated clusters, judged by counts.

mod catch_up;
mod ceilings;
mod checkpoints;
mod connections;
mod dead_host;
mod disk;
mod fsck;
mod image;
mod jobs;
mod large_volume;
mod maintenance;
mod maps;
mod outages;
mod rebuild;
mod report;
mod sessions;
mod snapshots;
mod streams;
mod volmgr;
mod volumes;

use std::path::Path;

use anyhow::Result;
use clap::builder::PossibleValuesParser;

use crate::host::WorkDirectory;
use crate::interrupt;
use crate::table::Table;
use report::{Context, Row};

type Measure = fn(&Context) -> Result<Vec<Row>>;

/// In the order of the table.
const PARTS: &[(&str, Measure)] = &[
    ("catch-up", catch_up::measure),
    ("checkpoints", checkpoints::measure),
    ("large-volume", large_volume::measure),
    ("sessions", sessions::measure),
    ("connections", connections::measure),
    ("snapshots", snapshots::measure),
    ("maps", maps::measure),
    ("image", image::measure),
    ("rebuild", rebuild::measure),
    ("dead-host", dead_host::measure),
    ("disk", disk::measure),
    ("streams", streams::measure),
    ("maintenance", maintenance::measure),
    ("fsck", fsck::measure),
    ("jobs", jobs::measure),
    ("volumes", volumes::measure),
    ("outages", outages::measure),
    ("ceilings", ceilings::measure),
];

#[derive(clap::Args)]
pub(crate) struct Options {
    /// Use the small sizes of the test suite.
    #[arg(long)]
    small: bool,
    /// Run only these parts.
    #[arg(value_parser = PossibleValuesParser::new(PARTS.iter().map(|(name, _)| *name)))]
    parts: Vec<String>,
}

/// Prints the rows of each part. A missed target is marked in its row; with `--small` it is also an error.
pub(crate) fn run(binary: &Path, directory: &Path, options: &Options, table: &mut Table) -> Result<()> {
    let is_chosen = |name: &str| options.parts.is_empty() || options.parts.iter().any(|part| part == name);
    let mut failures = Vec::new();
    table.row(Row::HEADER);
    for (name, measure) in PARTS.iter().filter(|(name, _)| is_chosen(name)) {
        interrupt::check()?;
        let work = WorkDirectory::new(directory, name)?;
        match measure(&Context { binary: binary.to_owned(), dir: work.path().to_owned(), small: options.small }) {
            Ok(rows) => {
                if options.small && rows.iter().any(|row| !row.met) {
                    failures.push(format!("{name}: a target is missed"));
                }
                rows.into_iter().for_each(|row| table.row(row.cells()));
            }
            Err(error) => failures.push(format!("{name}: {error:#}")),
        }
    }
    anyhow::ensure!(failures.is_empty(), "{}", failures.join("\n"));
    Ok(())
}
