//! A volume manager that is stepped: the decisions and the log of the real one, without its server, threads and clocks. For
//! simulations of whole clusters.
//!
//! Every request has a ticket of its caller's and is answered once, unless the value is dropped before: that is a process
//! that died. What only heartbeats know dies with it; the rest is opened again from the same directories. Requests are for the one that
//! leads ([`SteppedVolmgr::leader`]): others refuse them.

use holdfast_common::{ClusterId, LogIndex, NodeId, Random, VolumeId};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use holdfast_consensus::{
    Advice, Founding, GroupError, GroupMessage, GroupStatus, LogFailed, NodeConfig, OpenError, Role, SnapshotOut,
    StateMachine, SteppedNode, Turn,
};
use holdfast_proto::storage::Secret;
use holdfast_security::{Caller, Peer};
use holdfast_storage::Directory;

use crate::machine::ClusterMachine;
use crate::manager::conversation::{Conversation, Event, Step, World};
use crate::manager::{
    Denial, Manager, Now, PROPOSE_DEADLINE, Sabotage, Verdict, VolmgrRequest, VolmgrResponse, command_of, initialising,
    read_verdict, verdict,
};
use crate::master_key::{Entropy, MasterKey};
use crate::state::{ClusterState, VOLMGR_GROUP, VOLMGR_NODE};

/// Identity of a volume manager, and its log.
#[derive(Clone, Copy, Debug)]
pub struct VolmgrOptions {
    /// Cluster, as it was formatted.
    pub cluster: ClusterId,
    /// Settings of its log, with its node: 1 founds a cluster, others join it.
    pub consensus: NodeConfig,
    /// Seed of the random numbers in its entries: the cluster's secret, and names of requests. Lives should differ.
    pub seed: u64,
    /// Rule that it breaks.
    pub sabotage: Sabotage,
}

/// Reason why a stepped volume manager was not opened.
#[derive(Debug, thiserror::Error)]
pub enum SteppedOpenError {
    /// The log did not open.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// The Raft group could not be made.
    #[error(transparent)]
    Group(#[from] GroupError),
}

/// Answers by ticket.
pub type Answers = Vec<(u64, Result<VolmgrResponse, Denial>)>;

/// What a turn allows to be said.
#[derive(Debug, Default)]
pub struct VolmgrOutput {
    /// To requests.
    pub answers: Answers,
    /// To other volume managers.
    pub messages: Vec<(NodeId, Vec<GroupMessage>)>,
    /// To be shipped to them; the outcome goes to [`SteppedVolmgr::report_snapshot`].
    pub snapshots: Vec<SnapshotOut>,
}

/// Pause before an attempt is repeated.
const PROPOSE_PAUSE: Duration = Duration::from_millis(50);
/// The volume manager's own ticket: the entry that initialises the log.
const OWN: Option<u64> = None;

/// Ticket that waits: of a request, or the volume manager's own start.
type Waiter = Option<u64>;

/// Something asked of the log, again and again until the deadline.
enum Asked {
    Entry(Bytes),
    Read,
}

struct Attempt {
    waiter: Waiter,
    asked: Asked,
    deadline_ns: u64,
    /// Not under way; to be tried again then.
    pause_until_ns: Option<u64>,
}

struct Talk {
    conversation: Conversation,
    /// It waits for a change, until then.
    waits_until_ms: Option<u64>,
}

/// Progress of the start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// The Raft group is being made.
    Creating,
    /// The first volume manager's log learns its cluster.
    Initialising,
    Serving,
    /// It cannot start; the process would end.
    Stuck,
}

/// A volume manager without threads; see the head of its file.
pub struct SteppedVolmgr {
    me: NodeId,
    /// Its Raft node, to which the caller brings messages and jobs. Ticks and turns go through the volume manager.
    pub raft: SteppedNode<ClusterMachine>,
    manager: Manager,
    random: Random,
    phase: Phase,
    talks: BTreeMap<u64, Talk>,
    /// By tickets of the log.
    attempts: BTreeMap<u64, Attempt>,
    next_attempt: u64,
    answers: Answers,
    /// State that is shown while the Raft group is not made yet.
    nothing: ClusterState,
}

