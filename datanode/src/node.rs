//! A datanode's life: formatted, started, served, stopped (R28).
//!
//! The first start waits for the volume manager, which gives node and disks their ids and the node the cluster's secret.
//! From then on the node serves without it: its address may have changed, which it says in the background.

use holdfast_security::Keyring;
use holdfast_serving::task::spawn_blocking;
use std::future::ready;
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use holdfast_common::{DiskId, NodeId};
use holdfast_node::StartError::Own;
use holdfast_node::security::{NodeSecurity, Upkeep};
use holdfast_node::superblock::SuperblockError;
use holdfast_node::{
    Complaint, Lifeline, ListenError, NodeSuperblock, VolumeManager, blocking, claim, format_with, is_final,
};
use holdfast_proto::control::RegisterResponse;
use holdfast_storage::{DirectoryLock, RealDirectory, create_directories, sync_parent};
use holdfast_transport::{Client, ClientLimits, Identity, Server, ServerLimits};
use tokio::sync::{oneshot, watch};
use tokio::task::JoinSet;

use crate::bays::{Bay, Bays};
use crate::disk::ReadOptions;
use crate::disks::{self, Claim, Found, lock_disk};
use crate::error::{DiskError, StartError};
use crate::heartbeat::{self, Heart};
use crate::memory::Memory;
use crate::process::Process;
use crate::service::DataService;
use crate::store::StoreOptions;
use crate::store::recover;
use crate::store::volumes::VOLUMES_FILE;
use crate::superblock::{DiskSuperblock, NODE_KIND};
use crate::supervisor::{Context, Supervisor};

/// A node serves when all its disks are open, or after this time. A quick start thus reports no disk as loading.
const SERVING_WAIT: Duration = Duration::from_secs(2);
/// Further time for which its caller waits for the disks, and learns of one that has a newer format.
const LOADING_WAIT: Duration = Duration::from_secs(30);

/// Ends when a disk is in service, unusable or stalled.
type Started = oneshot::Receiver<StartError>;

/// Configuration of a datanode.
#[derive(Clone, Debug)]
pub struct DatanodeConfig {
    /// Its own directory, formatted before; not one of `disks`.
    pub directory: PathBuf,
    /// The directories of its disks, formatted with it.
    pub disks: Vec<PathBuf>,
    /// Address to listen on; port 0 takes a free one.
    pub listen: SocketAddr,
    /// Volume managers, `HOST[:PORT][,HOST...]`: any of them; others are learnt.
    pub volmgr: String,
    /// How its disks are read.
    pub reads: ReadOptions,
}

/// Makes a directory the home of a new datanode and the given ones its disks. They get their cluster and their ids when
/// the node is first started.
///
/// # Errors
/// [`StartError`]; a formatted directory is left as it is.
pub async fn format(directory: &Path, disks: &[PathBuf]) -> Result<(), StartError> {
    if disks.is_empty() {
        return Err(Own(DiskError::NoDisks));
    }
    let disks = disks.to_owned();
    blocking(directory, move |directory| format_with(directory, || format_all(directory, &disks))).await?
}

fn format_all(directory: &Path, disks: &[PathBuf]) -> Result<(), StartError> {
    let mut locks = Vec::new();
    for disk in disks {
        create_directories(disk).map_err(StartError::io(disk))?;
        locks.push(lock_disk(disk, directory)?);
        check_empty(disk)?;
    }
    let node = NodeSuperblock::fresh().map_err(StartError::io(directory))?;
    disks.iter().try_for_each(|disk| format_disk(disk, &node, DiskId(0)))?;
    // Last, because it is what makes the node formatted: a crash before can be formatted again.
    Ok(node.write(directory, NODE_KIND)?)
}

