//! Changes of a volume that involve both the volume managers and its table.

use holdfast_proto::control::{self as rpc, Volume};

use crate::client::{Admin, body};
use crate::error::Result;
use crate::table::Table;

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

    /// Refuses a volume with retained versions.
    pub async fn delete_volume(&self, request: rpc::DeleteVolumeRequest) -> Result<rpc::DeleteVolumeResponse> {
        let attempt = || async { body(self.rpc.clone().delete_volume(request.clone()).await) };
        Box::pin(Table::discard(self, &request.name, attempt)).await
    }
}
