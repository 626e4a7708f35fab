//! The endpoint that Prometheus reads: what this process measured, and the whole cluster's state from the volume manager
//! that leads, so that it is there once.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result};
use http_body_util::Full;
use hyper::body::{Bytes, Incoming};
use hyper::header::CONTENT_TYPE;
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use prometheus_client::metrics::info::Info;
use prometheus_client::registry::Registry;
use tokio::net::TcpListener;
use tokio::sync::Semaphore;

use crate::status;

const PATH: &str = "/metrics";
const OPEN_METRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";
/// Longest wait for the volume manager: Prometheus waits ten seconds for all.
const CLUSTER_MAX: Duration = Duration::from_secs(3);
/// Readers at once; more wait.
const READERS_MAX: usize = 16;
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Serves from now on, as long as the process runs. `volmgrs`: addresses of the volume managers of this process.
///
/// # Errors
/// Nothing can listen at the address.
pub(crate) async fn serve(listen: SocketAddr, volmgrs: Vec<String>) -> Result<()> {
    let listener = TcpListener::bind(listen).await.with_context(|| format!("cannot serve metrics on {listen}"))?;
    tokio::spawn(accept(listener, volmgrs));
    Ok(())
}

/// Serves on a bound socket until the future is dropped.
pub(crate) async fn accept(listener: TcpListener, volmgrs: Vec<String>) {
    let (volmgrs, places) = (Arc::<[String]>::from(volmgrs), Arc::new(Semaphore::new(READERS_MAX)));
    while let Ok(place) = Arc::clone(&places).acquire_owned().await {
        let Ok((stream, _)) = listener.accept().await else {
            tokio::time::sleep(ACCEPT_PAUSE).await;
            continue;
        };
        let volmgrs = Arc::clone(&volmgrs);
        tokio::spawn(async move {
            let answer = service_fn(|request| answer(request, &volmgrs));
            let mut server = hyper::server::conn::http1::Builder::new();
            // A reader that goes away in the middle has read enough.
            let _ = server.timer(TokioTimer::new()).serve_connection(TokioIo::new(stream), answer).await;
            drop(place);
        });
    }
}

async fn answer(request: Request<Incoming>, volmgrs: &[String]) -> Result<Response<Full<Bytes>>, Infallible> {
    if request.uri().path() != PATH {
        let mut response = Response::new(Full::from(format!("not found; metrics are at {PATH}\n")));
        *response.status_mut() = StatusCode::NOT_FOUND;
        return Ok(response);
    }
    let mut registry = Registry::default();
    registry.register("holdfast_build", "Holdfast version", Info::new([("version", env!("CARGO_PKG_VERSION"))]));
    holdfast_metrics::register(&mut registry);
    if !volmgrs.is_empty() {
        let told = tokio::time::timeout(CLUSTER_MAX, status::measure(&mut registry, volmgrs)).await;
        if let Err(error) = told.unwrap_or_else(|_| Err(anyhow::anyhow!("timed out"))) {
            tracing::warn!(error = format!("{error:#}"), "cannot get cluster metrics from the volume manager");
        }
    }
    let mut response = Response::new(Full::from(holdfast_metrics::text(&registry)));
    response.headers_mut().insert(CONTENT_TYPE, OPEN_METRICS.parse().expect("it is a header's value"));
    Ok(response)
}
