//! The threads that read one disk. They start on demand, up to the queue depth, and end when idle.

use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::{Duration, Instant};

use holdfast_common::DiskId;
use parking_lot::{Condvar, Mutex, MutexGuard};

use super::READ_QUEUE_MAX;
use crate::latency::Latency;
use crate::store::types::ShardError;

/// All threads but one end after this time without work.
const IDLE_MAX: Duration = Duration::from_secs(1);

type Job = Box<dyn FnOnce() + Send>;

#[derive(Default)]
struct Queue {
    jobs: VecDeque<Job>,
    threads_count: usize,
    running_count: usize,
    is_stopping: bool,
}

pub(super) struct Readers {
    disk: DiskId,
    depth: usize,
    queue: Mutex<Queue>,
    wake: Condvar,
    ended: Condvar,
    latency: Arc<Mutex<Latency>>,
}

impl Readers {
    pub(super) fn start(disk: DiskId, depth: usize, latency: Arc<Mutex<Latency>>) -> std::io::Result<Arc<Self>> {
        let (wake, ended) = (Condvar::new(), Condvar::new());
        let readers = Arc::new(Self { disk, depth, queue: Mutex::default(), wake, ended, latency });
        readers.add_thread(&mut readers.queue.lock())?;
        Ok(readers)
    }

    pub(super) fn push(self: &Arc<Self>, job: Job) -> Result<(), ShardError> {
        let mut queue = self.queue.lock();
        if queue.jobs.len() >= READ_QUEUE_MAX || queue.is_stopping {
            return Err(ShardError::Busy);
        }
        queue.jobs.push_back(job);
        if queue.threads_count < self.depth.min(queue.running_count + queue.jobs.len())
            && let Err(error) = self.add_thread(&mut queue)
        {
            tracing::debug!(disk = self.disk.0, %error, "cannot start another reader; the read waits for a running one");
        }
        drop(queue);
        self.wake.notify_one();
        Ok(())
    }

    /// Refuses new jobs. The threads end when the queue is empty.
    pub(super) fn close(&self) {
        self.queue.lock().is_stopping = true;
        self.wake.notify_all();
    }

    /// Waits for the threads, after [`Self::close`].
    pub(super) fn join(&self) {
        self.ended.wait_while(&mut self.queue.lock(), |queue| queue.threads_count > 0);
    }

    fn add_thread(self: &Arc<Self>, queue: &mut Queue) -> std::io::Result<()> {
        let readers = self.clone();
        std::thread::Builder::new().name(format!("disk{}-read", self.disk)).spawn(move || readers.run())?;
        queue.threads_count += 1;
        Ok(())
    }

    fn run(&self) {
        let (mut queue, mut is_idle) = (self.queue.lock(), false);
        loop {
            if let Some(job) = queue.jobs.pop_front() {
                queue.running_count += 1;
                let in_flight = queue.running_count;
                MutexGuard::unlocked(&mut queue, || self.perform(job, in_flight));
                queue.running_count -= 1;
                is_idle = false;
            } else if queue.is_stopping || (is_idle && queue.threads_count > 1) {
                break;
            } else if queue.threads_count > 1 {
                is_idle = self.wake.wait_for(&mut queue, IDLE_MAX).timed_out();
            } else {
                self.wake.wait(&mut queue);
            }
        }
        queue.threads_count -= 1;
        self.ended.notify_all();
    }

    fn perform(&self, job: Job, in_flight: usize) {
        let begun = Instant::now();
        if catch_unwind(AssertUnwindSafe(job)).is_err() {
            tracing::error!(disk = self.disk.0, "a read panicked");
        }
        self.latency.lock().add_read(begun..Instant::now(), in_flight);
    }
}
