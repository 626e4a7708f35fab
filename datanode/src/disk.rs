//! One open disk: a thread that writes, with group commit over a bounded queue, and the ways to read. Nothing that may wait for
//! the disk runs on a tokio worker.

mod readers;
mod ring;
mod short;

use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use holdfast_common::DiskId;
use holdfast_metrics::{Layer, Stopwatch};
use holdfast_storage::DirectoryLock;
use parking_lot::{Condvar, Mutex};
use tokio::sync::{oneshot, watch};

use self::readers::Readers;
use self::short::ShortReads;
use crate::home::Home;
use crate::latency::Latency;
use crate::store::checkpoint::{Frozen, Stored};
use crate::store::segment::Segment;
use crate::store::types::{Outcome, Request, ShardError};
use crate::store::{Reader, Store, make_segment};
use crate::traffic::TrafficMeter;

/// Requests waiting for the writer; more are answered `Busy`.
pub const WRITE_QUEUE_MAX: usize = 4096;
/// Payload bytes waiting for the writer; more are answered `Busy`.
pub const WRITE_QUEUE_BYTES_MAX: usize = 64 << 20;
/// Requests of one group commit.
const BATCH_REQUESTS_MAX: usize = 512;
/// Payload bytes of one group commit: what the first of a batch waits for beyond its own.
const BATCH_BYTES_MAX: usize = 8 << 20;
/// Reads waiting for a thread; more are answered `Busy`.
pub const READ_QUEUE_MAX: usize = 8192;
/// The greatest queue depth of a disk.
pub const QUEUE_DEPTH_MAX: u16 = 1024;
/// Queue depth where no drive can be found, as on ZFS: that of a SATA drive.
const QUEUE_DEPTH_DEFAULT: u16 = 32;
/// With work waiting all the time, upkeep runs once in this many batches.
const BATCHES_PER_UPKEEP: u32 = 16;
/// A disk without requests for this long is idle.
const IDLE_AFTER: Duration = Duration::from_millis(200);
/// Sleep of an idle writer between looks at upkeep.
const IDLE_SLEEP: Duration = Duration::from_secs(1);

/// Reason of a disk whose writer met a broken invariant.
pub(crate) const WRITER_PANICKED: &str = "its writer thread panicked; restart the datanode to reopen the disk";

struct Job {
    request: Request,
    bytes: usize,
    deadline: Instant,
    reply: oneshot::Sender<Outcome>,
}

#[derive(Default)]
struct WriteQueue {
    jobs: VecDeque<Job>,
    bytes: usize,
    stopping: bool,
    /// A prepared segment waits for the writer.
    nudged: bool,
}

#[derive(Default)]
struct WriteSide {
    queue: Mutex<WriteQueue>,
    wake: Condvar,
}

/// How a datanode reads each of its disks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadOptions {
    /// Reads in flight through io_uring, and likewise on threads. `None` follows the drive.
    pub queue_depth: Option<u16>,
    /// If false, threads do all reads, and neither io_uring nor cachestat(2) is tried.
    pub io_uring: bool,
}

impl Default for ReadOptions {
    fn default() -> Self {
        Self { queue_depth: None, io_uring: true }
    }
}

impl ReadOptions {
    fn depth(self) -> u16 {
        self.queue_depth.unwrap_or(QUEUE_DEPTH_DEFAULT).clamp(1, QUEUE_DEPTH_MAX)
    }
}

pub(crate) struct Disk {
    pub(crate) id: DiskId,
    pub(crate) traffic: Arc<TrafficMeter>,
    home: Option<Home>,
    reader: Reader,
    writes: Arc<WriteSide>,
    reads: Arc<Readers>,
    short: ShortReads,
    latency: Arc<Mutex<Latency>>,
    hung: watch::Sender<bool>,
    writer: Mutex<Option<JoinHandle<()>>>,
}

