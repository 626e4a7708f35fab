//! A metanode without threads, sockets or clocks: a value that is handed events and times and
//! says what it wants done. It runs the same async code as [`holdfast_metanode::Metanode`], on a platform of its own.
//!
//! A process that dies is a value that is dropped. A caller hands events to [`SteppedMetanode::handle`] and calls
//! [`SteppedMetanode::turn`] while there is work, and [`SteppedMetanode::synced`] when a disk would have synced. A sleep ends with
//! the first call after its time. What the real one keeps in its file of neighbours is the caller's to keep.

use crate::disk::replicas_of;
use crate::empty_table::empty_table;
use crate::scenario::Scenario;
use executor::Task;
use holdfast_common::limits::PROTOCOL_LEVEL;
use holdfast_common::{NodeId, RaftGroupId, SessionId, VolumeId};
use holdfast_consensus::{DamagedFile, GroupStatus, LogFailed, NodeConfig, OpenError, SteppedNode, Turn};
use holdfast_metanode::Sabotage;
use holdfast_metanode::platform::{Platform, within};
use holdfast_metanode::{Context, Known, Reporter, Reporting, Starts, TableMachine};
use holdfast_metanode::{leading, orders, requests, volume_of};
use holdfast_proto::metanode::Neighbours;
use holdfast_storage::Directory;
use holdfast_table::{FEATURE_LEVEL, Table};
use platform::SteppedPlatform;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
pub(crate) use types::{Answer, Event, MetanodeOptions, Now, Output, Question};

mod credentials;
mod executor;
mod platform;
#[cfg(test)]
mod tests;
mod types;

/// Pause before a heartbeat that the volume manager waits for.
const URGENT_PAUSE_MS: u64 = 100;

/// A metanode that its caller steps.
pub(crate) struct SteppedMetanode {
    context: Arc<Context<SteppedPlatform>>,
    platform: SteppedPlatform,
    starts: Starts,
    features: Scenario,
    /// Tasks of the requests that are not answered yet, by ticket.
    requests: BTreeMap<u64, Arc<Task>>,
    sabotage: Sabotage,
    refused: bool,
}

impl Drop for SteppedMetanode {
    /// The tasks and the platform own each other.
    fn drop(&mut self) {
        self.platform.executor.clear();
    }
}

impl SteppedMetanode {
    /// Opens log and tables, as a start of the process does.
    ///
    /// # Errors
    /// See [`OpenError`].
    pub(crate) fn open(
        options: MetanodeOptions,
        log: Arc<dyn Directory>,
        snapshots: Arc<dyn Directory>,
    ) -> Result<Self, OpenError> {
        let MetanodeOptions { cluster, node, generation, secret, patience, sabotage, features, volume, .. } = options;
        let (sabotage, table_bug) = (sabotage.metanode(), sabotage.table());
        assert!(patience.is_ordered(), "times out of order: {patience:?}");
        let reporter = Reporter { cluster, node, generation, feature_level: FEATURE_LEVEL };
        let consensus = NodeConfig { node, ..options.consensus };
        // Tables cross these sizes during a run, and a restart may change the format in either direction.
        let paged_bytes_min = [256, 256, 1024, 16 << 10, u64::MAX][(consensus.seed % 5) as usize];
        let make = move |group| {
            let features = if volume_of(group) == volume { features } else { Scenario::default() };
            empty_table(features, table_bug).paged_from(paged_bytes_min)
        };
        let node = SteppedNode::open(consensus, log, snapshots, make)?;
        let (groups, platform) = (node.groups(), SteppedPlatform::new(node, generation));
        let context = Arc::new(Context::new(platform.clone(), reporter, secret, patience, sabotage));
        groups.into_iter().for_each(|group| leading::host(&context, group));
        context.platform.spawn(leading::supervise(Arc::clone(&context)));
        platform.spawn(send_heartbeats(Arc::clone(&context), options.heartbeat_interval_ms));
        Ok(Self {
            context,
            platform,
            starts: Starts::sabotaged(sabotage),
            features,
            requests: BTreeMap::new(),
            sabotage,
            refused: false,
        })
    }

    /// Record that the real one keeps in its file of neighbours.
    pub(crate) fn neighbours(&self) -> Neighbours {
        self.platform.known(Known::record)
    }

    /// Knows again what a former life kept, before its first heartbeat.
    pub(crate) fn recall(&mut self, neighbours: Neighbours) {
        *self.platform.known.write() = Known::recalled(neighbours);
    }

