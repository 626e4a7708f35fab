//! Does what the healer decides ([`crate::core::heal`]), for one table.

use crate::core::heal::{Answer, Healer, Question, ROUND_INTERVAL_MS, Step};
use crate::core::idle::Worker;
use crate::hosted::Seat;
use crate::leading::Shift;
use holdfast_common::VolumeId;
use holdfast_proto::control::ReplaceMemberResponse;
use holdfast_proto::data::{ProbeRequest, RebuildShardsRequest, RebuildShardsResponse, Status as ShardStatus};
use holdfast_proto::method::{DATA_PROBE, DATA_REBUILD, DATA_REPACK};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tonic::Status;

const PROBE_TIMEOUT: Duration = Duration::from_secs(5);
/// An order has 16 MiB of shards to be read from others, rebuilt and synced, beside everything else that disks do.
const REBUILD_TIMEOUT: Duration = Duration::from_secs(60);

impl Shift for Healer {
    const INTERVAL_MS: u64 = ROUND_INTERVAL_MS;
    const WORKER: Worker = Worker::Healer;

    fn is_idle(&self, seat: &Seat<'_>) -> bool {
        self.is_idle(seat)
    }

    async fn round(&mut self, seat: &Seat<'_>) {
        self.follow(seat.term);
        let mut under_way = JoinSet::new();
        loop {
            match self.next(seat, &seat.context.identity.secret) {
                Step::Propose(op) => self.proposed(seat.propose(op).await.as_ref(), seat),
                Step::Ask(questions) => ask_all(seat, questions, &mut under_way),
                // Another slot may go on meanwhile: an order takes long.
                Step::Wait => match timeout(Duration::from_millis(ROUND_INTERVAL_MS), under_way.join_next()).await {
                    Ok(Some(Ok((slot, answer)))) => self.answered(slot, answer, seat),
                    // A question that broke off has no answer, and nobody knows whose it was.
                    Ok(Some(Err(_)) | None) => return *self = Healer::default(),
                    Err(_) => {}
                },
                Step::Rest => return,
            }
        }
    }
}

/// Asks all at once; each answer comes with what the question is about.
pub(crate) fn ask_all<T: Send + 'static>(
    seat: &Seat<'_>,
    questions: Vec<(T, Question)>,
    under_way: &mut JoinSet<(T, Option<Answer>)>,
) {
    for (about, question) in questions {
        let asked = ask(seat, question);
        under_way.spawn(async move { (about, asked.await) });
    }
}

/// The answer to a question, or none; whoever is asked is looked up at once.
fn ask(seat: &Seat<'_>, question: Question) -> impl Future<Output = Option<Answer>> + Send + 'static {
    let (volume, client, volmgr) = (seat.hosted.volume, seat.context.client.clone(), seat.context.volmgr.clone());
    let rebuilt_bytes = Arc::clone(&seat.hosted.rebuilt_bytes);
    let address = match &question {
        Question::Probe(node) | Question::Rebuild(node, _) | Question::Repack(node, _) => {
            seat.context.neighbours.address(*node)
        }
        Question::Replace(_) => None,
    };
    async move {
        let answer = match (question, address) {
            (Question::Replace(request), _) => return replacement(volume, volmgr.replace_member(request).await),
            (_, None) => return None,
            (Question::Probe(_), Some(address)) => {
                client.unary(address, DATA_PROBE, &ProbeRequest {}, PROBE_TIMEOUT).await.map(Answer::Probed)
            }
            (Question::Rebuild(_, request), Some(address)) => {
                let answer = client.unary(address, DATA_REBUILD, &request, REBUILD_TIMEOUT).await;
                let got = answer.as_ref().map_or(0, |done| bytes_of(&request, done));
                rebuilt_bytes.fetch_add(got, Ordering::Relaxed);
                answer.map(Answer::Rebuilt)
            }
            (Question::Repack(_, request), Some(address)) => {
                client.unary(address, DATA_REPACK, &request, REBUILD_TIMEOUT).await.map(Answer::Repacked)
            }
        };
        answer.inspect_err(|error| tracing::debug!(%volume, %error, "a datanode is not reached for healing")).ok()
    }
}

/// Bytes of the shards that are there now.
fn bytes_of(request: &RebuildShardsRequest, done: &RebuildShardsResponse) -> u64 {
    let is_there = |result: &i32| *result == i32::from(ShardStatus::Ok);
    let shards = request.shards.iter().zip(&done.results).filter(|(_, result)| is_there(result));
    shards.filter_map(|(shard, _)| Some(u64::from(shard.header.as_ref()?.shard_length_bytes))).sum()
}

fn replacement(volume: VolumeId, answer: Result<ReplaceMemberResponse, Status>) -> Option<Answer> {
    let denied = |status: &Status| tracing::warn!(%volume, reason = status.message(), "cannot replace a lost disk");
    answer.inspect_err(denied).ok().map(Answer::Replaced)
}