/// Makes a directory another disk of a formatted datanode, whether that runs or not. It gets its id when the datanode is first started with it.
/// A disk of another datanode of the cluster keeps its id and its data. The disk inherits the label of the one that it `replaces`, unless that is 0.
///
/// # Errors
/// [`StartError`]; any other formatted disk is left as it is.
pub async fn add_disk(directory: &Path, disk: &Path, replaces: DiskId) -> Result<(), StartError> {
    let (directory, disk) = (directory.to_owned(), disk.to_owned());
    let add = move || {
        let node = NodeSuperblock::read(&directory, NODE_KIND)?;
        create_directories(&disk).map_err(StartError::io(&disk))?;
        let _lock = lock_disk(&disk, &directory)?;
        match DiskSuperblock::read(&disk) {
            Ok(used) if node.is_registered() && used.cluster() == node.cluster() && used.node != node.node => {
                Ok(DiskSuperblock { node: node.node, format_nonce: node.format_nonce, replaces, ..used }
                    .write(&disk)?)
            }
            _ => check_empty(&disk).and_then(|()| format_disk(&disk, &node, replaces)),
        }
    };
    spawn_blocking(add).await?
}

fn format_disk(disk: &Path, node: &NodeSuperblock, replaces: DiskId) -> Result<(), StartError> {
    recover::create(&RealDirectory::new(disk)).map_err(StartError::io(disk))?;
    DiskSuperblock { replaces, ..DiskSuperblock::fresh(node.format_nonce) }.write(disk)?;
    sync_parent(disk).map_err(StartError::io(disk))
}

/// A disk is empty, or was formatted by a run that did not finish and never used.
fn check_empty(disk: &Path) -> Result<(), StartError> {
    match DiskSuperblock::read(disk) {
        Ok(superblock) if superblock.node.0 == 0 => return Ok(()),
        Ok(_) => return Err(SuperblockError::Exists { path: disk.to_owned() }.into()),
        Err(SuperblockError::NotFormatted { .. }) => {}
        Err(error) => return Err(error.into()),
    }
    let ours = [
        "lock",
        "lost+found",
        "volumes",
        "volumes.tmp",
        "volumes-copy",
        "volumes-copy.tmp",
        "superblock.tmp",
        "superblock-copy.tmp",
    ];
    for entry in std::fs::read_dir(disk).map_err(StartError::io(disk))? {
        let name = entry.map_err(StartError::io(disk))?.file_name();
        if !ours.iter().any(|known| name == *known) {
            return Err(Own(DiskError::NotEmpty { path: disk.to_owned() }));
        }
    }
    Ok(())
}

/// The id of the datanode in a directory; 0 if it has never registered.
///
/// # Errors
/// [`SuperblockError`].
pub fn node_in(directory: &Path) -> Result<NodeId, SuperblockError> {
    Ok(NodeSuperblock::read(directory, NODE_KIND)?.node)
}

/// The cluster of a formatted directory; `None` if its datanode has not registered yet.
///
/// # Errors
/// [`SuperblockError`].
pub fn cluster_of(directory: &Path) -> Result<Option<holdfast_common::ClusterId>, SuperblockError> {
    Ok(NodeSuperblock::read(directory, NODE_KIND)?.cluster())
}

/// A running datanode. Dropping it stops serving; [`Datanode::shutdown`] does so in order.
pub struct Datanode {
    lifeline: Lifeline,
    node: NodeId,
    address: SocketAddr,
    service: Arc<DataService>,
    server: Arc<Server>,
    supervisors: JoinSet<()>,
    stop_disks: watch::Sender<()>,
    _security: Upkeep,
    _lock: DirectoryLock,
}

/// Starts the datanode of a formatted directory. Must run inside a tokio runtime. The first start waits until the volume
/// manager has given ids; later ones serve without it.
///
/// # Errors
/// [`StartError`]; nothing serves then.
pub async fn start(config: DatanodeConfig) -> Result<Datanode, StartError> {
    start_in(config, &Process::default()).await
}

/// [`start`], beside other datanodes of this process.
///
/// The calling crate compiles this future, and with it the heartbeats and the supervision of disks (decision 36).
///
/// # Errors
/// [`StartError`]; nothing serves then.
pub async fn start_in(config: DatanodeConfig, process: &Process) -> Result<Datanode, StartError> {
    Box::pin(start_node(config, StoreOptions::default(), process)).await
}

