//! A metanode without threads, sockets or clocks: a value that is handed events and times and says what it wants done. It
//! shares every decision with [`crate::Metanode`]; for simulations of whole clusters.
//!
//! A process that dies is a value that is dropped. A caller hands events to [`SteppedMetanode::handle`] and calls
//! [`SteppedMetanode::turn`] while there is work, and [`SteppedMetanode::synced`] when a disk would have synced. What the real
//! one keeps in its file of neighbours is the caller's to keep.

use crate::core::collect;
use crate::core::known::Known;
use crate::core::led_term;
use crate::core::mutating;
use crate::core::reporting::{Reporter, Reporting};
use crate::core::starts::Starts;
use crate::machine::{TableMachine, volume_of};
use crate::sabotage::Sabotage;
use crate::table::{FEATURE_LEVEL, Table};
use answers::Held;
use bytes::Bytes;
use holdfast_common::{NodeId, RaftGroupId, SessionId, Term, VolumeId};
use holdfast_consensus::{
    GroupMessage, GroupStatus, LogFailed, OpenError, ReadError, Role, SteppedNode, SteppedOptions, Turn,
};
use holdfast_proto::control::VolumeDrop;
use holdfast_proto::metanode::Neighbours;
use holdfast_storage::Directory;
use requests::Asked;
use seat::{Seat, Work};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
pub use types::{Event, MetanodeOptions, Now, Output};

mod answers;
mod orders;
mod requests;
mod seat;
#[cfg(test)]
mod tests;
mod types;

/// Tickets of one start are told from those of others by what is above.
const TICKET_BITS: u32 = 40;

/// Purpose of an answer of consensus.
enum Waiting {
    Mutate {
        volume: VolumeId,
        term: Term,
        /// `None` once it was given up.
        ticket: Option<u64>,
        proposed: mutating::Proposed,
        refusal: Option<Bytes>,
    },
    /// A client's request, at its read barrier.
    Barrier(Box<Asked>),
    /// The leader's own work, of the term it was begun in.
    Own { volume: VolumeId, term: Term, work: Work },
}

/// A metanode that its caller steps.
pub struct SteppedMetanode {
    options: MetanodeOptions,
    node: SteppedNode<TableMachine>,
    known: Known,
    starts: Starts,
    seats: BTreeMap<VolumeId, Seat>,
    waiting: BTreeMap<u64, Waiting>,
    /// Requests that wait for leases.
    kept: Vec<Asked>,
    /// Of consensus, of requests for block groups and of deletions alike.
    next_ticket: u64,
    reporting: Reporting,
    /// A heartbeat was not answered yet.
    reported: bool,
    report_due_ms: u64,
    /// Replicas that are not durable yet.
    creating: BTreeSet<VolumeId>,
    /// Replicas whose drop is not durable yet, with the order; one that gives way to a later one has none.
    dropping: BTreeMap<VolumeId, Option<VolumeDrop>>,
    refused: bool,
    held: Held,
    outputs: Vec<Output>,
}

impl SteppedMetanode {
    /// Opens log and tables, as a start of the process does.
    ///
    /// # Errors
    /// See [`OpenError`].
    pub fn open(
        options: MetanodeOptions,
        log: Arc<dyn Directory>,
        snapshots: Arc<dyn Directory>,
    ) -> Result<Self, OpenError> {
        let (patience, sabotage) = (options.patience, options.sabotage);
        assert!(patience.is_ordered(), "times out of order: {patience:?}");
        let consensus = SteppedOptions { node: options.node, ..options.consensus };
        let node = SteppedNode::open(consensus, log, snapshots, move |_| TableMachine::sabotaged(sabotage))?;
        let seats =
            node.groups().into_iter().map(|group| (volume_of(group), Seat::new(group, patience, sabotage))).collect();
        // An answer that was meant for a former start must find nobody.
        let next_ticket = options.generation << TICKET_BITS;
        Ok(Self {
            options,
            node,
            known: Known::default(),
            starts: Starts::sabotaged(sabotage),
            seats,
            waiting: BTreeMap::new(),
            kept: Vec::new(),
            next_ticket,
            reporting: Reporting::default(),
            reported: false,
            report_due_ms: 0,
            creating: BTreeSet::new(),
            dropping: BTreeMap::new(),
            refused: false,
            held: Held::default(),
            outputs: Vec::new(),
        })
    }

    /// Record that the real one keeps in its file of neighbours.
    #[must_use]
    pub fn neighbours(&self) -> Neighbours {
        self.known.record()
    }

