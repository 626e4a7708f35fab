//! Parts that all requests share: the Raft group, the decisions, and the clocks. A request is a
//! [`Conversation`]; here it waits for the log. Only the volume manager that leads has any.

mod master_keys;
mod recovery;

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use backon::Retryable as _;
use holdfast_common::{Backoff, ClusterId, NodeId, random_bytes};
use holdfast_consensus::{Advice, Group, GroupStatus, Role};
use holdfast_node::{EVENT_TARGET, FileScrub, LogDisk, again};
use holdfast_proto::cluster::ClusterReply;
use holdfast_proto::cluster::cluster_command::Op;
use holdfast_proto::control::Cluster;
use holdfast_proto::meta::Reason;
use holdfast_proto::security::{AuditRecord, Authority};
use holdfast_security::{Caller, Keyring};
use parking_lot::Mutex;
use tokio::sync::watch;
use tonic::Status;

use super::events::{self, Observer};
use super::peers::Peers;
use crate::machine::ClusterMachine;
use crate::manager::conversation::{Conversation, Event, Step, World};
use crate::manager::{
    Denial, DenialKind, Manager, Now, PROPOSE_DEADLINE, Sabotage, Verdict, VolmgrRequest, VolmgrResponse, command_of,
    initialising, read_verdict, verdict,
};
use crate::master_key::Entropy;
use crate::state::VOLMGR_NODE;

/// Longest wait of a request for a leader: an election, many times over.
const LEADER_WAIT: Duration = Duration::from_secs(5);
/// Interval at which the leader compares the cluster with what it saw last, to log the changes.
const OBSERVE_INTERVAL: Duration = Duration::from_secs(1);

/// Longest wait for a read while the log disk has a fault.
const FAULTY_READ_WAIT: Duration = Duration::from_millis(500);

const HANDOVER_INTERVAL_S: u64 = 3;

/// The shared part of the volume manager's services.
pub(super) struct Core {
    me: NodeId,
    pub(super) keyring: Keyring,
    group: Group<ClusterMachine>,
    pub(super) log_disk: LogDisk,
    told_member: Mutex<Option<bool>>,
    /// Whether the log knows its cluster.
    initialised: watch::Sender<bool>,
    manager: Mutex<Manager>,
    started: Instant,
    /// Counts entries that were applied for requests.
    changes: watch::Sender<u64>,
    /// Scrub of its own files.
    pub(super) files: FileScrub,
    /// The leader's last request to read the master keys again.
    key_reload: AtomicU64,
    pub(super) is_declared_open: AtomicBool,
}

impl Core {
    pub(super) fn new(
        cluster: ClusterId,
        me: NodeId,
        group: Group<ClusterMachine>,
        log_disk: LogDisk,
        keyring: Keyring,
    ) -> Self {
        Self {
            me,
            keyring,
            group,
            log_disk,
            told_member: Mutex::default(),
            initialised: watch::Sender::new(false),
            manager: Mutex::new(Manager::new(cluster, me, Now::default(), Sabotage::None)),
            started: Instant::now(),
            changes: watch::Sender::new(0),
            files: FileScrub::default(),
            key_reload: AtomicU64::new(0),
            is_declared_open: AtomicBool::new(false),
        }
    }

    /// Makes sure that the log knows the cluster and a secret, unless others have it, too.
    pub(super) async fn initialise(&self) -> Result<(), Denial> {
        let has_others = |status: &GroupStatus| status.members.voters.iter().any(|voter| voter.node() != self.me);
        if self.me == VOLMGR_NODE && !has_others(&self.group.status()) {
            let secret = random_bytes().map_err(|error| Denial::internal(error.to_string()))?;
            let cluster = self.manager.lock().cluster();
            // The status has the members of the last checkpoint until the entries after it are replayed.
            let mut status = self.group.watch();
            let proposed = tokio::select! {
                proposed = self.propose(initialising(cluster, secret), None) => proposed.map(drop),
                true = async { status.wait_for(has_others).await.is_ok() } => Ok(()),
            };
            proposed.or_else(|denial| if denial.kind == DenialKind::Elsewhere { Ok(()) } else { Err(denial) })?;
        }
        self.initialised.send_replace(true);
        Ok(())
    }

    /// Whether this one keeps the state: by the leader's last word, else by its own log, of which nobody sends the rest to one that was taken out.
    pub(super) fn is_member(&self) -> bool {
        self.told_member.lock().unwrap_or_else(|| self.group.state().read().state().volmgrs().has(self.me))
    }

    pub(super) fn volmgr_addresses(&self) -> Vec<String> {
        self.group.state().read().state().volmgr_addresses()
    }

    /// Addresses of the other members.
    pub(super) fn peer_addresses(&self) -> Vec<String> {
        let machine = self.group.state().read();
        let peers =
            machine.state().nodes().iter().filter(|(id, _)| **id != self.me && machine.state().volmgrs().has(**id));
        peers.map(|(_, node)| node.address.clone()).collect()
    }

