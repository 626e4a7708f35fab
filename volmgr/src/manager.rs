//! The decisions of the volume manager. Pure: the replicated state, times and random numbers are passed in, and the gRPC services
//! or the stepped form carry out the results.
//!
//! | Module | Owner | State |
//! |---|---|---|
//! | [`reports`] | [`Reports`] | all that nodes have reported to this leader |
//! | [`planners`] | [`Planners`] | one planner for each duty: rebuilds, drains, balancing, table moves and shutdowns |
//! | [`orders`] | [`Orders`] | the assignments and drops that each node still lacks |
//! | [`security`] | [`Security`] | certificates in use, and volumes withdrawn from services |
//! | [`recovery`] | [`Recovery`] | epochs, and the reconciliation of a restored state with the nodes |
//! | [`keys`] | [`Keys`] | master keys |
//!
//! No part has access to [`Manager`]. Parts read [`Facts`], from which a [`view`] derives the candidates for placement.
//!
//! [`heartbeat`] and [`conversation`] route requests to the parts. A conversation is one request from its first check to its response,
//! in steps; between two of them the log accepts an entry. [`status`] assembles the responses to queries.

mod audit;
mod clock;
pub(crate) mod conversation;
mod denial;
mod facts;
#[cfg(test)]
mod fixture;
mod heartbeat;
mod identity;
mod keys;
mod levels;
mod orders;
mod planners;
mod proposal;
mod queries;
mod recovery;
mod reports;
mod response;
mod sabotage;
mod security;
mod status;
mod view;

pub(crate) use audit::storage_changes;
pub use denial::{Denial, DenialKind};
pub use holdfast_proto::VolmgrRequest;
pub(crate) use proposal::{PROPOSE_DEADLINE, Verdict, command_of, initialising, read_verdict, verdict};
pub(crate) use recovery::FENCED;
pub use response::VolmgrResponse;
pub use sabotage::Sabotage;

use std::collections::BTreeSet;

use holdfast_common::{ClusterId, DiskId, LogIndex, NodeId, VolumeId};
use holdfast_consensus::{GroupStatus, Role};
use holdfast_proto::SecurityRequest;
use holdfast_proto::cluster::cluster_command::Op;
use holdfast_proto::cluster::{ClusterReply, RenewNode};
use holdfast_proto::control::{RegisterResponse, RenewRequest, ShutdownRequest};
use holdfast_proto::security::Mode;
use holdfast_proto::security::command::Change;
use holdfast_proto::storage::Secret;
use holdfast_security::Peer;

use crate::master_key::{Entropy, MasterKey};
use crate::state::{ClusterState, Refusal};
use facts::Facts;
use identity::Identity;
use keys::Keys;
use orders::Orders;
use planners::{Planners, leaders, renewing, shutdown};
use recovery::Recovery;
use reports::Reports;
use security::Security;
use status::Status;

/// Interval of heartbeats; [`crate::liveness::LIVENESS_DEADLINE_MS`] is six of these.
const HEARTBEAT_INTERVAL_MS: u32 = 500;
/// Most block groups of one request: a table asks for two or so at a time.
const GROUPS_PER_REQUEST_MAX: u32 = 64;

/// A moment on the volume manager's clocks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Now {
    /// Monotonic, from any beginning.
    pub monotonic_ns: u64,
    /// Since the Unix epoch.
    pub wall_ns: i64,
}

impl Now {
    fn wall_s(&self) -> i64 {
        self.wall_ns / 1_000_000_000
    }

    pub(crate) fn ms(&self) -> u64 {
        self.monotonic_ns / 1_000_000
    }
}

/// The owner of the parts. Only `recovery` and `keys` keep anything from one term to the next.
#[derive(Default)]
pub(crate) struct Manager {
    me: Identity,
    reports: Reports,
    planners: Planners,
    orders: Orders,
    security: Security,
    pub(crate) recovery: Recovery,
    pub(crate) keys: Keys,
}

impl Manager {
    pub(crate) fn new(cluster: ClusterId, me: NodeId, now: Now, sabotage: Sabotage) -> Self {
        let me = Identity { cluster, node: me, sabotage, ..Identity::default() };
        Self { me, reports: Reports::new(now), ..Self::default() }
    }

    pub(crate) fn cluster(&self) -> ClusterId {
        self.me.cluster
    }

    pub(crate) fn cluster_time(&self, now: Now) -> Now {
        self.reports.clocks.cluster_time(now)
    }

    /// Time passes; to be called several times a second.
    pub(crate) fn tick(&mut self, now: Now) {
        self.reports.liveness.tick(now.ms());
    }

