//! Mutations: the shell around [`mutating`], which waits for leases and for the proposal.

use crate::core::leases::BLOCKED_LANE;
use crate::core::mutating;
use crate::hosted::{Context, Seat};
use crate::table::refusal;
use holdfast_common::{Incarnation, VolumeId};
use holdfast_consensus::ProposeError;
use holdfast_proto::meta::{Code, MutateRequest, MutateResponse};
use holdfast_transport::{Refusal, Reply};
use std::pin::Pin;
use std::sync::Arc;

/// A proposal. If its request is given up it goes on as a task: its claim must last until the entry is applied, and no longer.
struct UnderWay(Option<Pin<Box<dyn Future<Output = MutateResponse> + Send>>>);

impl Drop for UnderWay {
    fn drop(&mut self) {
        if let Some(rest) = self.0.take()
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            runtime.spawn(rest);
        }
    }
}

pub(super) async fn mutate(context: &Arc<Context>, request: MutateRequest) -> Result<Reply, Refusal> {
    Ok(Reply::message(&run(context, request).await.unwrap_or_else(|refusal| *refusal)))
}

async fn run(context: &Arc<Context>, mut request: MutateRequest) -> Result<MutateResponse, Box<MutateResponse>> {
    let hosted = context
        .hosted_in(VolumeId(request.volume), Incarnation(request.incarnation))
        .ok_or_else(|| Box::new(refusal(Code::NoSuchVolume)))?;
    let term =
        hosted.led_term().map_err(|why| Box::new(context.neighbours.known(|known| mutating::not_led(&why, known))))?;
    let (entry, proposed) = Seat { context, hosted: &hosted, term }
        .keep_trying(BLOCKED_LANE, |seat, barrier, waited| {
            mutating::admit(seat, &mut request, barrier, waited).transpose()
        })
        .await?;
    let context = Arc::clone(context);
    let proposing = async move {
        let outcome = match (hosted.group.propose(entry.command).await, entry.refusal) {
            (Err(ProposeError::NoSpace), Some(refusal)) => hosted.group.propose(refusal).await,
            (outcome, _) => outcome,
        };
        mutating::conclude(&mut Seat { context: &context, hosted: &hosted, term }, proposed, outcome)
    };
    let mut under_way = UnderWay(None);
    let response = under_way.0.insert(Box::pin(proposing)).await;
    under_way.0 = None;
    Ok(response)
}
