//! The Node service. Staging mounts a volume once per node, and publishing binds that mount into a pod.

mod events;
mod fs_group;
mod healing;
mod mounts;
mod program;
mod publishing;
mod records;
mod republishing;
mod sharing;
mod staging;
mod stats;
mod targets;
mod tenure;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use tokio::net::UnixListener;
use tonic::codegen::Service as _;
use tonic::{Request, Response};

pub use self::fs_group::FsGroup;
use self::staging::Stager;
use crate::cluster::Access;
use crate::error::{Result, required};
use crate::identity::{features, with_identity};
use crate::operations::Operations;
use crate::server::{self, Reply};
use crate::wire::node_server::{Node, NodeServer};
use crate::wire::{self, Empty, VolumePath};

const STAGING: i32 = 1;
const STATISTICS: i32 = 2;
const CONDITION: i32 = 4;
const MOUNT_GROUP: i32 = 6;
/// A pod has 30 s to stop.
const LINGER_MAX: Duration = Duration::from_secs(25);
/// Far longer than a backoff, because each attempt may interrupt a running mount.
const UPGRADE_RETRY_INTERVAL: Duration = Duration::from_secs(300);

/// Settings of a node plugin. The mounter must see both directories at the same absolute paths.
pub struct Config {
    /// The node's name in Kubernetes.
    pub node_id: String,
    /// Has the mounter's socket, and receives a copy of this binary.
    pub mounter_dir: PathBuf,
    /// Has the credentials and options of staged volumes.
    pub run_dir: PathBuf,
    /// Whether existing mounts are handed over to this binary.
    pub upgrades_mounts: bool,
    /// Which files get a pod's `fsGroup`.
    pub fs_group: FsGroup,
}

/// A node plugin.
#[derive(Clone)]
pub struct Plugin {
    stager: Arc<Stager>,
    operations: Arc<Operations>,
}

impl Plugin {
    /// Prepares the directories. Blocks.
    pub fn new(config: Config, access: Access) -> Result<Self> {
        Ok(Self { stager: Arc::new(Stager::new(config, access)?), operations: Arc::default() })
    }

    /// Serves until `stop` completes, and then for a limited time while mounts wait for a mounter. Other mounts are not affected.
    pub async fn serve(self, listener: UnixListener, driver: String, stop: impl Future<Output = ()>) {
        let service = NodeServer::new(self.clone());
        let upgrading = async {
            while self.stager.config.upgrades_mounts && !self.upgrade_mounts().await {
                tokio::time::sleep(UPGRADE_RETRY_INTERVAL).await;
            }
        };
        let serving = server::serve(listener, with_identity(driver, move |request| service.clone().call(request)));
        let (holder, healing) = (&self.stager.holder, healing::run(&self.stager, &self.operations));
        tokio::select! {
            _ = futures::future::join4(serving, upgrading, holder.serve(), healing) => {}
            () = stop.then(|()| holder.close(LINGER_MAX)) => {}
        }
        self.stager.events.flush().await;
    }

    /// One at a time, because a handover briefly needs memory for two workers. Returns whether all have succeeded.
    async fn upgrade_mounts(&self) -> bool {
        let listed =
            self.stager.records.all().inspect_err(|error| tracing::warn!(%error, "cannot list staged volumes"));
        let mut is_done = listed.is_ok();
        for wire::Staged { volume_id, path, .. } in listed.unwrap_or_default() {
            if let Err(status) = self.run(volume_id.clone(), |stager| stager.upgrade(path)).await {
                tracing::warn!(volume_id, error = status.message(), "cannot upgrade a mount");
                is_done = false;
            }
        }
        is_done
    }

    async fn run<F>(&self, volume_id: String, work: impl FnOnce(Arc<Stager>) -> F) -> Reply<Empty>
    where
        F: Future<Output = Result<()>> + Send + 'static,
    {
        let done = self.operations.run(required("volume ID", &volume_id)?, work(Arc::clone(&self.stager)).boxed());
        Ok(done.await?.map(|()| Empty {}))
    }
}

#[tonic::async_trait]
impl Node for Plugin {
    async fn node_get_capabilities(&self, _: Request<Empty>) -> Reply<wire::Features> {
        Ok(features(&[STAGING, STATISTICS, CONDITION, MOUNT_GROUP]))
    }

    async fn node_get_info(&self, _: Request<Empty>) -> Reply<wire::NodeInfo> {
        Ok(Response::new(wire::NodeInfo { node_id: self.stager.config.node_id.clone() }))
    }

    async fn node_stage_volume(&self, request: Request<wire::StageRequest>) -> Reply<Empty> {
        let request = request.into_inner();
        self.run(request.volume_id.clone(), |stager| stager.stage(request)).await
    }

    async fn node_unstage_volume(&self, request: Request<VolumePath>) -> Reply<Empty> {
        let request = request.into_inner();
        self.run(request.volume_id.clone(), |stager| stager.unstage(request)).await
    }

    async fn node_publish_volume(&self, request: Request<wire::PublishRequest>) -> Reply<Empty> {
        let request = request.into_inner();
        self.run(request.volume_id.clone(), |stager| publishing::publish(stager, request)).await
    }

    async fn node_unpublish_volume(&self, request: Request<VolumePath>) -> Reply<Empty> {
        let request = request.into_inner();
        self.run(request.volume_id.clone(), |stager| publishing::unpublish(stager, request)).await
    }

    async fn node_get_volume_stats(&self, request: Request<VolumePath>) -> Reply<wire::Stats> {
        Ok(Response::new(stats::of(&self.stager, request.get_ref()).await?))
    }
}
