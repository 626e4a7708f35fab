//! Around the core: the lock, the clock, the timer, and the performing of effects.
//!
//! Whoever brings an input steps the core under the lock, lets go of it, and performs the effects. What a caller's step
//! sends is carried on by the caller's own future: no other task has to be woken for it. If that future is dropped, what is
//! under way goes on as a task of the runtime, for a mutation that was sent must be answered (R8).

mod callers;
mod invalidating;
mod limiting;

pub(crate) use callers::Measurement;
pub use callers::{Caller, on_behalf_of};

use crate::Error;
use crate::core::Core;
use crate::core::cluster::members::PROBE_TIMEOUT;
use crate::core::effects::{
    Answer, Call, Effects, Input, Note, OpId, PackChunk, PutChunk, Reserve, Response, Send, Wire,
};
use crate::core::time::Moment;
use crate::kernel::Kernel;
use crate::ledger::Writer;
use crate::lock_waits::LockWaits;
use crate::network::Network;
use crate::packing::{self, Encryption};
use crate::runtime::{Runtime, Work, within};
use crate::vital::{self, Locked};
use futures::future::join_all;
use holdfast_common::{ChunkId, NodeId, VolumeId};
use holdfast_proto::control::VolumeState;
use holdfast_proto::data::{PutShardRequest, ReserveSpaceRequest};
use holdfast_proto::meta::Code;
use holdfast_transport::PathState;
use holdfast_transport::{Gate, Turn};
use invalidating::StalePages;
use smallvec::SmallVec;
use std::collections::BTreeMap;
use std::future::Future;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, OnceLock, Weak};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::sync::{Notify, oneshot};

/// Longest sleep of the timer: only to notice that the mount has ended.
const SLEEP_MAX: Duration = Duration::from_secs(1);

type Outcome = Result<Answer, Error>;
/// Mostly one.
type Few<T> = SmallVec<[T; 1]>;

struct Inner {
    core: Core,
    waiting: BTreeMap<OpId, oneshot::Sender<Outcome>>,
    next_op: u64,
    /// When the timer will step the core.
    armed: Option<Moment>,
    ledger: Option<Writer>,
    stale_pages: StalePages,
    rate_gauges: holdfast_metrics::RateGauges,
}

/// What a step brought. Outcomes and the timer were looked at under the lock.
struct Stepped {
    effects: Effects,
    told: Few<(oneshot::Sender<Outcome>, Outcome)>,
    wakes_timer: bool,
}

impl Inner {
    fn take(&mut self, mut effects: Effects) -> Stepped {
        // Before any outcome is told or any request is sent (R32).
        if let Some(ledger) = &mut self.ledger {
            effects.records.iter().for_each(|(key, record)| ledger.set(*key, *record));
        }
        effects.invalidations.iter().for_each(|(_, what)| self.stale_pages.begin(what));
        let outcomes = std::mem::take(&mut effects.outcomes).into_iter();
        let told = outcomes.filter_map(|(op, outcome)| Some((self.waiting.remove(&op)?, outcome))).collect();
        // It is woken only if it would sleep too long.
        let wakes_timer = effects.wake.is_some_and(|wake| self.armed.is_none_or(|armed| wake < armed));
        if wakes_timer {
            self.armed = effects.wake;
        }
        Stepped { effects, told, wakes_timer }
    }
}

/// The core of a mount, with what it takes to run it.
pub(crate) struct Shell {
    inner: Locked<Inner>,
    pub(crate) network: Arc<dyn Network>,
    /// Bounds the shards being fetched. Owners are file handles.
    pub(crate) fetches: Gate,
    /// Likewise, from the members of a cache group. Those may be waiting for this client's own fetches.
    pub(crate) peer_fetches: Gate,
    /// Bounds the shards being put. One owner, for chunks are committed in their order.
    puts: Gate,
    volume: VolumeId,
    pub(crate) encryption: Option<Encryption>,
    timer: Notify,
    limiter: limiting::Limiter,
    pub(crate) runtime: Arc<dyn Runtime>,
    pub(crate) kernel: OnceLock<Weak<dyn Kernel>>,
    pub(crate) lock_waits: LockWaits,
    pub(crate) on_session_loss: OnceLock<Box<dyn Fn() + std::marker::Send + Sync>>,
}

