//! Raft between volume managers, over gRPC: messages in two lanes for each of them, snapshots in pieces. Appends have one
//! lane, so that heartbeats, votes and answers never wait behind entries.

mod checksum;

use holdfast_common::{ClusterId, NodeId};
use holdfast_serving::task;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use bytes::Bytes;
use holdfast_consensus::{GroupMessage, Node, Outbox};
use holdfast_node::pieces::{self, Arrivals, PIECE_TIMEOUT};
use holdfast_proto::control::volmgrs_client::VolmgrsClient;
use holdfast_proto::control::volmgrs_server::Volmgrs;
use holdfast_proto::control::{Delivered, Delivery, Role, SnapshotDelivery};
use holdfast_proto::raft::{SnapshotPiece, SnapshotPieceAnswer};
use holdfast_proto::security::{AuthorityKey, AuthorityKeys, FetchKeysRequest};
use holdfast_security::{Action, Keyring};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Response, Status};

use super::keys::KeyStore;
use super::listener::{caller_of, status_of};
use crate::machine::ClusterMachine;
use crate::state::{ClusterState, VOLMGR_GROUP};
use checksum::Checksummed as _;

/// Longest wait for a small batch to be taken: later ones wait behind it, and Raft repeats what is lost.
const BATCH_TIMEOUT: Duration = Duration::from_secs(1);
/// A batch has a millisecond more for each of these: 0.25 Mbit/s, a small share of a slow link.
const BATCH_BYTES_PER_MS: usize = 32;
/// Silence after which a peer that owes an answer is pinged, and the longest wait for its reply.
const PING_TIMEOUT: Duration = Duration::from_secs(10);
/// Batches that wait in a lane; further ones are lost.
const LANE_BATCHES_MAX: usize = 64;
/// Batches that wait are sent as one until it has this much.
const BATCH_BYTES: usize = 4 << 20;
/// Largest message that is taken in: a batch, and a Raft message above it.
pub(super) const DELIVERY_BYTES_MAX: usize = 16 << 20;

/// One start of a volume manager, as it names itself to the others.
#[derive(Clone, Debug)]
pub(super) struct Sender {
    pub(super) cluster: ClusterId,
    pub(super) node: NodeId,
    pub(super) generation: u64,
    /// Of its group: raised by each restore.
    pub(super) epoch: Arc<AtomicU64>,
    /// Where it listens.
    pub(super) address: String,
    pub(super) keyring: Keyring,
}

/// Addresses of the others, each with the start that it is of: the latest counts.
#[derive(Debug, Default)]
struct Book(Mutex<BTreeMap<NodeId, (u64, String)>>);

impl Book {
    /// False if a later start of the node was heard: this one is a copy, or came late (R28).
    fn note(&self, node: NodeId, generation: u64, address: &str) -> bool {
        let mut known = self.0.lock();
        let is_current = known.get(&node).is_none_or(|(latest, _)| *latest <= generation);
        if is_current {
            known.insert(node, (generation, address.to_owned()));
        }
        is_current
    }

    fn address(&self, node: NodeId) -> Option<String> {
        self.0.lock().get(&node).map(|(_, address)| address.clone())
    }
}

type Lane = mpsc::Sender<Vec<Bytes>>;

/// The other volume managers.
pub(super) struct Peers {
    pub(super) me: Sender,
    pub(super) keys: KeyStore,
    book: Arc<Book>,
    /// By receiver, and by whether they carry appends.
    lanes: Mutex<BTreeMap<(NodeId, bool), Lane>>,
    arrivals: Arrivals,
    /// The highest epoch that another volume manager has announced.
    pub(super) seen_epoch: AtomicU64,
    node: OnceLock<Weak<Node<ClusterMachine>>>,
    runtime: Handle,
}

/// For connections on which a ping may wait behind large messages.
pub(super) fn patient_pings(endpoint: Endpoint) -> Endpoint {
    endpoint.http2_keep_alive_interval(PING_TIMEOUT).keep_alive_timeout(PING_TIMEOUT)
}

impl Peers {
    /// Must be called inside a tokio runtime.
    pub(super) fn new(me: Sender, keys: KeyStore) -> Self {
        Self {
            me,
            keys,
            book: Arc::default(),
            lanes: Mutex::default(),
            arrivals: Arrivals::default(),
            node: OnceLock::new(),
            seen_epoch: AtomicU64::new(0),
            runtime: Handle::current(),
        }
    }

    /// Sets the node that messages are for.
    pub(super) fn deliver_to(&self, node: &Arc<Node<ClusterMachine>>) {
        // Set once, right after the node opened.
        let _ = self.node.set(Arc::downgrade(node));
    }

    /// Frees the space of snapshots that will not be completed.
    pub(super) fn expire_transfers(&self) {
        self.arrivals.expire(std::time::Instant::now());
    }

    fn node(&self) -> Result<Arc<Node<ClusterMachine>>, Status> {
        self.node.get().and_then(Weak::upgrade).ok_or_else(|| Status::unavailable("this volume manager is starting"))
    }

