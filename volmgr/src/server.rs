//! The volume manager's life: formatted, started, served, stopped. Everything it decides is decided elsewhere.

mod backups;
mod core;
mod events;
mod fencing;
mod home;
mod issuing;
mod key_source;
mod keys;
mod listener;
mod membership;
mod peers;
mod restore;
mod route;
mod services;
mod tokens;

use holdfast_serving::task::{self, spawn_blocking};
use std::fs::Permissions;
use std::future::ready;
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::BoxFuture;
use holdfast_common::{ClusterId, NodeId, random_bytes};
use holdfast_consensus::{ExpectedLog, Founding, GroupError, Node, NodeConfig, OpenError, format_log, release_reserve};
use holdfast_node::security::{NodeSecurity, Upkeep};
use holdfast_node::superblock::{self, Kind, SuperblockError};
use holdfast_node::{Complaint, Lifeline, ListenError, LogDisk, VolumeManager, blocking, format_with};
use holdfast_proto::cluster::VolmgrSuperblock;
use holdfast_proto::control::{RegisterRequest, Role};
use holdfast_security::Keyring;
use holdfast_serving::Acceptor;
use holdfast_storage::{DirectoryLock, is_no_space};
use tokio::net::TcpListener;
use tokio::task::{AbortHandle, JoinSet};

pub use self::backups::BackupSchedule;
use self::core::Core;
use self::home::Start;
use self::issuing::Issuer;
pub use self::key_source::{KeySource, KeySourceError};
pub use self::keys::KeyStore;
use self::peers::{Peers, Sender, Way};
pub use self::restore::{RestoreFailed, Restored, StoppedVolmgr};
use self::route::Route;
use crate::machine::ClusterMachine;
use crate::state::{VOLMGR_GROUP, VOLMGR_NODE};

const KIND: Kind = Kind::superblock(*b"HFVOLMGR", "a volume manager directory").with_second_copy();
/// Directory of its log and snapshots, below its own.
const CONSENSUS_DIRECTORY: &str = "consensus";
/// Interval at which time is told to the liveness.
const LIVENESS_TICK: Duration = Duration::from_millis(250);

/// Configuration of a volume manager.
#[derive(Clone, Debug)]
pub struct VolmgrConfig {
    /// Formatted before; holds superblock, log and snapshots.
    pub directory: PathBuf,
    /// Address to listen on, reachable by the others; port 0 takes a free one.
    pub listen: SocketAddr,
    /// Other volume managers of the cluster. The first start of one that joins needs one of them; later they are found by it where all
    /// have moved.
    pub others: Option<String>,
    /// Needed for encrypted volumes. If it fails, the volume manager starts without keys.
    pub master_key: KeySource,
}

/// Reason why a volume manager was not formatted or did not start.
pub type StartError = holdfast_node::StartError<VolmgrError>;

/// The reasons that only volume managers have.
#[derive(Debug, thiserror::Error)]
pub enum VolmgrError {
    /// The state of the cluster is lost, and there is no other copy to make it from.
    #[error(
        "{0}. The log will not be recreated. If other volume managers are running, format a new directory with 'holdfast volmgr format --join' and replace this one with 'holdfast volmgr replace'; otherwise restore the directory from a backup with 'holdfast volmgr restore'"
    )]
    Lost(OpenError),
    /// Its group was replaced.
    #[error("{}", crate::manager::FENCED)]
    Fenced,
    /// It is to join a cluster, and nobody said which.
    #[error("{} was formatted to join a cluster, but no cluster was given: start it with --volmgr and the address of a running volume manager", .0.display())]
    NoCluster(PathBuf),
    /// The others refuse it.
    #[error("the cluster rejected this volume manager: {0}")]
    Refused(String),
    /// The Raft group could not be made.
    #[error(transparent)]
    Group(GroupError),
    /// The Raft group does not answer.
    #[error("the volume manager's log is not accepting entries: {0}")]
    Stuck(String),
}

impl From<VolmgrError> for StartError {
    fn from(error: VolmgrError) -> Self {
        Self::Own(error)
    }
}

/// Makes a directory the home of a new cluster's first volume manager.
///
/// # Errors
/// [`StartError`], among others [`SuperblockError::Exists`]: a formatted directory is left as it is.
pub fn format(directory: &Path) -> Result<ClusterId, StartError> {
    let cluster = ClusterId(random_bytes().map_err(StartError::io(directory))?);
    format_as(directory, VolmgrSuperblock { cluster: cluster.0.to_vec().into(), ..VolmgrSuperblock::default() })?;
    Ok(cluster)
}

