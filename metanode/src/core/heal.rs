//! Gives slots of lost disks another member (D10, decision 15). Pulled, as the collector is.
//!
//! Each slot goes its way alone ([`care`]). All of it may be done twice: entries name epochs, and a disk answers at once for what it has. So a
//! new leader begins without memory, and whatever fails is tried again after a pause.

mod care;
mod orders;
mod queue;
#[cfg(test)]
mod tests;

use super::duties::{self, REBUILD};
use super::known::Known;
use super::patience::Patience;
use super::view::View;
use crate::sabotage::Sabotage;
use care::Care;
use holdfast_common::proof::ClusterSecret;
use holdfast_common::{DiskId, Epoch, GroupId, NodeId, Term};
use holdfast_proto::control::{ReplaceMemberRequest, ReplaceMemberResponse, SlotMove};
use holdfast_proto::data::{ProbeResponse, RebuildShardsRequest, RebuildShardsResponse, RepackRequest, RepackResponse};
use holdfast_proto::meta::mutation::Op;
use holdfast_proto::meta::{Code, MutateResponse};
use holdfast_table::{Cause, HEALING_LEVEL, SlotKey, Table, Wound};
use queue::{Lane, Phase, Priority, Queue, Ticket};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// Pause between a leader's rounds.
pub const ROUND_INTERVAL_MS: u64 = 1_000;
/// A round ends after this many questions, so that a leader notices that it leads no more.
const ASKS_PER_ROUND_MIN: usize = 256;
/// Or after this many for each that was open at once: disks idle while a round waits for its last answers.
const ASKS_PER_OPEN_ASK: usize = 32;
/// Slots that one step attends to: many may have nothing to ask.
const SLOTS_PER_STEP_MAX: usize = 16;

/// A slot, and the epoch since which it is as it is: the answer to a question about a former state does not count.
pub type SlotState = (SlotKey, Epoch);

/// A question of healing, or of repacking.
#[derive(Clone, Debug, PartialEq)]
pub enum Question {
    /// To a datanode: how its disks are.
    Probe(NodeId),
    /// To the volume manager: a disk for the slot.
    Replace(ReplaceMemberRequest),
    /// To a datanode: shards to be rebuilt on a disk of its own.
    Rebuild(NodeId, RebuildShardsRequest),
    /// To a datanode: a chunk to be made of what is left of others.
    Repack(NodeId, RepackRequest),
}

/// The answer to a [`Question`].
#[derive(Clone, Debug, PartialEq)]
#[allow(missing_docs, reason = "each to the question of its name")]
pub enum Answer {
    Probed(ProbeResponse),
    Replaced(ReplaceMemberResponse),
    Rebuilt(RebuildShardsResponse),
    Repacked(RepackResponse),
}

/// Next step of the caller.
#[derive(Clone, Debug, PartialEq)]
pub enum Step<T = SlotState> {
    /// Propose an entry and tell the worker's `proposed`.
    Propose(Op),
    /// Ask these, all at once, and tell the worker's `answered` of each. The next step need not wait for all answers.
    Ask(Vec<(T, Question)>),
    /// Nothing until an answer comes.
    Wait,
    /// Nothing until the next round.
    Rest,
}

/// Next step of one slot.
enum Want {
    Propose(Box<Op>),
    Ask(Box<Question>),
    Nothing,
}

/// Grounds on which slots were found: the table's count of changes of groups, the fingerprint of what the volume manager said of disks, and its
/// moves.
type Grounds = (u64, u64, Vec<SlotMove>);

/// A slot that is to be healed.
#[derive(Debug)]
struct Repair {
    wound: Wound,
    care: Care,
    sources: Vec<DiskId>,
    parity_shards: usize,
}