fn nanoseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

impl SteppedVolmgr {
    /// Opens it as a start does. It answers requests once [`SteppedVolmgr::is_serving`], some turns later.
    ///
    /// # Errors
    /// See [`SteppedOpenError`].
    pub fn open(
        options: VolmgrOptions,
        log: Arc<dyn Directory>,
        snapshots: Arc<dyn Directory>,
        now: Now,
    ) -> Result<Self, SteppedOpenError> {
        let me = options.consensus.node;
        let mut node = SteppedNode::open(options.consensus, log, snapshots, |_| ClusterMachine::default())?;
        let is_new = !node.groups().contains(&VOLMGR_GROUP);
        node.create_group(VOLMGR_GROUP, Founding::of(&[VOLMGR_NODE]))?;
        let mut volmgr = Self {
            me,
            raft: node,
            manager: Manager::new(options.cluster, me, now, options.sabotage),
            random: Random::new(options.seed),
            phase: Phase::Creating,
            talks: BTreeMap::new(),
            attempts: BTreeMap::new(),
            next_attempt: 1,
            answers: Vec::new(),
            nothing: ClusterState::default(),
        };
        if !is_new {
            volmgr.initialise(now);
        }
        Ok(volmgr)
    }

    fn initialise(&mut self, now: Now) {
        if self.me != VOLMGR_NODE {
            self.phase = Phase::Serving;
            return;
        }
        self.phase = Phase::Initialising;
        let mut secret = [0; 32];
        secret.chunks_exact_mut(8).for_each(|part| part.copy_from_slice(&self.random.bits().to_le_bytes()));
        let command = command_of(initialising(self.manager.cluster(), secret), None, now);
        self.ask(now, OWN, Asked::Entry(command));
    }

    /// Gives it a fixed master key, and allows encrypted volumes in an open cluster. Their keys follow from the seed.
    pub fn simulate_master_key(&mut self) {
        self.manager.set_master_keys(Ok(vec![MasterKey::new([1; _])]), 0);
        self.manager.keys.master.is_simulated = true;
    }

    /// The key that a mount of an encrypted volume gets.
    #[must_use]
    pub fn volume_key(&self, volume: VolumeId) -> Option<Secret> {
        self.manager.volume_key(self.cluster_state(), volume).ok()
    }

    /// Takes a request in. Its answer comes with a later turn; before the start is over it is that there is nobody.
    pub fn handle(&mut self, now: Now, ticket: u64, request: VolmgrRequest) {
        self.handle_as(now, ticket, request, Peer::Open);
    }

    /// As [`Self::handle`], for a peer that may have a credential.
    pub fn handle_as(&mut self, now: Now, ticket: u64, request: VolmgrRequest, peer: Peer) {
        if self.phase != Phase::Serving {
            return self.answers.push((ticket, Err(Denial::busy("the volume manager is starting"))));
        }
        if !self.leads() {
            return self.answers.push((ticket, Err(Denial::elsewhere())));
        }
        let (number, mut entropy) = (self.random.bits(), Entropy([0; _]));
        Random::new(number).fill(&mut entropy.0);
        let caller = Caller { peer, address: ([127, 0, 0, 1], 0).into() };
        let conversation = Conversation::new(request, caller, number, entropy);
        self.talks.insert(ticket, Talk { conversation, waits_until_ms: None });
        self.proceed(now, ticket, Event::Begun);
    }

    /// Lets a tick pass: of the log, of liveness, and of what waits for its time.
    pub fn tick(&mut self, now: Now) {
        self.raft.tick();
        let status = self.status();
        self.manager.follow(now, &status);
        self.manager.tick(now);
        let plan = self.cluster_state().volmgrs().plan();
        if plan.number > 0 {
            self.raft.advise(VOLMGR_GROUP, Advice::Want(plan));
        }
        let late = |talk: &Talk| talk.waits_until_ms.is_some_and(|until| now.ms() >= until);
        self.wake(now, late);
        let due = |attempt: &Attempt| attempt.pause_until_ns.is_some_and(|until| now.monotonic_ns >= until);
        let due: Vec<u64> = self.attempts.iter().filter(|(_, a)| due(a)).map(|(ticket, _)| *ticket).collect();
        for ticket in due {
            self.try_again(now, ticket);
        }
    }