/// [`start_in`], with other segment sizes or an artificial disk size.
pub(crate) async fn start_node(
    config: DatanodeConfig,
    options: StoreOptions,
    process: &Process,
) -> Result<Datanode, StartError> {
    if config.disks.is_empty() {
        return Err(Own(DiskError::NoDisks));
    }
    let (superblock, lock) = blocking(&config.directory, |home| claim::<DiskError>(home, NODE_KIND)).await??;
    let descriptors = disks::descriptors();
    let found = disks::claim_all(&config.directory, &config.disks, &superblock, &descriptors).await?;
    let security = NodeSecurity::load(&config.directory)?;
    let volmgr = VolumeManager::remembered_in(&config.directory, &config.volmgr, security.keyring())?;
    let (keyring, _security) = (security.keyring().clone(), security.maintain(&volmgr));
    let (address, listener) = holdfast_node::listen(config.listen)?;
    let superblock = blocking(&config.directory, |home| NodeSuperblock::raise_generation(home, NODE_KIND)).await??;
    let (superblock, found, registered) = identify(&config, superblock, &volmgr, address, found).await?;
    let memory = blocking(&config.directory, load_memory).await??;
    let surroundings = process.surroundings(memory.directory());
    let (bays, claims): (Vec<_>, Vec<_>) =
        found.into_iter().map(|it| (Bay::new(it.path, it.location), it.claim)).unzip();
    let (node, secret) = (superblock.node, superblock.secret.clone());
    let identity = Identity { cluster: superblock.cluster };
    let client = Client::with_keyring(identity, keyring.clone(), ClientLimits::default());
    let service = Arc::new(DataService::new(
        (superblock.cluster, secret),
        Bays::new(node, bays.clone(), memory),
        client.clone(),
        keyring.clone(),
    ));
    let context = Arc::new(Context {
        service: service.clone(),
        superblock: superblock.clone(),
        volmgr: volmgr.clone(),
        address,
        descriptors,
        options,
        reads: config.reads,
        surroundings,
        is_serving: AtomicBool::new(false),
    });
    let stop_disks = watch::Sender::new(());
    let (supervisors, mut starts) = supervise(&context, bays, claims, &stop_disks);
    wait_for_disks(&mut starts, SERVING_WAIT).await?;
    context.is_serving.store(true, Ordering::Relaxed);
    let server =
        Arc::new(serve(&service, listener, identity, keyring).map_err(|source| ListenError { address, source })?);
    let directory = config.directory.clone();
    let heart = Heart { service: service.clone(), volmgr, superblock, directory, address };
    let serving = server.clone();
    let lifeline = Lifeline::spawn(async move {
        let volmgr = heart.volmgr.clone();
        let why = tokio::select! {
            why = Box::pin(heartbeat::run(heart, registered)) => why,
            never = volmgr.watch_paths(address, &client) => match never {},
        };
        tracing::error!(reason = why, "this node is shutting down");
        serving.shutdown().await;
        why
    });
    let node = Datanode { node, address, service, server, lifeline, supervisors, stop_disks, _security, _lock: lock };
    wait_for_disks(&mut starts, LOADING_WAIT).await?;
    Ok(node)
}

/// Neither generic nor `async`, so that this crate compiles the request path.
fn serve(
    service: &Arc<DataService>,
    listener: TcpListener,
    identity: Identity,
    keyring: Keyring,
) -> io::Result<Server> {
    Server::serve(listener, identity, keyring, Arc::clone(service), ServerLimits::of_host())
}

/// Inline, so that the crate that starts the node compiles the supervisors.
#[inline]
fn supervise(
    context: &Arc<Context>,
    bays: Vec<Arc<Bay>>,
    claims: Vec<Claim>,
    stop: &watch::Sender<()>,
) -> (JoinSet<()>, Vec<Started>) {
    let (mut supervisors, mut starts) = (JoinSet::new(), Vec::new());
    for (bay, claim) in bays.into_iter().zip(claims) {
        let (starting, started) = oneshot::channel();
        supervisors.spawn(Supervisor::new(context.clone(), bay, starting).run(claim, stop.subscribe()));
        starts.push(started);
    }
    (supervisors, starts)
}

