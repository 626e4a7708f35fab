//! All Raft groups of a node as one sans-IO core: a turn takes inputs, and says what to do and what to write.
//! Turns go on while the log is written. Pure; driven by `driver` and by the simulation alike.

use holdfast_common::{LogIndex, NodeId, RaftGroupId, Term};
use std::collections::{BTreeMap, BTreeSet};
use std::panic::{AssertUnwindSafe, catch_unwind};

use bytes::Bytes;

use crate::core::backlog::Outcome;
use crate::core::effects::Effects;
use crate::core::space::Space;
use crate::core::{CoreOptions, GroupCore};
use crate::log::record::{GroupState, HardState, Record, SnapshotMark};
use crate::log::replay::Replayed;
use crate::members::{Founding, Plan};
use crate::sabotage::Sabotage;
use crate::shortfall::Shortfall;
use crate::status::{GroupError, GroupStatus, ProposeError, ReadError, Unapplied};
use crate::stop::{Panicked, StopReason};
use replicas::Replicas;
use space::Refusal;
use writes::Writes;

mod replicas;
mod retention;
mod space;
pub(crate) mod writes;

/// Most live entries of one Raft group that are written again when it pins the log; one with more is snapshot instead.
const CARRY_BYTES_MAX: u64 = 256 << 10;
/// Most Raft groups carried forward in one turn.
const CARRY_GROUPS_MAX: usize = 16;

/// A wish about a Raft group. It gets no answer.
#[derive(Debug)]
pub enum Advice {
    /// Says which voters this Raft group shall have. To be said to all of its replicas, again and again: whoever leads sees to it, as far as those who
    /// are to come answer. How far that is says [`GroupStatus::members`]. An older plan than one that was said before is ignored.
    Want(Plan),
    /// Says that nothing is left to do for this Raft group, as of the state that had applied this index. If this replica leads, and nothing has come since,
    /// the group sleeps: it costs nothing, and notices nothing, until somebody brings something to one of its replicas, or [wakes](Self::Wake) it.
    /// Every voter must have all entries, except those of the listed nodes, which are absent: the caller wakes the group when one of them returns.
    Rest(LogIndex, Vec<NodeId>),
    /// Wakes the Raft group if it sleeps. A replica that does not lead then finds out whether its leader lives. Proposals, reads and messages need no
    /// such advice. It is also queued for a group that seems to be awake, because a [`Self::Rest`] may be on its way.
    Wake,
    /// Like [`Self::Wake`], for background work: if many groups are to wake, they take turns.
    WakeSoon,
    /// Passes leadership on to the voter of another node, once that has kept up for two seconds. Nothing happens if this replica does not lead, if
    /// voters are changing, or if the other one does not keep up.
    HandOver(NodeId),
    /// The same, for a leader that cannot serve: the other voter only has to answer.
    Yield(NodeId),
}

/// One input of a node.
pub(crate) enum Input<P, R> {
    Tick,
    Propose {
        group: RaftGroupId,
        command: Bytes,
        ticket: P,
        /// Whether it is taken on a full disk; only asked for there.
        frees: bool,
    },
    Read {
        group: RaftGroupId,
        ticket: R,
    },
    Message {
        from: NodeId,
        group: RaftGroupId,
        bytes: Bytes,
    },
    /// The leader began to send a snapshot, or it was refused.
    SnapshotOffered {
        group: RaftGroupId,
        shortfall: Option<Shortfall>,
    },
    /// A snapshot file arrived whole and is durable under its number.
    SnapshotDelivered {
        from: NodeId,
        group: RaftGroupId,
        bytes: Bytes,
        mark: SnapshotMark,
    },
    /// A freeze ended.
    SnapshotWritten {
        group: RaftGroupId,
        mark: SnapshotMark,
        ok: bool,
    },
    /// A file of a backlog was written or read.
    Backlog {
        group: RaftGroupId,
        file: u64,
        outcome: Outcome,
    },
    Advice(RaftGroupId, Advice),
    /// A snapshot's way to a follower ended.
    SnapshotReported {
        group: RaftGroupId,
        to: NodeId,
        ok: bool,
    },
}

impl<P, R> Input<P, R> {
    /// Bytes that it carries.
    pub(crate) fn payload_bytes(&self) -> usize {
        match self {
            Self::Propose { command: bytes, .. } | Self::Message { bytes, .. } => bytes.len(),
            _ => 0,
        }
    }

