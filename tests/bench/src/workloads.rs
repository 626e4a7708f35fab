//! The workloads, in the order they run, and what they share.
//!
//! Writes are timed to the end of their last fsync. "Cold" makes the system under test forget first ([`System`]) and
//! drops the kernel's caches. Each workload makes what it needs if it is not there, so that any can run alone.

mod contention;
mod find;
mod image;
mod loader;
mod programs;
mod random;
pub(crate) mod sequential;
mod sharing;
mod small_files;
mod spool;
mod sqlite;
mod tree;
mod walks;

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::mpsc;
use std::time::{Duration, Instant};

use anyhow::Context;
use holdfast_common::Random;

use crate::command::{conda_program, install};
use crate::figures::{CPU_SUFFIX, Figure, Outcome, Report, Unit};
use crate::host::CpuClock;
use crate::interrupt;
use sharing::{Ancestor, Layout, Mounts, Reader};

/// The directory that holds all files of a run.
const ROOT: &str = "holdfast-bench";
/// The figures of `--applications`.
const APPLICATIONS: [&str; 10] = [
    "untar",
    "git_clone",
    "git_add",
    "uv_install",
    "sqlite_insert",
    "sqlite_select",
    "pgbench_4c",
    "nbd_read_8",
    "nbd_write_8",
    "loader_shuffled",
];

/// Sizes and choices, the same for every system of a run.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct Options {
    /// Size of the large file.
    #[arg(long, default_value_t = 1024)]
    pub(crate) size_mb: usize,
    /// Number of small files.
    #[arg(long, default_value_t = 5000)]
    pub(crate) files: usize,
    /// Number of files for `find`, `du` and `rm -r` [default: as --files].
    #[arg(long)]
    pub(crate) find_files: Option<usize>,
    /// Seconds for each random or two-mount workload, for warm reads, SQLite and NBD.
    #[arg(long, default_value_t = 10.0)]
    pub(crate) runtime: f64,
    /// Seconds for pgbench.
    #[arg(long, default_value_t = 60, value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) pgbench_runtime: u32,
    /// Only these figures, separated by commas.
    #[arg(long, value_delimiter = ',')]
    pub(crate) only: Vec<String>,
    /// Seconds after which a workload that does not end counts as hanging, and its system is ended.
    #[arg(long, default_value_t = 900)]
    pub(crate) hang_timeout: u64,
    /// An archive with the tree to unpack, copy, clone, read and remove [default: a generated tree of --files files].
    #[arg(long)]
    pub(crate) tar: Option<PathBuf>,
    /// Also run git and make in a tree of twice as many files, uv, databases, NBD and a data loader. User nobody must be able to reach the directory.
    #[arg(long)]
    pub(crate) programs: bool,
    /// Run only tar, git, uv, SQLite, pgbench, NBD and a data loader. With `run`, it implies --asyncdirs.
    #[arg(long)]
    pub(crate) applications: bool,
    /// Also show the machine's CPU time for each request, for the workloads that measure it.
    #[arg(long)]
    pub(crate) cpu_time: bool,
}

impl Options {
    /// The same options as arguments of another process.
    pub(crate) fn arguments(&self) -> Vec<String> {
        let mut arguments = vec![
            format!("--size-mb={}", self.size_mb),
            format!("--files={}", self.files),
            format!("--runtime={}", self.runtime),
            format!("--pgbench-runtime={}", self.pgbench_runtime),
            format!("--hang-timeout={}", self.hang_timeout),
        ];
        arguments.extend(self.only.iter().map(|name| format!("--only={name}")));
        arguments.extend(self.find_files.map(|count| format!("--find-files={count}")));
        arguments.extend(self.tar.iter().map(|tar| format!("--tar={}", tar.display())));
        arguments.extend(self.programs.then(|| "--programs".to_owned()));
        arguments.extend(self.applications.then(|| "--applications".to_owned()));
        arguments.extend(self.cpu_time.then(|| "--cpu-time".to_owned()));
        arguments
    }

    fn includes(&self, workload: &Workload) -> bool {
        self.wants(workload.name) && (workload.phase != Phase::Programs || self.programs || self.applications)
    }

    /// Whether a figure was asked for.
    pub(crate) fn wants(&self, figure: &str) -> bool {
        let is_named = self.only.is_empty() || self.only.iter().any(|name| name == figure);
        is_named && (!self.applications || APPLICATIONS.contains(&figure))
    }

