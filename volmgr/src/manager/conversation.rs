//! One request from its first check to its answer. What it waits for in between, an entry in the log or the report of a
//! table, is its caller's to bring.

mod opening;
mod removal;
mod settings;

use std::collections::VecDeque;

use holdfast_common::{DiskId, GroupId, NodeId, VolumeId};
use holdfast_consensus::GroupStatus;
use holdfast_proto::SecurityRequest;
use holdfast_proto::cluster::cluster_command::Op;
use holdfast_proto::cluster::{ClusterReply, EndTask, LabelNode, MoveTable, SetHealing};
use holdfast_proto::control::{
    AllocateGroupsRequest, AllocateGroupsResponse, CancelTaskRequest, DeleteVolumeResponse, LabelNodeRequest,
    ListTasksResponse, RemoveNodeRequest, RenewResponse, ReplaceMemberResponse, ReplaceMetanodeRequest,
    ReplaceMetanodeResponse, SetHealingRequest, ShowVolumeRequest,
};
use holdfast_proto::security::{AuditRecord, Command};
use holdfast_security::Caller;

use super::facts::Facts;
use super::heartbeat::Heard;
use super::planners::{groups, moving, nodes, renewing, tasks, volmgrs, volumes};
use super::status::Status;
use super::view::maintenance;
use super::{
    Denial, GROUPS_PER_REQUEST_MAX, Manager, Now, Sabotage, VolmgrRequest, VolmgrResponse, audit, clock, levels,
    security,
};
use crate::master_key::Entropy;
use crate::state::{ClusterState, Refusal, group_of};
use settings::Setting;

/// Longest wait of a volume's creation for its table: an election and a few entries, many times over.
const READY_DEADLINE_MS: u64 = 20_000;
/// Longest wait until other volume managers keep the state: they get it, and are to keep up for two seconds.
const CHANGED_DEADLINE_MS: u64 = 20_000;
/// Pause between two looks at what only heartbeats tell.
const LOOK_MS: u64 = 100;

/// Next wait of a conversation.
#[expect(clippy::large_enum_variant, reason = "each is taken apart as soon as it is returned")]
pub(crate) enum Step {
    /// The state shows everything acknowledged before; then [`Event::Read`].
    Read,
    /// The entry is applied; then [`Event::Proposed`]. A refusal ends the conversation.
    Propose(Op),
    /// Any entry was applied, or the time has come; then [`Event::Changed`].
    Wait {
        until_ms: u64,
    },
    Done(Result<VolmgrResponse, Denial>),
}

/// Outcome of that wait.
pub(crate) enum Event {
    Begun,
    Read,
    Proposed(ClusterReply),
    Denied(Denial),
    Changed,
}

/// State by which a step is decided.
pub(crate) struct World<'a> {
    pub(crate) manager: &'a mut Manager,
    pub(crate) state: &'a ClusterState,
    /// The Raft group. The state has the entries that it reports as applied, and may have more.
    pub(crate) log: &'a GroupStatus,
    pub(crate) now: Now,
}

impl World<'_> {
    fn facts(&self) -> Facts<'_> {
        self.manager.facts(self.now, self.state)
    }

    fn status(&self) -> Status<'_> {
        self.manager.status(self.now, self.state)
    }
}

enum Stage {
    Asked(VolmgrRequest),
    Registering,
    NotingHeartbeat(Heard),
    ConfirmingDrops(Heard),
    AwaitingOrders(Heard),
    AllocatingGroups,
    CreatingVolume { name: String },
    AwaitingTable { volume: VolumeId, name: String, until_ms: u64 },
    SettingVolume,
    Setting(settings::Phase),
    RestoringVolume,
    Adopting { volume: VolumeId, begun_ms: u64 },
    Answering(Box<VolmgrResponse>),
    SettingHealing,
    PreparingShutdown,
    ChangingNode,
    Revoking { node: u64 },
    PlanningMoves(Replacement),
    MovingTables { of: Replacement, left: VecDeque<(String, MoveTable)>, moved: Vec<String> },
    ChangingVolmgrs { until_ms: u64 },
    ChangingTask,
    RequiringLevel,
    ChangingSecurity(SecurityRequest),
    Over,
}

/// Time for which a replacement is planned again: some heartbeats.
const REPLANNING_MS_MAX: u64 = 5_000;

/// A metanode's replacement. The balancer moves tables too, so it may have to be planned more than once.
struct Replacement {
    request: ReplaceMetanodeRequest,
    until_ms: u64,
}

