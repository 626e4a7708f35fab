//! Carries out what orders to rebuild shards ([`crate::rebuild`]) and to repack chunks ([`crate::repack`]) decide: reads from other
//! datanodes, and puts here and there.

use holdfast_serving::task::Boxed;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use holdfast_metrics::{Layer, count_bytes};
use holdfast_proto::data::{PutShardResponse, ReadShardsResponse, SourceNode};
use holdfast_proto::method::{DATA_PUT, DATA_READ};
use holdfast_proto::stores::{Lane, STORE_TIMEOUT, is_store};
use holdfast_transport::{Answer, Client, Gate, RpcError, Turn};
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

use crate::assembly::Failures;
use crate::disk::Disk;
use crate::pace::Pace;
use crate::rebuild::{DISK_ORDERS_MAX, NODE_ORDERS_MAX, Order, PendingReads, SourceRead, Work};
use crate::repack::{self, Encoded, Repack, ShardPut};
use crate::store::types::{Outcome, Request};

/// Longest wait without progress for a shard of another node.
const READ_TIMEOUT: Duration = Duration::from_secs(5);
/// Longest wait without progress for another node that puts a shard.
const PUT_TIMEOUT: Duration = Duration::from_secs(10);
/// Concurrent orders to repack on a node, in each lane. They have turns of their own: lost data does not wait for them.
const REPACKS_MAX: usize = 2;
/// An order ends this long before its caller stops waiting, who then learns how far it came.
const ANSWER_TIME: Duration = Duration::from_secs(1);

/// Carries out the orders of a node.
pub(crate) struct Rebuilder {
    links: Arc<Links>,
    turns: Semaphore,
    repack_turns: Mutex<BTreeMap<Lane, Arc<Semaphore>>>,
    /// Of repacking, which uses the node and none of its disks in particular.
    pub(crate) pace: Pace,
    disks: Mutex<BTreeMap<u64, Arc<DiskBudget>>>,
    reads: PendingReads,
}

/// The budget of one disk, which all volumes share.
pub(crate) struct DiskBudget {
    turns: Semaphore,
    pub(crate) pace: Pace,
}

/// The way to other datanodes. The gates keep few transfers in flight on a slow link, so that these end before their order does.
struct Links {
    client: Client,
    reads: Gate,
    puts: Gate,
    /// By store. Calls that wait for one take no place on another connection.
    store_clients: Mutex<BTreeMap<u64, Client>>,
}

impl Links {
    /// The client, the gate and the timeout of a call about a disk. The delay of a store must not narrow a gate.
    fn way<'a>(&self, disk: u64, gate: &'a Gate, timeout: Duration) -> (Client, Option<&'a Gate>, Duration) {
        if !is_store(disk) {
            return (self.client.clone(), Some(gate), timeout);
        }
        (self.store_clients.lock().entry(disk).or_insert_with(|| self.client.sibling()).clone(), None, STORE_TIMEOUT)
    }
}

/// Outcome of a piece of an order's work.
enum Done {
    Read(u64, Option<(ReadShardsResponse, Bytes)>),
    Stored(usize, Outcome),
    Encoded(Result<Box<Encoded>, Failures>),
    Put(u8, Option<PutShardResponse>),
}

type Addresses = BTreeMap<u64, SocketAddr>;

fn addresses(nodes: &[SourceNode]) -> Addresses {
    nodes.iter().filter_map(|node| Some((node.node, node.address.parse().ok()?))).collect()
}

impl Rebuilder {
    pub(crate) fn new(client: Client) -> Self {
        let (turns, repack_turns) = (Semaphore::new(NODE_ORDERS_MAX), Mutex::default());
        let links =
            Arc::new(Links { client, reads: Gate::default(), puts: Gate::default(), store_clients: Mutex::default() });
        Self {
            links,
            turns,
            repack_turns,
            pace: Pace::default(),
            disks: Mutex::default(),
            reads: PendingReads::default(),
        }
    }

    /// The budget of a disk. It is kept for good, so the caller must have checked that the disk is on this node.
    pub(crate) fn disk(&self, id: u64) -> Arc<DiskBudget> {
        let new = || {
            let pace = Pace::default();
            pace.set_share(self.pace.share_percent());
            Arc::new(DiskBudget { turns: Semaphore::new(DISK_ORDERS_MAX), pace })
        };
        Arc::clone(self.disks.lock().entry(id).or_insert_with(new))
    }

