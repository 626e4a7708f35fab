//! Changes of a volume that involve both the volume managers and its table.

use std::time::Duration;

use holdfast_control::retry_while;
use holdfast_proto::control::{self as rpc, Volume};

use crate::client::{Admin, body};
use crate::error::{Error, Result};
use crate::table::Table;

/// Longest wait for the volume managers to learn that the last lock has ended.
const REPORT_TIMEOUT: Duration = Duration::from_secs(30);
const REPORT_PAUSE: Duration = Duration::from_millis(200);

impl Admin {
    /// Changes a volume's settings. A new quota applies to all mounts when this returns.
    pub async fn set_volume(&self, request: rpc::SetVolumeRequest) -> Result<Volume> {
        let sets_quota = request.quota_bytes.is_some();
        let volume = body(self.rpc.clone().set_volume(request).await)?;
        if sets_quota {
            Box::pin(Table::await_quota(self, &volume)).await?;
        }
        Ok(volume)
    }

    /// Refuses a volume with retained versions. The volume managers learn of those only by heartbeats, so the table is asked first.
    pub async fn delete_volume(&self, request: rpc::DeleteVolumeRequest) -> Result<rpc::DeleteVolumeResponse> {
        let limit = match Box::pin(Table::try_locked_count(self, &request.name)).await {
            Some(0) => REPORT_TIMEOUT,
            Some(_) => return Err(Error::retained(&request.name)),
            None => Duration::ZERO,
        };
        let attempt = || async { body(self.rpc.clone().delete_volume(request.clone()).await) };
        retry_while(limit, REPORT_PAUSE, attempt, |outcome| outcome.as_ref().is_err_and(Error::is_retained)).await
    }
}
