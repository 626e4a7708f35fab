//! Looks for the shards of chunks on their disks.

use std::collections::BTreeMap;

use holdfast_common::Incarnation;
use holdfast_proto::control::Node;
use holdfast_proto::data::{ShardRange, Status};
use holdfast_proto::meta::ChunkRecord;
use tokio::task::JoinSet;

use super::report::{Fault, Finding, Reason};
use crate::disk::RemoteDisk;
use crate::error::Result;
use crate::table::{Table, slots_of};

/// Bytes that a datanode verifies for one request.
const VERIFY_BYTES_MAX: u64 = 16 << 20;

/// The disks of a volume, and how thoroughly they are checked.
pub(super) struct Disks<'a> {
    pub(super) volume: u64,
    pub(super) nodes: &'a [Node],
    pub(super) verify_data: bool,
}

impl Disks<'_> {
    /// Finds the chunks with faults. `chunks` must be ascending.
    pub(super) async fn check(&self, table: &mut Table, chunks: &[ChunkRecord]) -> Result<Vec<Finding>> {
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
            let address = self.nodes.iter().find(|it| it.node == node).and_then(|it| it.address.parse().ok());
            let remote = RemoteDisk { client: table.client.clone(), address, volume, disk };
            checks.spawn(async move {
                let faults = faults_of(&remote, &shards, verify_data).await;
                faults.unwrap_or_else(|| shards.into_iter().map(|shard| (shard, Reason::Unreachable)).collect())
            });
        }
        let mut faults: BTreeMap<u64, Vec<Fault>> = BTreeMap::new();
        for (ShardRange { chunk, shard, disk, .. }, reason) in checks.join_all().await.into_iter().flatten() {
            faults.entry(chunk).or_default().push(Fault { shard, disk, reason });
        }
        let found = |chunk: &ChunkRecord| Some(Finding { faults: faults.remove(&chunk.chunk)?, chunk: chunk.clone() });
        Ok(chunks.iter().filter_map(found).collect())
    }
}

/// The unusable ones of a disk's shards; `None` if the disk does not respond.
async fn faults_of(disk: &RemoteDisk, expected: &[ShardRange], verify: bool) -> Option<Vec<(ShardRange, Reason)>> {
    let listed = disk.list(expected.first()?.chunk..=expected.last()?.chunk).await?;
    let damaged: BTreeMap<_, _> = listed.into_iter().map(|it| ((it.chunk, it.shard, it.nonce), it.damaged)).collect();
    let (mut faults, mut present) = (Vec::new(), Vec::new());
    for shard in expected {
        match damaged.get(&(shard.chunk, shard.shard, shard.nonce)) {
            None => faults.push((*shard, Reason::Missing)),
            Some(true) => faults.push((*shard, Reason::Damaged)),
            Some(false) => present.push(*shard),
        }
    }
    let mut unverified = &present[..];
    while verify && !unverified.is_empty() {
        let mut bytes = 0;
        let fits = |shard: &&ShardRange| {
            bytes += u64::from(shard.length_bytes);
            bytes <= VERIFY_BYTES_MAX
        };
        let (batch, rest) = unverified.split_at(unverified.iter().take_while(fits).count().max(1));
        unverified = rest;
        for (shard, result) in batch.iter().zip(disk.verify(batch.to_vec()).await?.results) {
            match Status::try_from(result.status) {
                Ok(Status::Ok) => {}
                Ok(Status::NotFound) => faults.push((*shard, Reason::Missing)),
                Ok(Status::Corrupt) => faults.push((*shard, Reason::Damaged)),
                _ => faults.push((*shard, Reason::Unreachable)),
            }
        }
    }
    Some(faults)
}
