//! Serves a table on this node: its replica, and the tasks that do the leader's work whenever it leads.

use crate::core::collect::Collector;
use crate::core::heal::Healer;
use crate::core::idle::Worker;
use crate::core::repack::Repacker;
use crate::core::sweep::Sweep;
use crate::core::view::View;
use crate::hosted::{Context, Hosted, Leadership, Seat};
use crate::upkeep;
use holdfast_common::RaftGroupId;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::AbortHandle;
use tokio::time::{MissedTickBehavior, interval};

/// Work that a table's leader does for it in rounds.
pub(crate) trait Shift: Default + Send + 'static {
    /// Pause between rounds.
    const INTERVAL_MS: u64;
    const WORKER: Worker;

    /// Works until there is nothing more to do, or this replica leads no more. In a new term all starts over.
    fn round(&mut self, seat: &Seat<'_>) -> impl Future<Output = ()> + Send;

    /// Whether the last round left nothing to do until somebody brings something.
    fn is_idle(&self, seat: &Seat<'_>) -> bool;
}

/// Serves a replica that consensus has, unless it is served already.
pub(crate) fn host(context: &Arc<Context>, group: RaftGroupId) {
    context.host(group, |hosted| {
        vec![
            tokio::spawn(upkeep::run(Arc::clone(context), Arc::clone(hosted))).abort_handle(),
            tokio::spawn(note_changes(Arc::clone(context), Arc::clone(hosted))).abort_handle(),
            work::<Sweep>(context, hosted),
            work::<Collector>(context, hosted),
            work::<Healer>(context, hosted),
            work::<Repacker>(context, hosted),
        ]
    });
}

/// Has the next heartbeat look at the table whenever its replica wakes, falls asleep or plays another part.
async fn note_changes(context: Arc<Context>, hosted: Arc<Hosted>) {
    let mut status = hosted.group.watch();
    status.mark_changed();
    while status.changed().await.is_ok() {
        context.stirred.lock().insert(hosted.volume);
    }
}

/// Works until the table is dropped or stopped; idle while another replica leads, or the table sleeps.
fn work<S: Shift>(context: &Arc<Context>, hosted: &Arc<Hosted>) -> AbortHandle {
    let (context, hosted) = (Arc::clone(context), Arc::clone(hosted));
    let working = async move {
        let mut ticks = interval(Duration::from_millis(S::INTERVAL_MS));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut shift = S::default();
        let mut leadership = Leadership::of(&hosted);
        while let Some(term) = leadership.wait().await {
            let seat = Seat { context: &context, hosted: &hosted, term };
            let grounds = seat.grounds();
            // One that is being imported has only a part of its records.
            if seat.table(|table| table.configuration().is_some()) {
                shift.round(&seat).await;
                seat.note_idle(S::WORKER, grounds, shift.is_idle(&seat));
            }
            ticks.tick().await;
        }
    };
    tokio::spawn(working).abort_handle()
}
