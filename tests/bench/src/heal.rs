//! Speed of healing: a datanode is lost for good, and what it had is rebuilt on the others. First nothing else is asked of the
//! cluster, then another datanode is lost while a client writes and reads. The disk is measured in the same run, because all
//! datanodes share it.

mod ceiling;
mod clients;
mod faulty;
mod loss;
mod overwrite;
mod small_files;
mod table;

use std::path::Path;
use std::time::Duration;

use anyhow::Context;

use crate::interrupt;
use crate::table::Table;
use crate::workloads::{HangWatch, System, drop_caches};
use loss::Cluster;
use table::{Column, Round};

const MIB: u64 = 1 << 20;
const PAGE_BYTES: u64 = 4096;
/// Free space for each byte on the datanode that is lost: eight have as much, it is rebuilt, and the disk is measured with it.
const ROOM_FACTOR: u64 = 10;
/// Free space besides, for the files that the client writes anew all the time: former blocks are deleted ten seconds later.
const ROOM_BESIDES_MIB: u64 = 8 << 10;
/// Longest time of a round's step, after which the cluster counts as hanging and is ended.
const HANG_TIMEOUT: Duration = Duration::from_secs(3600);
/// Client's work before it is measured: from then on blocks are deleted as fast as others are written.
const WARM_UP: Duration = Duration::from_secs(12);
/// Client's work that is measured before the loss.
const BEFORE: Duration = Duration::from_secs(20);

/// Amounts and repetitions.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Options {
    /// Data on the datanode that is lost, as 256M or 4G, one column each.
    #[arg(long, value_delimiter = ',', default_value = "1G,4G", value_parser = mebibytes)]
    amounts: Vec<u64>,
    /// Clusters for each amount, of which medians are printed.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// Instead, measure a client while a disk is failing, slow or full.
    #[arg(long, conflicts_with = "overwrite")]
    faulty: bool,
    /// Instead, measure the space that a file of this size uses under random overwrites.
    #[arg(long, value_parser = mebibytes)]
    overwrite: Option<u64>,
    /// Instead, measure the space that this many 4 KiB files use, for ten minutes.
    #[arg(long, conflicts_with_all = ["faulty", "overwrite"], value_parser = clap::value_parser!(u64).range(1..1 << 32))]
    small_files: Option<u64>,
}

fn mebibytes(text: &str) -> Result<u64, String> {
    let found = match (text.strip_suffix('G'), text.strip_suffix('M')) {
        (Some(count), _) => count.parse().ok().and_then(|count: u64| count.checked_mul(1 << 10)),
        (None, Some(count)) => count.parse().ok(),
        (None, None) => None,
    };
    // Less is rebuilt between two looks at the cluster; more than 2^30 is no disk's.
    found
        .filter(|amount| (64..=1 << 30).contains(amount))
        .ok_or_else(|| "invalid size (examples: 256M, 4G; minimum: 64M)".to_owned())
}

/// Measures, and prints the table of medians in Markdown.
pub(crate) fn run(binary: &Path, directory: &Path, options: &Options, table: &mut Table) -> anyhow::Result<()> {
    if options.faulty {
        return faulty::run(binary, directory, table);
    }
    if let Some(files_count) = options.small_files {
        require_room(directory, files_count * PAGE_BYTES / MIB)?;
        return small_files::run(binary, directory, files_count, table);
    }
    if let Some(size_mib) = options.overwrite {
        require_room(directory, size_mib)?;
        return overwrite::run(binary, directory, size_mib, table);
    }
    require_room(directory, options.amounts.iter().copied().max().unwrap_or(0))?;
    let mut columns: Vec<Column> = options.amounts.iter().map(|amount| Column::new(*amount)).collect();
    let measured = measure_all(binary, directory, options.rounds, &mut columns);
    // Figures from before a failure are worth seeing.
    if columns.iter().any(|column| !column.rounds.is_empty()) {
        table::tabulate(&columns, table);
    }
    measured
}

fn require_room(directory: &Path, amount_mib: u64) -> anyhow::Result<()> {
    std::fs::create_dir_all(directory).with_context(|| format!("cannot make {}", directory.display()))?;
    let found = nix::sys::statvfs::statvfs(directory)?;
    let free_gib = found.blocks_available().saturating_mul(found.fragment_size()) >> 30;
    let needed_gib = (amount_mib * ROOM_FACTOR + ROOM_BESIDES_MIB) >> 10;
    anyhow::ensure!(
        free_gib >= needed_gib,
        "{} has {free_gib} GiB free, and {needed_gib} GiB are needed: choose smaller --amounts or another --dir",
        directory.display(),
    );
    Ok(())
}

/// One round of every amount after the other, so that a run that is cut short has some of each.
fn measure_all(binary: &Path, directory: &Path, rounds: u32, columns: &mut [Column]) -> anyhow::Result<()> {
    for number in 1..=rounds {
        for column in &mut *columns {
            eprintln!("round {number} of {rounds}, {} on each datanode", column.title());
            column.rounds.push(measure(binary, directory, column.amount_mib)?);
        }
    }
    Ok(())
}

/// One cluster, of which two datanodes are lost one after the other.
fn measure(binary: &Path, directory: &Path, amount_mib: u64) -> anyhow::Result<Round> {
    let mut cluster = Cluster::start(binary, directory, |_| Vec::new())?;
    let hangs = HangWatch::start(HANG_TIMEOUT, cluster.holdfast.hang_breaker());
    cluster.fill(amount_mib)?;
    hangs.progress();

    drop_caches()?;
    let ceiling = ceiling::measure(&cluster.holdfast, amount_mib)?;
    eprintln!("  disk limit: {ceiling:.0} MB/s");
    let alone = cluster.lose(0)?;
    eprintln!("  idle cluster: {alone}");
    hangs.progress();

    cluster.settle()?;
    cluster.forget()?;
    let (beside, work) = clients::at_work(cluster.holdfast.mount(), &cluster.files, || {
        interrupt::pause(WARM_UP + BEFORE)?;
        cluster.lose(1)
    })?;
    eprintln!("  busy cluster: {beside}");
    let before = work.between(beside.died - BEFORE, beside.died)?;
    let meanwhile = work.between(beside.noticed, beside.whole)?;
    cluster.stop()?;
    Ok(Round { ceiling, alone, beside, before, meanwhile })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn amounts_are_given_with_their_unit() {
        assert_eq!([mebibytes("256M"), mebibytes("4G")], [Ok(256), Ok(4096)]);
        for wrong in ["4", "63M", "G", "-1G", "99999999999999999G"] {
            assert!(mebibytes(wrong).is_err(), "{wrong}");
        }
    }
}