    pub(crate) fn set_share(&self, percent: u32) {
        self.pace.set_share(percent);
        self.disks.lock().values().for_each(|budget| budget.pace.set_share(percent));
    }

    /// Works on an order to rebuild shards, [in its turn](Self::in_turn).
    pub(crate) async fn carry_out(
        &self,
        order: &mut Order,
        disk: &Arc<Disk>,
        (nodes, urgent): (&[SourceNode], bool),
        deadline: Instant,
    ) {
        order.share_reads(&self.reads);
        let budget = self.disk(disk.id.0);
        let work = async {
            // Taken after the rest, so that a busy disk does not hold up the others.
            let Ok(_turn) = self.turns.acquire().await else { return };
            let begun = budget.pace.begin(Instant::now());
            self.rebuild(order, disk, nodes, &budget.pace, deadline).await;
            budget.pace.end(begun, Instant::now());
        };
        Self::in_turn(&budget.turns, &budget.pace, work, urgent, deadline).await;
    }

    /// Works on an order to repack chunks, [in its turn](Self::in_turn).
    pub(crate) async fn repack(
        &self,
        repack: &mut Repack,
        lane: Lane,
        (nodes, urgent): (&[SourceNode], bool),
        deadline: Instant,
    ) {
        let addresses = addresses(nodes);
        let new = || Arc::new(Semaphore::new(REPACKS_MAX));
        let turns = Arc::clone(self.repack_turns.lock().entry(lane).or_insert_with(new));
        let work = async {
            // Waiting for a store is no work, and must not lengthen the rests of other orders.
            let begun = (lane == Lane::DISKS).then(|| self.pace.begin(Instant::now()));
            self.pack(repack, &addresses).await;
            begun.into_iter().for_each(|begun| self.pace.end(begun, Instant::now()));
        };
        Self::in_turn(&turns, &self.pace, work, urgent, deadline).await;
    }

    /// Works until that has ended, the node stops, or the time of its caller is nearly over. Beside clients it rests in between, unless it is
    /// urgent.
    async fn in_turn(turns: &Semaphore, pace: &Pace, work: impl Future<Output = ()>, urgent: bool, deadline: Instant) {
        let work = async {
            let Ok(_turn) = turns.acquire().await else { return };
            if let Some(until) = pace.rest_until().filter(|_| !urgent) {
                tokio::time::sleep_until(until.into()).await;
            }
            work.await;
        };
        let until = deadline.checked_sub(ANSWER_TIME).unwrap_or(deadline);
        let _ = tokio::time::timeout_at(until.into(), work).await;
    }

    /// Lets every order end with what it has under way: the node stops.
    pub(crate) fn stop(&self) {
        self.turns.close();
        self.repack_turns.lock().values().for_each(|turns| turns.close());
        self.disks.lock().values().for_each(|budget| budget.turns.close());
    }

    async fn rebuild(&self, order: &mut Order, disk: &Arc<Disk>, nodes: &[SourceNode], pace: &Pace, deadline: Instant) {
        let addresses = addresses(nodes);
        let mut under_way = JoinSet::new();
        while !self.turns.is_closed() {
            for work in order.next(|key| disk.reader().attempt(key)) {
                match work {
                    Work::Read(read) => {
                        count_read(&read, nodes);
                        self.read(&mut under_way, &addresses, read);
                    }
                    Work::Came(number, came) => {
                        let disk = disk.clone();
                        let put = async move { disk.write(Request::Put(came.put()), deadline).await };
                        under_way.spawn::<Boxed<_>>(Box::pin(async move { Done::Stored(number, put.await) }));
                    }
                }
            }
            match under_way.join_next().await {
                Some(Ok(Done::Read(ticket, answer))) => {
                    rest_for_source(pace, answer.as_ref());
                    order.came(ticket, answer);
                }
                Some(Ok(Done::Stored(number, outcome))) => order.stored(number, outcome),
                Some(Ok(Done::Encoded(_) | Done::Put(..))) => {}
                Some(Err(error)) => tracing::error!(%error, "a rebuild task ended unexpectedly"),
                None => return,
            }
        }
    }

