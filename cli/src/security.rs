//! `holdfast security ...`: makes a running cluster secure, enrolls hosts, and rotates the CA.

pub(crate) mod args;
pub(crate) mod audit;
pub(crate) mod audit_trail;
pub(crate) mod credential;
#[cfg(feature = "oidc")]
pub(crate) mod iam;
pub(crate) mod key;
#[cfg(feature = "oidc")]
pub(crate) mod login;
pub(crate) mod report;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use holdfast_admin::Admin;
use holdfast_admin::text::{counted, show_duration};
use holdfast_host::config::{Config, volmgrs_of_environment};
use holdfast_host::enrollment::{self, LocalAuthority, TOKEN_VARIABLE, node_in};
use holdfast_host::up::layout::Layout;
use holdfast_proto::control::Role;
use holdfast_proto::security::{Mode, RevokeCredentialRequest};
use holdfast_security::{Keyring, Token};
use serde_json::json;

use self::args::{LocalNodes, SecurityCommand};
use self::report::{json_of, text_of};
use crate::common::admin::{AdminArgs, Administer, connect, print, print_only_copy, volmgr_address};
use crate::common::output::shell_quoted;

/// Time for mounts and gateways to take up credential files that were replaced just before a rotation is finished.
const SWITCH_GRACE: Duration = Duration::from_secs(3);

pub(crate) async fn run(Administer { command, admin: args }: Administer<SecurityCommand>) -> Result<()> {
    let overview = match command {
        SecurityCommand::Status => args.connect().await?.security().await?,
        SecurityCommand::Enable(nodes) => return Box::pin(enable(&nodes, &args)).await,
        SecurityCommand::Token { hosts, mut roles, valid_for, certificate_lifetime } => {
            roles.sort_by_key(|role| (*role != Role::Volmgr, *role));
            roles.dedup();
            let token =
                args.connect().await?.create_token(&roles, hosts, valid_for, certificate_lifetime).await?.reveal();
            let (hosts, valid) = (counted(hosts.into(), "host"), show_duration(valid_for));
            let mut text =
                format!("within {valid}, run this on {hosts}:\n  {TOKEN_VARIABLE}={token} holdfast format --join");
            if roles.contains(&Role::Metanode) && roles.contains(&Role::Datanode) {
                text += &format!(
                    "\nor, on a host without a configuration file:\n  {TOKEN_VARIABLE}={token} holdfast setup server --volmgr {} DISK...",
                    shell_quoted(args.volmgr())
                );
            }
            return print_only_copy(args.json, json!({ "token": token }), text);
        }
        SecurityCommand::RevokeTokens => {
            args.connect().await?.revoke(RevokeCredentialRequest { all_tokens: true, ..Default::default() }).await?;
            return print(args.json, json!({ "revoked": true }), "revoked all join tokens");
        }
        SecurityCommand::Join { nodes, token } => {
            let (dirs, volmgrs) = nodes.find(&args)?;
            let token = match token.read()? {
                None if LocalAuthority::among(&dirs).is_none() => Box::pin(own_token(&dirs, &volmgrs)).await,
                given => given,
            };
            let names = Box::pin(enrollment::join(&dirs, &volmgrs, token)).await?;
            let text = if names.is_empty() {
                "these nodes are already enrolled".to_owned()
            } else {
                format!("enrolled {}", names.join(", "))
            };
            return print(args.json, json!({ "enrolled": names }), text);
        }
        SecurityCommand::Require { force } => {
            let admin = args.connect().await?;
            admin
                .await_security(|it| {
                    it.mode() != Mode::Enrolling && it.unconfirmed.is_empty() && (force || it.plaintext.is_empty())
                })
                .await?;
            admin.require_security(force).await?;
            admin.await_security(|it| it.unconfirmed.is_empty()).await?
        }
        SecurityCommand::RotateCa { finish, force } => {
            let admin = args.connect().await?;
            if finish && !force {
                tokio::time::sleep(SWITCH_GRACE).await;
            }
            let rotated = admin.rotate_authority(finish, force).await?;
            if finish {
                eprintln!(
                    "holdfast: clients trust servers of the earlier CA until their credentials are renewed once more"
                );
            }
            // A forced finish may have ended the caller's own credential.
            admin.await_security(|it| it.unconfirmed.is_empty()).await.unwrap_or(rotated)
        }
        SecurityCommand::ResetAdmin(nodes) => {
            let (dirs, volmgrs) = nodes.find(&args)?;
            let local = LocalAuthority::among(&dirs)
                .context("cannot read the CA key; run this as root on the host of an active volume manager")?;
            let path = local.reset_admin(&local.admin(&volmgrs).await?).await?;
            return print(
                args.json,
                json!({ "file": path }),
                format!("revoked the credential 'admin', and wrote a new one to {}", path.display()),
            );
        }
    };
    print(args.json, json_of(&overview), text_of(&overview))
}