    /// Returns whether it leads. A new term begins without reports, because others have led since.
    pub(crate) fn follow(&mut self, now: Now, log: &GroupStatus) -> bool {
        if log.role == Role::Leader && self.me.term != log.term {
            *self = Self {
                me: Identity { term: log.term, applied: LogIndex::default(), ..self.me },
                reports: Reports::new(now),
                recovery: std::mem::take(&mut self.recovery).for_next_term(),
                keys: std::mem::take(&mut self.keys).for_next_term(),
                ..Self::default()
            };
        }
        log.role == Role::Leader
    }

    /// Takes the result of reading the key file or command. `reload` is the last request that came before the read.
    pub(crate) fn set_master_keys(&mut self, read: Result<Vec<MasterKey>, String>, reload: u64) {
        if read.iter().flatten().any(|key| self.keys.master.get(key.id()).is_none()) {
            // Metanodes may have assignments without a volume key.
            self.orders.repeat_all();
        }
        self.keys.master.update(read, reload);
    }

    pub(crate) fn volume_key(&self, state: &ClusterState, volume: VolumeId) -> Result<Secret, Denial> {
        self.keys.volume_key(self.me, state, volume)
    }

    pub(crate) fn better_key_holders(&self, now: Now, state: &ClusterState) -> Vec<NodeId> {
        self.keys.better_key_holders(self.facts(now, state))
    }

    pub(crate) fn successors_with_space(&self, now: Now, members: &BTreeSet<NodeId>) -> Vec<NodeId> {
        leaders::successors_with_space(&self.reports, now, members, self.me.node)
    }

    pub(crate) fn status<'a>(&'a self, now: Now, state: &'a ClusterState) -> Status<'a> {
        let Self { planners, recovery, security, keys, .. } = self;
        Status { facts: self.facts(now, state), planners, recovery, security, keys }
    }

    fn facts<'a>(&'a self, now: Now, state: &'a ClusterState) -> Facts<'a> {
        Facts { me: self.me, reports: &self.reports, state, now }
    }

    /// Answers a registration that is in the log.
    fn registered(&mut self, now: Now, state: &ClusterState, reply: ClusterReply) -> RegisterResponse {
        self.reports.liveness.registered(now.ms(), NodeId(reply.node));
        reply.disks.iter().for_each(|disk| self.reports.liveness.met(now.ms(), DiskId(*disk)));
        RegisterResponse {
            cluster: self.me.cluster.to_string(),
            node: reply.node,
            disks: reply.disks,
            epoch: state.history().position().epoch,
            secret: state.secret().map(|secret| secret.0.to_vec()).unwrap_or_default().into(),
            heartbeat_interval_ms: HEARTBEAT_INTERVAL_MS,
        }
    }

    /// The entry that gives up a metanode's log. The request shows that the log is lost, even if it is refused.
    fn plan_renewal(&mut self, now: Now, state: &ClusterState, request: &RenewRequest) -> Result<RenewNode, Denial> {
        let node = NodeId(request.node);
        self.me.check_cluster(&request.cluster, false)?;
        renewing::check_silent(self.facts(now, state), node)?;
        if state.nodes().contains_key(&node) {
            self.reports.liveness.lost_log(now.ms(), node);
        }
        let entry = renewing::plan_renewal(self.facts(now, state), request)?;
        self.recovery.survey.forget(node);
        Ok(entry)
    }

    /// Records the stop of a node, or returns the entry that a request for the whole cluster needs.
    fn plan_shutdown(&mut self, state: &ClusterState, request: &ShutdownRequest) -> Result<Option<Op>, Denial> {
        if request.node == 0 {
            return Ok(shutdown::plan_shutdown(state, request));
        }
        self.me.check_cluster(&request.cluster, false)?;
        let node = NodeId(request.node);
        self.reports.nodes.note_stop(node, state.nodes().get(&node).ok_or(Refusal::UnknownNode(node))?.generation);
        Ok(None)
    }

    /// Validates a request, passes it to the part that records it, and plans its entry.
    fn plan_security(
        &mut self,
        now: Now,
        state: &ClusterState,
        request: &SecurityRequest,
        peer: &Peer,
        entropy: &Entropy,
    ) -> Result<Option<Change>, Denial> {
        security::validation::check(state, request)?;
        match request {
            SecurityRequest::Report(report) if state.security().mode() != Mode::Open => {
                self.reports.nodes.note_security(peer, report);
            }
            SecurityRequest::ReloadMasterKeys(_) => self.keys.request_reload(self.me.term),
            _ => {}
        }
        let facts = Facts { me: self.me, reports: &self.reports, state, now };
        self.security.plan(facts, &self.keys, &self.recovery, request, peer, entropy)
    }
}
