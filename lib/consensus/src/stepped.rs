//! The Raft groups of a node without threads, sockets or clocks: a value that is handed messages and times and says
//! what it wants to send. It shares every decision with [`crate::Node`]; for simulations of whole clusters.
//!
//! A process that dies is a value that is dropped. What a [`Turn`] wants sent may get lost; the rest of it has happened.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use holdfast_common::{LogIndex, NodeId, RaftGroupId};
use holdfast_storage::Directory;

use crate::config::NodeConfig;
use crate::core::effects::Effects;
use crate::health::LogHealth;
use crate::log::{Log, LogFailed};
use crate::machine::StateMachine;
use crate::members::Founding;
use crate::outbox::GroupMessage;
use crate::queue::TURN_BYTES_MAX;
use crate::room::Room;
use crate::scrub::{DamagedFile, Needed};
use crate::status::{GroupError, GroupStatus, OpenError, ProposeError, ReadError};
use crate::stop::StopReason;
use crate::turn::{Advice, Input, NodeCore};
use crate::{opening, order};
use site::{Held, Job, SteppedSite};

mod site;
#[cfg(test)]
mod tests;

/// A snapshot to ship, for [`SteppedNode::deliver_snapshot`] at the other end.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotOut {
    /// Node that it is for.
    pub to: NodeId,
    /// Message that goes with the file.
    pub message: GroupMessage,
    /// Content of the file.
    pub bytes: Vec<u8>,
}

/// Outcome of a turn, to be performed in the order of its fields.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Turn {
    /// The log is being written: [`SteppedNode::synced`] is due.
    pub syncing: bool,
    /// To be sent, by node.
    pub messages: Vec<(NodeId, Vec<GroupMessage>)>,
    /// To be shipped; the outcome goes to [`SteppedNode::report_snapshot`].
    pub snapshots: Vec<SnapshotOut>,
    /// Groups whose state is now a snapshot of the leader: (group, index).
    pub installed: Vec<(RaftGroupId, LogIndex)>,
    /// Commands that were applied: (group, index, command). An empty one is a leader's mark or a proposal without bytes.
    pub applied: Vec<(RaftGroupId, LogIndex, Bytes)>,
    /// Answers by ticket.
    pub proposals: Vec<(u64, Result<Bytes, ProposeError>)>,
    /// Raft groups that stopped on this node, and why.
    pub broken: Vec<(RaftGroupId, StopReason)>,
    /// Reads by ticket: those allowed may look at [`SteppedNode::state`] now.
    pub reads: Vec<(u64, Result<(), ReadError>)>,
    /// Raft groups whose creation is durable.
    pub created: Vec<RaftGroupId>,
    /// Raft groups whose drop is durable.
    pub dropped: Vec<RaftGroupId>,
}

impl Turn {
    fn says_nothing(&self) -> bool {
        *self == Self { syncing: self.syncing, ..Self::default() }
    }
}

/// A Raft group to be made or dropped in the next turn.
enum Control {
    Create { group: RaftGroupId, founding: Founding },
    Drop { group: RaftGroupId },
}

/// The Raft groups of a node, driven by its caller. All times are of one clock of the node, which counts from anywhere,
/// never goes back and need not run at the rate of others, within a tenth.
pub struct SteppedNode<S> {
    core: NodeCore<u64, u64>,
    log: Log,
    room: Room,
    site: SteppedSite<S>,
    make: Box<dyn Fn(RaftGroupId) -> S + Send>,
    controls: VecDeque<Control>,
    ticked: bool,
    /// A tick has passed, and the log was not yet free for its upkeep.
    is_upkeep_due: bool,
    /// Outcome of the write whose sync is due.
    appended: Result<(), LogFailed>,
    /// Groups whose creation or drop is under way.
    created: Vec<RaftGroupId>,
    /// Each with the first file number that belongs to a later replica.
    dropped: Vec<(RaftGroupId, u64)>,
    command_bytes_max: usize,
}

