//! Does what the collector decides ([`crate::core::collect`]), for one table.

use crate::core::collect::{Answer, Collector, Question, ROUND_INTERVAL_MS, Step};
use crate::core::idle::Worker;
use crate::hosted::Seat;
use crate::leading::Shift;
use crate::table::Member;
use holdfast_proto::method::{DATA_DELETE, DATA_LIST, DATA_REBUILD, DATA_SET_FLOOR};
use holdfast_transport::{Client, RpcError};
use std::net::SocketAddr;
use std::time::Duration;
use tokio::task::JoinSet;

/// A disk syncs what it promises first; a busy one takes its time.
const ASK_TIMEOUT: Duration = Duration::from_secs(10);

impl Shift for Collector {
    const INTERVAL_MS: u64 = ROUND_INTERVAL_MS;
    const WORKER: Worker = Worker::Collector;

    fn is_idle(&self, seat: &Seat<'_>) -> bool {
        self.is_idle(seat)
    }

    async fn round(&mut self, seat: &Seat<'_>) {
        self.follow(seat.term);
        loop {
            seat.hosted.wanting.lock().clone_from(self.wanting());
            match self.next(seat, &seat.context.identity.secret) {
                Step::Propose(op) => self.proposed(seat.propose(op).await.as_ref(), seat),
                Step::Ask(questions) => ask(self, seat, questions).await,
                Step::Barrier => {
                    let passed = seat.hosted.group.read_barrier().await.is_ok();
                    if !self.barred(passed, seat) {
                        return;
                    }
                }
                Step::Wait | Step::Rest => return,
            }
        }
    }
}

/// Asks every disk at once and waits for all answers.
async fn ask(collector: &mut Collector, seat: &Seat<'_>, questions: Vec<(Member, Question)>) {
    let asked: Vec<Member> = questions.iter().map(|(member, _)| *member).collect();
    let mut under_way = JoinSet::new();
    for (member, question) in questions {
        let Some(address) = seat.context.neighbours.address(member.0) else { continue };
        let client = seat.context.client.clone();
        under_way.spawn(async move { (member, put(&client, address, &question).await) });
    }
    while let Some(answered) = under_way.join_next().await {
        let Ok((member, answer)) = answered else { continue };
        if let Err(error) = &answer {
            let (volume, disk) = (seat.hosted.volume, member.1);
            tracing::debug!(%volume, %disk, %error, "a disk's node cannot be reached to compare it");
        }
        collector.answered(member, answer.ok(), seat);
    }
    // Those of an unknown address among them.
    asked.into_iter().for_each(|member| collector.answered(member, None, seat));
}

async fn put(client: &Client, address: SocketAddr, question: &Question) -> Result<Answer, RpcError> {
    Ok(match question {
        Question::SetFloor(request) => {
            Answer::FloorSet(client.unary(address, DATA_SET_FLOOR, request, ASK_TIMEOUT).await?)
        }
        Question::List(request) => Answer::Listed(client.unary(address, DATA_LIST, request, ASK_TIMEOUT).await?),
        Question::Delete(request) => Answer::Deleted(client.unary(address, DATA_DELETE, request, ASK_TIMEOUT).await?),
        // The datanode answers in time with what it has got by then.
        Question::Rebuild(request) => Answer::Rebuilt(client.unary(address, DATA_REBUILD, request, ASK_TIMEOUT).await?),
    })
}
