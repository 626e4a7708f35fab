//! A volume manager's process.

mod losses;
mod setup;

pub(crate) use setup::Setup;

use holdfast_common::{ClusterId, LogIndex, NodeId, RaftGroupId};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use self::losses::Losses;
use crate::clock::Times;
use crate::disk::{FIRST_LOG, Waits, log_bytes_max, log_directories, log_options, replicas_of};
use crate::door::Door;
use crate::packet::{Answer, Packet, Request, Response, address_of};
use crate::role::{Moment, Role, Timer, Wish};
use crate::sabotage::Sabotage;
use crate::truth::Truth;
use holdfast_client::CallFailed;
use holdfast_common::limits::PROTOCOL_LEVEL;
use holdfast_consensus::{DamagedFile, GroupStatus};
use holdfast_node::is_final;
use holdfast_proto::control::{
    CancelTaskRequest, DeleteVolumeRequest, DrainRequest, HeartbeatRequest, LabelNodeRequest, RegisterRequest,
    ReplaceMetanodeRequest, Role as NodeRole, ShowVolumeRequest, TaskState,
};
use holdfast_storage::SimulatedDisk;
use holdfast_volmgr::{
    Answers, Denial, Now, SteppedVolmgr, VolmgrOptions, VolmgrOutput, VolmgrRequest, VolmgrResponse,
};
use parking_lot::Mutex;

const TICK: Duration = Duration::from_millis(100);
/// Interval of heartbeats.
const BEAT: Duration = Duration::from_millis(500);
const BEAT_TIMEOUT: Duration = Duration::from_secs(3);
/// Longest time that a request which was passed on may take: creating a volume is answered when it is ready.
const PASSED_ON_TIMEOUT: Duration = Duration::from_secs(30);
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(10);

/// Properties of a volume manager's process.
pub(crate) struct VolmgrIdentity {
    pub(crate) cluster: ClusterId,
    pub(crate) node: NodeId,
    pub(crate) generation: u64,
    pub(crate) door: Door,
}

/// Purpose of an answer.
enum Asked {
    /// The caller's, whose request another volume manager was given.
    PassedOn(u64),
    Registration,
    Heartbeat,
    Snapshot(NodeId),
}

pub(crate) struct VolmgrRole {
    identity: VolmgrIdentity,
    node: SteppedVolmgr,
    registered: bool,
    /// Not so if the leader says that it is none, whatever its own log says: nobody sends it the rest.
    is_member: bool,
    beats: bool,
    asked: BTreeMap<u64, Asked>,
    next_ticket: u64,
    /// Heartbeats that are not to be heard, by call: a later start of their node had registered when they came (R28).
    outdated: BTreeMap<u64, String>,
    losses: Losses,
    ticked: bool,
    /// Last entry after which its contents were compared. A digest takes long.
    compared: Option<LogIndex>,
    waits: Waits,
    truth: Arc<Mutex<Truth>>,
    wishes: Vec<Wish>,
}

fn now(times: Times) -> Now {
    Now { monotonic_ns: times.monotonic_ns(), wall_ns: times.wall_ns }
}

fn open(
    (cluster, node): (ClusterId, NodeId),
    sabotage: Sabotage,
    disk: &SimulatedDisk,
    seed: u64,
    times: Times,
) -> Result<SteppedVolmgr, String> {
    let consensus = log_options(node, seed, TICK, sabotage);
    let options = VolmgrOptions { cluster, consensus, seed, sabotage: sabotage.volmgr() };
    let [log, snapshots] = log_directories(disk, FIRST_LOG)?;
    let opened = SteppedVolmgr::open(options, log, snapshots, now(times));
    let mut node = opened.map_err(|error| error.to_string())?;
    node.simulate_master_key();
    Ok(node)
}

