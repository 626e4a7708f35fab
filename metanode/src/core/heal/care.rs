//! The way of one slot to its next member. What it wants follows from the table, from what the volume manager said, and from the answers since.

use super::{Answer, Question, Want, orders};
use crate::core::known::Known;
use crate::core::patience::{PAUSE_MS_MIN, Patience};
use crate::core::rebuild::{ORDER_BYTES_MAX, ORDER_SHARDS_MAX};
use crate::core::view::View;
use crate::sabotage::Sabotage;
use holdfast_common::proof::ClusterSecret;
use holdfast_common::{Backoff, ChunkId, DiskId, Epoch, NodeId};
use holdfast_proto::control::{ReplaceMemberRequest, ReplaceMemberResponse};
use holdfast_proto::data::{ProbeResponse, RebuildShardsResponse, Status};
use holdfast_proto::meta::mutation::Op;
use holdfast_proto::meta::{AssignSlot, ChunkRecord, FillSlot, VacateSlot};
use holdfast_table::{Cause, Health, Member, PageLimits, SlotPage, Wound};

/// Chunks of one order.
const ORDER_MAX: PageLimits = PageLimits { chunks: ORDER_SHARDS_MAX, bytes: ORDER_BYTES_MAX };
/// Pages of one step: where very much was freed, many have no live chunk.
const PAGES_PER_STEP_MAX: usize = 16;
/// Whether the next disk's node has reached too few sources for every chunk, although all of them are online.
fn is_cut_off(wound: &Wound, response: &RebuildShardsResponse) -> bool {
    wound.unserved <= 1 && response.results.iter().all(|result| *result == i32::from(Status::Busy))
}

/// Orders in a row that a next disk may leave undone: its node may know no orders, or be out of this leader's reach.
const ORDERS_UNDONE_MAX: u32 = 5;

/// Refusals after which a slot goes back to a disk that is leaving: a restart of the volume manager is none.
const REFUSALS_MAX: u32 = 3;

/// A pass over the live chunks of a slot, on its next disk.
#[derive(Debug, Default)]
struct Pass {
    after: ChunkId,
    /// The page that was ordered last.
    page: SlotPage,
    /// Some chunk is not there, and could not be had.
    lacks: bool,
    ended: bool,
}

/// Kind of a question that is not answered yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Asked {
    Probe,
    Replace,
    Tell,
    Rebuild,
}

/// Progress of one slot since its last change.
#[derive(Debug)]
pub(super) struct Care {
    since_epoch: Epoch,
    asked: Option<Asked>,
    /// Whether the slot's member, or its former one, serves: by its own answer.
    serves: Option<bool>,
    /// The volume manager's choice.
    chosen: Option<Member>,
    /// The group's epoch when the volume manager was asked for it.
    chosen_epoch: Epoch,
    /// Times in a row that the volume manager had no disk for the slot, or did not answer.
    refusals: u32,
    /// The next disk has no room, or does nothing.
    useless: bool,
    /// The last one of which that was so. A former disk that is back would else take turns with the one that is to replace it.
    given_up: Option<Member>,
    orders_undone: u32,
    pass: Pass,
    /// The volume manager knows the disk that is to be the member: its record may name another.
    told: bool,
    /// It got nowhere when it was tried last.
    stuck: bool,
    until_ms: u64,
    pauses: Backoff,
    sabotage: Sabotage,
}

impl Care {
    /// `former`: the same slot's progress before its last change. Its pauses go on to grow: of disks that are all full each may be tried in
    /// turn.
    pub(super) fn new(wound: &Wound, former: Option<Self>, patience: Patience, sabotage: Sabotage) -> Self {
        let given_up = former.as_ref().and_then(|care| care.given_up);
        let pauses = || Backoff::from_ms(PAUSE_MS_MIN, patience.pause_ms_max);
        Self {
            since_epoch: wound.state.since_epoch,
            asked: None,
            serves: None,
            chosen: None,
            chosen_epoch: wound.epoch,
            refusals: 0,
            useless: false,
            given_up,
            orders_undone: 0,
            pass: Pass::default(),
            told: false,
            stuck: false,
            until_ms: 0,
            pauses: former.map_or_else(pauses, |care| care.pauses),
            sabotage,
        }
    }

    /// Whether the slot is as it was.
    pub(super) fn is_of(&self, wound: &Wound) -> bool {
        self.since_epoch == wound.state.since_epoch
    }

    /// The volume manager thinks otherwise of some disk.
    pub(super) fn look_again(&mut self) {
        (self.serves, self.given_up, self.until_ms) = (None, None, 0);
    }

    pub(super) fn is_stuck(&self) -> bool {
        self.stuck
    }

    pub(super) fn is_asked(&self) -> bool {
        self.asked.is_some()
    }

