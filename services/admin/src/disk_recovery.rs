//! Has a datanode check a failed disk and return it to service.

use std::time::Duration;

use holdfast_common::Backoff;
use holdfast_proto::control::{Cluster, Node};
use holdfast_proto::data::{RecoverDiskRequest, RecoverDiskResponse, Status};
use holdfast_proto::method::DATA_RECOVER_DISK;
use holdfast_transport::{Client, RpcError};

use crate::client::transport;
use crate::cluster::{disks_of, name_of};
use crate::{Admin, Error, Result};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Longest wait for the heartbeat that reports the disk as being in service.
const REPORT_TIMEOUT: Duration = Duration::from_secs(60);

/// A disk that is in service.
#[derive(Clone, Copy, Debug)]
pub struct RecoveredDisk {
    /// Its datanode.
    pub node: u64,
    /// False if it was in service already.
    pub was_checked: bool,
    /// Shards that the check has verified.
    pub sampled_shards: u64,
    /// Those of them that are damaged.
    pub damaged_shards: u64,
}

impl Admin {
    /// Checks a failed disk, and waits until it is in service. That takes as long as loading the disk; the datanode goes on if this is cancelled.
    pub async fn recover_disk(&self, disk: u64) -> Result<RecoveredDisk> {
        let cluster = self.cluster().await?;
        let (node, _) = disks_of(&cluster.nodes).find(|(_, it)| it.disk == disk).ok_or(Error::NoSuchDisk(disk))?;
        let refused = |reason: &str| Error::DiskNotRecovered(disk, reason.to_owned());
        if node.removed_disks.contains(&disk) {
            return Err(refused(
                "it was removed from the cluster; empty it, and add it again with 'holdfast disk add'",
            ));
        }
        let client = transport(&cluster.cluster, self.keyring.clone())?;
        let RecoverDiskResponse { was_checked, sampled_shards, damaged_shards, .. } =
            check(&client, node, disk).await?;
        let serves = |cluster: &Cluster| disks_of(&cluster.nodes).any(|(_, it)| it.disk == disk && it.healthy);
        if !serves(&self.await_cluster(REPORT_TIMEOUT, serves).await?) {
            return Err(refused("it has passed its check, but is not reported as in service; see 'holdfast status'"));
        }
        Ok(RecoveredDisk { node: node.node, was_checked, sampled_shards, damaged_shards })
    }
}

async fn check(client: &Client, node: &Node, disk: u64) -> Result<RecoverDiskResponse> {
    let address = node.address.parse().map_err(|_| Error::BadResponse("datanode address"))?;
    let (mut request, mut pauses) = (RecoverDiskRequest { disk, start: true }, Backoff::PROMPT);
    loop {
        let response = client.unary(address, DATA_RECOVER_DISK, &request, REQUEST_TIMEOUT).await;
        let response: RecoverDiskResponse = response.map_err(|error| unanswered(node, disk, &error))?;
        match Status::try_from(response.status) {
            Ok(Status::Ok) => return Ok(response),
            Ok(Status::Busy) => request.start = false,
            _ => return Err(Error::DiskNotRecovered(disk, response.detail + "; see 'holdfast status'")),
        }
        tokio::time::sleep(pauses.next_pause()).await;
    }
}

fn unanswered(node: &Node, disk: u64, error: &RpcError) -> Error {
    if let Some(denial) = error.denial() {
        return Error::Denied(denial.to_owned());
    }
    let reason = format!("{} does not respond: {error}; start it, and run the command again", name_of(node));
    Error::DiskNotRecovered(disk, reason)
}
