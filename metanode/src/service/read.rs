//! Reads: the shell around [`reading`], which waits for the barrier.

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
    let barrier = hosted.group.read_barrier().await;
    if !reading::reads_all(&request) {
        return reading::answer(&mut Seat { context, hosted: &hosted, term }, &request, barrier);
    }
    let context = Arc::clone(context);
    let answering = tokio::task::spawn_blocking(move || {
        reading::answer(&mut Seat { context: &context, hosted: &hosted, term }, &request, barrier)
    });
    answering.await.unwrap_or_else(|_| reading::refusal(Code::Unavailable))
}
