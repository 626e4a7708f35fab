//! Calling end: one address in, an answer out. Connections come and go behind it.

mod deadline;
mod lane;
mod link;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use holdfast_metrics::serial::Mutex;
use holdfast_proto::Wire;
use holdfast_security::Keyring;
use tokio::runtime::Handle;
use tokio::time::{Instant, timeout_at};

use crate::error::RpcError;
use crate::frame::{Head, Kind};
use crate::handshake::Identity;
use crate::limits::{BULK_BYTES_MIN, CALL_TIMEOUT_MAX, ClientLimits, PEERS_MAX};
use crate::outbox::{Framed, Outgoing};
use crate::tcp_info::{TcpInfo, header_bytes};
use lane::Lane;
use link::Link;

/// An answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer {
    /// The encoded response message.
    pub header: Bytes,
    /// The raw body.
    pub body: Bytes,
    /// Time from the arrival of the whole request until the response was ready. Older servers do not report it.
    pub server_time: Option<Duration>,
    /// Time that the call would have taken without transmission and network queues: its time in the server plus the path's
    /// shortest round trip. Older servers do not report it.
    pub base_latency: Option<Duration>,
}

impl Answer {
    /// Decodes the response message, and takes it away.
    ///
    /// # Errors
    /// [`RpcError::Malformed`].
    pub fn message<M: Wire>(&mut self) -> Result<M, RpcError> {
        M::decode_shared(&std::mem::take(&mut self.header))
            .map_err(|_| RpcError::Malformed("cannot decode the response message"))
    }
}

/// Caller of peers by address. Clones share their connections; the last one dropped closes them.
#[derive(Clone)]
pub struct Client {
    inner: Arc<Inner>,
}

/// The connections to one peer.
type Lanes = Arc<[Arc<Lane>]>;

struct Inner {
    keyring: Keyring,
    identity: Identity,
    limits: ClientLimits,
    runtime: Handle,
    peers: Mutex<BTreeMap<SocketAddr, Lanes>>,
}

impl Client {
    /// A plaintext client without connections; they are made when first needed.
    ///
    /// # Panics
    /// Outside a tokio runtime: connections run on the one this is called in.
    #[must_use]
    pub fn new(identity: Identity, limits: ClientLimits) -> Self {
        Self::with_keyring(identity, Keyring::default(), limits)
    }

    /// A client of the same cluster and keyring, with connections of its own.
    #[must_use]
    pub fn sibling(&self) -> Self {
        self.sibling_with(ClientLimits::default())
    }

    /// As [`Client::sibling`], with other limits.
    #[must_use]
    pub fn sibling_with(&self, limits: ClientLimits) -> Self {
        let Inner { keyring, identity, runtime, .. } = &*self.inner;
        let (keyring, identity, runtime) = (keyring.clone(), *identity, runtime.clone());
        Self { inner: Arc::new(Inner { keyring, identity, limits, runtime, peers: Mutex::default() }) }
    }

    /// As [`Client::new`], with TLS when the keyring calls for it. Connections are replaced when its credential changes.
    #[must_use]
    pub fn with_keyring(identity: Identity, keyring: Keyring, limits: ClientLimits) -> Self {
        let runtime = Handle::current();
        Self { inner: Arc::new(Inner { keyring, identity, limits, runtime, peers: Mutex::default() }) }
    }

    /// Calls `method` at `to` and waits for the answer. Dropping the future cancels the call.
    ///
    /// `timeout` does not run while the request is being delivered, or while answers that were queued ahead of this one are
    /// arriving: a slow link makes a call slow, and does not fail it.
    ///
    /// # Errors
    /// See [`RpcError`]; [`RpcError::certainly_not_executed`] tells which leave no doubt.
    pub fn call(
        &self,
        to: SocketAddr,
        method: u16,
        header: &impl Wire,
        body: Vec<Bytes>,
        timeout: Duration,
    ) -> impl Future<Output = Result<Answer, RpcError>> {
        self.call_holder((to, None), method, header, body, timeout)
    }

