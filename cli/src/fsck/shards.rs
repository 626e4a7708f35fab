//! Shards of chunks, looked for on their disks.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::Result;
use holdfast_common::Incarnation;
use holdfast_proto::control::{Node, Volume};
use holdfast_proto::data::{
    ListShardsRequest, ListShardsResponse, ReadShardsRequest, ReadShardsResponse, ShardRange, Status,
};
use holdfast_proto::meta::ChunkRecord;
use holdfast_proto::method::{DATA_LIST, DATA_READ};
use holdfast_transport::Client;
use tokio::task::JoinSet;

use super::report::{Finding, Lack, Reason};
use crate::table::Table;

/// Longest wait for a disk.
const ASK_TIMEOUT: Duration = Duration::from_secs(30);
/// Shards of one page of a disk's list.
const PAGE_SHARDS: u32 = 4096;
/// Bytes that a datanode verifies for one request.
const VERIFY_BYTES_MAX: u64 = 16 << 20;

/// A shard that a disk should have.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Wanted {
    chunk: u64,
    shard: u32,
    nonce: u64,
    length_bytes: u32,
}

/// The disks of a volume's block groups, and how they are asked.
pub(super) struct Disks {
    volume: u64,
    addresses: BTreeMap<u64, SocketAddr>,
    verifies: bool,
}

impl Disks {
    pub(super) fn new(nodes: &[Node], volume: &Volume, verifies: bool) -> Self {
        let address = |node: &Node| Some((node.node, node.address.parse().ok()?));
        let addresses = nodes.iter().filter_map(address).collect();
        Self { volume: volume.volume, addresses, verifies }
    }

    /// Finds the chunks that lack shards. They ascend.
    pub(super) async fn look(&self, table: &mut Table, chunks: &[ChunkRecord]) -> Result<Vec<Finding>> {
        let client = table.client().clone();
        let groups = table.groups().await?;
        let mut lacks: BTreeMap<u64, Vec<Lack>> = BTreeMap::new();
        let mut wanted: BTreeMap<(u64, u64), BTreeSet<Wanted>> = BTreeMap::new();
        for chunk in chunks {
            let slots = groups.get(&chunk.group).map(|group| &group.slots[..]).unwrap_or_default();
            for (shard, slot) in (0..).zip(&chunk.slots) {
                let slot = slots.get(usize::from(*slot)).copied().unwrap_or_default();
                // Without a member the former one has it, as far as it can be read.
                let (node, disk) =
                    if slot.disk == 0 { (slot.former_node, slot.former_disk) } else { (slot.node, slot.disk) };
                let length_bytes = chunk.shard_length_bytes;
                let shard = Wanted { chunk: chunk.chunk, shard, nonce: chunk.nonce, length_bytes };
                wanted.entry((node, disk)).or_default().insert(shard);
            }
        }
        let mut under_way = JoinSet::new();
        for ((node, disk), shards) in wanted {
            let address = self.addresses.get(&node).copied();
            let asker = Asker { client: client.clone(), volume: self.volume, disk };
            let verifies = self.verifies;
            under_way.spawn(async move {
                let missing = match address {
                    Some(address) => asker.missing(address, &shards, verifies).await,
                    None => None,
                };
                // Shards of a disk that does not answer cannot be read.
                let all = || shards.into_iter().map(|shard| (shard, Reason::OutOfReach)).collect();
                (disk, missing.unwrap_or_else(all))
            });
        }
        for (disk, missing) in under_way.join_all().await {
            for (Wanted { chunk, shard, .. }, reason) in missing {
                lacks.entry(chunk).or_default().push(Lack { shard, disk, reason });
            }
        }
        let found = |chunk: &ChunkRecord| Some(Finding { lacks: lacks.remove(&chunk.chunk)?, chunk: chunk.clone() });
        Ok(chunks.iter().filter_map(found).collect())
    }
}

/// One disk.
struct Asker {
    client: Client,
    volume: u64,
    disk: u64,
}

impl Asker {
    /// Shards that the disk lacks, and why; `None` if it does not answer.
    async fn missing(
        &self,
        address: SocketAddr,
        wanted: &BTreeSet<Wanted>,
        verifies: bool,
    ) -> Option<Vec<(Wanted, Reason)>> {
        let (first, last) = (wanted.first()?.chunk, wanted.last()?.chunk);
        let mut there: BTreeMap<(u64, u32, u64), bool> = BTreeMap::new();
        let mut after_chunk = first - 1;
        while after_chunk < last {
            let page = self.list(address, after_chunk).await?;
            let Some(end) = page.shards.last().map(|shard| shard.chunk) else { break };
            there.extend(page.shards.iter().map(|shard| ((shard.chunk, shard.shard, shard.nonce), shard.damaged)));
            after_chunk = end;
            if page.end {
                break;
            }
        }
        let (mut missing, mut whole) = (Vec::new(), Vec::new());
        for shard in wanted {
            match there.get(&(shard.chunk, shard.shard, shard.nonce)) {
                None => missing.push((*shard, Reason::Missing)),
                Some(true) => missing.push((*shard, Reason::Damaged)),
                Some(false) => whole.push(*shard),
            }
        }
        if verifies {
            missing.extend(self.damaged(address, &whole).await?);
        }
        Some(missing)
    }

    async fn list(&self, address: SocketAddr, after_chunk: u64) -> Option<ListShardsResponse> {
        let (volume, incarnation) = (self.volume, Incarnation::FIRST.0);
        let request = ListShardsRequest { disk: self.disk, volume, incarnation, after_chunk, max_count: PAGE_SHARDS };
        let answer: ListShardsResponse = self.client.unary(address, DATA_LIST, &request, ASK_TIMEOUT).await.ok()?;
        (answer.status == i32::from(Status::Ok)).then_some(answer)
    }

    /// Has shards read and verified where they are.
    async fn damaged(&self, address: SocketAddr, shards: &[Wanted]) -> Option<Vec<(Wanted, Reason)>> {
        let mut damaged = Vec::new();
        let mut rest = shards;
        while !rest.is_empty() {
            let mut bytes = 0;
            let fits = |shard: &&Wanted| {
                bytes += u64::from(shard.length_bytes);
                bytes <= VERIFY_BYTES_MAX
            };
            let (part, others) = rest.split_at(rest.iter().take_while(fits).count().max(1));
            rest = others;
            let ranges = part.iter().map(|shard| self.whole(shard)).collect();
            let request = ReadShardsRequest { ranges, verify_only: true, ..ReadShardsRequest::default() };
            let answer: ReadShardsResponse = self.client.unary(address, DATA_READ, &request, ASK_TIMEOUT).await.ok()?;
            for (shard, result) in part.iter().zip(&answer.results) {
                match Status::try_from(result.status) {
                    Ok(Status::Ok) => {}
                    Ok(Status::NotFound) => damaged.push((*shard, Reason::Missing)),
                    Ok(Status::Corrupt) => damaged.push((*shard, Reason::Damaged)),
                    _ => damaged.push((*shard, Reason::OutOfReach)),
                }
            }
        }
        Some(damaged)
    }

    fn whole(&self, shard: &Wanted) -> ShardRange {
        ShardRange {
            disk: self.disk,
            volume: self.volume,
            incarnation: Incarnation::FIRST.0,
            chunk: shard.chunk,
            nonce: shard.nonce,
            shard: shard.shard,
            offset: 0,
            length_bytes: shard.length_bytes,
        }
    }
}
