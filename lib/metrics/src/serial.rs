//! Times the work that only one thread can do at a time: under a lock, or in one task. Off until [`publish`] is called.
//!
//! A section counts the lesser of its elapsed time and its thread's CPU time, so preemption does not inflate it.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::ops::{Deref, DerefMut};
use std::path::Path;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use std::{fs, io, thread};

/// The time between two versions of the published file.
pub const PUBLISH_INTERVAL: Duration = Duration::from_millis(50);
/// The name of the thread that writes it.
pub const PUBLISHER: &str = "serial-times";

static IS_ON: AtomicBool = AtomicBool::new(false);
static TOTALS: parking_lot::Mutex<BTreeMap<&'static str, Duration>> = parking_lot::Mutex::new(BTreeMap::new());

/// Starts timing, and keeps the totals in `directory/PID`, as lines of nanoseconds and a name.
///
/// # Errors
/// The file cannot be written. A later failure ends the timing.
pub fn publish(directory: &Path) -> io::Result<()> {
    let path = directory.join(std::process::id().to_string());
    if IS_ON.swap(true, Ordering::Relaxed) {
        return Ok(());
    }
    write_totals(&path)?;
    let repeat = move || {
        while write_totals(&path).is_ok() {
            thread::sleep(PUBLISH_INTERVAL);
        }
        IS_ON.store(false, Ordering::Relaxed);
    };
    thread::Builder::new().name(PUBLISHER.to_owned()).spawn(repeat).map(drop)
}

fn write_totals(path: &Path) -> io::Result<()> {
    let lines: Vec<_> = TOTALS.lock().iter().map(|(name, time)| format!("{} {name}\n", time.as_nanos())).collect();
    let next = path.with_extension("next");
    fs::write(&next, lines.concat())?;
    fs::rename(next, path)
}

fn cpu_time() -> Duration {
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: the call writes one `timespec`.
    unsafe { libc::clock_gettime(libc::CLOCK_THREAD_CPUTIME_ID, &raw mut time) };
    Duration::from_secs(time.tv_sec.unsigned_abs()) + Duration::from_nanos(time.tv_nsec.unsigned_abs())
}

/// Serial work, until this is dropped on the same thread.
#[derive(Debug)]
#[must_use = "it measures until it is dropped"]
pub struct Section(Option<(&'static str, Duration, Instant)>);

impl Section {
    /// Sections of one name are summed.
    #[inline]
    pub fn enter(name: &'static str) -> Self {
        Self(IS_ON.load(Ordering::Relaxed).then(|| (name, cpu_time(), Instant::now())))
    }
}

impl Drop for Section {
    #[inline]
    fn drop(&mut self) {
        if let Some((name, cpu, entered)) = self.0 {
            record(name, cpu, entered.elapsed());
        }
    }
}

#[cold]
fn record(name: &'static str, cpu_before: Duration, elapsed: Duration) {
    let time = elapsed.min(cpu_time().saturating_sub(cpu_before));
    *TOTALS.lock().entry(name).or_default() += time;
}

/// Makes each poll of a task a section.
pub fn task<F: Future + Unpin>(name: &'static str, mut work: F) -> impl Future<Output = F::Output> {
    poll_fn(move |context| {
        let _section = Section::enter(name);
        Pin::new(&mut work).poll(context)
    })
}

/// A lock guard whose life is a section, named after the type that it protects.
#[derive(Debug)]
pub struct Held<G> {
    _section: Section,
    guard: G,
}

impl<G: Deref> Held<G> {
    /// Takes a guard that was just acquired.
    pub fn new(guard: G) -> Self {
        Self { _section: Section::enter(std::any::type_name::<G::Target>()), guard }
    }
}

impl<G: Deref> Deref for Held<G> {
    type Target = G::Target;

    fn deref(&self) -> &G::Target {
        &self.guard
    }
}

impl<G: DerefMut> DerefMut for Held<G> {
    fn deref_mut(&mut self) -> &mut G::Target {
        &mut self.guard
    }
}

/// A mutex that is timed while it is held.
#[derive(Debug, Default)]
pub struct Mutex<T>(parking_lot::Mutex<T>);

impl<T> Mutex<T> {
    /// An unlocked mutex.
    pub const fn new(value: T) -> Self {
        Self(parking_lot::Mutex::new(value))
    }

    /// The wait for the lock is not counted.
    pub fn lock(&self) -> Held<parking_lot::MutexGuard<'_, T>> {
        Held::new(self.0.lock())
    }
}
