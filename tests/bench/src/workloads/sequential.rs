//! Large files, 1 MiB at a time.

use std::fs::{File, OpenOptions};
use std::io::{Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::time::Instant;

use super::{Aligned, Bench, at_once, costed, megabytes_per_s, repeat, seconds, timed};
use crate::figures::Figure;
use crate::host::{processor_time, processor_time_of_descendants};

/// Bytes of one read or write.
pub(crate) const BLOCK_BYTES: usize = 1 << 20;
/// Files at once.
const JOBS: usize = 4;
/// A file that is written and read only once: datanodes cache a second read.
const STREAM: &str = "stream";

pub(super) fn write(bench: &mut Bench<'_>) -> anyhow::Result<Figure> {
    let (path, blocks) = (bench.path("big"), bench.options.size_mb);
    let block = Aligned::new(BLOCK_BYTES);
    Ok(megabytes_per_s(blocks, timed(|| write_file(&path, blocks, &block))?))
}

pub(super) fn read_cold(bench: &mut Bench<'_>) -> anyhow::Result<Figure> {
    require_large_file(bench)?;
    bench.make_cold()?;
    read_once(bench, 0)
}

/// Over and over: one pass through the page cache takes some 20 ms, which is too short to be timed on a shared machine.
pub(super) fn read_warm(bench: &mut Bench<'_>) -> anyhow::Result<Figure> {
    require_large_file(bench)?;
    let (path, blocks) = (bench.path("big"), bench.options.size_mb);
    read_file(&path, blocks, 0)?;
    let began = Instant::now();
    let passes = repeat(bench.runtime(), || read_file(&path, blocks, 0))?;
    Ok(megabytes_per_s(passes.len() * blocks, began.elapsed()))
}

pub(super) fn read_direct(bench: &mut Bench<'_>) -> anyhow::Result<Figure> {
    require_large_file(bench)?;
    read_once(bench, libc::O_DIRECT)
}

/// [`read_direct`] may be served from the caches of the client and the servers; this is not.
pub(super) fn read_direct_cold(bench: &mut Bench<'_>) -> anyhow::Result<Figure> {
    require_large_file(bench)?;
    bench.make_cold()?;
    read_once(bench, libc::O_DIRECT)
}

pub(super) fn processor_time_of_write(bench: &mut Bench<'_>) -> anyhow::Result<Figure> {
    processor_time_per_gigabyte(bench, write)
}

pub(super) fn processor_time_of_read(bench: &mut Bench<'_>) -> anyhow::Result<Figure> {
    require_large_file(bench)?;
    processor_time_per_gigabyte(bench, |bench| read_once(bench, 0))
}

/// User and system time of a new client process for one pass over the large file.
fn processor_time_per_gigabyte(
    bench: &mut Bench<'_>,
    pass: fn(&mut Bench<'_>) -> anyhow::Result<Figure>,
) -> anyhow::Result<Figure> {
    bench.make_cold()?;
    let client = bench.system.client_process()?;
    let before = processor_time(client)?;
    pass(bench)?;
    let gigabytes = (bench.options.size_mb * BLOCK_BYTES) as f64 / 1e9;
    Ok(seconds((processor_time(client)? - before).div_f64(gigabytes)))
}

pub(super) fn total_time_of_write(bench: &mut Bench<'_>) -> anyhow::Result<Figure> {
    let block = Aligned::new(BLOCK_BYTES);
    total_time_per_gigabyte(bench, |path, blocks| write_file(path, blocks, &block))
}

pub(super) fn total_time_of_read(bench: &mut Bench<'_>) -> anyhow::Result<Figure> {
    if !bench.path(STREAM).exists() {
        total_time_of_write(bench)?;
    }
    total_time_per_gigabyte(bench, |path, blocks| read_file(path, blocks, 0))
}

/// User and system time of a new mount and all servers for one pass.
fn total_time_per_gigabyte(
    bench: &mut Bench<'_>,
    pass: impl FnOnce(&Path, usize) -> anyhow::Result<()>,
) -> anyhow::Result<Figure> {
    bench.make_cold()?;
    let before = processor_time_of_descendants()?;
    pass(&bench.path(STREAM), bench.options.size_mb)?;
    let gigabytes = (bench.options.size_mb * BLOCK_BYTES) as f64 / 1e9;
    Ok(seconds(processor_time_of_descendants()?.saturating_sub(before).div_f64(gigabytes)))
}

pub(super) fn write_four(bench: &mut Bench<'_>) -> anyhow::Result<Figure> {
    let blocks = bench.options.size_mb / JOBS;
    let block = Aligned::new(BLOCK_BYTES);
    let paths: Vec<_> = (0..JOBS).map(|job| bench.path(&format!("job{job}"))).collect();
    let time = timed(|| at_once(JOBS, |job| write_file(&paths[job], blocks, &block)))?;
    Ok(megabytes_per_s(blocks * JOBS, time))
}

pub(super) fn read_four_cold(bench: &mut Bench<'_>) -> anyhow::Result<Figure> {
    let blocks = bench.options.size_mb / JOBS;
    if !bench.path("job0").exists() {
        write_four(bench)?;
    }
    let paths: Vec<_> = (0..JOBS).map(|job| bench.path(&format!("job{job}"))).collect();
    bench.make_cold()?;
    let time = timed(|| at_once(JOBS, |job| read_file(&paths[job], blocks, 0)))?;
    Ok(megabytes_per_s(blocks * JOBS, time))
}

/// The file that the reads and the random workloads use.
pub(super) fn require_large_file(bench: &mut Bench<'_>) -> anyhow::Result<()> {
    if !bench.path("big").exists() {
        write(bench)?;
    }
    Ok(())
}

fn read_once(bench: &Bench<'_>, flags: i32) -> anyhow::Result<Figure> {
    let (path, blocks) = (bench.path("big"), bench.options.size_mb);
    costed(blocks, megabytes_per_s, || read_file(&path, blocks, flags))
}

/// Writes a file of as many blocks, anew if it is there, and syncs it.
pub(crate) fn write_file(path: &Path, blocks: usize, block: &Aligned) -> anyhow::Result<()> {
    let mut file = File::create(path)?;
    for _ in 0..blocks {
        file.write_all(block.bytes())?;
    }
    file.sync_all()?;
    Ok(())
}

pub(crate) fn read_file(path: &Path, blocks: usize, flags: i32) -> anyhow::Result<()> {
    let mut file = OpenOptions::new().read(true).custom_flags(flags).open(path)?;
    let mut block = Aligned::new(BLOCK_BYTES);
    let mut bytes = 0;
    loop {
        match file.read(block.bytes_mut())? {
            0 => break,
            read => bytes += read,
        }
    }
    anyhow::ensure!(bytes == blocks * BLOCK_BYTES, "read {bytes} bytes of {blocks} MiB");
    Ok(())
}
