//! Requests to the volume managers. `holdfast-control` finds one that answers, and repeats a request whose response was lost.

use std::time::Duration;

use backon::Retryable;
use futures::future::BoxFuture;
use holdfast_common::Backoff;
use holdfast_control::{Patient, Volmgrs, poll_until};
use holdfast_proto::control::admin_client::AdminClient;
use holdfast_proto::control::{self as rpc, Cluster, Healing, Node, Task, Volume};
use holdfast_proto::duty::{ListDutiesRequest, Reporter};
use holdfast_proto::recovery::recovery_client::RecoveryClient;
use holdfast_proto::recovery::{AdoptRequest, Backup, BackupRequest};
use holdfast_proto::security::security_client::SecurityClient;
use holdfast_security::Keyring;
use holdfast_transport::{Client, ClientLimits, Identity};
use tonic::Code;

use crate::error::{Error, Result};

/// Creating a volume may take 20 s.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// Volumes in one response. The volume manager answers no heartbeat while it builds one.
const PAGE_VOLUMES: u32 = 1024;
/// A backup takes about 800 bytes per volume.
const BACKUP_BYTES_MAX: usize = 2 << 30;
/// The description of a cluster lists every disk, and that of its keys every policy.
const RESPONSE_BYTES_MAX: usize = 256 << 20;
/// How long a membership change is retried: the leader may be the one that is being removed.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(30);

/// A connection to the volume managers of a cluster.
#[derive(Clone, Debug)]
pub struct Admin {
    pub(crate) rpc: AdminClient<Patient>,
    pub(crate) security: SecurityClient<Patient>,
    recovery: RecoveryClient<Patient>,
    pub(crate) keyring: Keyring,
    pub(crate) addresses: String,
    /// Shared with the channel.
    volmgrs: Volmgrs,
}

