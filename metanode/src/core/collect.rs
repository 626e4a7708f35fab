//! Compares disks with the table, each one by a [`visit`]. It finds orphans (R4): shards that no commit named and none can name any more, of
//! burnt chunks, dead clients and late puts, and what a member kept of chunks that were forgotten while it was away. And it finds what a member
//! lacks, or has damaged (R15). Pulled, as the sweep is.
//!
//! The order is the promise. The floor is an entry: a commit below it was applied before, hence is visible to every look-up after
//! it, or is refused for ever. The disk learns the floor durably: then no shard below it comes any more. Then it lists what it
//! has, and only after a page was read is each shard of it looked up. What the table does not place there is deleted by name, and the
//! deletion says when it was looked up: a disk that was assigned to a slot since refuses it (decision 15).
//!
//! The floor follows chunk ids [`Patience::floor_delay_ms`] behind, by this leader's monotonic clock, so that nobody who writes meets it: a
//! request ends within one deadline, and the ids it uses were given out at most one before. Listing twice is harmless, so a new
//! leader simply starts over. Otherwise a disk lists only the chunks from its last floor on, unless [`compared`] says more.

mod compared;
mod findings;
mod pass;
mod scope;
mod suspects;
mod visit;

use super::backoff::DiskBackoffs;
use super::known::Known;
use super::marks::Marks;
use super::patience::Patience;
use super::view::View;
use crate::sabotage::Sabotage;
use compared::{Compared, Grounds};
use findings::Findings;
use holdfast_common::proof::ClusterSecret;
use holdfast_common::{ChunkId, DiskId, Term};
use holdfast_proto::data::{
    DeleteShardsRequest, DeleteShardsResponse, ListShardsRequest, ListShardsResponse, RebuildShardsRequest,
    RebuildShardsResponse, SetFloorRequest, SetFloorResponse, Status,
};
use holdfast_proto::meta::mutation::Op;
use holdfast_proto::meta::{Code, MutateResponse, RaiseFloor, Swept};
use holdfast_proto::stores::is_store;
use holdfast_table::{Member, Table, Wanting};
use pass::Pass;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use suspects::Suspects;
use visit::{Stage, Visit, rebuilt_count};

/// Pause between a leader's rounds.
pub(crate) const ROUND_INTERVAL_MS: u64 = 1_000;
/// Most disks asked at a time.
const DISKS_AT_ONCE: usize = 4;
/// Requests to each of these in one round: listing goes on beside everything else that disks do.
const ASKS_PER_ROUND_MAX: usize = 16;
/// Longest pause before a disk is asked again to get shards of which it could get none, in intervals of the floor.
const FRUITLESS_INTERVALS_MAX: u64 = 16;
/// Most shards of one page.
const PAGE_SHARDS_MAX: u32 = 1024;

/// A request to a datanode.
#[derive(Clone, Debug, PartialEq)]
#[allow(missing_docs, reason = "each is the request of its name")]
pub enum Question {
    SetFloor(SetFloorRequest),
    List(ListShardsRequest),
    Delete(DeleteShardsRequest),
    Rebuild(RebuildShardsRequest),
}

impl Question {
    /// The object store that it is about, if any.
    #[must_use]
    pub fn store(&self) -> Option<u64> {
        let disk = match self {
            Self::SetFloor(it) => it.store,
            Self::List(it) => it.disk,
            Self::Delete(it) => it.disk,
            Self::Rebuild(it) => it.disk,
        };
        is_store(disk).then_some(disk)
    }
}

/// The answer to a [`Question`].
#[derive(Clone, Debug, PartialEq)]
#[allow(missing_docs, reason = "each to the question of its name")]
pub enum Answer {
    FloorSet(SetFloorResponse),
    Listed(ListShardsResponse),
    Deleted(DeleteShardsResponse),
    Rebuilt(RebuildShardsResponse),
}

/// Next step of the caller.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Step {
    /// Propose an entry and tell [`Collector::proposed`].
    Propose(Op),
    /// Send these requests, all at once, and tell [`Collector::answered`] of each.
    Ask(Vec<(Member, Question)>),
    /// Pass a read barrier and tell [`Collector::barred`].
    Barrier,
    /// Nothing until an answer comes, or the next round is due.
    Wait,
    /// Nothing until the next round.
    Rest,
}

