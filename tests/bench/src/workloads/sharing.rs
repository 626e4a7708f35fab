//! Two mounts that use one directory or file. Each workload has a counterpart without sharing, to compare with.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};

use super::{Aligned, Bench, ROOT, at_once, operations_per_s, repeat, timed};
use crate::figures::{Figure, Unit, percentile};
use crate::host::wait_for;

/// Longest wait until one mount sees a change of the other. Some systems cache without coherence.
pub(super) const VISIBLE_TIMEOUT: Duration = Duration::from_secs(30);
/// Creates of one thread between two of its listings.
const CREATES_PER_LISTING: usize = 500;
const LINE_BYTES: usize = 100;
const FOLLOW_INTERVAL: Duration = Duration::from_millis(100);
/// Not a multiple of a page, so that neighboring records share one.
const RECORD_BYTES: usize = 50_000;
const PACKAGES: usize = 40;
const MODULES_IN_PACKAGE: usize = 10;

/// The mounts that two threads use.
#[derive(Clone, Copy)]
pub(super) enum Mounts {
    One,
    Two,
}

/// The second mount's use of a log.
#[derive(Clone, Copy)]
pub(super) enum Reader {
    Absent,
    Idle,
    Following,
}

/// The places of two writers' records in their file.
#[derive(Clone, Copy)]
pub(super) enum Layout {
    Regions,
    Interleaved,
}

/// The second mount's activity in an ancestor of the paths that are looked up.
#[derive(Clone, Copy)]
pub(super) enum Ancestor {
    Quiet,
    Changing,
}

/// Two threads create empty files in one directory, and list it now and then.
pub(super) fn create(bench: &mut Bench<'_>, mounts: Mounts) -> anyhow::Result<Figure> {
    let (views, runtime) = (shared_directory(bench, mounts)?, bench.runtime());
    let created = AtomicUsize::new(0);
    let create = |job: usize| {
        let mut index = 0;
        let latencies = repeat(runtime, || {
            if index % CREATES_PER_LISTING == 0 {
                fs::read_dir(&views[job])?.try_for_each(|entry| entry.map(drop))?;
            }
            index += 1;
            Ok(File::create_new(views[job].join(format!("f{job}-{index}"))).map(drop)?)
        })?;
        created.fetch_add(latencies.len(), Ordering::Relaxed);
        Ok(())
    };
    let time = timed(|| at_once(views.len(), create))?;
    let count = created.into_inner();
    wait_for("listing all new files", VISIBLE_TIMEOUT, || Ok(fs::read_dir(&views[0])?.count() == count))?;
    Ok(operations_per_s(count, time))
}

/// Appends lines, one write(2) each, and syncs at the end.
pub(super) fn log(bench: &mut Bench<'_>, reader: Reader) -> anyhow::Result<Figure> {
    let [here, there] = shared_file(bench, Mounts::Two)?;
    let (mut log, runtime) = (File::options().append(true).open(here)?, bench.runtime());
    let mut write = || {
        let began = Instant::now();
        let latencies = repeat(runtime, || Ok(log.write_all(&[b'\n'; LINE_BYTES])?))?;
        log.sync_all()?;
        Ok(rate(latencies, began.elapsed()))
    };
    match reader {
        Reader::Absent => write(),
        Reader::Idle => {
            let _open = File::open(there)?;
            write()
        }
        Reader::Following => {
            let mut followed = File::open(there)?;
            beside(FOLLOW_INTERVAL, || io::copy(&mut followed, &mut io::sink()).map(drop), write)
        }
    }
}

/// Two threads write records to one file until it is full or the time is over, and sync.
pub(super) fn write(bench: &mut Bench<'_>, mounts: Mounts, layout: Layout) -> anyhow::Result<Figure> {
    let [here, there] = shared_file(bench, mounts)?.map(|path| File::options().write(true).open(path));
    let (files, record, runtime) = ([here?, there?], Aligned::new(RECORD_BYTES), bench.runtime());
    let records_each = (bench.options.size_mb << 20) / RECORD_BYTES / files.len();
    let (written_bytes, began) = (AtomicUsize::new(0), Instant::now());
    at_once(files.len(), |job| {
        for index in 0..records_each {
            let place = match layout {
                Layout::Regions => job * records_each + index,
                Layout::Interleaved => index * files.len() + job,
            };
            files[job].write_all_at(record.bytes(), (place * RECORD_BYTES) as u64)?;
            written_bytes.fetch_add(RECORD_BYTES, Ordering::Relaxed);
            if began.elapsed() >= runtime {
                break;
            }
        }
        Ok(files[job].sync_all()?)
    })?;
    let value = written_bytes.into_inner() as f64 / 1e6 / began.elapsed().as_secs_f64();
    Ok(Figure::new(value, Unit::MegabytesPerSecond))
}