impl Shell {
    /// Starts the core's timer, which runs until the shell is dropped.
    pub(crate) fn start(
        make: impl FnOnce(Moment) -> Core,
        (network, runtime): (Arc<dyn Network>, Arc<dyn Runtime>),
        volume: VolumeId,
        encryption: Option<Encryption>,
    ) -> Arc<Self> {
        let inner = Inner {
            core: make(moment(&*runtime)),
            waiting: BTreeMap::default(),
            next_op: 0,
            armed: None,
            ledger: None,
            stale_pages: StalePages::default(),
            rate_gauges: holdfast_metrics::RateGauges::new(volume.0),
        };
        let shell = Arc::new(Self {
            inner: Locked::new(inner),
            network,
            fetches: Gate::default(),
            peer_fetches: Gate::default(),
            puts: Gate::default(),
            volume,
            encryption,
            timer: Notify::new(),
            limiter: limiting::Limiter::default(),
            runtime,
            kernel: OnceLock::new(),
            lock_waits: LockWaits::default(),
            on_session_loss: OnceLock::new(),
        });
        shell.spawn(Box::pin(run_timer(Arc::downgrade(&shell))));
        shell
    }

    pub(crate) fn set_ledger(&self, ledger: Writer) {
        self.inner.with(|inner| inner.ledger = Some(ledger));
    }

    pub(crate) fn now(&self) -> Moment {
        moment(&*self.runtime)
    }

    /// Looks at the core, or changes something that has no effects.
    pub(crate) fn with<T>(&self, look: impl FnOnce(&mut Core, Moment) -> T) -> T {
        self.inner.with(|inner| look(&mut inner.core, self.now()))
    }

    /// Takes an input in; what is to be done is done by tasks.
    pub(crate) fn put_in(self: &Arc<Self>, input: Input) {
        let stepped = self.step(input);
        self.spawn_all(stepped);
    }

