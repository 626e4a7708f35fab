//! The roles a process can play, started and stopped alike whether for `serve` or for `up`.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use holdfast_common::ClusterId;
use holdfast_datanode::{Datanode, DatanodeConfig, Process, ReadOptions};
use holdfast_metanode::{Metanode, MetanodeConfig, StartError};
use holdfast_node::security::{NodeSecurity, declare_open};
use holdfast_node::superblock;
use holdfast_proto::security::Mode;
use holdfast_security::Keyring;
use holdfast_volmgr::{BackupSchedule, KeySource, Volmgr, VolmgrConfig, VolmgrError};

/// Longest a role may take to stop; then it is ended as by a crash, which it survives.
pub(crate) const STOP_DEADLINE: Duration = Duration::from_secs(10);
/// The same with a datanode, which writes the index of each disk that responds: a gigabyte for 20 TB. It is within `TimeoutStopSec` of
/// deploy/holdfast.service.
pub(crate) const DATANODE_STOP_DEADLINE: Duration = Duration::from_secs(170);

/// Longest wait for a Raft log to stop. All that it has acknowledged is durable anyway.
const LOG_STOP_WAIT: Duration = Duration::from_secs(7);

/// The kinds of nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "the names explain them")]
pub enum RoleKind {
    Volmgr,
    Metanode,
    Datanode,
}

impl RoleKind {
    /// As the command line and JSON name it.
    pub fn name(self) -> &'static str {
        match self {
            Self::Volmgr => "volmgr",
            Self::Metanode => "metanode",
            Self::Datanode => "datanode",
        }
    }

    /// As people are told of one, by its index from 0: they are counted from 1.
    pub fn title(self, index: u32) -> String {
        match self {
            Self::Volmgr => format!("volume manager {}", index + 1),
            Self::Metanode | Self::Datanode => format!("{} {}", self.name(), index + 1),
        }
    }
}

/// Settings that a role starts with.
#[derive(Clone, Debug)]
pub struct RoleConfig {
    /// The kind of node.
    pub kind: RoleKind,
    /// Its own directory.
    pub dir: PathBuf,
    /// Its configured address.
    pub listen: SocketAddr,
    /// The list of volume managers that it was given. Only a volume manager can serve without one.
    pub volmgrs: Option<String>,
    /// The disks of a datanode.
    pub disks: Vec<PathBuf>,
    /// Formatting a volume manager makes no cluster of its own.
    pub joins: bool,
    /// The cluster of a volume manager is open on purpose. Its directory keeps this setting.
    pub is_open: bool,
    /// The master key of a volume manager.
    pub master_key: KeySource,
    /// The backups of a volume manager.
    pub backups: Option<BackupSchedule>,
    /// The receiver of a volume manager's alerts.
    pub alerts: Option<crate::alert_target::AlertTarget>,
    /// The limit of a metanode; `None` for its default.
    pub memory_limit_bytes: Option<u64>,
    /// How a datanode reads its disks.
    pub reads: ReadOptions,
    /// The same for the leases of each of its volumes.
    pub leases_max: Option<usize>,
}

/// Reason why a metanode does not start that others can do without: it lost its log.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct Lost(pub(crate) String);

/// End of a role that the cluster has no place for any more: to start it again is for people to decide.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct Refused(pub(crate) String);

pub(crate) fn keyring_in(dir: &Path) -> Result<Keyring> {
    Ok(NodeSecurity::load(dir)?.keyring().clone())
}

/// Whether the node in a directory accepts connections without a credential.
pub fn is_open(dir: &Path) -> bool {
    NodeSecurity::load(dir).is_ok_and(|security| security.keyring().mode() != Mode::Required)
}

/// Says so if others than this host itself reach one of these.
pub(crate) fn warn_if_open<'a>(roles: impl IntoIterator<Item = &'a RoleConfig>) {
    if let Some(role) = roles.into_iter().find(|role| !role.listen.ip().is_loopback() && is_open(&role.dir)) {
        let address = role.listen.ip();
        tracing::warn!("anyone who can reach {address} can read and modify all data; see 'holdfast security --help'");
    }
}

pub(crate) enum Role {
    Volmgr(Volmgr),
    Metanode(Metanode),
    Datanode(Datanode),
}

impl RoleConfig {
    /// With the defaults of its kind.
    pub fn new(kind: RoleKind, dir: PathBuf, listen: SocketAddr, volmgrs: Option<String>) -> Self {
        let (disks, master_key) = Default::default();
        Self {
            kind,
            dir,
            listen,
            volmgrs,
            disks,
            joins: false,
            is_open: false,
            master_key,
            backups: None,
            alerts: None,
            memory_limit_bytes: None,
            reads: ReadOptions::default(),
            leases_max: None,
        }
    }

    /// Whether formatting it creates a cluster.
    pub fn is_founder(&self) -> bool {
        self.kind == RoleKind::Volmgr && !self.joins
    }

    /// Whether this is a volume manager that lost its state, of which others have copies.
    pub(crate) fn is_replaceable(&self, error: &anyhow::Error) -> bool {
        let Some(holdfast_volmgr::StartError::Own(error)) = error.downcast_ref() else { return false };
        let (is_lost, is_fenced) = (matches!(error, VolmgrError::Lost(_)), matches!(error, VolmgrError::Fenced));
        is_fenced || (is_lost && self.volmgrs.is_some())
    }