    /// The group that it is for; none for a tick.
    fn group(&self) -> Option<RaftGroupId> {
        match self {
            Self::Tick => None,
            Self::Propose { group, .. }
            | Self::Read { group, .. }
            | Self::Message { group, .. }
            | Self::SnapshotOffered { group, .. }
            | Self::SnapshotDelivered { group, .. }
            | Self::SnapshotWritten { group, .. }
            | Self::Backlog { group, .. }
            | Self::Advice(group, _)
            | Self::SnapshotReported { group, .. } => Some(*group),
        }
    }
}

/// The Raft groups of a node.
pub(crate) struct NodeCore<P, R> {
    options: CoreOptions,
    groups: Replicas<P, R>,
    /// Those that want a look in the next step, though nothing came for them.
    stirred: BTreeSet<RaftGroupId>,
    /// Those that may have a backlog.
    backlogged: BTreeSet<RaftGroupId>,
    /// Number of the next snapshot or backlog file.
    next_file: u64,
    /// Time at which this turn's inputs were taken.
    now: u64,
    writes: Writes<P, R>,
    space: Space,
    is_exhausted: bool,
    refusals: BTreeMap<RaftGroupId, Refusal>,
    out: Effects<P, R>,
}

impl<P, R> NodeCore<P, R> {
    /// Starts with the Raft groups as the log has them. `next_file` is above all snapshot files there are.
    pub(crate) fn new(options: CoreOptions, groups: BTreeMap<RaftGroupId, Replayed>, next_file: u64) -> Self {
        let groups = Replicas::resume(options, groups);
        let broken = groups.loaded().filter_map(|(id, core)| Some((id, core.stopped()?.clone()))).collect();
        let stirred = groups.loaded().map(|(id, _)| id).collect();
        Self {
            options,
            groups,
            stirred,
            backlogged: BTreeSet::new(),
            next_file,
            now: 0,
            writes: Writes::default(),
            space: Space::Ample,
            is_exhausted: false,
            refusals: BTreeMap::new(),
            out: Effects { broken, ..Effects::default() },
        }
    }

    /// The time until the next tick, relative to the configured one; at least 100.
    pub(crate) fn tick_percent(&self) -> u32 {
        self.groups.tick_percent()
    }

    /// Length of the longest snapshot that a group may have to write next, about.
    pub(crate) fn snapshot_bytes_max(&mut self) -> u64 {
        self.groups.snapshot_bytes_max()
    }

    /// Current snapshots of the groups that go on; those in the state they were created with have none.
    pub(crate) fn snapshots(&self) -> Vec<(RaftGroupId, SnapshotMark)> {
        self.groups.snapshots()
    }

    /// Has the snapshot of a group written anew if this file, which is damaged, is the current one. Says whether it is.
    pub(crate) fn replace_damaged(&mut self, group: RaftGroupId, file: u64) -> bool {
        self.stirred.insert(group);
        self.groups.load(group).is_some_and(|core| core.replace_damaged(file))
    }

    /// A number for a snapshot file that comes from elsewhere.
    pub(crate) fn reserve_file(&mut self) -> u64 {
        self.next_file += 1;
        self.next_file - 1
    }

    /// Says whether a replica may be made, and is not there.
    pub(crate) fn may_create(&mut self, group: RaftGroupId, founding: &Founding) -> Result<bool, GroupError> {
        let members = founding.members();
        if founding.founders.is_empty()
            || founding.founders.contains(&NodeId(0))
            || members.voters.len() != founding.founders.len()
        {
            return Err(GroupError::BadVoters);
        }
        let Some(core) = self.groups.load(group) else { return Ok(true) };
        let is_same = core.id().earlier_count() == founding.earlier_count
            && (core.members().plan > 0 || core.members().voters == members.voters);
        if is_same { Ok(false) } else { Err(GroupError::Exists(group)) }
    }

    /// Makes a replica, if [`Self::takes_controls`]. Says whether it was not there.
    pub(crate) fn create(&mut self, group: RaftGroupId, founding: &Founding) -> Result<bool, GroupError> {
        if !self.may_create(group, founding)? {
            return Ok(false);
        }
        let state = GroupState {
            hard: HardState::default(),
            snapshot: SnapshotMark::default(),
            installed: false,
            earlier_count: founding.earlier_count,
            members: founding.members(),
        };
        let replayed = Replayed { state, before: (LogIndex::ZERO, Term::ZERO), entries: Vec::new(), damage: None };
        let mut core = GroupCore::new(group, self.options, replayed, false);
        self.out.records.push(core.creation());
        self.groups.insert(group, core);
        self.stirred.insert(group);
        self.writes.add_control(group);
        Ok(true)
    }