    pub(super) fn due_ms(&self) -> u64 {
        self.until_ms
    }

    /// It begins anew after a pause, each time a longer one. What the next disk has got it keeps.
    pub(super) fn pause(&mut self, now_ms: u64) {
        (self.serves, self.chosen, self.useless, self.stuck) = (None, None, false, true);
        self.until_ms = now_ms + self.pauses.next_ms();
    }

    pub(super) fn want(&mut self, wound: &Wound, view: &impl View, secret: &ClusterSecret) -> Want {
        // Another slot may have got a disk of the same failure domain since.
        let is_fresh = self.chosen_epoch == wound.epoch || self.sabotage == Sabotage::StaleChoicesTaken;
        self.chosen = self.chosen.filter(|_| is_fresh);
        let want = match wound.state.member {
            Some(_) if wound.cause == Cause::Leaving => self.leave(wound, view),
            Some(member) => self.take_away(wound, member, view),
            None => self.give(wound, view, secret),
        };
        self.asked = match &want {
            Want::Ask(question) => Some(match **question {
                Question::Probe(_) => Asked::Probe,
                Question::Replace(ReplaceMemberRequest { taken: Some(_), .. }) => Asked::Tell,
                Question::Replace(_) => Asked::Replace,
                Question::Rebuild(..) | Question::Repack(..) => Asked::Rebuild,
            }),
            Want::Propose(_) | Want::Nothing => None,
        };
        want
    }

    /// A member that is thought lost, and serves all the same, stays: the volume manager alone does not hear it.
    fn take_away(&mut self, wound: &Wound, member: Member, view: &impl View) -> Want {
        match self.serves {
            None if self.sabotage == Sabotage::VacatedUnprobed => vacate(wound),
            None => Want::Ask(Box::new(Question::Probe(member.0))),
            Some(false) => vacate(wound),
            Some(true) => {
                self.pause(view.now_ms());
                Want::Nothing
            }
        }
    }

    /// A member that serves stays until there is another disk for its slot, and new chunks find a place without it.
    fn leave(&mut self, wound: &Wound, view: &impl View) -> Want {
        if self.chosen.is_none() {
            return self.ask_for_disk(wound, view);
        }
        let health = |member| view.known(|known| known.health(member));
        if view.table(|table| table.chunks().groups().is_dispensable(wound.slot.0, health)) {
            return vacate(wound);
        }
        self.pause(view.now_ms());
        Want::Nothing
    }

    fn give(&mut self, wound: &Wound, view: &impl View, secret: &ClusterSecret) -> Want {
        let health = |member: Member| view.known(|known| known.health_in(view.volume(), wound.slot, member));
        let state = wound.state;
        if let Some(chosen) = self.chosen {
            return assign(wound, chosen);
        }
        // A metanode that was told nothing yet does not know which disks are leaving.
        let is_told = view.known(Known::is_told);
        let is_tried = |former: Member| state.next == Some(former) || self.given_up == Some(former);
        let is_wanted =
            |health| health == Health::Serving || (health == Health::Leaving && self.refusals >= REFUSALS_MAX);
        // Once the next disk has everything, and the volume manager knows it, nothing goes back, unless that disk is lost, too.
        let is_complete = self.told && state.next.is_some_and(|next| health(next).serves());
        let may_return = is_told && !is_complete;
        let is_back = |former: &Member| may_return && !is_tried(*former) && is_wanted(health(*former));
        if let Some(former) = state.former.filter(is_back) {
            match self.serves {
                None => return Want::Ask(Box::new(Question::Probe(former.0))),
                Some(true) => return assign(wound, former),
                Some(false) => {}
            }
        }
        match state.next.filter(|_| !self.useless).map(|next| (next, health(next))) {
            // One that is leaving by now has the slot sooner than another that begins anew.
            Some((next, Health::Serving | Health::Leaving)) => self.fill(wound, next, view, secret),
            // It has the same time to come back as a member: what it has got would be lost with it.
            Some((_, Health::Away)) => {
                self.pause(view.now_ms());
                Want::Nothing
            }
            Some((_, Health::Lost)) | None => self.ask_for_disk(wound, view),
        }
    }

    fn ask_for_disk(&mut self, wound: &Wound, view: &impl View) -> Want {
        self.chosen_epoch = wound.epoch;
        orders::replacement(wound, (None, self.given_up), view, self.sabotage)
    }

    /// Orders the next page of chunks, or ends.
    fn fill(&mut self, wound: &Wound, next: Member, view: &impl View, secret: &ClusterSecret) -> Want {
        for _ in 0..PAGES_PER_STEP_MAX {
            if self.pass.ended {
                return self.finish(wound, next, view);
            }
            self.pass.page = view.table(|table| table.chunks().chunks_of(wound.slot, self.pass.after, ORDER_MAX));
            if !self.pass.page.chunks.is_empty() {
                return orders::rebuild(wound, next, &self.pass.page.chunks, view, secret);
            }
            if !self.turn_page(view.now_ms()) {
                return Want::Nothing;
            }
        }
        Want::Nothing
    }

