//! Formats the roles of a host.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use holdfast_admin::survey::survey;
use holdfast_node::security::is_enrolled;
use holdfast_node::superblock;
use holdfast_proto::control::Cluster;
use holdfast_security::{Keyring, Token};

use crate::config::Config;
use crate::enrollment::LocalAuthority;
use crate::roles::{RoleConfig, RoleKind};
pub use crate::securing::{Enrolled, Invitation};
use crate::{check, ownership, securing};

/// Longest wait for the other volume managers of a configuration, to see which cluster they belong to.
pub(crate) const SURVEY_LIMIT: Duration = Duration::from_secs(2);

/// The security options of the command line.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Access {
    /// A new cluster is secure, unless the configuration says otherwise. A node that joins without a token gets no certificate.
    #[default]
    Default,
    /// Every node gets a certificate.
    Secure,
    /// A new cluster needs no credentials.
    Open,
}

/// Formats what is not formatted yet. `path` names the configuration in messages. `done` gets each role, and whether it is new.
pub async fn host(
    config: Config,
    path: &Path,
    only: Option<RoleKind>,
    join: bool,
    access: Access,
    token: Option<Token>,
    mut done: impl FnMut(&RoleConfig, bool),
) -> Result<Enrolled> {
    let is_open = access == Access::Open || (config.is_open() && access != Access::Secure);
    let needs_certificates = access == Access::Secure || config.is_secure() || token.is_some();
    ensure!(
        access != Access::Open || !needs_certificates,
        "--open conflicts with 'secure = true' and with a join token"
    );
    let keeper = config.volmgr_dir().filter(|dir| is_enrolled(dir));
    let mut roles = config.roles(only, None, join || token.is_some())?;
    if roles.is_empty() {
        return Ok(Enrolled::default());
    }
    roles.iter_mut().for_each(|role| role.is_open = is_open && role.kind == RoleKind::Volmgr);
    let is_secure = needs_certificates
        || keeper.is_some()
        || roles.iter().any(|role| is_enrolled(&role.dir) || founds_secure_cluster(role));
    check::refuse(path, &check::conflicts(&roles, None))?;
    require_access(&roles)?;
    if is_secure {
        securing::check(&roles, keeper.as_deref(), token.is_some())?;
    }
    for role in &roles {
        if superblock::exists(&role.dir) {
            done(role, false);
            continue;
        }
        refuse_second_cluster(role).await?;
        if role.is_founder() && is_secure {
            LocalAuthority::prepare_new(&role.dir)?;
        }
        role.format().await.with_context(|| format!("cannot format {}", role.title()))?;
        done(role, true);
    }
    let enrolled = if is_secure {
        Box::pin(securing::enroll(&roles, keeper.as_deref(), token)).await?
    } else {
        Enrolled::default()
    };
    warn_if_owned_by_root(&roles);
    Ok(enrolled)
}

/// Formats one role that has no configuration file.
pub async fn role(config: &RoleConfig) -> Result<Enrolled> {
    let roles = std::slice::from_ref(config);
    require_access(roles)?;
    if founds_secure_cluster(config) {
        LocalAuthority::prepare_new(&config.dir)?;
    }
    let is_unfinished = LocalAuthority::among(std::slice::from_ref(&config.dir)).is_some_and(|it| it.is_new());
    if !(is_unfinished && superblock::exists(&config.dir)) {
        config.format().await?;
    }
    let enrolled =
        if is_unfinished { Box::pin(securing::enroll(roles, None, None)).await? } else { Enrolled::default() };
    warn_if_owned_by_root(roles);
    Ok(enrolled)
}

fn founds_secure_cluster(role: &RoleConfig) -> bool {
    role.is_founder() && !role.is_open && !superblock::exists(&role.dir)
}

/// Fails if this user may not use the directories of a role.
fn require_access(roles: &[RoleConfig]) -> Result<()> {
    match ownership::denied(roles) {
        Some(denied) if denied.is_fatal => bail!("{}", denied.text),
        Some(denied) => tracing::error!("{}", denied.text),
        None => {}
    }
    Ok(())
}

/// To be called after formatting.
fn warn_if_owned_by_root(roles: &[RoleConfig]) {
    if let Some(warning) = ownership::kept_from_service(roles) {
        eprintln!("holdfast: warning: {warning}");
    }
}

/// Fails if this volume manager would found a cluster although its configuration names one that runs.
async fn refuse_second_cluster(role: &RoleConfig) -> Result<()> {
    let Some(others) = role.volmgrs.as_ref().filter(|_| role.is_founder()) else { return Ok(()) };
    let found = survey(others, &Keyring::default(), &Cluster::default(), SURVEY_LIMIT).await;
    let mut running = found.others.into_iter().map(|(address, _)| address).chain(found.denying);
    if let Some(address) = running.find(|address| *address != role.listen.to_string()) {
        bail!(
            "a cluster already runs at {address}, which 'volmgrs' lists; nothing was formatted. To join it, repeat this command with --join. To create a separate cluster, remove its addresses from 'volmgrs'"
        );
    }
    Ok(())
}