    /// The cluster of its formatted directory, once it has registered. Blocks.
    pub(crate) fn cluster(&self) -> Result<Option<ClusterId>> {
        Ok(match self.kind {
            RoleKind::Volmgr => holdfast_volmgr::cluster_of(&self.dir)?,
            RoleKind::Metanode => holdfast_metanode::cluster_of(&self.dir)?,
            RoleKind::Datanode => holdfast_datanode::cluster_of(&self.dir)?,
        })
    }

    /// How messages name it.
    pub(crate) fn title(&self) -> String {
        format!("the {} in {}", self.kind.name(), self.dir.display())
    }

    /// Its own directory, then its disks.
    pub(crate) fn directories(&self) -> impl Iterator<Item = &Path> {
        std::iter::once(&self.dir).chain(&self.disks).map(PathBuf::as_path)
    }

    /// The address goes to all who are to find the role.
    pub(crate) fn check_listen(&self) -> Result<()> {
        let listen = self.listen;
        if listen.ip().is_unspecified() {
            bail!(
                "the {} cannot listen on the wildcard address {listen}, because other nodes connect to it: use one of this host's addresses",
                self.kind.name()
            );
        }
        Ok(())
    }

    /// Makes the role's directory, and its disks, what they must be to serve (R28: only when told to).
    pub(crate) async fn format(&self) -> Result<()> {
        match self.kind {
            RoleKind::Volmgr => {
                let (dir, joins) = (self.dir.clone(), self.joins);
                let format = move || match joins {
                    true => holdfast_volmgr::format_to_join(&dir),
                    false => holdfast_volmgr::format(&dir).map(|_| ()),
                };
                tokio::task::spawn_blocking(format).await.context("formatting was interrupted")??;
                self.record_if_open()?;
            }
            RoleKind::Metanode => holdfast_metanode::format(&self.dir).await?,
            RoleKind::Datanode => holdfast_datanode::format(&self.dir, &self.disks).await?,
        }
        Ok(())
    }

    /// Records [`Self::is_open`] in a formatted directory.
    pub(crate) fn record_if_open(&self) -> Result<()> {
        if self.is_open && superblock::exists(&self.dir) && is_open(&self.dir) {
            declare_open(&self.dir)?;
        }
        Ok(())
    }

    /// Starts serving, beside the other roles of this process.
    pub(crate) async fn start(self, process: &Process) -> Result<Role> {
        Box::pin(holdfast_node::check_release(&self.dir, self.volmgrs.clone())).await?;
        // A full disk must not keep it from starting.
        if let Err(error) = self.record_if_open() {
            tracing::warn!("cannot record that the cluster is open on purpose: {error:#}");
        }
        let Self { dir: directory, listen, volmgrs: others, disks, master_key, backups, memory_limit_bytes, .. } = self;
        let volmgr = others.clone().unwrap_or_default();
        Ok(match self.kind {
            RoleKind::Volmgr => {
                let config = VolmgrConfig { directory, listen, others, master_key };
                Role::Volmgr(holdfast_volmgr::start_with_backups(config, backups).await?)
            }
            RoleKind::Metanode => {
                let config =
                    MetanodeConfig { directory, listen, volmgr, memory_limit_bytes, leases_max: self.leases_max };
                match Box::pin(holdfast_metanode::start(config)).await {
                    Err(error @ StartError::Own(_)) => bail!(Lost(error.to_string())),
                    started => Role::Metanode(started?),
                }
            }
            RoleKind::Datanode => {
                let config = DatanodeConfig { directory, disks, listen, volmgr, reads: self.reads };
                Role::Datanode(holdfast_datanode::start_in(config, process).await?)
            }
        })
    }
}

impl Role {
    pub(crate) fn address(&self) -> SocketAddr {
        match self {
            Self::Volmgr(volmgr) => volmgr.local_addr(),
            Self::Metanode(metanode) => metanode.local_addr(),
            Self::Datanode(datanode) => datanode.local_addr(),
        }
    }

    /// Waits until a role stops serving by itself, and says why: its directory is gone or another, or the volume manager refuses a
    /// node for good, because a later copy of it is at work.
    pub(crate) async fn refused(&self) -> String {
        match self {
            Self::Datanode(datanode) => datanode.refused().await,
            Self::Metanode(metanode) => metanode.refused().await,
            Self::Volmgr(volmgr) => volmgr.refused().await,
        }
    }

    /// Stops the role, without waiting for a hung disk. Its directory stays locked as long as a thread may still write there.
    pub(crate) async fn shutdown(self) {
        if matches!(self, Self::Datanode(_)) {
            self.release().await;
        } else if tokio::time::timeout(LOG_STOP_WAIT, tokio::spawn(self.release())).await.is_err() {
            tracing::warn!("not waiting any longer for a Raft log to stop; check its disk");
        }
    }

    /// Stops the role, and waits until its address and its own directory are free.
    async fn release(self) {
        match self {
            Self::Volmgr(volmgr) => volmgr.shutdown().await,
            Self::Metanode(metanode) => metanode.shutdown().await,
            Self::Datanode(datanode) => datanode.shutdown().await,
        }
    }
}