/// Progress of chunk ids at one time.
#[derive(Debug)]
struct Mark {
    next_chunk: ChunkId,
    /// The table as it was; only for a rule that is broken.
    table: Option<Table>,
}

/// Entry whose outcome is not told yet.
#[derive(Debug, Default, PartialEq)]
enum Proposed {
    #[default]
    Nothing,
    Floor(ChunkId),
    Swept(Member),
}

/// Progress of collecting in one term.
#[derive(Debug, Default)]
pub(crate) struct Collector {
    term: Term,
    /// Requests of the present round; `None` between rounds.
    asks: Option<usize>,
    marks: Marks<Mark>,
    raised_ms: Option<u64>,
    proposed: Proposed,
    /// Disks that may have shards, with the version of the groups that they are of.
    disks: (Option<u64>, BTreeSet<Member>),
    /// The last comparison of each disk, if it was not away since.
    compared: BTreeMap<DiskId, Compared>,
    visits: BTreeMap<Member, Visit>,
    findings: Findings,
    suspects: Suspects,
    pass: Option<Pass>,
    asked: BTreeSet<Member>,
    backoff: DiskBackoffs,
    /// Disks that got nothing of what they lack.
    fruitless: DiskBackoffs,
    /// Beginning of the term: what a former leader has ordered may come until a deadline later.
    begun_ms: Option<u64>,
    /// No store has an object from this chunk on. Only leaders upload, so other writes cost no listing.
    uploaded_below: ChunkId,
    /// The floor stays below a new chunk that waits for a store.
    first_transfer: Option<ChunkId>,
    patience: Patience,
    sabotage: Sabotage,
}

impl Collector {
    pub(crate) fn new(patience: Patience, sabotage: Sabotage) -> Self {
        let pause_ms_max = patience.raise_interval_ms * FRUITLESS_INTERVALS_MAX;
        let fruitless = DiskBackoffs::new(Patience { pause_ms_max, ..patience });
        Self { backoff: DiskBackoffs::new(patience), fruitless, patience, sabotage, ..Self::default() }
    }

    /// Whether no chunk id is above the floor, and every disk was compared with all that is known. A table that never gave out one has nothing to compare.
    pub(crate) fn is_idle(&self, view: &impl View) -> bool {
        let (floor, next_chunk) = view.table(|table| (table.floor(), table.next_chunk()));
        let is_done = |member: &Member| {
            self.compared
                .get(&member.1)
                .is_some_and(|last| last.is_current(&self.grounds(*member, view), view.now_ms()))
                && view.table(|table| table.owed(member.1).is_none())
        };
        // One that is away may never return. If it does, that is news, which wakes the table.
        let is_there = |member: &&Member| view.known(|known| known.is_well(member.0, member.1));
        let is_free = self.visits.is_empty() && self.asked.is_empty() && self.proposed == Proposed::Nothing;
        let is_unused = next_chunk == ChunkId(1);
        let is_free = is_free && self.suspects.is_empty();
        is_free && (is_unused || (floor == next_chunk && self.disks.1.iter().filter(is_there).all(is_done)))
    }

    /// Shards that were found missing or damaged in this term, and are not rebuilt yet.
    pub(crate) fn wanting(&self) -> &Arc<Wanting> {
        self.findings.wanting()
    }

    /// In a new term all starts over: how far ids had come under another leader nobody here knows. To be called before each
    /// round.
    pub(crate) fn follow(&mut self, term: Term) {
        if term != self.term {
            *self = Self { term, ..Self::new(self.patience, self.sabotage) };
        }
    }

    /// This leader has ordered objects below this chunk.
    pub(crate) fn note_uploads(&mut self, below: ChunkId) {
        if self.sabotage != Sabotage::UploadsNotCompared {
            self.uploaded_below = self.uploaded_below.max(below);
        }
    }

    /// The repacker's first chunk that waits for a store. To be called before each step.
    pub(crate) fn note_transfer(&mut self, first: Option<ChunkId>) {
        self.first_transfer = first;
    }

    fn grounds(&self, member: Member, view: &impl View) -> Grounds {
        let doubt = view.known(|known| known.doubt_of(member));
        let limit = if is_store(member.1.0) { self.uploaded_below } else { ChunkId(u64::MAX) };
        view.table(|table| Grounds {
            floor: table.floor().min(limit),
            slots: table.chunks().groups().slots_version(member.1),
            doubt,
        })
    }