    /// Refuses what could not run, before anything is started. `figures` are all that there are.
    pub(crate) fn check(&self, figures: &[&str]) -> anyhow::Result<()> {
        anyhow::ensure!(self.size_mb >= 4, "--size-mb must be at least 4");
        anyhow::ensure!(self.files >= 10, "--files must be at least 10");
        anyhow::ensure!(self.runtime > 0.0 && self.runtime.is_finite(), "--runtime must be positive");
        for name in &self.only {
            anyhow::ensure!(
                figures.contains(&name.as_str()),
                "--only names {name:?}, which is no figure; they are: {}",
                figures.join(", ")
            );
            anyhow::ensure!(self.wants(name), "--only names {name:?}, which is not part of --applications");
        }
        if let Some(tar) = &self.tar {
            fs::metadata(tar).with_context(|| format!("cannot read {}", tar.display()))?;
        }
        Ok(())
    }
}

pub(crate) fn names() -> impl Iterator<Item = &'static str> {
    WORKLOADS.iter().map(|workload| workload.name)
}

/// Installs the programs that the chosen workloads run. The namespaces of a system cannot reach a package mirror.
pub(crate) fn install_programs(options: &Options) -> anyhow::Result<()> {
    WORKLOADS.iter().filter(|workload| options.includes(workload)).try_for_each(|workload| match workload.name {
        "git_clone" | "git_add" | "git_status_again" => install(&["git"]),
        "uv_install" => install(&["python3"]).and_then(|()| conda_program("uv", "uv").map(drop)),
        "sqlite_insert" | "sqlite_select" => install(&["python3"]),
        "pgbench_4c" => install(&["postgresql"]),
        "nbd_read_8" | "nbd_write_8" => install(&["fio", "qemu-utils"]),
        _ => Ok(()),
    })
}

/// A workload's label in tables. Other figures are labeled with their names.
pub(crate) fn title(name: &str) -> &str {
    WORKLOADS.iter().find(|workload| workload.name == name).map_or(name, |workload| workload.title)
}

/// Interface of the system under test to the workloads.
pub(crate) trait System {
    /// Its name, as a column's head.
    fn name(&self) -> &str;
    /// How it is made cold, for the report.
    fn cold_by(&self) -> &'static str;
    /// Makes its client forget what it cached.
    fn forget(&mut self) -> anyhow::Result<()>;
    /// What to do, from another thread, when an operation hangs: end the processes that owe the kernel an answer.
    fn hang_breaker(&self) -> Box<dyn Fn() + Send>;
    /// Whether it can run these workloads.
    fn supports(&self, _phase: Phase) -> bool {
        true
    }
    /// Makes its client send what it holds back, if sync(2) does not.
    fn flush(&self) -> anyhow::Result<()> {
        Ok(())
    }
    /// The `holdfast` binary that serves it, if any.
    fn program(&self) -> Option<&Path> {
        None
    }
    /// The directory under test, through another client. The first call mounts it.
    fn second_mount(&mut self) -> anyhow::Result<PathBuf> {
        anyhow::bail!("{} has no second mount", self.name())
    }
    /// The process that serves the mount, and does nothing else, after [`Self::forget`].
    fn client_process(&self) -> anyhow::Result<u32> {
        anyhow::bail!("the client process of {} is unknown", self.name())
    }
}

/// A directory under test.
pub(crate) struct Bench<'a> {
    root: PathBuf,
    options: &'a Options,
    system: &'a mut dyn System,
    source: Option<tree::Source>,
}

impl Bench<'_> {
    fn path(&self, name: &str) -> PathBuf {
        self.root.join(name)
    }

    fn runtime(&self) -> Duration {
        Duration::from_secs_f64(self.options.runtime)
    }

    /// Makes everything durable. sync(2) covers the servers too, for they run on this host.
    fn sync(&self) -> anyhow::Result<()> {
        self.system.flush()?;
        nix::unistd::sync();
        Ok(())
    }

    /// Cold caches, as far as can be.
    fn make_cold(&mut self) -> anyhow::Result<()> {
        self.system.forget()?;
        drop_caches()
    }

    /// An empty directory of this name.
    fn fresh_directory(&self, name: &str) -> anyhow::Result<PathBuf> {
        let path = self.path(name);
        if path.exists() {
            fs::remove_dir_all(&path)?;
        }
        fs::create_dir(&path)?;
        Ok(path)
    }
}

/// A group of workloads that share their files.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Phase {
    Large,
    Processor,
    Small,
    Tree,
    Programs,
    /// The last, so that no other workload runs beside a second mount.
    Sharing,
}

