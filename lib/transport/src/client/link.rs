//! A living connection of a client and the calls that wait on it.

use std::collections::BTreeMap;
use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use holdfast_proto::control::Role;
use holdfast_proto::method::{ECHO, PEER_READ};
use holdfast_security::Dialed;
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore, oneshot};
use tokio::task::AbortHandle;
use tokio::time::{Instant, timeout_at};

use super::Answer;
use super::deadline::{Deadline, LOOK_INTERVAL_MAX, Progress};
use crate::burst::burst;
use crate::connection::{self, Agreed, Ended, Incoming};
use crate::error::{DENIED_CODE, Refusal, RpcError, denial_in};
use crate::frame::{Frame, FrameError, Kind};
use crate::handshake::{CANCELLATION, CHECKSUMS};
use crate::life::Life;
use crate::limits::ClientLimits;
use crate::outbox::{Outbox, Outgoing, PushError, QueueMax};
use crate::tcp_info::TcpInfo;

/// A frame of which nothing more has arrived for this long is stalled. A lossy link takes a few hundred milliseconds to retransmit.
const STALLED_AFTER: Duration = Duration::from_secs(1);
/// Interval at which the kernel is asked for the path's shortest round trip.
const ROUND_TRIP_INTERVAL: Duration = Duration::from_secs(1);

/// Ticket of a client's frames, on which nothing rides.
pub(super) type NoTicket = ();

/// Handle that callers hold; when the last is gone, the connection closes.
pub(super) struct Link {
    pub(super) places: Semaphore,
    to: SocketAddr,
    /// The role in the server's certificate.
    role: Option<Role>,
    /// The ID of its credential.
    credential: Option<u64>,
    has_one_way: AtomicBool,
    shared: Arc<Shared>,
    tasks: [AbortHandle; 3],
}

struct Shared {
    outbox: Arc<Outbox<NoTicket>>,
    calls: Mutex<Calls>,
    /// A call ends sooner than the next look at the deadlines.
    sooner: Notify,
    open: AtomicBool,
    next_stream: AtomicU64,
    /// Highest stream that was answered.
    answered_stream: AtomicU64,
    life: Arc<Life>,
    can_cancel: bool,
}

#[derive(Default)]
struct Calls {
    waiting: BTreeMap<u64, Waiting>,
    /// Time at which the deadlines are looked at next; `None` while nothing waits.
    look_at: Option<Instant>,
    /// Set once, when the connection ended. No call may wait from then on, for nobody would answer it.
    ended: Option<RpcError>,
}

type Sender = oneshot::Sender<Result<Answer, RpcError>>;

struct Waiting {
    sender: Sender,
    deadline: Deadline,
}

impl Calls {
    /// Puts a call among those that wait. True if its deadline is before the next look.
    fn wait(&mut self, stream: u64, waiting: Waiting) -> bool {
        let deadline = waiting.deadline.look_at();
        self.waiting.insert(stream, waiting);
        let sooner = self.look_at.is_none_or(|at| deadline < at);
        if sooner {
            self.look_at = Some(deadline);
        }
        sooner
    }

    /// Takes out the calls whose deadline has passed, and sets the next look.
    fn take_late(&mut self, now: Instant, progress: &Progress) -> Vec<(u64, Sender)> {
        if self.look_at.is_some_and(|at| now < at) {
            return Vec::new();
        }
        let due = self.waiting.iter().filter(|(_, call)| call.deadline.look_at() <= now);
        let mut late: Vec<u64> = due.map(|(stream, _)| *stream).collect();
        late.retain(|stream| self.waiting.get_mut(stream).is_some_and(|call| call.deadline.has_passed(now, progress)));
        let senders =
            late.into_iter().filter_map(|stream| Some((stream, self.waiting.remove(&stream)?.sender))).collect();
        self.look_at = self.waiting.values().map(|call| call.deadline.look_at()).min();
        senders
    }
}

