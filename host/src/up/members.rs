//! A role of an `up` cluster as a service, in this process or in its own, and what is told of it.

use std::net::SocketAddr;

use anyhow::{Context as _, Result};
use futures::future::BoxFuture;
use holdfast_common::Backoff;
use holdfast_datanode::Process;
use holdfast_node::superblock;
use holdfast_security::Keyring;
use serde_json::{Value, json};
use tokio::sync::mpsc;

use super::processes::{RoleProcess, Spawner};
use crate::recover;
use crate::roles::{Lost, Role, RoleConfig, RoleKind, keyring_in};
use crate::service::{Context, Service};

/// Pauses before a role that died is started again. The first is documented, and tests of failures rely on it.
const RESTART_PAUSES: Backoff = Backoff::from_ms(1000, 30_000);

/// One running role, as the ready line shows it.
#[derive(Clone, Debug)]
#[allow(missing_docs, reason = "the names explain them")]
pub struct RoleInfo {
    pub kind: RoleKind,
    /// Counts from 0; the names of directories from 1.
    pub index: u32,
    pub address: String,
    pub pid: u32,
    pub directory: std::path::PathBuf,
}

impl RoleInfo {
    /// Its fields in ready lines and events.
    pub fn json(&self) -> Value {
        json!({
            "role": self.kind.name(),
            "index": self.index,
            "pid": self.pid,
            "address": self.address,
            "directory": self.directory,
        })
    }
}

/// `up` is the explicit command that formats (R28), but never what is formatted already.
pub(crate) async fn format_if_new(config: &RoleConfig) -> Result<()> {
    if superblock::exists(&config.dir) { Ok(()) } else { config.format().await }
}

/// A metanode that the cluster comes up without, and why: it is started as soon as it is back.
#[derive(Clone, Debug)]
#[allow(missing_docs, reason = "the names explain them")]
pub struct Absent {
    pub role: RoleInfo,
    pub reason: String,
}

/// End or return of a role while the cluster was up.
#[derive(Clone, Debug)]
pub struct Event {
    /// `died`, `restarted` or `not_restarted`.
    pub name: &'static str,
    /// With its present address.
    pub role: RoleInfo,
    /// A human-readable description.
    pub detail: String,
}

/// Where the roles run.
#[derive(Clone)]
pub(super) enum Launcher {
    InProcess(Process),
    Separate(Spawner),
}

enum Running {
    InProcess(Box<Role>),
    Separate(Box<RoleProcess>),
}

/// It fails only if its first start does.
pub(super) struct Member {
    pub(super) config: RoleConfig,
    pub(super) index: u32,
    pub(super) launcher: Launcher,
    pub(super) first_start: mpsc::Sender<Result<RoleInfo, Absent>>,
    pub(super) events: mpsc::Sender<Event>,
}

impl Service for Member {
    fn title(&self) -> String {
        self.config.kind.title(self.index)
    }

    fn keyring(&self) -> Result<Keyring> {
        keyring_in(&self.config.dir)
    }

    fn serve<'a>(&'a self, Context { stop, .. }: &'a Context) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let mut next = stop.cancels(Box::pin(self.begin())).await.transpose()?;
            while let Some((running, role)) = next.take() {
                match running {
                    Running::InProcess(node) => {
                        stop.requested().await;
                        node.shutdown().await;
                    }
                    Running::Separate(mut child) => match stop.cancels(child.wait()).await {
                        Some(how) => next = stop.cancels(Box::pin(self.restart(role, Some(how)))).await,
                        None => child.stop().await,
                    },
                }
            }
            Ok(())
        })
    }
}

impl Member {
    fn info(&self, address: String, pid: u32) -> RoleInfo {
        RoleInfo { kind: self.config.kind, index: self.index, address, pid, directory: self.config.dir.clone() }
    }

    async fn start(&self, listen: SocketAddr) -> Result<(Running, RoleInfo)> {
        let config = RoleConfig { listen, ..self.config.clone() };
        match &self.launcher {
            Launcher::InProcess(process) => {
                let node = match Box::pin(config.start(process)).await {
                    started if self.config.kind == RoleKind::Volmgr => started?,
                    started => started.with_context(|| format!("{} failed to start", self.title()))?,
                };
                let role = self.info(node.address().to_string(), std::process::id());
                Ok((Running::InProcess(node.into()), role))
            }
            Launcher::Separate(spawner) => {
                let child = RoleProcess::start(spawner, &config, self.index).await?;
                let role = self.info(child.address.clone(), child.pid);
                Ok((Running::Separate(child.into()), role))
            }
        }
    }

    /// The cluster comes up without a metanode that lost its log.
    async fn begin(&self) -> Result<(Running, RoleInfo)> {
        format_if_new(&self.config).await.with_context(|| format!("cannot format {}", self.title()))?;
        match self.start(self.config.listen).await {
            Ok((running, role)) => {
                let _ = self.first_start.try_send(Ok(role.clone()));
                Ok((running, role))
            }
            Err(error) => {
                let (Lost(reason), role) = (error.downcast()?, self.info(String::new(), 0));
                let _ = self.first_start.try_send(Err(Absent { role: role.clone(), reason }));
                Ok(self.restart(role, None).await)
            }
        }
    }

    /// Starts the role again where it listened before, so that nobody has to learn a new address. Without a `death`, it is a metanode
    /// that lost its log, and is tried when it has one again.
    async fn restart(&self, role: RoleInfo, death: Option<String>) -> (Running, RoleInfo) {
        let (mut pauses, mut is_lost) = (RESTART_PAUSES, death.is_none());
        // Nobody may be left to hear it.
        let tell = |name, role, detail| self.events.send(Event { name, role, detail });
        if let Some(how) = death {
            let _ = tell("died", role.clone(), format!("{how}; restarting it")).await;
        }
        loop {
            match is_lost {
                true => recover::until_back(&self.config).await,
                false => tokio::time::sleep(pauses.next_pause()).await,
            }
            match self.start(role.address.parse().unwrap_or(self.config.listen)).await {
                Ok((running, role)) => {
                    let _ = tell("restarted", role.clone(), "was restarted".to_owned()).await;
                    return (running, role);
                }
                Err(error) => {
                    is_lost = error.is::<Lost>();
                    let _ = tell("not_restarted", role.clone(), format!("failed to restart: {error:#}")).await;
                }
            }
        }
    }
}