struct Workload {
    name: &'static str,
    title: &'static str,
    phase: Phase,
    run: fn(&mut Bench<'_>) -> anyhow::Result<Figure>,
}

macro_rules! workloads {
    ($($phase:ident $name:literal $title:literal $run:expr;)*) => {
        &[$(Workload { name: $name, title: $title, phase: Phase::$phase, run: $run }),*]
    };
}

const WORKLOADS: &[Workload] = workloads![
    Large "seq_write_1m" "Sequential write" sequential::write;
    Large "seq_read_1m_cold" "Sequential read, cold" sequential::read_cold;
    Large "seq_read_1m_warm" "Sequential read, warm" sequential::read_warm;
    Large "seq_read_1m_direct" "Sequential read, direct" sequential::read_direct;
    Large "direct_read_1m_cold" "Sequential read, direct, cold" sequential::read_direct_cold;
    Large "seq_write_4jobs" "Sequential write, 4 jobs" sequential::write_four;
    Large "seq_read_4jobs_cold" "Sequential read, cold, 4 jobs" sequential::read_four_cold;
    Large "rand_read_4k_direct" "Random 4 KiB read, direct" random::read_direct;
    Large "rand_read_4k_direct_8j" "Random 4 KiB read, direct, 8 jobs" random::read_direct_eight;
    Large "rand_write_4k_direct" "Random 4 KiB write, direct" random::write_direct;
    Large "rand_write_4k_buffered" "Random 4 KiB write, buffered" random::write_buffered;
    Large "rand_write_4k_fsync" "Random 4 KiB write with fsync" random::write_fsync;
    Processor "cpu_write_gb" "Mount's CPU time per GB written" sequential::processor_time_of_write;
    Processor "cpu_read_gb" "Mount's CPU time per GB read" sequential::processor_time_of_read;
    Processor "cpu_all_write_gb" "All roles' CPU time per GB written" sequential::total_time_of_write;
    Processor "cpu_all_read_gb" "All roles' CPU time per GB read" sequential::total_time_of_read;
    Small "create_4k_1t" "Create 4 KiB files" small_files::create_one;
    Small "stat_cold_1t" "Stat, cold" small_files::stat_one;
    Small "ls_l" "`ls -lR`, cold" small_files::list;
    Small "read_4k_cold_1t" "Read 4 KiB files, cold" small_files::read_one;
    Small "unlink_1t" "Unlink" small_files::unlink_one;
    Small "create_4k_8p" "Create 4 KiB files, 8 jobs" small_files::create_eight;
    Small "read_4k_cold_8p" "Read 4 KiB files, cold, 8 jobs" small_files::read_eight;
    Small "stat_cold_8p" "Stat, cold, 8 jobs" small_files::stat_eight;
    Small "unlink_8p" "Unlink, 8 jobs" small_files::unlink_eight;
    Small "create_4k_fsync_1t" "Create 4 KiB files with fsync" small_files::create_fsync;
    Small "spool_4k_1t" "Create 4 KiB files with fsync, sustained" spool::one;
    Small "spool_4k_8p" "Create 4 KiB files with fsync, sustained, 8 jobs" spool::eight;
    Small "mkdir_1t" "Create directories" small_files::make_directories;
    Small "rename_1t" "Rename" small_files::rename_directories;
    Tree "untar" "Unpack an archive" tree::unpack;
    Tree "cp_tree" "`cp -a`" tree::copy;
    Tree "git_clone" "`git clone`" tree::clone;
    Tree "git_add" "`git add`" tree::add;
    Tree "read_tree_cold" "Read the unpacked tree, cold" tree::read_cold;
    Tree "rm_tree" "`rm -rf`" tree::remove;
    Tree "find_cold" "`find`, cold" find::cold;
    Tree "find_again" "`find`, repeated" find::again;
    Tree "du_cold" "`du -s`, cold" |bench| walks::count(bench, walks::Tool::Coreutils);
    Tree "du_command" "`holdfast du -s`, or else `du -s`, cold" |bench| walks::count(bench, walks::Tool::Own);
    Tree "clone_command" "`holdfast clone`, or else `cp -al`" walks::clone;
    Tree "rm_command" "`holdfast rm -r`, or else `rm -r`, cold" |bench| walks::remove(bench, walks::Tool::Own);
    Tree "rm_cold" "`rm -r`, cold" |bench| walks::remove(bench, walks::Tool::Coreutils);
    Programs "git_status_again" "`git status`, repeated" programs::git_status;
    Programs "make_again" "`make`, nothing to do" programs::make;
    Programs "uv_install" "`uv pip install`" tree::install_wheel;
    Programs "sqlite_insert" "SQLite INSERT" sqlite::insert;
    Programs "sqlite_select" "SQLite SELECT" sqlite::select;
    Programs "pgbench_4c" "pgbench, 4 clients" programs::pgbench;
    Programs "nbd_read_8" "NBD image, random 4 KiB read, depth 8" image::read;
    Programs "nbd_write_8" "NBD image, synced random 4 KiB write, depth 8" image::write;
    Programs "loader_shuffled" "Shuffled reads of 110 kB files, cold" loader::shuffled;
    Sharing "create_one_mount" "Create in one directory, one mount" |bench| sharing::create(bench, Mounts::One);
    Sharing "create_two_mounts" "Create in one directory, two mounts" |bench| sharing::create(bench, Mounts::Two);
    Sharing "log_alone" "Append to a log" |bench| sharing::log(bench, Reader::Absent);
    Sharing "log_idle_reader" "Append to a log, idle reader" |bench| sharing::log(bench, Reader::Idle);
    Sharing "log_followed" "Append to a log, follower" |bench| sharing::log(bench, Reader::Following);
    Sharing "regions_one_mount" "Write a region each, one mount" |bench| sharing::write(bench, Mounts::One, Layout::Regions);
    Sharing "regions_two_mounts" "Write a region each, two mounts" |bench| sharing::write(bench, Mounts::Two, Layout::Regions);
    Sharing "interleaved_one_mount" "Write interleaved, one mount" |bench| sharing::write(bench, Mounts::One, Layout::Interleaved);
    Sharing "interleaved_two_mounts" "Write interleaved, two mounts" |bench| sharing::write(bench, Mounts::Two, Layout::Interleaved);
    Sharing "lookup_quiet" "Look up paths" |bench| sharing::look_up(bench, Ancestor::Quiet);
    Sharing "lookup_changing" "Look up paths, ancestor changing" |bench| sharing::look_up(bench, Ancestor::Changing);
    Sharing "rm_one_mount" "Four `rm -rf` of one tree, one mount" |bench| contention::remove(bench, Mounts::One);
    Sharing "maildir_one_mount" "Deliver to maildirs, one mount" |bench| contention::maildirs(bench, Mounts::One);
    Sharing "lock_one_mount" "Take a contended lock, one mount" |bench| contention::lock(bench, Mounts::One);
    Sharing "rm_two_mounts" "Four `rm -rf` of one tree, two mounts" |bench| contention::remove(bench, Mounts::Two);
    Sharing "maildir_two_mounts" "Deliver to maildirs, two mounts" |bench| contention::maildirs(bench, Mounts::Two);
    Sharing "lock_two_mounts" "Take a contended lock, two mounts" |bench| contention::lock(bench, Mounts::Two);
];

/// Runs the workloads in `directory` and leaves it as it was.
pub(crate) fn run(directory: &Path, options: &Options, system: &mut dyn System) -> anyhow::Result<Report> {
    let root = directory.join(ROOT);
    fs::create_dir(&root).with_context(|| format!("cannot make {}", root.display()))?;
    let hangs = HangWatch::start(Duration::from_secs(options.hang_timeout), system.hang_breaker());
    let mut bench = Bench { root, options, system, source: None };
    small_files::warm_up(&bench).context("cannot write the first files")?;
    let mut figures = Vec::new();
    let mut phase = Phase::Large;
    for workload in WORKLOADS {
        if !options.includes(workload) || !bench.system.supports(workload.phase) {
            continue;
        }
        interrupt::check()?;
        if phase != workload.phase {
            phase = workload.phase;
            remove_content(&bench.root)?;
        }
        let outcome = match (workload.run)(&mut bench) {
            Ok(figure) => Outcome::Measured(figure),
            Err(error) => Outcome::Failed { error: format!("{error:#}") },
        };
        hangs.progress();
        eprintln!("  {:<10} {:<24} {}", bench.system.name(), workload.name, serde_json::to_string(&outcome)?);
        let cpu_us = if let Outcome::Measured(figure) = &outcome { figure.cpu_us } else { None };
        figures.push((workload.name.to_owned(), outcome));
        if let Some(value) = cpu_us.filter(|_| options.cpu_time) {
            let figure = Figure::new(value, Unit::Microseconds);
            figures.push((workload.name.to_owned() + CPU_SUFFIX, Outcome::Measured(figure)));
        }
    }
    fs::remove_dir_all(&bench.root).with_context(|| format!("cannot remove {}", bench.root.display()))?;
    let (system, cold_by) = (bench.system.name().to_owned(), bench.system.cold_by().to_owned());
    Ok(Report { system, cold_by, round_trip_ms: None, figures })
}

/// A thread that breaks a hang: no operation of a mount may freeze the machine it runs on.
pub(crate) struct HangWatch(mpsc::Sender<()>);

impl HangWatch {
    pub(crate) fn start(timeout: Duration, breaker: Box<dyn Fn() + Send>) -> Self {
        let (sender, progress) = mpsc::channel();
        std::thread::spawn(move || {
            loop {
                match progress.recv_timeout(timeout) {
                    Ok(()) => {}
                    Err(mpsc::RecvTimeoutError::Disconnected) => return,
                    Err(mpsc::RecvTimeoutError::Timeout) => {
                        eprintln!("no workload has ended for {} s: ending the system under test", timeout.as_secs());
                        breaker();
                    }
                }
            }
        });
        Self(sender)
    }

