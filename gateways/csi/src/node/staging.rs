//! Starts, repairs, upgrades and ends a volume's mount. Its record is written before the mount starts, and removed after it has ended.

use std::sync::Arc;

use holdfast_client_fuse_daemon::processes::{Custody, Holder};
use holdfast_control::EVENT_TARGET;
use holdfast_proto::security::Limits;
use holdfast_security::Credential;

use super::events::{Events, Reason};
use super::program::Program;
use super::records::Records;
use super::sharing::{CLIENT_KEY_PREFIX, Checks};
use super::{Config, mounts};
use crate::capability::Capability;
use crate::cluster::{Access, Cluster, Secrets};
use crate::error::{Error, Result};
use crate::mounter;
use crate::names::{VolumeHandle, digest};
use crate::parameters::{is_exclusive, mount_options};
use crate::wire::{MountRequest, StageRequest, Staged, VolumePath};

/// In the mounter's directory.
const HOLDER_SOCKET: &str = "holder.sock";

pub(super) struct Stager {
    pub(super) config: Config,
    pub(super) records: Records,
    pub(super) holder: Holder,
    pub(super) events: Events,
    pub(super) sharing_checks: Checks,
    access: Access,
    program: Program,
}

impl Stager {
    pub(super) fn new(config: Config, access: Access) -> Result<Self> {
        let program = Program::install(&config.mounter_dir).map_err(Error::at(&config.mounter_dir))?;
        let socket = config.mounter_dir.join(HOLDER_SOCKET);
        let (holder, events) = (Holder::bind(&socket).map_err(Error::at(&socket))?, Events::new(&config.node_id));
        let records = Records::open(&config.run_dir)?;
        Ok(Self { records, config, holder, events, sharing_checks: Checks::default(), access, program })
    }

    pub(super) async fn stage(self: Arc<Self>, request: StageRequest) -> Result<()> {
        let path = mounts::resolve("staging path", &request.staging_target_path)?;
        let mut options = mount_options(&request.volume_context, &request.volume_id)?;
        options.extend(Capability::check(request.volume_capability.as_ref())?.options);
        let (present, is_mounted) = (self.records.get(&path)?, mounts::at(&path)?.is_some());
        let tenure = is_exclusive(&request.volume_context, request.volume_capability.as_slice())?.then_some(0);
        let staged = Staged { volume_id: request.volume_id, path: path.clone(), options, tenure, ..Staged::default() };
        if let Some(present) = present.filter(|it| it.volume_id == staged.volume_id) {
            // A restarted kubelet stages again, with the current options. After a final error it would never unstage.
            if is_mounted && present.options != staged.options {
                tracing::warn!(volume = staged.volume_id, "changed mount options apply only to the next mount");
            }
            let staged =
                if self.holder.is_orphan(&path) { present } else { Staged { options: staged.options, ..present } };
            return self.mount_for_pod(staged, &request.secrets).await.map_err(|it| Error::StillStaged(it.into()));
        }
        if is_mounted {
            return Err(Error::Conflict(path, "volume"));
        }
        self.records.remove(&path)?;
        let outcome = self.mount_for_pod(staged, &request.secrets).await;
        // After a timeout, the mount may still appear.
        if !matches!(outcome, Ok(()) | Err(Error::TimedOut(_))) && mounts::at(&path)?.is_none() {
            self.records.remove(&path)?;
        }
        outcome
    }

    /// Mounts the volume unless its mount is alive. The new keeper continues an orphan if it can.
    pub(super) async fn ensure_mounted(&self, mut staged: Staged, secrets: &Secrets) -> Result<()> {
        let handle: VolumeHandle = staged.volume_id.parse()?;
        self.update_credential(&staged.path, &handle, secrets).await?;
        if self.is_alive(&staged.path).await? {
            return Ok(());
        }
        let file = self.records.credential_file(&staged.path);
        // A mount finds its volume by name, so the ID is checked here.
        let name = self.cluster_of(&staged.path)?.find(&handle).await?.name;
        if name != handle.name && !staged.later_names.contains(&name) {
            staged.later_names.push(name.clone());
        }
        self.records.put(&staged)?;
        let Staged { path: target, mut options, tenure, .. } = staged;
        options.extend(tenure.map(|token| format!("tenure={token}")));
        options.push(format!("credential={}", file.unwrap_or_else(|| "none".into()).display()));
        // With the default key it would fence an earlier mount of this path, which may still be flushing or recovering.
        let key: [u8; 16] = holdfast_common::random_bytes().map_err(Error::at("getrandom"))?;
        options.push(format!("client_key={CLIENT_KEY_PREFIX}{}", digest(&key)));
        options.push(format!("holder={}", self.config.mounter_dir.join(HOLDER_SOCKET).display()));
        let source = format!("{}/{}", self.access.volmgr, handle.path(&name));
        let request = MountRequest { source, target: target.clone(), options };
        // The request of a killed plugin may have won.
        if let Err(error) = mounter::call(&self.config.mounter_dir, request).await
            && !self.is_alive(&target).await?
        {
            return Err(error);
        }
        tracing::info!(target: EVENT_TARGET, "mounted volume {handle}");
        Ok(())
    }