    /// As [`Client::call`]. A member of a cache group gets the request only if it has the credential with this ID, or like the caller
    /// has none.
    ///
    /// # Errors
    /// As that function.
    pub async fn call_holder(
        &self,
        (to, member): (SocketAddr, Option<u64>),
        method: u16,
        header: &impl Wire,
        body: Vec<Bytes>,
        timeout: Duration,
    ) -> Result<Answer, RpcError> {
        let deadline = Instant::now() + timeout.min(CALL_TIMEOUT_MAX);
        let bulk = body.iter().map(Bytes::len).sum::<usize>() >= BULK_BYTES_MIN;
        let link = self.link(to, bulk, deadline).await?;
        link.check_role(method, member)?;
        let _place = match link.places.try_acquire() {
            Ok(place) => place,
            Err(_) => match timeout_at(deadline, link.places.acquire()).await {
                Ok(Ok(place)) => place,
                Ok(Err(_)) => return Err(RpcError::Disconnected),
                Err(_) => return Err(RpcError::QueueFull),
            },
        };
        let stream = link.next_stream();
        let left_ms = deadline.saturating_duration_since(Instant::now()).as_millis();
        let time = u32::try_from(left_ms).unwrap_or(u32::MAX).max(1);
        let head = Head { time, ..Head::new(Kind::Request, method, stream) };
        let frame = Outgoing::framed(head, Framed::message(header), body)?;
        let mut pending = link.send(stream, frame, deadline)?;
        pending.answer().await
    }

    /// A call without bodies.
    ///
    /// # Errors
    /// As [`Client::call`], and [`RpcError::Malformed`] if the answer does not decode.
    pub async fn unary<Req: Wire, Res: Wire>(
        &self,
        to: SocketAddr,
        method: u16,
        request: &Req,
        timeout: Duration,
    ) -> Result<Res, RpcError> {
        self.call(to, method, request, Vec::new(), timeout).await?.message()
    }

    /// Sends a frame that wants no answer, in order with others to the same peer. Never blocks and may be called from
    /// any thread; drops the frame if the peer was not reached just now, or too many frames or
    /// bytes wait.
    pub fn send_one_way(&self, to: SocketAddr, method: u16, header: Bytes, body: Vec<Bytes>) {
        match Outgoing::encoded(Head::new(Kind::OneWay, method, 0), header, body) {
            Ok(frame) => self.lanes(to)[0].send_one_way(frame, &self.inner.runtime),
            Err(error) => tracing::error!(%to, method, %error, "one-way frame dropped"),
        }
    }

    /// Whether an answer of this peer is arriving at the moment, so that others wait for the link and not for the peer.
    #[must_use]
    pub fn is_receiving(&self, from: SocketAddr) -> bool {
        self.lanes(from).iter().any(|lane| lane.is_receiving())
    }

    /// The peers to which a connection has failed or stalled since the last call of this.
    #[must_use]
    pub fn take_failed(&self) -> Vec<SocketAddr> {
        let peers = self.inner.peers.lock();
        let has_failed = |lanes: &[Arc<Lane>]| lanes.iter().filter(|lane| lane.take_failure()).count() > 0;
        peers.iter().filter(|(_, lanes)| has_failed(lanes)).map(|(to, _)| *to).collect()
    }

    /// The largest packet of the connection to a peer, if there is one.
    pub(crate) fn mtu(&self, to: SocketAddr) -> Option<u32> {
        let segment_bytes = self.tcp_info(to)?.segment_bytes;
        (segment_bytes > 0).then(|| segment_bytes + header_bytes(to))
    }

    pub(crate) fn tcp_info(&self, to: SocketAddr) -> Option<TcpInfo> {
        Some(self.lanes(to)[0].ready_link(&self.inner.runtime)?.tcp_info())
    }

    /// A living connection to the peer, made now if there is none.
    async fn link(&self, to: SocketAddr, bulk: bool, deadline: Instant) -> Result<Arc<Link>, RpcError> {
        let lanes = self.lanes(to);
        let lane = match bulk {
            true => &lanes[lanes.len() - 1],
            false => &lanes[0],
        };
        if let Some(link) = lane.ready_link(&self.inner.runtime) {
            return Ok(link);
        }
        match timeout_at(deadline, lane.link(&self.inner.runtime)).await {
            Ok(result) => result,
            Err(_) => Err(RpcError::Connect {
                to,
                kind: std::io::ErrorKind::TimedOut,
                detail: "connection timed out".to_owned(),
            }),
        }
    }

    fn lanes(&self, to: SocketAddr) -> Lanes {
        let mut peers = self.inner.peers.lock();
        if peers.len() >= PEERS_MAX && !peers.contains_key(&to) {
            peers.retain(|_, lanes| lanes.iter().any(|lane| lane.is_up()));
        }
        let lanes = peers.entry(to).or_insert_with(|| {
            let count = self.inner.limits.connections_per_peer.max(1);
            (0..count)
                .map(|_| Lane::new(to, self.inner.identity, self.inner.keyring.clone(), self.inner.limits))
                .collect()
        });
        Arc::clone(lanes)
    }
}
