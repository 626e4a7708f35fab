//! Does what the sweep decides ([`crate::core::sweep`]), for one table.

use crate::core::idle::Worker;
use crate::core::sweep::{ROUND_INTERVAL_MS, Step, Sweep};
use crate::hosted::Seat;
use crate::leading::Shift;
use crate::table::Member;
use holdfast_proto::data::{DeleteShardsRequest, DeleteShardsResponse};
use holdfast_proto::method::DATA_DELETE;
use std::time::Duration;
use tokio::task::JoinSet;

/// A disk syncs its tombstones first; a busy one takes its time.
const DELETE_TIMEOUT: Duration = Duration::from_secs(10);

impl Shift for Sweep {
    const INTERVAL_MS: u64 = ROUND_INTERVAL_MS;
    const WORKER: Worker = Worker::Sweep;

    fn is_idle(&self, seat: &Seat<'_>) -> bool {
        self.is_idle(seat)
    }

    async fn round(&mut self, seat: &Seat<'_>) {
        self.follow(seat.term);
        loop {
            match self.next(seat, &seat.context.identity.secret) {
                Step::Delete(requests) => send(self, seat, requests).await,
                Step::Forget(op) => self.proposed(seat.propose(op).await.as_ref()),
                Step::Wait | Step::Rest => return,
            }
        }
    }
}

/// Sends every disk its part at once and waits for all answers.
async fn send(sweep: &mut Sweep, seat: &Seat<'_>, requests: Vec<(Member, DeleteShardsRequest)>) {
    let asked: Vec<Member> = requests.iter().map(|(member, _)| *member).collect();
    let mut under_way = JoinSet::new();
    for (member, request) in requests {
        let Some(address) = seat.context.neighbours.address(member.0) else {
            continue;
        };
        let client = seat.context.client.clone();
        under_way.spawn(async move {
            let answer: Result<DeleteShardsResponse, _> =
                client.unary(address, DATA_DELETE, &request, DELETE_TIMEOUT).await;
            (member, answer)
        });
    }
    while let Some(answered) = under_way.join_next().await {
        let Ok((member, answer)) = answered else { continue };
        if let Err(error) = &answer {
            let (volume, disk) = (seat.hosted.volume, member.1);
            tracing::debug!(%volume, %disk, %error, "a disk's node cannot be reached to delete shards");
        }
        sweep.answered(member, answer.as_ref().ok(), seat);
    }
    // Those of an unknown address among them.
    asked.into_iter().for_each(|member| sweep.answered(member, None, seat));
}
