//! A read cache on a local disk: the threads that do its I/O, and the deadline after which reads go on without it.
//!
//! A reader waits until its data is written. Nothing is then dropped under load, and the queue holds only bytes that their readers hold
//! anyway. The threads are the cache's own, because a hung disk must not exhaust the runtime's or block its shutdown.

mod sharing;

use crate::runtime::{Runtime, within};
use backon::BlockingRetryable as _;
use bytes::Bytes;
use holdfast_cache::{Pages, Store, Unavailable, Writer};
use holdfast_common::Backoff;
use holdfast_metrics::{Layer, Stopwatch, count_bytes};
use parking_lot::Mutex;
pub(crate) use sharing::{Origin, Sharing};
use std::ops::RangeInclusive;
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::time::{Duration, Instant};
use std::{io, thread};
use tokio::sync::oneshot;

const READERS_COUNT: usize = 8;
/// Longest wait for the disk. A read may wait twice, and must stay well within the session's lease (R20).
const DEADLINE: Duration = Duration::from_secs(3);
/// After a missed deadline the cache is bypassed for at least this long.
const BYPASS: Duration = Duration::from_secs(10);
const MAINTENANCE_INTERVAL: Duration = Duration::from_secs(1);
/// Limits of the unfinished jobs, which outlive cancelled reads.
const JOBS_MAX: usize = 4096;
const QUEUED_BYTES_MAX: usize = 256 << 20;

type Job<T> = Box<dyn FnOnce(&mut T) + Send>;

/// The unfinished jobs.
#[derive(Default)]
struct Backlog {
    jobs_count: usize,
    queued_bytes: usize,
    bypassed_until: Option<Instant>,
}

impl Backlog {
    fn is_bypassed(&mut self) -> bool {
        self.bypassed_until.take_if(|until| self.jobs_count == 0 && *until <= Instant::now());
        self.bypassed_until.is_some()
    }

    fn admit(&mut self, length_bytes: usize) -> Option<()> {
        let fits = self.jobs_count < JOBS_MAX && self.queued_bytes < QUEUED_BYTES_MAX;
        (fits && !self.is_bypassed()).then(|| {
            self.jobs_count += 1;
            self.queued_bytes += length_bytes;
        })
    }

    fn finish(&mut self, length_bytes: usize) {
        self.jobs_count -= 1;
        self.queued_bytes -= length_bytes;
    }
}

/// A read cache on a local disk, for [`crate::MountBuilder::disk_cache`]. Its clones share one size limit, and may serve any volumes of
/// any clusters. The directory is released shortly after the last clone is dropped.
#[derive(Clone)]
pub struct DiskCache {
    pub(crate) store: Arc<Store>,
    pub(crate) sharing: Option<Arc<Sharing>>,
    backlog: Arc<Mutex<Backlog>>,
    readers: Sender<Job<Arc<Store>>>,
    writer: Sender<Job<Writer>>,
}

impl std::fmt::Debug for DiskCache {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("DiskCache").field(&self.store.path()).finish()
    }
}

impl DiskCache {
    /// The smallest size: 64 MiB.
    pub const SIZE_BYTES_MIN: u64 = holdfast_cache::CAPACITY_BYTES_MIN;

    /// Keeps up to `size_bytes` below a directory, which is created or loaded in the background. While the directory is unusable, that is
    /// logged and reads go to the datanodes.
    ///
    /// # Errors
    /// The path is empty, the size is below the minimum, or a thread cannot be started.
    pub fn open(directory: impl AsRef<Path>, size_bytes: u64) -> io::Result<Self> {
        if size_bytes < Self::SIZE_BYTES_MIN {
            return Err(io::Error::new(io::ErrorKind::InvalidInput, "a disk cache needs at least 64 MiB"));
        }
        let store = Arc::new(Store::new(std::path::absolute(directory)?, size_bytes));
        let ((readers, reads), (writer, writes)) = (channel(), channel());
        let (reads, state) = (Arc::new(Mutex::new(reads)), Writer::new(Arc::clone(&store)));
        thread::Builder::new().name("cache-write".into()).spawn(move || serve_writes(state, &writes))?;
        for _ in 0..READERS_COUNT {
            let (store, reads) = (Arc::clone(&store), Arc::clone(&reads));
            thread::Builder::new().name("cache-read".into()).spawn(move || serve_reads(store, &reads))?;
        }
        Ok(Self { store, sharing: None, backlog: Arc::default(), readers, writer })
    }

    /// Makes each mount that uses this cache a member of a cache group of its volume. It listens for the other members on the first
    /// free one of `ports`, or on any. In a secure cluster its credential needs the right to do so.
    ///
    /// # Errors
    /// The name is invalid, or there are no ports.
    pub fn in_group(self, name: &str, ports: Option<RangeInclusive<u16>>) -> io::Result<Self> {
        let (invalid, ports) = (|text| io::Error::new(io::ErrorKind::InvalidInput, text), ports.unwrap_or(0..=0));
        holdfast_proto::cache_groups::check_name(name).map_err(invalid)?;
        if ports.is_empty() {
            return Err(invalid("the range of ports is empty"));
        }
        Ok(Self { sharing: Some(Arc::new(Sharing::new(name.to_owned(), ports))), ..self })
    }

    /// Whether the directory is open, and its disk keeps up.
    pub(crate) fn is_usable(&self) -> bool {
        self.store.is_open() && !self.backlog.lock().is_bypassed()
    }

