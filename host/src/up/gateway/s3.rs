//! The gateway of `up --s3`, and its access key.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use holdfast_admin::{Admin, Error};
use holdfast_process::identity::{ADMIN_FILE, NONE};
use holdfast_proto::security::AccessKey;
use holdfast_s3::Server;

use super::Gateway;
use crate::config::{S3Config, S3Setup};
use crate::gateways::s3::S3Gateway;
use crate::service::Service as _;
use crate::up::plan::Plan;

const KEY_NAME: &str = "up";
/// A new cluster reaches its protocol level within a few heartbeats. One with nodes of an earlier release does not.
const LEVEL_WAIT: Duration = Duration::from_secs(10);
const POLL_PAUSE: Duration = Duration::from_millis(100);

pub(super) async fn start(listen: SocketAddr, plan: &Plan, volmgr: &str) -> Result<(Gateway, Server)> {
    let section = S3Config {
        listen: Some(listen.to_string()),
        code: Some(plan.args.code.to_string()),
        encrypt: plan.args.encrypt,
        credential: plan.admin_credential().or(Some(NONE.into())),
        domains: vec!["localhost".to_owned()],
        cors_origins: plan.args.cors_origins.clone(),
        guess_content_type: plan.args.guess_content_type,
        insecure: plan.args.insecure,
        ..S3Config::default()
    };
    let mut gateway = S3Gateway::new(section, volmgr.to_owned())?;
    // It appears if the cluster is secured later.
    gateway.config.credential = Some(plan.layout.volmgr(0).join(ADMIN_FILE));
    let admin = Admin::connect(volmgr, &gateway.keyring()?).await?;
    let is_chosen = plan.s3.key(AccessKey::default()).is_some();
    let key = provide_key(&admin, &plan.s3).await?;
    let server = gateway.start().await?;
    Ok((Gateway { url: server.url(), key, is_chosen }, server))
}

/// A chosen key replaces that of earlier runs. If the process dies in between, the next run creates it.
async fn provide_key(admin: &Admin, setup: &S3Setup) -> Result<AccessKey> {
    let keys = admin.keys(false).await?.keys;
    if let Some(chosen) = setup.key(AccessKey::default())
        && let Some(other) = keys.iter().find(|key| key.id == chosen.id && key.name != KEY_NAME)
    {
        bail!("S3 key '{}' already has the ID '{}'; choose another ID", other.name, other.id);
    }
    if let Some(former) = keys.into_iter().find(|key| key.name == KEY_NAME) {
        if setup.key(former.clone()).is_none_or(|chosen| chosen == former) {
            return Ok(former);
        }
        tracing::warn!("replacing S3 key '{KEY_NAME}'; its former secret and presigned URLs no longer work");
        admin.revoke_key(&former.id).await?;
    }
    let began = Instant::now();
    while began.elapsed() < LEVEL_WAIT {
        match create_key(admin, setup, true).await {
            Err(Error::Volmgr(tonic::Code::Unavailable, _)) => tokio::time::sleep(POLL_PAUSE).await,
            created => return Ok(created?),
        }
    }
    tracing::warn!("S3 key '{KEY_NAME}' cannot bypass governance retention, because some nodes are not upgraded");
    Ok(create_key(admin, setup, false).await?)
}

async fn create_key(admin: &Admin, setup: &S3Setup, bypasses_governance: bool) -> Result<AccessKey, Error> {
    let rights = AccessKey { name: KEY_NAME.into(), buckets: "*".into(), bypasses_governance, ..AccessKey::default() };
    let Some(chosen) = setup.key(rights.clone()) else { return admin.create_key(rights).await };
    admin.ensure_key(&chosen).await?;
    Ok(chosen)
}