/// A request under way.
pub(crate) struct Conversation {
    stage: Stage,
    /// Drawn for this request alone: it tells repetitions of its proposal.
    random: u64,
    /// Secret, unlike `random`, which the caller may choose.
    entropy: Entropy,
    caller: Caller,
    /// Goes with each of its entries.
    pub(crate) audit: Option<AuditRecord>,
}

impl Conversation {
    pub(crate) fn new(request: VolmgrRequest, caller: Caller, random: u64, entropy: Entropy) -> Self {
        Self { stage: Stage::Asked(request), random, entropy, caller, audit: None }
    }

    /// Goes on after what the last step waited for.
    pub(crate) fn step(&mut self, mut world: World<'_>, event: Event) -> Step {
        if !world.manager.follow(world.now, world.log) && matches!(event, Event::Changed) {
            return Step::Done(Err(Denial::elsewhere()));
        }
        world.now = world.manager.cluster_time(world.now);
        world.manager.me.applied = world.log.applied;
        let World { state, now, .. } = world;
        let stage = std::mem::replace(&mut self.stage, Stage::Over);
        let next = match (stage, event) {
            (Stage::Asked(request), event) => self.open(world, request, event),
            (Stage::Answering(response), Event::Proposed(_)) => done(*response),
            (Stage::Adopting { volume, begun_ms }, Event::Proposed(_) | Event::Changed) => {
                Ok(self.await_adoption(state, now, volume, begun_ms))
            }
            (Stage::ChangingSecurity(request), Event::Proposed(_)) => {
                world.status().security(request, &self.caller.peer).and_then(done)
            }
            (Stage::Setting(phase), event) => self.go_on_with_setting(world, phase, event),
            (Stage::Registering, Event::Proposed(reply)) => {
                done(VolmgrResponse::Register(world.manager.registered(now, state, reply)))
            }
            (Stage::NotingHeartbeat(heard), Event::Proposed(_)) => Ok(self.go_on_with_heartbeat(world, heard)),
            (Stage::ConfirmingDrops(heard), Event::Proposed(_)) => {
                world.manager.forget_tables(state);
                done(VolmgrResponse::Heartbeat(world.manager.respond(now, state, &heard)))
            }
            (Stage::AwaitingOrders(heard), Event::Changed) => Ok(self.await_orders(world, heard)),
            (Stage::AllocatingGroups, Event::Proposed(reply)) => {
                let groups = reply.groups.iter().map(|it| group_of(it).to_message(GroupId(it.group))).collect();
                done(VolmgrResponse::AllocateGroups(AllocateGroupsResponse { groups }))
            }
            (Stage::CreatingVolume { name }, Event::Proposed(reply)) => {
                self.await_table(world, VolumeId(reply.volume), name, now.ms() + READY_DEADLINE_MS)
            }
            (Stage::AwaitingTable { volume, name, until_ms }, Event::Changed) => {
                self.await_table(world, volume, name, until_ms)
            }
            (Stage::SettingVolume, Event::Proposed(reply)) => {
                let request = ShowVolumeRequest { volume: reply.volume, ..ShowVolumeRequest::default() };
                world.status().volume(request).and_then(|volume| done(VolmgrResponse::Volume(volume)))
            }
            (Stage::RestoringVolume, Event::Proposed(reply)) => {
                world.manager.forget_tables(state);
                let restored = world.status().restored(VolumeId(reply.volume));
                restored.map(VolmgrResponse::RestoreVolume).and_then(done)
            }
            (Stage::SettingHealing, Event::Proposed(_)) => done(VolmgrResponse::SetHealing(world.status().healing())),
            (Stage::PreparingShutdown, Event::Proposed(_)) => Ok(shutdown_progress(world)),
            (Stage::RequiringLevel, Event::Proposed(_)) => done(VolmgrResponse::ShowCluster(world.status().cluster())),
            (Stage::ChangingNode, Event::Proposed(reply)) => {
                done(VolmgrResponse::Node(world.status().node(reply.node)))
            }
            (Stage::Revoking { node }, Event::Proposed(_)) => Ok(self.revoke_removed(world, node)),
            (Stage::PlanningMoves(of), Event::Changed) => self.plan_moves(world, of),
            (Stage::MovingTables { of, left, moved }, Event::Proposed(_)) => Ok(self.move_next(of, left, moved)),
            (Stage::MovingTables { of, moved, .. }, Event::Denied(denial))
                if now.ms() < of.until_ms
                    && moved.last().is_some_and(|name| denial == Refusal::MovedMeanwhile(name.clone()).into()) =>
            {
                self.plan_moves(world, of)
            }
            (_, Event::Denied(denial)) => Err(denial),
            (Stage::ChangingVolmgrs { until_ms }, Event::Proposed(_) | Event::Changed) => {
                self.await_volmgrs(world, until_ms)
            }
            (Stage::ChangingTask, Event::Proposed(reply)) => {
                world.status().task(reply.task).and_then(|task| done(VolmgrResponse::Task(task)))
            }
            _ => unreachable!("a conversation is told of what it waits for"),
        };
        next.unwrap_or_else(|denial| Step::Done(Err(denial)))
    }