    /// Waits for the directory to be loaded, up to the deadline.
    pub(crate) async fn loaded(&self, runtime: &dyn Runtime) {
        self.run(runtime, &self.writer, 0, |_| ()).await;
    }

    /// Whether a read of these pages is expected to hit.
    pub(crate) fn contains(&self, pages: &Pages) -> bool {
        self.store.contains(pages) && !self.backlog.lock().is_bypassed()
    }

    /// The data of each range that is cached completely.
    pub(crate) async fn read(&self, runtime: &dyn Runtime, wanted: Vec<Pages>) -> Vec<Option<Bytes>> {
        let misses = vec![None; wanted.len()];
        if !wanted.iter().any(|pages| self.store.contains(pages)) {
            return misses;
        }
        // Allocated here, or each reader thread would retain the freed blocks in an arena of its own.
        let buffers: Vec<_> = wanted.iter().map(|pages| Vec::with_capacity(pages.length_bytes())).collect();
        let length_bytes = wanted.iter().map(Pages::length_bytes).sum();
        let read = move |store: &mut Arc<Store>| {
            wanted.iter().zip(buffers).map(|(pages, buffer)| store.read(pages, buffer).map(Bytes::from)).collect()
        };
        self.run(runtime, &self.readers, length_bytes, read).await.unwrap_or(misses)
    }

    pub(crate) async fn write(&self, runtime: &dyn Runtime, parts: Vec<(Pages, Bytes)>) -> Result<(), Unavailable> {
        let length_bytes = parts.iter().map(|(_, data)| data.len()).sum();
        let write = move |writer: &mut Writer| parts.iter().try_for_each(|(pages, data)| writer.write(pages, data));
        let written = self.run(runtime, &self.writer, length_bytes, write).await.unwrap_or(Err(Unavailable::SLOW));
        written.inspect_err(|_| count_bytes(Layer::DiskCache, "skip", length_bytes))
    }

    /// `None` if the disk is too slow.
    async fn run<T, R: Send + 'static>(
        &self,
        runtime: &dyn Runtime,
        queue: &Sender<Job<T>>,
        length_bytes: usize,
        work: impl FnOnce(&mut T) -> R + Send + 'static,
    ) -> Option<R> {
        self.backlog.lock().admit(length_bytes)?;
        let ((reply, answer), backlog) = (oneshot::channel(), Arc::clone(&self.backlog));
        let job = move |state: &mut T| {
            let result = work(state);
            backlog.lock().finish(length_bytes);
            drop(reply.send(result));
        };
        queue.send(Box::new(job)).ok()?;
        let answer = within(runtime, DEADLINE, answer).await;
        if answer.is_none() && self.backlog.lock().bypassed_until.replace(Instant::now() + BYPASS).is_none() {
            drop(Stopwatch::start(Layer::DiskCache, "timeout"));
            let directory = self.store.path().display();
            tracing::warn!(%directory, "the disk cache is slow or still loading; bypassing it until it catches up");
        }
        answer?.ok()
    }
}

fn serve_reads(mut store: Arc<Store>, jobs: &Mutex<Receiver<Job<Arc<Store>>>>) {
    loop {
        let Ok(job) = jobs.lock().recv() else { return };
        job(&mut store);
    }
}

fn serve_writes(mut writer: Writer, jobs: &Receiver<Job<Writer>>) {
    let mut due = Instant::now() + MAINTENANCE_INTERVAL;
    // umount(8) can return before the previous mount has exited.
    let pauses = Backoff::PROMPT.within(MAINTENANCE_INTERVAL);
    let _ = (|| writer.maintain()).retry(pauses).when(|error| *error == Unavailable::IN_USE).call();
    loop {
        match jobs.recv_timeout(due.saturating_duration_since(Instant::now())) {
            Ok(job) => job(&mut writer),
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return,
        }
        if Instant::now() >= due {
            // The writer logs its failures.
            let _ = writer.maintain();
            due = Instant::now() + MAINTENANCE_INTERVAL;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::TokioRuntime;

    #[tokio::test(start_paused = true)]
    async fn a_hung_disk_is_waited_for_once_and_used_again_when_it_has_caught_up() {
        let (directory, runtime) = (tempfile::tempdir().unwrap(), TokioRuntime::current());
        let cache = DiskCache::open(directory.path(), DiskCache::SIZE_BYTES_MIN).unwrap();
        let (release, hung) = channel::<()>();
        assert_eq!(cache.run(&runtime, &cache.writer, 1, move |_| hung.recv()).await, None);
        *cache.backlog.lock().bypassed_until.as_mut().unwrap() = Instant::now();
        let before = runtime.now();
        assert_eq!(cache.write(&runtime, Vec::new()).await, Err(Unavailable::SLOW));
        assert_eq!((runtime.now(), cache.backlog.lock().jobs_count), (before, 1));

        let (done, caught_up) = channel();
        cache.writer.send(Box::new(move |_| done.send(()).unwrap())).unwrap();
        drop(release);
        caught_up.recv().unwrap();
        assert!(!cache.backlog.lock().is_bypassed());
    }

    #[test]
    fn the_backlog_is_bounded_in_jobs_and_in_bytes() {
        for (length_bytes, expected) in [(0, JOBS_MAX), (QUEUED_BYTES_MAX / 8, 8)] {
            let mut backlog = Backlog::default();
            assert_eq!(std::iter::from_fn(|| backlog.admit(length_bytes)).count(), expected);
            backlog.finish(length_bytes);
            assert!(backlog.admit(length_bytes).is_some());
        }
    }
}