    /// With the credential of the mount at this path.
    pub(super) fn cluster_of(&self, path: &str) -> Result<Cluster> {
        self.access.cluster(self.records.credential_file(path).as_deref().map(Credential::read).transpose()?)
    }

    async fn is_alive(&self, path: &str) -> Result<bool> {
        if mounts::at(path)?.is_none() {
            return Ok(false);
        }
        tokio::select! {
            biased;
            () = self.holder.orphaned(path) => Ok(false),
            space = mounts::space(path) => Ok(space?.is_some()),
        }
    }

    /// A running mount follows the file, and its next worker starts from it. So it is replaced only by a credential that works.
    pub(super) async fn update_credential(&self, path: &str, handle: &VolumeHandle, secrets: &Secrets) -> Result<()> {
        let Some(offered) = self.access.credential(secrets)? else { return Ok(()) };
        if let Some(present) = self.records.credential_file(path).as_deref().map(Credential::read).transpose()? {
            // Only a renewal has the same ID.
            let is_other = present.claims().id != offered.claims().id;
            if present == offered || (is_other && secrets.is_empty()) {
                return Ok(());
            }
            self.access.cluster(Some(offered.clone()))?.find(handle).await?;
            if restrictions(&offered) != restrictions(&present) {
                return Err(Error::OtherRestrictions);
            }
            // Another pod's Secret may not be renewed yet.
            let is_older = offered.claims().issued_s < present.claims().issued_s;
            // The session belongs to the present credential for as long as that is valid.
            if (is_other || is_older) && !self.is_denied(present, handle).await? {
                return Ok(());
            }
        }
        self.records.put_credential(path, &offered)
    }

    async fn is_denied(&self, credential: Credential, handle: &VolumeHandle) -> Result<bool> {
        let found = self.access.cluster(Some(credential))?.find(handle).await;
        Ok(matches!(found, Err(Error::Admin(holdfast_admin::Error::Denied(_)))))
    }

    pub(super) async fn unstage(self: Arc<Self>, request: VolumePath) -> Result<()> {
        let path = mounts::resolve("staging path", &request.path)?;
        if self.records.get(&path)?.is_some_and(|staged| staged.volume_id != request.volume_id) {
            return Ok(());
        }
        if self.holder.custody(&path) == Some(Custody::Crashed) {
            let text = "it was unmounted before its recovery; recent writes may be lost";
            self.events.report(Reason::FlushFailed, &request.volume_id, text);
        }
        self.holder.abandon(&path);
        if let Some(mount) = mounts::at(&path)?
            && self.records.shows(&mount, &request.volume_id)?
        {
            // A running check for dead mounts would keep this one busy.
            if !mounts::becomes_idle(&path).await? {
                mounts::abort(&path)?;
                let text = "it did not respond, and was aborted; writes to files that were not closed may be lost";
                self.events.report(Reason::FlushFailed, &request.volume_id, text);
                return self.records.remove(&path);
            }
            // Unlike umount(2), it waits until all writes are durable.
            if let Err(error) = self.program.run(&["umount", &path]).await {
                if mounts::at(&path)?.is_none() {
                    self.events.report(Reason::FlushFailed, &request.volume_id, &error.to_string());
                }
                return Err(error);
            }
            tracing::info!(target: EVENT_TARGET, "unmounted volume {}", request.volume_id);
        }
        self.records.remove(&path)
    }

    /// Hands a mount over to this binary, if another one serves it.
    pub(super) async fn upgrade(self: Arc<Self>, path: String) -> Result<()> {
        if self.is_alive(&path).await? {
            let outcome = self.program.run(&["upgrade-mount", "--if-changed", &path]).await?;
            tracing::info!(target: EVENT_TARGET, "upgrade-mount: {outcome}");
        }
        Ok(())
    }
}

fn restrictions(credential: &Credential) -> (bool, Limits) {
    credential.claims().client().map(|it| (it.read_only, it.limits.unwrap_or_default())).unwrap_or_default()
}
