//! Accepting end: connections, their requests, limits, shutdown.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use holdfast_proto::method::ECHO;
use holdfast_security::{Caller, Keyring};
use holdfast_serving::{Acceptor, Place};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Handle;
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::begin::begin_within;
use crate::burst::gather;
use crate::cancellation::Cancellations;
use crate::connection::{self, Agreed, Ended, Incoming};
use crate::error::{DENIED_CODE, Refusal};
use crate::frame::{Frame, FrameError, Head, Kind};
use crate::handshake::{CHECKSUMS, Identity};
use crate::limits::{REQUEST_BYTES_MAX, ServerLimits};
use crate::outbox::{Outbox, Outgoing, PushError, QueueMax};
use crate::path::ECHO_BYTES_MAX;
use crate::service::{Call, Reply, Service};

/// Deadline of a request that names none.
const DEADLINE_DEFAULT: Duration = Duration::from_millis(holdfast_common::limits::REQUEST_DEADLINE_MS as u64);

/// A listening server. Dropping it stops it without waiting for running requests.
#[derive(Debug)]
pub struct Server {
    local_addr: SocketAddr,
    acceptor: Acceptor,
    load: Arc<Load>,
    drain_timeout: Duration,
}

impl Server {
    /// Binds, and serves everyone in plaintext from now on.
    ///
    /// # Errors
    /// The address cannot be bound.
    pub fn bind<S: Service>(
        addr: SocketAddr,
        identity: Identity,
        service: Arc<S>,
        limits: ServerLimits,
    ) -> io::Result<Self> {
        Self::serve(std::net::TcpListener::bind(addr)?, identity, Keyring::default(), service, limits)
    }

    /// Serves from now on at an address that is bound already.
    ///
    /// # Errors
    /// The listener cannot be used.
    pub fn serve<S: Service>(
        listener: std::net::TcpListener,
        identity: Identity,
        keyring: Keyring,
        service: Arc<S>,
        limits: ServerLimits,
    ) -> io::Result<Self> {
        listener.set_nonblocking(true)?;
        let listener = TcpListener::from_std(listener)?;
        let local_addr = listener.local_addr()?;
        let load = Arc::new(Load::default());
        let shared = Arc::new(Shared {
            identity,
            keyring: keyring.clone(),
            service,
            limits,
            load: Arc::clone(&load),
            runtime: Handle::current(),
        });
        let acceptor =
            Acceptor::for_node(listener, limits.admission, keyring, Duration::ZERO, move |stream, peer, place, _| {
                Box::pin(serve(stream, peer, Arc::clone(&shared), place))
            });
        Ok(Self { local_addr, acceptor, load, drain_timeout: limits.drain_timeout })
    }

    /// Address that it listens on.
    #[must_use]
    pub fn local_addr(&self) -> SocketAddr {
        self.local_addr
    }

    /// Stops accepting, closes all connections, and waits a while for requests that run.
    pub async fn shutdown(&self) {
        self.acceptor.drain().await;
        if tokio::time::timeout(self.drain_timeout, self.load.idle()).await.is_err() {
            tracing::warn!(address = %self.local_addr, "requests are still running after the server was stopped");
        }
    }
}

/// Requests of all connections together.
#[derive(Debug, Default)]
struct Load {
    requests: AtomicUsize,
    body_bytes: AtomicUsize,
    ended: Notify,
}

impl Load {
    async fn idle(&self) {
        loop {
            let ended = self.ended.notified();
            if self.requests.load(Ordering::Acquire) == 0 {
                return;
            }
            ended.await;
        }
    }
}

struct Shared<S> {
    keyring: Keyring,
    identity: Identity,
    service: Arc<S>,
    limits: ServerLimits,
    load: Arc<Load>,
    runtime: Handle,
}

