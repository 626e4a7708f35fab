//! A client at work beside a rebuild: one thread writes as fast as it can, the other reads now and then and takes the time.

use std::fs::File;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::Context;
use holdfast_common::Random;

use super::PAGE_BYTES;
use crate::figures::percentile;
use crate::workloads::Aligned;
use crate::workloads::sequential::{BLOCK_BYTES, write_file};

/// Files that are written in turn, over and over.
const FILES: usize = 4;
/// Blocks of such a file, and between two syncs.
const FILE_BLOCKS: usize = 64;
/// Pause between two reads: they are to show what a reader feels, and to be no load.
const READ_PAUSE: Duration = Duration::from_millis(10);

/// Everything that a client did.
pub(super) struct Work {
    /// Moments at which another file was synced.
    written: Vec<Instant>,
    /// Moments at which a read came back, and how long it took.
    read: Vec<(Instant, Duration)>,
}

/// Speed and latencies of a client during some time.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Felt {
    pub(super) written_megabytes_per_s: f64,
    pub(super) read_p50_ms: f64,
    pub(super) read_p99_ms: f64,
}

/// Has a client write below `mount` and read `files` while `meanwhile` runs.
pub(super) fn at_work<T>(
    mount: &Path,
    files: &[PathBuf],
    meanwhile: impl FnOnce() -> anyhow::Result<T>,
) -> anyhow::Result<(T, Work)> {
    let stop = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| write(mount, &stop));
        let reader = scope.spawn(|| read(files, &stop));
        let outcome = meanwhile();
        stop.store(true, Ordering::Relaxed);
        let written = writer.join().map_err(|_| anyhow::anyhow!("the writer panicked"))?;
        let read = reader.join().map_err(|_| anyhow::anyhow!("the reader panicked"))?;
        Ok((outcome?, Work { written: written.context("writing failed")?, read: read.context("reading failed")? }))
    })
}

fn write(mount: &Path, stop: &AtomicBool) -> anyhow::Result<Vec<Instant>> {
    let (block, mut written) = (Aligned::new(BLOCK_BYTES), Vec::new());
    for number in (0..FILES).cycle() {
        if stop.load(Ordering::Relaxed) {
            break;
        }
        write_file(&mount.join(format!("written-{number}")), FILE_BLOCKS, &block)?;
        written.push(Instant::now());
    }
    Ok(written)
}

/// Reads pages at random places, past the kernel's cache.
fn read(files: &[PathBuf], stop: &AtomicBool) -> anyhow::Result<Vec<(Instant, Duration)>> {
    let open = |path| File::options().read(true).custom_flags(libc::O_DIRECT).open(path);
    let files: Vec<File> = files.iter().map(open).collect::<Result<_, _>>()?;
    let pages: Vec<u64> =
        files.iter().map(|file| Ok(file.metadata()?.len() / PAGE_BYTES)).collect::<anyhow::Result<_>>()?;
    let (mut page, mut noise, mut read) = (Aligned::new(usize::try_from(PAGE_BYTES)?), Random::new(5), Vec::new());
    while !stop.load(Ordering::Relaxed) {
        let file = usize::try_from(noise.below(files.len() as u64))?;
        let began = Instant::now();
        files[file].read_exact_at(page.bytes_mut(), noise.below(pages[file]) * PAGE_BYTES)?;
        let now = Instant::now();
        read.push((now, now - began));
        std::thread::sleep(READ_PAUSE);
    }
    Ok(read)
}

impl Work {
    /// Experience of the client between two moments.
    pub(super) fn between(&self, from: Instant, to: Instant) -> anyhow::Result<Felt> {
        let is_within = |moment: Instant| moment > from && moment <= to;
        let files_count = self.written.iter().filter(|moment| is_within(**moment)).count();
        let read = self.read.iter().filter(|(moment, _)| is_within(*moment));
        let mut read_ms: Vec<f64> = read.map(|(_, took)| took.as_secs_f64() * 1e3).collect();
        let none = "no read came back";
        Ok(Felt {
            written_megabytes_per_s: (files_count * FILE_BLOCKS * BLOCK_BYTES) as f64 / 1e6 / (to - from).as_secs_f64(),
            read_p50_ms: percentile(&mut read_ms, 50).context(none)?,
            read_p99_ms: percentile(&mut read_ms, 99).context(none)?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_ended_between_the_moments_counts() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let read = (0..10).map(|second| (at(second), Duration::from_millis(second))).collect();
        let work = Work { written: [1, 2, 3, 4, 9].map(at).to_vec(), read };
        let felt = work.between(at(2), at(6)).unwrap();
        assert_eq!((felt.read_p50_ms, felt.read_p99_ms), (5.0, 6.0));
        assert!((felt.written_megabytes_per_s - 2.0 * 67.108_864 / 4.0).abs() < 1e-9);
        assert!(work.between(at(20), at(30)).is_err());
    }
}
