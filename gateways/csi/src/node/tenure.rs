//! Enforces ReadWriteOnce (decision 33). Only a starting pod begins a tenure; mounts and their recoveries can only continue it.

use std::io::ErrorKind;
use std::sync::Arc;

use holdfast_client::Error::Refused;
use holdfast_proto::control::Volume;
use holdfast_proto::meta::{Code, Tenure};

use super::events::Reason;
use super::mounts;
use super::sharing::hosts_of_mounts;
use super::staging::Stager;
use crate::cluster::{Cluster, Secrets};
use crate::error::{Error, Result};
use crate::names::VolumeHandle;
use crate::parameters::is_undecided;
use crate::wire::{PublishRequest, Staged};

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

    /// Of the plugin's own sessions.
    fn description(&self) -> String {
        format!("the CSI plugin of node {}", self.config.node_id)
    }

    /// Opens a session. Returns `false` if the tenure has ended.
    async fn join(&self, cluster: &Cluster, volume: &Volume, tenure: Tenure) -> Result<bool> {
        match cluster.open_as(volume, self.description(), Some(tenure)).await {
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
        let is_mounted = mounts::at(&staged.path)?.is_some();
        if is_mounted || !staged.targets.is_empty() {
            // Healing would fail until a new pod takes the volume back. Republishing binds them again after that.
            staged.targets.clear();
            self.records.put(staged)?;
            if is_mounted {
                mounts::abort(&staged.path)?;
            }
            let text = "another node has taken over, or the mount was evicted; delete its pods on this node";
            self.events.report(Reason::MountFenced, &staged.volume_id, text);
        }
        Ok(())
    }

    /// Ends a mount that was `seen` to be fenced, unless a pod has begun a new tenure since.
    pub(super) fn end_if_still_fenced(&self, seen: &Staged) -> Result<()> {
        let unchanged = self.records.get(&seen.path)?.filter(|it| it.tenure == seen.tenure);
        unchanged.map_or(Ok(()), |mut it| self.end_fenced(&mut it))
    }

    /// Asks the cluster, for a mount that has no process to ask.
    pub(super) async fn has_tenure_ended(&self, staged: &Staged) -> Result<bool> {
        let Some(token @ 1..) = staged.tenure else { return Ok(false) };
        let cluster = self.cluster_of(&staged.path)?;
        let volume = cluster.find(&staged.volume_id.parse()?).await?;
        let lasts = self.join(&cluster, &volume, Tenure { token, begins: false }).await?;
        cluster.close_sessions().await;
        Ok(!lasts)
    }

    /// Reports a volume that several nodes use although it is ReadWriteOnce. It runs in the background, so that an outage delays no pod.
    pub(super) fn watch_sharing(self: &Arc<Self>, request: &PublishRequest, staging: &str) {
        let is_undecided = is_undecided(&request.volume_context, request.volume_capability.as_slice());
        if !is_undecided || !self.sharing_checks.take_turn(&request.target_path) {
            return;
        }
        let (stager, staging) = (Arc::clone(self), staging.to_owned());
        tokio::spawn(async move {
            // A restricted credential may not list clients, and a directory of a volume cannot be enforced.
            if let Err(error) = stager.check_sharing(&staging).await {
                tracing::debug!(staging, %error, "cannot check which nodes use a volume");
            }
        });
    }

    async fn check_sharing(&self, staging: &str) -> Result<()> {
        let Some(staged) = self.records.get(staging)?.filter(|it| it.tenure.is_none()) else { return Ok(()) };
        let cluster = self.cluster_of(staging)?;
        let volume = cluster.find(&staged.volume_id.parse::<VolumeHandle>()?.whole()?).await?;
        let sessions = cluster.open_as(&volume, self.description(), None).await?.sessions().await;
        cluster.close_sessions().await;
        let sessions = sessions?;
        let hosts = Vec::from_iter(hosts_of_mounts(&sessions));
        if hosts.len() > 1 {
            let text = format!(
                "it is ReadWriteOnce, but mounted on {}; to limit it to one node, add enforceReadWriteOnce to the mountOptions \
                 of its PersistentVolume, and restart its pods",
                hosts.join(" and ")
            );
            self.events.report(Reason::VolumeShared, &staged.volume_id, &text);
        }
        Ok(())
    }

    /// Hangs with the mount, but not beyond the loss of its process.
    pub(super) async fn is_fenced(&self, staged: &Staged) -> bool {
        if staged.tenure.is_none() {
            return false;
        }
        tokio::select! {
            biased;
            () = self.holder.orphaned(&staged.path) => false,
            space = mounts::space(&staged.path) => {
                matches!(space, Err(Error::Io(_, cause)) if cause.kind() == ErrorKind::StaleNetworkFileHandle)
            }
        }
    }
}
