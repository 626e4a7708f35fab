//! The cost of snapshots, clones and replication, by the number of files in the volume.

use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use holdfast_client::{FileSystem, MountConfig};
use holdfast_common::Random;
use holdfast_tests::processes::resident_bytes;
use nix::fcntl::{FallocateFlags, fallocate};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::figures::median;
use crate::host::{self, wait_for};
use crate::interrupt;
use crate::stalls::SEPARATE;
use crate::systems::holdfast::Holdfast;
use crate::table::Table;
use crate::workloads::sequential::{BLOCK_BYTES, write_file};
use crate::workloads::{Aligned, System as _};

const MIB: f64 = (1 << 20) as f64;
const DIRECTORY_FILES: u32 = 1000;
const SNAPSHOTS: usize = 100;
const CHANGED_FILES: u32 = 100;
const CHANGED_BYTES: usize = 64 << 10;
const CLONES: usize = 10;
/// Repetitions of a timing, of which the median is shown.
const ROUNDS: u32 = 5;
/// Files that each live workload changes, at most.
const LIVE_FILES_MAX: u32 = 2000;
const METANODES: u64 = 3;
/// Stored bytes for each byte of data, at 4+2.
const CODE_FACTOR: f64 = 1.5;
const SETTLE_TIMEOUT: Duration = Duration::from_secs(900);

type Change = fn(&Path) -> std::io::Result<()>;
const LIVE_WORKLOADS: [(&str, Change); 3] = [
    ("overwrite and fsync", |path| {
        let file = File::options().write(true).open(path)?;
        file.write_all_at(&[1; 4096], 0).and_then(|()| file.sync_all())
    }),
    ("rename", |path| {
        fs::rename(path, path.with_extension("new")).and_then(|()| fs::rename(path.with_extension("new"), path))
    }),
    ("unlink and create", |path| fs::remove_file(path).and_then(|()| fs::write(path, [2; 4096]))),
];

#[derive(clap::Args)]
pub(crate) struct Options {
    /// Numbers of files; each gets new clusters and a column.
    #[arg(long, value_delimiter = ',', required = true, value_parser = clap::value_parser!(u32).range(100..))]
    files: Vec<u32>,
    /// Size of the cloned file in MiB.
    #[arg(long, default_value_t = 1024)]
    size_mb: u32,
}

pub(crate) fn run(binary: &Path, directory: &Path, options: &Options, table: &mut Table) -> Result<()> {
    let (_awake, mut columns) = (host::keep_cores_awake(), Vec::new());
    for &files_count in &options.files {
        let holdfast = Holdfast::start(binary, directory, &[SEPARATE.to_owned(), "--asyncdirs".to_owned()])?;
        let mut bench = Bench { holdfast, files_count, figures: Vec::new() };
        bench.populate()?;
        bench.snapshots()?;
        bench.clones(options.size_mb)?;
        bench.live_operations()?;
        bench.replication(Holdfast::start(binary, bench.holdfast.work(), &[])?)?;
        bench.holdfast.stop()?;
        columns.push(bench.figures);
    }
    table.row(std::iter::once("Files".to_owned()).chain(options.files.iter().map(u32::to_string)));
    for (row, (title, _)) in columns[0].iter().enumerate() {
        table.row(std::iter::once(title.clone()).chain(columns.iter().map(|column| format!("{:.2}", column[row].1))));
    }
    Ok(())
}

/// In seconds.
pub(crate) fn timed<T>(work: impl FnOnce() -> Result<T>) -> Result<f64> {
    interrupt::check()?;
    let begun = Instant::now();
    work().map(|_| begun.elapsed().as_secs_f64())
}

struct Bench {
    holdfast: Holdfast,
    files_count: u32,
    figures: Vec<(String, f64)>,
}

impl Bench {
    fn note(&mut self, title: &str, value: f64) {
        eprintln!("  {title}: {value:.2}");
        self.figures.push((title.to_owned(), value));
    }

    fn path(&self, number: u32) -> PathBuf {
        self.holdfast.mount().join(format!("{}/file-{number}", number / DIRECTORY_FILES))
    }

    fn number(&self, command: &[&str], field: &str) -> Result<f64> {
        self.holdfast.ask(command)?[field].as_f64().with_context(|| format!("{command:?} has no {field}"))
    }

    /// The files are empty. Afterwards the mount has the default options.
    fn populate(&mut self) -> Result<()> {
        for number in 0..self.files_count {
            if number % DIRECTORY_FILES == 0 {
                interrupt::check()?;
                fs::create_dir(self.path(number).with_file_name(""))?;
            }
            File::create(self.path(number))?;
        }
        self.holdfast.flush()?;
        self.holdfast.ask(&["volume", "set", "demo", "--asyncdirs", "off"])?;
        self.holdfast.forget()
    }

    /// Of the table, and of the largest metanode.
    fn memory_bytes(&self) -> Result<[f64; 2]> {
        let summary = tokio::runtime::Runtime::new()?.block_on(async {
            let fs = Box::pin(FileSystem::mount(MountConfig::new(self.holdfast.volmgr(), "demo")?)).await?;
            let summary = fs.summary().await;
            fs.shutdown().await.and(summary)
        })?;
        let resident =
            (0..METANODES).filter_map(|index| Some(resident_bytes(self.holdfast.process("metanode", index)?)?.0));
        Ok([summary.memory_bytes, resident.max().context("no metanode runs")?].map(|bytes| bytes as f64))
    }

    fn memory_bytes_after_restart(&self) -> Result<[f64; 2]> {
        let pids = || (0..METANODES).filter_map(|index| self.holdfast.process("metanode", index));
        let former: Vec<_> = pids().collect();
        former.iter().try_for_each(|pid| kill(Pid::from_raw(pid.cast_signed()), Signal::SIGKILL))?;
        wait_for("restarting the metanodes", SETTLE_TIMEOUT, || {
            Ok(pids().all(|pid| !former.contains(&pid)) && self.memory_bytes().is_ok())
        })?;
        self.memory_bytes()
    }

