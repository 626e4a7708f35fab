//! A metanode's calls to other nodes, and their answers.

use std::time::Duration;

use holdfast_common::{NodeId, RaftGroupId, VolumeId};
use holdfast_metanode::{DiskAnswer, DiskQuestion, HealAnswer, HealQuestion};
use holdfast_proto::control::{RegisterRequest, Role as NodeRole};
use holdfast_proto::data::{DiskReport, Status};

use super::stepped::{Answer as NodeAnswer, Event, Question};
use super::{MetanodeRole, Refused, now};
use crate::clock::Times;
use crate::packet::{Answer, Request, Response, address_of};
use crate::role::Wish;
use crate::scenario::Feature;
use crate::truth::Truth;

const BEAT_TIMEOUT: Duration = Duration::from_secs(3);
const GROUPS_TIMEOUT: Duration = Duration::from_secs(5);
/// No longer than a request is believed to be under way here.
const DISK_TIMEOUT: Duration = Duration::from_secs(2);
const REBUILD_TIMEOUT: Duration = Duration::from_secs(5);

/// Purpose of a call, with the metanode's ticket.
pub(super) enum Asked {
    Registration,
    Heartbeat(u64),
    Groups(u64),
    Disk(u64),
    Heal(u64),
    Path(u64),
    Probe { ticket: u64, node: NodeId },
    Snapshot { to: NodeId, group: RaftGroupId },
    Relay(Box<Relayed>),
}

/// A client's call that waits for the leader.
pub(super) struct Relayed {
    pub(super) from: NodeId,
    pub(super) call: u64,
    pub(super) request: Request,
    pub(super) volume: VolumeId,
    pub(super) leader: NodeId,
}

fn of_disk(response: Response) -> Option<NodeAnswer> {
    Some(NodeAnswer::Disk(match response {
        Response::FloorSet(response) => DiskAnswer::FloorSet(response),
        Response::Listed(response) => DiskAnswer::Listed(response),
        Response::Deleted(response) => DiskAnswer::Deleted(response),
        Response::Rebuilt(response) => DiskAnswer::Rebuilt(response),
        _ => return None,
    }))
}

fn of_healing(response: Response) -> Option<NodeAnswer> {
    Some(NodeAnswer::Heal(match response {
        Response::Probed(response) => HealAnswer::Probed(response),
        Response::MemberReplaced(response) => HealAnswer::Replaced(response),
        Response::Rebuilt(response) => HealAnswer::Rebuilt(response),
        Response::Repacked(response) => HealAnswer::Repacked(response),
        _ => return None,
    }))
}

impl MetanodeRole {
    pub(super) fn ask(&mut self, asked: Asked, to: NodeId, request: Request, timeout: Duration) {
        let ticket = self.next_ticket;
        self.next_ticket += 1;
        self.asked.insert(ticket, asked);
        self.wishes.push(Wish::Call { ticket, to, request: Box::new(request), timeout });
    }

    pub(super) fn register(&mut self) {
        let identity = &self.identity;
        let request = RegisterRequest {
            cluster: identity.cluster.to_string(),
            node: identity.node.0,
            role: NodeRole::Metanode.into(),
            address: address_of(identity.node).to_string(),
            generation: identity.generation,
            disks: Vec::new(),
            format_nonce: identity.node.0,
            protocol_level: holdfast_common::limits::PROTOCOL_LEVEL,
            witness: None,
        };
        self.ask(Asked::Registration, identity.door.node(), Request::Register(request), BEAT_TIMEOUT);
    }

