//! A cluster under load: writers of all kinds, and a reader of files that were there before, none of whose calls may fail.

use crate::block::{Seen, Stamp, run_of_blocks};
use crate::variables::short_or_long;
use crate::wait::seconds;
use crate::workload::{Crew, Signal, blocks_of, wait_for_progress};
use crate::{Cluster, Run};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// Promised: progress within this, whatever dies.
pub const PROGRESS_LIMIT: Duration = seconds(30);
const OLD_FILES: u64 = 24;
const OLD_BLOCKS: u64 = 40;

/// The pause of each writer and of the reader between two steps. Without one they take all cores while a test waits for timeouts.
#[must_use]
pub fn pause() -> Duration {
    short_or_long(Duration::from_millis(80), Duration::ZERO)
}

/// A load that has ended, to be checked from other mounts too.
pub struct Load {
    crew: Crew,
    seed: u64,
    longest: Duration,
}

/// Lets writers and a reader work while `faults` runs on this thread, and checks all they wrote.
///
/// # Panics
/// If a single call fails, or a promise was broken.
pub fn under_load(cluster: &Cluster, seed: u64, faults: impl FnOnce(&Signal, &AtomicU64)) -> Load {
    under_load_at(&cluster.mount(), seed, faults)
}

/// As [`under_load`], on any mount.
///
/// # Panics
/// As there.
pub fn under_load_at(mount: &Path, seed: u64, faults: impl FnOnce(&Signal, &AtomicU64)) -> Load {
    let (top, old) = (written(mount, seed), old(mount, seed));
    std::fs::create_dir_all(&top).expect("a directory can be made");
    write_old_files(&old);
    let mut crew = Crew::of_all_kinds(seed).with_pause(pause());
    let (reads, stop) = (AtomicU64::new(0), AtomicBool::new(false));
    let mut longest = Duration::ZERO;
    std::thread::scope(|scope| {
        let reader = scope.spawn(|| read_old_files(&old, &reads, &stop));
        let guard = StopGuard(&stop);
        let ((), ends) = crew.work(&top, |signal| {
            wait_for_progress(signal, 50, PROGRESS_LIMIT, || {});
            faults(signal, &reads);
            wait_for_progress(signal, 50, PROGRESS_LIMIT, || {});
        });
        drop(guard);
        for (writer, end) in ends {
            assert!(end.is_ok(), "the {writer} got an error: {end:?}");
        }
        longest = reader.join().expect("old files are as they were").max(crew.longest());
    });
    let mut load = Load { crew, seed, longest };
    load.verify(mount);
    load
}

/// As [`under_load_at`], with fio beside it that overwrites the file `fio` and verifies it, again and again.
///
/// # Panics
/// As there, or if fio fails.
pub fn under_fio_at(mount: &Path, seed: u64, faults: impl FnOnce(&Signal, &AtomicU64)) -> Load {
    const JOB: &str = "--name=job --rw=randwrite --bs=32k --size=4M --fsync=16 --direct=1 --fallocate=none --verify=crc32c --verify_fatal=1 --verify_state_save=0";
    let stop = AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            for round in (1..).take_while(|_| !stop.load(Ordering::Relaxed)) {
                let own = [format!("--randseed={round}"), format!("--filename={}/fio", mount.display())];
                Run::new("fio")
                    .args(JOB.split(' '))
                    .args(own)
                    .arg(short_or_long("--rate=2M", "--rate=4M"))
                    .limit(seconds(120))
                    .ok();
            }
        });
        let _guard = StopGuard(&stop);
        under_load_at(mount, seed, faults)
    })
}

impl Load {
    /// Longest time that a writer or the reader was busy with one file.
    #[must_use]
    pub fn longest(&self) -> Duration {
        self.longest
    }

    /// Checks all of it on a mount.
    ///
    /// # Panics
    /// If a promise was broken.
    pub fn verify(&mut self, mount: &Path) {
        self.crew.verify(&written(mount, self.seed));
        check_old_files(mount, self.seed);
    }
}

fn written(mount: &Path, seed: u64) -> PathBuf {
    mount.join(format!("load-{seed}"))
}

fn old(mount: &Path, seed: u64) -> PathBuf {
    mount.join(format!("old-{seed}"))
}

fn write_old_files(directory: &Path) {
    std::fs::create_dir_all(directory).expect("a directory can be made");
    for file in 0..OLD_FILES {
        let bytes = run_of_blocks(1000 + file, 0, OLD_BLOCKS, 1);
        std::fs::write(directory.join(file.to_string()), bytes).expect("a file can be written");
    }
}

/// Reads one after another until it is told to stop; the longest time that one took.
fn read_old_files(directory: &Path, reads: &AtomicU64, stop: &AtomicBool) -> Duration {
    let mut longest = Duration::ZERO;
    for file in (0..OLD_FILES).cycle() {
        if stop.load(Ordering::Relaxed) {
            break;
        }
        longest = longest.max(check_old_file(directory, file));
        reads.fetch_add(1, Ordering::Relaxed);
        std::thread::sleep(pause());
    }
    longest
}

/// Checks the files that were there before a load began; the longest time that one took.
///
/// # Panics
/// If one is not as it was written.
pub fn check_old_files(mount: &Path, seed: u64) -> Duration {
    let times = (0..OLD_FILES).map(|file| check_old_file(&old(mount, seed), file));
    times.max().unwrap_or_default()
}

fn check_old_file(directory: &Path, file: u64) -> Duration {
    let started = Instant::now();
    let blocks = blocks_of(&directory.join(file.to_string()));
    let taken = started.elapsed();
    assert_eq!(blocks.len() as u64, OLD_BLOCKS);
    for (seen, index) in blocks.into_iter().zip(0..) {
        assert_eq!(seen, Seen::Block(Stamp { file: 1000 + file, index, generation: 1 }));
    }
    taken
}

/// Sets a stop flag when it is dropped, so that scoped threads end after a panic too.
pub struct StopGuard<'a>(pub &'a AtomicBool);

impl Drop for StopGuard<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}