impl Repair {
    /// It becomes ready with the first step after its pause, so a step never takes a slot twice.
    fn ticket(&self) -> Ticket {
        let Self { wound, care, .. } = self;
        let priority = Priority {
            is_leaving: wound.cause == Cause::Leaving,
            is_stuck: care.is_stuck(),
            cause: wound.cause,
            spare_count: self.parity_shards.cast_signed() - wound.unserved.cast_signed(),
            open_count: Reverse(wound.of_group),
        };
        // One slot of a group leaves at a time, and none while the group has lost one.
        let due_ms = if priority.is_leaving && wound.of_group > 0 { u64::MAX } else { care.due_ms() };
        let lane = Lane { sources: self.sources.clone(), target: wound.state.next.map(|(_, disk)| disk) };
        Ticket { priority, lane, phase: if care.is_asked() { Phase::Asked } else { Phase::PausedUntil(due_ms) } }
    }
}

/// Progress of healing in one term.
#[derive(Debug, Default)]
pub(crate) struct Healer {
    term: Term,
    grounds: Option<Grounds>,
    repairs: BTreeMap<SlotKey, Repair>,
    queue: Queue,
    proposed: Option<SlotKey>,
    /// Shards were ordered since a slot was last healed. That is a pass of this duty.
    has_ordered: bool,
    /// Questions of this round, and the most that were open at once.
    asks: usize,
    peak_asks: usize,
    /// Block groups examined in this term.
    pub(crate) examined_count: u64,
    patience: Patience,
    sabotage: Sabotage,
}

impl Healer {
    pub(crate) fn new(patience: Patience, sabotage: Sabotage) -> Self {
        Self { patience, sabotage, ..Self::default() }
    }

    /// Whether every slot has a disk that serves.
    pub(crate) fn is_idle(&self, _: &impl View) -> bool {
        self.repairs.is_empty() && self.proposed.is_none()
    }

    /// In a new term all starts over: what a former leader has asked for is found done. To be called before each round.
    pub(crate) fn follow(&mut self, term: Term) {
        if term != self.term {
            *self = Self { term, ..Self::new(self.patience, self.sabotage) };
        }
    }

    /// The next step of this round, or of a new one.
    pub(crate) fn next(&mut self, view: &impl View, secret: &ClusterSecret) -> Step {
        if self.proposed.is_some() {
            return Step::Wait;
        }
        self.look(view);
        let mut questions = Vec::new();
        self.queue.wake(view.now_ms());
        let is_over = self.asks >= ASKS_PER_ROUND_MIN.max(self.peak_asks * ASKS_PER_OPEN_ASK);
        let is_paused = view.known(Known::is_healing_paused);
        self.has_ordered &= !is_paused;
        duties::follow_pass(view, REBUILD, self.has_ordered);
        let slots_max = if is_over || is_paused { 0 } else { SLOTS_PER_STEP_MAX };
        for _ in 0..slots_max {
            let Some(repair) = self.queue.first().and_then(|slot| self.repairs.get_mut(&slot)) else { break };
            let wound = repair.wound;
            let want = repair.care.want(&wound, view, secret);
            self.queue.set(wound.slot, repair.ticket());
            match want {
                Want::Propose(op) if questions.is_empty() => {
                    self.proposed = Some(wound.slot);
                    return Step::Propose(*op);
                }
                // It wants the same in the next step.
                Want::Propose(_) => break,
                Want::Ask(question) => questions.push(((wound.slot, wound.state.since_epoch), *question)),
                Want::Nothing => {}
            }
        }
        self.has_ordered |= questions.iter().any(|(_, question)| matches!(question, Question::Rebuild(..)));
        self.asks += questions.len();
        self.peak_asks = self.peak_asks.max(self.queue.asked_count());
        if !questions.is_empty() {
            return Step::Ask(questions);
        }
        if self.queue.asked_count() > 0 {
            return Step::Wait;
        }
        (self.asks, self.peak_asks) = (0, 0);
        Step::Rest
    }

