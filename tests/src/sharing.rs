//! Helpers of claims in which several mounts use the same files.

use crate::attribute;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::thread;

/// Opens a file to be read and written, and makes it if it is not there.
///
/// # Panics
/// If that fails.
#[must_use]
#[track_caller]
pub fn open(path: &Path) -> File {
    File::options().read(true).write(true).create(true).truncate(false).open(path).expect("the file opens")
}

/// The first four bytes of a file; those that it lacks are zero.
///
/// # Panics
/// If they cannot be read.
#[must_use]
#[track_caller]
pub fn number_in(file: &File) -> u32 {
    let mut bytes = [0; 4];
    file.read_at(&mut bytes, 0).map(|_| u32::from_le_bytes(bytes)).expect("the file can be read")
}

/// Count of calls of a mount, by the labels of its measurements.
///
/// # Panics
/// If the mount does not tell.
#[must_use]
pub fn count(mount: &Path, labels: &str) -> u64 {
    let measured = attribute::get(mount, b"holdfast.measured").expect("the mount tells its measurements");
    let measured = String::from_utf8_lossy(&measured);
    let lines = measured.lines().filter(|line| line.contains("_count{") && line.contains(labels));
    lines.map(|line| line.rsplit(' ').next().and_then(|it| it.parse::<u64>().ok()).expect("a count")).sum()
}

/// Runs so many threads at once, on the mounts in turn.
pub fn on_all(mounts: &[&Path], count: usize, work: impl Fn(usize, &Path) + Sync) {
    let work = &work;
    thread::scope(|scope| (0..count).for_each(|at| _ = scope.spawn(move || work(at, mounts[at % mounts.len()]))));
}
