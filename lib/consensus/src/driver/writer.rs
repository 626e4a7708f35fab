//! The thread that writes and syncs the log, so that the driver does not wait for the disk.
//!
//! The log travels with each batch, and comes back with the outcome. The driver can therefore use it only between two writes.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use holdfast_metrics::{Layer, Stopwatch};
use holdfast_storage::is_out_of_descriptors;

use crate::log::Log;
use crate::log::record::Record;
use crate::queue::{Item, Queue};
use crate::reserve::Reserve;
use crate::stop::{Panicked, StopReason};

type Batch = (Box<Log>, Vec<Record>);
type Outcome = Result<Box<Log>, StopReason>;

/// The driver's end. Dropping it ends the thread after the running write.
pub(crate) struct Writer {
    /// Absent while a write runs.
    log: Option<Box<Log>>,
    batches: mpsc::Sender<Batch>,
    outcomes: mpsc::Receiver<Outcome>,
}

impl Writer {
    /// Also returns the body of the thread.
    pub(crate) fn new(
        log: Log,
        queue: Arc<Queue>,
        reserve: Arc<Reserve>,
        tick: Duration,
    ) -> (Self, impl FnOnce() + Send + 'static) {
        let ((batches, inbox), (outbox, outcomes)) = (mpsc::channel::<Batch>(), mpsc::channel());
        let body = move || {
            for (mut log, records) in inbox {
                let written = catch_unwind(AssertUnwindSafe(|| write(&mut log, records, &queue, &reserve, tick)));
                let written = written.unwrap_or_else(|panic| Err(Panicked::of(&*panic).into()));
                // Both fail only when the node stops.
                drop(outbox.send(written.map(|()| log)));
                let _ = queue.push_always(Item::Written);
            }
        };
        (Self { log: Some(Box::new(log)), batches, outcomes }, body)
    }

    /// The log, unless a write runs.
    pub(super) fn log(&mut self) -> Option<&mut Log> {
        self.log.as_deref_mut()
    }

    pub(super) fn begin(&mut self, records: Vec<Record>) {
        let log = self.log.take().expect("the log has one write at a time");
        assert!(self.batches.send((log, records)).is_ok(), "the writer outlives the driver");
    }

    /// Returns true, once, when the running write is durable.
    pub(super) fn poll(&mut self) -> Result<bool, StopReason> {
        let Ok(outcome) = self.outcomes.try_recv() else { return Ok(false) };
        self.log = Some(outcome?);
        Ok(true)
    }

    /// Waits until the running write is durable.
    pub(super) fn wait(&mut self) -> Result<(), StopReason> {
        self.log = Some(self.outcomes.recv().expect("the writer outlives the driver")?);
        Ok(())
    }
}

/// Writes and syncs records. Without space or a file descriptor it tries again each tick, because they were promised to nobody yet.
fn write(
    log: &mut Log,
    records: Vec<Record>,
    queue: &Queue,
    reserve: &Reserve,
    tick: Duration,
) -> Result<(), StopReason> {
    let _measuring = Stopwatch::start(Layer::Raft, "write_log");
    log.append(records)?;
    if log.sync_if_possible()? {
        return Ok(());
    }
    if let Some(lack) = log.lack() {
        match is_out_of_descriptors(lack) {
            true => tracing::error!("out of file descriptors for the Raft log; waiting"),
            false => tracing::error!("the Raft log disk is full; waiting for free space"),
        }
        // The first upkeep after this write clears it.
        reserve.health.set_shortage(Some(lack.to_string()), true);
    }
    while !queue.is_closed() {
        std::thread::sleep(tick);
        log.try_again()?;
        if log.sync_if_possible()? {
            return Ok(());
        }
    }
    Err(StopReason::ShutDownWaiting)
}
