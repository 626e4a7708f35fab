//! Walks trees, and loads their files step by step.

use std::fs::{File, Metadata};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, mpsc};
use std::time::{Duration, Instant};

use holdfast_common::Backoff;
use nix::fcntl::OFlag;
use nix::unistd::{Whence, lseek};
use walkdir::WalkDir;

use super::{STEP_BYTES, Unavailable, Warmed, warm};

/// Longest wait for a cache that is loading, or whose disk is behind.
const SLOW_WAIT: Duration = Duration::from_secs(120);
/// The same after other failures. The mount tries its directory again every second.
const FAILURE_WAIT: Duration = Duration::from_secs(3);

/// A path that cannot be read.
pub type Failure = (PathBuf, io::Error);

/// A part of a file. Its length includes any hole that follows.
struct Step {
    path: PathBuf,
    offset: u64,
    length_bytes: u64,
}

/// Does not block if the file has been replaced by a FIFO.
pub fn open(path: &Path) -> io::Result<File> {
    File::options().read(true).custom_flags((OFlag::O_NONBLOCK | OFlag::O_NOFOLLOW).bits()).open(path)
}

/// The regular files at and below some paths, on one device. Follows no symbolic link.
pub fn files(roots: &[PathBuf], device: u64) -> impl Iterator<Item = Result<(PathBuf, Metadata), Failure>> + Send {
    let entries = roots.iter().flat_map(|root| WalkDir::new(root).follow_root_links(false).same_file_system(true));
    entries.filter_map(move |entry| match entry.and_then(|entry| Ok((entry.metadata()?, entry.into_path()))) {
        Ok((found, path)) => (found.is_file() && found.dev() == device).then_some(Ok((path, found))),
        // The failure of a listing that has begun names no path.
        Err(error) => Some(Err((error.path().unwrap_or(&roots[0]).to_owned(), error.into_io_error()?))),
    })
}

/// Loads the [`files`] on several threads. `observe` gets each step's length and outcome, and returns whether to continue.
pub fn load_all(
    roots: &[PathBuf],
    device: u64,
    threads_count: usize,
    observe: impl FnMut(Result<(u64, Warmed), Failure>) -> bool,
) {
    // Every file has a step at offset 0.
    let steps = Mutex::new(files(roots, device).flat_map(|file| {
        let (steps, failure) = match file {
            Ok((path, found)) => (Some(steps_of(path, found)), None),
            Err(failure) => (None, Some(Err(failure))),
        };
        steps.into_iter().flatten().map(Ok).chain(failure)
    }));
    let next = || steps.lock().ok()?.next();
    std::thread::scope(|scope| {
        let (sender, outcomes) = mpsc::sync_channel(threads_count);
        for sender in vec![sender; threads_count] {
            scope.spawn(move || std::iter::from_fn(next).all(|step| sender.send(step.and_then(load)).is_ok()));
        }
        outcomes.into_iter().all(observe);
    });
}

fn load(step: Step) -> Result<(u64, Warmed), Failure> {
    let attempt =
        || -> io::Result<Warmed> { Ok(warm(&open(&step.path)?, Some(step.offset))?.ok_or(ErrorKind::Unsupported)?) };
    let (begun, mut pauses) = (Instant::now(), Backoff::STEADY);
    loop {
        let warmed = attempt().map_err(|error| (step.path.clone(), error))?;
        let wait = if warmed.fetched_bytes == Err(Unavailable::SLOW) { SLOW_WAIT } else { FAILURE_WAIT };
        if warmed.fetched_bytes.is_ok() || begun.elapsed() > wait {
            return Ok((step.length_bytes, warmed));
        }
        std::thread::sleep(pauses.next_pause());
    }
}

fn steps_of(path: PathBuf, found: Metadata) -> impl Iterator<Item = Step> {
    let has_holes = found.len().saturating_sub(found.blocks().saturating_mul(512)) > STEP_BYTES.into();
    let (sparse, mut next) = (has_holes.then(|| open(&path)), Some(0));
    std::iter::from_fn(move || {
        let offset: u64 = next?;
        let end = offset + u64::from(STEP_BYTES);
        let end = match &sparse {
            None => end,
            // The first step reports the error.
            Some(Err(_)) => found.len(),
            Some(Ok(file)) => match lseek(file, end.cast_signed(), Whence::SeekData) {
                Err(nix::Error::ENXIO) => found.len(),
                data => data.map_or(end, i64::unsigned_abs),
            },
        };
        next = (end < found.len()).then_some(end);
        Some(Step { path: path.clone(), offset, length_bytes: end.min(found.len()) - offset })
    })
}
