//! `holdfast format` and `holdfast serve`, for a whole host or for one of its roles.

pub(crate) mod args;

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use holdfast_host::config::{Config, volmgrs_of_environment};
use holdfast_host::daemon::{self, Purpose};
use holdfast_host::enrollment::TOKEN_VARIABLE;
use holdfast_host::format::{self, Access, Enrolled, Invitation};
use holdfast_host::roles::{RoleConfig, RoleKind};
use holdfast_security::Token;
use serde_json::{Value, json};

use self::args::{ConfigFile, FormatFile, Founding, HostFormatArgs, HostServeArgs, TokenSource};
use crate::common::admin::print;

impl TokenSource {
    pub(crate) fn read(&self) -> Result<Option<Token>> {
        let text = match &self.token_file {
            // The argument may be a token itself, so it is not repeated.
            Some(path) => Some(std::fs::read_to_string(path).context("cannot read the file of --token-file")?),
            None => std::env::var(TOKEN_VARIABLE).ok().filter(|text| !text.is_empty()),
        };
        Ok(text.map(|text| text.parse()).transpose()?)
    }
}

pub(crate) async fn format(args: HostFormatArgs, only: Option<RoleKind>) -> Result<()> {
    let mut roles = Vec::new();
    let done = |role: &RoleConfig, is_new| {
        roles.push(role_json(role, is_new));
        let (kind, dir) = (role.kind.name(), role.dir.display());
        match role {
            _ if args.json => {}
            _ if !is_new => println!("{dir} is already formatted; skipped"),
            _ if role.is_founder() => println!("formatted {dir} for a {kind} (new cluster)"),
            _ => println!("formatted {dir} for a {kind}"),
        }
    };
    let access = match (args.secure, args.open) {
        (true, _) => Access::Secure,
        (_, true) => Access::Open,
        _ => Access::Default,
    };
    let (token, config) = (args.token.read()?, Config::read(&args.config)?);
    let enrolled = Box::pin(format::host(config, &args.config, only, args.join, access, token, done)).await?;
    let mut lines = Vec::from_iter(enrolled.names.iter().map(|name| format!("enrolled {name}")));
    if let Some(Invitation { admin_file, hosts_count, token }) = &enrolled.invitation {
        lines.push(format!("the cluster is secure; its admin credential is {}", admin_file.display()));
        lines.push(format!("once this host is running, {hosts_count} more can join within an hour with:"));
        lines.push(format!("  {TOKEN_VARIABLE}={} holdfast format --join", token.reveal()));
    }
    let role = only.map(|kind| format!(" {}", kind.name())).unwrap_or_default();
    lines.push(match roles.is_empty() {
        true => "this host has only gateways; nothing to format".to_owned(),
        false => format!("start it with: holdfast{role} serve --config {}", args.config.display()),
    });
    print(args.json, format_json(&roles, &enrolled), lines.join("\n"))
}

fn role_json(role: &RoleConfig, is_new: bool) -> Value {
    json!({ "role": role.kind.name(), "directory": role.dir.to_string_lossy(), "formatted": is_new })
}

fn format_json(roles: &[Value], Enrolled { names, invitation }: &Enrolled) -> Value {
    let (credential, token) =
        invitation.as_ref().map(|it| (it.admin_file.to_string_lossy(), it.token.reveal())).unzip();
    json!({ "roles": roles, "enrolled": names, "credential": credential, "token": token })
}

/// Formats one role, which is given by flags or by a configuration file.
pub(crate) async fn format_one(
    kind: RoleKind,
    file: FormatFile,
    founding: Founding,
    disks: Vec<PathBuf>,
) -> Result<()> {
    let Founding { join, open } = founding;
    let (config, json) = (file.config.unwrap_or_default(), file.json);
    if file.check_config {
        return check_config(&config, Some(kind), volmgrs_of_environment(), Purpose::Format);
    }
    let Some(dir) = file.dir else {
        return format(
            HostFormatArgs { config, join, secure: false, open, token: Default::default(), json },
            Some(kind),
        )
        .await;
    };
    let mut text =
        format!("formatted {0}; start it with: holdfast {1} serve --dir {0} ...", dir.display(), kind.name());
    // Formatting does not use the address.
    let role = RoleConfig {
        joins: join,
        is_open: open,
        disks,
        ..RoleConfig::new(kind, dir, ([127, 0, 0, 1], 0).into(), None)
    };
    let enrolled = Box::pin(format::role(&role)).await?;
    if let Some(Invitation { admin_file, .. }) = &enrolled.invitation {
        text += &format!(
            "\nthe cluster is secure; its admin credential is {}\nenroll each further node with 'holdfast security join'",
            admin_file.display()
        );
    }
    print(json, format_json(&[role_json(&role, true)], &enrolled), text)
}

fn check_config(path: &Path, only: Option<RoleKind>, volmgrs: Option<String>, purpose: Purpose) -> Result<()> {
    let (services, has_warnings) = daemon::check_config(path, only, volmgrs, purpose)?;
    println!("{} is valid{}:", path.display(), if has_warnings { ", with warnings" } else { "" });
    services.iter().for_each(|service| println!("  {service}"));
    Ok(())
}

pub(crate) async fn serve(args: HostServeArgs, only: Option<RoleKind>) -> Result<()> {
    let volmgrs = args.volmgr.or_else(volmgrs_of_environment);
    match args.check_config {
        true => check_config(&args.config, only, volmgrs, Purpose::Serve),
        false => daemon::serve(&args.config, only, volmgrs, args.json).await,
    }
}

/// Serves with one role of a configuration file.
pub(crate) async fn serve_one(kind: RoleKind, file: ConfigFile, volmgr: Option<String>, json: bool) -> Result<()> {
    let ConfigFile { config, check_config, .. } = file;
    serve(HostServeArgs { config: config.unwrap_or_default(), check_config, volmgr, json }, Some(kind)).await
}
