//! New small files, each synced, for a fixed time. Unlike a short burst, this pays for work that a system leaves to the background.

use std::fs::{self, File};
use std::io::Write;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};

use super::{Aligned, Bench, at_once, operations_per_s, repeat, timed};
use crate::figures::Figure;

pub(super) fn one(bench: &mut Bench<'_>) -> anyhow::Result<Figure> {
    spool(bench, 1)
}

pub(super) fn eight(bench: &mut Bench<'_>) -> anyhow::Result<Figure> {
    spool(bench, 8)
}

pub(super) fn create_synced(path: &Path, content: &[u8]) -> anyhow::Result<()> {
    let mut file = File::create_new(path)?;
    file.write_all(content)?;
    Ok(file.sync_all()?)
}

fn spool(bench: &Bench<'_>, jobs: usize) -> anyhow::Result<Figure> {
    let (top, runtime) = (bench.fresh_directory("spool")?, bench.runtime());
    let directories = Vec::from_iter((0..jobs).map(|job| top.join(job.to_string())));
    directories.iter().try_for_each(fs::create_dir)?;
    let (content, count) = (Aligned::new(4096), AtomicUsize::new(0));
    let create = |job: usize| {
        create_synced(&directories[job].join(count.fetch_add(1, Ordering::Relaxed).to_string()), content.bytes())
    };
    let time = timed(|| at_once(jobs, |job| repeat(runtime, || create(job)).map(drop)))?;
    // Other workloads list everything, and must find as many files on every system.
    at_once(jobs, |job| Ok(fs::remove_dir_all(&directories[job])?))?;
    Ok(operations_per_s(count.into_inner(), time))
}
