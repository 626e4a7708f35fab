//! Reads: the shell around [`reading`], which waits for the barrier.

use crate::core::leases::Waited;
use crate::core::reading;
use crate::hosted::{Context, Seat};
use holdfast_common::{SessionId, VolumeId};
use holdfast_proto::meta::read_request::Op;
use holdfast_proto::meta::{Code, ReadRequest, ReadResponse};
use holdfast_transport::{Refusal, Reply};
use std::sync::Arc;

/// `level` is the caller's protocol level.
pub(super) async fn read(context: &Arc<Context>, request: ReadRequest, level: u32) -> Result<Reply, Refusal> {
    Ok(Reply::message(&answer(context, request, level).await))
}

async fn answer(context: &Arc<Context>, request: ReadRequest, level: u32) -> ReadResponse {
    let Some(hosted) = context.hosted(VolumeId(request.volume)) else {
        return reading::refusal(Code::NoSuchVolume);
    };
    let term = match hosted.led_term() {
        Ok(term) => term,
        Err(why) => return context.neighbours.known(|known| reading::not_led(&why, known)),
    };
    if matches!(request.op, Some(Op::KeepAlive(_))) {
        hosted.levels.lock().note(SessionId(request.session), level);
    }
    let mut seat = Seat { context, hosted: &hosted, term };
    if !reading::reads_all(&request) {
        let lane = reading::lane(&request);
        let mut response =
            seat.keep_trying(lane, |seat, barrier, waited| reading::attempt(seat, &request, barrier, waited)).await;
        if !response.sessions.is_empty() {
            hosted.levels.lock().describe(&mut response.sessions);
        }
        return response;
    }
    let (context, barrier) = (Arc::clone(context), seat.barrier().await);
    let answering = tokio::task::spawn_blocking(move || {
        reading::attempt(&mut Seat { context: &context, hosted: &hosted, term }, &request, barrier, Waited::default())
    });
    answering.await.ok().flatten().unwrap_or_else(|| reading::refusal(Code::Unavailable))
}