impl Link {
    /// Runs an agreed connection on the current runtime.
    pub(super) fn start(agreed: Agreed, to: SocketAddr, dialed: &Dialed, limits: &ClientLimits) -> Arc<Self> {
        let Agreed { incoming, writer, terms } = agreed;
        let shared = Arc::new(Shared {
            outbox: Outbox::new(writer, terms.has(CHECKSUMS)),
            calls: Mutex::default(),
            sooner: Notify::new(),
            open: AtomicBool::new(true),
            next_stream: AtomicU64::new(1),
            answered_stream: AtomicU64::new(0),
            life: Arc::clone(&incoming.life),
            can_cancel: terms.has(CANCELLATION),
        });
        let ping_interval = limits.ping_interval;
        let tasks = [
            Shared::run(&shared, to, async move |shared| shared.read(incoming, to).await),
            Shared::run(&shared, to, async |shared| {
                shared.outbox.write().await.map_or_else(Ended::from, |()| Ended::Closed)
            }),
            // Not beside the reading: it would be polled with every frame.
            Shared::run(&shared, to, async move |shared| {
                tokio::select! {
                    why = shared.expire() => why,
                    why = connection::watch(&shared.life, &shared.outbox, ping_interval) => why,
                }
            }),
        ];
        let (role, credential, has_one_way) = (dialed.role(), dialed.credential(), AtomicBool::new(false));
        Arc::new(Self {
            places: Semaphore::new(limits.in_flight_max),
            to,
            role,
            credential,
            has_one_way,
            shared,
            tasks,
        })
    }

    /// Nothing is sent to a server whose certificate is for another role. That is no denial: addresses are reused.
    pub(super) fn check_role(&self, method: u16, member: Option<u64>) -> Result<(), RpcError> {
        let wanted = holdfast_proto::method::server(method);
        let detail = match method {
            PEER_READ if self.credential == member => return Ok(()),
            PEER_READ => "its certificate is not that of the member".to_owned(),
            _ if method == ECHO || self.role.is_none_or(|role| role == wanted) => return Ok(()),
            _ => format!("its certificate is not that of a {}", wanted.title()),
        };
        Err(RpcError::Connect { to: self.to, kind: io::ErrorKind::InvalidData, detail })
    }

    pub(super) fn tcp_info(&self) -> TcpInfo {
        self.shared.outbox.tcp_info()
    }

    pub(super) fn is_open(&self) -> bool {
        self.shared.open.load(Ordering::Acquire)
    }

    pub(super) fn is_receiving(&self) -> bool {
        let life = &self.shared.life;
        life.is_within_frame() && life.received_part_at().is_some_and(|at| at.elapsed() < STALLED_AFTER)
    }

    /// Changes with each call. `None` if closing it would cost a sender of one-way frames time when that matters, as in an election.
    pub(super) fn calls_count(&self) -> Option<u64> {
        (!self.has_one_way.load(Ordering::Relaxed)).then(|| self.shared.next_stream.load(Ordering::Relaxed))
    }

    pub(super) fn next_stream(&self) -> u64 {
        self.shared.next_stream.fetch_add(1, Ordering::Relaxed)
    }

    /// Sends a request; its answer comes through what is returned, or that there was none until `deadline`.
    pub(super) fn send(&self, stream: u64, frame: Outgoing<NoTicket>, deadline: Instant) -> Result<Pending, RpcError> {
        let (sender, answer) = oneshot::channel();
        let deadline =
            Deadline::new(Instant::now(), deadline, self.shared.outbox.pushed_bytes() + frame.bytes() as u64);
        let (sooner, alone) = {
            let mut calls = self.shared.calls.lock();
            if calls.ended.is_some() {
                return Err(self.not_sent());
            }
            (calls.wait(stream, Waiting { sender, deadline }), calls.waiting.len() == 1)
        };
        if sooner {
            self.shared.sooner.notify_one();
        }
        let pending = Pending { shared: Arc::clone(&self.shared), stream, answer, waits: true };
        // Requests are bounded by the places, so no other limit applies.
        match self.shared.outbox.push(frame, QueueMax::NONE, alone) {
            Ok(()) => Ok(pending),
            Err(PushError::Closed | PushError::Full) => Err(self.not_sent()),
        }
    }

    fn not_sent(&self) -> RpcError {
        let detail = "the connection was lost before the request was sent".to_owned();
        RpcError::Connect { to: self.to, kind: io::ErrorKind::ConnectionReset, detail }
    }

