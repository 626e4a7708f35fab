//! Raft's way out: batches as one-way frames, snapshots in pieces. Appends have a connection of their own, so that heartbeats, votes
//! and answers never wait behind entries.

use crate::machine::TableMachine;
use crate::neighbours::Neighbours;
use bytes::Bytes;
use holdfast_common::NodeId;
use holdfast_consensus::{GroupMessage, MESSAGE_BYTES_MAX, Node, Outbox};
use holdfast_node::pieces::{self, ShipFailed};
use holdfast_proto::Wire;
use holdfast_proto::method::{RAFT_MESSAGES, RAFT_SNAPSHOT};
use holdfast_proto::raft::{GroupMessage as Head, RaftBatch, SnapshotPiece};
use holdfast_serving::task;
use holdfast_transport::{BODY_BYTES_MAX, Client, RpcError};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock, Weak};
use tokio::runtime::Handle;
use tokio::sync::Semaphore;

/// A frame is sent once it has this much; a message alone may be larger, up to a frame's limit.
const BATCH_BYTES: usize = 4 << 20;
/// Most snapshots on their way at once; others wait.
const SNAPSHOTS_MAX: usize = 2;

const _: () = assert!(BATCH_BYTES + MESSAGE_BYTES_MAX <= BODY_BYTES_MAX as usize);

/// Carries Raft over transport.
pub(crate) struct RaftOutbox {
    shared: Arc<Shared>,
    runtime: Handle,
}

struct Shared {
    from: NodeId,
    generation: u64,
    client: Client,
    appends: Client,
    neighbours: Arc<Neighbours>,
    node: OnceLock<Weak<Node<TableMachine>>>,
    sending: Semaphore,
}

impl RaftOutbox {
    pub(crate) fn new(from: NodeId, generation: u64, client: Client, neighbours: Arc<Neighbours>) -> Self {
        let shared = Shared {
            from,
            generation,
            appends: client.sibling(),
            client,
            neighbours,
            node: OnceLock::new(),
            sending: Semaphore::new(SNAPSHOTS_MAX),
        };
        Self { shared: Arc::new(shared), runtime: Handle::current() }
    }

    /// Sets the node that is told how the sending of snapshots ended.
    pub(crate) fn report_to(&self, node: &Arc<Node<TableMachine>>) {
        // Set once, right after the node opened.
        let _ = self.shared.node.set(Arc::downgrade(node));
    }
}

impl Outbox for RaftOutbox {
    fn send(&self, to: NodeId, messages: Vec<GroupMessage>) {
        let shared = &self.shared;
        let Some(address) = shared.neighbours.address(to) else { return };
        let (appends, others) = messages.into_iter().partition(GroupMessage::is_append);
        shared.send_all(&shared.appends, address, appends);
        shared.send_all(&shared.client, address, others);
    }

    fn send_snapshot(&self, to: NodeId, message: GroupMessage, file: PathBuf) {
        let shared = Arc::clone(&self.shared);
        task::spawn(
            &self.runtime,
            Box::pin(async move {
                let group = message.group;
                let sent = shared.ship(to, message, file).await;
                if let Err(why) = &sent {
                    tracing::warn!(%group, %to, %why, "a snapshot was not delivered");
                }
                if let Some(node) = shared.node.get().and_then(Weak::upgrade) {
                    node.report_snapshot(group, to, sent.is_ok());
                }
            }),
        );
    }
}

#[derive(Default)]
struct Batch {
    heads: Vec<Head>,
    bodies: Vec<Bytes>,
    bytes: usize,
}

impl Batch {
    fn push(&mut self, message: GroupMessage) {
        let Ok(length_bytes) = u32::try_from(message.bytes.len()) else { return };
        self.bytes += message.bytes.len();
        self.heads.push(Head { group: message.group.0, length_bytes });
        self.bodies.push(message.bytes);
    }
}