    /// Where a volume manager listens, as far as is known.
    pub(super) fn address(&self, node: NodeId) -> Option<String> {
        self.book.address(node)
    }

    /// Takes in where volume managers listened when they registered.
    pub(super) fn learn(&self, state: &ClusterState) {
        for (node, known) in state.nodes_of(Role::Volmgr).filter(|(node, _)| *node != self.me.node) {
            self.book.note(node, known.generation, &known.address);
        }
    }

    /// Says at these addresses where this volume manager listens: they may know another address of it, and have no leader to tell them.
    pub(super) async fn greet(&self, addresses: Vec<String>) {
        self.greet_as(&self.me, addresses).await;
    }

    /// Fences former members at these addresses. Their certificates are revoked, so the policy is not applied to this greeting.
    pub(super) async fn announce_epoch(&self, addresses: Vec<String>) {
        if self.me.epoch.load(SeqCst) > 0 {
            let keyring = self.me.keyring.credential().map(Keyring::from).unwrap_or_default();
            self.greet_as(&Sender { keyring, ..self.me.clone() }, addresses).await;
        }
    }

    /// All at once: after the volume managers have moved, most addresses are silent.
    async fn greet_as(&self, sender: &Sender, mut addresses: Vec<String>) {
        addresses.sort();
        addresses.dedup();
        addresses.retain(|address| *address != self.me.address);
        let greet = |address: String| async move {
            let Some(mut client) = sender.client(&address) else { return };
            let greeted = tokio::time::timeout(BATCH_TIMEOUT, client.deliver(self.me.delivery(Vec::new()))).await;
            if let Ok(Err(status)) = greeted {
                tracing::debug!(%address, reason = status.message(), "a volume manager was not greeted");
            }
        };
        futures::future::join_all(addresses.into_iter().map(greet)).await;
    }

    /// The way to one of the others; made when the first message is for it.
    fn lane(&self, to: NodeId, is_for_appends: bool) -> Lane {
        let mut lanes = self.lanes.lock();
        let make = || {
            let (lane, batches) = mpsc::channel(LANE_BATCHES_MAX);
            task::spawn(&self.runtime, Box::pin(run_lane(self.me.clone(), Arc::clone(&self.book), to, batches)));
            lane
        };
        lanes.entry((to, is_for_appends)).or_insert_with(make).clone()
    }

    /// The CA keys of the volume manager at an address.
    pub(super) async fn keys_at(&self, address: &str) -> Option<Vec<AuthorityKey>> {
        let mut client = VolmgrsClient::new(self.me.route_to(address)?.channel(BATCH_TIMEOUT));
        let response = tokio::time::timeout(BATCH_TIMEOUT, client.fetch_keys(FetchKeysRequest {})).await;
        Some(response.ok()?.ok()?.into_inner().keys)
    }

    fn permit<T>(&self, request: &Request<T>, action: Action<'_>) -> Result<(), Status> {
        self.me.keyring.permit(&caller_of(request)?, action).map_err(status_of)
    }

    /// Checks who speaks.
    fn check(&self, cluster: &str, epoch: u64, from: u64, generation: u64, address: &str) -> Result<NodeId, Status> {
        if cluster != self.me.cluster.to_string() {
            return Err(Status::failed_precondition(format!(
                "this volume manager belongs to cluster {}",
                self.me.cluster
            )));
        }
        self.seen_epoch.fetch_max(epoch, SeqCst);
        if epoch != self.me.epoch.load(SeqCst) {
            return Err(Status::failed_precondition("a restore has separated these volume managers"));
        }
        let from = NodeId(from);
        match self.book.note(from, generation, address) {
            true => Ok(from),
            false => Err(Status::failed_precondition("a newer generation of this volume manager is known")),
        }
    }
}

impl Sender {
    fn route_to(&self, address: &str) -> Option<holdfast_node::Volmgrs> {
        Some(address.parse::<holdfast_node::Volmgrs>().ok()?.with_keyring(&self.keyring))
    }

    /// A client for Raft that connects when it is first used.
    fn client(&self, address: &str) -> Option<VolmgrsClient<Channel>> {
        Some(VolmgrsClient::new(self.route_to(address)?.for_raft().channel_with(PIECE_TIMEOUT, patient_pings)))
    }

    fn delivery(&self, messages: Vec<Bytes>) -> Delivery {
        let (cluster, address) = (self.cluster.to_string(), self.address.clone());
        Delivery {
            cluster,
            from: self.node.0,
            generation: self.generation,
            epoch: self.epoch.load(SeqCst),
            address,
            messages,
            crc: None,
        }
        .sealed()
    }
}