    /// Knows again what a former life kept, before its first heartbeat.
    pub fn recall(&mut self, neighbours: Neighbours) {
        self.known = Known::recalled(neighbours);
    }

    /// Takes an event in. What follows from it comes with the next [`Self::turn`].
    pub fn handle(&mut self, now: Now, event: Event) {
        if self.refused {
            return;
        }
        match event {
            Event::Tick => {
                self.node.tick();
                std::mem::take(&mut self.kept).into_iter().for_each(|asked| self.try_again(now, asked));
            }
            Event::Look => self.look(now),
            Event::Mutate { ticket, request } => self.mutate(now, ticket, request),
            Event::Read { ticket, request } => self.read(now, ticket, request),
            Event::GiveUp { ticket } => self.give_up(ticket),
            Event::Raft { from, generation, message } => {
                if self.starts.is_current(from, generation) {
                    self.node.deliver(from, message);
                }
            }
            Event::Snapshot { from, generation, message, bytes } => self.snapshot(from, generation, message, &bytes),
            Event::SnapshotReported { to, group, ok } => self.node.report_snapshot(group, to, ok),
            Event::Heartbeat(response) => self.heard(now, response),
            Event::Refused => self.refused = self.options.sabotage != Sabotage::RefusedServesOn,
            Event::Groups { ticket, groups } => self.own(now, ticket, |work| work.groups(groups)),
            Event::Deleted { ticket, answer } => self.own(now, ticket, |work| work.deleted(answer)),
            Event::FloorSet { ticket, answer } => {
                self.own(now, ticket, |work| work.compared(answer.map(collect::Answer::FloorSet)));
            }
            Event::Healed { ticket, answer } => self.own(now, ticket, |work| work.healed(answer)),
            Event::Listed { ticket, answer } => {
                self.own(now, ticket, |work| work.compared(answer.map(collect::Answer::Listed)));
            }
        }
    }

    /// Whether [`Self::turn`] would do or say anything.
    #[must_use]
    pub fn has_work(&self) -> bool {
        !self.refused && (self.node.has_work() || self.held.are_due() || !self.outputs.is_empty())
    }

    /// Whether [`Self::synced`] is due.
    #[must_use]
    pub fn is_syncing(&self) -> bool {
        self.node.is_syncing()
    }

    /// Whether the log failed: the process would stop.
    #[must_use]
    pub fn is_failed(&self) -> bool {
        self.node.is_failed()
    }

    /// A turn of consensus, and everything that follows from it.
    ///
    /// # Errors
    /// The log failed: the process would stop.
    pub fn turn(&mut self, now: Now) -> Result<Vec<Output>, LogFailed> {
        if self.refused {
            return Ok(Vec::new());
        }
        let turn = self.node.turn(now.boottime_ns)?;
        Ok(self.follow(now, turn))
    }

    /// Syncs the log, and everything that follows from it.
    ///
    /// # Errors
    /// The log failed: the process would stop.
    pub fn synced(&mut self, now: Now) -> Result<Vec<Output>, LogFailed> {
        if self.refused {
            return Ok(Vec::new());
        }
        let turn = self.node.synced()?;
        Ok(self.follow(now, turn))
    }

    /// Does one job that the threads of a node would do, as [`SteppedNode::write_snapshot`]. False if there is none.
    pub fn write_snapshot(&mut self) -> bool {
        self.node.write_snapshot()
    }

    /// Jobs that wait for [`Self::write_snapshot`].
    #[must_use]
    pub fn jobs(&self) -> usize {
        self.node.jobs()
    }

    /// The tables of this node, as its replicas have them.
    pub fn tables(&self) -> impl Iterator<Item = (VolumeId, &Table, GroupStatus)> {
        self.seats.keys().filter_map(|volume| {
            let status = self.node.status(self.group(*volume))?;
            Some((*volume, self.node.state(self.group(*volume))?.table(), status))
        })
    }

    /// Sessions of a table that are renewed no more, because they have left a recall unanswered (R20).
    pub fn shunned(&self, volume: VolumeId) -> impl Iterator<Item = SessionId> {
        self.seats.get(&volume).into_iter().flat_map(|seat| seat.attendance.shunned.iter().copied())
    }

    /// Whether the leader of a table is putting badly split files in order.
    #[must_use]
    pub fn is_ordering(&self, volume: VolumeId) -> bool {
        self.seats.get(&volume).is_some_and(|seat| seat.repacker.is_ordering())
    }