    fn propose(&mut self, op: Op, next: Stage) -> Result<Step, Denial> {
        self.stage = next;
        Ok(Step::Propose(op))
    }

    fn admit(&mut self, state: &ClusterState, now: Now, request: &VolmgrRequest) -> Result<(), Denial> {
        security::admit(state, &self.caller.peer, request)?;
        self.audit = audit::record_of(state, &self.caller, request).map(|record| AuditRecord {
            id: self.random,
            time_ns: now.wall_ns,
            ..record
        });
        Ok(())
    }

    fn ask_security(&mut self, world: World<'_>, request: SecurityRequest) -> Result<Step, Denial> {
        let World { state, now, .. } = world;
        let change = world.manager.plan_security(now, state, &request, &self.caller.peer, &self.entropy)?;
        if change.is_none() {
            return done(world.status().security(request, &self.caller.peer)?);
        }
        let (is_erased, voids_tokens) = match &request {
            SecurityRequest::RevokeCredential(it) => (it.is_erased, it.all_tokens),
            _ => (false, false),
        };
        self.stage = Stage::ChangingSecurity(request);
        let (by, reading) =
            (self.caller.peer.claims().map_or(0, |claims| claims.id), Some(clock::reading(world.facts())));
        Ok(Step::Propose(Op::Security(Command { change, by, reading, is_erased, voids_tokens })))
    }