macro_rules! requests {
    ($($(#[$doc:meta])* $name:ident($request:ident) -> $response:ty;)*) => {$(
        $(#[$doc])*
        #[doc = concat!("Sends a [`rpc::", stringify!($request), "`].")]
        pub fn $name(&self, request: rpc::$request) -> BoxFuture<'_, Result<$response>> {
            Box::pin(async move { body(self.rpc.clone().$name(request).await) })
        }
    )*};
}

impl Admin {
    /// Connects to the first of `HOST[:PORT][,HOST...]` that answers.
    pub async fn connect(addresses: &str, keyring: &Keyring) -> Result<Self> {
        let volmgrs = addresses.parse::<Volmgrs>()?.with_keyring(keyring);
        let channel = volmgrs.patient(REQUEST_TIMEOUT).await?;
        let security = SecurityClient::new(channel.clone()).max_decoding_message_size(RESPONSE_BYTES_MAX);
        let recovery = RecoveryClient::new(channel.clone()).max_decoding_message_size(BACKUP_BYTES_MAX);
        let rpc = AdminClient::new(channel).max_decoding_message_size(RESPONSE_BYTES_MAX);
        Ok(Self { rpc, security, recovery, keyring: keyring.clone(), addresses: addresses.to_owned(), volmgrs })
    }

    requests! {
        /// Creates a volume, and waits until it can be mounted.
        create_volume(CreateVolumeRequest) -> Volume;
        /// Changes a volume's classes or compression. Existing data is converted in the background.
        change_storage(ChangeStorageRequest) -> Volume;
        /// Starts to change the number of a volume's metadata replicas.
        set_replicas(SetReplicasRequest) -> Volume;
        /// Labels all the named disks, or none.
        label_disks(LabelDisksRequest) -> Cluster;
        /// A volume's own credentials may ask only by its id.
        show_volume(ShowVolumeRequest) -> Volume;
        restore_volume(RestoreVolumeRequest) -> rpc::RestoreVolumeResponse;
        set_healing(SetHealingRequest) -> Healing;
        require_level(RequireLevelRequest) -> Cluster;
        label_node(LabelNodeRequest) -> Node;
        remove_node(RemoveNodeRequest) -> Node;
        drain(DrainRequest) -> Task;
        cancel_task(CancelTaskRequest) -> Task;
    }

    /// Prepares the cluster for a shutdown, or cancels that. Repeat it to see the progress.
    pub async fn shutdown(&self, cancel: bool) -> Result<rpc::ShutdownProgress> {
        body(self.rpc.clone().shutdown(rpc::ShutdownRequest { cancel, ..Default::default() }).await)
    }

    /// The cluster and its nodes.
    pub fn cluster(&self) -> BoxFuture<'_, Result<Cluster>> {
        Box::pin(async move { Ok(self.rpc.clone().show_cluster(rpc::ShowClusterRequest {}).await?.into_inner()) })
    }

    /// The cluster once it satisfies `is_done`, or after `limit`.
    pub async fn await_cluster(&self, limit: Duration, is_done: impl Fn(&Cluster) -> bool) -> Result<Cluster> {
        poll_until(Backoff::PROMPT.within(limit), || self.cluster(), is_done).await
    }

    /// The cluster state, with the CA keys.
    pub async fn backup(&self) -> Result<Backup> {
        body(self.recovery.clone().take_backup(BackupRequest {}).await)
    }

    /// Adopts or discards a volume that only its metanodes know, and returns its name.
    pub async fn adopt(&self, request: AdoptRequest) -> Result<String> {
        Ok(body(self.recovery.clone().adopt(request).await)?.name)
    }

    /// All volumes.
    pub async fn volumes(&self) -> Result<Vec<Volume>> {
        Ok(self.list_volumes(rpc::ListVolumesRequest::default()).await?.volumes)
    }

    /// At least the volumes that have a state of deduplication, or a purge rule.
    pub async fn volumes_with_jobs(&self) -> Result<Vec<Volume>> {
        Ok(self.list_volumes(rpc::ListVolumesRequest { only_with_jobs: true, ..Default::default() }).await?.volumes)
    }

    /// All pages of a listing.
    pub(crate) fn list_volumes(
        &self,
        query: rpc::ListVolumesRequest,
    ) -> BoxFuture<'_, Result<rpc::ListVolumesResponse>> {
        Box::pin(async move {
            let (mut all, mut from) = (rpc::ListVolumesResponse::default(), 0);
            loop {
                let request = rpc::ListVolumesRequest { from, limit: PAGE_VOLUMES, ..query.clone() };
                let page = self.rpc.clone().list_volumes(request).await?.into_inner();
                all.volumes.extend(page.volumes);
                all.remainders.extend(page.remainders);
                if page.next <= from {
                    return Ok(all);
                }
                from = page.next;
            }
        })
    }

    /// The volume with this name.
    pub async fn volume(&self, name: &str) -> Result<Volume> {
        let request = rpc::ShowVolumeRequest { name: name.to_owned(), ..Default::default() };
        Ok(self.rpc.clone().show_volume(request).await?.into_inner())
    }

    /// A volume as a mount sees it. A client's credential gets its own, whatever the name.
    pub async fn mountable_volume(&self, name: &str) -> Result<Volume> {
        let request = rpc::ShowVolumeRequest { name: name.to_owned(), ..Default::default() };
        Ok(self.addresses.parse::<Volmgrs>()?.with_keyring(&self.keyring).look_up(&request).await?)
    }

    /// All drain tasks.
    pub async fn drains(&self) -> Result<Vec<Task>> {
        Ok(body(self.rpc.clone().list_tasks(rpc::ListTasksRequest {}).await)?.tasks)
    }

    /// The reports of all background duties.
    pub async fn duties(&self) -> Result<Vec<Reporter>> {
        let (mut reporters, mut from) = (Vec::new(), 0);
        loop {
            let page = body(self.rpc.clone().list_duties(ListDutiesRequest { from, limit: PAGE_VOLUMES }).await)?;
            reporters.extend(page.reporters);
            if page.next <= from {
                return Ok(reporters);
            }
            from = page.next;
        }
    }

    /// Starts to move a metanode's replicas, and returns the names of their volumes. If the request names no volume, the metanode is
    /// also marked as leaving: as the emptiest one it would otherwise receive replicas again.
    pub async fn replace_metanode(&self, request: rpc::ReplaceMetanodeRequest) -> Result<Vec<String>> {
        let (node, leaves) = (request.node, request.volume.is_empty());
        let volumes = self.rpc.clone().replace_metanode(request).await?.into_inner().volumes;
        if leaves {
            self.label_node(rpc::LabelNodeRequest { node, leaving: Some(true), ..Default::default() }).await?;
        }
        Ok(volumes)
    }

    /// Adds and removes volume managers, and waits for the change. The request is idempotent.
    pub async fn change_volmgrs(&self, request: rpc::ChangeVolmgrsRequest) -> Result<Cluster> {
        let mut staying = Vec::new();
        if !request.remove.is_empty() {
            // The one that answers now may be removed, and then stops before the change has ended.
            let nodes = self.cluster().await.map(|it| it.nodes).unwrap_or_default();
            let is_member = |it: &Node| it.part() != rpc::VolmgrPart::Waiting || request.add.contains(&it.node);
            let stays = |it: &Node| it.alive && is_member(it) && !request.remove.contains(&it.node);
            staying.extend(nodes.into_iter().filter(stays).map(|it| it.address));
            self.volmgrs.suggest(&staying);
        }
        staying.push(self.addresses.clone());
        let addresses = staying.join(",");
        let change = || async {
            let mut fresh = Self::connect(&addresses, &self.keyring).await?;
            Ok(fresh.rpc.change_volmgrs(request.clone()).await?.into_inner())
        };
        change
            .retry(Backoff::STEADY.within(CHANGE_TIMEOUT))
            .when(|it| matches!(it, Error::Volmgr(Code::Unavailable, _)))
            .await
    }
}

/// A client for the metanodes and datanodes of the cluster with this ID.
pub(crate) fn transport(cluster: &str, keyring: Keyring) -> Result<Client> {
    let cluster = cluster.parse().map_err(|_| Error::BadResponse("cluster ID"))?;
    Ok(Client::with_keyring(Identity { cluster }, keyring, ClientLimits::default()))
}

pub(crate) fn body<T>(response: Result<tonic::Response<T>, tonic::Status>) -> Result<T> {
    Ok(response?.into_inner())
}

/// Repeats a query once a second, and tolerates a restart of the volume manager.
#[derive(Debug, Default)]
pub struct Poller {
    has_polled: bool,
}

impl Poller {
    const INTERVAL: Duration = Duration::from_secs(1);
    const OUTAGE_MAX: Duration = Duration::from_secs(120);

    /// The next response.
    pub async fn next<T, F: Future<Output = Result<T>>>(&mut self, query: impl Fn() -> F) -> Result<T> {
        if std::mem::replace(&mut self.has_polled, true) {
            tokio::time::sleep(Self::INTERVAL).await;
        }
        query.retry(Backoff::STEADY.within(Self::OUTAGE_MAX)).when(|error| !matches!(error, Error::Denied(_))).await
    }
}
