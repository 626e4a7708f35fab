//! A metanode's life: formatted, started, served, stopped.

use crate::budget::{Budget, default_limit_bytes};
use crate::core::leases::LeaseLimit;
use crate::core::patience::Patience;
use crate::directory::{CONSENSUS_DIRECTORY, KIND};
use crate::heartbeat;
use crate::hosted::Context;
use crate::leading;
use crate::machine::TableMachine;
use crate::neighbours::Neighbours;
use crate::outbox::RaftOutbox;
use crate::platform::real::RealPlatform;
use crate::sabotage::Sabotage;
use crate::service::MetaService;
use holdfast_common::{ClusterId, NodeId};
use holdfast_consensus::{ExpectedLog, Node, NodeConfig, OpenError, format_log, release_reserve};
use holdfast_node::security::{NodeSecurity, Upkeep};
use holdfast_node::superblock::SuperblockError;
use holdfast_node::{
    Complaint, Lifeline, ListenError, NodeSuperblock, VolumeManager, blocking, claim, format_with, is_final,
};
use holdfast_proto::control::Role;
use holdfast_security::Keyring;
use holdfast_serving::task::spawn_blocking;
use holdfast_storage::{DirectoryLock, is_no_space};
use holdfast_transport::{Client, ClientLimits, Server, ServerLimits};
use std::future::ready;
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// Configuration of a metanode.
#[derive(Clone, Debug)]
pub struct MetanodeConfig {
    /// Formatted before; holds superblock, log and snapshots.
    pub directory: PathBuf,
    /// Address to listen on; port 0 takes a free one.
    pub listen: SocketAddr,
    /// Volume managers, `HOST[:PORT][,HOST...]`: any of them; others are learnt.
    pub volmgr: String,
    /// Memory of all its tables at which they refuse to grow; by default, half of what the process may use.
    pub memory_limit_bytes: Option<u64>,
    /// Most leases of one volume; by default, it follows the memory limit.
    pub leases_max: Option<usize>,
}

impl MetanodeConfig {
    fn memory_bytes(&self) -> u64 {
        self.memory_limit_bytes.unwrap_or_else(default_limit_bytes)
    }
}

/// Reason why a metanode was not formatted or did not start.
pub type StartError = holdfast_node::StartError<LostLog>;

/// This node's votes and promises are lost (R23). Nothing was hosted.
#[derive(Debug, thiserror::Error)]
#[error("{}: {source}; this metanode will rejoin with a new log once its volumes have a quorum without it", directory.display())]
pub struct LostLog {
    directory: PathBuf,
    source: OpenError,
}

/// Makes a directory the home of a new metanode. It gets its cluster and its id when it is first started.
///
/// # Errors
/// [`StartError`], among others [`SuperblockError::Exists`]: a formatted directory is left as it is.
pub async fn format(directory: &Path) -> Result<(), StartError> {
    let identity = NodeSuperblock::fresh().map_err(StartError::io(directory))?;
    blocking(directory, move |directory| format_with(directory, || with_log(directory, identity).map(drop))).await?
}

/// Makes the log, and then the superblock that names it: from then on no other log is ever made in its place (R23).
pub(crate) fn with_log(directory: &Path, identity: NodeSuperblock) -> Result<NodeSuperblock, StartError> {
    let log = Some(format_log(&directory.join(CONSENSUS_DIRECTORY))?);
    let identity = NodeSuperblock { log, ..identity };
    identity.write(directory, KIND)?;
    Ok(identity)
}

/// Writes down which log is this node's, in a directory from before that was done.
async fn name_log(directory: &Path, identity: NodeSuperblock, log: [u8; 16]) -> Result<NodeSuperblock, StartError> {
    if identity.log.is_some() {
        return Ok(identity);
    }
    store(directory, NodeSuperblock { log: Some(log), ..identity }).await
}

async fn store(directory: &Path, identity: NodeSuperblock) -> Result<NodeSuperblock, StartError> {
    Ok(blocking(directory, move |home| identity.write(home, KIND).map(|()| identity)).await??)
}

/// The cluster of a formatted directory; `None` if its metanode has not registered yet. Changes nothing.
///
/// # Errors
/// [`SuperblockError`]: no metanode's directory, one of a newer format, or a damaged one.
pub fn cluster_of(directory: &Path) -> Result<Option<ClusterId>, SuperblockError> {
    Ok(NodeSuperblock::read(directory, KIND)?.cluster())
}

/// The id of the metanode in a directory; 0 if it has never registered.
///
/// # Errors
/// [`SuperblockError`].
pub fn node_in(directory: &Path) -> Result<NodeId, SuperblockError> {
    Ok(NodeSuperblock::read(directory, KIND)?.node)
}