    /// Begins an operation, now, and answers what waits for its outcome. Dropped, it is abandoned, and what it has sent goes on.
    /// No `async`: the future would hold the call as long as it waits, and whatever it is put into would be moved with it.
    pub(crate) fn run(self: &Arc<Self>, call: Call) -> Running<'_> {
        self.run_as(call, None)
    }

    /// The same for a known user.
    pub(crate) fn run_as(self: &Arc<Self>, call: Call, uid: Option<u32>) -> Running<'_> {
        let (op, ended, receiver, mut stepped) = self.inner.with(|inner| {
            let op = OpId(inner.next_op);
            inner.next_op += 1;
            let now = self.now();
            let mut effects = inner.core.step(now, Input::Begin { op, call, uid });
            let at = effects.outcomes.iter().position(|(ended, _)| *ended == op);
            let ended = at.map(|at| effects.outcomes.swap_remove(at).1);
            let receiver = ended.is_none().then(|| {
                let (sender, receiver) = oneshot::channel();
                inner.waiting.insert(op, sender);
                receiver
            });
            (op, ended, receiver, inner.take(effects))
        });
        // Such as the commit for an fsync: not the caller's own, but it waits for that.
        for send in stepped.effects.sends.drain(stepped.effects.own_sends..) {
            self.runtime.begin(vital::task(Box::pin(Arc::clone(self).send(send))));
        }
        let works = self.perform(stepped);
        Running { ended, shell: self, op, receiver, carried: Carried { works, runtime: &self.runtime } }
    }

    fn step(&self, input: Input) -> Stepped {
        self.inner.with(|inner| {
            // Under the lock, so that a later step has a later time.
            let effects = inner.core.step(self.now(), input);
            self.publish_limits(inner);
            inner.take(effects)
        })
    }

    fn spawn(&self, work: Work) {
        self.runtime.spawn(vital::task(work));
    }

    fn spawn_all(self: &Arc<Self>, stepped: Stepped) {
        for work in self.perform(stepped) {
            self.spawn(work);
        }
    }

    /// Tells outcomes, wakes the timer, and answers what is to be carried on.
    fn perform(self: &Arc<Self>, stepped: Stepped) -> Few<Work> {
        let Stepped { effects, told, wakes_timer } = stepped;
        if effects.notes.iter().any(|note| matches!(note, Note::SessionLost(_))) {
            self.on_session_loss.get().into_iter().for_each(|tell| tell());
        }
        effects.notes.iter().for_each(say);
        if wakes_timer {
            self.timer.notify_one();
        }
        for (waiting, outcome) in told {
            if let Err(outcome) = waiting.send(outcome) {
                self.put_in(Input::Undelivered { outcome });
            }
        }
        let mut works: Few<Work> = Few::new();
        for (at, send) in effects.sends.into_iter().enumerate() {
            let work = Box::pin(Arc::clone(self).send(send));
            if at < effects.own_sends {
                works.push(work);
            } else {
                // Not the caller's: a caller that is not polled must not hold up a keep-alive.
                self.spawn(work);
            }
        }
        for pack in effects.packs {
            self.spawn(Box::pin(Arc::clone(self).pack(pack)));
        }
        for put in effects.puts {
            // Encoding takes a core for a while: never in the thread that serves a caller.
            self.spawn(Box::pin(Arc::clone(self).put(put)));
        }
        if let Some(reserve) = effects.reserve {
            self.spawn(Box::pin(Arc::clone(self).reserve(reserve)));
        }
        effects.probes.into_iter().for_each(|(node, to)| self.spawn(Box::pin(Arc::clone(self).probe(node, to))));
        effects.woken_locks.iter().for_each(|wait| self.lock_waits.wake(*wait));
        effects.invalidations.into_iter().for_each(|(key, what)| self.spawn_invalidation(key, what));
        effects.census.into_iter().for_each(|census| self.spawn_census(census));
        if effects.ask_volmgr {
            let shell = Arc::clone(self);
            self.spawn(Box::pin(async move {
                shell.put_in(match shell.network.volume().await {
                    Ok(volume) if volume.state() == VolumeState::Deleting => Input::VolumeDeleted,
                    Ok(volume) => Input::Endpoints(volume.metanodes),
                    Err(failed) => Input::VolmgrFailed(failed),
                });
            }));
        }
        works
    }

    /// Sends a metadata request, takes the answer in, and goes on with what that brings.
    async fn send(self: Arc<Self>, send: Send) {
        let mut next = Some(send);
        while let Some(Send { attempt, to, request, timeout }) = next.take() {
            let answer = match request {
                Wire::Mutate(mut request) => {
                    self.encryption.iter().for_each(|it| it.seal_request(&mut request));
                    let answer = self.network.mutate(to, *request, timeout).await;
                    answer.map(|response| Response::Mutate(Box::new(response)))
                }
                Wire::Read(request) => {
                    let mut answer = self.network.read(to, *request, timeout).await;
                    if let (Some(encryption), Ok(response)) = (&self.encryption, &mut answer) {
                        encryption.open_response(response);
                    }
                    answer.map(|response| Response::Read(Box::new(response)))
                }
            };
            let mut stepped = self.step(Input::Answered { attempt, answer });
            if stepped.effects.sends.len() == 1 && stepped.effects.own_sends == 1 {
                next = stepped.effects.sends.pop();
            }
            self.spawn_all(stepped);
        }
    }

    async fn pack(self: Arc<Self>, chunk: PackChunk) {
        if let Some(packed) = packing::pack(&*self.runtime, self.encryption.as_ref(), chunk).await {
            self.put_in(packed);
        }
    }

    /// Encodes a chunk and sends its shards as the window admits them.
    async fn put(self: Arc<Self>, put: PutChunk) {
        let header = holdfast_chunk::header(self.volume, &put.record, 0);
        let shards = holdfast_chunk::encode(header, &put.geometry, &put.pieces);
        let (write, chunk, timeout) = (put.write, ChunkId(put.record.chunk), put.timeout);
        let turn = if put.is_small { Turn::Now } else { Turn::IN_ORDER };
        let mut works: Few<Work> = Few::with_capacity(put.members.len());
        for ((shard, (header, payload)), member) in (0u8..).zip(shards).zip(&put.members) {
            let (disk, session) = (member.disk.0, put.session.0);
            let request = PutShardRequest { disk, header: Some(header), session, proof: None };
            let (shell, to) = (Arc::clone(&self), member.address);
            works.push(Box::pin(async move {
                let pass = shell.puts.enter(to, payload.len(), turn).await;
                let (started, bytes) = (shell.now(), payload.len() as u64);
                let answer = shell.network.put_timed(to, request, payload, timeout).await;
                let elapsed = shell.now().since(started);
                let answer = answer.map(|(response, base_latency)| {
                    pass.answered(elapsed, base_latency);
                    shell.with(|core, now| core.cluster.depth.puts.answered(bytes, base_latency, now));
                    response
                });
                shell.put_in(Input::Put { write, chunk, shard, elapsed, answer });
            }));
        }
        let mut carried = Carried { works, runtime: &self.runtime };
        std::future::poll_fn(|context| carried.poll(context)).await;
    }

    async fn probe(self: Arc<Self>, node: NodeId, to: SocketAddr) {
        let state = self.network.probe(to, PROBE_TIMEOUT).await.unwrap_or(PathState::Broken);
        self.put_in(Input::Probed { node, state });
    }

    /// Asks every datanode for reservations.
    async fn reserve(self: Arc<Self>, reserve: Reserve) {
        let lease_ms = u32::try_from(reserve.lease.as_millis()).unwrap_or(u32::MAX);
        let calls = reserve.disks.into_iter().map(|(address, disks)| {
            let timeout = if reserve.dead.contains(&address) { reserve.dead_timeout } else { reserve.timeout };
            let (volume, session) = (self.volume.0, reserve.session.0);
            let request = ReserveSpaceRequest { session, disks, lease_ms, volume };
            let call = self.network.reserve(address, request, timeout);
            async move { (address.ip(), call.await) }
        });
        let mut granted = Vec::new();
        for (host, answer) in join_all(calls).await {
            let grants = answer.map(|response| response.grants).unwrap_or_default();
            granted.extend(grants.into_iter().map(|grant| (host, grant)));
        }
        self.put_in(Input::Granted(granted));
    }
}

