//! Accepts HTTP/2 connections, and attaches the peer's identity to each request.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use holdfast_node::again;
use holdfast_security::{Caller, Denied, Keyring, Peer};
use holdfast_serving::{Acceptor, AdmissionLimits, Place, Stopping, http};
use tokio::net::{TcpListener, TcpStream};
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
/// Interval at which a silent connection is pinged, so that those of lost hosts do not pile up.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);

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

pub(super) fn serve(listener: TcpListener, keyring: Keyring, handler: impl Handler) -> Acceptor {
    let limits = AdmissionLimits::of_host();
    Acceptor::for_node(listener, limits, keyring.clone(), CLOSE_GRACE, move |socket, _, place, stopping| {
        Box::pin(connection(socket, place, keyring.clone(), handler.clone(), stopping))
    })
}

/// One request of an address, counted until it is dropped.
struct InFlight(Arc<AtomicUsize>);

impl Drop for InFlight {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

async fn connection(socket: TcpStream, mut place: Place, keyring: Keyring, handler: impl Handler, stopping: Stopping) {
    let Ok(Ok((stream, accepted))) = timeout(HANDSHAKE_TIMEOUT, keyring.accept(socket)).await else { return };
    let mut caller =
        accepted.as_ref().map(|accepted| accepted.caller.clone()).map_err(|denied| status_of(denied.clone()));
    let mut identified = accepted.ok().filter(|accepted| accepted.caller.peer != Peer::Anonymous);
    if identified.is_some() && !place.establish() {
        (caller, identified) = (Err(Status::resource_exhausted("the volume manager has too many connections")), None);
    }
    let (lapsed, peer_requests) = (Arc::new(OnceLock::new()), Arc::clone(&place.peer_requests));
    let lapsing = Arc::clone(&lapsed);
    let service = http::Handler::new(move |request| {
        let in_flight = InFlight(Arc::clone(&peer_requests));
        let caller = match in_flight.0.fetch_add(1, Ordering::Relaxed) {
            PEER_REQUESTS_MAX.. => Err(Status::resource_exhausted("too many requests from this address")),
            // The client may have a newer credential for its next connection.
            _ => lapsed.get().map_or_else(|| caller.clone(), |denied: &Denied| Err(again(denied.to_string()))),
        };
        let handler = handler.clone();
        async move {
            let response = async { handler.handle(caller?, request.map(Body::new)).await }.await;
            drop(in_flight);
            Ok(response.unwrap_or_else(Status::into_http))
        }
    });
    let streams_max = if identified.is_some() { STREAMS_MAX } else { UNIDENTIFIED_STREAMS_MAX };
    let ending = async move {
        match identified {
            Some(mut accepted) => _ = lapsing.set(accepted.lapsed().await),
            None => sleep(UNIDENTIFIED_TIMEOUT).await,
        }
    };
    let closing = Box::pin(async {
        tokio::select! { () = ending => {}, () = stopping.wait() => {} }
    });
    http::serve_http2(Box::new(stream), service, streams_max, Some(KEEPALIVE_INTERVAL), Some((closing, CLOSE_GRACE)))
        .await;
}

#[cfg(test)]
mod tests {
    use holdfast_proto::control::ListVolumesRequest;
    use holdfast_proto::control::admin_client::AdminClient;
    use tokio::sync::watch;
    use tokio::task::JoinSet;
    use tonic::Code;
    use tonic::transport::Endpoint;

    use super::*;

    /// Counts requests, and answers none until the count is reset.
    #[derive(Clone)]
    struct Stalling(watch::Sender<Option<usize>>);

    impl Handler for Stalling {
        async fn handle(self, _: Caller, _: Request<Body>) -> Result<Response<Body>, Status> {
            self.0.send_modify(|count| *count = count.map(|it| it + 1));
            self.0.subscribe().wait_for(Option::is_none).await.unwrap();
            Err(Status::aborted("handled"))
        }
    }

    #[tokio::test]
    async fn excess_requests_wait_on_one_connection_and_are_refused_from_one_address() {
        let (listener, handled) = (TcpListener::bind("127.0.0.1:0").await.unwrap(), watch::Sender::new(Some(0)));
        let endpoint = Endpoint::from_shared(format!("http://{}", listener.local_addr().unwrap())).unwrap();
        let _acceptor = serve(listener, Keyring::default(), Stalling(handled.clone()));
        let call = |mut client: AdminClient<_>| async move {
            client.list_volumes(ListVolumesRequest::default()).await.unwrap_err().code()
        };
        let mut calls = JoinSet::new();
        for full_count in 1..=4 {
            let client = AdminClient::new(endpoint.connect().await.unwrap());
            (0..=1024).for_each(|_| _ = calls.spawn(call(client.clone())));
            handled.subscribe().wait_for(|count| *count >= Some(full_count * 1024)).await.unwrap();
        }
        assert_eq!(call(AdminClient::new(endpoint.connect().await.unwrap())).await, Code::ResourceExhausted);
        assert_eq!((calls.try_join_next().is_none(), handled.send_replace(None)), (true, Some(4096)));
        assert!(calls.join_all().await.iter().all(|code| *code == Code::Aborted));
    }
}
