//! The endpoint that Prometheus reads.

mod exposition;

use std::io;
use std::net::SocketAddr;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use holdfast_common::build;
use holdfast_security::{Action, Keyring, Stream};
use hyper::body::Incoming;
use hyper::header::{CONNECTION, CONTENT_TYPE, HeaderValue};
use hyper::{Request, Response, StatusCode};
use prometheus_client::metrics::info::Info;
use prometheus_client::registry::Registry;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;

use crate::admission::{Admission, AdmissionLimits, Place};
use crate::http::{Handler, serve_http1};
use crate::listener::accept;

const PATH: &str = "/metrics";
/// Longest wait for the volume manager: Prometheus waits ten seconds for all.
const CLUSTER_MAX: Duration = Duration::from_secs(3);
const LIMITS: AdmissionLimits =
    AdmissionLimits { handshakes_max: 256, peer_handshakes_max: 32, connections_max: 64, peer_connections_max: 32 };
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// Adds the cluster's state to a scrape, or returns the reason to log.
pub type Collector =
    Box<dyn for<'a> Fn(&'a mut Registry, &'a Keyring) -> BoxFuture<'a, Result<(), String>> + Send + Sync>;

/// The address of the endpoint cannot be bound.
#[derive(Debug, thiserror::Error)]
#[error("cannot serve metrics on {0}: {1}")]
pub struct BindError(pub SocketAddr, pub io::Error);

/// Serves the measurements of this process.
pub struct Endpoint {
    /// The certificate and the policy.
    pub keyring: Keyring,
    /// It serves everyone in plaintext, whatever the keyring requires.
    pub is_open: bool,
    /// Set in a process that runs a volume manager.
    pub cluster: Option<Collector>,
}

impl Endpoint {
    /// Binds, and serves as long as the process runs.
    pub async fn start(self, listen: SocketAddr) -> Result<(), BindError> {
        tokio::spawn(self.serve(TcpListener::bind(listen).await.map_err(|error| BindError(listen, error))?));
        Ok(())
    }

    /// Accepts until the future is dropped. Scrapes in progress outlast it.
    pub fn serve(self, listener: TcpListener) -> BoxFuture<'static, ()> {
        let (endpoint, admission) = (Arc::new(self), Admission::new(LIMITS));
        let take = move |(socket, peer): (TcpStream, SocketAddr)| {
            if let Some(place) = admission.enter(peer.ip()) {
                tokio::spawn(Arc::clone(&endpoint).connection(socket, place));
            }
            ControlFlow::Continue(())
        };
        Box::pin(async move { accept(&listener, take).await })
    }

    async fn connection(self: Arc<Self>, socket: TcpStream, mut place: Place) {
        let keyring = if self.is_open { Keyring::default() } else { self.keyring.clone() };
        keyring.catch_up();
        let Ok(Ok((stream, accepted))) = timeout(HANDSHAKE_TIMEOUT, keyring.accept(socket)).await else { return };
        let mut accepted = match accepted.and_then(|it| keyring.permit(&it.caller, Action::Metrics).map(|()| it)) {
            Ok(accepted) if place.establish() => accepted,
            Ok(_) => return refuse(stream, StatusCode::SERVICE_UNAVAILABLE, "too many connections").await,
            Err(denied) => return refuse(stream, StatusCode::FORBIDDEN, &denied.to_string()).await,
        };
        let handler = Handler::new(move |request| Arc::clone(&self).answer(request));
        tokio::select! { () = serve_http1(Box::new(stream), handler, None) => {}, _ = accepted.lapsed() => {} }
    }

    async fn answer(self: Arc<Self>, request: Request<Incoming>) -> io::Result<Response<String>> {
        if request.uri().path() != PATH {
            return Ok(failure(StatusCode::NOT_FOUND, &format!("not found; metrics are at {PATH}")));
        }
        let mut registry = Registry::default();
        let labels = [("version", build::VERSION), ("commit", build::commit().unwrap_or("unknown"))];
        registry.register("holdfast_build", "Holdfast version and commit", Info::new(labels));
        holdfast_metrics::register(&mut registry);
        if let Some(collect) = &self.cluster {
            let collected = timeout(CLUSTER_MAX, collect(&mut registry, &self.keyring)).await;
            if let Err(error) = collected.unwrap_or_else(|_| Err("timed out".to_owned())) {
                tracing::warn!(error, "cannot get cluster metrics from the volume manager");
            }
        }
        let (content_type, text) = exposition::negotiate(request.headers(), holdfast_metrics::text(&registry));
        let mut response = Response::new(text);
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
        Ok(response)
    }
}

async fn refuse(stream: Stream, status: StatusCode, reason: &str) {
    let mut response = failure(status, reason);
    response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    let handler = Handler::new(move |_| std::future::ready(Ok(response.clone())));
    let _ = timeout(HANDSHAKE_TIMEOUT, serve_http1(Box::new(stream), handler, None)).await;
}

fn failure(status: StatusCode, reason: &str) -> Response<String> {
    let mut response = Response::new(format!("{reason}\n"));
    *response.status_mut() = status;
    response
}
