//! An NBD server, run by `holdfast nbd serve` or from a host's configuration.

use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use futures::future::BoxFuture;
use holdfast_admin::text::shell_quoted;
use holdfast_client::DiskCache;
use holdfast_client_fuse::options::MEMORY_BYTES_DEFAULT;
use holdfast_control::{Duties, Periodic, host_name};
use holdfast_nbd::metrics::Metrics;
use holdfast_nbd::{Access, Address, Export, Image, Listener, Server, Session, TlsAcceptor};
use holdfast_process::identity::MountIdentity;
use holdfast_proto::duties::Duty;
use holdfast_security::Keyring;
use holdfast_volume::CacheConfig;
use holdfast_volume::{Opener, SessionKind};
use serde_json::json;
use tokio::task::JoinSet;

use crate::config::{NbdConfig, VolumePath};
use crate::duties::publishing;
use crate::service::{Context, Service};

const MEMORY_BYTES_MIN: usize = 32 << 20;
const EXPORT: Duty = Duty::new("nbd_export", "the export");
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Opens a session with the volume of an image.
pub async fn connect(
    volmgr: &str,
    image: &VolumePath,
    identity: &MountIdentity,
    memory_bytes: usize,
    disk_cache: Option<DiskCache>,
    timeout: Option<Duration>,
) -> Result<Session> {
    let description = format!("{}:nbd:{} (pid {})", host_name(), image.file_name(), std::process::id());
    let defaults = Opener::new(SessionKind::Nbd, volmgr, &image.volume, identity.clone());
    Ok(Session::open(Opener { description, memory_bytes, disk_cache, timeout, ..defaults }).await?)
}

/// A checked configuration.
pub struct NbdGateway {
    config: NbdConfig,
    volmgr: String,
    address: Address,
    tls: Option<TlsAcceptor>,
    memory_bytes: usize,
    cache: CacheConfig,
}

impl NbdGateway {
    /// Changes nothing, and does not contact the cluster.
    pub fn new(config: NbdConfig, volmgr: String) -> Result<Self> {
        ensure!(!config.images.is_empty(), "'images' is missing or empty");
        for (at, image) in config.images.iter().enumerate() {
            if let Some(other) = config.images[..at].iter().find(|other| other.file_name() == image.file_name()) {
                bail!("{other} and {image} would have the same export name; use separate servers");
            }
        }
        let memory_bytes = config.memory.map_or(Ok(MEMORY_BYTES_DEFAULT), usize::try_from)?;
        ensure!(memory_bytes >= MEMORY_BYTES_MIN, "'memory' must be at least 32M");
        let tls = match (&config.tls_cert, &config.tls_key, config.tls_client_ca.as_deref()) {
            (Some(certificate), Some(key), client_ca) => {
                Some(holdfast_security::load_gateway_tls(certificate, key, client_ca)?.into())
            }
            (None, None, None) => None,
            _ => bail!("TLS needs both 'tls_cert' and 'tls_key'"),
        };
        let cache = CacheConfig::new(config.cache_dir.as_deref(), config.cache_size)?;
        let cache = cache.in_group(config.cache_group.clone(), config.cache_port.clone())?;
        let gateway = Self { address: config.address()?, config, volmgr, tls, memory_bytes, cache };
        gateway.require_authentication()?;
        Ok(gateway)
    }

    fn identity(&self, image: &VolumePath) -> MountIdentity {
        MountIdentity::find(self.config.credential.as_deref(), &image.volume)
    }

    fn is_open(&self) -> bool {
        matches!(self.address, Address::Tcp(_)) && self.config.tls_client_ca.is_none()
    }

    /// Repeated for each connection, because a cluster can be secured while the server runs.
    fn require_authentication(&self) -> io::Result<()> {
        let is_secure = || self.config.images.iter().any(|image| self.identity(image).has_credential());
        self.refuse_open_port(is_secure)
    }

    fn refuse_open_port(&self, is_secure: impl Fn() -> bool) -> io::Result<()> {
        if self.is_open() && !self.config.insecure && is_secure() {
            return Err(io::Error::other(
                "in a secure cluster, NBD over TCP requires client certificates; use --tls-cert, --tls-key and --tls-client-ca, or --insecure",
            ));
        }
        Ok(())
    }

    /// Exports all images or none, serves until the stop, and flushes.
    async fn export(&self, context: &Context) -> Result<()> {
        let (mut sessions, mut exports) = (Vec::new(), Vec::new());
        let stop = context.stop.requested();
        let started = context.stop.cancels(Box::pin(self.start(&mut sessions, &mut exports))).await.transpose();
        let served = match started {
            Ok(Some(listener)) => {
                self.announce(listener.address(), &exports, context);
                let server = Server::new(exports.clone(), self.tls.clone());
                let reporting = Box::pin(self.report(listener.address().clone(), &exports));
                tokio::select! {
                    () = server.run(listener, || self.require_authentication(), stop) => {}
                    () = reporting => {}
                }
                Ok(())
            }
            other => other.map(drop),
        };
        for unused in &sessions[exports.len()..] {
            unused.close().await;
        }
        served.and(self.close(exports).await)
    }

