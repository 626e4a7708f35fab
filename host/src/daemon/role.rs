//! A role as a service. It restarts if its own directory is missing or unusable, while the other roles of the host serve. When no role is left,
//! the process exits, and restarting it is up to the service manager.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use futures::future::BoxFuture;
use holdfast_admin::Admin;
use holdfast_admin::survey::{foreign_volmgr, survey, two_clusters};
use holdfast_common::Backoff;
use holdfast_datanode::Process;
use holdfast_node::{blocking, until_settled};
use holdfast_security::Keyring;
use holdfast_serving::Address;
use serde_json::json;
use tokio::task::spawn_blocking;

use super::succession;
use crate::directories::{State, is_storage_fault, stalls};
use crate::format::SURVEY_LIMIT;
use crate::jobs;
use crate::roles::{Lost, Refused, Role, RoleConfig, RoleKind, keyring_in};
use crate::service::{Context, Group, Service, say};
use crate::{recover, securing};

/// State shared by the roles of a process.
struct Roster {
    process: Process,
    /// Roles that are starting or serving.
    active_count: AtomicUsize,
    needs_certificates: bool,
}

/// It fails with [`Refused`] if the other roles have to do without it.
pub(super) struct RoleService {
    config: RoleConfig,
    roster: Arc<Roster>,
}

impl Service for RoleService {
    fn title(&self) -> String {
        self.config.title()
    }

    fn address(&self) -> Option<Address> {
        Some(Address::Tcp(self.config.listen))
    }

    fn keyring(&self) -> Result<Keyring> {
        keyring_in(&self.config.dir)
    }

    fn serve<'a>(&'a self, context: &'a Context) -> BoxFuture<'a, Result<()>> {
        Box::pin(self.keep_running(context))
    }
}

impl RoleService {
    pub(super) fn all(roles: &[RoleConfig], needs_certificates: bool) -> Vec<Self> {
        let roster =
            Arc::new(Roster { process: Process::default(), active_count: roles.len().into(), needs_certificates });
        roles.iter().map(|config| Self { config: config.clone(), roster: Arc::clone(&roster) }).collect()
    }

    /// Repeats [`Self::live`] for as long as the role's directory is what ends it.
    async fn keep_running(&self, context: &Context) -> Result<()> {
        let (mut pauses, mut logged) = (Backoff::BACKGROUND, None);
        loop {
            let ended = Box::pin(self.live(context)).await;
            let has_company = self.roster.active_count.fetch_sub(1, Ordering::Relaxed) > 1;
            let reason = match ended {
                Err(error) if has_company && is_storage_fault(&error) => format!("{error:#}"),
                Err(error) if has_company && logged.is_some() => bail!(Refused(format!("{error:#}"))),
                Ok(Some(why)) if has_company && !is_readable(&self.config).await => why.to_string(),
                Ok(Some(why)) => bail!(why),
                ended => return ended.map(drop),
            };
            if logged.as_ref() != Some(&reason) {
                tracing::error!("{reason}; the other roles continue, and this one starts once its directory is usable");
            }
            logged = Some(reason);
            context.settle();
            if context.stop.cancels(until_back(&self.config, pauses.next_pause())).await.is_none() {
                return Ok(());
            }
            self.roster.active_count.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Starts, serves and stops once; says why if the others have to do without it.
    async fn live(&self, context: &Context) -> Result<Option<Refused>> {
        let config = &self.config;
        let (kind, dir, name) = (config.kind.name(), &config.dir, self.title());
        let watch_disk = async {
            stalls(dir).await;
            tracing::error!("the disk of {name} is not responding; the other roles continue");
            context.settle();
            std::future::pending::<Infallible>().await
        };
        let role = tokio::select! {
            role = Box::pin(self.start(context)) => role,
            never = watch_disk => match never {},
            () = context.stop.requested() => return Ok(None),
        };
        let role = match role {
            Err(error) if config.is_replaceable(&error) => {
                return Ok(Some(Refused(format!("{name} is offline: {error:#}"))));
            }
            role => role.with_context(|| format!("{name} failed to start"))?,
        };
        let address = role.address().to_string();
        context.ready(
            kind,
            json!({ "address": address, "directory": dir.to_string_lossy() }),
            format!("{kind} ready at {address}"),
        );
        let scheduler = match config.kind {
            RoleKind::Volmgr => jobs::start(&address, dir, config.alerts.clone()),
            RoleKind::Metanode | RoleKind::Datanode => Group::default(),
        };
        if let RoleConfig { kind: RoleKind::Volmgr, volmgrs: Some(others), .. } = config {
            tokio::spawn(report_second_cluster(address, others.clone(), self.keyring()?));
        }
        let refused = tokio::select! {
            refused = context.stop.cancels(role.refused()) => refused,
            never = Box::pin(succession::keep_admin(&role, dir)) => match never {},
        };
        drop(scheduler.stop().await);
        role.shutdown().await;
        Ok(refused.map(|why| Refused(format!("{name} has stopped: {why}"))))
    }

    /// A metanode that lost its log is done without, and starts when it has one again.
    async fn start(&self, context: &Context) -> Result<Role> {
        // Its directory may have been missing when the configuration was checked.
        let roles = [self.config.clone()];
        if self.roster.needs_certificates
            && let Some(text) = spawn_blocking(move || securing::unenrolled(&roles).next()).await?
        {
            bail!(text);
        }
        loop {
            let Lost(reason) = match self.config.clone().start(&self.roster.process).await {
                Ok(role) => return Ok(role),
                Err(error) => error.downcast()?,
            };
            tracing::error!("{reason}");
            if context.json {
                say(json!({ "ready": false, "role": self.config.kind.name(), "lost": reason }));
            }
            context.settle();
            recover::until_back(&self.config).await;
        }
    }
}

/// Logs an error if the volume manager at `own` and some in its list belong to different clusters. Of hosts that were all formatted
/// before any was started, the one that starts later finds out.
async fn report_second_cluster(own: String, others: String, keyring: Keyring) {
    let Ok(cluster) = async { Admin::connect(&own, &keyring).await?.cluster().await }.await else { return };
    let found = survey(&others, &keyring, &cluster, SURVEY_LIMIT).await;
    found.denying.iter().for_each(|address| tracing::error!("{}", foreign_volmgr(address)));
    for (address, other) in found.others {
        tracing::error!("{}", two_clusters((&own, &cluster), (&address, &other)));
    }
}

async fn is_readable(config: &RoleConfig) -> bool {
    blocking(&config.dir, State::of).await.is_ok_and(|state| state == State::Readable)
}

async fn until_back(config: &RoleConfig, pause: Duration) {
    tokio::time::sleep(pause).await;
    let mut pauses = Backoff::STEADY;
    while !is_readable(config).await {
        tokio::time::sleep(pauses.next_pause()).await;
    }
    until_settled(&config.dir).await;
}
