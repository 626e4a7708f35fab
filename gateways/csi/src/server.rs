//! gRPC on a Unix socket. The socket's permissions are the only access control.

use std::convert::Infallible;
use std::time::Duration;

use futures::TryFutureExt as _;
use hyper::body::Incoming;
use hyper::server::conn::http2::Builder;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::net::UnixListener;
use tonic::Status;
use tonic::body::Body;

const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

pub(crate) type Reply<T> = Result<tonic::Response<T>, Status>;
type Answer = tonic::codegen::BoxFuture<Response<Body>, Infallible>;

/// Dispatches a request to a generated service.
pub(crate) trait Route: Fn(Request<Incoming>) -> Answer + Clone + Send + 'static {}
impl<T: Fn(Request<Incoming>) -> Answer + Clone + Send + 'static> Route for T {}

/// Accepts connections until the future is dropped.
pub(crate) async fn serve(listener: UnixListener, route: impl Route) {
    let service = service_fn(move |request: Request<Incoming>| {
        let method = request.uri().path().to_owned();
        route(request).inspect_ok(move |response| match Status::from_header_map(response.headers()) {
            Some(status) => tracing::warn!(method, code = ?status.code(), error = status.message(), "call failed"),
            None => tracing::debug!(method, "call succeeded"),
        })
    });
    loop {
        match listener.accept().await {
            Ok((stream, _)) => {
                tokio::spawn(
                    Builder::new(TokioExecutor::new()).serve_connection(TokioIo::new(stream), service.clone()),
                );
            }
            Err(error) => {
                tracing::warn!(%error, "cannot accept a connection");
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}
