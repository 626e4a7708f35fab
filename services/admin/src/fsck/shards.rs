//! Looks for the shards of chunks on their disks.

use std::collections::BTreeMap;

use holdfast_common::Incarnation;
use holdfast_common::limits::PAGE_BYTES;
use holdfast_proto::control::Cluster;
use holdfast_proto::data::{ShardRange, Status};
use holdfast_proto::meta::ChunkRecord;
use holdfast_proto::stores::is_store;
use tokio::task::JoinSet;

use super::parts::BadPages;
use super::report::{Fault, Finding, Reason};
use crate::disk::{Listing, RemoteDisk};
use crate::error::Result;
use crate::stores::address_of;
use crate::table::{Table, slots_of};

/// Bytes that a datanode verifies for one request.
const VERIFY_BYTES_MAX: u64 = 16 << 20;

/// The disks of a volume, and how thoroughly they are checked.
pub(super) struct Disks<'a> {
    pub(super) volume: u64,
    pub(super) cluster: &'a Cluster,
    pub(super) verify_data: bool,
    pub(super) page_shards: u32,
    /// By node and disk.
    pub(super) listings: BTreeMap<(u64, u64), Listing>,
}

impl Disks<'_> {
    /// Finds the chunks with faults. `chunks` must ascend, also from call to call.
    pub(super) async fn check(&mut self, table: &mut Table, chunks: &[ChunkRecord]) -> Result<Vec<Finding>> {
        let (volume, incarnation, verify_data) = (self.volume, Incarnation::FIRST.0, self.verify_data);
        let groups = table.groups().await?;
        let mut expected: BTreeMap<(u64, u64), Vec<ShardRange>> = BTreeMap::new();
        for record in chunks {
            let ChunkRecord { chunk, nonce, shard_length_bytes: length_bytes, .. } = *record;
            for (shard, slot) in (0..).zip(slots_of(groups, record)) {
                // The shards of a vacant slot are on its former disk, if that can still be read.
                let (node, disk) =
                    if slot.disk == 0 { (slot.former_node, slot.former_disk) } else { (slot.node, slot.disk) };
                let range = ShardRange { disk, volume, incarnation, chunk, nonce, shard, offset: 0, length_bytes };
                expected.entry((node, disk)).or_default().push(range);
            }
        }
        let mut checks = JoinSet::new();
        for ((node, disk), shards) in expected {
            let address = address_of(self.cluster, node, volume);
            let remote = RemoteDisk { client: table.client.clone(), address, volume, disk };
            let mut listing =
                self.listings.remove(&(node, disk)).unwrap_or_else(|| Listing::new(remote, self.page_shards));
            checks.spawn(async move {
                let faults = faults_of(&mut listing, &shards, verify_data).await;
                let unreachable = || shards.into_iter().map(|shard| (shard, Reason::Unreachable)).collect();
                ((node, disk), listing, faults.unwrap_or_else(unreachable))
            });
        }
        let mut faults: BTreeMap<u64, Vec<Fault>> = BTreeMap::new();
        for (member, listing, found) in checks.join_all().await {
            self.listings.insert(member, listing);
            for (ShardRange { chunk, shard, disk, .. }, reason) in found {
                faults.entry(chunk).or_default().push(Fault { shard, disk, reason });
            }
        }
        let found = |chunk: &ChunkRecord| Some(Finding { faults: faults.remove(&chunk.chunk)?, chunk: chunk.clone() });
        Ok(chunks.iter().filter_map(found).collect())
    }

    /// Has each page of a chunk's damaged shards verified by itself.
    pub(super) async fn bad_pages(&self, table: &Table, finding: &Finding) -> BadPages {
        let (ChunkRecord { chunk, nonce, shard_length_bytes, .. }, mut found) = (&finding.chunk, BadPages::new());
        let (volume, incarnation, chunk, nonce) = (self.volume, Incarnation::FIRST.0, *chunk, *nonce);
        for &Fault { shard, disk, .. } in finding.faults.iter().filter(|fault| fault.reason == Reason::Damaged) {
            let owner = self.cluster.nodes.iter().find(|node| node.disks.iter().any(|it| it.disk == disk));
            let address = address_of(self.cluster, owner.map_or(disk, |node| node.node), volume);
            let offsets = (0..*shard_length_bytes).step_by(PAGE_BYTES as usize);
            let page = |offset| ShardRange {
                disk,
                volume,
                incarnation,
                chunk,
                nonce,
                shard,
                offset,
                length_bytes: PAGE_BYTES,
            };
            let remote = RemoteDisk { client: table.client.clone(), address, volume, disk };
            let Some(verified) = remote.verify(offsets.clone().map(page).collect()).await else { continue };
            let statuses = Vec::from_iter(verified.results.iter().map(|it| Status::try_from(it.status)));
            if statuses.iter().all(|it| matches!(it, Ok(Status::Ok | Status::Corrupt | Status::NotFound))) {
                let bad = offsets.zip(statuses).filter(|(_, status)| *status != Ok(Status::Ok));
                found.insert(shard, bad.map(|(offset, _)| offset).collect());
            }
        }
        found
    }
}

/// The unusable ones of a disk's shards; `None` if the disk does not respond.
async fn faults_of(listing: &mut Listing, expected: &[ShardRange], verify: bool) -> Option<Vec<(ShardRange, Reason)>> {
    listing.reopen();
    let (mut faults, mut unverified, mut listed) = (Vec::new(), Vec::new(), (0, Vec::new()));
    for shard in expected {
        if listed.0 != shard.chunk {
            listed = (shard.chunk, listing.shards_of(shard.chunk).await?);
        }
        match listed.1.iter().find(|it| (it.shard, it.nonce) == (shard.shard, shard.nonce)) {
            // A store's listing may lack an object that it has.
            None if is_store(shard.disk) => unverified.push(*shard),
            None => faults.push((*shard, Reason::Missing)),
            Some(found) if found.damaged => faults.push((*shard, Reason::Damaged)),
            // A listing does not always tell that an object has been restored.
            Some(found) if found.is_archived && !verify => {
                unverified.push(ShardRange { length_bytes: PAGE_BYTES, ..*shard })
            }
            Some(_) => unverified.extend(verify.then_some(*shard)),
        }
    }
    let mut unverified = &unverified[..];
    while !unverified.is_empty() {
        let mut bytes = 0;
        let fits = |shard: &&ShardRange| {
            bytes += u64::from(shard.length_bytes);
            bytes <= VERIFY_BYTES_MAX
        };
        let (batch, rest) = unverified.split_at(unverified.iter().take_while(fits).count().max(1));
        unverified = rest;
        for (shard, result) in batch.iter().zip(listing.disk.verify(batch.to_vec()).await?.results) {
            match Status::try_from(result.status) {
                Ok(Status::Ok) => {}
                Ok(Status::NotFound) => faults.push((*shard, Reason::Missing)),
                Ok(Status::Corrupt) => faults.push((*shard, Reason::Damaged)),
                Ok(Status::Archived) => faults.push((*shard, Reason::Archived)),
                _ => faults.push((*shard, Reason::Unreachable)),
            }
        }
    }
    Some(faults)
}
