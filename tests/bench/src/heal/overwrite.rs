//! Room that a file takes while it is overwritten at random, and afterwards (decision 16).

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::Context;
use holdfast_common::Random;

use super::{MIB, PAGE_BYTES};
use crate::interrupt;
use crate::stalls::SEPARATE;
use crate::systems::holdfast::Holdfast;
use crate::table::Table;
use crate::workloads::Aligned;
use crate::workloads::sequential::{BLOCK_BYTES, write_file};

/// Stored bytes for each byte of data, at the default code of 4+2.
const CODE_FACTOR: f64 = 1.5;
/// Pause between two points of the curve.
const LOOK_PAUSE: Duration = Duration::from_secs(5);
/// Times that the file's size is written again.
const OVERWRITES: u64 = 2;
/// Time that is watched after the last write.
const REST: Duration = Duration::from_secs(240);

/// Reports the peak and the final ratio of live chunks to file size.
pub(super) fn run(binary: &Path, directory: &Path, size_mib: u64, table: &mut Table) -> anyhow::Result<()> {
    let holdfast = Holdfast::start(binary, directory, &[SEPARATE.to_owned()])?;
    let (path, size_bytes) = (holdfast.mount().join("file"), size_mib * MIB);
    write_file(&path, usize::try_from(size_mib)?, &Aligned::new(BLOCK_BYTES))?;
    let (written, stop) = (AtomicU64::new(0), AtomicBool::new(false));
    let ratios = std::thread::scope(|scope| {
        let writer = scope.spawn(|| overwrite(&path, size_bytes, &written, &stop));
        let watched = watch(&holdfast, size_bytes, &written, || writer.is_finished());
        stop.store(true, Ordering::Relaxed);
        writer.join().map_err(|_| anyhow::anyhow!("the writer panicked"))?.and(watched)
    })?;
    table.row(["File size", "Peak", "4 minutes after the last write"]);
    table.row(std::iter::once(format!("{size_mib} MiB")).chain(ratios.map(|ratio| format!("{ratio:.2}"))));
    holdfast.stop()
}

fn overwrite(path: &Path, size_bytes: u64, written: &AtomicU64, stop: &AtomicBool) -> anyhow::Result<()> {
    let file = File::options().write(true).open(path)?;
    let mut random = Random::new(5);
    let page = random.bytes(usize::try_from(PAGE_BYTES)?);
    while written.load(Ordering::Relaxed) < OVERWRITES * size_bytes && !stop.load(Ordering::Relaxed) {
        file.write_all_at(&page, random.below(size_bytes / PAGE_BYTES) * PAGE_BYTES)?;
        written.fetch_add(PAGE_BYTES, Ordering::Relaxed);
    }
    Ok(file.sync_all()?)
}

fn watch(
    holdfast: &Holdfast,
    size_bytes: u64,
    written: &AtomicU64,
    is_over: impl Fn() -> bool,
) -> anyhow::Result<[f64; 2]> {
    let (mut peak, mut last) = (0.0, 0.0);
    let begun = Instant::now();
    let mut wrote = begun;
    while wrote.elapsed() < REST {
        let stored = holdfast.ask(&["fsck", "demo"])?["stored_bytes"].as_u64().context("fsck names no bytes")?;
        let [written, stored] = [written.load(Ordering::Relaxed), stored].map(|bytes| bytes as f64 / size_bytes as f64);
        last = stored / CODE_FACTOR;
        peak = last.max(peak);
        eprintln!("  {} s: overwritten {written:.2} times, ratio {last:.2}", begun.elapsed().as_secs());
        if !is_over() {
            wrote = Instant::now();
        }
        interrupt::pause(LOOK_PAUSE)?;
    }
    Ok([peak, last])
}