fn request_of(request: Request) -> Option<VolmgrRequest> {
    match request {
        Request::Register(request) => Some(VolmgrRequest::Register(request)),
        Request::Heartbeat(request) => Some(VolmgrRequest::Heartbeat(request)),
        Request::AllocateGroups(request) => Some(VolmgrRequest::AllocateGroups(request)),
        Request::ReplaceMember(request) => Some(VolmgrRequest::ReplaceMember(request)),
        Request::SetHealing(request) => Some(VolmgrRequest::SetHealing(request)),
        Request::CreateVolume(request) => Some(VolmgrRequest::CreateVolume(request)),
        Request::ChangeStorage(request) => Some(VolmgrRequest::ChangeStorage(request)),
        Request::ShowVolume(name) => Some(VolmgrRequest::ShowVolume(ShowVolumeRequest { name, ..Default::default() })),
        Request::Renew(request) => Some(VolmgrRequest::Renew(request)),
        Request::RestoreVolume(request) => Some(VolmgrRequest::RestoreVolume(request)),
        Request::ShowCluster => Some(VolmgrRequest::ShowCluster),
        Request::DeleteVolume(name) => Some(VolmgrRequest::DeleteVolume(DeleteVolumeRequest { name, volume: 0 })),
        Request::Drain(node) => {
            Some(VolmgrRequest::Drain(DrainRequest { node: node.0, disk: 0, ..Default::default() }))
        }
        Request::Maintain(NodeId(node), ms) => {
            Some(VolmgrRequest::LabelNode(LabelNodeRequest { node, maintenance_ms: Some(ms), ..Default::default() }))
        }
        Request::ReplaceMetanode(node) => {
            Some(VolmgrRequest::ReplaceMetanode(ReplaceMetanodeRequest { node: node.0, by: 0, ..Default::default() }))
        }
        Request::AdmitMetanode(node) => Some(label(node, false)),
        Request::ChangeVolmgrs(request) => Some(VolmgrRequest::ChangeVolmgrs(request)),
        Request::ListTasks => Some(VolmgrRequest::ListTasks),
        Request::CancelTask(task) => Some(VolmgrRequest::CancelTask(CancelTaskRequest { task })),
        _ => None,
    }
}

fn label(node: NodeId, is_leaving: bool) -> VolmgrRequest {
    VolmgrRequest::LabelNode(LabelNodeRequest { node: node.0, leaving: Some(is_leaving), ..Default::default() })
}

fn response_of(response: VolmgrResponse) -> Response {
    match response {
        VolmgrResponse::Register(response) => Response::Registered(response),
        VolmgrResponse::Heartbeat(response) => Response::Heartbeat(response),
        VolmgrResponse::AllocateGroups(response) => Response::Groups(response),
        VolmgrResponse::ReplaceMember(response) => Response::MemberReplaced(response),
        VolmgrResponse::SetHealing(_) | VolmgrResponse::Node(_) | VolmgrResponse::ReplaceMetanode(_) => Response::Done,
        VolmgrResponse::Volume(response) => Response::Volume(response),
        VolmgrResponse::DeleteVolume(_) => Response::VolumeDeleted,
        VolmgrResponse::Task(task) => Response::Task(task),
        VolmgrResponse::ListTasks(response) => Response::Tasks(response.tasks),
        VolmgrResponse::ListDuties(_) | VolmgrResponse::ReportDuties(_) => Response::Done,
        VolmgrResponse::ListVolumes(_) | VolmgrResponse::Renew(_) | VolmgrResponse::Security(_) => Response::Done,
        VolmgrResponse::RestoreVolume(response) => Response::Restoring(response),
        VolmgrResponse::ShowCluster(response) => Response::Cluster(response),
        VolmgrResponse::Adopted(_)
        | VolmgrResponse::Backup(_)
        | VolmgrResponse::Issued(_)
        | VolmgrResponse::Login(_)
        | VolmgrResponse::Relayed(_)
        | VolmgrResponse::Credentials(_)
        | VolmgrResponse::Keys(_)
        | VolmgrResponse::Shutdown(_)
        | VolmgrResponse::VolumeKey(_)
        | VolmgrResponse::Store(_)
        | VolmgrResponse::Audit(_)
        | VolmgrResponse::Report(_) => Response::Done,
    }
}

/// What its caller hears, in gRPC's words: only some denials are final.
fn answer_of(answer: Result<VolmgrResponse, Denial>) -> Answer {
    match answer {
        Ok(response) => Ok(response_of(response)),
        Err(denial) => {
            let (detail, status) = (denial.to_string(), denial.into());
            if is_final(&status) { Ok(Response::Denied(detail)) } else { Err(CallFailed::Volmgr(detail)) }
        }
    }
}

impl VolmgrRole {
    pub(crate) fn start(
        identity: VolmgrIdentity,
        sabotage: Sabotage,
        disk: &SimulatedDisk,
        (seed, times): (u64, Times),
        truth: &Arc<Mutex<Truth>>,
    ) -> Result<Self, String> {
        let node = open((identity.cluster, identity.node), sabotage, disk, seed, times)?;
        let is_member = node.cluster_state().volmgrs().has(identity.node);
        Ok(Self {
            identity,
            node,
            registered: false,
            is_member,
            beats: true,
            compared: None,
            asked: BTreeMap::new(),
            next_ticket: 1,
            outdated: BTreeMap::new(),
            losses: Losses::default(),
            ticked: true,
            waits: Waits::default(),
            truth: Arc::clone(truth),
            wishes: Vec::new(),
        })
    }

    fn ask(&mut self, asked: Asked, to: NodeId, request: Box<Request>, timeout: Duration) {
        let ticket = self.next_ticket;
        self.next_ticket += 1;
        self.asked.insert(ticket, asked);
        self.wishes.push(Wish::Call { ticket, to, request, timeout });
    }