    /// Fails with the name of the log disk if a fault of it keeps this volume manager from answering.
    pub(super) async fn check_log_disk(&self) -> Result<(), Status> {
        let read = || tokio::time::timeout(FAULTY_READ_WAIT, self.group.read_barrier());
        if !self.log_disk.has_fault() || matches!(read().await, Ok(Ok(()))) {
            return Ok(());
        }
        let disk = self.log_disk.detail();
        let state = if disk.error.is_empty() { "is hung".to_owned() } else { format!("has failed: {}", disk.error) };
        let location = disk.location.unwrap_or_default();
        Err(again(format!(
            "the log disk of volume manager {} ({location}) {state}; check the drive and the kernel log",
            self.me
        )))
    }

    pub(super) fn authorities(&self) -> Vec<Authority> {
        self.group.state().read().state().security().policy.authorities.clone()
    }

    /// The current role of this name, and its issuer.
    #[cfg(feature = "oidc")]
    pub(super) async fn login_definitions(
        &self,
        role: &str,
    ) -> Result<(holdfast_proto::security::Definition, holdfast_proto::security::Definition), Denial> {
        self.read_barrier().await?;
        let machine = self.group.state().read();
        let (role, issuer) = machine.state().security().login_definitions(role)?;
        Ok((role.clone(), issuer.clone()))
    }

    /// While security is being enabled, requests that came over TLS can be forwarded only to a leader that has a certificate.
    fn yield_unless_enrolled(&self) {
        if self.keyring.claims().is_some() || !self.leads() {
            return;
        }
        let enrolled: Vec<_> = {
            let machine = self.group.state().read();
            let nodes = machine.state().security().unrevoked().filter_map(|claims| Some(NodeId(claims.node()?.node)));
            nodes.filter(|node| machine.state().volmgrs().has(*node) && *node != self.me).collect()
        };
        self.yield_to(&enrolled);
    }

    fn yield_to(&self, successors: &[NodeId]) {
        // One of them may be down, and a handover blocks proposals until it times out.
        let second = self.started.elapsed().as_secs();
        if second.is_multiple_of(HANDOVER_INTERVAL_S)
            && let Ok(round) = usize::try_from(second / HANDOVER_INTERVAL_S)
            && let Some(turn) = round.checked_rem(successors.len())
        {
            self.group.advise(Advice::HandOver(successors[turn]));
        }
    }

    pub(super) fn leads(&self) -> bool {
        self.group.status().leader == Some(self.me)
    }

    pub(super) fn told_member(&self, is_member: bool) {
        *self.told_member.lock() = Some(is_member);
    }

    /// The volume manager that requests are for, if it is not this one. Waits for an election to end.
    pub(super) async fn leader(&self) -> Result<Option<NodeId>, Status> {
        let mut status = self.group.watch();
        let led = status.wait_for(|status| status.role == Role::Stopped || status.leader.is_some());
        let leader = match tokio::time::timeout(LEADER_WAIT, led).await {
            Ok(Ok(status)) if status.role != Role::Stopped => status.leader,
            Ok(_) => return Err(again("this volume manager has stopped")),
            Err(_) => None,
        };
        match leader {
            Some(leader) if leader == self.me => {
                let _ = self.initialised.subscribe().wait_for(|done| *done).await;
                Ok(None)
            }
            Some(other) => Ok(Some(other)),
            None => Err(again(
                "the volume managers have no leader: a majority of them must be running; if it is lost, see 'holdfast volmgr recover --help'",
            )),
        }
    }

    /// Waits until a volume manager leads no more.
    pub(super) async fn deposed(&self, leader: NodeId) {
        let _ = self.group.watch().wait_for(|status| status.leader != Some(leader)).await;
    }

    /// Has a request answered. `number`: its sender's, by which repetitions are known.
    pub(super) async fn converse(
        &self,
        request: VolmgrRequest,
        caller: Caller,
        number: Option<u64>,
    ) -> Result<VolmgrResponse, Denial> {
        let random = random_bytes().map_err(|error| Denial::internal(error.to_string()))?;
        let logged =
            (!matches!(request, VolmgrRequest::Heartbeat(_) | VolmgrRequest::Security(_))).then(|| request.clone());
        let entropy = Entropy(random_bytes().map_err(|error| Denial::internal(error.to_string()))?);
        let number = number.unwrap_or(u64::from_le_bytes(random));
        let mut conversation = Conversation::new(request, caller.clone(), number, entropy);
        let mut changes = self.changes.subscribe();
        let mut event = Event::Begun;
        loop {
            changes.mark_unchanged();
            event = match self.step(&mut conversation, event) {
                Step::Read => {
                    self.read_barrier().await?;
                    Event::Read
                }
                Step::Propose(op) => {
                    self.propose(op, conversation.audit.clone()).await.map_or_else(Event::Denied, Event::Proposed)
                }
                Step::Wait { until_ms } => {
                    let left = Duration::from_millis(until_ms.saturating_sub(self.now().ms()));
                    if let Ok(Err(_)) = tokio::time::timeout(left, changes.changed()).await {
                        return Err(Denial::busy("the volume manager is stopping"));
                    }
                    Event::Changed
                }
                Step::Done(mut result) => {
                    if let Ok(VolmgrResponse::ShowCluster(Cluster { security: Some(security), .. })) = &mut result {
                        security.is_declared_open = Some(self.is_declared_open.load(Ordering::Relaxed));
                    }
                    match (&result, &conversation.audit) {
                        (Err(Denial { kind: DenialKind::Unauthorized, detail }), _) => {
                            self.keyring.record_denial(&caller, Reason::Denied.unlabeled(detail))
                        }
                        (Ok(_), Some(AuditRecord { actor, address, action, .. })) => {
                            tracing::info!(target: EVENT_TARGET, actor, address, action, "audit")
                        }
                        (Ok(_), None) | (Err(_), _) => {}
                    }
                    if let Some(event) = logged.and_then(|request| events::of_request(&request, result.as_ref().ok()?))
                    {
                        event.log();
                    }
                    return result;
                }
            };
        }
    }