    /// The next step of this round, or of a new one.
    pub(crate) fn next(&mut self, view: &impl View, secret: &ClusterSecret) -> Step {
        // A store may take any time, so rounds go on without its answer.
        if self.asked.iter().any(|member| !is_store(member.1.0)) || self.proposed != Proposed::Nothing {
            return Step::Wait;
        }
        if self.asks.is_none() {
            self.asks = Some(0);
            if self.begun_ms.is_none() {
                self.begun_ms = Some(view.now_ms());
                self.note_uploads(view.table(Table::next_chunk));
            }
            if view.table(Table::feature_level) < 2 {
                return self.rest();
            }
            self.note_disks(view);
            self.note_suspects(view);
            if let Some(op) = self.raise(view) {
                return Step::Propose(op);
            }
        }
        if let Some(op) = self.settle(view) {
            return Step::Propose(op);
        }
        if self.asks == Some(0) {
            self.begin_visits(view);
        }
        if self.visits.values().any(|visit| matches!(visit.stage, Stage::LookUp(_))) {
            return Step::Barrier;
        }
        // One request in a round at most, so that the comparisons go on.
        let inquiry = if self.asks == Some(0) { self.inquire(view, secret) } else { None };
        let questions = inquiry.map_or_else(|| self.questions(view, secret), |it| vec![it]);
        match &mut self.asks {
            Some(asks) if !questions.is_empty() && *asks < ASKS_PER_ROUND_MAX => *asks += 1,
            _ => {
                self.follow_pass(view);
                return self.rest();
            }
        }
        self.asked.extend(questions.iter().map(|(member, _)| *member));
        Step::Ask(questions)
    }

    fn rest(&mut self) -> Step {
        self.asks = None;
        if self.asked.is_empty() { Step::Rest } else { Step::Wait }
    }

    /// The answer to the entry of the last step; without one the round is over.
    pub(crate) fn proposed(&mut self, answer: Option<&MutateResponse>, view: &impl View) {
        let done = answer.map(MutateResponse::code);
        match (std::mem::take(&mut self.proposed), done) {
            (Proposed::Floor(floor), Some(Code::Ok)) => {
                tracing::debug!(volume = %view.volume(), %floor, "floor raised");
                self.raised_ms = Some(view.now_ms());
            }
            (Proposed::Swept(member), Some(Code::Ok)) => self.end_visit(member, view.now_ms()),
            (Proposed::Floor(_) | Proposed::Swept(_), Some(code)) => {
                tracing::error!(volume = %view.volume(), ?code, "the metadata table rejected an entry from its leader");
                self.asks = Some(ASKS_PER_ROUND_MAX);
            }
            (Proposed::Floor(_) | Proposed::Swept(_), None) => self.asks = Some(ASKS_PER_ROUND_MAX),
            (Proposed::Nothing, _) => {}
        }
    }

    /// The barrier was passed, or was not: then the pages wait for the next round.
    pub(crate) fn barred(&mut self, passed: bool, view: &impl View) -> bool {
        if passed {
            self.look_up(view);
        } else {
            self.asks = None;
        }
        passed
    }

    /// A disk answered, or cannot be reached.
    pub(crate) fn answered(&mut self, member: Member, answer: Option<Answer>, view: &impl View) {
        if !self.asked.remove(&member) || self.take_verdicts(member, answer.as_ref(), view) {
            return;
        }
        let Some(visit) = self.visits.get_mut(&member) else { return };
        let (volume, disk) = (view.volume(), member.1);
        match &answer {
            Some(Answer::Deleted(done)) if is_ok(done.status) => {
                let (deleted_count, kept_count) = (done.deleted_count, done.kept_count);
                tracing::info!(%volume, %disk, deleted_count, kept_count, "orphaned shards deleted");
            }
            Some(Answer::Rebuilt(done)) => {
                let rebuilt_count = rebuilt_count(answer.as_ref());
                let lacking_count = done.results.len() - rebuilt_count;
                tracing::warn!(%volume, %disk, rebuilt_count, lacking_count, "lost and damaged shards rebuilt");
            }
            _ => {}
        }
        if matches!(visit.stage, Stage::Rebuild(_)) {
            match rebuilt_count(answer.as_ref()) {
                0 => self.fruitless.failed(disk, view.now_ms()),
                _ => self.fruitless.answered(disk),
            }
        }
        visit.rebuilt(answer.as_ref()).for_each(|chunk| self.findings.mend(disk, chunk));
        if visit.take(answer) {
            return self.backoff.answered(disk);
        }
        tracing::debug!(%volume, %disk, "a disk is not compared now");
        self.backoff.failed(disk, view.now_ms());
        if visit.resume() {
            return;
        }
        // Rebuilt shards may come late: the next comparison has to wait for them.
        if visit.outcome.is_unfinished {
            self.end_visit(member, view.now_ms());
        } else {
            self.visits.remove(&member);
        }
    }