async fn serve<S: Service>(stream: TcpStream, peer: SocketAddr, shared: Arc<Shared<S>>, mut place: Place) {
    let welcome =
        async { connection::welcome(shared.keyring.accept(stream).await?, shared.identity, &mut place).await };
    let (agreed, mut accepted) = match tokio::time::timeout(shared.limits.handshake_timeout, welcome).await {
        Ok(Ok(welcomed)) => welcomed,
        Ok(Err(why @ Ended::Handshake(_))) => return tracing::warn!(%peer, %why, "refused a connection"),
        // Anyone can cause these, so they must not fill the log. Denials are recorded within a rate limit.
        Ok(Err(why)) => return tracing::debug!(%peer, %why, "handshake failed"),
        Err(_) => return tracing::debug!(%peer, "handshake timed out"),
    };
    let Agreed { incoming, writer, terms } = agreed;
    let link = Arc::new(Link {
        outbox: Outbox::new(writer, terms.has(CHECKSUMS)),
        requests: AtomicUsize::new(0),
        has_more: AtomicBool::new(false),
        cancellations: Arc::default(),
        peer_level: terms.peer_level,
        response_bytes_max: terms.response_bytes_max(),
        caller: accepted.caller.clone(),
        peer_requests: Arc::clone(&place.peer_requests),
    });
    let mut tasks = JoinSet::new();
    tasks.spawn(async move { Ended::from(accepted.lapsed().await) });
    let for_writer = Arc::clone(&link);
    tasks.spawn(async move {
        match for_writer.outbox.write().await {
            Ok(()) => Ended::Closed,
            Err(error) => error.into(),
        }
    });
    let (for_watch, life, limits) = (Arc::clone(&link), Arc::clone(&incoming.life), shared.limits);
    tasks.spawn(async move { connection::watch(&life, &for_watch.outbox, limits.ping_interval).await });
    let _closing = CloseOnDrop(Arc::clone(&link));
    let reading = holdfast_metrics::serial::task("incoming connections", Box::pin(read(incoming, &shared, &link)));
    let why = tokio::select! {
        why = reading => why,
        Some(Ok(why)) = tasks.join_next() => why,
    };
    match why {
        Ended::Closed => {}
        why => tracing::debug!(%peer, %why, "connection ended"),
    }
}

/// Outgoing side and count of requests of one connection.
struct Link {
    outbox: Arc<Outbox<Ticket>>,
    requests: AtomicUsize,
    /// Frames have been read behind the one that is being handled.
    has_more: AtomicBool,
    cancellations: Arc<Cancellations>,
    peer_level: u32,
    response_bytes_max: u32,
    caller: Caller,
    peer_requests: Arc<AtomicUsize>,
}

/// Guard of a connection: answers of requests that still run are dropped, whichever way its task ends.
struct CloseOnDrop(Arc<Link>);

impl Drop for CloseOnDrop {
    fn drop(&mut self) {
        self.0.outbox.close();
        self.0.cancellations.cancel_all();
    }
}

async fn read<S: Service>(mut incoming: Incoming, shared: &Arc<Shared<S>>, link: &Arc<Link>) -> Ended {
    loop {
        let first = incoming.next().await;
        if let Err(why) = first.and_then(|first| gather(|| handle_all(first, &mut incoming, shared, link))) {
            return why;
        }
    }
}

/// Handles a frame and those that were read with it.
fn handle_all<S: Service>(
    first: Frame,
    incoming: &mut Incoming,
    shared: &Arc<Shared<S>>,
    link: &Arc<Link>,
) -> Result<(), Ended> {
    let mut next = Ok(Some(first));
    while let Some(frame) = next? {
        next = incoming.buffered();
        link.has_more.store(matches!(next, Ok(Some(_))), Ordering::Relaxed);
        let pushed = match frame.head.kind {
            Kind::Request => start(frame, shared, link),
            Kind::OneWay => {
                shared.service.one_way(&link.caller, frame.head.method, frame.header, frame.body);
                Ok(())
            }
            Kind::Ping => link.outbox.push(Outgoing::bare(Kind::Pong, 0, 0), QueueMax::FRAMES, false),
            Kind::Pong => Ok(()),
            Kind::Cancel => {
                link.cancellations.cancel(frame.head.stream);
                Ok(())
            }
            unexpected @ (Kind::Hello | Kind::Response | Kind::Refusal | Kind::Push) => {
                return Err(FrameError::Unexpected(unexpected).into());
            }
        };
        match pushed {
            Ok(()) => {}
            Err(PushError::Full) => return Err(Ended::NotReading),
            Err(PushError::Closed) => return Err(Ended::Closed),
        }
    }
    Ok(())
}

/// Begins a request, or refuses it if a limit is reached.
fn start<S: Service>(frame: Frame, shared: &Arc<Shared<S>>, link: &Arc<Link>) -> Result<(), PushError> {
    let is_small = frame.is_small();
    let Frame { head, header, body } = frame;
    let timeout = match head.time {
        0 => DEADLINE_DEFAULT,
        ms => Duration::from_millis(ms.into()),
    };
    let Some(ticket) = Ticket::take(shared, link, body.len()) else {
        return link.outbox.push(refusal(&head, Refusal::Overloaded), QueueMax::FRAMES, false);
    };
    let (arrived, cancellation, peer_level) = (Instant::now(), link.cancellations.of(head.stream), link.peer_level);
    let (deadline, caller) = (arrived + timeout, link.caller.clone());
    let call = Call { method: head.method, header, body, deadline, cancellation, peer_level, caller };
    let answering = Answering { link: Arc::clone(link), head, arrived, ticket: Some(ticket) };
    let service = Arc::clone(&shared.service);
    // Most requests need not wait, and then need no task.
    let here = is_small && (S::IS_BRIEF || answering.is_alone());
    let work = async move {
        let deadline = call.deadline;
        let result = match Instant::now() < deadline {
            true if call.method == ECHO => echo(call.body),
            true => service.call(call).await,
            false => Err(Refusal::Deadline),
        };
        answering.answer(result, deadline);
    };
    if here {
        begin_within(&shared.runtime, "a request", work);
    } else {
        shared.runtime.spawn(work);
    }
    Ok(())
}

