//! A metanode's process: its replica of the table, driven in turns, each of which may wait for a sync.

mod deposed;
mod identity;
mod questions;
mod relay;
mod stepped;

use holdfast_common::{LogIndex, NodeId, RaftGroupId, Random, VolumeId};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use holdfast_consensus::{DamagedFile, GroupStatus, Role as RaftRole};
use holdfast_proto::meta::read_request::Op;
use holdfast_proto::meta::{Code, mutation};
use holdfast_proto::volume::Manage;
use holdfast_proto::volume::manage::Change;
use holdfast_storage::SimulatedDisk;
use holdfast_table::{Table, frees};
use parking_lot::Mutex;

use deposed::DeposedReads;
pub(crate) use identity::MetanodeIdentity;
use identity::TICK;
use questions::Asked;
use stepped::{Event, Now, Output, SteppedMetanode};

use crate::clock::Times;
use crate::disk::{Waits, log_bytes_max, log_directories};
use crate::packet::{Packet, Request, Response};
use crate::role::{Moment, Role, Timer, Wish};
use crate::sabotage::Sabotage;
use crate::truth::{Stage, Truth};

/// Interval at which the answers to creates may be held.
const LOOK: Duration = Duration::from_millis(250);
/// Once in so many looks the answers to creates are held, for at most a round of upkeep and what follows from it.
const HOLDS_ONE_IN: u64 = 10;
const HOLD_MS_MAX: u64 = 700;
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(10);

/// A sign of life of a session.
#[derive(Clone, Copy, Debug)]
struct Sign {
    session: u64,
    /// When the process looked at it.
    came: u64,
    /// Other requests are answered even after the leader has decided on the session's expiry.
    keeps_alive: bool,
}

/// Whether the volume manager refused a start for good.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Refused {
    No,
    /// In this turn.
    Now,
    Before,
}

pub(crate) struct MetanodeRole {
    identity: MetanodeIdentity,
    node: SteppedMetanode,
    registered: bool,
    /// The volume manager refused this start for good.
    refused: Refused,
    looks: bool,
    waits: Waits,
    asked: BTreeMap<u64, Asked>,
    next_ticket: u64,
    /// Requests that it has relayed, until the truth is told.
    relayed_count: u64,
    /// Sessions of requests that came and were not answered yet: when they came, by call.
    sessions: BTreeMap<u64, Sign>,
    arrived: Vec<(u64, Sign)>,
    /// Calls that have to be served on a full disk (R29), and are not answered yet.
    freeing: BTreeSet<u64>,
    /// Inodes that sessions release by keep-alives that are not answered yet, by call.
    releases: BTreeMap<u64, (u64, Vec<u64>)>,
    /// Datanodes whose probe found no disk in service, until the truth is told.
    failed_probes: Vec<NodeId>,
    /// Snapshots that came whole and are not answered yet.
    snapshots: BTreeMap<(NodeId, RaftGroupId), u64>,
    deposed: DeposedReads,
    /// A duty that failed according to the last report of the volume's table.
    failing_duty: Option<String>,
    /// The most that its log may take.
    log_bytes_max: u64,
    wishes: Vec<Wish>,
}

fn now(times: Times) -> Now {
    let monotonic_ns = times.monotonic_ns();
    Now { monotonic_ns, boottime_ns: monotonic_ns, wall_ns: times.wall_ns }
}

/// A purge only fills the trash, and pauses while that would yield to full disks.
fn needs_no_space(op: &mutation::Op) -> bool {
    frees(op) && !matches!(op, mutation::Op::Manage(Manage { change: Some(Change::RemoveNames(it)) }) if it.is_purge)
}