fn moment(runtime: &dyn Runtime) -> Moment {
    Moment(0) + runtime.now()
}

/// Steps the core whenever it wants to be, until the mount has ended.
async fn run_timer(shell: Weak<Shell>) {
    loop {
        let Some(strong) = shell.upgrade() else { return };
        let (wake, now) = strong.inner.with(|inner| (inner.armed, strong.now()));
        if wake.is_some_and(|wake| wake <= now) {
            strong.inner.with(|inner| inner.armed = None);
            strong.put_in(Input::Tick);
            continue;
        }
        let sleep = wake.map_or(SLEEP_MAX, |wake| wake.since(now).min(SLEEP_MAX));
        within(&*strong.runtime, sleep, strong.timer.notified()).await;
    }
}

fn say(note: &Note) {
    let text = |name: &Option<bytes::Bytes>| name.as_deref().map(|it| String::from_utf8_lossy(it).into_owned());
    match note {
        Note::Lost { inode, name, bytes, error } => {
            tracing::warn!(%inode, file = text(name).as_deref(), bytes, %error, "written data is lost");
        }
        Note::PagesLost { inode, name, error } => {
            tracing::warn!(%inode, file = text(name).as_deref(), %error, "written data is lost from a mapping");
        }
        Note::LostInCrash(inode) => tracing::warn!(%inode, "unsynced changes may have been lost in the crash"),
        Note::Denied(Error::Refused { code: Code::Stale, .. }) => tracing::error!("this mount's volume was deleted"),
        Note::Denied(error) => tracing::error!(%error, "the cluster refuses this mount's credential"),
        Note::Fenced => tracing::error!("this mount is fenced: it was evicted, or another has taken over the volume"),
        Note::ChangesLost(count) => tracing::warn!(count, "unsynced directory operations are lost"),
        Note::BatchRefused(error) => tracing::error!(%error, "an asynchronous directory operation was refused"),
        Note::MappingConflict { inode, name, warns } => {
            holdfast_metrics::count_mapping_conflict();
            if *warns {
                tracing::warn!(
                    %inode,
                    file = text(name).as_deref(),
                    "a file was changed through a shared mapping while another client wrote to it; \
                     changes to the same page can be lost, so map it on one mount only, or take turns"
                );
            }
        }
        Note::SessionLost(session) => {
            tracing::warn!(%session, "the session was closed by the cluster; opening a new one");
        }
        Note::SessionUnsure(session) => {
            tracing::warn!(%session, "the session lease expired without a response; still retrying");
        }
        Note::ChangesRefused => {
            tracing::error!("a lock was lost; changes are refused until the volume is mounted again")
        }
        Note::SessionResumed(session) => tracing::info!(%session, "the session has resumed; nothing was lost"),
        Note::Path { address, state: PathState::Broken } => {
            tracing::warn!(%address, "cannot reach a node; avoiding it")
        }
        Note::Path { address, state: PathState::LosesLarge } => {
            tracing::warn!(%address, "large messages to or from a node are lost; avoiding it; check the MTU");
        }
        Note::Path { address, state: PathState::Working } => tracing::info!(%address, "a node can be reached again"),
        Note::Again(reason) => tracing::debug!(reason, "a request is tried again"),
    }
}