    /// The answer to the entry of the last step; `None` if it is not known to have happened.
    pub(crate) fn proposed(&mut self, answer: Option<&MutateResponse>, view: &impl View) {
        let Some(slot) = self.proposed.take() else { return };
        let done = answer.map(MutateResponse::code) == Some(Code::Ok);
        if let Some(repair) = self.repairs.get_mut(&slot).filter(|_| !done) {
            repair.care.pause(view.now_ms());
            self.queue.set(slot, repair.ticket());
        }
    }

    /// The answer to a question, or none.
    pub(crate) fn answered(&mut self, (slot, since): SlotState, answer: Option<Answer>, view: &impl View) {
        if let Some(repair) = self.repairs.get_mut(&slot).filter(|repair| repair.wound.state.since_epoch == since) {
            repair.care.answered(&repair.wound, answer, view);
            self.queue.set(slot, repair.ticket());
        }
    }

    /// Finds the slots that are to be healed: in all groups after news of disks, else in those whose slots or moves have changed.
    fn look(&mut self, view: &impl View) {
        if view.table(Table::feature_level) < HEALING_LEVEL {
            return;
        }
        let volume = view.volume();
        let (fingerprint, moves) = view.known(|known| (known.fingerprint(), known.moves(volume).to_vec()));
        // Read before the groups, so that a concurrent change is examined again.
        let grounds = (view.table(Table::groups_version), fingerprint, moves);
        match self.grounds.take() {
            Some(former) if former == grounds => {}
            Some((version, heard, moves)) if heard == fingerprint && version <= grounds.0 => {
                let mut groups =
                    BTreeSet::from_iter(view.table(|table| table.chunks().groups().groups_changed_after(version)));
                if moves != grounds.2 {
                    groups.extend(moves.iter().chain(&grounds.2).map(|step| GroupId(step.group)));
                }
                groups.into_iter().for_each(|group| self.examine(group, view));
            }
            _ => self.examine_all(view),
        }
        self.grounds = Some(grounds);
    }

    fn examine_all(&mut self, view: &impl View) {
        let volume = view.volume();
        let health = |slot, member| view.known(|known| known.health_in(volume, slot, member));
        let (wounds, groups_count) =
            view.table(|table| (table.chunks().groups().wounds(health), table.capacity().groups_count));
        self.examined_count += groups_count;
        self.queue.groups_count = usize::try_from(groups_count).unwrap_or(usize::MAX);
        let mut former = std::mem::take(&mut self.repairs);
        former.values_mut().for_each(|repair| repair.care.look_again());
        self.replace(former, wounds, view);
    }

    fn examine(&mut self, group: GroupId, view: &impl View) {
        let volume = view.volume();
        let health = |slot, member| view.known(|known| known.health_in(volume, slot, member));
        self.examined_count += 1;
        let former = self.repairs.extract_if((group, 0)..=(group, u8::MAX), |_, _| true).collect();
        self.replace(former, view.table(|table| table.chunks().groups().wounds_of(group, health)), view);
    }

    /// Replaces the repairs of some groups. A slot that has not changed keeps its progress.
    fn replace(&mut self, mut former: BTreeMap<SlotKey, Repair>, wounds: Vec<Wound>, view: &impl View) {
        let serves = |member| view.known(|known| known.health(member).serves());
        for wound in wounds {
            let care = match former.remove(&wound.slot).map(|repair| repair.care) {
                Some(care) if care.is_of(&wound) => care,
                former => Care::new(&wound, former, self.patience, self.sabotage),
            };
            let (sources, parity_shards) = view.table(|table| {
                (table.chunks().groups().sources_of(&wound, serves), table.chunks().groups().parity_of(wound.slot.0))
            });
            let repair = Repair { wound, care, sources, parity_shards };
            self.queue.set(wound.slot, repair.ticket());
            self.repairs.insert(wound.slot, repair);
        }
        if !former.is_empty() && std::mem::take(&mut self.has_ordered) {
            duties::complete_pass(view, REBUILD);
        }
        former.into_keys().for_each(|slot| self.queue.remove(slot));
    }
}
