//! Chooses the source of a read, and answers the members of cache groups that want only checksums (decision 44).

use std::time::Instant;

use bytes::Bytes;
use holdfast_proto::data::{ReadShardsRequest, ReadShardsResponse};
use holdfast_transport::{Cancellation, Refusal, Reply};

use super::DataService;
use crate::protocol::{self, Denied, ReadPlan};

fn reply((response, body): (ReadShardsResponse, Vec<Bytes>), checksums_only: bool) -> Reply {
    Reply::with_body(&response, if checksums_only { Vec::new() } else { body })
}

impl DataService {
    pub(super) async fn read_from_disks(
        &self,
        request: ReadShardsRequest,
        deadline: Instant,
        cancellation: &Cancellation,
    ) -> Result<Reply, Refusal> {
        let checksums_only = request.checksums_only;
        let read = match request.excerpts.is_empty() {
            true if checksums_only => Box::pin(self.read_checksums(request)).await?,
            true => self.read(request, cancellation).await?,
            false => Box::pin(self.read_excerpts(request, deadline, cancellation)).await?,
        };
        Ok(reply(read, checksums_only))
    }

    pub(super) async fn read_from_store(
        &self,
        request: ReadShardsRequest,
        deadline: Instant,
        cancellation: &Cancellation,
    ) -> Result<Reply, Refusal> {
        let checksums_only = request.checksums_only;
        if checksums_only {
            protocol::plan_read(&request)?;
            if let Some(response) = self.known_checksums.lock().answer(&request.ranges) {
                return Ok(Reply::message(&response));
            }
        }
        let kept = if request.is_for_group { request.ranges.clone() } else { Vec::new() };
        let read = match request.excerpts.is_empty() {
            true => self.tiers.read(request).await?,
            false => Box::pin(self.read_excerpts(request, deadline, cancellation)).await?,
        };
        self.known_checksums.lock().learn(&kept, &read.0);
        Ok(reply(read, checksums_only))
    }

    /// Reads only the headers of the shards.
    async fn read_checksums(&self, request: ReadShardsRequest) -> Result<(ReadShardsResponse, Vec<Bytes>), Refusal> {
        let ReadPlan { mut results, by_disk } = protocol::plan_read(&request)?;
        for (disk, ranges) in by_disk {
            let Ok(disk) = self.disks.find(disk) else { continue };
            let reading = disk.run(move |reader| {
                Vec::from_iter(ranges.into_iter().map(|(number, range)| (number, reader.read_checksums(&range))))
            });
            for (number, result) in reading.await.unwrap_or_default() {
                results[number] = Some(result.map_err(Denied::from));
            }
        }
        Ok(protocol::read_answer(results, false))
    }
}
