//! An S3 gateway as a service.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use futures::future::BoxFuture;
use holdfast_erasure::CodeMode;
use holdfast_outbound::{Sink, Webhook};
use holdfast_process::identity;
use holdfast_process::units::parse_duration;
use holdfast_proto::control::{CreateVolumeRequest, VolumeOptions};
use holdfast_s3::{Config, Server};
use holdfast_security::Keyring;
use holdfast_serving::Address;
use holdfast_volume::CacheConfig;
use serde_json::json;

use crate::config::S3Config;
use crate::gateways::blob;
use crate::service::{Context, Service};

const MEMORY_BYTES_DEFAULT: u64 = 2 << 30;
const MEMORY_BYTES_MIN: usize = 128 << 20;
const EXPOSED: &str = "in a secure cluster, S3 beyond loopback requires HTTPS; use 'holdfast s3 serve' with --tls-cert and --tls-key, or --insecure";

/// A checked configuration.
pub struct S3Gateway {
    pub(crate) config: Config,
    blob_volumes: Vec<String>,
    cache: CacheConfig,
    /// It serves plain HTTP beyond loopback, without `insecure`.
    is_exposed: bool,
}

/// Messages quote only names: a text without one may be a URL.
fn webhooks_of(section: &S3Config) -> Result<BTreeMap<String, Webhook>> {
    fn named(text: &str) -> Option<(&str, &str)> {
        text.split_once('=').filter(|(name, _)| !name.is_empty() && !name.contains([':', '?']))
    }
    let mut all = BTreeMap::new();
    for text in &section.webhooks {
        let (name, url) = named(text).context("a webhook has the form NAME=URL")?;
        all.insert(name.to_owned(), url.parse::<Webhook>().map_err(|why| anyhow!("webhook '{name}': {why}"))?);
    }
    for text in &section.webhook_header_files {
        let (name, file) = named(text).context("a webhook's header file has the form NAME=FILE")?;
        let webhook = all.get_mut(name).with_context(|| format!("a header file names the unknown webhook '{name}'"))?;
        webhook.set_header_file(file.into());
    }
    Ok(all)
}

fn access_log_of(section: &S3Config) -> Result<Option<Sink>> {
    let (to, header_file) = (section.access_log.as_deref(), section.access_log_header_file.clone());
    ensure!(to.is_some() || header_file.is_none(), "'access_log_header_file' needs 'access_log'");
    to.map(|to| Sink::new(to, header_file)).transpose().map_err(|why| anyhow!("access log: {why}"))
}

