//! Serves a table on this node: its replica, and the tasks that do the leader's work whenever it leads.
//!
//! A task is as large as its largest state, and most tables sleep. So each round is boxed, and a worker's state is made only when
//! the replica first leads.

mod questions;
mod rounds;

use crate::core::collect::Collector;
use crate::core::heal::Healer;
use crate::core::idle::Worker;
use crate::core::patience::Patience;
use crate::core::repack::Repacker;
use crate::core::sweep::Sweep;
use crate::core::upkeep::{self, Upkeep};
use crate::core::view::View;
use crate::hosted::{Context, Hosted, Leadership, Seat};
use crate::platform::{Platform, Replica, ScopedTask};
use crate::sabotage::Sabotage;
use holdfast_common::RaftGroupId;
use rounds::Shift;
use std::sync::Arc;
use std::time::Duration;

/// Spaces rounds by an interval. Rounds that were missed are not made up for.
struct Pace {
    interval_ms: u64,
    due_ms: u64,
}

impl Pace {
    /// Waits until the next round is due. May be cancelled.
    async fn tick(&mut self, platform: &impl Platform) {
        platform.sleep(Duration::from_millis(self.due_ms.saturating_sub(platform.now_ms()))).await;
        self.due_ms = platform.now_ms() + self.interval_ms;
    }
}

/// Serves a replica that consensus has, unless it is served already. Its tasks run until the table is dropped or stopped, and are
/// idle while another replica leads or the table sleeps.
pub fn host<P: Platform>(context: &Arc<Context<P>>, group: RaftGroupId) {
    let platform = &context.platform;
    context.host(group, |hosted| {
        let parts = || (Arc::clone(context), Arc::clone(hosted));
        vec![
            ScopedTask::spawn(platform, keep_up(parts())),
            ScopedTask::spawn(platform, note_changes(parts())),
            ScopedTask::spawn(platform, work(parts(), Sweep::new)),
            ScopedTask::spawn(platform, work(parts(), Collector::new)),
            ScopedTask::spawn(platform, work(parts(), Healer::new)),
            ScopedTask::spawn(platform, work(parts(), Repacker::new)),
        ]
    });
}

type Parts<P> = (Arc<Context<P>>, Arc<Hosted<P>>);

/// Has the next heartbeat look at the table whenever its replica wakes, falls asleep or plays another part.
async fn note_changes<P: Platform>((context, hosted): Parts<P>) {
    let mut status = hosted.group.watch();
    status.mark_changed();
    while status.changed().await.is_ok() {
        context.stirred.lock().insert(hosted.volume);
    }
}

async fn keep_up<P: Platform>((context, hosted): Parts<P>) {
    let mut pace = Pace { interval_ms: upkeep::ROUND_INTERVAL_MS, due_ms: 0 };
    let mut upkeep = Upkeep::default();
    let mut leadership = Leadership::of(&hosted.group);
    while let Some(term) = leadership.wait().await {
        Box::pin(async {
            // Nothing unless this replica leads and its state is complete.
            if hosted.group.read_barrier().await.is_ok() {
                let mut seat = Seat { context: &context, hosted: &hosted, term };
                let grounds = seat.grounds();
                rounds::keep_up(&mut upkeep, &mut seat).await;
                seat.note_idle(Worker::Upkeep, grounds, upkeep.is_idle(&seat));
                seat.rest_if_idle();
            }
            tokio::select! {
                biased;
                () = leadership.changed() => {}
                () = pace.tick(&context.platform) => {}
            }
        })
        .await;
    }
}

async fn work<P: Platform, S: Shift>((context, hosted): Parts<P>, new: fn(Patience, Sabotage) -> S) {
    let mut shift = None;
    let mut pace = Pace { interval_ms: S::INTERVAL_MS, due_ms: 0 };
    let mut leadership = Leadership::of(&hosted.group);
    while let Some(term) = leadership.wait().await {
        Box::pin(async {
            let seat = Seat { context: &context, hosted: &hosted, term };
            let grounds = seat.grounds();
            // One that is being imported has only a part of its records.
            if seat.table(|table| table.configuration().is_some()) {
                let shift = shift.get_or_insert_with(|| Box::new(new(context.patience, context.sabotage)));
                let is_idle = shift.round(&seat).await;
                seat.note_idle(S::WORKER, grounds, is_idle);
            }
            pace.tick(&context.platform).await;
        })
        .await;
    }
}