/// Makes a directory the home of a volume manager that joins a cluster at its first start.
///
/// # Errors
/// As [`format`].
pub fn format_to_join(directory: &Path) -> Result<(), StartError> {
    // 0 would say that there is none.
    let format_nonce = u64::from_le_bytes(random_bytes().map_err(StartError::io(directory))?).max(1);
    format_as(directory, VolmgrSuperblock { format_nonce, ..VolmgrSuperblock::default() })
}

fn format_as(directory: &Path, record: VolmgrSuperblock) -> Result<(), StartError> {
    format_with(directory, || {
        // The log will hold the cluster's secret.
        std::fs::set_permissions(directory, Permissions::from_mode(0o700)).map_err(StartError::io(directory))?;
        with_log(directory, record).map(drop)
    })
}

/// Makes the log, and then the superblock that names it: from then on no other log is ever made in its place (R23).
fn with_log(directory: &Path, record: VolmgrSuperblock) -> Result<VolmgrSuperblock, StartError> {
    let log = format_log(&directory.join(CONSENSUS_DIRECTORY))?;
    let record = VolmgrSuperblock { log: log.to_vec().into(), ..record };
    superblock::write(directory, KIND, &record)?;
    Ok(record)
}

/// The cluster whose volume manager lives in a directory. One that has not joined its cluster yet has none.
///
/// # Errors
/// [`SuperblockError`].
pub fn cluster_of(directory: &Path) -> Result<Option<ClusterId>, SuperblockError> {
    let record = home::read(directory)?;
    if record.cluster.is_empty() { Ok(None) } else { cluster_id(directory, &record).map(Some) }
}

/// The epoch of the volume manager in a directory, which each restore raises; `None` until it has joined a cluster.
///
/// # Errors
/// [`SuperblockError`].
pub fn epoch_of(directory: &Path) -> Result<Option<u64>, SuperblockError> {
    let record = home::read(directory)?;
    Ok((!record.cluster.is_empty()).then_some(record.epoch))
}

/// The id of the volume manager in a directory; 0 if it has not joined its cluster yet.
///
/// # Errors
/// [`SuperblockError`].
pub fn node_in(directory: &Path) -> Result<NodeId, SuperblockError> {
    let record = home::read(directory)?;
    Ok(if record.cluster.is_empty() { NodeId(0) } else { node_of(&record) })
}

fn cluster_id(directory: &Path, record: &VolmgrSuperblock) -> Result<ClusterId, SuperblockError> {
    <[u8; 16]>::try_from(&record.cluster[..]).map(ClusterId).map_err(|_| SuperblockError::damaged(directory))
}

/// A running volume manager.
pub struct Volmgr {
    lifeline: Lifeline,
    local_addr: SocketAddr,
    cluster: ClusterId,
    running: Arc<Running>,
    duties: holdfast_node::Duties,
    _security: Upkeep,
    _lock: DirectoryLock,
}

/// Parts that are stopped.
struct Running {
    node: Arc<Node<ClusterMachine>>,
    server: Acceptor,
    ticker: AbortHandle,
}

impl Running {
    /// Ends connections. What is in flight has a moment to end.
    async fn stop_server(&self) {
        self.ticker.abort();
        self.server.drain().await;
    }

    /// Stops the log: from then on nothing is answered but refusals.
    async fn stop_log(&self) {
        let node = Arc::clone(&self.node);
        if let Err(error) = spawn_blocking(move || node.shutdown()).await {
            tracing::error!(%error, "the volume manager's log did not shut down cleanly");
        }
    }
}

/// Starts the volume manager of a formatted directory. Must run inside a tokio runtime of several threads. The first start of one that joins
/// waits until the others have given it an id; later ones wait for nobody.
///
/// # Errors
/// [`StartError`]; nothing serves then.
pub async fn start(config: VolmgrConfig) -> Result<Volmgr, StartError> {
    start_with_backups(config, None).await
}