    /// Takes note of disks. One that is away is to be compared when it returns (R15): deletions went past it.
    fn note_disks(&mut self, view: &impl View) {
        let version = view.table(Table::groups_version);
        if self.disks.0 != Some(version) {
            self.disks = (Some(version), view.table(Table::disks));
            self.visits.retain(|member, _| self.disks.1.contains(member));
        }
        // A store's debt may name a chunk of another silent disk, above the last upload. The comparison must reach that chunk.
        let stores = self.disks.1.iter().filter(|member| is_store(member.1.0));
        if let Some(owed) =
            stores.filter_map(|member| view.table(|table| table.owed(member.1))).map(|it| it.chunk).max()
        {
            self.note_uploads(ChunkId(owed.0 + 1));
        }
        for (node, disk) in &self.disks.1 {
            if !view.known(|known| known.is_well(*node, *disk)) {
                self.compared.remove(disk);
                self.visits.remove(&(*node, *disk));
            }
        }
    }

    /// Notes how far ids have come, and raises the floor to where they were.
    fn raise(&mut self, view: &impl View) -> Option<Op> {
        let now_ms = view.now_ms();
        let (present, next_chunk) = view.table(|table| (table.floor(), table.next_chunk()));
        if self.marks.is_due(now_ms, self.patience.mark_interval_ms) {
            let keeps_table = self.sabotage == Sabotage::LookedUpBeforePage;
            let table = keeps_table.then(|| view.table(Table::clone));
            self.marks.note(now_ms, Mark { next_chunk, table });
        }
        let then = self.marks.ripe(now_ms, self.patience.floor_delay_ms()).map(|mark| mark.next_chunk);
        let wanted = if self.sabotage == Sabotage::FloorAtPresentId { Some(next_chunk) } else { then };
        let wanted = wanted.map(|floor| floor.min(self.first_transfer.unwrap_or(floor)));
        // No id is below 1, and a raise makes the next one wait.
        let floor = wanted.filter(|floor| *floor > present.max(ChunkId(1)))?;
        let raise_interval_ms = self.patience.raise_interval_ms;
        if self.raised_ms.is_some_and(|raised_ms| now_ms.saturating_sub(raised_ms) < raise_interval_ms) {
            return None;
        }
        self.proposed = Proposed::Floor(floor);
        Some(Op::RaiseFloor(RaiseFloor { floor: floor.0 }))
    }

