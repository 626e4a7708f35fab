//! A channel whose requests outlive the volume manager that they were sent to.
//!
//! A request whose answer never came may have been done, or not. It is sent again under the same number, by which the volume managers know
//! repetitions.

use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use holdfast_common::Backoff;
use http_body_util::{BodyExt as _, Full};
use parking_lot::Mutex;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::{HeaderValue, Request, Response};
use tonic::codegen::{BoxFuture, Service, StdError};
use tonic::metadata::MetadataMap;
use tonic::transport::Channel;

use crate::{PATIENCE, Volmgrs, not_a_volmgr};

/// Header of a request: its number.
const NUMBER: &str = "holdfast-request";
/// Header of an answer that another volume manager may give better: there is no leader, or another one, since a moment ago.
const AGAIN: &str = "holdfast-again";
/// Consecutive failed connections after which the port is suspected. A volume manager that dies also closes its connections, but only once.
const FAILURES_BEFORE_PROBE: u32 = 4;

/// Marks an answer of a volume manager that knows no leader, or is none any more.
#[must_use]
pub fn again(why: impl Into<String>) -> Status {
    let mut status = Status::unavailable(why);
    status.metadata_mut().insert(AGAIN, tonic::metadata::MetadataValue::from_static("1"));
    status
}

/// Number of a request, which its repetitions have, too; `None` if its sender gave it none.
#[must_use]
pub fn number_of(metadata: &MetadataMap) -> Option<u64> {
    metadata.get(NUMBER)?.to_str().ok()?.parse().ok()
}

/// A channel to whichever volume manager answers, for single requests.
#[derive(Clone, Debug)]
pub struct Patient {
    volmgrs: Volmgrs,
    channel: Arc<Mutex<Channel>>,
    timeout: Duration,
}

impl Patient {
    pub(crate) fn new(volmgrs: Volmgrs, channel: Channel, timeout: Duration) -> Self {
        Self { volmgrs, channel: Arc::new(Mutex::new(channel)), timeout }
    }

    async fn answer(self, request: Request<Body>) -> Result<Response<Body>, StdError> {
        let mut pauses = Backoff::PROMPT.within(PATIENCE);
        let (mut head, body) = request.into_parts();
        let body = body.collect().await?.to_bytes();
        head.headers.entry(NUMBER).or_insert_with(|| HeaderValue::from(RandomState::new().hash_one(NUMBER)));
        let mut failures_count = 0;
        loop {
            let mut channel = self.channel.lock().clone();
            let attempt = Request::from_parts(head.clone(), Body::new(Full::new(body.clone())));
            let answered = async {
                std::future::poll_fn(|context| channel.poll_ready(context)).await?;
                channel.call(attempt).await
            };
            let answer = answered.await;
            let is_over = answer.as_ref().is_ok_and(|answer| !answer.headers().contains_key(AGAIN));
            let Some(pause) = pauses.next().filter(|_| !is_over) else {
                return answer.map_err(|error| self.volmgrs.explain(Status::from_error(error.into())).into());
            };
            failures_count = if answer.is_err() { failures_count + 1 } else { 0 };
            if failures_count >= FAILURES_BEFORE_PROBE
                && let Some(address) = self.volmgrs.other_service().await
            {
                return Err(Status::unimplemented(not_a_volmgr(&address)).into());
            }
            tokio::time::sleep(pause).await;
            self.volmgrs.pass_over();
            *self.channel.lock() = self.volmgrs.channel(self.timeout);
        }
    }
}

impl Service<Request<Body>> for Patient {
    type Response = Response<Body>;
    type Error = StdError;
    type Future = BoxFuture<Self::Response, Self::Error>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), StdError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        Box::pin(self.clone().answer(request))
    }
}
