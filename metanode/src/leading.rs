//! The background work of a table's leader. It is one task, which exists only while the replica leads and is awake.

mod questions;
mod rounds;

use crate::core::collect::Collector;
use crate::core::duties::{RESTART_LEADER, WORKERS};
use crate::core::heal::Healer;
use crate::core::idle::Worker;
use crate::core::patience::Patience;
use crate::core::repack::Repacker;
use crate::core::sweep::Sweep;
use crate::core::upkeep::{self, Upkeep};
use crate::core::view::View;
use crate::hosted::work::{Progress, Work};
use crate::hosted::{Context, Hosted, Seat};
use crate::machine::volume_of;
use crate::platform::{Platform, Replica};
use crate::sabotage::Sabotage;
use futures::FutureExt as _;
use holdfast_common::{ChunkId, RaftGroupId, Term};
use holdfast_consensus::Role;
use holdfast_table::Table;
use rounds::Shift;
use std::convert::Infallible;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

/// Upkeep that has not ended a round in this time has hung or panicked.
const UPKEEP_OVERDUE_MS: u64 = 600_000;

/// Serves a replica that consensus has, unless it is served already.
pub fn host<P: Platform>(context: &Arc<Context<P>>, group: RaftGroupId) {
    context.host(group);
    follow(context, group);
}

/// Starts the background work of each table that begins to lead or wakes. Never ends.
pub async fn supervise<P: Platform>(context: Arc<Context<P>>) {
    loop {
        context.platform.changed().await.into_iter().for_each(|group| follow(&context, group));
    }
}

/// Has the next heartbeat report a table, and starts its task if it needs one.
fn follow<P: Platform>(context: &Arc<Context<P>>, group: RaftGroupId) {
    let volume = volume_of(group);
    context.stirred.lock().insert(volume);
    let term = context.platform.replica(group).as_ref().and_then(active_term);
    let Some(hosted) = term.and_then(|_| context.hosted(volume)) else { return };
    let mut work = hosted.work.lock();
    if let Work::Paused(progress) = &mut *work {
        let task = lead(Arc::clone(context), Arc::clone(&hosted), std::mem::take(progress));
        *work = Work::Running(context.platform.spawn(task));
    }
}

/// The term in which a replica leads, unless it sleeps.
fn active_term(replica: &impl Replica) -> Option<Term> {
    let status = replica.status();
    (status.role == Role::Leader && !status.is_asleep).then_some(status.term)
}

async fn lead<P: Platform>(context: Arc<Context<P>>, hosted: Arc<Hosted<P>>, mut progress: Progress) {
    let crew = Crew { context: &context, hosted: &hosted, busy_count: AtomicUsize::new(0) };
    let (mut sweep, mut healer) = (None, None);
    tokio::select! {
        biased;
        () = crew.keep_up() => {}
        never = crew.work(&mut sweep, Sweep::new) => match never {},
        never = crew.work(&mut progress.collector, Collector::new) => match never {},
        never = crew.work(&mut healer, Healer::new) => match never {},
        never = crew.work(&mut progress.repacker, Repacker::new) => match never {},
    }
    // Progress counts for one term, and is about chunks.
    if hosted.group.status().role != Role::Leader || hosted.table(Table::next_chunk) == ChunkId(1) {
        progress = Progress::default();
    }
    if let work @ Work::Running(_) = &mut *hosted.work.lock() {
        *work = Work::Paused(progress);
    }
    // It may have woken while this task still counted as running.
    follow(&context, hosted.group.id());
}

/// The workers of one table. Their rounds are boxed, because a round is much larger than the pause after it.
struct Crew<'a, P: Platform> {
    context: &'a Arc<Context<P>>,
    hosted: &'a Hosted<P>,
    /// Workers in the middle of a round, which must not be cancelled.
    busy_count: AtomicUsize,
}

impl<P: Platform> Crew<'_, P> {
    fn seat(&self) -> Option<Seat<'_, P>> {
        active_term(&self.hosted.group).map(|term| Seat::new(self.context, self.hosted, term))
    }

    async fn sleep_until(&self, due_ms: u64) {
        let platform = &self.context.platform;
        platform.sleep(Duration::from_millis(due_ms.saturating_sub(platform.now_ms()))).await;
    }

    /// Ends when the replica sleeps or no longer leads, and no worker is in a round.
    async fn keep_up(&self) {
        let mut upkeep = Upkeep::new(self.context.patience);
        while self.seat().is_some() || self.busy_count.load(Ordering::Relaxed) > 0 {
            let due_ms = self.context.platform.now_ms() + upkeep::ROUND_INTERVAL_MS;
            // The barrier waits until the state is complete.
            if let Some(mut seat) = self.seat()
                && self.hosted.group.read_barrier().await.is_ok()
            {
                let grounds = seat.grounds();
                seat.duties(|log, now_ms| log.expect(now_ms, WORKERS, UPKEEP_OVERDUE_MS, RESTART_LEADER));
                Box::pin(rounds::keep_up(&mut upkeep, &mut seat)).await;
                seat.duties(|log, _| log.remove(WORKERS));
                seat.note_idle(Worker::Upkeep, grounds, upkeep.is_idle(&seat));
                seat.rest_if_idle();
            }
            self.sleep_until(due_ms).await;
        }
    }

    /// Repeats the report, because this task may outlast the term.
    async fn report_panic(&self, worker: Worker) -> Infallible {
        loop {
            if let Some(seat) = self.seat() {
                let key = WORKERS.about(format!("{worker:?}").to_lowercase());
                seat.duties(|log, now_ms| log.failed(now_ms, key, "the worker has panicked", RESTART_LEADER));
            }
            self.sleep_until(self.context.platform.now_ms() + upkeep::ROUND_INTERVAL_MS).await;
        }
    }

    async fn work<S: Shift>(&self, shift: &mut Option<Box<S>>, new: fn(Patience, Sabotage) -> S) -> Infallible {
        loop {
            let begun_ms = self.context.platform.now_ms();
            // A table that is being imported has only a part of its records.
            if let Some(seat) = self.seat().filter(|seat| seat.table(|table| table.configuration().is_some())) {
                let grounds = seat.grounds();
                let worker = shift.get_or_insert_with(|| Box::new(new(self.context.patience, self.context.sabotage)));
                self.busy_count.fetch_add(1, Ordering::Relaxed);
                let outcome = unless_panicking::<P, _>(Box::pin(worker.round(&seat))).await;
                self.busy_count.fetch_sub(1, Ordering::Relaxed);
                let Some(is_idle) = outcome else {
                    tracing::error!(volume = %self.hosted.volume, worker = ?S::WORKER, "a background worker panicked");
                    *shift = None;
                    return self.report_panic(S::WORKER).await;
                };
                if let Some(duty) = S::DISK_DUTY {
                    self.hosted.duties.lock().end_round(seat.now_ms(), duty, is_idle);
                }
                seat.note_idle(S::WORKER, grounds, is_idle);
            }
            let interval_ms = shift.as_ref().map_or(S::INTERVAL_MS, |worker| worker.interval_ms(begun_ms));
            self.sleep_until(begun_ms + interval_ms).await;
        }
    }
}

/// `None` if the round panics. The other workers of the task must go on: they expire sessions and rebuild shards.
async fn unless_panicking<P: Platform, T>(round: impl Future<Output = T>) -> Option<T> {
    match AssertUnwindSafe(round).catch_unwind().await {
        Err(panic) if !P::SURVIVES_PANICS => std::panic::resume_unwind(panic),
        outcome => outcome.ok(),
    }
}