/// As [`start`], with scheduled backups.
pub fn start_with_backups(
    config: VolmgrConfig,
    backups: Option<BackupSchedule>,
) -> BoxFuture<'static, Result<Volmgr, StartError>> {
    Box::pin(async move {
        let directory = &config.directory;
        let lock = blocking(directory, |directory| {
            // Before the lock: a directory that is none of ours gets no lock file.
            if home::read(directory)?.fenced_by != 0 {
                return Err(StartError::Own(VolmgrError::Fenced));
            }
            Ok(DirectoryLock::acquire(directory)?)
        })
        .await??;
        let listen_error = |source| ListenError { address: config.listen, source };
        let security = NodeSecurity::load(directory)?;
        let keyring = security.keyring().clone();
        let incoming = TcpListener::bind(config.listen).await.map_err(listen_error)?;
        let local_addr = incoming.local_addr().map_err(listen_error)?;
        let (mut record, log) = blocking(directory, raise_generation).await??;
        if record.cluster.is_empty() {
            record = join(&config, record, local_addr, &keyring).await?;
        }
        let start = Start::of(directory, &record)?;
        let me = Sender {
            cluster: start.cluster,
            node: node_of(&record),
            epoch: Arc::new(record.epoch.into()),
            generation: record.generation,
            address: local_addr.to_string(),
            keyring: keyring.clone(),
        };
        let peers = Arc::new(Peers::new(me.clone(), KeyStore::new(directory)));
        let node = Arc::new(open_consensus(directory, me.node, log, Arc::clone(&peers)).await?);
        peers.deliver_to(&node);
        let group = node.group(VOLMGR_GROUP).ok_or(VolmgrError::Group(GroupError::Stopped))?;
        let log_disk = LogDisk::watch(node.log_disk(), node.unknown_files());
        let core = Arc::new(Core::new(me.cluster, me.node, group, log_disk, keyring.clone()));
        let known = config.others.into_iter().chain([me.address.clone()]).collect::<Vec<_>>().join(",");
        let others = VolumeManager::remembered_in(directory, &known, &keyring)?;
        others.set_epoch(record.epoch);
        core.set_epoch(record.epoch);
        core.set_home(blocking(directory, home::identify).await?);
        core.is_declared_open.store(holdfast_node::security::is_declared_open(directory), Ordering::Relaxed);
        let issuer =
            Arc::new(Issuer { core: Arc::clone(&core), peers: Arc::clone(&peers), tokens: Default::default() });
        core.load_master_keys(&config.master_key).await;
        let backups = backups.map(|schedule| schedule.run(me.node, Arc::clone(&issuer), others.duties().clone()));
        let running = run(issuer, node, incoming, &others, config.master_key, directory.clone());
        let (_security, duties) = (security.maintain(&others), others.duties().clone());
        if let Err(denial) = core.initialise().await {
            running.stop_log().await;
            running.stop_server().await;
            return Err(VolmgrError::Stuck(denial.detail).into());
        }
        let fenced = fencing::run(directory.clone(), record, Arc::clone(&core), Arc::clone(&peers), others.clone());
        let membership = async move {
            let _backups = JoinSet::from_iter(backups);
            tokio::select! {
                why = fenced => why,
                why = membership::run(me, core, peers, others) => why,
            }
        };
        let lifeline = watch_over(start.clone(), config.directory, Arc::clone(&running), membership);
        Ok(Volmgr { local_addr, cluster: start.cluster, running, duties, lifeline, _security, _lock: lock })
    })
}

/// Starts what serves.
fn run(
    issuer: Arc<Issuer>,
    node: Arc<Node<ClusterMachine>>,
    incoming: TcpListener,
    others: &VolumeManager,
    master_key: KeySource,
    directory: PathBuf,
) -> Arc<Running> {
    let (route, files) = (Route::new(Arc::clone(&issuer), others.known().clone()), Arc::clone(&node));
    let (duties, key_duties) = (others.duties().clone(), others.duties().clone());
    let upkeep = async move {
        let (core, fetching) = (&issuer.core, Arc::clone(&issuer));
        // A task of its own, because it waits for the disk.
        let _keys = JoinSet::from_iter([async move { fetching.keep_keys(&key_duties).await }]);
        let master_keys = core.follow_master_keys(&master_key);
        let log = holdfast_node::report_log(&duties, || files.log_health());
        tokio::join!(
            tick(core, &issuer.peers),
            master_keys,
            core.log_changes(),
            core.files.run(&directory, &duties, || files.scrub()),
            log
        );
    };
    let ticker = task::spawn(&tokio::runtime::Handle::current(), Box::pin(upkeep)).abort_handle();
    let server = listener::serve(incoming, others.keyring().clone(), route);
    Arc::new(Running { node, server, ticker })
}