impl Shared {
    fn send_all(&self, client: &Client, address: SocketAddr, messages: Vec<GroupMessage>) {
        let mut batch = Batch::default();
        for message in messages {
            if batch.bytes + message.bytes.len() > BATCH_BYTES {
                self.send_batch(client, address, std::mem::take(&mut batch));
            }
            batch.push(message);
        }
        self.send_batch(client, address, batch);
    }

    fn send_batch(&self, client: &Client, address: SocketAddr, batch: Batch) {
        if batch.heads.is_empty() {
            return;
        }
        let header = RaftBatch { from: self.from.0, generation: self.generation, messages: batch.heads };
        client.send_one_way(address, RAFT_MESSAGES, header.encode_to_vec().into(), batch.bodies);
    }

    async fn ship(&self, to: NodeId, message: GroupMessage, file: PathBuf) -> Result<(), ShipFailed<RpcError>> {
        let _place = self.sending.acquire().await.expect("it is never closed");
        let address = self.neighbours.address(to).ok_or(ShipFailed::UnknownAddress)?;
        let GroupMessage { group, bytes: message } = message;
        let (from, generation) = (self.from.0, self.generation);
        let head = SnapshotPiece { from, generation, group: group.0, message, ..SnapshotPiece::default() };
        let send = |piece: SnapshotPiece, bytes| {
            let client = self.client.clone();
            async move { client.call(address, RAFT_SNAPSHOT, &piece, vec![bytes], pieces::PIECE_TIMEOUT).await?.message() }
        };
        pieces::ship(file, head, send).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_common::{ClusterId, RaftGroupId};
    use holdfast_node::pieces::{Arrivals, PIECE_BYTES};
    use holdfast_proto::control::{Endpoint, HeartbeatResponse};
    use holdfast_proto::raft::SnapshotPieceAnswer;
    use holdfast_transport::{Call, Refusal, Reply, Server, ServerLimits, Service};
    use holdfast_transport::{ClientLimits, Identity};
    use parking_lot::Mutex;

    const IDENTITY: Identity = Identity { cluster: ClusterId([1; 16]) };

    /// Puts pieces together; refuses the piece at one offset.
    struct Receiver {
        arrivals: Arrivals,
        directory: PathBuf,
        refused_offset: Option<u64>,
        received: Mutex<Option<(Bytes, PathBuf)>>,
    }

    impl Service for Receiver {
        async fn call(&self, mut call: Call) -> Result<Reply, Refusal> {
            let piece: SnapshotPiece = call.message()?;
            let put = match self.refused_offset {
                Some(offset) if offset == piece.offset => Err("full".to_owned()),
                _ => self
                    .arrivals
                    .put(&self.directory, &piece, &call.body, &|| Ok(None))
                    .map_err(|error| error.to_string()),
            };
            let (accepted, detail) = match put {
                Ok(whole) => {
                    *self.received.lock() = whole.map(|file| (piece.message.clone(), file));
                    (true, String::new())
                }
                Err(detail) => (false, detail),
            };
            Ok(Reply::message(&SnapshotPieceAnswer { accepted, detail }))
        }
    }

    /// The outbox of node 1, which knows node 2 at this address.
    fn outbox_to(address: SocketAddr, directory: &std::path::Path) -> RaftOutbox {
        let neighbours = Neighbours::load(directory).unwrap();
        let endpoint = Endpoint { node: 2, address: address.to_string(), alive: true, ..Default::default() };
        neighbours.learn(&HeartbeatResponse { nodes: vec![endpoint], ..HeartbeatResponse::default() }).unwrap();
        RaftOutbox::new(NodeId(1), 1, Client::new(IDENTITY, ClientLimits::default()), Arc::new(neighbours))
    }

    /// Passes the bodies of one-way frames on.
    struct Bodies(tokio::sync::mpsc::UnboundedSender<Bytes>);

    impl Service for Bodies {
        async fn call(&self, _: Call) -> Result<Reply, Refusal> {
            Err(Refusal::UnknownMethod)
        }

        fn one_way(&self, _: &holdfast_security::Caller, _: u16, _: Bytes, body: Bytes) {
            let _ = self.0.send(body);
        }
    }

    #[tokio::test]
    async fn a_heartbeat_passes_an_append_that_is_stuck_in_its_connection() {
        use tokio::io::AsyncReadExt as _;
        use tokio::net::{TcpListener, TcpStream};
        let (sender, mut bodies) = tokio::sync::mpsc::unbounded_channel();
        let any = "127.0.0.1:0".parse().unwrap();
        let server = Server::bind(any, IDENTITY, Arc::new(Bodies(sender)), ServerLimits::default()).unwrap();
        let (proxy, behind) = (TcpListener::bind(any).await.unwrap(), server.local_addr());
        let directory = tempfile::tempdir().unwrap();
        let outbox = outbox_to(proxy.local_addr().unwrap(), directory.path());
        // Each connection carries its first 64 KiB, and then stands still.
        tokio::spawn(async move {
            while let Ok((near, _)) = proxy.accept().await {
                tokio::spawn(async move {
                    let ((from_near, mut to_near), far) =
                        (near.into_split(), TcpStream::connect(behind).await.unwrap());
                    let ((mut from_far, mut to_far), mut first) = (far.into_split(), from_near.take(64 << 10));
                    let _ = tokio::join!(
                        tokio::io::copy(&mut first, &mut to_far),
                        tokio::io::copy(&mut from_far, &mut to_near)
                    );
                });
            }
        });
        let message = |kind: u8, length| GroupMessage {
            group: RaftGroupId(7),
            bytes: [vec![0x08, kind], pattern(length)].concat().into(),
        };
        let (append, heartbeat) = (message(3, 512 << 10), message(8, 10));
        assert!(append.is_append() && !heartbeat.is_append());
        outbox.send(NodeId(2), vec![append, heartbeat.clone()]);
        let first = tokio::time::timeout(std::time::Duration::from_secs(60), bodies.recv()).await.unwrap();
        assert_eq!(first, Some(heartbeat.bytes));
    }

    async fn ship(length: usize, refused_offset: Option<u64>) -> Result<(Bytes, Vec<u8>), ShipFailed<RpcError>> {
        let directory = tempfile::tempdir().unwrap();
        let (arrivals, path) = (Arrivals::default(), directory.path().to_owned());
        let receiver = Arc::new(Receiver { arrivals, directory: path, refused_offset, received: Mutex::default() });
        let any = "127.0.0.1:0".parse().unwrap();
        let server = Server::bind(any, IDENTITY, Arc::clone(&receiver), ServerLimits::default()).unwrap();
        let outbox = outbox_to(server.local_addr(), directory.path());
        let file = directory.path().join("snapshot");
        std::fs::write(&file, pattern(length)).unwrap();
        let message = GroupMessage { group: RaftGroupId(7), bytes: b"announcement"[..].into() };
        outbox.shared.ship(NodeId(2), message, file).await?;
        let (message, file) = receiver.received.lock().take().unwrap();
        Ok((message, std::fs::read(file).unwrap()))
    }

    fn pattern(length: usize) -> Vec<u8> {
        (0..length).map(|i| u8::try_from(i % 251).unwrap()).collect()
    }

    #[tokio::test]
    async fn a_snapshot_arrives_whole_in_pieces() {
        for length in [0, 1, PIECE_BYTES, 2 * PIECE_BYTES + 5] {
            let (message, bytes) = ship(length, None).await.unwrap();
            assert_eq!(message, b"announcement"[..]);
            assert!(bytes == pattern(length), "{length}");
        }
    }

    #[tokio::test]
    async fn a_refused_piece_ends_the_transfer() {
        let offset = PIECE_BYTES as u64;
        let shipped = ship(2 * PIECE_BYTES + 5, Some(offset)).await;
        assert!(matches!(&shipped, Err(ShipFailed::Refused(why)) if why == "full"), "{shipped:?}");
    }
}