    async fn pack(&self, repack: &mut Repack, addresses: &Addresses) {
        let mut under_way = JoinSet::new();
        while !self.turns.is_closed() {
            for work in repack.next() {
                match work {
                    repack::Work::Read(read) => self.read(&mut under_way, addresses, read),
                    repack::Work::Encode(job) => _ = under_way.spawn_blocking(move || Done::Encoded(job.run())),
                }
            }
            match under_way.join_next().await {
                Some(Ok(Done::Read(ticket, answer))) => {
                    rest_for_source(&self.pace, answer.as_ref());
                    repack.came(ticket, answer);
                }
                Some(Ok(Done::Encoded(result))) => {
                    for put in repack.encoded(result) {
                        let (links, address) = (Arc::clone(&self.links), addresses.get(&put.node.0).copied());
                        under_way.spawn::<Boxed<_>>(Box::pin(async move {
                            Done::Put(put.shard, store(&links, address, put).await)
                        }));
                    }
                }
                Some(Ok(Done::Put(shard, answer))) => repack.stored(shard, answer.as_ref()),
                Some(Ok(Done::Stored(..))) => {}
                Some(Err(error)) => tracing::error!(%error, "a repack task ended unexpectedly"),
                None => return,
            }
        }
    }

    fn read(&self, under_way: &mut JoinSet<Done>, addresses: &Addresses, read: SourceRead) {
        let (links, address) = (Arc::clone(&self.links), addresses.get(&read.node.0).copied());
        under_way
            .spawn::<Boxed<_>>(Box::pin(async move { Done::Read(read.ticket, ask(&links, address, &read).await) }));
    }
}

/// Delays the next order if the source is busy with clients.
fn rest_for_source(pace: &Pace, answer: Option<&(ReadShardsResponse, Bytes)>) {
    if let Some((response, _)) = answer.filter(|(response, _)| response.rest_ms > 0) {
        pace.rest(Instant::now(), Duration::from_millis(response.rest_ms.into()));
    }
}

fn length_of(read: &SourceRead) -> usize {
    read.request.ranges.iter().map(|range| range.length_bytes as usize).sum()
}

fn count_read(read: &SourceRead, nodes: &[SourceNode]) {
    count_bytes(Layer::Datanode, "rebuild", length_of(read));
    if nodes.iter().any(|node| node.node == read.node.0 && node.is_remote) {
        count_bytes(Layer::Datanode, "rebuild_cross_zone", length_of(read));
    }
}

/// Makes a call that moves this many bytes, once the gate admits it.
async fn through(
    gate: Option<&Gate>,
    to: SocketAddr,
    bytes: usize,
    call: impl Future<Output = Result<Answer, RpcError>>,
) -> Result<Answer, RpcError> {
    let Some(gate) = gate else { return call.await };
    let pass = gate.enter(to, bytes, Turn::IN_ORDER).await;
    let began = Instant::now();
    call.await.inspect(|answer| pass.answered(began.elapsed(), answer.base_latency))
}

/// Reads a shard at another node; `None` if no answer comes.
async fn ask(links: &Links, address: Option<SocketAddr>, read: &SourceRead) -> Option<(ReadShardsResponse, Bytes)> {
    let (to, bytes) = (address?, length_of(read));
    let (client, gate, timeout) = links.way(read.request.ranges.first()?.disk, &links.reads, READ_TIMEOUT);
    let call = client.call(to, DATA_READ, &read.request, Vec::new(), timeout);
    let called = through(gate, to, bytes, call).await;
    let answer = called.and_then(|mut answer| Ok((answer.message()?, answer.body)));
    answer
        .inspect_err(|error| tracing::debug!(node = read.node.0, %error, "a source of a rebuild does not answer"))
        .ok()
}

/// Puts a shard at a node; `None` if no answer comes.
async fn store(links: &Links, address: Option<SocketAddr>, put: ShardPut) -> Option<PutShardResponse> {
    let (to, bytes) = (address?, put.payload.len());
    let (client, gate, timeout) = links.way(put.request.disk, &links.puts, PUT_TIMEOUT);
    let call = client.call(to, DATA_PUT, &put.request, vec![put.payload], timeout);
    let called = through(gate, to, bytes, call).await;
    let (answer, node) = (called.and_then(|mut answer| answer.message()), put.node.0);
    answer.inspect_err(|error| tracing::debug!(node, %error, "a member of a repacked chunk does not answer")).ok()
}