    fn begin_visits(&mut self, view: &impl View) {
        let (now_ms, is_paused) = (view.now_ms(), view.known(Known::is_healing_paused));
        for &member in self.disks.1.iter().filter(|member| !self.asked.contains(member)) {
            let ((node, disk), now) = (member, self.grounds(member, view));
            if let Some(visit) = self.visits.get_mut(&member) {
                visit.follow_damage(&now);
                continue;
            }
            if self.backoff.is_paused(disk, now_ms) || !view.known(|known| known.is_well(node, disk)) {
                continue;
            }
            let (last, owed) = (self.compared.get(&disk), view.table(|table| table.owed(disk)));
            let orders = !is_paused && !self.fruitless.is_paused(disk, now_ms);
            let may_differ = now.floor > ChunkId::default() || now.doubt.damage_count > 0;
            let owes = owed.is_some_and(|owed| owed.chunk < now.floor);
            if owes || last.map_or(may_differ, |last| last.is_outdated(&now, orders, now_ms, &self.patience)) {
                // Orders of the healer, or of a former leader, may be carried out until a deadline later.
                let has_moved = last.map_or(0, |last| last.grounds.slots) < now.slots;
                let ordered_ms = self.begun_ms.filter(|_| !has_moved).unwrap_or(now_ms);
                let quiet_ms = (ordered_ms + self.patience.request_deadline_ms).max(last.map_or(0, |it| it.quiet_ms));
                // A store accepts an upload below the floor, and may list it late.
                let has_risen = is_store(disk.0) && last.is_none_or(|last| last.grounds.floor < now.floor);
                let quiet_ms = quiet_ms.max(if has_risen { now_ms + self.patience.floor_delay_ms() } else { 0 });
                let last = last.filter(|last| !owes && !last.is_void(&now, now_ms));
                let (owed_entries, slots) =
                    (owed.unwrap_or_default().entries, view.table(|table| table.chunks().groups().slots_of(disk)));
                self.visits.insert(member, Visit::begin(now, last, owed_entries, slots, (now_ms, quiet_ms)));
            }
        }
    }

    /// Ends the visits that have come to their end. Only what a disk owes is worth an entry.
    fn settle(&mut self, view: &impl View) -> Option<Op> {
        let ended = |(_, visit): &(&Member, &Visit)| visit.stage == Stage::Settle;
        while let Some((member, visit)) = self.visits.iter().find(ended) {
            let (member, floor, owed_entries) = (*member, visit.outcome.grounds.floor, visit.owed_entries);
            let owed = view.table(|table| table.owed(member.1));
            let clears_all = self.sabotage == Sabotage::SweptClearsAll;
            if owed.is_some_and(|owed| clears_all || (owed.chunk < floor && owed.entries == owed_entries)) {
                self.proposed = Proposed::Swept(member);
                return Some(Op::Swept(Swept { disk: member.1.0, floor: floor.0, owed_entries }));
            }
            self.end_visit(member, view.now_ms());
        }
        None
    }

    fn end_visit(&mut self, member: Member, now_ms: u64) {
        if let Some(visit) = self.visits.remove(&member) {
            self.compared.insert(member.1, visit.end(now_ms, &self.patience));
        }
    }

    /// Behind a barrier that was passed after the pages were read.
    fn look_up(&mut self, view: &impl View) {
        let former = self.marks.first().and_then(|mark| mark.table.as_ref());
        let (now_ms, is_paused) = (view.now_ms(), view.known(Known::is_healing_paused));
        // One after another: nothing is applied while a table is looked at.
        for (member, visit) in self.visits.iter_mut().filter(|(_, visit)| matches!(visit.stage, Stage::LookUp(_))) {
            let orders = !is_paused && !self.fruitless.is_paused(member.1, now_ms);
            let orders = orders && self.sabotage != Sabotage::LostShardsLeft;
            view.table(|table| {
                visit.look_up(former.unwrap_or(table), *member, orders, &mut self.findings, now_ms, self.sabotage)
            });
        }
    }

    fn questions(&self, view: &impl View, secret: &ClusterSecret) -> Vec<(Member, Question)> {
        let incarnation = view.table(|table| table.configuration().map(|configuration| configuration.incarnation));
        let Some(incarnation) = incarnation else { return Vec::new() };
        let question = |(member, visit): (&Member, &Visit)| {
            Some((*member, visit.question(*member, incarnation, self.wanting(), view, secret)?))
        };
        let mut visits = Vec::from_iter(&self.visits);
        visits.retain(|(member, _)| !self.asked.contains(member) && !self.backoff.is_paused(member.1, view.now_ms()));
        visits.sort_by_key(|(_, visit)| visit.turn());
        // One long comparison always goes on. With many busy disks, the short ones never end.
        if let Some(long) = visits.iter().position(|(_, visit)| visit.can_wait()).filter(|at| *at >= DISKS_AT_ONCE) {
            visits[DISKS_AT_ONCE - 1..=long].rotate_right(1);
        }
        visits.into_iter().filter_map(question).take(DISKS_AT_ONCE).collect()
    }
}

/// The number of a status that this version does not know is not OK, which the generated accessor takes it for.
fn is_ok(status: i32) -> bool {
    status == i32::from(Status::Ok)
}

#[cfg(test)]
mod tests;