    /// Checks and plans.
    fn ask(&mut self, world: World<'_>, request: VolmgrRequest) -> Result<Step, Denial> {
        let World { state, now, .. } = world;
        let Manager { me, reports, planners, recovery, keys, .. } = &mut *world.manager;
        let facts = Facts { me: *me, reports, state, now };
        match request {
            VolmgrRequest::Register(request) => {
                let level = request.protocol_level;
                let command = nodes::registration(facts, request, &self.caller.peer, self.random)?;
                levels::admit(state, level)?;
                self.propose(Op::RegisterNode(command), Stage::Registering)
            }
            VolmgrRequest::CreateVolume(request) => {
                let command = volumes::plan_volume(facts, &request, self.random)?;
                let command = keys.add_volume_key(facts, command, &self.entropy)?;
                self.propose(Op::CreateVolume(command), Stage::CreatingVolume { name: request.name })
            }
            VolmgrRequest::SetHealing(SetHealingRequest { share_percent: Some(0 | 101..), .. }) => {
                Err(Denial::invalid("the healing rate must be from 1 to 100 percent"))
            }
            VolmgrRequest::SetHealing(it) => {
                let set = SetHealing {
                    grace_ms: it.grace_ms,
                    host_grace_ms: it.host_grace_ms,
                    paused: it.paused,
                    scrub_period_ms: it.scrub_period_ms,
                    share_percent: it.share_percent,
                    scrub_now: it.scrub_now,
                    balance_off: it.balance_off,
                    shutdown: None,
                };
                self.propose(Op::SetHealing(set), Stage::SettingHealing)
            }
            VolmgrRequest::AllocateGroups(AllocateGroupsRequest { count, .. }) if count > GROUPS_PER_REQUEST_MAX => {
                Err(Denial::invalid(format!("at most {GROUPS_PER_REQUEST_MAX} block groups per request")))
            }
            VolmgrRequest::Backup(_) => self.back_up(state, now),
            VolmgrRequest::AdoptVolume(request) => {
                self.stage = Stage::Adopting { volume: VolumeId(request.volume), begun_ms: now.ms() };
                recovery.plan_adoption(facts, request, self.random).map(Step::Propose)
            }
            VolmgrRequest::Heartbeat(request) => {
                let heard = world.manager.hear(now, state, request)?;
                Ok(self.go_on_with_heartbeat(world, heard))
            }
            VolmgrRequest::AllocateGroups(request) => {
                let command = groups::plan_groups(facts, &request)?;
                self.propose(Op::AllocateGroups(command), Stage::AllocatingGroups)
            }
            VolmgrRequest::ReplaceMember(request) => match request.taken {
                Some(taken) => {
                    let response = VolmgrResponse::ReplaceMember(ReplaceMemberResponse { member: Some(taken) });
                    let command = planners.replacements.plan_replaced(&request, taken);
                    self.propose(Op::ReplaceMember(command), Stage::Answering(response.into()))
                }
                None => {
                    let chosen = planners.replacements.choose(facts, &planners.slot_balancer, &request)?;
                    done(VolmgrResponse::ReplaceMember(chosen))
                }
            },
            VolmgrRequest::RemoveNode(RemoveNodeRequest { node, disk }) => {
                let command = nodes::plan_removal(facts, NodeId(node), DiskId(disk))?;
                let next = if node == 0 { Stage::ChangingNode } else { Stage::Revoking { node } };
                self.propose(Op::RemoveNode(command), next)
            }
            VolmgrRequest::LabelNode(LabelNodeRequest { node, zone, rack, host, leaving, maintenance_ms }) => {
                let maintenance = maintenance_ms.map(|ms| maintenance::period(facts, ms)).transpose()?;
                let command = LabelNode { node, zone, rack, host, leaving, maintenance, ..LabelNode::default() };
                self.propose(Op::LabelNode(command), Stage::ChangingNode)
            }
            VolmgrRequest::ReplaceMetanode(request) => {
                self.plan_moves(world, Replacement { request, until_ms: now.ms() + REPLANNING_MS_MAX })
            }
            VolmgrRequest::ChangeVolmgrs(request) => {
                let command = volmgrs::plan_volmgrs(facts, &request, |node| recovery.is_dismissed(facts, node))?;
                let until_ms = now.ms() + CHANGED_DEADLINE_MS;
                self.propose(Op::ChooseVolmgrs(command), Stage::ChangingVolmgrs { until_ms })
            }
            VolmgrRequest::Drain(request) => {
                let command = tasks::plan_drain(facts, request)?;
                self.propose(Op::StartDrain(command), Stage::ChangingTask)
            }
            VolmgrRequest::CancelTask(CancelTaskRequest { task }) => {
                self.propose(Op::EndTask(EndTask { task, cancelled: true }), Stage::ChangingTask)
            }
            VolmgrRequest::RequireLevel(request) => {
                let command = levels::plan_minimum(facts, request)?;
                self.propose(Op::RequireLevels(command), Stage::RequiringLevel)
            }
            VolmgrRequest::ListDuties(request) => {
                let listed = facts.reports.duties.list(now.ms(), state, request, |node| facts.is_heard(node));
                done(VolmgrResponse::ListDuties(listed))
            }
            VolmgrRequest::ReportDuties(request) => {
                let credential = self.caller.peer.claims().map(|it| it.name.clone());
                done(VolmgrResponse::ReportDuties(reports.duties.note_process(now.ms(), credential, request)?))
            }
            VolmgrRequest::Shutdown(request) => {
                self.stage = Stage::PreparingShutdown;
                let entry = world.manager.plan_shutdown(state, &request)?;
                entry.map_or_else(|| Ok(shutdown_progress(world)), |op| Ok(Step::Propose(op)))
            }
            VolmgrRequest::ListTasks => {
                done(VolmgrResponse::ListTasks(ListTasksResponse { tasks: world.status().tasks() }))
            }
            VolmgrRequest::DeleteVolume(request) => {
                let command = volumes::plan_deletion(facts, request, self.random, |id, info| {
                    recovery.check_unlocked(facts, id, info)
                })?;
                let response = VolmgrResponse::DeleteVolume(DeleteVolumeResponse {});
                self.propose(Op::DeleteVolume(command), Stage::Answering(response.into()))
            }
            VolmgrRequest::RestoreVolume(request) => {
                let command = renewing::plan_restoring(facts, &request, self.random, |id, info| {
                    recovery.check_unlocked(facts, id, info)
                })?;
                self.propose(Op::RestoreVolume(command), Stage::RestoringVolume)
            }
            VolmgrRequest::Renew(_) if me.sabotage == Sabotage::LostReplicasUsedAgain => {
                done(VolmgrResponse::Renew(RenewResponse {}))
            }
            VolmgrRequest::Renew(request) => {
                let command = world.manager.plan_renewal(now, state, &request)?;
                let response = VolmgrResponse::Renew(RenewResponse {});
                self.propose(Op::RenewNode(command), Stage::Answering(response.into()))
            }
            VolmgrRequest::SetVolume(request) => {
                let command = volumes::plan_settings(facts, request)?;
                self.propose(Op::SetVolume(command), Stage::SettingVolume)
            }
            VolmgrRequest::ChangeStorage(request) => self.begin_setting(world, Setting::Storage(request)),
            VolmgrRequest::SetReplicas(request) => self.begin_setting(world, Setting::Replicas(request)),
            VolmgrRequest::LabelDisks(request) => self.begin_setting(world, Setting::Labels(request)),
            VolmgrRequest::ShowVolume(request) => {
                done(VolmgrResponse::Volume(world.status().volume_for(&self.caller.peer, request)?))
            }
            VolmgrRequest::Security(request) => self.ask_security(world, request),
            VolmgrRequest::ListVolumes(request) => done(VolmgrResponse::ListVolumes(world.status().volumes(request))),
            VolmgrRequest::ShowCluster => done(VolmgrResponse::ShowCluster(world.status().cluster())),
        }
    }

