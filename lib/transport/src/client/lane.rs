//! Connection to a peer over time: down, being made (by one attempt that all callers share), up, and down again.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use holdfast_common::Backoff;
use holdfast_proto::security::Mode;
use holdfast_security::{Dialed, Keyring};
use parking_lot::Mutex;
use socket2::SockRef;
use tokio::net::{TcpSocket, TcpStream};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::time::Instant;

use super::link::{Link, NoTicket};
use crate::connection::{self, Ended};
use crate::error::RpcError;
use crate::handshake::Identity;
use crate::limits::{CONNECT_TIMEOUT, ClientLimits};
use crate::outbox::Outgoing;
use crate::tcp_info::header_bytes;

/// Frames without an answer that wait for a connection, and their bytes together; what is more is dropped.
const HELD_MAX: usize = 16;
const HELD_BYTES_MAX: usize = 1 << 20;

type Outcome = Option<Result<Arc<Link>, RpcError>>;

pub(super) struct Lane {
    to: SocketAddr,
    identity: Identity,
    keyring: Keyring,
    limits: ClientLimits,
    state: Mutex<State>,
    /// A connection has failed, or had to be replaced.
    has_failed: AtomicBool,
}

enum State {
    Down,
    /// The last attempt failed; until `retry_at` callers get its error.
    Resting {
        error: RpcError,
        retry_at: Instant,
        pauses: Backoff,
    },
    Connecting {
        outcome: watch::Receiver<Outcome>,
        /// To be sent first.
        held: Vec<Outgoing<NoTicket>>,
    },
    Up(Arc<Link>, Dialed),
}

enum Current {
    Link(Arc<Link>),
    Resting(RpcError),
    Connecting(watch::Receiver<Outcome>),
}

impl Lane {
    pub(super) fn new(to: SocketAddr, identity: Identity, keyring: Keyring, limits: ClientLimits) -> Arc<Self> {
        let (state, has_failed) = (Mutex::new(State::Down), AtomicBool::new(false));
        Arc::new(Self { to, identity, keyring, limits, state, has_failed })
    }

    pub(super) fn take_failure(&self) -> bool {
        self.has_failed.swap(false, Ordering::Relaxed)
    }

    /// A living connection; waits for the attempt that is under way or starts one.
    pub(super) async fn link(self: &Arc<Self>, runtime: &Handle) -> Result<Arc<Link>, RpcError> {
        let mut outcome = match self.current(runtime) {
            Current::Link(link) => return Ok(link),
            Current::Resting(error) => return Err(error),
            Current::Connecting(outcome) => outcome,
        };
        let result = match outcome.wait_for(Option::is_some).await {
            Ok(outcome) => outcome.clone(),
            Err(_) => None,
        };
        // Without a result the attempt's task ended with its runtime.
        result.unwrap_or_else(|| Err(self.error(std::io::ErrorKind::Interrupted, "the runtime is shutting down")))
    }

    /// Whether there is a connection or one is being made.
    pub(super) fn is_up(&self) -> bool {
        match &*self.state.lock() {
            State::Up(link, _) => link.is_open(),
            State::Connecting { .. } => true,
            State::Down | State::Resting { .. } => false,
        }
    }

    pub(super) fn is_receiving(&self) -> bool {
        matches!(&*self.state.lock(), State::Up(link, _) if link.is_open() && link.is_receiving())
    }

    /// Sends a frame that wants no answer. One that comes before its connection waits for it: followers of a Raft group say nothing to
    /// each other until their leader is dead, and then a lost request for a vote costs all of an election timeout.
    pub(super) fn send_one_way(self: &Arc<Self>, frame: Outgoing<NoTicket>, runtime: &Handle) {
        let limits = &self.limits;
        match self.current(runtime) {
            Current::Link(link) => link.send_one_way(frame, limits),
            Current::Resting(_) => {}
            Current::Connecting(_) => match &mut *self.state.lock() {
                State::Connecting { held, .. } if held.len() < HELD_MAX => {
                    let held_bytes: usize = held.iter().map(Outgoing::bytes).sum();
                    if held_bytes + frame.bytes() <= HELD_BYTES_MAX {
                        held.push(frame);
                    }
                }
                State::Up(link, _) => link.send_one_way(frame, limits),
                State::Connecting { .. } | State::Down | State::Resting { .. } => {}
            },
        }
    }

    /// The connection if there is one now; otherwise has one made and answers `None`.
    pub(super) fn ready_link(self: &Arc<Self>, runtime: &Handle) -> Option<Arc<Link>> {
        match self.current(runtime) {
            Current::Link(link) => Some(link),
            Current::Resting(_) | Current::Connecting(_) => None,
        }
    }

