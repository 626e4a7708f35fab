//! The Controller service. All its state is in the cluster, so it can be killed at any time.

mod index;
mod provision;
mod snapshots;
mod volumes;

use std::sync::Arc;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use holdfast_mirror::Job;
use tokio::net::UnixListener;
use tonic::codegen::Service as _;
use tonic::{Request, Response};

use self::provision::{Order, Provisioner};
use crate::capability::Capability;
use crate::cluster::{Access, Cluster, Secrets};
use crate::error::{Error, Result, optional, required};
use crate::identity::{features, with_identity};
use crate::names::{Prefix, SnapshotHandle, VolumeHandle, snapshot_name};
use crate::operations::Operations;
use crate::parameters::{self, Capacity};
use crate::server::{self, Reply};
use crate::wire::controller_server::{Controller, ControllerServer};
use crate::wire::{self, Empty};

const VOLUMES: i32 = 1;
const SNAPSHOTS: i32 = 5;
const SNAPSHOT_LISTS: i32 = 6;
const CLONES: i32 = 7;
const EXPANSION: i32 = 9;

/// Serves until the future is dropped. `new_job` is called for each copy.
pub async fn serve(listener: UnixListener, driver: String, access: Access, prefix: Prefix, new_job: fn() -> Job) {
    let operations = Arc::<Operations>::default();
    let provisioner = Arc::new(Provisioner::new(Arc::clone(&operations), new_job));
    let service = ControllerServer::new(Service { access, prefix, operations, provisioner });
    server::serve(listener, with_identity(driver, move |request| service.clone().call(request))).await;
}

struct Service {
    access: Access,
    prefix: Prefix,
    operations: Arc<Operations>,
    provisioner: Arc<Provisioner>,
}

impl Service {
    /// Runs an operation with the credential in `secrets`, and then closes its sessions.
    async fn run<T: Send + 'static>(
        &self,
        name: String,
        secrets: Secrets,
        work: impl FnOnce(&Cluster) -> BoxFuture<'_, Result<T>> + Send + 'static,
    ) -> Reply<T> {
        let cluster = self.access.cluster(self.access.credential(&secrets)?)?;
        let operation = async move {
            let outcome = work(&cluster).await;
            cluster.close_sessions().await;
            outcome
        };
        self.operations.run(&name, operation.boxed()).await
    }
}

#[tonic::async_trait]
impl Controller for Service {
    async fn controller_get_capabilities(&self, _: Request<Empty>) -> Reply<wire::Features> {
        Ok(features(&[VOLUMES, SNAPSHOTS, SNAPSHOT_LISTS, CLONES, EXPANSION]))
    }

    async fn create_volume(&self, request: Request<wire::CreateVolumeRequest>) -> Reply<wire::CreatedVolume> {
        let (request, provisioner) = (request.into_inner(), Arc::clone(&self.provisioner));
        let order = Order::check(&self.prefix, &request)?;
        let volume_context = parameters::attributes(&request.parameters, &request.volume_capabilities)?;
        let created =
            self.run(order.name.clone(), request.secrets, |cluster| provisioner.provide(cluster, order).boxed());
        let volume = created.await?.into_inner();
        let volume = wire::Volume {
            capacity_bytes: parameters::signed(volume.quota_bytes),
            volume_id: VolumeHandle::provisioned(volume.name, volume.volume).to_string(),
            volume_context,
            content_source: request.volume_content_source,
        };
        Ok(Response::new(wire::CreatedVolume { volume: Some(volume) }))
    }

    async fn delete_volume(&self, request: Request<wire::DeleteRequest>) -> Reply<Empty> {
        let wire::DeleteRequest { id, secrets } = request.into_inner();
        match optional(id.parse::<VolumeHandle>())?.filter(VolumeHandle::is_provisioned) {
            Some(handle) => {
                self.run(handle.name.clone(), secrets, |cluster| volumes::delete(cluster, handle).boxed()).await
            }
            None => Ok(Response::new(Empty {})),
        }
    }

    async fn validate_volume_capabilities(&self, request: Request<wire::ValidateRequest>) -> Reply<wire::Validation> {
        let wire::ValidateRequest { volume_id, volume_capabilities, secrets } = request.into_inner();
        let (confirmed, message) = match Capability::check_all(&volume_capabilities) {
            Ok(()) => (Some(wire::Confirmed { volume_capabilities }), String::new()),
            Err(error @ Error::Missing(_)) => return Err(error.into()),
            Err(error) => (None, error.to_string()),
        };
        self.access.cluster(self.access.credential(&secrets)?)?.find(&volume_id.parse()?).await?;
        Ok(Response::new(wire::Validation { confirmed, message }))
    }

    async fn controller_expand_volume(&self, request: Request<wire::ExpandRequest>) -> Reply<wire::Expansion> {
        let wire::ExpandRequest { volume_id, capacity_range, secrets } = request.into_inner();
        let capacity = Capacity::check(capacity_range.ok_or(Error::Missing("capacity range"))?)?;
        let handle = volume_id.parse::<VolumeHandle>()?.whole()?;
        self.run(handle.name.clone(), secrets, move |cluster| volumes::expand(cluster, handle, capacity).boxed()).await
    }

    async fn create_snapshot(&self, request: Request<wire::CreateSnapshotRequest>) -> Reply<wire::SnapshotEntry> {
        let (request, index) = (request.into_inner(), self.prefix.index());
        if let Some((name, _)) = parameters::own(&request.parameters).next() {
            return Err(Error::invalid("parameter", name, "no parameters for snapshots").into());
        }
        let name = snapshot_name(required("name", &request.name)?);
        let handle = SnapshotHandle { volume: request.source_volume_id.parse::<VolumeHandle>()?.whole()?, name };
        let volume = handle.volume.name.clone();
        self.run(volume, request.secrets, |cluster| snapshots::create(cluster, index, handle).boxed()).await
    }

    async fn delete_snapshot(&self, request: Request<wire::DeleteRequest>) -> Reply<Empty> {
        let (wire::DeleteRequest { id, secrets }, index) = (request.into_inner(), self.prefix.index());
        let Some(handle) = optional(id.parse::<SnapshotHandle>())? else { return Ok(Response::new(Empty {})) };
        self.run(handle.volume.name.clone(), secrets, |cluster| snapshots::delete(cluster, index, handle).boxed()).await
    }

    async fn list_snapshots(&self, request: Request<wire::ListSnapshotsRequest>) -> Reply<wire::SnapshotPage> {
        let (request, index) = (request.into_inner(), self.prefix.index());
        let name = format!("list {} {}", request.source_volume_id, request.snapshot_id);
        self.run(name, request.secrets.clone(), |cluster| snapshots::list(cluster, index, request).boxed()).await
    }
}