/// Leaves those in `starts` that are still loading after `wait`.
async fn wait_for_disks(starts: &mut Vec<Started>, wait: Duration) -> Result<(), StartError> {
    let deadline = tokio::time::Instant::now() + wait;
    for mut started in std::mem::take(starts) {
        match tokio::time::timeout_at(deadline, &mut started).await {
            Ok(ended) => ended.map_or(Ok(()), Err)?,
            Err(_) => starts.push(started),
        }
    }
    Ok(())
}

/// Reads what the node remembers for disks that are out of service. Blocks.
fn load_memory(directory: &Path) -> Result<Memory, StartError> {
    Memory::load(Arc::new(RealDirectory::new(directory)))
        .map_err(|source| Own(DiskError::Memory { path: directory.join(VOLUMES_FILE), source }))
}

/// Makes sure that node and disks have ids. The last part says whether the volume manager knows this start already.
async fn identify(
    config: &DatanodeConfig,
    superblock: NodeSuperblock,
    volmgr: &VolumeManager,
    address: SocketAddr,
    found: Vec<Found>,
) -> Result<(NodeSuperblock, Vec<Found>, bool), StartError> {
    let disks: Vec<_> = found.iter().filter_map(Found::registration).collect();
    let newcomer = !superblock.is_registered() || disks.iter().any(|(id, _)| id.0 == 0);
    let request = heartbeat::registration(&superblock, address, &disks);
    let answer = if newcomer {
        let mut complaint = Complaint::new("waiting for the volume manager to register this node");
        volmgr.register_at_last(|| ready(request.clone()), &mut complaint).await
    } else {
        volmgr.register(request).await
    };
    match answer {
        Ok(response) => {
            let (config, superblock) = (config.clone(), superblock.clone());
            let persist = move || persist_ids(&config, &superblock, &response, found);
            let (superblock, found) = spawn_blocking(persist).await??;
            Ok((superblock, found, true))
        }
        Err(status) if is_final(&status) => Err(StartError::Refused(status.message().to_owned())),
        Err(_) => Ok((superblock, found, false)),
    }
}

/// Disks first: as long as the node's superblock has no id, the next start registers again under the same nonce and is
/// given the same ids.
fn persist_ids(
    config: &DatanodeConfig,
    superblock: &NodeSuperblock,
    response: &RegisterResponse,
    mut found: Vec<Found>,
) -> Result<(NodeSuperblock, Vec<Found>), StartError> {
    let new = superblock.registered(response).ok_or(StartError::BadRegistration)?;
    let ids: Vec<DiskId> = response.disks.iter().copied().map(DiskId).collect();
    if ids.len() != found.iter().filter_map(Found::registration).count() || ids.contains(&DiskId(0)) {
        return Err(StartError::BadRegistration);
    }
    for (disk, id) in found.iter_mut().filter(|disk| disk.registration().is_some()).zip(ids) {
        match &mut disk.claim {
            _ if disk.location.disk == id.0 => {}
            Claim::Held(claimed) => claimed.assign(&new, id)?,
            Claim::Failed(_) | Claim::Running(_) => {
                return Err(Own(DiskError::ForeignDisk { path: disk.path.clone() }));
            }
        }
        disk.location.disk = id.0;
    }
    if new != *superblock {
        new.write(&config.directory, NODE_KIND)?;
    }
    Ok((new, found))
}

impl Datanode {
    /// Address it listens on, with the port that it got.
    #[must_use]
    pub fn local_addr(&self) -> SocketAddr {
        self.address
    }

    /// Id that the volume manager gave it.
    #[must_use]
    pub fn node(&self) -> NodeId {
        self.node
    }

    /// Waits until the volume manager refused this node for good, which stops it, and says why.
    pub async fn refused(&self) -> String {
        self.lifeline.reason().await
    }

    /// Stops accepting, finishes what is queued, and writes the checkpoints of the disks that respond.
    pub async fn shutdown(mut self) {
        self.lifeline.abort();
        self.service.rebuilder.stop();
        // First, because the server waits for its requests, and some may wait for a stalled disk.
        self.stop_disks.send_replace(());
        self.server.shutdown().await;
        while self.supervisors.join_next().await.is_some() {}
    }
}
