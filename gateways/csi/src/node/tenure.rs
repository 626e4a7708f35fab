//! Enforces ReadWriteOnce (decision 112). Only a starting pod begins a tenure; mounts and their recoveries can only continue it.

use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use holdfast_client::Error::Refused;
use holdfast_proto::control::Volume;
use holdfast_proto::meta::{Code, Tenure};

use super::events::Reason;
use super::mounts;
use super::staging::Stager;
use crate::cluster::{Cluster, Secrets};
use crate::error::{Error, Result};
use crate::names::VolumeHandle;
use crate::operations::Operations;
use crate::wire::Staged;

const SWEEP_INTERVAL: Duration = Duration::from_secs(15);

impl Stager {
    /// Like [`Self::ensure_mounted`], but it takes over an exclusive volume that no other node uses.
    pub(super) async fn mount_for_pod(&self, mut staged: Staged, secrets: &Secrets) -> Result<()> {
        let Some(token) = staged.tenure else { return self.ensure_mounted(staged, secrets).await };
        let handle = staged.volume_id.parse::<VolumeHandle>()?.whole()?;
        self.update_credential(&staged.path, &handle, secrets).await?;
        let cluster = self.cluster_of(&staged.path)?;
        let volume = cluster.find(&handle).await?;
        // The plugin's session holds the volume until the mount has its own.
        if token == 0 || !self.join(&cluster, &volume, Tenure { token, begins: false }).await? {
            self.end_fenced(&mut staged)?;
            let token = u64::from_le_bytes(holdfast_common::random_bytes().map_err(Error::at("getrandom"))?).max(1);
            self.join(&cluster, &volume, Tenure { token, begins: true }).await?;
            staged.tenure = Some(token);
        }
        let outcome = self.ensure_mounted(staged, secrets).await;
        cluster.close_sessions().await;
        outcome
    }

    /// Opens a session. Returns `false` if the tenure has ended.
    async fn join(&self, cluster: &Cluster, volume: &Volume, tenure: Tenure) -> Result<bool> {
        let description = format!("the CSI plugin of node {}", self.config.node_id);
        match cluster.open_as(volume, description, Some(tenure)).await {
            Err(Error::Volume(holdfast_mirror::Error::Volume(cause))) => match cause {
                Refused { code: Code::Stale, .. } => Ok(false),
                Refused { code: Code::Exists, detail } => Err(Error::Held(detail)),
                Refused { code: Code::NotSupported, .. } => Err(Error::NoTenures),
                other => Err(other.into()),
            },
            other => other.map(|_| true),
        }
    }

    /// Must precede a new token. A keeper with that token could otherwise continue this mount, and its open files.
    fn end_fenced(&self, staged: &mut Staged) -> Result<()> {
        self.holder.abandon(&staged.path);
        if mounts::at(&staged.path)?.is_some() {
            // Healing would fail until a new pod takes the volume back. Republishing binds them again after that.
            staged.targets.clear();
            self.records.put(staged)?;
            mounts::abort(&staged.path)?;
            let text = "another node has taken over, or the mount was evicted; delete its pods on this node";
            self.events.report(Reason::MountFenced, &staged.volume_id, text);
        }
        Ok(())
    }
}

/// Never returns. A restarted kubelet would fail on a fenced staging mount before it calls the plugin.
pub(super) async fn end_fenced_mounts(stager: &Arc<Stager>, operations: &Arc<Operations>) {
    loop {
        for staged in stager.records.all().unwrap_or_default() {
            // This may hang, so it does not take the volume's turn.
            if staged.tenure.is_none() || stager.holder.is_orphan(&staged.path) || !is_fenced(&staged.path).await {
                continue;
            }
            let (stager, Staged { volume_id, path, tenure, .. }) = (Arc::clone(stager), staged);
            let ending = async move {
                let unchanged = stager.records.get(&path)?.filter(|it| it.tenure == tenure);
                unchanged.map_or(Ok(()), |mut it| stager.end_fenced(&mut it))
            };
            if let Err(status) = operations.run(&volume_id, ending.boxed()).await {
                tracing::warn!(volume_id, error = status.message(), "cannot end a fenced mount");
            }
        }
        tokio::time::sleep(SWEEP_INTERVAL).await;
    }
}

async fn is_fenced(path: &str) -> bool {
    matches!(mounts::space(path).await, Err(Error::Io(_, cause)) if cause.kind() == ErrorKind::StaleNetworkFileHandle)
}