impl MetanodeRole {
    pub(crate) fn start(
        identity: MetanodeIdentity,
        sabotage: Sabotage,
        disk: &SimulatedDisk,
        seed: u64,
        truth: &Arc<Mutex<Truth>>,
    ) -> Result<Self, String> {
        let options = identity.options(sabotage, seed, false);
        let log_bytes_max = log_bytes_max(&options.consensus);
        let [log, snapshots] = log_directories(disk, identity.log)?;
        let mut node = SteppedMetanode::open(options, log, snapshots).map_err(|error| error.to_string())?;
        truth.lock().counts.paged_starts += u64::from(identity.has_file(disk, ".pages"));
        node.recall(identity.neighbours.lock().clone());
        let mut role = Self {
            deposed: DeposedReads::new(identity.node, truth),
            identity,
            node,
            registered: false,
            refused: Refused::No,
            looks: true,
            waits: Waits::default(),
            asked: BTreeMap::new(),
            next_ticket: 1,
            relayed_count: 0,
            sessions: BTreeMap::new(),
            arrived: Vec::new(),
            freeing: BTreeSet::new(),
            releases: BTreeMap::new(),
            failed_probes: Vec::new(),
            snapshots: BTreeMap::new(),
            failing_duty: None,
            log_bytes_max,
            wishes: vec![Wish::Arm { timer: Timer::Tick, after: TICK }],
        };
        role.register();
        Ok(role)
    }

    fn called(&mut self, times: Times, from: NodeId, call: u64, request: Request) {
        let now = now(times);
        match request {
            Request::Mutate(request) => {
                self.arrived.push((call, Sign { session: request.session, came: 0, keeps_alive: false }));
                if request.mutation.as_ref().and_then(|mutation| mutation.op.as_ref()).is_some_and(needs_no_space) {
                    self.freeing.insert(call);
                }
                self.node.handle(now, Event::Mutate { ticket: call, request });
            }
            Request::Read(request) => {
                if request.volume == self.identity.volume.0 {
                    self.deposed.arrived(call, &request, self.status());
                }
                // Others renew no lease.
                if let Some(Op::KeepAlive(_) | Op::Open(_)) = request.op {
                    let keeps_alive = matches!(request.op, Some(Op::KeepAlive(_)));
                    if let Some(Op::KeepAlive(keep_alive)) = &request.op {
                        self.releases.insert(call, (request.session, keep_alive.released.clone()));
                    }
                    self.arrived.push((call, Sign { session: request.session, came: 0, keeps_alive }));
                }
                self.node.handle(now, Event::Read { ticket: call, request });
            }
            Request::Snapshot { generation, message, bytes } => {
                self.snapshots.insert((from, message.group), call);
                self.node.handle(now, Event::Snapshot { from, generation, message, bytes: bytes.into() });
            }
            _ => {}
        }
    }

    fn put_out(&mut self, output: Output, truth: &mut Truth) {
        match output {
            Output::Mutated { ticket, response } => {
                truth.counts.quota_reclaims += u64::from(response.is_reclaiming);
                let refused = self.freeing.remove(&ticket) && response.code() == Code::NoSpace;
                assert!(!refused, "{}: what frees is refused for want of space", self.identity.node);
                truth.room.refused_growth += u64::from(response.code() == Code::NoSpace);
                if response.code() == Code::Ok {
                    self.session_answered(ticket, truth);
                }
                self.reply(ticket, Response::Mutated(response));
            }
            Output::Read { ticket, response } => {
                truth.counts.quota_recalls += response.watched.as_ref().map_or(0, |it| it.recalled_payers.len() as u64);
                self.deposed.answered(ticket, response.code());
                if let Some((session, inodes)) = self.releases.remove(&ticket) {
                    truth.released(session, &inodes);
                }
                if response.code() == Code::Ok {
                    self.session_answered(ticket, truth);
                }
                self.reply(ticket, Response::Read(*response));
            }
            Output::Raft { to, messages } => {
                let generation = self.identity.generation;
                let packet = Packet::Raft(generation, messages);
                self.wishes.push(Wish::Send { to, packet });
            }
            Output::Snapshot(out) => {
                let (to, group) = (out.to, out.message.group);
                let (generation, bytes) = (self.identity.generation, out.bytes.into());
                let request = Request::Snapshot { generation, message: out.message, bytes };
                self.ask(Asked::Snapshot { to, group }, to, request, SNAPSHOT_TIMEOUT);
            }
            Output::SnapshotTaken { from, group, accepted } => {
                if let Some(call) = self.snapshots.remove(&(from, group)) {
                    self.reply(call, Response::SnapshotTaken(accepted));
                }
            }
            Output::Ask { ticket, question } => self.put_question(ticket, question, truth),
            Output::Applied { volume, index, command } if volume == self.identity.volume => {
                truth.applied(self.identity.node, index, &command);
            }
            Output::Applied { .. } => {}
            Output::Installed { .. } => truth.installed += 1,
            // An older copy is right to stop when a leader shows it that it has forgotten entries. One that slept may still lead.
            Output::Broken { reason, .. }
                if truth.registered_starts.get(&self.identity.node) > Some(&self.identity.generation)
                    && reason.to_string().contains("is out of range") => {}
            Output::Broken { volume, reason } => {
                panic!("{}: a replica is broken: {reason} (volume {volume})", self.identity.node)
            }
        }
    }