impl Disk {
    /// Starts the threads of an open store. The writer keeps the disk's lock until it has ended: a node that is dropped
    /// rather than shut down still writes its checkpoint.
    ///
    /// # Errors
    /// The system has no more threads.
    pub(crate) fn start(
        id: DiskId,
        store: Store,
        options: ReadOptions,
        home: Option<Home>,
        lock: Option<DirectoryLock>,
    ) -> std::io::Result<Arc<Self>> {
        let reader = store.reader();
        let latency = Arc::new(Mutex::new(Latency::default()));
        let reads = Readers::start(id, options.depth().into(), latency.clone())?;
        let writes = Arc::new(WriteSide::default());
        let mut writer = Writer {
            store,
            side: writes.clone(),
            latency: latency.clone(),
            preparing: None,
            checkpointing: None,
            _lock: lock,
        };
        writer.store.write_checkpoints_elsewhere();
        let (watched, side) = (reader.clone(), writes.clone());
        let write = move || {
            if catch_unwind(AssertUnwindSafe(|| writer.run())).is_err() {
                watched.retire(WRITER_PANICKED);
                side.close();
            }
        };
        let writer =
            std::thread::Builder::new().name(format!("disk{id}-write")).spawn(write).inspect_err(|_| reads.close())?;
        Ok(Arc::new(Self {
            id,
            traffic: Arc::new(TrafficMeter::start()),
            home,
            reader,
            writes,
            reads,
            latency,
            short: ShortReads::new(options),
            hung: watch::Sender::new(false),
            writer: Mutex::new(Some(writer)),
        }))
    }

    /// Takes the disk out of service if its directory is gone or another. Blocks.
    pub(crate) fn look_at_home(&self) {
        if !self.reader.is_failed()
            && let Some(Err(why)) = self.home.as_ref().map(Home::check)
        {
            self.reader.retire(&why.to_string());
        }
    }

    pub(crate) fn reader(&self) -> &Reader {
        &self.reader
    }

    /// Median time of a write or read of late, in microseconds; 0: there were too few.
    pub(crate) fn latency_us(&self) -> u32 {
        let median = self.latency.lock().median(Instant::now()).unwrap_or_default();
        u32::try_from(median.as_micros()).unwrap_or(u32::MAX)
    }

    /// While set, nobody waits for the disk. A request that is refused so may still be carried out, like one that timed out.
    pub(crate) fn set_hung(&self, is_hung: bool) {
        self.hung.send_replace(is_hung);
    }

    /// Waits for the answer of one of the disk's threads, unless the disk is hung.
    pub(crate) async fn answer<T>(&self, answer: oneshot::Receiver<T>) -> Result<T, ShardError> {
        let mut hung = self.hung.subscribe();
        tokio::select! {
            biased;
            answer = answer => answer.map_err(|_| ShardError::Busy),
            _ = hung.wait_for(|is_hung| *is_hung) => Err(ShardError::DiskFailed),
        }
    }

    /// Queues a request and waits until it is durable or refused.
    pub(crate) async fn write(&self, request: Request, deadline: Instant) -> Outcome {
        let (reply, answer) = oneshot::channel();
        let bytes = if let Request::Put(put) = &request { put.payload.len() } else { 0 };
        let begun = Instant::now();
        let pushed = self.writes.push(Job { request, bytes, deadline, reply });
        let outcome = match pushed {
            Ok(()) => self.answer(answer).await.flatten(),
            Err(error) => Err(error),
        };
        if bytes > 0 && outcome.is_ok() {
            self.traffic.count_write(bytes, begun);
        }
        // A writer that is gone answers nobody: the node stops, or the disk is out of service.
        if outcome == Err(ShardError::Busy) && self.reader.is_failed() { Err(ShardError::DiskFailed) } else { outcome }
    }

