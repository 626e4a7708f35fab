//! A session as a member of a cache group: its view of the others, and the connections to them (decision 44).

mod asking;
mod serving;
mod upkeep;

use super::disk::{Disk, Loaded};
use super::{ChunkReader, Effort, ShardPart};
use crate::Error;
use crate::disk_cache::Sharing;
use crate::runtime::within;
use crate::shell::Shell;
use crate::store_waits::Store;
use holdfast_cache::Status;
use holdfast_cache::group::{Failure, Heat, Homes, Span};
use holdfast_proto::cache::{Roster, Traffic};
use holdfast_proto::method::PEER_READ;
use holdfast_proto::peer::{PeerRequest, PeerResponse};
use holdfast_transport::{Answer, Client, Gate, RpcError};
use parking_lot::{Mutex, MutexGuard};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// A member must give a sign of life within this time.
const PING_TIMEOUT: Duration = Duration::from_millis(400);

/// A member that serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Peer {
    seed: u64,
    address: SocketAddr,
    credential: Option<u64>,
}

/// The cache of a member that has taken part in the latest warm-up.
struct Warmed {
    first_clock: u64,
    used_bytes: u64,
    has_evicted: bool,
}

struct State {
    roster: Option<Arc<Roster>>,
    peers: BTreeMap<u64, Peer>,
    /// Those of all members. `None` stands for plaintext.
    credentials: BTreeSet<Option<u64>>,
    homes: Homes,
    heat: Heat,
    warmed: BTreeMap<u64, Warmed>,
    /// The earliest time at which a stranger may cause a keep-alive.
    refresh_at: Duration,
}

impl State {
    fn home(&self, span: Span) -> Option<Peer> {
        self.peers.get(&self.homes.home(span)?).copied()
    }

    fn relay(&self, span: Span) -> Option<Peer> {
        self.peers.get(&self.homes.relay(span)?).copied()
    }

    fn follow(&mut self, roster: Option<Arc<Roster>>) {
        if self.roster.as_ref().map(Arc::as_ptr) == roster.as_ref().map(Arc::as_ptr) {
            return;
        }
        let (members, mut capacities) = (roster.as_ref().map_or(&[][..], |it| &it.members), BTreeMap::new());
        self.credentials = members.iter().map(|it| it.credential).collect();
        self.peers.clear();
        for member in members.iter().filter(|it| it.capacity_bytes > 0) {
            let (seed, Ok(address)) = (member.seed, member.address.parse()) else { continue };
            self.peers.insert(seed, Peer { seed, address, credential: member.credential });
            capacities.insert(seed, member.capacity_bytes);
        }
        self.homes.set_members(capacities);
        self.roster = roster;
    }
}

pub(crate) struct Group {
    sharing: Arc<Sharing>,
    shell: Arc<Shell>,
    seed: u64,
    client: Client,
    state: Mutex<State>,
    /// Requests that may wait for an object store have windows of their own.
    store_gates: Mutex<BTreeMap<Store, Arc<Gate>>>,
    traffic: Mutex<Traffic>,
}

impl ChunkReader {
    /// Loads parts from this member's cache, or through it from the datanodes.
    async fn load_here(
        &self,
        (disk, group): (&Disk, &Group),
        parts: &[ShardPart],
        effort: Effort,
    ) -> Result<Loaded, Error> {
        let loaded = Box::pin(self.load_once(disk, &group.sharing, parts, effort)).await?;
        group.traffic.lock().datanode_bytes += loaded.1.fetched_bytes as u64;
        Ok(loaded)
    }
}

impl Group {
    fn new(sharing: Arc<Sharing>, shell: Arc<Shell>, seed: u64, client: Client) -> Self {
        let state = Mutex::new(State {
            roster: None,
            peers: BTreeMap::new(),
            credentials: BTreeSet::new(),
            homes: Homes::new(seed),
            heat: Heat::default(),
            warmed: BTreeMap::new(),
            refresh_at: Duration::ZERO,
        });
        Self { sharing, shell, seed, client, state, store_gates: Mutex::default(), traffic: Mutex::default() }
    }

    /// As of the latest keep-alive.
    fn state(&self) -> MutexGuard<'_, State> {
        let mut state = self.state.lock();
        state.follow(self.shell.with(|core, now| core.roster(now)));
        state
    }

    async fn call(&self, peer: Peer, request: &PeerRequest, timeout: Duration) -> Result<Answer, RpcError> {
        self.client.call_holder((peer.address, peer.credential), PEER_READ, request, Vec::new(), timeout).await
    }

    /// The answer queues behind the member's data, so a slow link fails this too.
    async fn ping(&self, peer: Peer, volume: u64) -> bool {
        let request = PeerRequest { volume, ..PeerRequest::default() };
        let answer = within(&*self.shell.runtime, PING_TIMEOUT, self.call(peer, &request, PING_TIMEOUT)).await;
        matches!(answer, Some(Ok(_)))
    }

    fn blame(&self, peer: Peer, failure: Failure) {
        if self.state().homes.failed(peer.seed, failure, self.shell.runtime.now()) {
            tracing::warn!(address = %peer.address, ?failure, "avoiding a member of the cache group");
        }
    }

    /// The members' evictions count from here on.
    pub(crate) fn begin_warmup(&self) {
        self.state().warmed.clear();
    }

    fn note_warmed(&self, peer: Peer, response: &PeerResponse) {
        let mut state = self.state();
        let new = Warmed { first_clock: u64::MAX, used_bytes: 0, has_evicted: false };
        let warmed = state.warmed.entry(peer.seed).or_insert(new);
        warmed.first_clock = warmed.first_clock.min(response.clock_before);
        warmed.used_bytes = response.used_bytes;
        warmed.has_evicted |= response.evicted_use > warmed.first_clock;
    }

    /// Extends the status of this member's cache to the group. Of the others, only those of the latest warm-up count as used.
    pub(crate) fn status(&self, own: Status) -> Status {
        let state = self.state();
        Status {
            capacity_bytes: state.homes.capacity_bytes().max(own.capacity_bytes),
            used_bytes: state.warmed.values().map(|it| it.used_bytes).fold(own.used_bytes, u64::saturating_add),
            evicted_use: if state.warmed.values().any(|it| it.has_evicted) { u64::MAX } else { own.evicted_use },
            ..own
        }
    }
}