    fn reply(&mut self, call: u64, response: Response) {
        self.sessions.remove(&call);
        self.wishes.push(Wish::Reply { call, answer: Box::new(Ok(response)), after_ns: 0 });
    }

    fn session_answered(&mut self, call: u64, truth: &mut Truth) {
        let Some(Sign { session, came, keeps_alive }) = self.sessions.get(&call) else { return };
        if !self.status().is_some_and(|status| truth.is_deposed_unawares(self.identity.node, status.term)) {
            truth.leases.answered(*session, *came, *keeps_alive);
        }
    }

    /// Once in a while the tasks that answer creates stand still for a moment, and everything else goes on.
    fn may_hold_creates(&mut self, random: &mut Random, truth: &mut Truth) {
        if truth.stage == Stage::Work && random.one_in(HOLDS_ONE_IN) {
            self.node.hold_creates(true);
            truth.held_creates += 1;
            let after = Duration::from_millis(random.below(HOLD_MS_MAX) + 1);
            self.wishes.push(Wish::Arm { timer: Timer::Creates, after });
        }
    }

    /// Only a start that a later one has overtaken is refused for good; it says nothing any more (R28).
    fn check_refused(&mut self, outputs: &[Output], truth: &mut Truth) {
        let MetanodeIdentity { node, generation, .. } = self.identity;
        let latest = truth.note_start(node, generation);
        if self.refused == Refused::No {
            return;
        }
        assert!(generation < latest, "start {generation} of {node} was refused for good, and is its latest");
        assert!(outputs.is_empty(), "start {generation} of {node} was refused for good, and goes on");
        truth.refused_starts += u64::from(std::mem::replace(&mut self.refused, Refused::Before) == Refused::Now);
    }

    fn status(&self) -> Option<GroupStatus> {
        self.node.status(self.identity.volume)
    }

    /// Shows this replica to the truth.
    fn compare(&self, truth: &mut Truth) {
        for volume in self.node.volumes() {
            // One that has stopped is judged by its reason, which follows.
            let Some(status) = self.node.status(volume).filter(|status| status.stopped.is_none()) else { continue };
            if volume != self.identity.volume {
                self.node.table(volume, |table| truth.volumes.hosted(table, status.role == RaftRole::Leader));
                continue;
            }
            let digest = self.node.table(volume, Table::digest).expect("the volume is hosted");
            let compared = truth.log.compare(status.applied, digest);
            compared.unwrap_or_else(|wrong| panic!("{}: {wrong}", self.identity.node));
            if status.role == RaftRole::Leader {
                truth.leads(self.identity.node, status.term);
            }
        }
    }
}

