//! Two mounts that compete for the same names in many directories, or for one lock.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc;
use std::time::{Duration, Instant};

use holdfast_common::Random;

use super::sharing::{Mounts, VISIBLE_TIMEOUT, await_visible, rate, shared_directory, shared_file};
use super::{Bench, at_once, repeat, seconds, timed};
use crate::figures::Figure;
use crate::host::wait_for;

/// Of each kind: removers, deliverers, collectors and lockers.
const JOBS: usize = 4;
const FAN_OUT: usize = 5;
const FILES_IN_LEAF: usize = 8;
const MAILBOXES: u64 = 20;
const MAIL: &[u8] = &[b'm'; 3000];
const COLLECTED_MAX: usize = 3;
const PAUSE: Duration = Duration::from_millis(5);
/// Time for which a thread holds the lock, and then leaves it to the others.
const LOCK_PAUSE: Duration = Duration::from_micros(100);

/// Several `rm -rf` of one tree at once.
pub(super) fn remove(bench: &mut Bench<'_>, mounts: Mounts) -> anyhow::Result<Figure> {
    let trees = shared_directory(bench, mounts)?.map(|view| view.join("tree"));
    for number in 0..FAN_OUT * FAN_OUT {
        let leaf = trees[0].join(format!("d{}/e{number}", number % FAN_OUT));
        fs::create_dir_all(leaf.join("empty"))?;
        (0..FILES_IN_LEAF).try_for_each(|file| fs::write(leaf.join(file.to_string()), "\n"))?;
    }
    await_visible(&trees[1])?;
    // The loser of a race may report an error, so the result is checked instead.
    let remove = |job: usize| Command::new("rm").arg("-rf").arg(&trees[job % 2]).stderr(Stdio::null()).status();
    let time = timed(|| at_once(JOBS, |job| Ok(remove(job).map(drop)?)))?;
    wait_for("removing the tree", VISIBLE_TIMEOUT, || Ok(!trees[0].try_exists()?))?;
    Ok(seconds(time))
}

/// Deliveries to maildirs, while other threads collect the mail.
pub(super) fn maildirs(bench: &mut Bench<'_>, mounts: Mounts) -> anyhow::Result<Figure> {
    let (views, runtime) = (shared_directory(bench, mounts)?, bench.runtime());
    let parts = |mailbox| ["tmp", "new", "cur"].map(|part| format!("{mailbox}/{part}"));
    (0..MAILBOXES).flat_map(parts).try_for_each(|part| fs::create_dir_all(views[0].join(part)))?;
    (0..MAILBOXES).flat_map(parts).try_for_each(|part| await_visible(&views[1].join(part)))?;
    let ((delivered, latencies_us), began) = (mpsc::channel::<f64>(), Instant::now());
    at_once(2 * JOBS, |job| {
        let mut random = Random::new(job as u64);
        let step = || -> anyhow::Result<()> {
            let mailbox = views[job % 2].join(random.below(MAILBOXES).to_string());
            if job < JOBS {
                let time = timed(|| Ok(deliver(&mailbox, &format!("{job}.{}", random.bits()))?))?;
                delivered.send(time.as_secs_f64() * 1e6)?;
            } else {
                collect(&mailbox, job)?;
            }
            std::thread::sleep(PAUSE);
            Ok(())
        };
        repeat(runtime, step).map(drop)
    })?;
    Ok(rate(latencies_us.try_iter().collect(), began.elapsed()))
}

/// Threads take turns with an exclusive flock(2) of one file. The latency is the wait for the lock.
pub(super) fn lock(bench: &mut Bench<'_>, mounts: Mounts) -> anyhow::Result<Figure> {
    let (paths, runtime, is_held) = (shared_file(bench, mounts)?, bench.runtime(), AtomicBool::new(false));
    let ((acquired, latencies_us), began) = (mpsc::channel::<f64>(), Instant::now());
    at_once(JOBS, |job| {
        let file = File::options().write(true).open(&paths[job % 2])?;
        let step = || -> anyhow::Result<()> {
            acquired.send(timed(|| Ok(file.lock()?))?.as_secs_f64() * 1e6)?;
            anyhow::ensure!(!is_held.swap(true, Ordering::SeqCst), "two threads hold the exclusive lock at once");
            std::thread::sleep(LOCK_PAUSE);
            is_held.store(false, Ordering::SeqCst);
            file.unlock()?;
            std::thread::sleep(LOCK_PAUSE);
            Ok(())
        };
        repeat(runtime, step).map(drop)
    })?;
    Ok(rate(latencies_us.try_iter().collect(), began.elapsed()))
}

fn deliver(mailbox: &Path, name: &str) -> io::Result<()> {
    let [temporary, new] = ["tmp", "new"].map(|part| mailbox.join(part).join(name));
    File::create_new(&temporary).and_then(|mut file| file.write_all(MAIL).and_then(|()| file.sync_all()))?;
    fs::rename(temporary, new)
}

fn collect(mailbox: &Path, job: usize) -> io::Result<()> {
    let entries = fs::read_dir(mailbox.join("new"))?.collect::<io::Result<Vec<_>>>()?;
    for entry in entries.iter().take(COLLECTED_MAX) {
        let claimed = mailbox.join(format!("cur/{},{job}", entry.file_name().display()));
        match fs::rename(entry.path(), &claimed).and_then(|()| fs::read(&claimed)) {
            Err(error) if !matches!(error.kind(), ErrorKind::NotFound | ErrorKind::StaleNetworkFileHandle) => {
                return Err(error);
            }
            _ => {}
        }
    }
    Ok(())
}