    pub(super) fn send_one_way(&self, frame: Outgoing<NoTicket>, limits: &ClientLimits) {
        let max = QueueMax::bytes(limits.one_way_bytes_max);
        self.has_one_way.store(true, Ordering::Relaxed);
        // Lossy by contract.
        if self.check_role(frame.method(), None).is_ok() {
            let _ = self.shared.outbox.push(frame, max, true);
        }
        // No deadline would have the connection checked for a stall.
        let mut calls = self.shared.calls.lock();
        if calls.look_at.is_none() {
            calls.look_at = Some(Instant::now() + LOOK_INTERVAL_MAX);
            self.shared.sooner.notify_one();
        }
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        self.tasks.iter().for_each(AbortHandle::abort);
    }
}

/// Guard of a task: the connection ends whichever way it ends, abort and panic included.
struct EndOnDrop(Arc<Shared>);

impl Drop for EndOnDrop {
    fn drop(&mut self) {
        self.0.end(RpcError::Disconnected);
    }
}

impl Shared {
    /// Runs a part of the connection, which ends as a whole with any of them.
    fn run<F>(shared: &Arc<Self>, to: SocketAddr, part: impl FnOnce(Arc<Self>) -> F) -> AbortHandle
    where
        F: Future<Output = Ended> + Send + 'static,
    {
        let ending = EndOnDrop(Arc::clone(shared));
        let part = holdfast_metrics::serial::task("outgoing connections", Box::pin(part(Arc::clone(shared))));
        let task = tokio::spawn(async move {
            let why = part.await;
            tracing::debug!(%to, %why, "connection ended");
            ending.0.end(match why {
                Ended::Frame(error) => error.into(),
                Ended::Io(_)
                | Ended::Denied(_)
                | Ended::Handshake(_)
                | Ended::Closed
                | Ended::Silent
                | Ended::NotReading => RpcError::Disconnected,
            });
        });
        task.abort_handle()
    }

    /// Fails calls whose deadline has passed. One timer serves them all: each call's own was set and cleared for nothing.
    ///
    /// Returns when the connection stalls. TCP doubles its pauses, so it would stay stuck long after the network has returned.
    async fn expire(&self) -> Ended {
        loop {
            let tcp = self.outbox.tcp_info();
            if tcp.is_stalled {
                return Ended::Silent;
            }
            let progress = Progress {
                delivered_bytes: tcp.acknowledged_bytes,
                received_part_at: self.life.received_part_at(),
                answered_stream: self.answered_stream.load(Ordering::Relaxed),
                next_stream: self.next_stream.load(Ordering::Relaxed),
            };
            let (late, next) = {
                let mut calls = self.calls.lock();
                (calls.take_late(Instant::now(), &progress), calls.look_at)
            };
            for (stream, sender) in late {
                self.cancel(stream);
                let _ = sender.send(Err(RpcError::Deadline));
            }
            let sooner = self.sooner.notified();
            match next {
                Some(at) => drop(timeout_at(at, sooner).await),
                None => sooner.await,
            }
        }
    }

    async fn read(&self, mut incoming: Incoming, to: SocketAddr) -> Ended {
        let mut round_trip = (self.outbox.tcp_info().round_trip_min, Instant::now());
        loop {
            let first = match incoming.next().await {
                Ok(frame) => frame,
                Err(why) => return why,
            };
            if round_trip.1.elapsed() >= ROUND_TRIP_INTERVAL {
                round_trip = (self.outbox.tcp_info().round_trip_min, Instant::now());
            }
            let (is_small, mut next) = (first.is_small(), Some(first));
            let mut take_all = || {
                while let Some(frame) = next.take() {
                    self.take(frame, to, round_trip.0)?;
                    next = incoming.buffered()?;
                }
                Ok(())
            };
            if let Err(why) = if is_small { burst(take_all) } else { take_all() } {
                return why;
            }
        }
    }