impl Role for MetanodeRole {
    fn packet(&mut self, times: Times, from: NodeId, packet: Packet) {
        match packet {
            Packet::Call(call, request) => self.route(times, from, call, *request),
            Packet::Answer(ticket, answer) => self.answered(times, ticket, *answer),
            Packet::Raft(generation, messages) => {
                for message in messages {
                    self.node.handle(now(times), Event::Raft { from, generation, message });
                }
            }
        }
    }

    fn timer(&mut self, times: Times, timer: Timer) {
        self.waits.timer(timer);
        match timer {
            Timer::Tick => {
                self.node.handle(now(times), Event::Tick);
                self.check_relays(times);
                self.wishes.push(Wish::Arm { timer: Timer::Tick, after: TICK });
            }
            Timer::Look => self.looks = true,
            Timer::Creates => self.node.hold_creates(false),
            Timer::Beat | Timer::Synced | Timer::Job | Timer::Sleep(_) => {}
        }
    }

    fn drive(&mut self, moment: Moment<'_>) -> Vec<Wish> {
        let now = now(moment.times);
        let mut truth = moment.truth.lock();
        for (call, sign) in std::mem::take(&mut self.arrived) {
            self.sessions.insert(call, Sign { came: truth.now, ..sign });
        }
        let true_now = truth.now;
        truth.counts.relayed_requests += std::mem::take(&mut self.relayed_count);
        self.failed_probes.drain(..).for_each(|node| truth.slots.probe_failed(true_now, node));
        if std::mem::take(&mut self.looks) {
            self.wishes.push(Wish::Arm { timer: Timer::Look, after: LOOK });
            self.may_hold_creates(moment.random, &mut truth);
        }
        if self.waits.take_job() {
            self.node.write_snapshot();
            truth.counts.backlog_jobs += u64::from(self.identity.has_file(moment.disk, "backlog"));
        }
        let mut outputs = Vec::new();
        if self.waits.take_sync() {
            match self.node.synced(now) {
                Ok(synced) => outputs.extend(synced),
                Err(failed) => return vec![Wish::Die(failed.to_string())],
            }
        }
        match self.node.turn(now) {
            Ok(turned) => outputs.extend(turned),
            Err(failed) => return vec![Wish::Die(failed.to_string())],
        }
        self.check_refused(&outputs, &mut truth);
        let shunned = self.node.shunned(self.identity.volume).into_iter().filter(|_| self.leads());
        shunned.for_each(|session| truth.leases.shun(session.0, true_now));
        if self.leads() {
            truth.follow_suspensions(&self.node.suspended(self.identity.volume), true_now);
            truth.follow_stalls(&self.node.stalled(self.identity.volume), true_now);
        }
        outputs.into_iter().for_each(|output| self.put_out(output, &mut truth));
        if self.node.is_failed() {
            return vec![Wish::Die("its log failed".to_owned())];
        }
        if !moment.disk.is_dead() {
            self.compare(&mut truth);
        }
        self.waits.arm(self.node.is_syncing(), self.node.jobs(), moment.random, &mut self.wishes);
        std::mem::take(&mut self.wishes)
    }

    fn leads(&self) -> bool {
        self.status().is_some_and(|status| status.role == RaftRole::Leader)
    }

    fn volume(&self) -> Option<VolumeId> {
        Some(self.identity.volume)
    }

    fn applied(&self) -> LogIndex {
        self.status().map_or(LogIndex::ZERO, |status| status.applied)
    }

    fn replicas(&self) -> BTreeMap<RaftGroupId, GroupStatus> {
        self.node.replicas()
    }

    fn log_bytes_max(&self) -> u64 {
        self.log_bytes_max
    }

    fn scrub_files(&mut self) -> Vec<DamagedFile> {
        self.node.scrub()
    }

    fn failing_duty(&self) -> Option<String> {
        self.failing_duty.clone().filter(|_| self.leads())
    }

    fn other_tables(&self) -> usize {
        self.node.volumes().into_iter().filter(|volume| *volume != self.identity.volume).count()
    }
}