    /// Every live shard was found on the next disk, or rebuilt there (R15).
    fn finish(&self, wound: &Wound, next: Member, view: &impl View) -> Want {
        if !self.told {
            return orders::replacement(wound, (Some(next), None), view, self.sabotage);
        }
        let ((group, slot), epoch) = (wound.slot, wound.epoch.0);
        Want::Propose(Box::new(Op::FillSlot(FillSlot { group: group.0, epoch, slot: slot.into() })))
    }

    /// Goes on behind a page. False if it was the last one and some chunk is wanting: then all begins anew, after a pause.
    fn turn_page(&mut self, now_ms: u64) -> bool {
        match self.pass.page.after {
            Some(after) => self.pass.after = after,
            None if self.pass.lacks && self.sabotage != Sabotage::FilledUnfinished => {
                self.pass = Pass::default();
                self.pause(now_ms);
                return false;
            }
            None => self.pass.ended = true,
        }
        true
    }

    pub(super) fn answered(&mut self, wound: &Wound, answer: Option<Answer>, view: &impl View) {
        match (self.asked.take(), answer) {
            (Some(Asked::Probe), answer) => {
                let member = wound.state.member.or(wound.state.former);
                let serves = |response: &ProbeResponse| member.is_some_and(|(_, disk)| serves(response, disk));
                self.serves = Some(matches!(&answer, Some(Answer::Probed(response)) if serves(response)));
            }
            (Some(Asked::Replace), Some(Answer::Replaced(ReplaceMemberResponse { member: Some(member) }))) => {
                self.chosen = Some((NodeId(member.node), DiskId(member.disk)));
            }
            (Some(Asked::Tell), Some(Answer::Replaced(_))) => self.told = true,
            (Some(Asked::Rebuild), Some(Answer::Rebuilt(response)))
                if response.status == i32::from(Status::Ok)
                    && response.results.len() == self.pass.page.chunks.len()
                    && !is_cut_off(wound, &response) =>
            {
                self.rebuilt(wound, &response, view);
            }
            (Some(Asked::Rebuild), answer) => {
                let is_full = |response: &RebuildShardsResponse| response.status == i32::from(Status::NoSpace);
                self.orders_undone += 1;
                self.pause(view.now_ms());
                if self.orders_undone >= ORDERS_UNDONE_MAX
                    || matches!(&answer, Some(Answer::Rebuilt(response)) if is_full(response))
                {
                    self.give_up(wound);
                }
            }
            (Some(asked), _) => {
                self.refusals += u32::from(asked == Asked::Replace);
                self.pause(view.now_ms());
            }
            (None, _) => {}
        }
    }

    /// Another disk is to take the next one's place, after the pause.
    fn give_up(&mut self, wound: &Wound) {
        (self.useless, self.given_up) = (true, wound.state.next);
    }

    fn rebuilt(&mut self, wound: &Wound, response: &RebuildShardsResponse, view: &impl View) {
        let refused = |result: &i32| *result != i32::from(Status::Ok);
        self.orders_undone = 0;
        // A chunk that was freed meanwhile is wanted by nobody.
        let lacks = |(chunk, result): (&ChunkRecord, &i32)| {
            refused(result) && view.table(|table| table.chunks().is_live(ChunkId(chunk.chunk)))
        };
        self.stuck = self.pass.page.chunks.iter().zip(&response.results).any(lacks);
        self.pass.lacks |= self.stuck;
        if response.results.contains(&Status::NoSpace.into()) {
            self.pause(view.now_ms());
            self.give_up(wound);
        } else {
            self.turn_page(view.now_ms());
        }
    }
}

fn vacate(wound: &Wound) -> Want {
    let ((group, slot), epoch) = (wound.slot, wound.epoch.0);
    Want::Propose(Box::new(Op::VacateSlot(VacateSlot { group: group.0, epoch, slot: slot.into() })))
}

fn assign(wound: &Wound, (node, disk): Member) -> Want {
    let ((group, slot), epoch) = (wound.slot, wound.epoch.0);
    let op = AssignSlot { group: group.0, epoch, slot: slot.into(), disk: disk.0, node: node.0 };
    Want::Propose(Box::new(Op::AssignSlot(op)))
}

/// Whether a disk is there and in service, as its node says.
fn serves(response: &ProbeResponse, disk: DiskId) -> bool {
    response.disks.iter().any(|report| report.disk == disk.0 && report.status == i32::from(Status::Ok))
}