/// Sends batches one after another, so that messages come in their order.
async fn run_lane(me: Sender, book: Arc<Book>, to: NodeId, mut batches: mpsc::Receiver<Vec<Bytes>>) {
    let mut connected: Option<((String, u64), VolmgrsClient<Channel>)> = None;
    while let Some(mut messages) = batches.recv().await {
        while messages.iter().map(Bytes::len).sum::<usize>() < BATCH_BYTES
            && let Ok(more) = batches.try_recv()
        {
            messages.extend(more);
        }
        let Some(address) = book.address(to) else { continue };
        let wanted = (address, me.keyring.epoch());
        if connected.as_ref().is_none_or(|(known, _)| *known != wanted) {
            connected = me.client(&wanted.0).map(|client| (wanted, client));
        }
        let Some((_, client)) = &mut connected else { continue };
        let transfer_ms = messages.iter().map(Bytes::len).sum::<usize>() / BATCH_BYTES_PER_MS;
        // Also while it connects.
        let timeout = BATCH_TIMEOUT + Duration::from_millis(transfer_ms as u64);
        let sent = tokio::time::timeout(timeout, client.deliver(me.delivery(messages))).await;
        if !matches!(sent, Ok(Ok(_))) {
            tracing::debug!(%to, "a batch for a volume manager was lost");
            connected = None;
        }
    }
}

/// The side that the log's driver sees.
pub(super) struct Way(pub(super) Arc<Peers>);

impl Outbox for Way {
    fn send(&self, to: NodeId, messages: Vec<GroupMessage>) {
        let (appends, others): (Vec<_>, Vec<_>) = messages.into_iter().partition(GroupMessage::is_append);
        for (are_appends, batch) in [(true, appends), (false, others)] {
            if !batch.is_empty() {
                // Full, it loses them.
                let _ = self.0.lane(to, are_appends).try_send(batch.into_iter().map(|message| message.bytes).collect());
            }
        }
    }

    fn send_snapshot(&self, to: NodeId, message: GroupMessage, file: PathBuf) {
        let peers = Arc::clone(&self.0);
        task::spawn(
            &self.0.runtime,
            Box::pin(async move {
                let sent = peers.ship(to, message, file).await;
                if let Err(why) = &sent {
                    tracing::warn!(%to, %why, "a snapshot for a volume manager was not delivered");
                }
                if let Ok(node) = peers.node() {
                    node.report_snapshot(VOLMGR_GROUP, to, sent.is_ok());
                }
            }),
        );
    }
}

impl Peers {
    async fn ship(&self, to: NodeId, message: GroupMessage, file: PathBuf) -> Result<(), pieces::ShipFailed<Status>> {
        let client = self.address(to).and_then(|address| self.me.client(&address));
        let client = client.ok_or(pieces::ShipFailed::<Status>::UnknownAddress)?;
        let (from, generation, group) = (self.me.node.0, self.me.generation, message.group.0);
        let head = SnapshotPiece { from, generation, group, message: message.bytes, ..SnapshotPiece::default() };
        let send = |piece, body| {
            let (cluster, address) = (self.me.cluster.to_string(), self.me.address.clone());
            let delivery = SnapshotDelivery {
                cluster,
                epoch: self.me.epoch.load(SeqCst),
                address,
                piece: Some(piece),
                body,
                crc: None,
            }
            .sealed();
            let mut client = client.clone();
            async move { Ok(client.deliver_snapshot(delivery).await?.into_inner()) }
        };
        pieces::ship(file, head, send).await
    }
}

#[tonic::async_trait]
impl Volmgrs for Peers {
    async fn fetch_keys(&self, request: Request<FetchKeysRequest>) -> Result<Response<AuthorityKeys>, Status> {
        self.permit(&request, Action::FetchKeys)?;
        let keys =
            tokio::task::block_in_place(|| self.keys.all()).map_err(|error| Status::internal(error.to_string()))?;
        Ok(Response::new(AuthorityKeys { keys }))
    }

    async fn deliver(&self, request: Request<Delivery>) -> Result<Response<Delivered>, Status> {
        self.permit(&request, Action::VolmgrRaft(request.get_ref().from))?;
        let Delivery { cluster, epoch, from, generation, address, messages, .. } =
            checksum::verified(request.into_inner())?;
        let from = self.check(&cluster, epoch, from, generation, &address)?;
        let message = |bytes| GroupMessage { group: VOLMGR_GROUP, bytes };
        self.node()?.deliver(from, messages.into_iter().map(message).collect());
        Ok(Response::new(Delivered {}))
    }

    async fn deliver_snapshot(
        &self,
        request: Request<SnapshotDelivery>,
    ) -> Result<Response<SnapshotPieceAnswer>, Status> {
        self.permit(&request, Action::VolmgrRaft(request.get_ref().piece.as_ref().map_or(0, |piece| piece.from)))?;
        let SnapshotDelivery { cluster, epoch, address, piece, body, .. } = checksum::verified(request.into_inner())?;
        let piece = SnapshotPiece { group: VOLMGR_GROUP.0, ..piece.unwrap_or_default() };
        self.check(&cluster, epoch, piece.from, piece.generation, &address)?;
        let node = self.node()?;
        // A megabyte at most: not worth another thread.
        let taken = tokio::task::block_in_place(|| self.arrivals.deliver(&node, &piece, &body));
        Ok(Response::new(pieces::answer_of(taken)))
    }
}