    fn reply(&mut self, call: u64, answer: Answer) {
        self.wishes.push(Wish::Reply { call, answer: Box::new(answer), after_ns: 0 });
    }

    /// Does what is asked if this one leads, or passes it on: one that is no member knows no leader, but members.
    fn called(&mut self, times: Times, from: NodeId, call: u64, request: Box<Request>) {
        if let Request::Snapshot { message, bytes, .. } = *request {
            let accepted = self.node.raft.deliver_snapshot(from, message, &bytes);
            return self.reply(call, Ok(Response::SnapshotTaken(accepted)));
        }
        let leader = self.node.leader().filter(|leader| self.is_member || *leader == self.identity.node);
        match leader.or_else(|| (!self.is_member).then(|| self.identity.door.node())) {
            Some(leader) if leader == self.identity.node => {
                if let Request::Heartbeat(heartbeat) = &*request {
                    self.note_start(call, heartbeat);
                    self.losses.note(times.monotonic, call, heartbeat);
                }
                if let Some(request) = request_of(*request) {
                    self.node.handle(now(times), call, request);
                }
            }
            // Two that take each other for the leader would go on for ever.
            Some(leader) if leader != from => self.ask(Asked::PassedOn(call), leader, request, PASSED_ON_TIMEOUT),
            _ => self.reply(call, Err(CallFailed::Volmgr("there is no leader".to_owned()))),
        }
    }

    fn answered(&mut self, ticket: u64, answer: Answer) {
        let Some(asked) = self.asked.remove(&ticket) else { return };
        if matches!(asked, Asked::Registration | Asked::Heartbeat) {
            match &answer {
                Err(_) => {
                    self.identity.door.suggest(&self.node.cluster_state().volmgr_addresses());
                    self.identity.door.pass_over();
                }
                Ok(Response::Heartbeat(response)) => {
                    self.identity.door.learn(&response.volmgrs);
                    self.is_member = response.volmgrs.contains(&address_of(self.identity.node).to_string());
                }
                Ok(Response::Denied(why)) => assert!(why.contains("was removed"), "{}: {why}", self.identity.node),
                Ok(_) => {}
            }
        }
        match asked {
            Asked::PassedOn(call) => self.reply(call, answer),
            Asked::Registration => self.registered = matches!(answer, Ok(Response::Registered(_))),
            // One that was removed is started again, which registers it.
            Asked::Heartbeat => self.registered = !matches!(answer, Ok(Response::Denied(_))),
            Asked::Snapshot(to) => {
                self.node.report_snapshot(to, matches!(answer, Ok(Response::SnapshotTaken(true))));
            }
        }
    }

    fn beat(&mut self) {
        self.wishes.push(Wish::Arm { timer: Timer::Beat, after: BEAT });
        // One at a time: each failure passes a volume manager over, and late ones would keep it away from the leader for ever.
        if self.asked.values().any(|asked| matches!(asked, Asked::Registration | Asked::Heartbeat)) {
            return;
        }
        let VolmgrIdentity { cluster, node, generation, .. } = self.identity;
        let (cluster, to, protocol_level) = (cluster.to_string(), self.identity.door.node(), PROTOCOL_LEVEL);
        if self.registered {
            let volmgr_plan = self.node.settled_plan();
            let heartbeat = HeartbeatRequest {
                cluster,
                node: node.0,
                generation,
                volmgr_plan,
                protocol_level,
                ..HeartbeatRequest::default()
            };
            self.ask(Asked::Heartbeat, to, Box::new(Request::Heartbeat(heartbeat)), BEAT_TIMEOUT);
        } else {
            let (role, address) = (NodeRole::Volmgr.into(), address_of(node).to_string());
            let request = RegisterRequest {
                cluster,
                node: node.0,
                role,
                address,
                generation,
                protocol_level,
                ..Default::default()
            };
            self.ask(Asked::Registration, to, Box::new(Request::Register(request)), BEAT_TIMEOUT);
        }
    }

    /// A start that registered with any volume manager is known to all that answer later: none may hear an older one.
    fn note_start(&mut self, call: u64, heartbeat: &HeartbeatRequest) {
        let HeartbeatRequest { node, generation, .. } = *heartbeat;
        let truth = self.truth.lock();
        let known = truth.registered_starts.get(&NodeId(node)).copied().unwrap_or(0);
        if known > generation && truth.is_coherent() {
            let wrong = format!("start {generation} of node {node} is heard, and start {known} has registered");
            self.outdated.insert(call, wrong);
        }
    }

    fn check_starts(&mut self, answers: &Answers) {
        for (call, answer) in answers {
            let outdated = self.outdated.remove(call).filter(|_| answer.is_ok());
            assert!(outdated.is_none(), "{}", outdated.unwrap_or_default());
        }
    }

