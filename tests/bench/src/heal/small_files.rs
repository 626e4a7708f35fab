//! Room that small files take when they were just written, and when their narrow stripes have been packed into wide ones (decision 16).

use std::fs::File;
use std::io::Write;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::Context;
use holdfast_common::Random;

use super::PAGE_BYTES;
use crate::interrupt;
use crate::stalls::SEPARATE;
use crate::systems::holdfast::Holdfast;
use crate::table::Table;

const WRITERS: u64 = 8;
/// Times after the last write at which the space is measured.
const SAMPLES_S: [u64; 3] = [0, 60, 600];

/// Reports the ratio of used space to the size of the files.
pub(super) fn run(binary: &Path, directory: &Path, files_count: u64, table: &mut Table) -> anyhow::Result<()> {
    let holdfast = Holdfast::start(binary, directory, &[SEPARATE.to_owned()])?;
    let (mount, begun) = (holdfast.mount(), Instant::now());
    std::thread::scope(|scope| {
        let writers: Vec<_> =
            (0..WRITERS).map(|writer| scope.spawn(move || write(mount, writer, files_count))).collect();
        writers.into_iter().try_for_each(|writer| writer.join().map_err(|_| anyhow::anyhow!("a writer panicked"))?)
    })?;
    eprintln!("created {files_count} files in {} s", begun.elapsed().as_secs());
    let (wrote, mut cells) = (Instant::now(), vec![files_count.to_string()]);
    for seconds in SAMPLES_S {
        interrupt::pause(Duration::from_secs(seconds).saturating_sub(wrote.elapsed()))?;
        let ratio = used_bytes(&holdfast)? as f64 / (files_count * PAGE_BYTES) as f64;
        eprintln!("  {seconds} s: ratio {ratio:.2}");
        cells.push(format!("{ratio:.2}"));
    }
    table.row(["Files", "After the last write", "After 1 minute", "After 10 minutes"]);
    table.row(cells);
    holdfast.stop()
}

/// Each file is synced, so that few share a chunk: the worst case.
fn write(mount: &Path, writer: u64, files_count: u64) -> anyhow::Result<()> {
    let mut random = Random::new(writer);
    for number in (0..files_count).filter(|number| number % WRITERS == writer) {
        let mut file = File::create(mount.join(number.to_string()))?;
        file.write_all(&random.bytes(usize::try_from(PAGE_BYTES)?))?;
        file.sync_all()?;
    }
    Ok(())
}

/// Of all disks, as their datanodes say it.
fn used_bytes(holdfast: &Holdfast) -> anyhow::Result<u64> {
    let status = holdfast.ask(&["status"])?;
    let nodes = status["nodes"].as_array().context("status names no nodes")?;
    let disks = nodes.iter().filter_map(|node| node["disks"].as_array()).flatten();
    disks.map(|disk| disk["used_bytes"].as_u64().context("status names no bytes")).sum()
}
