//! Sends the reads that [`crate::excerpts`] plans, to this node's disks and stores and to other datanodes.

use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use holdfast_chunk::{EXCERPT_TIME_FACTOR, EXCERPTS_MAX};
use holdfast_common::limits::SOURCES_MAX;
use holdfast_proto::data::{ReadShardsRequest, ReadShardsResponse, SourceNode};
use holdfast_proto::method::DATA_READ;
use holdfast_proto::stores::is_store;
use holdfast_serving::task::spawn_blocking;
use holdfast_transport::{Cancellation, Refusal};

use super::DataService;
use crate::excerpts::Excerpts;
use crate::rebuild::SourceRead;

impl DataService {
    pub(super) async fn read_excerpts(
        &self,
        mut request: ReadShardsRequest,
        deadline: Instant,
        cancellation: &Cancellation,
    ) -> Result<(ReadShardsResponse, Vec<Bytes>), Refusal> {
        let sealed_nodes = std::mem::take(&mut request.sealed_nodes);
        let mut excerpts = Excerpts::plan(request, &self.tickets)?;
        // A client must not make this node connect to an address of its choice.
        let sealed_nodes = sealed_nodes.iter().take(EXCERPTS_MAX * SOURCES_MAX);
        let open = || Vec::from_iter(sealed_nodes.clone().filter_map(|sealed| self.tickets.open_node(sealed)));
        let nodes = std::sync::LazyLock::new(open);
        let timeout = deadline.saturating_duration_since(Instant::now()) / EXCERPT_TIME_FACTOR;
        let mut under_way = FuturesUnordered::new();
        loop {
            for SourceRead { ticket, node, request } in excerpts.reads() {
                let remote = (node != self.disks.node()).then(|| nodes.iter().find(|it| it.node == node.0));
                under_way.push(async move {
                    let answer = match remote {
                        None => self.read_own(request, cancellation).await,
                        Some(node) => self.read_remote(request, node, timeout).await,
                    };
                    (ticket, answer)
                });
            }
            let Some((ticket, answer)) = under_way.next().await else { break };
            excerpts.came(ticket, answer);
        }
        match excerpts.is_encoded() {
            true => spawn_blocking(move || excerpts.answer()).await.map_err(|_| Refusal::Internal),
            false => Ok(excerpts.answer()),
        }
    }

    async fn read_own(
        &self,
        request: ReadShardsRequest,
        cancellation: &Cancellation,
    ) -> Option<(ReadShardsResponse, Bytes)> {
        let read = match request.ranges.iter().any(|range| is_store(range.disk)) {
            true => self.tiers.read(request).await,
            false => self.read(request, cancellation).await,
        };
        // It has one range.
        read.ok().map(|(response, mut body)| (response, body.pop().unwrap_or_default()))
    }

    async fn read_remote(
        &self,
        request: ReadShardsRequest,
        node: Option<&SourceNode>,
        timeout: Duration,
    ) -> Option<(ReadShardsResponse, Bytes)> {
        let to = node?.address.parse().ok()?;
        let mut answer = self.client.call(to, DATA_READ, &request, Vec::new(), timeout).await.ok()?;
        Some((answer.message().ok()?, answer.body))
    }
}