/// Has the others give it an id.
async fn join(
    config: &VolmgrConfig,
    record: VolmgrSuperblock,
    address: SocketAddr,
    keyring: &Keyring,
) -> Result<VolmgrSuperblock, StartError> {
    let others = config.others.as_deref().ok_or_else(|| VolmgrError::NoCluster(config.directory.clone()))?;
    let request = RegisterRequest {
        role: Role::Volmgr.into(),
        address: address.to_string(),
        generation: record.generation,
        format_nonce: record.format_nonce,
        protocol_level: holdfast_common::limits::PROTOCOL_LEVEL,
        ..RegisterRequest::default()
    };
    let mut complaint = Complaint::new("cannot reach a volume manager of the cluster to join");
    let register = VolumeManager::new(others, keyring)?;
    let answer = register.register_at_last(|| ready(request.clone()), &mut complaint).await;
    let answer = answer.map_err(|status| VolmgrError::Refused(status.message().to_owned()))?;
    let cluster: ClusterId =
        answer.cluster.parse().map_err(|_| VolmgrError::Refused("invalid registration response".to_owned()))?;
    let record =
        VolmgrSuperblock { cluster: cluster.0.to_vec().into(), node: answer.node, epoch: answer.epoch, ..record };
    let written = record.clone();
    blocking(&config.directory, move |directory| superblock::write(directory, KIND, &written)).await??;
    Ok(record)
}

/// Stops what runs when its directory was removed or replaced, or the cluster has no place for it, and then says why.
fn watch_over(
    start: Start,
    directory: PathBuf,
    running: Arc<Running>,
    membership: impl Future<Output = String> + Send + 'static,
) -> Lifeline {
    Lifeline::spawn(async move {
        let why = tokio::select! {
            why = home::lost(&start, &directory) => why.to_string(),
            why = membership => why,
        };
        tracing::error!(reason = why, "this volume manager is shutting down");
        // The log first: from then on nothing is acknowledged.
        running.stop_log().await;
        running.stop_server().await;
        why
    })
}

/// Node id of a volume manager that has one.
fn node_of(record: &VolmgrSuperblock) -> NodeId {
    if record.node == 0 { VOLMGR_NODE } else { NodeId(record.node) }
}

/// Raises the generation; answers the new superblock, and which log must be there.
fn raise_generation(directory: &Path) -> Result<(VolmgrSuperblock, ExpectedLog), StartError> {
    let copies = home::read_copies(directory)?;
    copies.complete();
    let mut record = copies.newest;
    if record.generation == 0 && record.log.is_empty() {
        // Formatted by a build that left this to the first start.
        record = with_log(directory, record)?;
    }
    record.generation += 1;
    match superblock::write(directory, KIND, &record) {
        // On a full disk it takes of the room that is kept for a snapshot.
        Err(SuperblockError::Io { source, .. })
            if is_no_space(&source) && release_reserve(&directory.join(CONSENSUS_DIRECTORY)) =>
        {
            superblock::write(directory, KIND, &record)?;
        }
        written => written?,
    }
    let log = match &record.log[..] {
        [] => ExpectedLog::Any,
        log => ExpectedLog::Identity(log.try_into().map_err(|_| SuperblockError::damaged(directory))?),
    };
    Ok((record, log))
}

async fn open_consensus(
    directory: &Path,
    me: NodeId,
    log: ExpectedLog,
    peers: Arc<Peers>,
) -> Result<Node<ClusterMachine>, StartError> {
    blocking(directory, move |directory| {
        let (config, path) = (NodeConfig { log, ..NodeConfig::new(me) }, directory.join(CONSENSUS_DIRECTORY));
        let node = Node::open(config, &path, Arc::new(Way(peers)), |_| ClusterMachine::default());
        let node = node
            .map_err(|error| if error.is_lost() { VolmgrError::Lost(error).into() } else { StartError::Open(error) })?;
        node.create_group(VOLMGR_GROUP, Founding::of(&[VOLMGR_NODE])).map_err(VolmgrError::Group)?;
        if log == ExpectedLog::Any {
            let mut record = home::read(directory)?;
            record.log = node.log_identity().to_vec().into();
            superblock::write(directory, KIND, &record)?;
        }
        Ok(node)
    })
    .await?
}

async fn tick(core: &Core, peers: &Peers) {
    let mut interval = tokio::time::interval(LIVENESS_TICK);
    loop {
        interval.tick().await;
        core.tick(peers);
        peers.expire_transfers();
    }
}

impl Volmgr {
    /// Address it listens on, with the port that it got.
    #[must_use]
    pub fn local_addr(&self) -> SocketAddr {
        self.local_addr
    }

    /// Id of the cluster that it manages.
    #[must_use]
    pub fn cluster(&self) -> ClusterId {
        self.cluster
    }

    /// The background duties that its heartbeats report.
    #[must_use]
    pub fn duties(&self) -> &holdfast_node::Duties {
        &self.duties
    }

    /// Waits until this volume manager stopped serving by itself, and says why: its directory is gone or another.
    pub async fn refused(&self) -> String {
        self.lifeline.reason().await
    }

    /// Stops answering and stops the log. Everything answered is durable anyway.
    pub async fn shutdown(self) {
        self.lifeline.abort();
        self.running.stop_server().await;
        self.running.stop_log().await;
    }
}
