//! `holdfast s3 ...`: access keys, and a gateway in the foreground.

use std::net::SocketAddr;
use std::path::PathBuf;

use anyhow::{Context as _, Result};
use clap::Subcommand;
use holdfast_admin::Admin;
use holdfast_host::config::{S3Config, S3Setup};
use holdfast_host::gateways::s3::S3Gateway;
use holdfast_host::service;
use holdfast_process::listen::parse_listen;
use holdfast_proto::security::AccessKey;
use holdfast_security::show_time;
use serde_json::json;

use super::s3_import;
use super::s3_probe::{self, ProbeArgs};
use crate::common::admin::{AdminArgs, Administer, cell, print, print_all, print_only_copy, volmgr_address};
use crate::common::keys::{environment_of, json_of, json_with_secret};
use crate::common::output::{listing, row};

const S3_HELP: &str = "\
A bucket is a volume, and an object is a file. Any number of gateways can serve the same buckets.

Examples:
  holdfast s3 key create backup --buckets 'backup-*'
  holdfast s3 key create app --buckets uploads --key-file app.toml
  holdfast s3 serve --listen 0.0.0.0:9000 --tls-cert cert.pem --tls-key key.pem
  holdfast s3 key revoke backup";

#[derive(Debug, Subcommand)]
#[command(after_help = S3_HELP)]
pub(crate) enum S3Command {
    /// Run a gateway in the foreground
    Serve {
        #[command(flatten)]
        config: Box<S3Config>,
        /// Serve Prometheus metrics at this address
        #[arg(long, value_name = "ADDRESS", value_parser = parse_listen)]
        metrics: Option<SocketAddr>,
        /// Serve the metrics to everyone, although the gateway has a credential
        #[arg(long, requires = "metrics")]
        open_metrics: bool,
    },
    /// Exit with 0 if a gateway is ready, and otherwise with 1
    Probe(ProbeArgs),
    /// Create, list or revoke access keys
    #[command(subcommand)]
    Key(KeyCommand),
    /// Copy buckets from another S3 server, with their versions and settings
    #[command(after_help = s3_import::HELP)]
    Import(Box<s3_import::ImportArgs>),
}

#[derive(Debug, Subcommand)]
pub(crate) enum KeyCommand {
    /// Create a key, and print its secret
    Create {
        /// Name of the key, by which bucket policies and events refer to it
        name: String,
        /// Volumes that it may create and use: a name, a prefix followed by '*', or '*' [default: only what policies allow]
        #[arg(long, value_name = "PATTERN", value_parser = clap::builder::NonEmptyStringValueParser::new())]
        buckets: Option<String>,
        /// Allow no changes in these volumes
        #[arg(long, requires = "buckets")]
        read_only: bool,
        /// Allow it to override Object Lock retention in governance mode
        #[arg(long, conflicts_with = "read_only", requires = "buckets")]
        bypass_governance: bool,
        /// Take access_key_id and secret_access_key from this TOML file; repeating the command succeeds
        #[arg(long, value_name = "FILE")]
        key_file: Option<PathBuf>,
        /// Take them from $HOLDFAST_S3_ACCESS_KEY_ID and $HOLDFAST_S3_SECRET_ACCESS_KEY
        #[arg(long, conflicts_with = "key_file")]
        from_env: bool,
    },
    /// List keys, without their secrets
    List,
    /// Revoke a key and the URLs that it has signed
    Revoke {
        /// Name or ID of the key
        name: String,
    },
}

pub(crate) async fn run(Administer { command, admin }: Administer<S3Command>) -> Result<()> {
    let (config, metrics, open_metrics) = match command {
        S3Command::Key(command) => return key(command, &admin).await,
        S3Command::Probe(args) => return s3_probe::run(args, admin.json).await,
        S3Command::Import(args) => return Box::pin(s3_import::run(&args, &admin)).await,
        S3Command::Serve { config, metrics, open_metrics } => (config, metrics, open_metrics),
    };
    holdfast_process::urls::hide_arguments();
    let gateway = S3Gateway::new(*config, volmgr_address(admin.volmgr))?;
    gateway.check_header_files()?;
    service::serve_metrics(&gateway, metrics, open_metrics).await?;
    service::run(&gateway, admin.json).await
}

async fn key(command: KeyCommand, args: &AdminArgs) -> Result<()> {
    let admin = args.connect().await?;
    match command {
        KeyCommand::Create { name, buckets, read_only, bypass_governance, key_file, from_env } => {
            let rights = AccessKey {
                name: name.clone(),
                buckets: buckets.unwrap_or_default(),
                read_only,
                bypasses_governance: bypass_governance,
                ..AccessKey::default()
            };
            if from_env || key_file.is_some() {
                return create_chosen(&admin, &S3Setup::load(key_file.as_deref())?, rights, args.json).await;
            }
            let key = admin.create_key(rights).await?;
            print_only_copy(
                args.json,
                json_with_secret(&key),
                format!("# S3 key '{name}'; the secret is not shown again\nexport {}", environment_of(&key)),
            )
        }
        KeyCommand::List => {
            let mut keys = admin.keys(false).await?.keys;
            keys.sort_by(|a, b| a.name.cmp(&b.name));
            let row = |it: &AccessKey| {
                row![
                    it.name,
                    it.id,
                    cell(Some(&it.buckets).filter(|it| !it.is_empty())),
                    access_of(it),
                    show_time(it.created_s)
                ]
            };
            print_all(
                args.json,
                &keys,
                json_of,
                listing(["NAME", "ID", "BUCKETS", "ACCESS", "CREATED"], keys.iter().map(row)),
            )
        }
        KeyCommand::Revoke { name } => {
            // A chosen ID may equal the name of another key.
            let keys = admin.keys(false).await?.keys;
            let found = keys.iter().find(|key| key.name == name).or_else(|| keys.iter().find(|key| key.id == name));
            admin
                .revoke_key(&found.with_context(|| format!("no S3 key '{name}'; see 'holdfast s3 key list'"))?.id)
                .await?;
            print(
                args.json,
                json!({ "revoked": name }),
                format!("revoked S3 key '{name}'; gateways refuse it within a few seconds"),
            )
        }
    }
}

async fn create_chosen(admin: &Admin, setup: &S3Setup, rights: AccessKey, json: bool) -> Result<()> {
    let key =
        setup.key(rights).context("--from-env needs HOLDFAST_S3_ACCESS_KEY_ID and HOLDFAST_S3_SECRET_ACCESS_KEY")?;
    if !setup.buckets.is_empty() {
        eprintln!("holdfast: warning: only 'holdfast up' creates the listed buckets");
    }
    let (is_new, mut value) = (admin.ensure_key(&key).await?, json_of(&key));
    value["created"] = is_new.into();
    let outcome = if is_new { "was created" } else { "already exists" };
    print(json, value, format!("S3 key '{}' with the ID {} {outcome}", key.name, key.id))
}

fn access_of(key: &AccessKey) -> &'static str {
    match (key.read_only, key.bypasses_governance) {
        _ if key.buckets.is_empty() => "policies",
        (true, _) => "read-only",
        (false, false) => "read-write",
        (false, true) => "read-write,bypass-governance",
    }
}