    /// Runs `work` on a thread that may block on the disk.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Reader) -> T + Send + 'static,
    ) -> Result<T, ShardError> {
        self.answer(self.start_run(work)?).await
    }

    /// Like [`Disk::run`], but it is queued when this returns, whether or not anybody waits.
    pub(crate) fn start_run<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Reader) -> T + Send + 'static,
    ) -> Result<oneshot::Receiver<T>, ShardError> {
        let (reply, answer) = oneshot::channel();
        let reader = self.reader.clone();
        self.reads.push(Box::new(move || {
            let _ = reply.send(work(&reader));
        }))?;
        Ok(answer)
    }

    /// Finishes what is queued, writes a checkpoint and ends the threads. Blocks.
    pub(crate) fn stop(&self) {
        self.writes.queue.lock().stopping = true;
        self.writes.wake.notify_all();
        self.reads.close();
        if self.writer.lock().take().is_some_and(|thread| thread.join().is_err()) {
            tracing::error!(disk = self.id.0, "a disk thread panicked");
        }
        self.reads.join();
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        self.writes.queue.lock().stopping = true;
        self.writes.wake.notify_all();
        self.reads.close();
    }
}

impl WriteSide {
    fn push(&self, job: Job) -> Result<(), ShardError> {
        let mut queue = self.queue.lock();
        let full = queue.jobs.len() >= WRITE_QUEUE_MAX || queue.bytes + job.bytes > WRITE_QUEUE_BYTES_MAX;
        if full || queue.stopping {
            return Err(ShardError::Busy);
        }
        queue.bytes += job.bytes;
        queue.jobs.push_back(job);
        drop(queue);
        self.wake.notify_one();
        Ok(())
    }

    /// The next batch; empty when `sleep` passed, the writer was nudged or is to stop.
    fn take(&self, sleep: Duration) -> (Vec<Job>, bool) {
        let mut queue = self.queue.lock();
        if queue.jobs.is_empty() && !queue.stopping && !queue.nudged {
            self.wake.wait_for(&mut queue, sleep);
        }
        queue.nudged = false;
        let (mut batch, mut bytes) = (Vec::new(), 0);
        while batch.len() < BATCH_REQUESTS_MAX
            && let Some(job) = queue.jobs.front()
            && (batch.is_empty() || bytes + job.bytes <= BATCH_BYTES_MAX)
        {
            bytes += job.bytes;
            batch.extend(queue.jobs.pop_front());
        }
        queue.bytes -= bytes;
        (batch, queue.stopping)
    }

    fn is_empty(&self) -> bool {
        let queue = self.queue.lock();
        queue.jobs.is_empty() && !queue.stopping
    }

    /// Refuses everything from now on, and lets go of what waits, which tells those who wait.
    fn close(&self) {
        let mut queue = self.queue.lock();
        queue.stopping = true;
        queue.bytes = 0;
        queue.jobs.clear();
    }

    fn nudge(&self) {
        self.queue.lock().nudged = true;
        self.wake.notify_one();
    }
}

type Prepared = std::io::Result<Arc<Segment>>;
/// The outcome of writing a checkpoint, and that checkpoint.
type Written = (std::io::Result<Stored>, Frozen);

struct Writer {
    store: Store,
    side: Arc<WriteSide>,
    latency: Arc<Mutex<Latency>>,
    /// The results of the last threads that were started. The store plans one of each at a time.
    preparing: Option<mpsc::Receiver<Prepared>>,
    checkpointing: Option<mpsc::Receiver<Written>>,
    _lock: Option<DirectoryLock>,
}

