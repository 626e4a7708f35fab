//! Asks every disk of the cluster which shards of a volume it holds.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::Result;
use holdfast_common::{DiskId, Incarnation, NodeId};
use holdfast_metanode::Inventory;
use holdfast_proto::control::{Role, Volume};
use holdfast_proto::data::{ListShardsRequest, ListShardsResponse, ShardSummary, Status};
use holdfast_proto::method::DATA_LIST;
use holdfast_transport::Client;
use tokio::task::JoinSet;

use crate::admin::{Admin, cluster_of};
use crate::table::Table;

/// Longest wait for one page.
const ASK_TIMEOUT: Duration = Duration::from_secs(30);
const PAGE_SHARDS: u32 = 4096;

/// The shards that were found, and the number of disks that did not answer.
pub(super) async fn take(admin: &mut Admin, volume: &Volume) -> Result<(Inventory, usize)> {
    let client = Table::of(volume)?.client().clone();
    let mut listings = JoinSet::new();
    let nodes = cluster_of(admin).await?.nodes;
    for node in nodes.iter().filter(|node| node.role() == Role::Datanode && !node.removed) {
        let address: Option<SocketAddr> = node.address.parse().ok().filter(|_| node.alive || node.unheard);
        for disk in &node.disks {
            let (client, volume, member) = (client.clone(), volume.volume, (NodeId(node.node), DiskId(disk.disk)));
            listings.spawn(async move { Some((member, list(&client, address?, volume, member.1).await?)) });
        }
    }
    let listings = listings.join_all().await;
    let silent_count = listings.iter().filter(|listing| listing.is_none()).count();
    Ok((listings.into_iter().flatten().collect(), silent_count))
}

/// `None` unless the listing is complete.
async fn list(client: &Client, address: SocketAddr, volume: u64, disk: DiskId) -> Option<Vec<ShardSummary>> {
    let (mut shards, incarnation) = (Vec::<ShardSummary>::new(), Incarnation::FIRST.0);
    loop {
        let after_chunk = shards.last().map_or(0, |shard| shard.chunk);
        let request = ListShardsRequest { disk: disk.0, volume, incarnation, after_chunk, max_count: PAGE_SHARDS };
        let page: ListShardsResponse = client.unary(address, DATA_LIST, &request, ASK_TIMEOUT).await.ok()?;
        let advances = page.end || page.shards.last().is_some_and(|shard| shard.chunk > after_chunk);
        if page.status != i32::from(Status::Ok) || !advances {
            return None;
        }
        // The slots would keep the whole answer in memory.
        shards.extend(page.shards.into_iter().map(|shard| ShardSummary { slots: bytes::Bytes::new(), ..shard }));
        if page.end {
            return Some(shards);
        }
    }
}
