//! Lists and verifies the shards of one volume on one disk.

use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::time::Duration;

use holdfast_common::Incarnation;
use holdfast_proto::data::{
    ListShardsRequest, ListShardsResponse, ReadShardsRequest, ReadShardsResponse, ShardRange, ShardSummary, Status,
};
use holdfast_proto::method::{DATA_LIST, DATA_READ};
use holdfast_transport::Client;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
const PAGE_SHARDS: u32 = 4096;

/// A disk of a datanode. Its methods return `None` if it does not respond.
pub(crate) struct RemoteDisk {
    pub(crate) client: Client,
    pub(crate) address: Option<SocketAddr>,
    pub(crate) volume: u64,
    pub(crate) disk: u64,
}

impl RemoteDisk {
    /// All shards of these chunks, and possibly some of later ones.
    pub(crate) async fn list(&self, chunks: RangeInclusive<u64>) -> Option<Vec<ShardSummary>> {
        let (disk, volume, incarnation) = (self.disk, self.volume, Incarnation::FIRST.0);
        let (mut shards, mut after_chunk) = (Vec::new(), chunks.start() - 1);
        while after_chunk < *chunks.end() {
            let request = ListShardsRequest { disk, volume, incarnation, after_chunk, max_count: PAGE_SHARDS };
            let page = self.client.unary(self.address?, DATA_LIST, &request, REQUEST_TIMEOUT).await;
            let page = page.ok().filter(|page: &ListShardsResponse| page.status == i32::from(Status::Ok))?;
            after_chunk = match page.end {
                true => u64::MAX,
                false => page.shards.last().map(|shard| shard.chunk).filter(|last| *last > after_chunk)?,
            };
            // The slots would keep the whole response in memory.
            shards.extend(page.shards.into_iter().map(|shard| ShardSummary { slots: bytes::Bytes::new(), ..shard }));
        }
        Some(shards)
    }

    /// Has the datanode verify the checksums of these ranges.
    pub(crate) async fn verify(&self, ranges: Vec<ShardRange>) -> Option<ReadShardsResponse> {
        let request = ReadShardsRequest { ranges, verify_only: true, ..ReadShardsRequest::default() };
        self.client.unary(self.address?, DATA_READ, &request, REQUEST_TIMEOUT).await.ok()
    }
}