/// An operation under way, with what its first step sent. Dropped, it is abandoned; an outcome that is on its way is given back.
pub(crate) struct Running<'a> {
    /// It had ended when it was begun.
    ended: Option<Outcome>,
    shell: &'a Arc<Shell>,
    op: OpId,
    /// Gone when it was told.
    receiver: Option<oneshot::Receiver<Outcome>>,
    carried: Carried<'a>,
}

impl Future for Running<'_> {
    type Output = Outcome;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Outcome> {
        if let Some(outcome) = self.ended.take() {
            return Poll::Ready(outcome);
        }
        let _ = self.carried.poll(context);
        let Some(receiver) = &mut self.receiver else { return Poll::Pending };
        let told = std::task::ready!(Pin::new(receiver).poll(context));
        self.receiver = None;
        Poll::Ready(told.unwrap_or_else(|_| Err(Error::TimedOut("the mount has shut down".to_owned()))))
    }
}

impl Drop for Running<'_> {
    fn drop(&mut self) {
        let Some(mut receiver) = self.receiver.take() else { return };
        let stepped = self.shell.inner.with(|inner| {
            let now = self.shell.now();
            // One that is not there any more was taken by a step that has the outcome: it is sent, or will fail to be.
            inner.waiting.remove(&self.op).map(|_| {
                let effects = inner.core.step(now, Input::Abandon { op: self.op });
                inner.take(effects)
            })
        });
        if let Some(stepped) = stepped {
            return self.shell.spawn_all(stepped);
        }
        receiver.close();
        if let Ok(outcome) = receiver.try_recv() {
            self.shell.put_in(Input::Undelivered { outcome });
        }
    }
}

/// Works that run as long as this is polled, and then by themselves.
struct Carried<'a> {
    works: Few<Work>,
    runtime: &'a Arc<dyn Runtime>,
}

impl Carried<'_> {
    fn poll(&mut self, context: &mut Context<'_>) -> Poll<()> {
        vital::call(|| self.works.retain(|work| work.as_mut().poll(context).is_pending()));
        if self.works.is_empty() { Poll::Ready(()) } else { Poll::Pending }
    }
}

impl Drop for Carried<'_> {
    fn drop(&mut self) {
        for work in self.works.drain(..) {
            self.runtime.spawn(vital::task(work));
        }
    }
}
