//! Export holds, which protect the chunks of an export from repacking.

use std::convert::Infallible;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use holdfast_common::{ChunkId, random_bytes};
use holdfast_proto::control::Volume;
use holdfast_proto::meta::Code;
use holdfast_proto::meta::change_hold::Change;

use super::error::{Error, Result};
use crate::client::Admin;
use crate::table::Table;

/// Between attempts to close the hold of a long export.
const CLOSE_INTERVAL: Duration = Duration::from_secs(1800);

/// A hold that covers all chunks. It expires within two hours unless it is closed.
pub(super) struct OpenHold {
    table: Table,
    id: u64,
    /// The lowest limit that the table may have been given.
    below: ChunkId,
}

impl OpenHold {
    pub(super) async fn open(admin: &Admin, volume: &Volume, duration: Duration) -> Result<Self> {
        let id = u64::from_le_bytes(random_bytes().map_err(|error| Error::NoHold(error.to_string()))?);
        let (mut table, duration_ms) =
            (Table::of(admin, volume)?, u64::try_from(duration.as_millis()).unwrap_or(u64::MAX));
        let reason = match table.change_hold(id, Change::OpenMs(duration_ms)).await? {
            Code::Ok => return Ok(Self { table, id, below: ChunkId(u64::MAX) }),
            Code::TooBig => "the volume has too many holds (see 'holdfast volume release-hold')",
            _ => "holds require all metanodes of the volume to be upgraded",
        };
        Err(Error::NoHold(reason.to_owned()))
    }

    /// Limits the hold to the chunks below an ID, and returns its own ID.
    pub(super) async fn close(&mut self, below: ChunkId) -> Result<u64> {
        // The export began again after a failover, and has chunks that the hold does not cover.
        if below > self.below {
            return Err(Error::HoldEnded);
        }
        self.below = below;
        let code = self.table.change_hold(self.id, Change::CloseBelow(below.0)).await?;
        if code == Code::Ok { Ok(self.id) } else { Err(Error::HoldEnded) }
    }

    /// Closes the hold of a long export before it expires. A short one that is killed leaves an open hold, which ends sooner.
    pub(super) async fn close_in_time(&mut self, next_chunk: &AtomicU64) -> Infallible {
        loop {
            tokio::time::sleep(CLOSE_INTERVAL).await;
            if let below @ 1.. = next_chunk.load(Ordering::Relaxed) {
                // The final close reports a lasting failure.
                let _ = self.close(ChunkId(below)).await;
            }
        }
    }

    /// Ignores a failure: the hold expires anyway.
    pub(super) async fn abandon(mut self) {
        let _ = self.table.release_hold(self.id).await;
    }
}