    /// A drain that is done since: its disks may be taken away now. The first volume manager that knows is the one that leads.
    fn check_drains(&self, truth: &mut Truth) {
        for (id, task) in self.node.cluster_state().tasks() {
            // A finished drain resumes if its disk gets a slot again.
            let disks = task.disks.iter().copied().filter(|_| task.state == TaskState::Running);
            truth.draining.insert(*id, disks.collect());
            if task.state == TaskState::Done && truth.drains_done.insert(*id) {
                task.disks.iter().for_each(|disk| truth.drained(*disk));
            }
        }
    }

    /// Contents after an index are equal on all volume managers.
    fn compare(&mut self, truth: &mut Truth) {
        let applied = self.node.applied();
        if self.compared.replace(applied) == Some(applied) {
            return;
        }
        for (node, known) in self.node.cluster_state().nodes() {
            let latest = truth.registered_starts.entry(*node).or_default();
            *latest = known.generation.max(*latest);
        }
        let digest = self.node.digest();
        let known = *truth.clusters.entry(applied).or_insert(digest);
        assert_eq!(known, digest, "{}: the cluster's state after entry {applied} is another one", self.identity.node);
    }

    fn put_out(&mut self, times: Times, output: VolmgrOutput) {
        self.check_starts(&output.answers);
        self.losses.check(times.monotonic, &output.answers, self.node.cluster_state());
        for (call, answer) in output.answers {
            self.reply(call, answer_of(answer));
        }
        let generation = self.identity.generation;
        for (to, messages) in output.messages {
            self.wishes.push(Wish::Send { to, packet: Packet::Raft(generation, messages) });
        }
        for snapshot in output.snapshots {
            let request = Request::Snapshot { generation, message: snapshot.message, bytes: snapshot.bytes.into() };
            self.ask(Asked::Snapshot(snapshot.to), snapshot.to, Box::new(request), SNAPSHOT_TIMEOUT);
        }
    }
}

impl Role for VolmgrRole {
    fn packet(&mut self, times: Times, from: NodeId, packet: Packet) {
        match packet {
            Packet::Call(call, request) => self.called(times, from, call, request),
            Packet::Answer(ticket, answer) => self.answered(ticket, *answer),
            Packet::Raft(_, messages) => messages.into_iter().for_each(|message| self.node.raft.deliver(from, message)),
        }
    }

    fn timer(&mut self, _: Times, timer: Timer) {
        self.ticked |= timer == Timer::Tick;
        self.beats |= timer == Timer::Beat;
        self.waits.timer(timer);
    }

    fn drive(&mut self, moment: Moment<'_>) -> Vec<Wish> {
        let now = now(moment.times);
        if std::mem::take(&mut self.ticked) {
            self.node.tick(now);
            self.wishes.push(Wish::Arm { timer: Timer::Tick, after: TICK });
        }
        if std::mem::take(&mut self.beats) {
            self.beat();
        }
        if self.waits.take_job() {
            self.node.raft.write_snapshot();
        }
        if self.waits.take_sync() {
            match self.node.synced(now) {
                Ok(synced) => self.put_out(moment.times, synced),
                Err(failed) => return vec![Wish::Die(failed.to_string())],
            }
        }
        match self.node.turn(now) {
            Ok(turned) => self.put_out(moment.times, turned),
            Err(failed) => return vec![Wish::Die(failed.to_string())],
        }
        if self.node.is_stuck() {
            return vec![Wish::Die("its log accepts no entries".to_owned())];
        }
        let mut truth = moment.truth.lock();
        self.check_drains(&mut truth);
        if !moment.disk.is_dead() {
            self.compare(&mut truth);
        }
        self.waits.arm(self.node.raft.is_syncing(), self.node.raft.jobs(), moment.random, &mut self.wishes);
        std::mem::take(&mut self.wishes)
    }

    fn leads_cluster(&self) -> bool {
        self.node.leader() == Some(self.identity.node)
    }

    fn replicas(&self) -> BTreeMap<RaftGroupId, GroupStatus> {
        replicas_of(&self.node.raft)
    }

    fn log_bytes_max(&self) -> u64 {
        log_bytes_max(&log_options(self.identity.node, 0, TICK, Sabotage::None))
    }

    fn scrub_files(&mut self) -> Vec<DamagedFile> {
        self.node.raft.scrub()
    }

    fn wanted_volmgrs(&self) -> BTreeSet<NodeId> {
        self.node.cluster_state().volmgrs().wanted().clone()
    }

    fn registered_start(&self, node: NodeId) -> Option<u64> {
        self.node.cluster_state().nodes().get(&node).map(|info| info.generation)
    }
}