    /// See [`requests::relay_target`].
    pub(crate) fn relay_target(&self, volume: VolumeId, unreached: &[u64]) -> Option<NodeId> {
        (!self.refused && !unreached.is_empty()).then(|| requests::relay_target(&self.context, volume, unreached))?
    }

    /// See [`requests::check_own_paths`].
    pub(crate) fn check_own_paths(&self, volume: VolumeId) {
        requests::check_own_paths(&self.context, volume);
    }

    /// Takes an event in. What follows from it comes with the next [`Self::turn`].
    pub(crate) fn handle(&mut self, now: Now, event: Event) {
        if self.refused {
            return;
        }
        let (context, peer) = (Arc::clone(&self.context), self.peer_of(&event));
        match event {
            Event::Tick => self.platform.node().tick(),
            Event::Mutate { ticket, request } => self.serve(ticket, async move {
                Output::Mutated { ticket, response: requests::mutate(&context, request, &peer, PROTOCOL_LEVEL).await }
            }),
            Event::Read { ticket, request } => self.serve(ticket, async move {
                Output::Read {
                    ticket,
                    response: Box::new(requests::read(&context, request, &peer, PROTOCOL_LEVEL).await),
                }
            }),
            Event::GiveUp { ticket } => self.requests.remove(&ticket).iter().for_each(|task| task.abort()),
            Event::Raft { from, generation, message } => {
                if self.starts.is_current(from, generation) {
                    self.platform.node().deliver(from, message);
                }
            }
            Event::Snapshot { from, generation, message, bytes } => {
                let (group, mut node) = (message.group, self.platform.node());
                let accepted = self.starts.is_current(from, generation)
                    && node.status(group).is_some()
                    && node.deliver_snapshot(from, message, &bytes);
                self.platform.outputs.lock().push(Output::SnapshotTaken { from, group, accepted });
            }
            Event::SnapshotReported { to, group, ok } => self.platform.node().report_snapshot(group, to, ok),
            Event::Refused => self.refused = self.sabotage != Sabotage::RefusedServesOn,
            Event::Answered { ticket, answer } => self.platform.questions.answer(&ticket, answer),
        }
        self.advance(now);
    }

    /// Lets time pass: runs the tasks until all of them wait.
    pub(crate) fn advance(&mut self, now: Now) {
        if !self.refused {
            self.platform.set_time(now);
            self.platform.executor.run();
        }
    }

    /// Whether [`Self::turn`] would do or say anything.
    #[cfg(test)]
    pub(crate) fn has_work(&self) -> bool {
        !self.refused && (self.platform.node().has_work() || !self.platform.outputs.lock().is_empty())
    }

    /// Whether [`Self::synced`] is due.
    pub(crate) fn is_syncing(&self) -> bool {
        self.platform.node().is_syncing()
    }

    /// Whether the log failed: the process would stop.
    pub(crate) fn is_failed(&self) -> bool {
        self.platform.node().is_failed()
    }

    /// A turn of consensus, and everything that follows from it.
    ///
    /// # Errors
    /// The log failed: the process would stop.
    pub(crate) fn turn(&mut self, now: Now) -> Result<Vec<Output>, LogFailed> {
        self.step(now, |node| node.turn(now.boottime_ns))
    }

    /// Syncs the log, and everything that follows from it.
    ///
    /// # Errors
    /// The log failed: the process would stop.
    pub(crate) fn synced(&mut self, now: Now) -> Result<Vec<Output>, LogFailed> {
        self.step(now, SteppedNode::synced)
    }

    /// Does one job that the threads of a node would do, as [`SteppedNode::write_snapshot`]. False if there is none.
    pub(crate) fn write_snapshot(&mut self) -> bool {
        self.platform.node().write_snapshot()
    }

    /// Jobs that wait for [`Self::write_snapshot`].
    pub(crate) fn jobs(&self) -> usize {
        self.platform.node().jobs()
    }

    /// While held, creates that open their inode are not answered, and everything else goes on: in a server, the task of a request
    /// may be scheduled long after its entry was applied.
    pub(crate) fn hold_creates(&mut self, holds: bool) {
        self.platform.holds_creates.send_replace(holds);
    }

    /// The volumes of which this node has a replica.
    pub(crate) fn volumes(&self) -> Vec<VolumeId> {
        self.platform.node().groups().into_iter().map(volume_of).collect()
    }

    /// The standing of all its replicas.
    pub(crate) fn replicas(&self) -> BTreeMap<RaftGroupId, GroupStatus> {
        replicas_of(&self.platform.node())
    }

