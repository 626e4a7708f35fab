//! Reads: the shell around [`reading`], which waits for the barrier.

use crate::core::leases::Waited;
use crate::core::reading;
use crate::hosted::{Context, Seat};
use holdfast_common::VolumeId;
use holdfast_proto::meta::{Code, ReadRequest, ReadResponse};
use holdfast_transport::{Refusal, Reply};
use std::sync::Arc;

pub(super) async fn read(context: &Arc<Context>, request: ReadRequest) -> Result<Reply, Refusal> {
    Ok(Reply::message(&answer(context, request).await))
}

async fn answer(context: &Arc<Context>, request: ReadRequest) -> ReadResponse {
    let Some(hosted) = context.hosted(VolumeId(request.volume)) else {
        return reading::refusal(Code::NoSuchVolume);
    };
    let term = match hosted.led_term() {
        Ok(term) => term,
        Err(why) => return context.neighbours.known(|known| reading::not_led(&why, known)),
    };
    let mut seat = Seat { context, hosted: &hosted, term };
    if !reading::reads_all(&request) {
        let lane = reading::lane(&request);
        return seat.keep_trying(lane, |seat, barrier, waited| reading::attempt(seat, &request, barrier, waited)).await;
    }
    let (context, barrier) = (Arc::clone(context), seat.barrier().await);
    let answering = tokio::task::spawn_blocking(move || {
        reading::attempt(&mut Seat { context: &context, hosted: &hosted, term }, &request, barrier, Waited::default())
    });
    answering.await.ok().flatten().unwrap_or_else(|| reading::refusal(Code::Unavailable))
}
