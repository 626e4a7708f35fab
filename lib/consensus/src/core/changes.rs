//! A leader's way to the voters that are wanted (see [`crate::members`]), and the passing on of leadership. Pure.
//!
//! Every replica knows the plan, so that whoever leads goes on with it. What a change needs of the log: whoever has the entry of a change in his
//! log knows that the change before it was committed, after a restart too; else he might lead by voters of long ago.

use holdfast_common::{LogIndex, NodeId, ReplicaId};
use std::collections::BTreeMap;
use std::sync::Arc;

use raft::eraftpb::{Entry, EntryType};

use super::effects::Effects;
use super::{GroupCore, wire};
use crate::config::{ELECTION_TICKS, HEARTBEAT_TICKS};
use crate::log::record::{HardState, Record};
use crate::members::{Members, Part, Plan, Step, next_step};
use crate::sabotage::Sabotage;

/// Ticks for which a replica has to keep up before it votes or leads.
const STEADY_TICKS: usize = 2 * ELECTION_TICKS;
/// Ticks after which a replica that says nothing does not keep up.
const SILENT_TICKS: usize = 4 * HEARTBEAT_TICKS;
/// The same for a leader that is cut off: each large entry stalls its connections, so it hears the others only now and then.
const CUT_OFF_SILENT_TICKS: usize = 2 * ELECTION_TICKS;
/// Entries that a replica that keeps up may lack.
const BEHIND_MAX: u64 = 1_000;

/// Course of the present plan, as this replica sees it.
#[derive(Default)]
pub(super) struct Course {
    plan: Plan,
    others: BTreeMap<ReplicaId, Pace>,
    /// Leadership is passed on: this term it takes no lease any more.
    yields: bool,
    /// Voter that is to lead for balance, and the ticks that it has left to keep up.
    successor: Option<(ReplicaId, usize)>,
    /// The leader may be unable to send its last entries, so a successor need not have them.
    is_cut_off: bool,
}

/// How another replica follows this leader.
#[derive(Default)]
struct Pace {
    silent_ticks: usize,
    steady_ticks: usize,
}

impl<P, R> GroupCore<P, R> {
    /// Takes note of the voters that are wanted. An older plan changes nothing.
    pub(crate) fn want(&mut self, now: u64, plan: Plan, out: &mut Effects<P, R>) {
        if plan.number > self.course.plan.number {
            self.course.plan = plan;
            self.wake(now, out);
        }
    }

    /// Lets another node's voter lead, if nothing else is changing.
    pub(crate) fn hand_over_to(&mut self, now: u64, to: NodeId, out: &mut Effects<P, R>) {
        if self.leads() && self.is_course_settled() {
            let other = self.members.voter_on(to).filter(|voter| *voter != self.id);
            self.course.successor = other.map(|voter| (voter, 2 * STEADY_TICKS));
            self.course.is_cut_off = false;
            self.wake(now, out);
        }
    }

    /// Hands over when the lease has expired. A voter with more of the log is preferred to `to`, because this leader may be unable
    /// to send the rest.
    pub(crate) fn yield_to(&mut self, now: u64, to: NodeId, out: &mut Effects<P, R>) {
        if self.leads() && self.is_course_settled() {
            let others = self.members.voters.iter().filter(|voter| **voter != self.id);
            let best = others.max_by_key(|voter| (self.matched(**voter), voter.node() == to));
            self.hand_over_to(now, best.map_or(to, |voter| voter.node()), out);
            self.course.is_cut_off = true;
            let pace = || Pace { silent_ticks: 0, steady_ticks: STEADY_TICKS };
            self.course.others.extend(self.members.voters.iter().map(|voter| (*voter, pace())));
        }
    }

    /// Whether nothing is left to do for the present plan.
    pub(super) fn is_course_settled(&self) -> bool {
        let is_settled = self.course.plan.number == 0 || self.members.fulfil(&self.course.plan);
        is_settled && !self.members.is_joint() && !self.course.yields && self.course.successor.is_none()
    }

    pub(super) fn has_plan(&self) -> bool {
        self.course.plan.number != 0
    }

    /// Restores the plan that the members fulfil, so that older plans are still ignored.
    pub(super) fn recall_plan(&mut self) {
        self.course.plan = Plan::new(self.members.plan, &self.members.voters);
    }

    /// A member said something.
    pub(super) fn note_heard(&mut self, from: ReplicaId) {
        if let Some(pace) = self.course.others.get_mut(&from) {
            pace.silent_ticks = 0;
        }
    }

    /// Once a tick, while it leads.
    pub(super) fn tick_change(&mut self, now: u64) {
        if self.is_course_settled() {
            return self.course.others.clear();
        }
        self.tick_paces();
        let is_ready = self.raw.raft.commit_to_current_term() && !self.raw.raft.has_pending_conf();
        if self.course.yields {
            return self.hand_over(now);
        }
        if let Some((successor, ticks)) = self.course.successor {
            self.course.yields = self.is_steady(successor);
            self.course.successor = ticks.checked_sub(1).map(|ticks| (successor, ticks));
            self.course.is_cut_off &= self.course.yields || self.course.successor.is_some();
            return;
        }
        if !is_ready {
            return;
        }
        let (members, plan, me) = (&self.members, &self.course.plan, self.id);
        match next_step(members, plan, me, |replica| self.is_steady(replica)) {
            Step::Wait => {}
            Step::Change(parts) => self.propose_change(&parts),
            Step::Leave => self.propose_change(&[]),
            Step::Yield => self.course.yields = true,
        }
    }