impl<S: StateMachine> SteppedNode<S> {
    /// Replays log and snapshots and resumes all groups found. `make` makes the empty state machine of a group.
    ///
    /// # Errors
    /// See [`OpenError`]: nothing has voted or answered then.
    pub fn open(
        options: NodeConfig,
        log: Arc<dyn Directory>,
        snapshots: Arc<dyn Directory>,
        make: impl Fn(RaftGroupId) -> S + Send + 'static,
    ) -> Result<Self, OpenError> {
        let opened = opening::open(log, &snapshots, options.log_options(), &make, 1)?;
        let held = opened.states.into_iter().map(|(group, state)| (group, Held::new(state, true)));
        let mut site = SteppedSite::new(snapshots, Arc::clone(&opened.reserve), held.collect(), options.sabotage);
        let core = NodeCore::new(options.core_options(), opened.groups, opened.next_file);
        for (group, held) in &mut site.groups {
            (held.status, held.lease_until_ns) = core.status(*group).unwrap_or_default();
        }
        Ok(Self {
            core,
            log: opened.log,
            room: Room::new(opened.reserve, options.segment_bytes),
            site,
            make: Box::new(make),
            controls: VecDeque::new(),
            ticked: false,
            is_upkeep_due: false,
            appended: Ok(()),
            created: Vec::new(),
            dropped: Vec::new(),
            command_bytes_max: options.command_bytes_max(),
        })
    }

    /// Creates this node's replica of a group in the next turn; durable when a [`Turn`] names it. Creating it again does
    /// nothing.
    ///
    /// # Errors
    /// See [`GroupError`].
    pub fn create_group(&mut self, group: RaftGroupId, founding: Founding) -> Result<(), GroupError> {
        if self.core.may_create(group, &founding)? {
            self.controls.push_back(Control::Create { group, founding });
        }
        Ok(())
    }

    /// Queues advice for the next turn.
    pub fn advise(&mut self, group: RaftGroupId, advice: Advice) {
        self.site.inbox.push_back(Input::Advice(group, advice));
    }

    /// The state machine, for changes of its representation.
    pub fn state_mut(&mut self, group: RaftGroupId) -> Option<&mut S> {
        self.site.groups.get_mut(&group).map(|held| &mut held.state)
    }

    /// Drops this node's replica of a group in the next turn, with its snapshots; durable when a [`Turn`] names it.
    pub fn drop_group(&mut self, group: RaftGroupId) {
        self.controls.push_back(Control::Drop { group });
    }

    /// Proposes a command. Every ticket is answered once, by a later [`Turn`], unless this value is dropped before.
    pub fn propose(&mut self, group: RaftGroupId, command: Bytes, ticket: u64) {
        if command.len() > self.command_bytes_max {
            self.site.out.proposals.push((ticket, Err(ProposeError::TooLarge)));
        } else {
            let frees = !self.core.is_tight() || S::frees(&command);
            self.site.inbox.push_back(Input::Propose { group, command, ticket, frees });
        }
    }

    /// Asks to read everything acknowledged before this call. Under the leader's lease that is allowed at once, and the next
    /// [`Turn`] says so, even one under a sync; true says it right away.
    pub fn read(&mut self, now_ns: u64, group: RaftGroupId, ticket: u64) -> bool {
        let leased = now_ns < self.site.lease_until_ns(group);
        if leased {
            self.site.out.reads.push((ticket, Ok(())));
        } else {
            self.site.inbox.push_back(Input::Read { group, ticket });
        }
        leased
    }

    /// Takes a message of another node in.
    pub fn deliver(&mut self, from: NodeId, message: GroupMessage) {
        self.site.inbox.push_back(Input::Message { from, group: message.group, bytes: message.bytes });
    }

    /// Takes a snapshot of another node in: writes, verifies and restores it. One that is damaged or cannot be written is
    /// dropped. Returns false if it was refused for lack of space, which its sender would hear.
    pub fn deliver_snapshot(&mut self, from: NodeId, message: GroupMessage, bytes: &[u8]) -> bool {
        let (group, claim) = (message.group, self.site.reserve.admit(bytes.len() as u64));
        self.site.inbox.push_back(Input::SnapshotOffered { group, shortfall: claim.as_ref().err().copied() });
        let Ok(_claim) = claim else { return false };
        let file = self.core.reserve_file();
        match self.site.receive(group, file, bytes, (self.make)(group)) {
            Ok(mark) => {
                self.site.inbox.push_back(Input::SnapshotDelivered { from, group, bytes: message.bytes, mark });
            }
            Err(error) => {
                tracing::warn!(%group, %from, %error, "a snapshot from another node was dropped");
                self.site.remove_file(group, file);
            }
        }
        true
    }

