//! The first start of the first volume manager, which sets the cluster up.

use std::time::Duration;

use futures::FutureExt as _;
use holdfast_common::limits::PROTOCOL_LEVEL;
use holdfast_common::{ClusterId, NodeId, VolumeId};
use holdfast_objects::Claim;
use holdfast_proto::SecurityRequest;
use holdfast_proto::control::{HeartbeatRequest, LabelNodeRequest, RemoveNodeRequest, RequireLevelRequest};
use holdfast_proto::definitions::Kind;
use holdfast_proto::security::Definition;
use holdfast_proto::storage::Secret;
use holdfast_proto::store::{Key, Policy, Store};
use holdfast_storage::SimulatedDisk;
use holdfast_volmgr::{Answers, Now, SteppedVolmgr, VolmgrRequest};

use super::{TICK, label, now, open, request_of, response_of};
use crate::bucket::{self, SimulatedBucket};
use crate::clock::Times;
use crate::machines::VOLMGR;
use crate::packet::{Request, Response};
use crate::sabotage::Sabotage;

/// Turns within which the setup's requests are answered.
const SETUP_TURNS_MAX: u64 = 1000;
/// Turns after which a node that says nothing counts as silent.
const SILENT_TURNS: u64 = 40;

/// The setup: one request after another, while nothing goes wrong and no time but its own passes.
pub(crate) struct Setup {
    node: SteppedVolmgr,
    now: Now,
}

impl Setup {
    pub(crate) fn new(cluster: ClusterId, disk: &SimulatedDisk, seed: u64) -> Self {
        let times = Times { monotonic: Duration::ZERO, wall_ns: 0 };
        let node = open((cluster, VOLMGR), Sabotage::None, disk, seed, times).expect("a new disk");
        let mut setup = Self { node, now: now(times) };
        setup.turn_until(|node, _| node.is_serving());
        setup
    }

    fn turn_until(&mut self, mut done: impl FnMut(&SteppedVolmgr, Answers) -> bool) {
        for _ in 0..SETUP_TURNS_MAX {
            self.now.monotonic_ns += u64::try_from(TICK.as_nanos()).unwrap_or(0);
            self.node.tick(self.now);
            let mut answers = self.node.turn(self.now).expect("a new disk").answers;
            while self.node.raft.is_syncing() {
                answers.extend(self.node.synced(self.now).expect("a new disk").answers);
            }
            if done(&self.node, answers) {
                return;
            }
        }
        panic!("the setup comes to no end");
    }

    /// The answer to a request.
    pub(crate) fn ask(&mut self, request: Request) -> Response {
        self.call(request_of(request).expect("a request for the volume manager"))
    }

    /// Says whether a metanode is to be given no tables.
    pub(crate) fn set_leaving(&mut self, node: NodeId, is_leaving: bool) {
        self.call(label(node, is_leaving));
    }

    /// Says on which host a node is.
    pub(crate) fn set_host(&mut self, node: NodeId, host: String) {
        self.call(VolmgrRequest::LabelNode(LabelNodeRequest { node: node.0, host: Some(host), ..Default::default() }));
    }

    /// Requires this build's protocol level before other nodes register. Some of them never start, and so never report theirs.
    pub(crate) fn require_level(&mut self, cluster: ClusterId) {
        if let Some(generation) = self.node.cluster_state().nodes().get(&VOLMGR).map(|node| node.generation) {
            let (cluster, node, protocol_level) = (cluster.to_string(), VOLMGR.0, PROTOCOL_LEVEL);
            self.ask(Request::Heartbeat(HeartbeatRequest {
                cluster,
                node,
                generation,
                protocol_level,
                ..Default::default()
            }));
        }
        self.call(VolmgrRequest::RequireLevel(RequireLevelRequest { level: PROTOCOL_LEVEL, nodes_only: true }));
    }

    pub(crate) fn set_zone(&mut self, node: NodeId, zone: String) {
        self.call(VolmgrRequest::LabelNode(LabelNodeRequest { node: node.0, zone: Some(zone), ..Default::default() }));
    }

    /// Claims the bucket, and defines its store.
    pub(crate) fn add_store(&mut self, cluster: ClusterId, bucket: &SimulatedBucket) {
        let (id, key) = (bucket::id(), Some(Key::default()));
        let written = Claim { cluster: cluster.to_string(), store: id, owner: 0 }.write(bucket).now_or_never();
        written.and_then(Result::ok).expect("a store without faults");
        let policy = Some(Policy { bytes_per_s: 1 << 20, gather_s: 1, repack_after_s: 2, repack_waste_percent: 30 });
        let (path, store) =
            (Kind::Store.path(bucket::STORE), Some(Box::new(Store { id, key, policy, ..Store::default() })));
        let definition = Definition { path, store, revision: 1, ..Definition::default() };
        self.call(VolmgrRequest::Security(SecurityRequest::Define(Box::new(definition))));
    }

    pub(crate) fn volume_key(&self, volume: VolumeId) -> Option<Secret> {
        self.node.volume_key(volume)
    }

    /// Takes a datanode out again, once it counts as silent. It has its ids, and joins with its next start.
    pub(crate) fn remove(&mut self, node: NodeId) {
        let mut turns = 0..SILENT_TURNS;
        self.turn_until(|_, _| turns.next().is_none());
        self.call(VolmgrRequest::RemoveNode(RemoveNodeRequest { node: node.0, disk: 0 }));
    }

    fn call(&mut self, request: VolmgrRequest) -> Response {
        self.node.handle(self.now, 1, request);
        let mut answer = None;
        self.turn_until(|_, answers| {
            answer = answers.into_iter().next();
            answer.is_some()
        });
        let (_, response) = answer.expect("an answer");
        response_of(response.expect("a setup without mistakes"))
    }

    /// Makes a volume; its table is made when the metanodes hear of it. Answers its id.
    pub(crate) fn make_volume(&mut self, request: Request) -> VolumeId {
        self.node.handle(self.now, 1, request_of(request).expect("a request for the volume manager"));
        self.turn_until(|node, _| !node.cluster_state().volumes().is_empty());
        *self.node.cluster_state().volumes().keys().next().expect("a volume")
    }
}