/// A running metanode. Dropping it stops serving; [`Metanode::shutdown`] does so in order.
pub struct Metanode {
    lifeline: Lifeline,
    context: Arc<Context<RealPlatform>>,
    address: SocketAddr,
    server: Arc<Server>,
    _security: Upkeep,
    _lock: DirectoryLock,
}

impl Drop for Metanode {
    fn drop(&mut self) {
        self.lifeline.abort();
        self.context.unhost_all();
    }
}

/// Starts the metanode of a formatted directory. Must run inside a tokio runtime. The first start waits until the
/// volume manager has given an id; later ones serve without it.
///
/// The calling crate compiles this future, and with it the heartbeats and the leaders' background work (decision 36).
///
/// # Errors
/// [`StartError`]; nothing serves then.
pub async fn start(config: MetanodeConfig) -> Result<Metanode, StartError> {
    let directory = config.directory.clone();
    let (_, lock) = blocking(&directory, |home| claim::<LostLog>(home, KIND)).await??;
    let security = NodeSecurity::load(&directory)?;
    let volmgr = VolumeManager::remembered_in(&directory, &config.volmgr, security.keyring())?;
    let (keyring, _security) = (security.keyring().clone(), security.maintain(&volmgr));
    let (address, listener) = holdfast_node::listen(config.listen)?;
    let mut identity = blocking(&directory, raise_generation).await??;
    let newcomer = !identity.is_registered();
    if newcomer && identity.log.is_none() {
        // Formatted by a build that left this to the start. It is not registered, so it hosted nothing.
        identity = blocking(&directory, move |home| with_log(home, identity)).await??;
    }
    if newcomer {
        identity = first_registration(&volmgr, &directory, identity, address).await?;
    }
    // Pieces of snapshots take the second connection, so that no heartbeat of Raft queues behind them.
    let limits = ClientLimits { connections_per_peer: 2, ..ClientLimits::default() };
    let cluster = holdfast_transport::Identity { cluster: identity.cluster };
    let client = Client::with_keyring(cluster, keyring.clone(), limits);
    let (node, neighbours) = open(&config, &identity, &client, &volmgr).await?;
    identity = name_log(&directory, identity, node.log_identity()).await?;
    let (reporter, secret) = (heartbeat::reporter(&identity), identity.secret.clone());
    let platform = RealPlatform::new(identity, node, neighbours, client.clone(), volmgr);
    let timers =
        if holdfast_common::switches::SHORT_TIMERS.value().is_some() { Patience::SHORT } else { Patience::default() };
    let mut context = Context::new(platform, reporter, secret, timers, Sabotage::None);
    context.lease_limit = config.leases_max.map_or_else(|| LeaseLimit::for_memory(config.memory_bytes()), LeaseLimit);
    let context = Arc::new(context);
    let registered = newcomer || registered_at_once(&context.platform, address).await?;
    let server = Arc::new(serve(&context, listener, keyring).map_err(|source| ListenError { address, source })?);
    for group in context.platform.node.groups() {
        leading::host(&context, group);
    }
    let interval = Duration::from_millis(context.platform.identity.heartbeat_interval_ms.max(1).into());
    let (beating, serving) = (Arc::clone(&context), Arc::clone(&server));
    let lifeline = Lifeline::spawn(async move {
        let duties = beating.platform.volmgr.duties();
        let why = tokio::select! {
            why = heartbeat::run(Arc::clone(&beating), directory.clone(), address, registered, interval) => why,
            never = heartbeat::report_disk_faults(&beating, interval) => match never {},
            never = beating.platform.volmgr.watch_paths(address, &client) => match never {},
            () = leading::supervise(Arc::clone(&beating)) => unreachable!("it never ends"),
            never = holdfast_node::report_log(duties, || beating.platform.node.log_health()) => match never {},
            never = beating.platform.files.run(&directory, duties, || beating.platform.node.scrub()) => match never {},
        };
        tracing::error!(reason = why, "this metanode is shutting down");
        // The log first: from then on it neither votes nor answers for a table.
        stop_log(&beating).await;
        serving.shutdown().await;
        why
    });
    tracing::info!(node = %reporter.node, %address, "metanode is serving");
    Ok(Metanode { context, address, server, lifeline, _security, _lock: lock })
}

/// Neither generic nor `async`, so that this crate compiles the request path.
fn serve(context: &Arc<Context<RealPlatform>>, listener: TcpListener, keyring: Keyring) -> io::Result<Server> {
    let cluster = holdfast_transport::Identity { cluster: context.reporter.cluster };
    let limits = ServerLimits::of_host();
    Server::serve(listener, cluster, keyring, Arc::new(MetaService::new(Arc::clone(context))), limits)
}