/// A token for these nodes, if one of them needs it and the command has an admin credential.
async fn own_token(dirs: &[PathBuf], volmgrs: &str) -> Option<Token> {
    if dirs.iter().all(|dir| holdfast_node::security::is_enrolled(dir)) {
        return None;
    }
    enrollment::invite(&connect(volmgrs).await.ok()?, 1).await.ok()
}

impl LocalNodes {
    /// The nodes' directories, and the volume managers.
    fn find(&self, args: &AdminArgs) -> Result<(Vec<PathBuf>, String)> {
        if self.dirs.is_empty() {
            let roles =
                Config::read(&self.config)?.roles(None, args.volmgr.clone().or_else(volmgrs_of_environment), false)?;
            let first = roles.first().context("this host has no nodes; gateways use client credentials")?;
            let volmgrs = first.volmgrs.as_deref().map_or_else(|| first.listen.to_string(), str::to_owned);
            return Ok((roles.iter().map(|role| role.dir.clone()).collect(), volmgrs));
        }
        let expanded =
            self.dirs.iter().flat_map(|dir| Layout::new(dir.clone()).nodes().unwrap_or_else(|| vec![dir.clone()]));
        Ok((expanded.collect(), volmgr_address(args.volmgr.clone())))
    }
}

async fn enable(nodes: &LocalNodes, args: &AdminArgs) -> Result<()> {
    let (dirs, mut volmgrs) = nodes.find(args)?;
    let own = dirs.iter().map(|dir| node_in(dir)).collect::<Result<Vec<_>>>()?;
    let Some((dir, founder)) = dirs.iter().zip(&own).find(|(_, node)| node.role() == Role::Volmgr) else {
        bail!("run this on the host of a volume manager, which will keep the CA key")
    };
    let local = match LocalAuthority::among(&dirs) {
        Some(local) => local,
        None => {
            let open = Admin::connect(&volmgrs, &Keyring::default()).await?;
            let cluster = open.cluster().await?;
            if holdfast_volmgr::cluster_of(dir)?.is_none_or(|id| id.to_string() != cluster.cluster) {
                bail!("{} does not belong to the cluster at {volmgrs}; see --volmgr", dir.display());
            }
            // No other volume manager has a certificate yet.
            volmgrs =
                cluster.nodes.into_iter().find(|node| node.node == founder.node).map_or(volmgrs, |node| node.address);
            LocalAuthority::enable(dir, &open).await?
        }
    };
    Box::pin(enrollment::join(&dirs, &volmgrs, None)).await?;
    let admin = local.admin(&volmgrs).await?;
    let known: Vec<_> = admin.credentials().await?.into_iter().filter_map(|record| record.claims).collect();
    if known.iter().all(|claims| claims.node().is_some()) {
        local.reset_admin(&admin).await?;
    }
    let (mut others, file) = (admin.cluster().await?.nodes, Some(local.admin_file()).filter(|file| file.exists()));
    others.retain(|node| {
        !node.removed && !known.iter().any(|claims| claims.node().is_some_and(|it| it.node == node.node))
    });
    let hosts: BTreeSet<&str> = others.iter().map(|node| node.host.as_str()).collect();
    let token = if hosts.is_empty() { None } else { Some(enrollment::invite(&admin, hosts.len()).await?.reveal()) };
    let mut text = "security is enabled, and this host is enrolled\n".to_owned();
    text.extend(file.as_ref().map(|file| format!("the admin credential is {}\n", file.display())));
    text += &match &token {
        Some(token) => format!(
            "within an hour, run this on {}:\n  {TOKEN_VARIABLE}={token} holdfast security join",
            Vec::from_iter(hosts).join(", ")
        ),
        None => text_of(&admin.await_security(|it| it.mode() != Mode::Enrolling && it.unconfirmed.is_empty()).await?),
    };
    print_only_copy(args.json, json!({ "admin_credential": file, "token": token }), text)
}