    /// Waits if no metanode can take a table, and one is just dropping what it had.
    fn plan_moves(&mut self, world: World<'_>, of: Replacement) -> Result<Step, Denial> {
        let World { state, now, .. } = world;
        let (under_way, until_ms) = (moving::on_their_way(state, &of.request), of.until_ms);
        match moving::plan_replacement(world.facts(), of.request.clone()) {
            Err(_) if now.ms() < until_ms && moving::awaits_drop(world.facts()) => {
                self.stage = Stage::PlanningMoves(of);
                Ok(Step::Wait { until_ms })
            }
            planned => Ok(self.move_next(of, planned?, under_way)),
        }
    }

    /// One table after the other.
    fn move_next(&mut self, of: Replacement, mut left: VecDeque<(String, MoveTable)>, mut moved: Vec<String>) -> Step {
        let Some((volume, entry)) = left.pop_front() else {
            let response = ReplaceMetanodeResponse { volumes: moved };
            return Step::Done(Ok(VolmgrResponse::ReplaceMetanode(response)));
        };
        moved.push(volume);
        self.stage = Stage::MovingTables { of, left, moved };
        Step::Propose(Op::MoveTable(entry))
    }

    /// One entry after the other, then the orders.
    fn go_on_with_heartbeat(&mut self, world: World<'_>, mut heard: Heard) -> Step {
        let World { state, now, .. } = world;
        if let Some(op) = world.manager.due_entry(now, state, &mut heard) {
            self.stage = Stage::NotingHeartbeat(heard);
            return Step::Propose(op);
        }
        if let Some(command) = volumes::confirmation(world.facts(), heard.node, &heard.dropped) {
            self.stage = Stage::ConfirmingDrops(heard);
            return Step::Propose(Op::ConfirmDrops(command));
        }
        self.await_orders(world, heard)
    }

    /// Holds the answer back as long as the node waits and there is nothing new for it: so it hears at once of a new volume.
    fn await_orders(&mut self, world: World<'_>, heard: Heard) -> Step {
        let World { state, now, .. } = world;
        let until_ms = heard.until_ms;
        if now.ms() < until_ms && !world.manager.has_orders(state, &heard) {
            self.stage = Stage::AwaitingOrders(heard);
            return Step::Wait { until_ms };
        }
        Step::Done(Ok(VolmgrResponse::Heartbeat(world.manager.respond(now, state, &heard))))
    }

    fn await_volmgrs(&mut self, world: World<'_>, until_ms: u64) -> Result<Step, Denial> {
        let now = world.now;
        if volmgrs::has_changed_volmgrs(world.facts()) {
            return done(VolmgrResponse::ShowCluster(world.status().cluster()));
        }
        if now.ms() >= until_ms {
            return Err(Denial::busy("a change of volume managers is in progress; see 'holdfast volmgr list'"));
        }
        self.stage = Stage::ChangingVolmgrs { until_ms };
        Ok(Step::Wait { until_ms: until_ms.min(now.ms() + LOOK_MS) })
    }

    fn await_table(&mut self, world: World<'_>, volume: VolumeId, name: String, until_ms: u64) -> Result<Step, Denial> {
        let now = world.now;
        if let Some(created) = world.status().created(volume, &name)? {
            return done(VolmgrResponse::Volume(created));
        }
        if now.ms() >= until_ms {
            return Err(Denial::late(&name));
        }
        self.stage = Stage::AwaitingTable { volume, name, until_ms };
        Ok(Step::Wait { until_ms })
    }
}

fn done(response: VolmgrResponse) -> Result<Step, Denial> {
    Ok(Step::Done(Ok(response)))
}

fn shutdown_progress(World { manager, state, now, .. }: World<'_>) -> Step {
    let facts = Facts { me: manager.me, reports: &manager.reports, state, now };
    Step::Done(Ok(VolmgrResponse::Shutdown(manager.planners.outages.progress(facts))))
}
