//! Faults that aim at leases and locks: requests that come late or once more, and leaders that hand over, or die between a change and its recall.

use holdfast_common::{NodeId, Rights};
use holdfast_proto::control::HandOver;
use holdfast_proto::lease::RecallKind;
use holdfast_proto::meta::read_request::Op;

use super::{Event, LATE_TRANSIT_NS_MAX, SLOW_TRANSIT_NS_MAX, TRANSIT_NS_MAX, World};
use crate::clock::SECOND;
use crate::coverage::Coverage;
use crate::packet::{Answer, Packet, Request, Response};
use crate::plan::Later;
use crate::role::{Role, Wish};
use crate::scenario::Feature;

/// Percent of the requests to a table that go astray, and of the rare ones among them: those that attach, release or lock.
const ASTRAY_PERCENT: u64 = 2;
const ASTRAY_RARE_PERCENT: u64 = 20;
/// Percent of the changes whose pages are still to be recalled, after which the leader dies.
const DIES_UNSETTLED_PERCENT: u64 = 15;
/// Percent of the answers to a leader's heartbeat that tell it to hand over.
const HAND_OVER_PERCENT: u64 = 5;
/// A leader watches its successor for three seconds, and then waits its lease out.
const HAND_OVER_NS: u64 = 6 * SECOND;

impl World {
    /// Sends a request. Now and then a question to a table comes once more, and nobody waits for that answer. A mutation comes late
    /// instead, for its client must know of each attempt: it says which are repeats.
    pub(super) fn send_request(&mut self, caller: NodeId, to: NodeId, call: u64, request: Box<Request>) {
        let echoes = self.plan.on && self.plan.features.has(Feature::Echoes);
        let can_stray = (self.is_pressed() || echoes) && !self.network.cut.contains((caller, to));
        let percent = astray_percent(&request, echoes).filter(|_| can_stray);
        if !percent.is_some_and(|percent| self.streams.link("astray", caller.0, to.0).chance(percent)) {
            return self.send(caller, to, Packet::Call(call, request));
        }
        let packet = if matches!(*request, Request::Mutate(_)) {
            self.coverage.late_mutations += 1;
            Packet::Call(call, request)
        } else {
            self.coverage.doubled_questions += 1;
            self.send(caller, to, Packet::Call(call, request.clone()));
            self.next_call += 1;
            Packet::Call(self.next_call - 1, request)
        };
        let random = self.streams.link("astray", caller.0, to.0);
        let most_ns = [TRANSIT_NS_MAX, SLOW_TRANSIT_NS_MAX, LATE_TRANSIT_NS_MAX][random.index(3)];
        let delay = random.below(most_ns);
        self.after(delay, Event::Arrive { from: caller, to, packet });
    }

    /// The number of wishes after which a leader dies, if it does. The first one is then the answer to a change, and no recall is sent.
    pub(super) fn dies_before_recalling(&mut self, node: NodeId, wishes: &mut [Wish]) -> Option<usize> {
        let at = wishes.iter().position(|wish| matches!(wish, Wish::Reply { answer, .. } if is_unsettled(answer)))?;
        (self.is_pressed() && self.streams.of("death before a recall", node.0).chance(DIES_UNSETTLED_PERCENT)).then(
            || {
                self.coverage.deaths_before_recalls += 1;
                wishes.swap(0, at);
                1
            },
        )
    }

    /// Adds the order by which a volume manager balances leaders. With one busy table it seldom gives one itself.
    pub(super) fn order_hand_over(&mut self, node: NodeId, answer: &mut Answer) {
        let Ok(Response::Heartbeat(response)) = answer else { return };
        let Some(volume) = self.role(node).and_then(Role::volume) else { return };
        if self.is_pressed() && self.leads(node) && self.streams.of("hand-over", node.0).chance(HAND_OVER_PERCENT) {
            let others: Vec<NodeId> = self.metanodes().filter(|other| *other != node).collect();
            let successor = others[self.streams.of("hand-over", node.0).index(others.len())];
            response.hand_overs.push(HandOver { volume: volume.0, to: successor.0 });
            self.later(HAND_OVER_NS, Later::Succession(successor));
        }
    }

    fn is_pressed(&self) -> bool {
        self.plan.on && self.plan.presses_leases
    }
}

fn astray_percent(request: &Request, echoes: bool) -> Option<u64> {
    let is_rare = match request {
        Request::Read(read) => match &read.op {
            Some(Op::Watch(watch)) => {
                watch.attach.is_some() || !watch.kept.is_empty() || !watch.returned_locks.is_empty()
            }
            op => matches!(op, Some(Op::Lock(_))),
        },
        Request::Mutate(_) => false,
        _ => return None,
    };
    let rare_percent = if echoes { 100 } else { ASTRAY_RARE_PERCENT };
    Some(if is_rare { rare_percent } else { ASTRAY_PERCENT })
}

fn is_unsettled(answer: &Answer) -> bool {
    let Ok(Response::Mutated(response)) = answer else { return false };
    response.grants.iter().flat_map(|grants| &grants.grants).any(|grant| grant.is_unsettled)
}

/// Counts the recalls and the prefetched directories that a client hears.
pub(super) fn count_leases(coverage: &mut Coverage, answer: &Answer) {
    let Ok(Response::Read(response)) = answer else { return };
    for grant in response.grants.iter().flat_map(|grants| &grants.grants).filter(|grant| grant.is_prefetched) {
        coverage.prefetched_directories += 1;
        coverage.prefetched_deferrals += u64::from(Rights::from_bits_truncate(grant.rights).contains(Rights::DEFER));
    }
    for recall in response.watched.iter().flat_map(|watched| &watched.recalls) {
        *match recall.kind() {
            RecallKind::Cache => &mut coverage.recalled_caches,
            RecallKind::Name => &mut coverage.recalled_names,
            RecallKind::Pages => &mut coverage.recalled_pages,
            RecallKind::Range => &mut coverage.recalled_ranges,
            RecallKind::Deferred => &mut coverage.recalled_journals,
            RecallKind::Wake => &mut coverage.woken_waiters,
            RecallKind::Locks => &mut coverage.recalled_lock_rights,
            RecallKind::Unused => continue,
        } += 1;
    }
}