    /// Drops a group, if [`Self::takes_controls`]. Says whether it was there.
    pub(crate) fn drop_group(&mut self, group: RaftGroupId) -> bool {
        let Some(mut core) = self.groups.remove(group) else { return false };
        core.stop(StopReason::Dropped, &mut self.out);
        self.writes.add_control(group);
        self.refusals.remove(&group);
        self.out.records.push(Record::Drop(group));
        true
    }

    /// Takes a turn's inputs. `now` is read after they were: they all came before it.
    pub(crate) fn step(&mut self, now: u64, inputs: Vec<Input<P, R>>) -> Effects<P, R> {
        self.now = now;
        let mut touched = std::mem::take(&mut self.stirred);
        // Before any input: a replica must have no output pending when it is unloaded.
        if inputs.iter().any(|input| matches!(input, Input::Tick)) {
            touched.extend(self.groups.unload_drowsy(!self.is_tight()));
        }
        let mut proposals: BTreeMap<RaftGroupId, Vec<(Bytes, P)>> = BTreeMap::new();
        let mut refused = Vec::new();
        for input in inputs {
            let Some(input) = self.admit(input) else { continue };
            match input {
                Input::Propose { group, command, ticket, frees } => {
                    // Whoever does not lead says so: the leader may have room.
                    let leads = self.groups.running(group).is_some_and(|core| core.leads());
                    let is_taken = frees && self.options.sabotage != Sabotage::FreeingRefused;
                    match self.is_tight() && !is_taken && leads {
                        true => refused.push((ticket, ProposeError::NoSpace)),
                        false => proposals.entry(group).or_default().push((command, ticket)),
                    }
                }
                Input::Tick => {
                    self.writes.tick();
                    for group in self.groups.take_waking() {
                        let wake = self.admit(Input::Advice(group, Advice::Wake));
                        touched.extend(wake.and_then(|wake| self.take(wake)));
                    }
                    let ticking = self.groups.awake.iter().copied().filter(|group| !self.groups.is_blocked(*group));
                    for group in ticking.collect::<Vec<_>>() {
                        touched.insert(group);
                        self.with(group, |core, _, _| core.tick(now));
                    }
                }
                other => touched.extend(self.take(other)),
            }
        }
        self.out.failed.append(&mut refused);
        // After the messages, so that proposals do not meet a leader that was just deposed.
        for (group, commands) in proposals {
            touched.insert(group);
            if self.groups.running(group).is_some() {
                self.with(group, |core, _, out| core.propose(now, commands, out));
            } else {
                self.out.failed.extend(commands.into_iter().map(|(_, ticket)| (ticket, ProposeError::Stopped)));
            }
        }
        let effects = self.collect(touched.clone());
        for group in touched {
            self.with(group, |core, _, _| core.fall_asleep(now));
            self.groups.note_awake(group);
        }
        effects
    }

    fn take(&mut self, input: Input<P, R>) -> Option<RaftGroupId> {
        let now = self.now;
        match input {
            Input::Read { group, ticket } => {
                if self.groups.running(group).is_some() {
                    self.with(group, |core, _, out| core.read(now, ticket, out));
                    return Some(group);
                }
                self.out.reads.push((group, ticket, Err(ReadError::Stopped)));
                None
            }
            Input::Message { from, group, bytes } => {
                let is_exhausted = self.is_exhausted;
                self.with(group, |core, _, out| {
                    if !(is_exhausted && core.declines(from.0, &bytes, out)) {
                        core.message(now, from.0, &bytes, out);
                    }
                })
            }
            Input::SnapshotOffered { group, shortfall } => {
                self.snapshot_offered(group, shortfall);
                None
            }
            Input::SnapshotDelivered { from, group, bytes, mark } => {
                let taken = self.with(group, |core, _, out| core.snapshot_delivered(from.0, &bytes, mark, out));
                if taken.is_none() {
                    self.out.removals.push((group, mark.file));
                }
                taken
            }
            Input::SnapshotWritten { group, mark, ok } => {
                let taken = self.with(group, |core, _, out| core.snapshot_written(now, mark, ok, out));
                if taken.is_none() {
                    self.out.removals.push((group, mark.file));
                }
                taken
            }
            Input::Advice(group, Advice::HandOver(to)) => {
                self.with(group, |core, _, out| core.hand_over_to(now, to, out))
            }
            Input::Advice(group, Advice::Yield(to)) => self.with(group, |core, _, out| core.yield_to(now, to, out)),
            Input::Advice(group, Advice::Want(plan)) => self.with(group, |core, _, out| core.want(now, plan, out)),
            Input::Advice(group, Advice::Rest(index, absent)) => {
                self.with(group, |core, _, out| core.rest(now, index, &absent, out))
            }
            Input::Advice(group, Advice::Wake) => self.with(group, |core, _, out| core.wake(now, out)),
            Input::Advice(group, Advice::WakeSoon) => {
                self.groups.wake_soon(group);
                None
            }
            Input::SnapshotReported { group, to, ok } => self.with(group, |core, _, _| core.snapshot_reported(to, ok)),
            Input::Backlog { group, file, outcome } => {
                self.with(group, |core, _, _| core.backlog_job_ended(file, outcome))
            }
            Input::Tick | Input::Propose { .. } => None,
        }
    }