    pub(crate) fn progress(&self) {
        // Without the thread nobody listens, and nothing can be done about it.
        let _ = self.0.send(());
    }
}

/// Has the kernel write all that it holds, and forget it.
pub(crate) fn drop_caches() -> anyhow::Result<()> {
    nix::unistd::sync();
    fs::write("/proc/sys/vm/drop_caches", "3\n").context("cannot drop the kernel's caches (not root?)")
}

fn remove_content(directory: &Path) -> anyhow::Result<()> {
    fs::remove_dir_all(directory)?;
    Ok(fs::create_dir(directory)?)
}

fn timed(work: impl FnOnce() -> anyhow::Result<()>) -> anyhow::Result<Duration> {
    let began = Instant::now();
    work()?;
    Ok(began.elapsed())
}

/// The figure of so many requests, with their CPU time.
fn costed(
    count: usize,
    figure: fn(usize, Duration) -> Figure,
    work: impl FnOnce() -> anyhow::Result<()>,
) -> anyhow::Result<Figure> {
    let clock = CpuClock::start()?;
    let time = timed(work)?;
    Ok(Figure { cpu_us: Some(clock.each_us(count)?), ..figure(count, time) })
}

/// Repeats an operation for a time; how long each took, in us.
fn repeat(time: Duration, mut operation: impl FnMut() -> anyhow::Result<()>) -> anyhow::Result<Vec<f64>> {
    let mut latencies = Vec::new();
    let began = Instant::now();
    let mut last = began;
    while last - began < time {
        operation()?;
        let now = Instant::now();
        latencies.push((now - last).as_secs_f64() * 1e6);
        last = now;
    }
    Ok(latencies)
}

fn megabytes_per_s(megabytes_2: usize, time: Duration) -> Figure {
    let value = megabytes_2 as f64 * 1.048_576 / time.as_secs_f64();
    Figure::new(value, Unit::MegabytesPerSecond)
}

fn operations_per_s(count: usize, time: Duration) -> Figure {
    Figure::new(count as f64 / time.as_secs_f64(), Unit::OperationsPerSecond)
}

fn seconds(time: Duration) -> Figure {
    Figure::new(time.as_secs_f64(), Unit::Seconds)
}

/// Runs one closure per job at once; the first error, if any.
pub(crate) fn at_once(jobs: usize, work: impl Fn(usize) -> anyhow::Result<()> + Sync) -> anyhow::Result<()> {
    std::thread::scope(|scope| {
        let threads: Vec<_> = (0..jobs)
            .map(|job| {
                let work = &work;
                scope.spawn(move || work(job))
            })
            .collect();
        threads
            .into_iter()
            .map(|thread| thread.join().unwrap_or_else(|_| Err(anyhow::anyhow!("a job panicked"))))
            .fold(Ok(()), anyhow::Result::and)
    })
}

/// Memory aligned to a page, as O_DIRECT wants it, filled with noise.
pub(crate) struct Aligned {
    memory: Vec<u8>,
    start: usize,
    length: usize,
}

impl Aligned {
    pub(crate) fn new(length: usize) -> Self {
        const ALIGNMENT: usize = 4096;
        let memory = vec![0; length + ALIGNMENT];
        let start = memory.as_ptr().align_offset(ALIGNMENT);
        let mut aligned = Self { memory, start, length };
        // Filled once the start is known, so that two of one length have the same content.
        Random::new(length as u64).fill(aligned.bytes_mut());
        aligned
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        &self.memory[self.start..self.start + self.length]
    }

    pub(crate) fn bytes_mut(&mut self) -> &mut [u8] {
        &mut self.memory[self.start..self.start + self.length]
    }
}

#[cfg(test)]
mod tests;