    fn snapshots(&mut self) -> Result<()> {
        let (before, names) =
            (self.memory_bytes_after_restart()?, Vec::from_iter((0..SNAPSHOTS).map(|it| it.to_string())));
        let times = names
            .iter()
            .map(|name| timed(|| self.holdfast.ask(&["snapshot", "create", "demo", name])))
            .collect::<Result<_>>()?;
        self.note("`snapshot create` (ms)", median(times).context("no rounds")? * 1e3);
        let (after, restarted) = (self.memory_bytes()?, self.memory_bytes_after_restart()?);
        for (index, what) in ["Table memory", "Metanode RSS"].into_iter().enumerate() {
            let percent = |bytes: [f64; 2]| (bytes[index] / before[index] - 1.0) * 100.0;
            self.note(&format!("{what} (MiB)"), before[index] / MIB);
            self.note(&format!("{what} added by 100 snapshots (%)"), percent(after));
            self.note(&format!("{what} added, after a restart (%)"), percent(restarted));
        }
        names.iter().try_for_each(|name| self.holdfast.ask(&["snapshot", "delete", "demo", name, "--yes"]).map(drop))
    }

    /// Three quarters of a larger file are punched out, so that all of its chunks are repacked. The original keeps them full until the clones exist.
    fn clones(&mut self, size_mb: u32) -> Result<()> {
        let (directory, quarter) = (self.holdfast.mount().join("clones"), 1 << 18);
        fs::create_dir(&directory)?;
        write_file(&directory.join("full"), 4 * size_mb as usize, &Aligned::new(BLOCK_BYTES))?;
        let clone = |from: &str, to: &str| {
            self.holdfast.ask(&["clone", &format!("demo/clones/{from}"), &format!("demo/clones/{to}")])
        };
        clone("full", "sparse")?;
        let sparse = File::options().write(true).open(directory.join("sparse"))?;
        let punch = FallocateFlags::FALLOC_FL_PUNCH_HOLE | FallocateFlags::FALLOC_FL_KEEP_SIZE;
        (0..4 * i64::from(size_mb))
            .try_for_each(|block| fallocate(&sparse, punch, 4 * block * quarter, 3 * quarter))?;
        let times = (0..CLONES).map(|name| timed(|| clone("sparse", &name.to_string()))).collect::<Result<_>>()?;
        self.note(&format!("`clone` of {size_mb} MiB (ms)"), median(times).context("no rounds")? * 1e3);
        let stored_bytes = self.stored_bytes_after(|| fs::remove_file(directory.join("full")))?;
        self.note(
            "Space of a file and ten clones after repacking, in files",
            stored_bytes / CODE_FACTOR / MIB / f64::from(size_mb),
        );
        Ok(fs::remove_dir_all(directory)?)
    }

    /// Waits until the stored bytes have changed, and then rest for longer than the repacker pauses.
    fn stored_bytes_after(&self, change: impl FnOnce() -> std::io::Result<()>) -> Result<f64> {
        let stored = || self.number(&["fsck", "demo"], "stored_bytes");
        let (mut last, mut changed) = (stored()?, None);
        change()?;
        wait_for("repacking", SETTLE_TIMEOUT, || {
            interrupt::pause(Duration::from_secs(5))?;
            if std::mem::replace(&mut last, stored()?) != last {
                changed = Some(Instant::now());
            }
            Ok(changed.is_some_and(|time| time.elapsed() > Duration::from_secs(75)))
        })?;
        Ok(last)
    }

    /// Each snapshot is new, so every change saves the former state.
    fn live_operations(&mut self) -> Result<()> {
        for (title, change) in LIVE_WORKLOADS {
            let pass = || {
                (0..self.files_count.min(LIVE_FILES_MAX)).try_for_each(|number| change(&self.path(number)))?;
                self.holdfast.flush()
            };
            let pair = |_| {
                // Warms the caches, and outlasts the deletion of the last snapshot.
                pass()?;
                let without_s = timed(pass)?;
                self.holdfast.ask(&["snapshot", "create", "demo", "live"])?;
                let with_s = timed(pass)?;
                self.holdfast.ask(&["snapshot", "delete", "demo", "live", "--yes"]).map(|_| without_s / with_s)
            };
            let ratios = (0..ROUNDS).map(pair).collect::<Result<_>>()?;
            self.note(&format!("Relative speed with a snapshot: {title}"), median(ratios).context("no rounds")?);
        }
        Ok(())
    }

    fn replication(&mut self, other: Holdfast) -> Result<()> {
        self.holdfast.ask(&["replication", "create", "demo", &format!("{}/demo", other.volmgr())])?;
        let round = || self.number(&["replication", "run", "demo", "--once"], "sent_bytes");
        round()?;
        let (mut random, mut times, mut sent_bytes) = (Random::new(1), Vec::new(), 0.0);
        for _ in 0..ROUNDS {
            for number in 0..CHANGED_FILES {
                fs::write(self.path(number * (self.files_count / CHANGED_FILES)), random.bytes(CHANGED_BYTES))?;
            }
            self.holdfast.flush()?;
            times.push(timed(|| round().map(|bytes| sent_bytes += bytes))?);
        }
        self.note("Replication of 100 changed files (ms)", median(times).context("no rounds")? * 1e3);
        self.note(
            "File data sent for each changed byte, without headers",
            sent_bytes / f64::from(ROUNDS * CHANGED_FILES) / CHANGED_BYTES as f64,
        );
        other.stop()
    }
}
