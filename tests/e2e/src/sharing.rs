//! Helpers of claims in which several mounts use the same files.

use crate::attribute;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::thread;
use std::time::Instant;

/// Labels of a mount's mutations, for [`count`].
pub const MUTATIONS: &str = "layer=\"metadata\",operation=\"mutate\"";
/// A mount sends its pending changes after this time, however few they are.
const BATCH_TIMER_MS: u128 = 200;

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
    sum(mount, "_count{", labels)
}

/// The same for the bytes that they carried.
#[must_use]
pub fn bytes(mount: &Path, labels: &str) -> u64 {
    sum(mount, "_bytes_total{", labels)
}

fn sum(mount: &Path, metric: &str, labels: &str) -> u64 {
    let measured = attribute::get(mount, b"holdfast.measured").expect("the mount tells its measurements");
    let measured = String::from_utf8_lossy(&measured);
    let lines = measured.lines().filter(|line| line.contains(metric) && line.contains(labels));
    lines.map(|line| line.rsplit(' ').next().and_then(|it| it.parse::<u64>().ok()).expect("a count")).sum()
}

/// Asserts that `work` takes fewer than `limit` mutations, apart from those that timers cause: in each period of the timer, a mount
/// may send one for names and one for data. A slow machine therefore does not fail the test.
///
/// # Panics
/// If it takes more, or none.
#[track_caller]
pub fn assert_batched(mounts: &[&Path], limit: u64, work: impl FnOnce()) {
    let total = || mounts.iter().map(|mount| count(mount, MUTATIONS)).sum::<u64>();
    let (began, before) = (Instant::now(), total());
    work();
    let made = u128::from(total() - before);
    let timed = began.elapsed().as_millis() / BATCH_TIMER_MS * 2 * mounts.len() as u128;
    eprintln!("{made} mutations; the limit is {limit}, plus {timed} for timers");
    assert!((1..u128::from(limit) + timed).contains(&made), "{made} mutations, not below {limit} + {timed}");
}

/// Runs so many threads at once, on the mounts in turn.
pub fn on_all(mounts: &[&Path], count: usize, work: impl Fn(usize, &Path) + Sync) {
    let work = &work;
    thread::scope(|scope| (0..count).for_each(|at| _ = scope.spawn(move || work(at, mounts[at % mounts.len()]))));
}