    /// Says whether a snapshot of a [`Turn`] arrived.
    pub fn report_snapshot(&mut self, group: RaftGroupId, to: NodeId, ok: bool) {
        self.site.inbox.push_back(Input::SnapshotReported { group, to, ok });
    }

    /// Lets a tick pass in the next turn. Ticks that were missed are not made up for: an election timeout must never pass
    /// faster than real time.
    pub fn tick(&mut self) {
        self.ticked = true;
    }

    /// Whether [`Self::turn`] would do or say anything.
    #[must_use]
    pub fn has_work(&self) -> bool {
        let has_inputs = self.ticked || !self.site.inbox.is_empty();
        (has_inputs && !self.core.is_paused()) || self.has_chores() || !self.site.out.says_nothing()
    }

    /// Whether work that needs the log between two writes can be done now.
    fn has_chores(&self) -> bool {
        (self.is_upkeep_due && !self.is_syncing()) || (!self.controls.is_empty() && self.core.takes_controls())
    }

    /// Whether [`Self::synced`] is due.
    #[must_use]
    pub fn is_syncing(&self) -> bool {
        self.core.is_writing()
    }

    /// Whether the write waits, because the log's disk is full or no file descriptor is left: [`Self::synced`] tries again, best a
    /// tick later.
    #[must_use]
    pub fn waits_to_write(&self) -> bool {
        self.log.lack().is_some()
    }

    /// Whether the log failed, also in a call that did not say so: the process would stop.
    #[must_use]
    pub fn is_failed(&self) -> bool {
        self.log.check().is_err()
    }

    /// Takes what waits, steps, performs what may happen now, and begins a write unless a sync is under way. If that sync
    /// takes too long, or too much waits for it, only reads under the lease go on. `now_ns` is read at the call.
    ///
    /// # Errors
    /// [`LogFailed`] if the log failed in an earlier call. A write that fails in this call is told by [`Self::synced`], so
    /// that nothing which happened before it gets lost.
    pub fn turn(&mut self, now_ns: u64) -> Result<Turn, LogFailed> {
        self.log.check()?;
        if !self.core.is_paused() {
            if self.core.takes_controls() {
                self.take_controls();
            }
            let mut inputs = self.take_inputs();
            if std::mem::take(&mut self.ticked) {
                inputs.push(Input::Tick);
                self.is_upkeep_due = true;
            }
            if !self.is_syncing() {
                if std::mem::take(&mut self.is_upkeep_due) {
                    self.room.tend(&mut self.core, &mut self.log)?;
                    order::carry_forward(&mut self.core, &self.log);
                }
                self.room.watch_log(&mut self.core, &self.log);
            }
            let effects = self.core.step(now_ns, inputs);
            self.perform(effects);
            self.write();
        }
        Ok(self.told())
    }

    /// Syncs the log and performs what that allows, unless it waits to write. Another sync may be due then.
    ///
    /// # Errors
    /// [`LogFailed`] if the log could not be written or synced: this value is of no use any more, and the process would stop.
    pub fn synced(&mut self) -> Result<Turn, LogFailed> {
        if self.is_syncing() {
            let appended = std::mem::replace(&mut self.appended, Ok(())).and_then(|()| self.log.try_again());
            let synced = appended.and_then(|()| self.log.sync_if_possible());
            if let Err(error) = &synced {
                self.site.stop_all(&error.into());
            }
            if !synced? {
                return Ok(self.told());
            }
            self.room.watch_log(&mut self.core, &self.log);
            let effects = self.core.persisted();
            self.perform(effects);
            // Otherwise the next turn begins the write.
            if !self.has_chores() {
                self.write();
            }
        }
        Ok(self.told())
    }