    pub(super) fn put_question(&mut self, ticket: u64, question: Question, truth: &mut Truth) {
        let volmgr = self.identity.door.node();
        match question {
            Question::Heartbeat(request) => {
                if !self.registered {
                    self.register();
                }
                if let Some(table) = request.tables.iter().find(|table| table.volume == self.identity.volume.0) {
                    // Runs without repacking lose the orders of these two.
                    let is_lost = |duty| {
                        self.identity.features.has(Feature::NoRepacking) && ["repack", "conversion"].contains(&duty)
                    };
                    let failing = table.duties.iter().find(|it| it.failing_ms().is_some() && !is_lost(&*it.duty));
                    self.failing_duty = failing.map(|report| format!("{} fails: {:?}", report.title, report.failure));
                }
                self.ask(Asked::Heartbeat(ticket), volmgr, Request::Heartbeat(request), BEAT_TIMEOUT);
            }
            Question::Groups(request) => {
                self.ask(Asked::Groups(ticket), volmgr, Request::AllocateGroups(request), GROUPS_TIMEOUT);
            }
            Question::Disk(node, question) => {
                let (request, timeout) = match question {
                    DiskQuestion::SetFloor(request) => (Request::SetFloor(request), DISK_TIMEOUT),
                    DiskQuestion::List(request) => (Request::List(request), DISK_TIMEOUT),
                    DiskQuestion::Delete(request) => (Request::Delete(request), DISK_TIMEOUT),
                    DiskQuestion::Rebuild(request) => (Request::Rebuild(request), REBUILD_TIMEOUT),
                };
                self.ask(Asked::Disk(ticket), node, request, timeout);
            }
            Question::Heal(question) => self.heal(ticket, question, truth),
            Question::Path(node, timeout) => self.ask(Asked::Path(ticket), node, Request::Echo, timeout),
        }
    }

    fn heal(&mut self, ticket: u64, question: HealQuestion, truth: &mut Truth) {
        let (asked, volume) = (Asked::Heal(ticket), self.identity.volume);
        match question {
            HealQuestion::Probe(node) => self.ask(Asked::Probe { ticket, node }, node, Request::Probe, DISK_TIMEOUT),
            HealQuestion::Replace(request) => {
                if request.volume == volume.0 {
                    truth.slots.asks(truth.now, &request);
                }
                self.ask(asked, self.identity.door.node(), Request::ReplaceMember(request), GROUPS_TIMEOUT);
            }
            HealQuestion::Rebuild(node, request) => self.ask(asked, node, Request::Rebuild(request), REBUILD_TIMEOUT),
            HealQuestion::Repack(node, request) => {
                if self.node.is_ordering(volume) {
                    truth.chunks.ordering.extend(request.header.as_ref().map(|header| header.chunk));
                }
                self.ask(asked, node, Request::Repack(request), REBUILD_TIMEOUT);
            }
        }
    }

    pub(super) fn answered(&mut self, times: Times, ticket: u64, answer: Answer) {
        let now = now(times);
        let Some(asked) = self.asked.remove(&ticket) else { return };
        if let (Asked::Registration | Asked::Heartbeat(_), Ok(Response::Denied(_))) = (&asked, &answer)
            && self.refused == Refused::No
        {
            self.refused = Refused::Now;
            self.node.handle(now, Event::Refused);
        }
        if matches!(asked, Asked::Registration | Asked::Heartbeat(_) | Asked::Groups(_)) && answer.is_err() {
            self.identity.door.pass_over();
        }
        let response = answer.ok();
        let (ticket, answer) = match asked {
            Asked::Relay(relayed) => return self.relay_answered(times, *relayed, response),
            Asked::Registration => return self.registered |= response.and_then(Response::registered).is_some(),
            Asked::Snapshot { to, group } => {
                let ok = matches!(response, Some(Response::SnapshotTaken(true)));
                return self.node.handle(now, Event::SnapshotReported { to, group, ok });
            }
            Asked::Heartbeat(ticket) => {
                let response = response.and_then(Response::heartbeat);
                response.iter().for_each(|response| self.identity.door.learn(&response.volmgrs));
                self.node.handle(now, Event::Answered { ticket, answer: response.map(NodeAnswer::Heartbeat) });
                return *self.identity.neighbours.lock() = self.node.neighbours();
            }
            Asked::Groups(ticket) => (ticket, response.and_then(Response::groups).map(NodeAnswer::Groups)),
            Asked::Disk(ticket) => (ticket, response.and_then(of_disk)),
            Asked::Heal(ticket) => (ticket, response.and_then(of_healing)),
            Asked::Path(ticket) => (ticket, response.map(|_| NodeAnswer::Path)),
            Asked::Probe { ticket, node } => {
                let serves = |disk: &DiskReport| disk.status() == Status::Ok;
                if !matches!(&response, Some(Response::Probed(response)) if response.disks.iter().any(serves)) {
                    self.failed_probes.push(node);
                }
                (ticket, response.and_then(of_healing))
            }
        };
        self.node.handle(now, Event::Answered { ticket, answer });
    }
}
