//! Lists and verifies the shards of one volume on one disk.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::time::Duration;

use holdfast_common::Incarnation;
use holdfast_proto::data::{
    ListShardsRequest, ListShardsResponse, ReadShardsRequest, ReadShardsResponse, ShardRange, ShardSummary, Status,
};
use holdfast_proto::method::{DATA_LIST, DATA_READ};
use holdfast_proto::stores::{STORE_TIMEOUT, is_store};
use holdfast_transport::Client;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// Shards in one response, for a listing of the whole disk.
pub(crate) const PAGE_SHARDS: u32 = 4096;

/// A disk of a datanode. Its methods return `None` if it does not respond.
pub(crate) struct RemoteDisk {
    pub(crate) client: Client,
    pub(crate) address: Option<SocketAddr>,
    pub(crate) volume: u64,
    pub(crate) disk: u64,
}

impl RemoteDisk {
    fn timeout(&self) -> Duration {
        if is_store(self.disk) { STORE_TIMEOUT } else { REQUEST_TIMEOUT }
    }

    /// The shards of the next chunks, and the last chunk that they cover.
    async fn page(&self, after_chunk: u64, max_count: u32) -> Option<(Vec<ShardSummary>, u64)> {
        let (disk, volume, incarnation) = (self.disk, self.volume, Incarnation::FIRST.0);
        let request = ListShardsRequest { disk, volume, incarnation, after_chunk, max_count };
        let page = self.client.unary(self.address?, DATA_LIST, &request, self.timeout()).await;
        let page = page.ok().filter(|page: &ListShardsResponse| page.status == i32::from(Status::Ok))?;
        let covered = if page.end { u64::MAX } else { page.shards.last()?.chunk };
        let ascends =
            page.shards.is_sorted_by_key(|it| it.chunk) && page.shards.iter().all(|it| it.chunk > after_chunk);
        ascends.then_some((page.shards, covered))
    }

    /// Has the datanode verify the checksums of these ranges.
    pub(crate) async fn verify(&self, ranges: Vec<ShardRange>) -> Option<ReadShardsResponse> {
        let request = ReadShardsRequest { ranges, verify_only: true, ..ReadShardsRequest::default() };
        self.client.unary(self.address?, DATA_READ, &request, self.timeout()).await.ok()
    }
}

/// The shards of a disk as a stream, ascending by chunk. It holds one page, and fetches none twice.
pub(crate) struct Listing {
    pub(crate) disk: RemoteDisk,
    page_shards: u32,
    page: VecDeque<ShardSummary>,
    /// The last chunk that was listed; `u64::MAX` at the end.
    pub(crate) covered: u64,
}

impl Listing {
    pub(crate) fn new(disk: RemoteDisk, page_shards: u32) -> Self {
        Self { disk, page_shards, page: VecDeque::new(), covered: 0 }
    }

    /// Whether the page is used up, and more may follow.
    pub(crate) fn is_drained(&self) -> bool {
        self.page.is_empty() && self.covered < u64::MAX
    }

    /// Fetches the page that follows a chunk.
    pub(crate) async fn fetch(&mut self, after_chunk: u64) -> Option<()> {
        let (shards, covered) = self.disk.page(after_chunk, self.page_shards).await?;
        (self.page, self.covered) = (shards.into(), covered);
        Some(())
    }

    /// Removes the page's shards up to a chunk.
    pub(crate) fn drain(&mut self, last_chunk: u64) -> impl Iterator<Item = ShardSummary> {
        let count = self.page.partition_point(|it| it.chunk <= last_chunk);
        self.page.drain(..count)
    }

    /// The shards of one chunk. Calls must ascend.
    pub(crate) async fn shards_of(&mut self, chunk: u64) -> Option<Vec<ShardSummary>> {
        if self.covered < chunk {
            self.fetch(chunk - 1).await?;
        }
        Some(self.drain(chunk).filter(|it| it.chunk == chunk).collect())
    }

    /// Forgets that the end was reached, because the volume may have grown since.
    pub(crate) fn reopen(&mut self) {
        self.covered = self.page.back().map_or(0, |it| it.chunk);
    }
}
