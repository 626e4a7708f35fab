//! Accepts connections, and ends them when the server stops.

use std::io::{self, ErrorKind};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use holdfast_serving::{Admission, AdmissionLimits, Place, Stopping, Stream, serve_until};
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, timeout};

use crate::handshake::{self, Attached};
use crate::listener::Peer;
use crate::{Export, Listener, TlsAcceptor, transmission};

const LIMITS: AdmissionLimits = AdmissionLimits {
    handshakes_max: 512,
    peer_handshakes_max: 128,
    connections_max: 1024,
    peer_connections_max: 1024,
};
/// Includes marking the image, which may have to wait for an election.
const HANDSHAKE_MAX: Duration = Duration::from_secs(30);
/// Time for requests in progress when the server stops.
const DRAIN_MAX: Duration = Duration::from_secs(2);
/// Errors of a client that has merely left.
const LEFT: [ErrorKind; 4] =
    [ErrorKind::UnexpectedEof, ErrorKind::BrokenPipe, ErrorKind::ConnectionReset, ErrorKind::NotConnected];
const REPORT_INTERVAL: Duration = Duration::from_secs(1);

/// Serves exports with distinct names.
pub struct Server {
    exports: Vec<Arc<Export>>,
    tls: Option<TlsAcceptor>,
    /// Anyone can make connections fail, so only the last failure of each interval is logged.
    unlogged: Mutex<Option<(IpAddr, io::Error)>>,
}

impl Server {
    /// With `tls`, every client must use it.
    #[must_use]
    pub fn new(exports: Vec<Arc<Export>>, tls: Option<TlsAcceptor>) -> Arc<Self> {
        Arc::new(Self { exports, tls, unlogged: Mutex::default() })
    }

    /// Serves until `stop` completes, and closes all connections. The caller then closes the exports.
    /// `permit` is asked before each new connection.
    pub async fn run(
        self: Arc<Self>,
        listener: Listener,
        permit: impl Fn() -> io::Result<()>,
        stop: impl Future<Output = ()>,
    ) {
        let admission = Admission::new(LIMITS);
        let mut reopening: JoinSet<_> = self.exports.iter().cloned().map(Export::keep_open).collect();
        let serving = serve_until(listener, stop, DRAIN_MAX, |(stream, peer), stopping| {
            let place = permit().and_then(|()| admission.enter(peer.address).ok_or_else(too_many));
            Some(Arc::clone(&self).connection(stream, peer, place, stopping))
        });
        tokio::select! { () = serving => {}, () = self.report() => {} }
        reopening.shutdown().await;
    }

    fn connection(
        self: Arc<Self>,
        stream: Stream,
        peer: Peer,
        place: io::Result<Place>,
        stopping: Stopping,
    ) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let served = async { Box::pin(self.serve(stream, &peer, place?, stopping)).await }.await;
            if let Some(error) = served.err().filter(|error| !LEFT.contains(&error.kind())) {
                *self.unlogged.lock() = Some((peer.address, error));
            }
        })
    }

    async fn serve(&self, stream: Stream, peer: &Peer, mut admitted: Place, stopping: Stopping) -> io::Result<()> {
        let negotiating =
            Box::pin(handshake::negotiate(stream, peer.process.as_deref(), &self.exports, self.tls.as_ref()));
        let negotiated = timeout(HANDSHAKE_MAX, negotiating).await??;
        let Some(Attached { mut stream, export, features, place, reply }) = negotiated else { return Ok(()) };
        let serving = async {
            admitted.establish().then_some(()).ok_or_else(too_many)?;
            timeout(HANDSHAKE_MAX, handshake::send(&mut stream, &reply)).await??;
            transmission::serve(stream, export, features, stopping.wait()).await
        };
        let served = serving.await;
        export.detach(place).await;
        served
    }

    async fn report(&self) {
        let mut ticks = tokio::time::interval(REPORT_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            self.exports.iter().for_each(|export| export.report());
            if let Some((peer, error)) = self.unlogged.lock().take() {
                tracing::warn!(%peer, %error, "closed an NBD connection");
            }
        }
    }
}

fn too_many() -> io::Error {
    io::Error::other("too many connections")
}