    fn tick_paces(&mut self) {
        let last = self.last_index();
        let others = self.members.voters.iter().chain(&self.members.learners).filter(|replica| **replica != self.id);
        let mut paces = std::mem::take(&mut self.course.others);
        let silent_ticks_max = if self.course.is_cut_off { CUT_OFF_SILENT_TICKS } else { SILENT_TICKS };
        for replica in others {
            let mut pace = paces.remove(replica).unwrap_or_default();
            pace.silent_ticks += 1;
            let matched = self.matched(*replica);
            let keeps_up = pace.silent_ticks < silent_ticks_max && matched + BEHIND_MAX >= last.0 && matched > 0;
            pace.steady_ticks = if keeps_up { pace.steady_ticks + 1 } else { 0 };
            self.course.others.insert(*replica, pace);
        }
    }

    fn is_steady(&self, replica: ReplicaId) -> bool {
        self.course.others.get(&replica).is_some_and(|pace| pace.steady_ticks >= STEADY_TICKS)
    }

    fn answers_heartbeats(&self, replica: ReplicaId) -> bool {
        self.course.others.get(&replica).is_some_and(|pace| pace.silent_ticks <= HEARTBEAT_TICKS + 1)
    }

    fn propose_change(&mut self, parts: &[(ReplicaId, Part)]) {
        let plan = self.course.plan.number.max(self.members.plan);
        // A refusal needs no answer: the next tick proposes it again.
        let _ = self.raw.propose_conf_change(Vec::new(), wire::change(parts, plan));
    }

    /// Passes leadership on, best to somebody who stays and has most of the log. Only when the last lease has run out: the next leader is heard
    /// at once, whatever the voters promised this one. It is tried until it works, and no lease is taken again in this term, because the order to
    /// take over may arrive late.
    fn hand_over(&mut self, now: u64) {
        self.reads.bar_lease();
        let waits = self.reads.leased(now) && self.options.sabotage != Sabotage::HandedOverUnderLease;
        let is_transferring = self.raw.raft.lead_transferee.is_some();
        if waits || (is_transferring && !self.course.is_cut_off) {
            return;
        }
        let others = self.members.voters.iter().filter(|voter| **voter != self.id && self.is_steady(**voter));
        // The plan may be another one by now: who is not wanted either hands over in turn.
        let fitness = |voter: &&ReplicaId| {
            let matched = self.matched(**voter);
            let is_successor = self.course.successor.is_some_and(|(successor, _)| successor == **voter);
            // The order would not arrive on a stalled connection.
            let urgency = is_transferring.then_some((self.answers_heartbeats(**voter), matched));
            (urgency, self.course.plan.voters.contains(voter), is_successor, matched)
        };
        match others.max_by_key(fitness).copied() {
            // raft-rs waits until the successor has the whole log. The follower with most of it can win without this replica's vote,
            // and campaigns as soon as another follower does.
            Some(next) if is_transferring => self.raw.raft.send_timeout_now(next.0),
            Some(next) => self.raw.transfer_leader(next.0),
            None => {}
        }
    }

    /// Leadership is gone, or was never there.
    pub(super) fn forget_course(&mut self) {
        self.course.others.clear();
        self.course.yields = false;
        self.course.is_cut_off = false;
        self.course.successor = None;
    }

    /// Applies an entry that changes members; one of an older plan than theirs changes nothing.
    pub(super) fn apply_change(&mut self, entry: &Entry, out: &mut Effects<P, R>) {
        let Some((change, plan)) = wire::read_change(entry).filter(|(_, plan)| *plan >= self.members.plan) else {
            return;
        };
        match self.raw.apply_conf_change(&change) {
            Ok(conf) => {
                self.members = Arc::new(wire::members(&conf, plan));
                // Nobody hears of it before it is durable that it was committed: those who are not needed any more are dropped for it.
                out.records.push(Record::Hard(self.group, self.hard()));
            }
            // The same on every replica, because their members are.
            Err(error) => {
                return tracing::error!(group = %self.group, index = entry.index, %error, "ignoring an invalid membership change");
            }
        }
        if self.leads() && !self.members.all_voters().contains(&self.id) {
            let term = self.raw.raft.term;
            self.raw.raft.become_follower(term, raft::INVALID_ID);
        }
    }

    /// Records of new entries. Before one that changes members goes a commit index: what was committed before it is known to whoever has it,
    /// wherever a crash cuts the log off.
    pub(super) fn record_entries(&mut self, entries: &[Entry], out: &mut Effects<P, R>) {
        let is_change = |entry: &Entry| entry.get_entry_type() != EntryType::EntryNormal;
        let (mut rest, hard) = (entries, self.hard());
        while let Some(first) = rest.first() {
            if is_change(first) {
                let commit = hard.commit.min(LogIndex(first.index).back(1));
                out.records.push(Record::Hard(self.group, HardState { commit, ..hard }));
            }
            let end = rest.iter().skip(1).position(is_change).map_or(rest.len(), |position| position + 1);
            let part = rest[..end].iter().map(wire::log_from_entry).collect();
            out.records.push(Record::Entries(self.group, part));
            rest = &rest[end..];
        }
    }

    pub(crate) fn members(&self) -> &Members {
        &self.members
    }
}