fn echo(body: Bytes) -> Result<Reply, Refusal> {
    if body.len() > ECHO_BYTES_MAX {
        return Err(Refusal::Malformed("the echo request is too long"));
    }
    Ok(Reply::with_body(&(), vec![body]))
}

fn refusal(head: &Head, why: Refusal) -> Outgoing<Ticket> {
    Outgoing::bare(Kind::Refusal, why.code(), head.stream)
}

/// Duty to answer a request. Dropped without an answer (the service panicked), it says so to the caller.
struct Answering {
    link: Arc<Link>,
    head: Head,
    arrived: Instant,
    ticket: Option<Ticket>,
}

impl Answering {
    fn answer(mut self, result: Result<Reply, Refusal>, deadline: Instant) {
        let Some(ticket) = self.ticket.take() else { return };
        if self.link.cancellations.take(self.head.stream) {
            return;
        }
        let now = Instant::now();
        let frame = match result {
            Ok(_) if now >= deadline => refusal(&self.head, Refusal::Deadline),
            Ok(reply) => self.response(reply, now - self.arrived),
            Err(why) => {
                if let Refusal::Malformed(_) | Refusal::Internal = why {
                    tracing::warn!(method = self.head.method, %why, "request refused");
                }
                refusal(&self.head, why)
            }
        };
        self.send(frame, ticket);
    }

    fn response(&self, Reply { frame, body, is_denial }: Reply, took: Duration) -> Outgoing<Ticket> {
        let time = u32::try_from(took.as_micros()).unwrap_or(u32::MAX).max(1);
        let (kind, method) = if is_denial { (Kind::Refusal, DENIED_CODE) } else { (Kind::Response, self.head.method) };
        let head = Head { time, ..Head::new(kind, method, self.head.stream) };
        Outgoing::within(self.link.response_bytes_max, head, frame, body).unwrap_or_else(|error| {
            tracing::error!(method = self.head.method, %error, "a response exceeds the maximum frame size");
            refusal(&self.head, Refusal::ResponseTooLarge)
        })
    }

    fn send(&self, frame: Outgoing<Ticket>, ticket: Ticket) {
        // Answers are bounded by the tickets, so no other limit applies. A closed connection has nobody to tell.
        let alone = self.is_alone() && !self.link.has_more.load(Ordering::Relaxed);
        let _ = self.link.outbox.push(frame.with_ticket(ticket), QueueMax::NONE, alone);
    }

    /// Whether the connection has no other request.
    fn is_alone(&self) -> bool {
        self.link.requests.load(Ordering::Relaxed) == 1
    }
}

impl Drop for Answering {
    fn drop(&mut self) {
        if let Some(ticket) = self.ticket.take() {
            self.send(refusal(&self.head, Refusal::Internal), ticket);
        }
    }
}

/// Place among the requests in flight, from arrival until the answer was written.
struct Ticket {
    load: Arc<Load>,
    link: Arc<Link>,
    body_bytes: usize,
}

impl Ticket {
    fn take<S>(shared: &Shared<S>, link: &Arc<Link>, body_bytes: usize) -> Option<Self> {
        let load = &shared.load;
        // Counted first and judged after: the ticket gives back what it counted if it is refused.
        let of_link = link.requests.fetch_add(1, Ordering::Relaxed);
        let of_peer = link.peer_requests.fetch_add(1, Ordering::Relaxed);
        let of_all = load.requests.fetch_add(1, Ordering::Relaxed);
        let bytes = load.body_bytes.fetch_add(body_bytes, Ordering::Relaxed);
        let ticket = Self { load: Arc::clone(load), link: Arc::clone(link), body_bytes };
        let limits = &shared.limits;
        let granted = of_link < limits.in_flight_per_connection_max
            && of_peer < limits.in_flight_per_peer_max
            && of_all < limits.in_flight_max
            && bytes.saturating_add(body_bytes) <= REQUEST_BYTES_MAX;
        granted.then_some(ticket)
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        self.link.requests.fetch_sub(1, Ordering::Relaxed);
        self.link.peer_requests.fetch_sub(1, Ordering::Relaxed);
        self.load.body_bytes.fetch_sub(self.body_bytes, Ordering::Relaxed);
        if self.load.requests.fetch_sub(1, Ordering::Release) == 1 {
            self.load.ended.notify_waiters();
        }
    }
}
