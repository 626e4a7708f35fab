//! Formats the roles of a host.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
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

/// Formats what is not formatted yet. `done` gets each role, and whether it is new.
pub async fn host(
    path: &Path,
    only: Option<RoleKind>,
    join: bool,
    secure: bool,
    token: Option<Token>,
    done: impl FnMut(&RoleConfig, bool),
) -> Result<Enrolled> {
    Box::pin(configured(Config::read(path)?, path, only, join, secure, token, done)).await
}

/// As [`host`]; `path` names the configuration in messages.
pub(crate) async fn configured(
    config: Config,
    path: &Path,
    only: Option<RoleKind>,
    join: bool,
    secure: bool,
    token: Option<Token>,
    mut done: impl FnMut(&RoleConfig, bool),
) -> Result<Enrolled> {
    let is_secure = secure || config.secure || token.is_some();
    let keeper = config.volmgr_dir().filter(|dir| is_enrolled(dir));
    let roles = config.roles(only, None, join || token.is_some())?;
    if roles.is_empty() {
        return Ok(Enrolled::default());
    }
    let is_secure = is_secure || roles.iter().any(|role| is_enrolled(&role.dir));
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
pub async fn role(config: &RoleConfig) -> Result<()> {
    let roles = std::slice::from_ref(config);
    require_access(roles)?;
    config.format().await?;
    warn_if_owned_by_root(roles);
    Ok(())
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