    /// Lets groups write their state again, because they hold an old segment of the log. Returns those that cannot, whose
    /// records the log has to recall from its segments. A group that was dropped in this turn needs neither: written behind
    /// its drop it would be back after a restart.
    pub(crate) fn carry_forward(&mut self, groups: &[RaftGroupId]) -> Vec<RaftGroupId> {
        let (mut to_recall, bytes_max) = (Vec::new(), self.carry_bytes_max());
        for group in groups.iter().take(CARRY_GROUPS_MAX) {
            // A stopped group too: it must not hold the log for ever.
            let Some(core) = self.groups.load(*group) else { continue };
            let carried = core.carry_forward(bytes_max, &mut self.out);
            self.stirred.insert(*group);
            // The segments lack the records that wait for the next write.
            to_recall.extend((!carried && !self.writes.has_records_of(*group)).then_some(*group));
        }
        to_recall
    }

    fn collect(&mut self, touched: BTreeSet<RaftGroupId>) -> Effects<P, R> {
        let (now, space) = (self.now, self.space);
        for group in touched {
            let (mut has_backlog, mut awaits_write) = (false, false);
            self.with(group, |core, next_file, out| {
                core.collect(now, space, next_file, out);
                (has_backlog, awaits_write) = (core.has_backlog(), core.awaits_next_write());
            });
            self.backlogged.extend(has_backlog.then_some(group));
            self.writes.next_groups.extend(awaits_write.then_some(group));
        }
        for (group, reason) in std::mem::take(&mut self.out.broken) {
            if let Some(core) = self.groups.load(group) {
                core.stop(reason.clone(), &mut self.out);
            }
            self.out.broken.push((group, reason));
        }
        std::mem::take(&mut self.out)
    }

    /// Takes a group out on this node (R26); the others go on.
    pub(crate) fn stop(&mut self, group: RaftGroupId, reason: StopReason) {
        if let Some(core) = self.groups.running(group) {
            core.stop(reason.clone(), &mut self.out);
            self.out.broken.push((group, reason));
        }
    }

    /// Runs on a group that is there and not stopped. raft-rs panics when an invariant is broken, by a bug or by a peer
    /// that lost what it had acknowledged; that stops the group, not the node.
    fn with(
        &mut self,
        group: RaftGroupId,
        action: impl FnOnce(&mut GroupCore<P, R>, &mut u64, &mut Effects<P, R>),
    ) -> Option<RaftGroupId> {
        let core = self.groups.running(group)?;
        let (next_file, out) = (&mut self.next_file, &mut self.out);
        if let Err(panic) = catch_unwind(AssertUnwindSafe(|| action(core, next_file, out))) {
            core.distrust();
            self.stop(group, Panicked::of(&*panic).into());
        }
        Some(group)
    }

    /// `None` if the Raft group is not here, or stopped.
    pub(crate) fn unapplied(&mut self, group: RaftGroupId) -> Option<Unapplied> {
        self.groups.running(group).map(|core| core.unapplied())
    }

    pub(crate) fn status(&self, group: RaftGroupId) -> Option<(GroupStatus, u64)> {
        let (status, lease_until_ns) = self.groups.status(group)?;
        Some((GroupStatus { is_cramped: self.is_cramped(group), ..status }, lease_until_ns))
    }
}

#[cfg(test)]
mod tests;