    /// Logs changes of nodes and disks while this volume manager leads. Never returns.
    pub(super) async fn log_changes(&self) {
        let mut observer = Observer::default();
        loop {
            tokio::time::sleep(OBSERVE_INTERVAL).await;
            if !self.leads() {
                observer = Observer::default();
            } else if self.read_barrier().await.is_ok()
                && let Some(cluster) = self.nodes_if_leader()
            {
                observer.observe(&cluster).iter().for_each(events::Event::log);
            }
        }
    }

    fn nodes_if_leader(&self) -> Option<Cluster> {
        let status = self.group.status();
        let machine = self.group.state().read();
        let mut manager = self.manager.lock();
        manager.follow(self.now(), &status).then(|| manager.status(self.now(), machine.state()).nodes())
    }

    /// The state as a backup holds it. No lock is held while it is encoded.
    pub(super) fn encoded_state(&self) -> Vec<u8> {
        let machine = self.group.state().read().clone();
        machine.state().to_snapshot()
    }

    /// Locks the state before the manager: the order of all who hold both.
    fn step(&self, conversation: &mut Conversation, event: Event) -> Step {
        let log = self.group.status();
        let machine = self.group.state().read();
        let mut manager = self.manager.lock();
        conversation.step(World { manager: &mut manager, state: machine.state(), log: &log, now: self.now() }, event)
    }

    /// Proposes until the entry was applied or the deadline is over. Every command may safely be proposed twice, so
    /// that an unknown outcome is simply tried again. A refusal is an error with its text.
    async fn propose(&self, op: Op, audit: Option<AuditRecord>) -> Result<ClusterReply, Denial> {
        let now = self.manager.lock().cluster_time(self.now());
        let command = command_of(op, audit, now);
        let attempt = || async {
            let verdict = verdict(self.group.propose(command.clone()).await);
            if matches!(verdict, Verdict::Decided(_)) {
                self.changes.send_modify(|count| *count = count.wrapping_add(1));
            }
            verdict
        };
        until_decided(attempt, Denial::no_entry).await
    }

    /// Waits until the state shows everything acknowledged before.
    async fn read_barrier(&self) -> Result<(), Denial> {
        until_decided(|| async { read_verdict(self.group.read_barrier().await) }, Denial::no_read).await
    }

    /// Both clocks; the monotonic one counts from the start.
    fn now(&self) -> Now {
        Now {
            monotonic_ns: u64::try_from(self.started.elapsed().as_nanos()).unwrap_or(u64::MAX),
            wall_ns: holdfast_security::now_ns(),
        }
    }

    /// Plan of volume managers that this one knows to be carried out.
    pub(super) fn settled_plan(&self) -> u64 {
        let status = self.group.status();
        self.group.state().read().state().volmgrs().settled_plan(&status)
    }

    /// To be called several times a second.
    pub(super) fn tick(&self, peers: &Peers) {
        self.yield_unless_enrolled();
        self.yield_to_key_holder();
        let (plan, members) = {
            let machine = self.group.state().read();
            peers.learn(machine.state());
            (machine.state().volmgrs().plan(), machine.state().volmgrs().wanted().clone())
        };
        if plan.number > 0 {
            self.group.advise(Advice::Want(plan));
        }
        let (status, now) = (self.group.status(), self.now());
        let mut manager = self.manager.lock();
        if manager.follow(now, &status) {
            self.yield_to(&manager.successors_with_space(now, &members));
        }
        manager.tick(now);
    }
}

/// Tries until the log decides or the deadline is over; `denial` then tells the last reason.
async fn until_decided<T, F: Future<Output = Verdict<T>>>(
    attempt: impl Fn() -> F,
    denial: fn(&str) -> Denial,
) -> Result<T, Denial> {
    let timed = || async {
        match tokio::time::timeout(PROPOSE_DEADLINE, attempt()).await {
            Ok(Verdict::Decided(result)) => Ok(result),
            Ok(Verdict::Again(reason)) => Err(reason),
            Err(_) => Err("no response".to_owned()),
        }
    };
    timed.retry(Backoff::PROMPT.within(PROPOSE_DEADLINE)).await.map_err(|last| denial(&last))?
}