    /// Does one job that the threads of a node would do: writes a frozen state, removes its files, or serves a backlog. False if there is
    /// none. Jobs wait until this is called.
    pub fn write_snapshot(&mut self) -> bool {
        self.site.do_job()
    }

    /// Verifies on the disk what a restart would rely on, and has written again what is damaged: see [`crate::Node::scrub`].
    pub fn scrub(&mut self) -> Vec<DamagedFile> {
        let found =
            Needed::of(&self.core, &self.log).verify(self.log.disk(), &*self.site.snapshots, &self.site.reserve.pages);
        found.replace(&mut self.core, &mut self.log)
    }

    /// Jobs that wait for [`Self::write_snapshot`].
    #[must_use]
    pub fn jobs(&self) -> usize {
        self.site.jobs.len()
    }

    /// See [`crate::Node::log_health`].
    #[must_use]
    pub fn log_health(&self) -> LogHealth {
        self.site.reserve.health.read(|group| self.site.groups.contains_key(group))
    }

    /// State machine of a Raft group.
    #[must_use]
    pub fn state(&self, group: RaftGroupId) -> Option<&S> {
        self.site.known(group).map(|held| &held.state)
    }

    /// This replica's view of its Raft group.
    #[must_use]
    pub fn status(&self, group: RaftGroupId) -> Option<GroupStatus> {
        self.site.known(group).map(|held| held.status.clone())
    }

    /// Until when reads of a group go ahead without asking anybody.
    #[cfg(test)]
    pub(crate) fn lease_until_ns(&self, group: RaftGroupId) -> u64 {
        self.site.lease_until_ns(group)
    }

    /// Ids of the Raft groups of this node, ascending.
    #[must_use]
    pub fn groups(&self) -> Vec<RaftGroupId> {
        self.site.groups.iter().filter(|(_, held)| held.is_durable).map(|(group, _)| *group).collect()
    }

    fn take_controls(&mut self) {
        for control in std::mem::take(&mut self.controls) {
            match control {
                Control::Create { group, founding } => {
                    // An error is of a group that was made with other voters since it was asked for; that one stands.
                    if let Ok(true) = self.core.create(group, &founding) {
                        self.site.groups.insert(group, Held::new((self.make)(group), false));
                        self.created.push(group);
                    }
                }
                Control::Drop { group } => {
                    if self.core.drop_group(group) {
                        self.created.retain(|created| *created != group);
                        self.dropped.push((group, self.core.reserve_file()));
                    }
                }
            }
        }
    }

    /// Takes the inputs of one turn, as many as a node's queue gives at once.
    fn take_inputs(&mut self) -> Vec<Input<u64, u64>> {
        let (mut inputs, mut bytes) = (Vec::new(), 0);
        while bytes < TURN_BYTES_MAX
            && let Some(input) = self.site.inbox.pop_front()
        {
            bytes += input.payload_bytes();
            inputs.push(input);
        }
        inputs
    }

    fn perform(&mut self, effects: Effects<u64, u64>) {
        order::perform(&mut self.core, &mut self.site, effects);
        if self.core.takes_controls() {
            self.conclude();
        }
    }

    fn write(&mut self) {
        let Some(records) = self.core.begin_write() else { return };
        self.appended = self.log.append(records);
        if let Err(error) = &self.appended {
            self.site.stop_all(&error.into());
        }
    }

    /// Makes durable creations and drops known.
    fn conclude(&mut self) {
        for group in std::mem::take(&mut self.created) {
            if let Some(held) = self.site.groups.get_mut(&group) {
                held.is_durable = true;
                self.site.out.created.push(group);
            }
        }
        for (group, below) in std::mem::take(&mut self.dropped) {
            self.site.groups.remove(&group);
            self.site.jobs.push_back(Job::RemoveGroup { group, below });
            self.site.out.dropped.push(group);
        }
    }

    fn told(&mut self) -> Turn {
        Turn { syncing: self.is_syncing(), ..std::mem::take(&mut self.site.out) }
    }
}