    fn look(&mut self, now: Now) {
        let now_ms = now.now_ms();
        for volume in self.seats.keys().copied().collect::<Vec<_>>() {
            let status = self.node.status(self.group(volume)).filter(|status| !status.is_asleep);
            let Some(term) = status.and_then(|status| led_term(&status).ok()) else {
                continue;
            };
            let Some(seat) = self.seats.get_mut(&volume) else { continue };
            let is_configured =
                self.node.state(seat.group).is_some_and(|state| state.table().configuration().is_some());
            let due = seat.look(term, now_ms, is_configured);
            if due.upkeep {
                let ticket = self.wait(Waiting::Own { volume, term, work: Work::Barrier });
                self.node.read(now.boottime_ns, self.group(volume), ticket);
            }
            if due.sweep {
                self.sweep(now, volume, term);
            }
            if due.collect {
                self.collect(now, volume, term);
            }
            if due.heal {
                self.heal(now, volume, term);
            }
            if due.repack {
                self.repack(now, volume, term);
            }
        }
        let due = self.reporting.is_urgent() || now_ms >= self.report_due_ms;
        if due && !self.reported {
            self.reported = true;
            self.report_due_ms = now_ms + self.options.heartbeat_interval_ms;
            let MetanodeOptions { cluster, node, generation, .. } = self.options;
            let wait_ms = u32::try_from(self.options.heartbeat_interval_ms).unwrap_or(0);
            let tables = self.reports();
            let request = self.reporting.request(
                Reporter { cluster, node, generation, feature_level: FEATURE_LEVEL },
                None,
                tables,
                wait_ms,
            );
            self.outputs.push(Output::Report(request));
        }
    }

    fn snapshot(&mut self, from: NodeId, generation: u64, message: GroupMessage, bytes: &[u8]) {
        let group = message.group;
        let accepted = self.starts.is_current(from, generation) && self.served(volume_of(group)).is_some();
        if accepted {
            self.node.deliver_snapshot(from, message, bytes);
        }
        self.outputs.push(Output::SnapshotTaken { from, group, accepted });
    }

    /// Everything that follows from a turn of consensus.
    fn follow(&mut self, now: Now, turn: Turn) -> Vec<Output> {
        let raft = |(to, messages)| Output::Raft { to, messages };
        self.outputs.extend(turn.messages.into_iter().map(raft));
        self.outputs.extend(turn.snapshots.into_iter().map(Output::Snapshot));
        for (group, index) in turn.installed {
            self.outputs.push(Output::Installed { volume: volume_of(group), index });
        }
        for (group, index, command) in turn.applied {
            self.outputs.push(Output::Applied { volume: volume_of(group), index, command });
        }
        for group in turn.created {
            self.creating.remove(&volume_of(group));
            self.seats
                .entry(volume_of(group))
                .or_insert_with(|| Seat::new(group, self.options.patience, self.options.sabotage));
        }
        self.answer_held(now);
        for (ticket, answer) in turn.proposals {
            self.proposed(now, ticket, answer);
        }
        for (group, reason) in turn.broken {
            self.outputs.push(Output::Broken { volume: volume_of(group), reason });
        }
        for (ticket, barrier) in turn.reads {
            self.read_allowed(now, ticket, barrier);
        }
        for volume in turn.dropped.into_iter().map(volume_of) {
            if let Some(order) = self.dropping.remove(&volume).flatten() {
                self.known.forget_table(volume);
                self.reporting.dropped(&order);
            }
        }
        self.try_stirred(now);
        std::mem::take(&mut self.outputs)
    }

    fn read_allowed(&mut self, now: Now, ticket: u64, barrier: Result<(), ReadError>) {
        match self.waiting.remove(&ticket) {
            Some(Waiting::Barrier(asked)) => self.attempt(now, *asked, barrier),
            Some(Waiting::Own { volume, term, work }) => self.barred(now, (volume, term), &work, barrier.is_ok()),
            Some(Waiting::Mutate { .. }) | None => {}
        }
    }

    /// The Raft group of a volume's table; one that is nowhere if the table is not here.
    fn group(&self, volume: VolumeId) -> RaftGroupId {
        self.seats.get(&volume).map_or(RaftGroupId(0), |seat| seat.group)
    }

    fn wait(&mut self, waiting: Waiting) -> u64 {
        self.next_ticket += 1;
        self.waiting.insert(self.next_ticket, waiting);
        self.next_ticket
    }

    /// Standing of a replica that serves. A request to another one than the leader's wakes it.
    fn served(&mut self, volume: VolumeId) -> Option<GroupStatus> {
        let status = self.seats.get(&volume).and_then(|_| self.node.status(self.group(volume)))?;
        if status.is_asleep && status.role != Role::Leader {
            self.node.wake(self.group(volume));
        }
        Some(status)
    }
}