impl Writer {
    fn run(mut self) {
        let mut last_request = Instant::now();
        let mut batches = 0;
        let mut sleep = Duration::ZERO;
        loop {
            let (batch, stopping) = self.side.take(sleep);
            if !batch.is_empty() {
                self.commit(batch);
                last_request = Instant::now();
                batches += 1;
            } else if stopping {
                break;
            }
            self.prepare_ahead();
            if batches % BATCHES_PER_UPKEEP == 0 || self.store.is_behind() {
                self.store.maintain(false);
            }
            let mut idle = last_request.elapsed() >= IDLE_AFTER;
            while self.side.is_empty() && self.store.maintain(idle) {
                self.checkpoint_ahead();
                idle = last_request.elapsed() >= IDLE_AFTER;
            }
            self.checkpoint_ahead();
            sleep = if idle { IDLE_SLEEP } else { IDLE_AFTER };
        }
        if let Some(made) = self.preparing.take().and_then(|result| result.recv().ok()) {
            self.store.add_spare(made);
        }
        if let Some(written) = self.checkpointing.take().and_then(|result| result.recv().ok()) {
            self.end_checkpoint(written);
        }
        if self.store.is_failed() {
            // The last chance to write down why.
            self.store.maintain(true);
        } else if self.store.last_checkpoint().is_err() {
            tracing::warn!("cannot write a checkpoint; the next start will scan the disk");
        }
    }

    fn commit(&mut self, jobs: Vec<Job>) {
        let _measuring = Stopwatch::start(Layer::Disk, "commit");
        let now = Instant::now();
        let (mut requests, mut replies) = (Vec::with_capacity(jobs.len()), Vec::with_capacity(jobs.len()));
        for job in jobs {
            if job.deadline <= now {
                // Nobody waits for it any more, and nothing of it was done.
                let _ = job.reply.send(Err(ShardError::Busy));
                continue;
            }
            requests.push(job.request);
            replies.push(job.reply);
        }
        let committed = catch_unwind(AssertUnwindSafe(|| self.store.commit(&requests)));
        let outcomes = committed.unwrap_or_else(|panic| {
            // Before anybody is let go: who then asks why must find the disk out of service.
            self.store.reader().retire(WRITER_PANICKED);
            replies.drain(..).for_each(|reply| {
                let _ = reply.send(Err(ShardError::DiskFailed));
            });
            resume_unwind(panic)
        });
        for (outcome, reply) in outcomes.into_iter().zip(replies) {
            let _ = reply.send(outcome);
        }
        self.latency.lock().add(Instant::now(), now.elapsed());
    }

    /// Has the next segment of small shards filled with zeros before it is needed.
    fn prepare_ahead(&mut self) {
        if let Some(made) = self.preparing.as_ref().and_then(|result| result.try_recv().ok()) {
            self.store.add_spare(made);
        }
        let Some(header) = self.store.plan_spare() else { return };
        let directory = self.store.directory();
        match self.spawn("disk-prepare", move || make_segment(&*directory, header, true)) {
            Ok(result) => self.preparing = Some(result),
            // Without a thread the segment is made when it is needed, and its syncs are slower.
            Err(error) => self.store.give_up_spare(&error),
        }
    }

    /// Has a checkpoint written that is due, from a copy of the index: encoding millions of shards takes seconds.
    fn checkpoint_ahead(&mut self) {
        if let Some(written) = self.checkpointing.as_ref().and_then(|result| result.try_recv().ok()) {
            self.end_checkpoint(written);
        }
        let Some(frozen) = self.store.plan_checkpoint() else { return };
        match self.spawn("disk-checkpoint", move || (frozen.write(), frozen)) {
            Ok(result) => self.checkpointing = Some(result),
            Err(error) => {
                self.store.give_up_checkpoint();
                tracing::warn!(%error, "checkpoint postponed");
            }
        }
    }

    fn end_checkpoint(&mut self, (written, frozen): Written) {
        if let Err(error) = self.store.end_checkpoint(&frozen, written) {
            tracing::warn!(%error, "cannot write a checkpoint or recycle segments");
        }
    }

    /// Runs `work` on a thread of its own, which wakes the writer when the result is ready.
    fn spawn<T: Send + 'static>(
        &self,
        name: &str,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> std::io::Result<mpsc::Receiver<T>> {
        let ((sender, result), side) = (mpsc::channel(), self.side.clone());
        let run = move || {
            let _ = sender.send(work());
            side.nudge();
        };
        std::thread::Builder::new().name(name.to_owned()).spawn(run).map(|_| result)
    }
}

#[cfg(test)]
mod depth_tests;
#[cfg(test)]
mod tests;