    /// Shows failed exports in `holdfast status`. Never returns.
    async fn report(&self, address: Address, exports: &[Arc<Export>]) {
        let duties = Duties::default();
        let checking = async {
            let mut periodic = Periodic::new(&duties, CHECK_INTERVAL);
            while periodic.next_round().await {
                for (image, export) in self.config.images.iter().map(ToString::to_string).zip(exports) {
                    let remedy = format!(
                        "stop its clients and this server; if the image is unclean, run 'holdfast image release {}'",
                        shell_quoted(&image)
                    );
                    duties.record(EXPORT.about(&image), &export.failure().map_or(Ok(()), Err), remedy);
                }
            }
        };
        publishing(&duties, format!("NBD server at {address}"), &self.volmgr, self, checking).await;
    }

    /// `sessions` and `exports` are left for the caller to close, also after a failure.
    async fn start(&self, sessions: &mut Vec<Session>, exports: &mut Vec<Arc<Export>>) -> Result<Listener> {
        let (NbdConfig { images, read_only, shared, force, .. }, address) = (&self.config, &self.address);
        let access = if *read_only { Access::ReadOnly } else { Access::Writable { is_shared: *shared, force: *force } };
        let metrics: Vec<_> = images.iter().map(|image| Metrics::of(&image.to_string())).collect();
        if self.is_open() {
            // The credential of a cluster on this machine is found only by connecting. The sessions report a failure.
            let keyring = self.keyring()?;
            drop(holdfast_admin::Admin::connect(&self.volmgr, &keyring).await);
            self.refuse_open_port(|| keyring.credential().is_some())?;
        }
        let listener = Listener::bind(address).await.with_context(|| format!("cannot listen on {address}"))?;
        let (mut found, failed) = (Vec::new(), |name| format!("cannot export {name}"));
        let cache = self.cache.open()?;
        // A file system on the device would take an error for a failed disk.
        let hard = Some(Duration::MAX);
        for name in images {
            let identity = self.identity(name);
            let session = connect(&self.volmgr, name, &identity, self.memory_bytes, cache.clone(), hard).await?;
            found.push((name, Image::find(sessions.push_mut(session), &name.path).await.context(failed(name))?));
        }
        // Last, so that a wrong address or name fences nobody.
        for ((name, image), metrics) in found.into_iter().zip(metrics) {
            exports.push(Arc::new(Export::open(image, access, metrics).await.context(failed(name))?));
        }
        Ok(listener)
    }

    async fn close(&self, exports: Vec<Arc<Export>>) -> Result<()> {
        let close = async |(export, image): (Arc<Export>, VolumePath)| {
            export.close().await.err().map(|error| format!("{image}: {error}"))
        };
        let closing: JoinSet<_> = exports.into_iter().zip(self.config.images.clone()).map(close).collect();
        let failures: Vec<_> = closing.join_all().await.into_iter().flatten().collect();
        ensure!(failures.is_empty(), "unflushed writes may be lost: {}", failures.join("; "));
        Ok(())
    }

    fn announce(&self, address: &Address, exports: &[Arc<Export>], context: &Context) {
        if self.is_open() && matches!(address, Address::Tcp(address) if !address.ip().is_loopback()) {
            tracing::warn!("anyone who can reach {address} can use the exported images; see --tls-client-ca");
        }
        let (mut lines, mut values) = (Vec::new(), Vec::new());
        for (image, device) in self.config.images.iter().zip(exports.iter().map(|export| &export.device)) {
            let uri = uri_of(address, &device.name, self.tls.is_some());
            lines.push(format!("{image} ready at {uri}{}", if device.is_read_only { " (read-only)" } else { "" }));
            values.push(json!({
                "image": image.to_string(), "name": device.name, "uri": uri,
                "size_bytes": device.size_bytes, "read_only": device.is_read_only,
            }));
        }
        context.ready("nbd", json!({ "address": address.to_string(), "exports": values }), lines.join("\n"));
    }
}

impl Service for NbdGateway {
    fn title(&self) -> String {
        format!("NBD gateway at {}", self.address)
    }

    fn address(&self) -> Option<Address> {
        Some(self.address.clone())
    }

    fn keyring(&self) -> Result<Keyring> {
        self.identity(&self.config.images[0]).keyring()
    }

    fn flushes(&self) -> bool {
        true
    }

    fn serve<'a>(&'a self, context: &'a Context) -> BoxFuture<'a, Result<()>> {
        Box::pin(self.export(context))
    }
}

fn uri_of(address: &Address, name: &str, has_tls: bool) -> String {
    let escaped = |bytes: &[u8]| urlencoding::encode_binary(bytes).replace("%2F", "/");
    let (scheme, name) = (if has_tls { "nbds" } else { "nbd" }, escaped(name.as_bytes()));
    match address {
        Address::Unix(path) => format!("{scheme}+unix:///{name}?socket={}", escaped(path.as_os_str().as_bytes())),
        Address::Tcp(address) => format!("{scheme}://{address}/{name}"),
    }
}