/// Neither generic nor `async`, so that this crate compiles Raft and the application of entries.
fn open_log(
    config: NodeConfig,
    path: &Path,
    carrier: Arc<RaftOutbox>,
    budget: Arc<Budget>,
) -> Result<Node<TableMachine>, OpenError> {
    Node::open(config, path, carrier, move |_| TableMachine::default().within(budget.share()))
}

/// Serves no table any more and stops the log. Everything answered is durable anyway.
async fn stop_log(context: &Context<RealPlatform>) {
    context.unhost_all();
    let node = Arc::clone(&context.platform.node);
    if let Err(error) = spawn_blocking(move || node.shutdown()).await {
        tracing::error!(%error, "the Raft log did not shut down cleanly");
    }
}

impl Metanode {
    /// Address it listens on, with the port that it got.
    #[must_use]
    pub fn local_addr(&self) -> SocketAddr {
        self.address
    }

    /// Id that the volume manager gave it.
    #[must_use]
    pub fn node(&self) -> NodeId {
        self.context.reporter.node
    }

    /// Waits until this metanode stopped serving by itself, and says why: the volume manager refused it for good, or its
    /// directory is gone or another.
    pub async fn refused(&self) -> String {
        self.lifeline.reason().await
    }

    /// Stops serving and stops the log. Everything answered is durable anyway.
    pub async fn shutdown(self) {
        self.lifeline.abort();
        self.context.unhost_all();
        self.server.shutdown().await;
        stop_log(&self.context).await;
    }
}

/// On a full disk the new superblock takes of the room that is kept for a snapshot.
fn raise_generation(directory: &Path) -> Result<NodeSuperblock, SuperblockError> {
    match NodeSuperblock::raise_generation(directory, KIND) {
        Err(SuperblockError::Io { source, .. })
            if is_no_space(&source) && release_reserve(&directory.join(CONSENSUS_DIRECTORY)) =>
        {
            NodeSuperblock::raise_generation(directory, KIND)
        }
        other => other,
    }
}

/// Asks for an id, a secret and a cluster until the volume manager answers, and writes them down.
async fn first_registration(
    volmgr: &VolumeManager,
    directory: &Path,
    identity: NodeSuperblock,
    address: SocketAddr,
) -> Result<NodeSuperblock, StartError> {
    let request = identity.registration(Role::Metanode, address, Vec::new());
    let mut complaint = Complaint::new("waiting for the volume manager to register this node");
    let registered = volmgr.register_at_last(|| ready(request.clone()), &mut complaint).await;
    let answer = registered.map_err(|status| StartError::Refused(status.message().to_owned()))?;
    let identity = identity.registered(&answer).ok_or(StartError::BadRegistration)?;
    store(directory, identity).await
}

/// Tells the volume manager the address, if it answers now. It may be dead; it may also know better who this is.
async fn registered_at_once(platform: &RealPlatform, address: SocketAddr) -> Result<bool, StartError> {
    match platform.volmgr.register(platform.identity.registration(Role::Metanode, address, Vec::new())).await {
        Ok(_) => Ok(true),
        Err(status) if is_final(&status) => Err(StartError::Refused(status.message().to_owned())),
        Err(_) => Ok(false),
    }
}

/// Opens log and tables. Blocks for as long as replaying takes, on a thread of its own.
async fn open(
    config: &MetanodeConfig,
    identity: &NodeSuperblock,
    client: &Client,
    volmgr: &VolumeManager,
) -> Result<(Arc<Node<TableMachine>>, Arc<Neighbours>), StartError> {
    let (directory, node_id) = (config.directory.clone(), identity.node);
    let neighbours = Arc::new(blocking(&directory, Neighbours::load).await??);
    let outbox = RaftOutbox::new(identity.node, identity.generation, client.clone(), Arc::clone(&neighbours));
    let outbox = Arc::new(outbox);
    let budget = Budget::new(node_id, config.memory_bytes(), volmgr.duties().clone());
    // Whichever log is there is its own in a directory from before identities were written down.
    let log = identity.log.map_or(ExpectedLog::Any, ExpectedLog::Identity);
    let config = NodeConfig { log, ..NodeConfig::new(node_id) };
    let (carrier, path) = (Arc::clone(&outbox), directory.join(CONSENSUS_DIRECTORY));
    let opened = spawn_blocking(move || open_log(config, &path, carrier, budget)).await?;
    let node = opened.map_err(|error| match error.is_lost() {
        true => StartError::Own(LostLog { directory, source: error }),
        false => StartError::Open(error),
    })?;
    let node = Arc::new(node);
    outbox.report_to(&node);
    Ok((node, neighbours))
}