/// Calls stat(2) on files that the other mount has installed five levels down, as an interpreter does for its imports.
pub(super) fn look_up(bench: &mut Bench<'_>, ancestor: Ancestor) -> anyhow::Result<Figure> {
    let [here, there] = shared_directory(bench, Mounts::Two)?;
    let modules: Vec<_> = install_modules(&there)?.iter().map(|module| here.join(module)).collect();
    modules.iter().try_for_each(|module| await_visible(module))?;
    let (mut looked_up, mut created, runtime) = (0, 0, bench.runtime());
    let mut look_up = || {
        let began = Instant::now();
        let latencies = repeat(runtime, || {
            looked_up += 1;
            Ok(nix::sys::stat::stat(&modules[looked_up % modules.len()]).map(drop)?)
        })?;
        Ok(rate(latencies, began.elapsed()))
    };
    let create = || {
        created += 1;
        File::create_new(there.join(format!("out{created}"))).map(drop)
    };
    // Untimed: the installation was a change by the other mount too.
    look_up()?;
    match ancestor {
        Ancestor::Quiet => look_up(),
        Ancestor::Changing => beside(Duration::from_secs(1), create, look_up),
    }
}

/// Returns their relative paths.
fn install_modules(top: &Path) -> io::Result<Vec<String>> {
    let mut modules = Vec::new();
    for package in (0..PACKAGES).map(|package| format!("env/lib/site/p{package}")) {
        fs::create_dir_all(top.join(&package))?;
        modules.extend((0..MODULES_IN_PACKAGE).map(|module| format!("{package}/m{module}")));
    }
    modules.iter().try_for_each(|module| File::create_new(top.join(module)).map(drop))?;
    Ok(modules)
}

/// Runs `work` while another thread calls `step`, at once and then after each interval.
fn beside(
    interval: Duration,
    mut step: impl FnMut() -> io::Result<()> + Send,
    work: impl FnOnce() -> anyhow::Result<Figure>,
) -> anyhow::Result<Figure> {
    std::thread::scope(|scope| {
        let (working, done) = mpsc::channel::<()>();
        let other = scope.spawn(move || {
            step()?;
            while done.recv_timeout(interval) == Err(RecvTimeoutError::Timeout) {
                step()?;
            }
            io::Result::Ok(())
        });
        let figure = work();
        drop(working);
        other.join().map_err(|_| anyhow::anyhow!("the second mount's job panicked"))??;
        figure
    })
}

pub(super) fn rate(mut latencies_us: Vec<f64>, time: Duration) -> Figure {
    Figure { p99_us: percentile(&mut latencies_us, 99), ..operations_per_s(latencies_us.len(), time) }
}

/// A new directory, as each of two threads sees it. No name is used twice, for a mount may still cache the former one.
pub(super) fn shared_directory(bench: &mut Bench<'_>, mounts: Mounts) -> anyhow::Result<[PathBuf; 2]> {
    let name = format!("shared{}", fs::read_dir(&bench.root)?.count());
    let here = bench.fresh_directory(&name)?;
    let there = match mounts {
        Mounts::One => here.clone(),
        Mounts::Two => bench.system.second_mount()?.join(ROOT).join(name),
    };
    await_visible(&there)?;
    Ok([here, there])
}

pub(super) fn shared_file(bench: &mut Bench<'_>, mounts: Mounts) -> anyhow::Result<[PathBuf; 2]> {
    let [here, there] = shared_directory(bench, mounts)?.map(|directory| directory.join("file"));
    File::create_new(&here)?;
    await_visible(&there)?;
    Ok([here, there])
}

pub(super) fn await_visible(path: &Path) -> anyhow::Result<()> {
    wait_for(&format!("finding {}", path.display()), VISIBLE_TIMEOUT, || Ok(path.try_exists()?))
}
