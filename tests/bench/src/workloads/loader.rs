//! The data loader of a training job: workers read whole files in a shuffled order, through a new mount.

use std::fs;
use std::path::PathBuf;

use holdfast_common::Random;

use super::{Bench, at_once, operations_per_s, timed};
use crate::figures::Figure;

const FILE_BYTES: usize = 110_000;
/// Directories, each written by a thread of its own.
const CLASSES: usize = 8;
const WORKERS: usize = 4;
/// One file of so many is read. As in a data set that exceeds the cache, most neighbors of a file are not needed soon.
const FILES_PER_READ: usize = 4;

pub(super) fn shuffled(bench: &mut Bench<'_>) -> anyhow::Result<Figure> {
    let (top, files_count) = (bench.fresh_directory("samples")?, bench.options.files);
    let class = |index: usize| top.join((index % CLASSES).to_string());
    let sample = |index: usize| class(index).join(index.to_string());
    at_once(CLASSES, |job| {
        fs::create_dir(class(job))?;
        let mut random = Random::new(job as u64);
        (job..files_count)
            .step_by(CLASSES)
            .try_for_each(|index| Ok(fs::write(sample(index), random.bytes(FILE_BYTES))?))
    })?;
    bench.sync()?;
    bench.make_cold()?;
    // A loader lists its data set once, before the first epoch.
    (0..CLASSES).try_for_each(|index| fs::read_dir(class(index))?.try_for_each(|entry| entry.map(drop)))?;
    let (mut unread, mut random) = (Vec::from_iter(0..files_count), Random::new(1));
    let draw = |_| sample(unread.swap_remove(random.index(unread.len())));
    let order: Vec<PathBuf> = (0..files_count / FILES_PER_READ).map(draw).collect();
    let read = |path: &PathBuf| {
        let length = fs::read(path)?.len();
        anyhow::ensure!(length == FILE_BYTES, "{} has {length} bytes", path.display());
        Ok(())
    };
    let time = timed(|| at_once(WORKERS, |worker| order.iter().skip(worker).step_by(WORKERS).try_for_each(read)))?;
    Ok(operations_per_s(order.len(), time))
}