impl S3Gateway {
    /// Changes nothing, and does not contact the cluster.
    pub fn new(section: S3Config, volmgr: String) -> Result<Self> {
        let listen = section.address()?;
        let credential = super::credential_or(section.credential.clone(), super::S3_CREDENTIAL_DEFAULT.into())?;
        let tls = match (&section.tls_cert, &section.tls_key) {
            (Some(certificate), Some(key)) => Some(holdfast_security::load_gateway_tls(certificate, key, None)?),
            (None, None) => None,
            _ => bail!("TLS needs both 'tls_cert' and 'tls_key'"),
        };
        let is_exposed = tls.is_none() && !listen.ip().is_loopback() && !section.insecure;
        ensure!(!is_exposed || !credential.as_deref().is_some_and(Path::exists), EXPOSED);
        let memory_bytes = usize::try_from(section.memory.unwrap_or(MEMORY_BYTES_DEFAULT))?;
        ensure!((MEMORY_BYTES_MIN..=1 << 40).contains(&memory_bytes), "'memory' must be from 128M to 1T");
        let most = memory_bytes / Config::BYTES_PER_BUCKET;
        let open_buckets = section.open_buckets.unwrap_or(most);
        ensure!((2..=most).contains(&open_buckets), "'open_buckets' must be from 2 to {most} with this much memory");
        ensure!(
            section.domains.iter().all(|it| !it.is_empty() && !it.contains([':', '/', '*'])),
            "a domain is a host name without a port, such as s3.example.com"
        );
        ensure!(
            section
                .cors_origins
                .iter()
                .all(|it| holdfast_s3::is_origin(it) && (it.contains("://") || it.starts_with('*'))),
            "a CORS origin is '*' or SCHEME://HOST[:PORT] without a final slash, such as https://*.example.com"
        );
        let code: Option<CodeMode> = section.code.as_deref().map(str::parse).transpose()?;
        let (webhooks, access_log) = (webhooks_of(&section)?, access_log_of(&section)?);
        let config = Config {
            listen,
            tls,
            volmgr,
            credential,
            memory_bytes,
            open_buckets,
            domains: section.domains.iter().map(|domain| domain.to_lowercase()).collect(),
            cors_origins: section.cors_origins,
            guess_content_type: section.guess_content_type,
            template: CreateVolumeRequest {
                options: section.encrypt.then(|| VolumeOptions { encrypt: true, ..VolumeOptions::default() }),
                ..CreateVolumeRequest::with_code(code.map(|code| (code.k().into(), code.m().into())))
            },
            webhooks,
            access_log,
            blob_volumes: Vec::new(),
            disk_cache: None,
            day: holdfast_common::switches::S3_DAY
                .value()
                .map_or(Ok(Duration::from_secs(24 * 3600)), |text| parse_duration(&text))?,
        };
        let cache = CacheConfig::new(section.cache_dir.as_deref(), section.cache_size)?;
        let cache = cache.in_group(section.cache_group.clone(), section.cache_port.clone())?;
        Ok(Self { config, cache, is_exposed, blob_volumes: section.blob_volumes })
    }

    /// Fails if a header file is unusable. A host's service starts anyway, and reports that in `status`.
    pub fn check_header_files(&self) -> Result<()> {
        let webhooks = self.config.webhooks.values().map(Webhook::check);
        webhooks
            .chain(self.config.access_log.iter().map(Sink::check))
            .try_for_each(|it| it.map_err(anyhow::Error::from_boxed))
    }

    pub(crate) async fn start(&self) -> Result<Server> {
        if self.is_exposed {
            // The credential of a cluster on this machine is found only by connecting.
            let keyring = self.config.keyring()?;
            Box::pin(holdfast_admin::Admin::connect(&self.config.volmgr, &keyring)).await?;
            ensure!(keyring.credential().is_none(), EXPOSED);
        }
        let credential = self
            .config
            .credential
            .as_deref()
            .map_or(Some(identity::NONE), |file| file.to_str().filter(|_| file.exists()));
        let disk_cache = self.cache.open()?;
        let volumes = blob::mount(&self.blob_volumes, &self.config.volmgr, credential, disk_cache.as_ref()).await?;
        let started =
            Box::pin(Server::start(Config { blob_volumes: volumes.clone(), disk_cache, ..self.config.clone() })).await;
        if started.is_err() {
            blob::unmount(&volumes).await;
        }
        Ok(started?)
    }
}

impl Service for S3Gateway {
    fn title(&self) -> String {
        format!("S3 gateway at {}", self.config.listen)
    }

    fn address(&self) -> Option<Address> {
        Some(Address::Tcp(self.config.listen))
    }

    fn keyring(&self) -> Result<Keyring> {
        Ok(self.config.keyring()?)
    }

    fn serve<'a>(&'a self, context: &'a Context) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let Some(mut server) = context.stop.cancels(Box::pin(self.start())).await.transpose()? else {
                return Ok(());
            };
            context.ready("s3", json!({ "endpoint": server.url() }), format!("S3 gateway ready at {}", server.url()));
            let failure = context.stop.cancels(server.failed()).await;
            server.shutdown().await;
            failure.map_or(Ok(()), |reason| bail!(reason))
        })
    }
}