    /// See [`SteppedNode::turn`]; what it allows to be answered.
    ///
    /// # Errors
    /// [`LogFailed`]: the process would stop.
    pub fn turn(&mut self, now: Now) -> Result<VolmgrOutput, LogFailed> {
        let turn = self.raft.turn(now.monotonic_ns)?;
        Ok(self.take(now, turn))
    }

    /// See [`SteppedNode::synced`]; what it allows to be answered.
    ///
    /// # Errors
    /// [`LogFailed`]: the process would stop.
    pub fn synced(&mut self, now: Now) -> Result<VolmgrOutput, LogFailed> {
        let turn = self.raft.synced()?;
        Ok(self.take(now, turn))
    }

    /// Says whether a snapshot arrived.
    pub fn report_snapshot(&mut self, to: NodeId, ok: bool) {
        self.raft.report_snapshot(VOLMGR_GROUP, to, ok);
    }

    fn status(&self) -> GroupStatus {
        self.raft.status(VOLMGR_GROUP).unwrap_or_default()
    }

    fn leads(&self) -> bool {
        self.status().role == Role::Leader
    }

    /// The volume manager that requests are for, if it is known.
    #[must_use]
    pub fn leader(&self) -> Option<NodeId> {
        self.status().leader
    }

    /// Plan of volume managers that this one knows to be carried out: for its heartbeats.
    #[must_use]
    pub fn settled_plan(&self) -> u64 {
        self.cluster_state().volmgrs().settled_plan(&self.status())
    }

    /// Whether [`SteppedVolmgr::turn`] would do or say anything.
    #[must_use]
    pub fn has_work(&self) -> bool {
        self.raft.has_work() || !self.answers.is_empty()
    }

    /// Whether its start is over.
    #[must_use]
    pub fn is_serving(&self) -> bool {
        self.phase == Phase::Serving
    }

    /// Whether it will never serve: the log is another cluster's, or does not accept entries. The process would end.
    #[must_use]
    pub fn is_stuck(&self) -> bool {
        self.phase == Phase::Stuck || self.raft.is_failed()
    }

    /// The state as of the last applied entry.
    #[must_use]
    pub fn cluster_state(&self) -> &ClusterState {
        self.raft.state(VOLMGR_GROUP).map_or(&self.nothing, ClusterMachine::state)
    }

    /// Index of the last entry in its state.
    #[must_use]
    pub fn applied(&self) -> LogIndex {
        self.status().applied
    }

    /// Digest of its state.
    #[must_use]
    pub fn digest(&self) -> u64 {
        self.raft.state(VOLMGR_GROUP).map_or_else(|| ClusterMachine::default().digest(), StateMachine::digest)
    }

    fn take(&mut self, now: Now, turn: Turn) -> VolmgrOutput {
        if self.phase == Phase::Creating && turn.created.contains(&VOLMGR_GROUP) {
            self.initialise(now);
        }
        let changed = !turn.proposals.is_empty();
        for (ticket, outcome) in turn.proposals {
            match self.decided(now, ticket, verdict(outcome)) {
                Some((Some(request), Ok(reply))) => self.proceed(now, request, Event::Proposed(reply)),
                Some((Some(request), Err(denial))) => self.proceed(now, request, Event::Denied(denial)),
                Some((OWN, Ok(_))) => self.phase = Phase::Serving,
                Some((OWN, Err(denial))) => self.fail(OWN, denial),
                None => {}
            }
        }
        for (ticket, outcome) in turn.reads {
            match self.decided(now, ticket, read_verdict(outcome)) {
                Some((Some(request), Ok(()))) => self.proceed(now, request, Event::Read),
                Some((waiter, Err(denial))) => self.fail(waiter, denial),
                Some((OWN, Ok(()))) | None => {}
            }
        }
        if changed {
            self.wake(now, |talk| talk.waits_until_ms.is_some());
        }
        VolmgrOutput { answers: std::mem::take(&mut self.answers), messages: turn.messages, snapshots: turn.snapshots }
    }

