//! Accepts connections, within limits, and runs the background tasks.

use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use holdfast_security::{Admission, AdmissionLimits, Place, now_s};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use tokio_util::either::Either;

use crate::config::Config;
use crate::console::{Console, JOBS_MAX};
use crate::error::{Error, Result};
use crate::{front, secret};

const LIMITS: AdmissionLimits =
    AdmissionLimits { handshakes_max: 256, peer_handshakes_max: 64, connections_max: 512, peer_connections_max: 256 };
/// Also limits the headers of a request.
const BUFFER_BYTES: usize = 64 << 10;
/// For the TLS handshake, for the headers of a request, between requests, and for a peer that has stopped reading.
const IDLE: Duration = Duration::from_secs(30);
const DRAIN: Duration = Duration::from_secs(5);
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// A running console.
pub struct Server {
    console: Arc<Console>,
    tasks: JoinSet<()>,
}

impl Server {
    /// Queries the cluster once, and begins to serve.
    pub async fn start(config: Config) -> Result<Self> {
        let failed = |error| Error::Listen(config.listen, error);
        let listener = TcpListener::bind(config.listen).await.map_err(failed)?;
        let listen = listener.local_addr().map_err(failed)?;
        let console = Arc::new(Box::pin(Console::connect(Config { listen, ..config })).await?);
        let (mut tasks, shared) = (JoinSet::new(), Arc::clone(&console));
        tasks.spawn(async move {
            let Console { admin, monitor, clients, .. } = &*shared;
            tokio::join!(monitor.follow(admin), clients.follow(admin, monitor));
        });
        tasks.spawn(accept(listener, Arc::clone(&console)));
        Ok(Self { console, tasks })
    }

    /// Its address for browsers.
    #[must_use]
    pub fn url(&self) -> String {
        let Config { listen, tls, domains, .. } = &self.console.config;
        let name = domains.first().map(String::as_str).or(listen.ip().is_unspecified().then_some("localhost"));
        let authority = name.map_or_else(|| listen.to_string(), |name| format!("{name}:{}", listen.port()));
        format!("{}://{authority}", if tls.is_some() { "https" } else { "http" })
    }

    /// A link that logs in as an admin once, within an hour. Its secret is in the fragment, which no proxy logs.
    pub fn login_link(&self) -> Result<String> {
        let secret = secret::generate()?;
        self.console.sessions.lock().set_link(&secret, now_s());
        Ok(format!("{}/#/login?link={secret}", self.url()))
    }

    /// Closes all connections, and gives running changes a few seconds.
    pub async fn shutdown(mut self) {
        self.tasks.shutdown().await;
        let _ = timeout(DRAIN, self.console.changes.acquire_many(JOBS_MAX.into())).await;
    }
}

async fn accept(listener: TcpListener, console: Arc<Console>) {
    let (admission, mut connections) = (Admission::new(LIMITS), JoinSet::new());
    loop {
        let Ok((socket, peer)) = listener.accept().await else {
            tokio::time::sleep(ACCEPT_PAUSE).await;
            continue;
        };
        while connections.try_join_next().is_some() {}
        if let Some(place) = admission.enter(peer.ip()) {
            connections.spawn(serve(socket, peer, place, Arc::clone(&console)));
        }
    }
}

async fn serve(socket: TcpStream, peer: SocketAddr, mut place: Place, console: Arc<Console>) -> io::Result<()> {
    socket.set_nodelay(true)?;
    socket2::SockRef::from(&socket).set_tcp_user_timeout(Some(IDLE))?;
    let stream = match console.config.tls.clone().map(TlsAcceptor::from) {
        Some(tls) => Either::Left(Box::new(timeout(IDLE, Box::pin(tls.accept(socket))).await??)),
        None => Either::Right(socket),
    };
    if !place.establish() {
        return Ok(());
    }
    let service = service_fn(|request| front::respond(&console, request, peer).map(Ok::<_, Infallible>).boxed());
    let mut http = http1::Builder::new();
    http.timer(TokioTimer::new()).header_read_timeout(IDLE).max_buf_size(BUFFER_BYTES);
    http.serve_connection(TokioIo::new(stream), service).await.map_err(io::Error::other)
}
