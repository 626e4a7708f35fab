//! Full backups against reads through a mount, and incremental ones by the number of files in the volume.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use holdfast_client::{FileSystem, MountConfig, NewNode, Owner};
use holdfast_common::{InodeId, Random};

use crate::command::shell;
use crate::figures::median;
use crate::interrupt;
use crate::snapshots::timed;
use crate::systems::holdfast::Holdfast;
use crate::table::Table;
use crate::workloads::sequential::{BLOCK_BYTES, write_file};
use crate::workloads::{Aligned, System as _};

const DIRECTORY_FILES: u32 = 1000;
const SMALL_BYTES: usize = 8 << 10;
const CHANGED_FILES: u32 = 100;
const CHANGED_BYTES: usize = 64 << 10;
/// Repetitions of a timing, of which the median is shown.
const ROUNDS: u32 = 3;

#[derive(clap::Args)]
pub(crate) struct Options {
    /// Numbers of files beside which 100 change; each gets a volume.
    #[arg(long, value_delimiter = ',', default_value = "100000,1000000", value_parser = clap::value_parser!(u32).range(100..))]
    files: Vec<u32>,
    /// Size of the large file in MiB.
    #[arg(long, default_value_t = 1024)]
    size_mb: u32,
    /// Number of small files in the full backup.
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(1..))]
    small_files: u32,
}

pub(crate) fn run(binary: &Path, directory: &Path, options: &Options, table: &mut Table) -> Result<()> {
    let mut holdfast = Holdfast::start(binary, directory, &["--asyncdirs".to_owned()])?;
    table.row(["Measurement", "Result", "Target"].map(str::to_owned));
    let mut row =
        |title: String, value: f64, target: &str| table.row([title, format!("{value:.2}"), target.to_owned()]);
    fs::create_dir(holdfast.mount().join("large"))?;
    write_file(&holdfast.mount().join("large/file"), options.size_mb as usize, &Aligned::new(BLOCK_BYTES))?;
    populate(&holdfast.mount().join("small"), options.small_files)?;
    for (name, title, amount, unit) in [
        ("large", "A large file", options.size_mb, "MiB/s"),
        ("small", "Files of 8 KiB", options.small_files, "files/s"),
    ] {
        let [read_s, backup_s] = full(&mut holdfast, name)?;
        row(format!("{title}: read through a mount ({unit})"), f64::from(amount) / read_s, "");
        row(format!("{title}: full backup ({unit})"), f64::from(amount) / backup_s, "");
        row(format!("{title}: backup relative to the read"), read_s / backup_s, "0.8");
    }
    for (files_count, time_s) in options.files.iter().zip(incremental(&mut holdfast, &options.files)?) {
        row(format!("Incremental backup of 100 among {files_count} files (ms)"), time_s * 1e3, "equal");
    }
    holdfast.stop()
}

fn path_in(top: &Path, number: u32) -> PathBuf {
    top.join(format!("{}/file-{number}", number / DIRECTORY_FILES))
}

fn populate(top: &Path, files_count: u32) -> Result<()> {
    let mut random = Random::new(1);
    for number in 0..files_count {
        if number % DIRECTORY_FILES == 0 {
            interrupt::check()?;
            fs::create_dir_all(path_in(top, number).with_file_name(""))?;
        }
        fs::write(path_in(top, number), random.bytes(SMALL_BYTES))?;
    }
    Ok(File::open(top)?.sync_all()?)
}

/// The files of [`path_in`], without the cost of FUSE.
#[tokio::main(flavor = "current_thread")]
async fn create_empty_files(volmgr: &str, volume: &str, files_count: u32) -> Result<()> {
    let fs = Box::pin(FileSystem::mount(MountConfig::new(volmgr, volume)?)).await?;
    let (mut parent, owner) = (InodeId::ROOT, Owner { uid: 0, gid: 0 });
    for number in 0..files_count {
        if number % DIRECTORY_FILES == 0 {
            interrupt::check()?;
            let name = (number / DIRECTORY_FILES).to_string();
            parent = fs.create_node(InodeId::ROOT, name.as_bytes(), NewNode::Directory, 0o777_u32, owner).await?.inode;
        }
        fs.create_node(parent, format!("file-{number}").as_bytes(), NewNode::File, 0o666_u32, owner).await?;
    }
    Ok(fs.shutdown().await?)
}

/// The seconds that a directory takes to be read and to be backed up. Clients are cold, and servers warm.
fn full(holdfast: &mut Holdfast, name: &str) -> Result<[f64; 2]> {
    let source = format!("demo/{name}");
    holdfast.ask(&["snapshot", "create", &source, "full"])?;
    holdfast.ask(&["backup", "create", &source, "full", "--output", "/dev/null"])?;
    let (mut reads, mut backups) = (Vec::new(), Vec::new());
    for _ in 0..ROUNDS {
        holdfast.forget()?;
        reads.push(timed(|| shell(holdfast.mount(), &format!("find {name} -type f -exec cat {{}} + > /dev/null")))?);
        backups.push(timed(|| holdfast.ask(&["backup", "create", &source, "full", "--output", "/dev/null"]))?);
    }
    Ok([median(reads).context("no rounds")?, median(backups).context("no rounds")?])
}

/// Seconds for each volume. They take turns, so that their times are comparable.
fn incremental(holdfast: &mut Holdfast, counts: &[u32]) -> Result<Vec<f64>> {
    let (volumes, mut random) = (Vec::from_iter(counts.iter().map(|it| format!("files-{it}"))), Random::new(2));
    for (volume, &files_count) in volumes.iter().zip(counts) {
        holdfast.ask(&["volume", "create", volume, "--asyncdirs=on"])?;
        create_empty_files(holdfast.volmgr(), volume, files_count)?;
        holdfast.switch_to(volume, &[])?;
        holdfast.ask(&["snapshot", "create", volume, "before"])?;
        for number in 0..CHANGED_FILES {
            fs::write(path_in(holdfast.mount(), number * (files_count / CHANGED_FILES)), random.bytes(CHANGED_BYTES))?;
        }
        holdfast.ask(&["snapshot", "create", volume, "after"])?;
    }
    holdfast.switch_to("demo", &[])?;
    let mut times = vec![Vec::new(); volumes.len()];
    for _ in 0..5 * ROUNDS {
        for (volume, times) in volumes.iter().zip(&mut times) {
            let command = ["backup", "create", volume, "after", "--since", "before", "--output", "/dev/null"];
            times.push(timed(|| holdfast.ask(&command))?);
        }
    }
    times.into_iter().map(|it| median(it).context("no rounds")).collect()
}