    /// See [`SteppedNode::scrub`].
    pub(crate) fn scrub(&mut self) -> Vec<DamagedFile> {
        self.platform.node().scrub()
    }

    /// Standing of this node's replica of a volume's table.
    pub(crate) fn status(&self, volume: VolumeId) -> Option<GroupStatus> {
        let group = self.group(volume)?;
        self.platform.node().status(group)
    }

    /// Reads this node's replica of a volume's table. `look` must not use this metanode.
    pub(crate) fn table<T>(&self, volume: VolumeId, look: impl FnOnce(&Table) -> T) -> Option<T> {
        let group = self.group(volume)?;
        self.platform.node().state(group).map(|machine| look(machine.table()))
    }

    pub(crate) fn suspended(&self, volume: VolumeId) -> Vec<SessionId> {
        self.context.suspended(volume)
    }

    pub(crate) fn stalled(&self, volume: VolumeId) -> Vec<SessionId> {
        self.context.stalled(volume)
    }

    /// Sessions of a table that are renewed no more, because they have left a recall unanswered (R20).
    pub(crate) fn shunned(&self, volume: VolumeId) -> BTreeSet<SessionId> {
        self.context.shunned(volume)
    }

    /// Whether the leader of a table is putting badly split files in order.
    pub(crate) fn is_ordering(&self, volume: VolumeId) -> bool {
        self.context.is_ordering(volume)
    }

    fn group(&self, volume: VolumeId) -> Option<RaftGroupId> {
        self.platform.node().groups().into_iter().find(|group| volume_of(*group) == volume)
    }

    fn serve(&mut self, ticket: u64, answering: impl Future<Output = Output> + Send + 'static) {
        let platform = self.platform.clone();
        let task = self.platform.spawn(async move {
            let output = answering.await;
            platform.outputs.lock().push(output);
        });
        self.requests.insert(ticket, task);
    }

    fn step(
        &mut self,
        now: Now,
        step: impl FnOnce(&mut SteppedNode<TableMachine>) -> Result<Turn, LogFailed>,
    ) -> Result<Vec<Output>, LogFailed> {
        if self.refused {
            return Ok(Vec::new());
        }
        self.advance(now);
        let turn = step(&mut self.platform.node())?;
        self.follow(turn);
        self.platform.executor.run();
        let outputs = std::mem::take(&mut *self.platform.outputs.lock());
        for output in &outputs {
            if let Output::Mutated { ticket, .. } | Output::Read { ticket, .. } = output {
                self.requests.remove(ticket);
            }
        }
        Ok(outputs)
    }

    /// Puts out what a turn of consensus has for the caller, and wakes the tasks that waited for it.
    fn follow(&self, turn: Turn) {
        let (platform, mut outputs) = (&self.platform, self.platform.outputs.lock());
        outputs.extend(turn.messages.into_iter().map(|(to, messages)| Output::Raft { to, messages }));
        outputs.extend(turn.snapshots.into_iter().map(Output::Snapshot));
        outputs.extend(turn.installed.into_iter().map(|(group, _)| Output::Installed { volume: volume_of(group) }));
        for (group, index, command) in turn.applied {
            outputs.push(Output::Applied { volume: volume_of(group), index, command });
        }
        for (group, reason) in turn.broken {
            outputs.push(Output::Broken { volume: volume_of(group), reason });
        }
        turn.proposals.into_iter().for_each(|(ticket, outcome)| platform.proposals.answer(&ticket, outcome));
        turn.reads.into_iter().for_each(|(ticket, outcome)| platform.reads.answer(&ticket, outcome));
        turn.created.iter().chain(&turn.dropped).for_each(|group| platform.changes.answer(group, ()));
        platform.publish();
    }
}

/// Sends a heartbeat in each interval, and sooner if the volume manager waits for one.
async fn send_heartbeats(context: Arc<Context<SteppedPlatform>>, interval_ms: u64) {
    let (platform, mut reporting) = (&context.platform, Reporting::default());
    loop {
        let due_ms = platform.now_ms() + interval_ms;
        let request = orders::report(&context, &mut reporting, None, Duration::from_millis(interval_ms));
        if let Some(Answer::Heartbeat(response)) = platform.ask(Question::Heartbeat(request)).await {
            orders::obey(&context, response, &mut reporting).await;
        }
        let pause_ms = if reporting.is_urgent() { URGENT_PAUSE_MS } else { due_ms.saturating_sub(platform.now_ms()) };
        within(platform, Duration::from_millis(pause_ms), context.report.notified()).await;
    }
}
