//! Accepts HTTP/2 connections, and attaches the peer's identity to each request.

use std::convert::Infallible;
use std::pin::pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use holdfast_node::again;
use holdfast_security::{Admission, AdmissionLimits, Caller, Denied, Keyring, Peer, Place};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::{Request, Response};

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// Time that a peer without a valid certificate has to enroll, or to be told why it is refused. It counts as a handshake meanwhile.
const UNIDENTIFIED_TIMEOUT: Duration = Duration::from_secs(5);
/// Time for the requests in flight when a connection is closed.
const CLOSE_GRACE: Duration = Duration::from_secs(2);
/// Requests of one connection at once; more wait in the client. A forwarding volume manager has one for each of its nodes.
const STREAMS_MAX: u32 = 1024;
const UNIDENTIFIED_STREAMS_MAX: u32 = 2;
const PEER_REQUESTS_MAX: usize = 4096;
const CONNECTIONS_MAX: usize = 16 << 10;
/// Interval at which a silent connection is pinged, so that those of lost hosts do not pile up.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);
/// Pause after a failed accept, which would fail again at once.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// Answers the requests of all connections.
pub(super) trait Handler: Clone + Send + Sync + 'static {
    fn handle(
        self,
        caller: Caller,
        request: Request<Body>,
    ) -> impl Future<Output = Result<Response<Body>, Status>> + Send;
}

/// `PermissionDenied` would tell a node that it has reached another cluster, and make it exit.
pub(super) fn status_of(denied: Denied) -> Status {
    Status::unauthenticated(denied.to_string())
}

pub(super) fn caller_of<T>(request: &tonic::Request<T>) -> Result<Caller, Status> {
    request.extensions().get().cloned().ok_or_else(|| Status::internal("the request has no caller"))
}

/// Serves until `stop` changes, then lets the requests in flight finish.
pub(super) async fn serve(
    listener: TcpListener,
    keyring: Keyring,
    handler: impl Handler,
    mut stop: watch::Receiver<()>,
) {
    let admission = Admission::new(AdmissionLimits { connections_max: CONNECTIONS_MAX, ..AdmissionLimits::default() });
    let mut connections = JoinSet::new();
    loop {
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            Some(_) = connections.join_next() => continue,
            _ = stop.changed() => break,
        };
        match accepted.map(|(socket, address)| (socket, address, admission.enter(address.ip()))) {
            Ok((socket, _, Some(place))) => {
                _ = connections.spawn(connection(socket, place, keyring.clone(), handler.clone(), stop.clone()))
            }
            Ok((_, address, None)) => {
                keyring.record_denial(&Caller { peer: Peer::Anonymous, address }, "too many unfinished handshakes")
            }
            Err(error) => {
                tracing::warn!(%error, "cannot accept a connection");
                sleep(ACCEPT_PAUSE).await;
            }
        }
    }
    drop(listener);
    while connections.join_next().await.is_some() {}
}

/// One request of an address, counted until it is dropped.
struct InFlight(Arc<AtomicUsize>);

impl Drop for InFlight {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

async fn connection(
    socket: TcpStream,
    mut place: Place,
    keyring: Keyring,
    handler: impl Handler,
    mut stop: watch::Receiver<()>,
) {
    let Ok(Ok((stream, accepted))) = timeout(HANDSHAKE_TIMEOUT, keyring.accept(socket)).await else { return };
    let mut caller =
        accepted.as_ref().map(|accepted| accepted.caller.clone()).map_err(|denied| status_of(denied.clone()));
    let mut identified = accepted.ok().filter(|accepted| accepted.caller.peer != Peer::Anonymous);
    if identified.is_some() && !place.establish() {
        (caller, identified) = (Err(Status::resource_exhausted("the volume manager has too many connections")), None);
    }
    let lapsed = OnceLock::new();
    let service = service_fn(|request: Request<Incoming>| {
        let in_flight = InFlight(Arc::clone(&place.peer_requests));
        let caller = match in_flight.0.fetch_add(1, Ordering::Relaxed) {
            PEER_REQUESTS_MAX.. => Err(Status::resource_exhausted("too many requests from this address")),
            // The client may have a newer credential for its next connection.
            _ => lapsed.get().map_or_else(|| caller.clone(), |denied: &Denied| Err(again(denied.to_string()))),
        };
        let handler = handler.clone();
        async move {
            let response = async { handler.handle(caller?, request.map(Body::new)).await }.await;
            drop(in_flight);
            Ok::<_, Infallible>(response.unwrap_or_else(Status::into_http))
        }
    });
    let mut builder = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
    builder.timer(TokioTimer::new()).keep_alive_interval(KEEPALIVE_INTERVAL);
    builder.max_concurrent_streams(if identified.is_some() { STREAMS_MAX } else { UNIDENTIFIED_STREAMS_MAX });
    let mut serving = pin!(builder.serve_connection(TokioIo::new(stream), service));
    let ending = async {
        match &mut identified {
            Some(accepted) => _ = lapsed.set(accepted.lapsed().await),
            None => sleep(UNIDENTIFIED_TIMEOUT).await,
        }
    };
    tokio::select! {
        _ = serving.as_mut() => return,
        () = ending => {}
        _ = stop.changed() => {}
    }
    serving.as_mut().graceful_shutdown();
    let _ = timeout(CLOSE_GRACE, serving).await;
}
