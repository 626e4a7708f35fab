//! Serves the requests that wait for an object store. They may take any time, so each ends when its caller stops waiting.

use std::time::{Duration, Instant};

use bytes::Bytes;
use holdfast_proto::DataRequest;
use holdfast_proto::stores::{Lane, is_store};
use holdfast_transport::{Cancellation, Refusal, Reply};

use super::DataService;

/// An abandoned transfer uses the store's link for this long at most.
const LOOK_INTERVAL: Duration = Duration::from_millis(250);

pub(super) fn waits_for_store(request: &DataRequest) -> bool {
    match request {
        DataRequest::Put(it) => is_store(it.disk),
        DataRequest::Read(it) if it.excerpts.is_empty() => it.ranges.first().is_some_and(|range| is_store(range.disk)),
        DataRequest::Read(it) => it.excerpts.iter().flat_map(|it| &it.sources).any(|source| is_store(source.disk)),
        DataRequest::Delete(it) => is_store(it.disk),
        DataRequest::SetFloor(it) => is_store(it.store),
        DataRequest::Rebuild(it) => is_store(it.disk),
        DataRequest::Repack(it) => it.lane() != Lane::DISKS,
        DataRequest::List(it) => is_store(it.disk),
        _ => false,
    }
}

impl DataService {
    pub(super) async fn serve_from_store(
        &self,
        request: DataRequest,
        body: Bytes,
        deadline: Instant,
        cancellation: &Cancellation,
    ) -> Result<Reply, Refusal> {
        let abandoned = async {
            while !cancellation.is_cancelled() && Instant::now() < deadline {
                tokio::time::sleep(LOOK_INTERVAL).await;
            }
        };
        let serving = async {
            Ok(match request {
                DataRequest::Put(request) => Reply::message(&self.tiers.put(request, body).await),
                DataRequest::Read(request) => self.read_from_store(request, deadline, cancellation).await?,
                DataRequest::Delete(request) => Reply::message(&self.tiers.delete(request).await),
                DataRequest::SetFloor(request) => Reply::message(&self.tiers.set_floor(request).await),
                DataRequest::Rebuild(request) => Reply::message(&self.tiers.rebuild(request).await?),
                DataRequest::Repack(request) => Reply::message(&Box::pin(self.repack(request, deadline)).await?),
                DataRequest::List(request) => Reply::message(&self.tiers.list(request).await),
                _ => return Err(Refusal::Malformed("not a request to a store")),
            })
        };
        tokio::select! {
            biased;
            reply = serving => reply,
            () = abandoned => Err(Refusal::Deadline),
        }
    }
}