    fn take(&self, Frame { head, header, body }: Frame, to: SocketAddr, round_trip: Duration) -> Result<(), Ended> {
        match head.kind {
            Kind::Response => {
                let server_time = (head.time > 0).then(|| Duration::from_micros(head.time.into()));
                let base_latency = server_time.map(|time| time + round_trip);
                self.complete(head.stream, Ok(Answer { header, body, server_time, base_latency }));
            }
            Kind::Refusal if head.method == DENIED_CODE => {
                self.complete(head.stream, Err(RpcError::denied(to, &denial_in(&header))))
            }
            Kind::Refusal => self.complete(head.stream, Err(Refusal::from_code(head.method).into())),
            Kind::Ping => {
                let pong = Outgoing::bare(Kind::Pong, 0, 0);
                if self.outbox.push(pong, QueueMax::FRAMES, false) == Err(PushError::Closed) {
                    return Err(Ended::Closed);
                }
            }
            // Pushes have no receiver before leases do; a server sends none without an agreed feature.
            Kind::Pong | Kind::Push => {}
            unexpected @ (Kind::Hello | Kind::Request | Kind::OneWay | Kind::Cancel) => {
                return Err(FrameError::Unexpected(unexpected).into());
            }
        }
        Ok(())
    }

    /// An answer whose call was forgotten is dropped.
    fn complete(&self, stream: u64, result: Result<Answer, RpcError>) {
        self.answered_stream.fetch_max(stream, Ordering::Relaxed);
        let waiting = self.calls.lock().waiting.remove(&stream);
        if let Some(waiting) = waiting {
            let _ = waiting.sender.send(result);
        }
    }

    /// Tells the server that it need not answer. At most once for each request, which bounds these frames.
    fn cancel(&self, stream: u64) {
        if self.can_cancel {
            let _ = self.outbox.push(Outgoing::bare(Kind::Cancel, 0, stream), QueueMax::NONE, false);
        }
    }

    /// Fails all calls that wait, and all that come. The first reason stays.
    fn end(&self, error: RpcError) {
        self.open.store(false, Ordering::Release);
        let waiting = {
            let mut calls = self.calls.lock();
            calls.ended.get_or_insert_with(|| error.clone());
            std::mem::take(&mut calls.waiting)
        };
        for (_, call) in waiting {
            let _ = call.sender.send(Err(error.clone()));
        }
        self.outbox.close();
    }
}

/// Call that waits. Dropped, it is cancelled.
pub(super) struct Pending {
    shared: Arc<Shared>,
    stream: u64,
    answer: oneshot::Receiver<Result<Answer, RpcError>>,
    /// It is among the calls that wait, or was until the connection ended.
    waits: bool,
}

impl Pending {
    pub(super) async fn answer(&mut self) -> Result<Answer, RpcError> {
        let answer = (&mut self.answer).await.unwrap_or(Err(RpcError::Disconnected));
        self.waits = false;
        answer
    }
}

impl Drop for Pending {
    fn drop(&mut self) {
        if self.waits && self.shared.calls.lock().waiting.remove(&self.stream).is_some() {
            self.shared.cancel(self.stream);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deadlines_are_looked_at_when_the_first_of_them_has_come() {
        let begun = Instant::now();
        let at = |ms| begun + Duration::from_millis(ms);
        let mut calls = Calls::default();
        let wait = |calls: &mut Calls, stream, ms| {
            let (sender, receiver) = oneshot::channel();
            (calls.wait(stream, Waiting { sender, deadline: Deadline::of_delivered(begun, at(ms)) }), receiver)
        };
        let (first, _first) = wait(&mut calls, 1, 100);
        let (later, _later) = wait(&mut calls, 2, 200);
        let (sooner, _sooner) = wait(&mut calls, 3, 50);
        assert_eq!((first, later, sooner, calls.look_at), (true, false, true, Some(at(50))));
        // One that was answered leaves the look where it was, and that finds nothing.
        calls.waiting.remove(&3);
        assert_eq!((calls.take_late(at(50), &Progress::default()).len(), calls.look_at), (0, Some(at(100))));
        assert_eq!((calls.take_late(at(150), &Progress::default()).len(), calls.look_at), (1, Some(at(200))));
        assert_eq!((calls.take_late(at(200), &Progress::default()).len(), calls.look_at), (1, None));
        assert!(wait(&mut calls, 4, 300).0, "nothing waited, and nobody looks");
    }
}
