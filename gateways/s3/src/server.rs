//! Accepts connections, within limits, and runs the background tasks.

mod archive;
mod front;
mod post;
mod router;
mod security_token;
mod snowball;

use holdfast_serving::task::Boxed;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use holdfast_admin::Admin;
use holdfast_control::{Stop, Volmgrs};
use holdfast_security::CredentialError;
use holdfast_serving::Acceptor;
use holdfast_serving::http::{Handler, Port};
use hyper::Method;
use hyper::body::Body as _;
use tokio::net::{TcpListener, TcpSocket};
use tokio::task::JoinSet;

use crate::config::Config;
use crate::gateway::Gateway;
use crate::housekeeping;
use front::Front;

/// Connections that wait to be accepted. Linux lowers it to `net.core.somaxconn`.
const BACKLOG: u32 = 16 << 10;
/// The time of a request with a longer body says little about the cluster's load.
const SAMPLED_BYTES_MAX: u64 = 64 << 10;
const DRAIN: Duration = Duration::from_secs(5);
/// One address, such as a proxy, may use all connections of the budget. This fraction of them is added for the others.
const RESERVE_DIVISOR: usize = 16;

/// A gateway cannot start.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum StartError {
    #[error("cannot listen on {0}: {1}")]
    Listen(SocketAddr, io::Error),
    #[error(transparent)]
    Credential(#[from] CredentialError),
    #[error(transparent)]
    Cluster(#[from] holdfast_admin::Error),
}

/// A running gateway.
pub struct Server {
    gateway: Arc<Gateway>,
    tasks: JoinSet<()>,
    acceptor: Acceptor,
}

impl Server {
    /// Reads the keys, and begins to serve.
    pub fn start(mut config: Config) -> BoxFuture<'static, Result<Self, StartError>> {
        Box::pin(async move {
            let bound = listen(config.listen).and_then(|listener| Ok((listener.local_addr()?, listener)));
            let (address, listener) = bound.map_err(|error| StartError::Listen(config.listen, error))?;
            config.listen = address;
            let admin = Admin::connect(&config.volmgr, &config.keyring()?).await?;
            let gateway = Arc::new(Gateway::new(Arc::new(config), admin));
            gateway.keys.refresh().await?;
            let (mut tasks, shared) = (JoinSet::new(), Arc::clone(&gateway));
            tasks.spawn::<Boxed>(Box::pin(async move { shared.keys.follow().await }));
            let shared = Arc::clone(&gateway);
            tasks.spawn::<Boxed>(Box::pin(async move { shared.buckets.balance().await }));
            tasks.spawn::<Boxed>(Box::pin(housekeeping::events::tend(Arc::clone(&gateway))));
            tasks.spawn::<Boxed>(Box::pin(housekeeping::events::keep_open(Arc::clone(&gateway))));
            if let Some((log, duties)) = gateway.access_log.clone().zip(Some(gateway.duties.clone())) {
                tasks.spawn::<Boxed>(Box::pin(async move { log.follow(&duties).await }));
            }
            tasks.spawn::<Boxed>(Box::pin(housekeeping::sweep_all(Arc::clone(&gateway))));
            tasks.spawn::<Boxed>(Box::pin(housekeeping::repeat_failed_sweeps(Arc::clone(&gateway))));
            let config = Arc::clone(&gateway.config);
            let locate = move || Some(config.volmgr.parse::<Volmgrs>().ok()?.with_keyring(&config.keyring().ok()?));
            tasks.spawn::<Boxed>(Box::pin(gateway.duties.clone().publish_until(
                format!("S3 gateway at {address}"),
                locate,
                Stop::default(),
            )));
            let (front, budgeted) = (Arc::new(Front::new(Arc::clone(&gateway))), gateway.config.connections_max());
            let shared = Arc::clone(&gateway);
            let port = Port {
                tls: gateway.config.tls.as_deref().map(with_tls12),
                connections_max: budgeted + budgeted.div_ceil(RESERVE_DIVISOR),
                peer_connections_max: budgeted,
                stall: crate::sending::PAUSE_MAX,
                grace: DRAIN,
                handler: Box::new(move |peer| handler(Arc::clone(&shared), Arc::clone(&front), peer)),
            };
            Ok(Self { gateway, tasks, acceptor: port.serve(listener) })
        })
    }

    /// The endpoint for clients.
    #[must_use]
    pub fn url(&self) -> String {
        format!("http{}://{}", if self.gateway.config.tls.is_some() { "s" } else { "" }, self.gateway.config.listen)
    }

    /// Returns if a background task has ended, after which the server must be shut down. May be cancelled.
    pub async fn failed(&mut self) -> String {
        match self.tasks.join_next().await {
            Some(Err(error)) => format!("a background task has failed: {error}"),
            _ => "a background task has ended".to_owned(),
        }
    }

    /// Gives running requests a few seconds, and closes all sessions.
    pub async fn shutdown(mut self) {
        self.tasks.shutdown().await;
        self.acceptor.drain().await;
        if let Some(log) = &self.gateway.access_log {
            log.mark("stop");
            if !matches!(tokio::time::timeout(DRAIN, Box::pin(log.flush())).await, Ok(Ok(_))) {
                tracing::warn!("cannot write the last lines of the access log");
            }
        }
        let mut all: Vec<_> = self.gateway.buckets.all().iter().map(|bucket| bucket.fs.clone()).collect();
        all.extend(self.gateway.config.blob_volumes.iter().map(|(_, tree)| tree.file_system().clone()));
        JoinSet::from_iter(all.into_iter().map(|fs| async move { fs.shutdown_within(Duration::ZERO).await }))
            .join_all()
            .await;
    }
}

fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    socket.listen(BACKLOG)
}

/// Many S3 clients lack TLS 1.3, which all other ports require. rustls offers only suites with forward secrecy and AEAD.
fn with_tls12(strict: &rustls::ServerConfig) -> Arc<rustls::ServerConfig> {
    let mut provider = rustls::crypto::CryptoProvider::clone(strict.crypto_provider());
    provider.cipher_suites = rustls::crypto::ring::ALL_CIPHER_SUITES.to_vec();
    let mut config = rustls::ServerConfig::builder_with_provider(provider.into())
        .with_protocol_versions(&[&rustls::version::TLS13, &rustls::version::TLS12])
        .expect("the provider supports both")
        .with_no_client_auth()
        .with_cert_resolver(Arc::clone(&strict.cert_resolver));
    (config.session_storage, config.send_tls13_tickets) = (Arc::new(rustls::server::NoServerSessionStorage {}), 0);
    Arc::new(config)
}

fn handler(gateway: Arc<Gateway>, front: Arc<Front>, peer: SocketAddr) -> Handler {
    let client = Arc::clone(&gateway.buckets.clients);
    Handler::new(move |request| {
        let (gateway, front, _counted) = (Arc::clone(&gateway), Arc::clone(&front), &client);
        // A completion outlasts a client's timeout, so that its retry finds the object. A deletion finishes its clean-up.
        let must_finish = [Method::POST, Method::DELETE].contains(request.method());
        async move {
            let turn = gateway.pacing.turn(peer.ip()).await;
            let is_small = request.body().size_hint().upper().is_some_and(|bytes| bytes <= SAMPLED_BYTES_MAX);
            let work = async move { front.respond(request, peer).await }.boxed();
            let response =
                async move { gateway.pacing.run(turn, work, |it| is_small && it.status().is_success()).await };
            Ok(if must_finish { tokio::spawn(response).await? } else { response.await })
        }
    })
}