    fn current(self: &Arc<Self>, runtime: &Handle) -> Current {
        let mut state = self.state.lock();
        // An outdated connection closes when its last call has ended.
        if let State::Up(link, dialed) = &mut *state
            && link.is_open()
            && dialed.is_current(&self.keyring)
        {
            return Current::Link(Arc::clone(link));
        }
        let pauses = match &*state {
            State::Connecting { outcome, .. } if outcome.has_changed().is_ok() => {
                return Current::Connecting(outcome.clone());
            }
            State::Resting { error, retry_at, .. } if Instant::now() < *retry_at => {
                return Current::Resting(error.clone());
            }
            State::Resting { pauses, .. } => *pauses,
            State::Up(..) | State::Down | State::Connecting { .. } => Backoff::PROMPT,
        };
        if matches!(&*state, State::Up(link, _) if !link.is_open()) {
            self.has_failed.store(true, Ordering::Relaxed);
        }
        let (sender, outcome) = watch::channel(None);
        *state = State::Connecting { outcome: outcome.clone(), held: Vec::new() };
        drop(state);
        runtime.spawn(Arc::clone(self).connect(sender, pauses));
        Current::Connecting(outcome)
    }

    async fn connect(self: Arc<Self>, outcome: watch::Sender<Outcome>, mut pauses: Backoff) {
        let attempt = async {
            let (stream, dialed) = self.keyring.connect(self.dial().await?, Mode::Mixed).await?;
            Ok((connection::greet(stream, self.identity, self.limits.server_level_min).await?, dialed))
        };
        let result = match tokio::time::timeout(CONNECT_TIMEOUT, attempt).await {
            Ok(Ok((agreed, dialed))) => Ok((Link::start(agreed, self.to, &dialed, &self.limits), dialed)),
            Ok(Err(Ended::Denied(denied))) => Err(RpcError::denied(self.to, &denied)),
            Ok(Err(Ended::Handshake(reason))) => Err(RpcError::Handshake { to: self.to, reason }),
            Ok(Err(Ended::Frame(error))) => Err(self.error(std::io::ErrorKind::InvalidData, &error.to_string())),
            Ok(Err(Ended::Io(error))) => Err(self.error(error.kind(), &error.to_string())),
            Ok(Err(other @ (Ended::Closed | Ended::Silent | Ended::NotReading))) => {
                Err(self.error(std::io::ErrorKind::ConnectionAborted, &other.to_string()))
            }
            Err(_) => Err(self.error(std::io::ErrorKind::TimedOut, "timed out waiting for a response")),
        };
        let mut state = self.state.lock();
        if let (Ok((link, _)), State::Connecting { held, .. }) = (&result, &mut *state) {
            held.drain(..).for_each(|frame| link.send_one_way(frame, &self.limits));
        }
        let told = result.as_ref().map(|(link, _)| Arc::clone(link)).map_err(Clone::clone);
        *state = match result {
            Ok((link, dialed)) => {
                tokio::spawn(close_when_idle(Arc::downgrade(&self), Arc::downgrade(&link), self.limits.idle_timeout));
                State::Up(link, dialed)
            }
            Err(error) => {
                self.has_failed.store(true, Ordering::Relaxed);
                let retry_at = Instant::now() + pauses.next_pause();
                State::Resting { error, retry_at, pauses }
            }
        };
        drop(state);
        outcome.send_replace(Some(told));
    }

    async fn dial(&self) -> std::io::Result<TcpStream> {
        let socket = if self.to.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
        if let Some(mtu) = self.limits.mtu_max {
            // The SYN announces it, so it also limits the server's packets.
            SockRef::from(&socket).set_tcp_mss(mtu - header_bytes(self.to))?;
        }
        socket.connect(self.to).await
    }

    fn error(&self, kind: std::io::ErrorKind, detail: &str) -> RpcError {
        RpcError::Connect { to: self.to, kind, detail: detail.to_owned() }
    }
}

/// Frees the connection's place in the server. Callers take it under the same lock, so none sees it close.
async fn close_when_idle(lane: Weak<Lane>, watched: Weak<Link>, timeout: Duration) {
    let mut idle_count = None;
    loop {
        let Some(lane) = lane.upgrade() else { return };
        {
            let mut state = lane.state.lock();
            let State::Up(link, _) = &*state else { return };
            let Some(count) = link.calls_count().filter(|_| link.is_open() && Arc::as_ptr(link) == watched.as_ptr())
            else {
                return;
            };
            let is_held = Arc::strong_count(link) > 1;
            if !is_held && idle_count == Some(count) {
                *state = State::Down;
                return;
            }
            idle_count = (!is_held).then_some(count);
        }
        drop(lane);
        tokio::time::sleep(timeout).await;
    }
}