    /// Ends an attempt that the log has decided, and returns its waiter and its result.
    fn decided<T>(&mut self, now: Now, ticket: u64, verdict: Verdict<T>) -> Option<(Waiter, Result<T, Denial>)> {
        match verdict {
            Verdict::Decided(result) => Some((self.attempts.remove(&ticket)?.waiter, result)),
            Verdict::Again(reason) => {
                self.pause(now, ticket, &reason);
                None
            }
        }
    }

    /// Steps a conversation until it waits for something or is over.
    fn proceed(&mut self, now: Now, ticket: u64, event: Event) {
        let log = self.status();
        let Some(talk) = self.talks.get_mut(&ticket) else { return };
        let state = self.raft.state(VOLMGR_GROUP).map_or(&self.nothing, ClusterMachine::state);
        talk.waits_until_ms = None;
        match talk.conversation.step(World { manager: &mut self.manager, state, log: &log, now }, event) {
            Step::Read => self.ask(now, Some(ticket), Asked::Read),
            Step::Propose(op) => {
                let command = command_of(op, talk.conversation.audit.clone(), self.manager.cluster_time(now));
                self.ask(now, Some(ticket), Asked::Entry(command));
            }
            Step::Wait { until_ms } => talk.waits_until_ms = Some(until_ms),
            Step::Done(result) => {
                self.talks.remove(&ticket);
                self.answers.push((ticket, result));
            }
        }
    }

    fn wake(&mut self, now: Now, which: impl Fn(&Talk) -> bool) {
        let woken: Vec<u64> = self.talks.iter().filter(|(_, talk)| which(talk)).map(|(ticket, _)| *ticket).collect();
        woken.into_iter().for_each(|ticket| self.proceed(now, ticket, Event::Changed));
    }

    fn fail(&mut self, waiter: Waiter, denial: Denial) {
        match waiter {
            Some(ticket) => {
                self.talks.remove(&ticket);
                self.answers.push((ticket, Err(denial)));
            }
            // Others have the log, too, and know their cluster.
            None if self.leader().is_some_and(|leader| leader != self.me) => self.phase = Phase::Serving,
            None => self.phase = Phase::Stuck,
        }
    }

    fn ask(&mut self, now: Now, waiter: Waiter, asked: Asked) {
        let ticket = self.next_attempt;
        self.next_attempt += 1;
        let deadline_ns = now.monotonic_ns + nanoseconds(PROPOSE_DEADLINE);
        self.attempts.insert(ticket, Attempt { waiter, asked, deadline_ns, pause_until_ns: None });
        self.try_again(now, ticket);
    }

    fn try_again(&mut self, now: Now, ticket: u64) {
        let Some(attempt) = self.attempts.get_mut(&ticket) else { return };
        attempt.pause_until_ns = None;
        match &attempt.asked {
            Asked::Entry(command) => self.raft.propose(VOLMGR_GROUP, command.clone(), ticket),
            Asked::Read => drop(self.raft.read(now.monotonic_ns, VOLMGR_GROUP, ticket)),
        }
    }

    /// It was not done, or nobody knows: it is tried again after a pause, until the deadline.
    fn pause(&mut self, now: Now, ticket: u64, why: &str) {
        let Some(attempt) = self.attempts.get_mut(&ticket) else { return };
        // A start waits for as long as it takes to find others.
        if now.monotonic_ns < attempt.deadline_ns || attempt.waiter.is_none() {
            attempt.pause_until_ns = Some(now.monotonic_ns + nanoseconds(PROPOSE_PAUSE));
            return;
        }
        let denial = match attempt.asked {
            Asked::Entry(_) => Denial::no_entry(why),
            Asked::Read => Denial::no_read(why),
        };
        let waiter = self.attempts.remove(&ticket).and_then(|attempt| attempt.waiter);
        self.fail(waiter, denial);
    }
}

#[cfg(test)]
mod tests;
