//! Accepts connections, within limits, and runs the background tasks.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use holdfast_security::now_s;
use holdfast_serving::Acceptor;
use holdfast_serving::http::{Handler, Port};
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::config::Config;
use crate::console::{Console, JOBS_MAX};
use crate::error::{Error, Result};
use crate::{front, secret};

const CONNECTIONS_MAX: usize = 512;
const PEER_CONNECTIONS_MAX: usize = 256;
const STALL: Duration = Duration::from_secs(30);
const DRAIN: Duration = Duration::from_secs(5);

/// A running console.
pub struct Server {
    console: Arc<Console>,
    tasks: JoinSet<()>,
    acceptor: Acceptor,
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
            let Console { admin, monitor, clients, sso, audit, config, .. } = &*shared;
            tokio::join!(
                monitor.follow(admin),
                clients.follow(admin, monitor),
                sso.follow(admin),
                audit.follow(&config.users)
            );
        });
        let shared = Arc::clone(&console);
        let port = Port {
            tls: console.config.tls.clone(),
            connections_max: CONNECTIONS_MAX,
            peer_connections_max: PEER_CONNECTIONS_MAX,
            stall: STALL,
            grace: Duration::ZERO,
            handler: Box::new(move |peer| handler(Arc::clone(&shared), peer)),
        };
        Ok(Self { console, tasks, acceptor: port.serve(listener) })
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

    /// Returns if a background task has ended, after which the server must be shut down. May be cancelled.
    pub async fn failed(&mut self) -> String {
        match self.tasks.join_next().await {
            Some(Err(error)) => format!("a background task has failed: {error}"),
            _ => "a background task has ended".to_owned(),
        }
    }

    /// Closes all connections, and gives running changes a few seconds.
    pub async fn shutdown(mut self) {
        self.acceptor.drain().await;
        self.tasks.shutdown().await;
        let _ = timeout(DRAIN, self.console.changes.acquire_many(JOBS_MAX.into())).await;
    }
}

fn handler(console: Arc<Console>, peer: SocketAddr) -> Handler {
    Handler::new(move |request| {
        let console = Arc::clone(&console);
        async move { Ok(front::respond(&console, request, peer).await) }
    })
}
