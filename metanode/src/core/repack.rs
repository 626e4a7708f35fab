//! Packs what is left of nearly empty chunks into new ones (R10, decision 18). Pulled, as the healer is, whose questions it asks.
//!
//! A survey finds the emptiest chunks; if there are none, another look finds where files are badly split. A pass walks over all extents in the
//! order of files, and gathers those that were found; a datanode makes a new chunk of each batch, and an entry leads the extents there that are
//! still where they were. What fails is found again by a later pass, and what was written for nothing is an orphan.
//! Inline chunks are spilled in the same way. Their batches come first when an order has ended.

mod batch;
mod census;
mod gather;
mod hidden;
mod order;
mod pacing;
mod spans;
mod spill;
mod splits;
mod survey;
#[cfg(test)]
mod tests;

use super::heal::{Answer, Question};
use super::known::Known;
use super::marks::Marks;
use super::patience::Patience;
use super::view::View;
use crate::sabotage::Sabotage;
use crate::table::{Fill, REPACKING_LEVEL, TAKEN_CHUNKS, Table};
use batch::Batch;
use gather::Gatherer;
use hidden::HiddenWaste;
use holdfast_common::proof::ClusterSecret;
use holdfast_common::{ChunkId, Term};
use holdfast_proto::data::{RepackResponse, Status};
use holdfast_proto::meta::mutation::Op;
use holdfast_proto::meta::{ChunkRecord, Code, MutateResponse, Repack, TakeChunks};
use order::{is_widest, place, request};
use pacing::{Outcome, Pacing};
use spill::Spill;
use splits::Orderer;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
pub(super) use survey::FULL_PERCENT;
use survey::{Aims, Survey};

/// Pause between a leader's rounds.
pub(crate) const ROUND_INTERVAL_MS: u64 = 1_000;
/// New chunks on their way at the same time.
const ORDERS_AT_ONCE: usize = 4;
/// Orders of one pass that may fail: then something is wrong that time may mend.
const FAILURES_MAX: usize = 8;
/// Part of a mark's interval after which this core notes another.
const MARK_PART: u64 = 5;
/// Part of the floor's interval after which all chunks are looked at again. Where clients overwrite faster than is packed, chunks wait for this part
/// of their time only.
const URGENT_PART: u64 = 6;
/// The same of the looks, then.
const URGENT_LOOK_PART: u64 = 30;

/// Next step of the caller.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Step {
    /// Propose an entry and tell [`Repacker::proposed`].
    Propose(Op),
    /// Ask these, all at once, and tell [`Repacker::answered`] of each. The next step need not wait for all answers.
    Ask(Vec<(ChunkId, Question)>),
    /// Nothing until an answer comes.
    Wait,
    /// Nothing until the next round.
    Rest,
}

/// A walk over the extents, to gather those of some chunks.
#[derive(Debug, Default)]
struct Pass {
    gatherer: Gatherer,
    failures: usize,
    /// Room that it found it could not give back.
    stuck_bytes: u64,
    urgent: bool,
    repacked_count: u64,
    /// There are more sparse chunks than it has room for.
    is_partial: bool,
    is_out_of_space: bool,
}

/// Entry whose outcome is not told yet.
#[derive(Debug, Default, PartialEq)]
enum Proposed {
    #[default]
    Nothing,
    Ids,
    Repack,
    Spill,
    Discard,
}

/// Progress of repacking in one term.
#[derive(Debug, Default)]
pub(crate) struct Repacker {
    term: Term,
    /// The next chunk id at moments: chunks below are that old.
    marks: Marks<ChunkId>,
    survey: Option<Survey>,
    hidden: HiddenWaste,
    orderer: Orderer,
    pass: Option<Pass>,
    spill: Spill,
    /// The table's time at the last survey, and the first chunk that was too young for it: an idle volume is left alone.
    surveyed: Option<(i64, ChunkId)>,
    pacing: Pacing,
    /// The last survey left out held chunks: the table stays awake for the end of their hold.
    has_deferred: bool,
    urgent: bool,
    stuck_bytes: u64,
    /// Chunks of which the last pass could not read something. The next one leaves them out, for their neighbours' sake.
    unreadable: BTreeSet<ChunkId>,
    /// Chunk ids that are free, and when they were taken.
    ids: (u64, Range<u64>),
    /// Waits for chunk ids.
    ready: Option<Batch>,
    under_way: BTreeMap<ChunkId, (ChunkRecord, Batch)>,
    /// New chunks that are durable, with what is to lead there. One with an empty batch is incomplete, and only enters the table to be freed.
    written: Vec<(ChunkRecord, Batch)>,
    proposed: Proposed,
    looks: usize,
    patience: Patience,
    sabotage: Sabotage,
}

impl Repacker {
    pub(crate) fn new(patience: Patience, sabotage: Sabotage) -> Self {
        Self { orderer: Orderer::new(patience.split_extents_min), patience, sabotage, ..Self::default() }
    }

    /// Whether the pass that is under way puts files in order.
    pub(crate) fn is_ordering(&self) -> bool {
        self.pass.as_ref().is_some_and(|pass| pass.gatherer.is_ordering())
    }

    /// Whether all chunks there are were old enough for the last survey, and nothing came of it.
    pub(crate) fn is_idle(&self, view: &impl View) -> bool {
        let is_surveyed = |table: &Table| {
            let is_same = self.surveyed == Some((table.last_time_ns(), table.next_chunk()));
            table.inline_bytes() == 0 && (table.live_count() == 0 || (is_same && self.hidden.is_current(table)))
        };
        let is_looking = self.survey.is_some() || !self.orderer.is_idle() || self.has_deferred;
        let is_free = self.pass.is_none() && !is_looking && self.under_way.is_empty();
        is_free && self.written.is_empty() && self.proposed == Proposed::Nothing && view.table(is_surveyed)
    }

    /// In a new term all starts over: what a former leader has ordered comes to nothing. To be called before each round.
    pub(crate) fn follow(&mut self, term: Term) {
        if term != self.term {
            *self = Self { term, ..Self::new(self.patience, self.sabotage) };
        }
    }

    /// The next step of this round, or of a new one.
    pub(crate) fn next(&mut self, view: &impl View, secret: &ClusterSecret) -> Step {
        if self.proposed != Proposed::Nothing {
            return Step::Wait;
        }
        if let Some((chunk, mut batch)) = self.written.pop() {
            self.proposed = match &batch {
                batch if batch.moves.is_empty() => Proposed::Discard,
                batch if batch.is_spill() => Proposed::Spill,
                _ => Proposed::Repack,
            };
            let moves = batch.take_entry();
            if !batch.moves.is_empty() {
                self.written.push((chunk.clone(), batch));
            }
            return Step::Propose(Op::Repack(Repack { chunk: Some(chunk), moves }));
        }
        let step = self.go_on(view, secret);
        if step == Step::Rest {
            self.looks = 0;
        }
        step
    }

    fn go_on(&mut self, view: &impl View, secret: &ClusterSecret) -> Step {
        if view.table(Table::feature_level) >= REPACKING_LEVEL && view.known(Known::is_told) {
            // A pause of healing holds up no spill.
            let is_free = !view.known(Known::is_healing_paused);
            self.look_for_inline(view);
            if is_free {
                self.look(view);
                self.look_for_splits(view);
            }
            match self.order(view, secret) {
                Some(step) => return step,
                None if is_free && self.under_way.is_empty() && self.end_pass(view) => return self.go_on(view, secret),
                None => {}
            }
        }
        if self.under_way.is_empty() { Step::Rest } else { Step::Wait }
    }

    /// The answer to the entry of the last step; `None` if it is not known to have happened.
    pub(crate) fn proposed(&mut self, answer: Option<&MutateResponse>, view: &impl View) {
        let done = answer.filter(|answer| answer.code() == Code::Ok);
        let refused = done.and_then(|answer| answer.commits.first()).is_some_and(|commit| commit.code() != Code::Ok);
        match (std::mem::take(&mut self.proposed), done) {
            (Proposed::Ids, Some(answer)) => {
                self.ids = (view.now_ms(), answer.first_chunk..answer.first_chunk + TAKEN_CHUNKS);
            }
            (Proposed::Spill, Some(_)) if refused => self.spill.stop(),
            (Proposed::Repack, Some(_)) => {
                if let Some(pass) = &mut self.pass {
                    pass.failures += usize::from(refused);
                    pass.repacked_count += u64::from(!refused);
                }
            }
            (Proposed::Ids | Proposed::Repack | Proposed::Spill | Proposed::Discard, None) => self.give_up(),
            (Proposed::Nothing | Proposed::Spill | Proposed::Discard, _) => {}
        }
    }

    /// The answer to an order, or none.
    pub(crate) fn answered(&mut self, chunk: ChunkId, answer: Option<Answer>) {
        let Some((record, batch)) = self.under_way.remove(&chunk) else { return };
        match answer {
            Some(Answer::Repacked(RepackResponse { status, inline_count, .. }))
                if status == i32::from(Status::Ok) && inline_count == batch.inline_parts.len() as u64 =>
            {
                self.written.push((record, batch));
            }
            Some(Answer::Repacked(RepackResponse { unreadable, .. })) if !unreadable.is_empty() => {
                self.unreadable.extend(unreadable.into_iter().map(ChunkId));
            }
            Some(Answer::Repacked(RepackResponse { status, .. })) if status == i32::from(Status::NoSpace) => {
                // As orphans, the shards that some disks took would use up the reserve for minutes.
                self.written.push((record, Batch::default()));
                self.fail(&batch, FAILURES_MAX + 1);
                if let Some(pass) = self.pass.as_mut().filter(|_| !batch.is_spill()) {
                    pass.is_out_of_space = true;
                }
            }
            answer => {
                tracing::debug!(%chunk, ?answer, "a chunk was not repacked");
                self.fail(&batch, 1);
            }
        }
    }

    /// Counts failures against the pass that a batch is of. A spill ends at its first.
    fn fail(&mut self, batch: &Batch, count: usize) {
        match &mut self.pass {
            _ if batch.is_spill() => self.spill.stop(),
            Some(pass) => pass.failures += count,
            None => {}
        }
    }

    fn look_for_inline(&mut self, view: &impl View) {
        let is_spilling = self.under_way.values().map(|(_, batch)| batch).chain(&self.ready).any(Batch::is_spill);
        if !is_spilling && self.spill.begin_turn(view, self.patience.request_deadline_ms / URGENT_PART) {
            // A round that spills without end never rests, and its pass must go on.
            self.looks = 0;
        }
    }

    /// Begins a survey if one is due, and goes on with it; at its end a pass may begin.
    fn look(&mut self, view: &impl View) {
        let now_ms = view.now_ms();
        if self.marks.is_due(now_ms, self.patience.mark_interval_ms / MARK_PART) {
            self.marks.note(now_ms, view.table(Table::next_chunk));
        }
        if self.pass.is_none() && self.hidden.measure(view, self.patience.raise_interval_ms / URGENT_PART) {
            self.surveyed = None;
        }
        if self.pass.is_none() && self.survey.is_none() && now_ms >= self.pacing.next_survey_ms {
            self.hidden.recount(&view.table(Table::clone));
        }
        let whole = self.hidden.correct_whole(view.table(Table::whole_fill));
        let left_bytes = view.table(|table| view.on_disks_bytes(table));
        let aims = if self.pacing.is_recovering() { Aims::TIGHT } else { Aims::of(&whole, left_bytes) };
        if self.pacing.observe(now_ms, &whole, left_bytes) {
            self.surveyed = None;
        }
        let was_urgent = std::mem::replace(&mut self.urgent, aims.is_urgent(&whole));
        if self.urgent && !was_urgent {
            // The same chunks may be worth it now.
            (self.pacing.next_survey_ms, self.surveyed) = (now_ms, None);
            self.orderer.stop();
            // It wants all that is sparse, and in its own time.
            if let Some(pass) = &mut self.pass {
                pass.gatherer.stop();
            }
        }
        if self.pass.is_none() && now_ms >= self.pacing.next_survey_ms {
            self.go_on_surveying(view, aims, &whole, left_bytes);
        }
    }

    fn go_on_surveying(&mut self, view: &impl View, aims: Aims, whole: &Fill, left_bytes: u64) {
        let now_ms = view.now_ms();
        let part = if self.urgent { URGENT_PART } else { 1 };
        // Nothing is old yet after an election.
        let ripe = self.marks.ripe(now_ms, self.patience.request_deadline_ms / part);
        let Some(young) = ripe.copied() else { return };
        // A frozen copy: nobody waits while it is read.
        let table = view.table(Table::clone);
        let state = (table.last_time_ns(), young);
        if self.survey.is_none() && self.surveyed.replace(state) == Some(state) {
            self.pacing.next_survey_ms = now_ms + self.patience.raise_interval_ms / URGENT_PART;
            return;
        }
        let mut survey = self.survey.take().unwrap_or_else(|| Survey::new(aims).with_holds(&table, left_bytes));
        if !survey.step(&table, young, |chunk, fill| self.hidden.correct(chunk, fill)) {
            self.survey = Some(survey);
            return;
        }
        let part = if self.urgent { URGENT_LOOK_PART } else { URGENT_PART };
        let room_bytes = pacing::room_bytes(whole, left_bytes);
        let is_partial = survey.needed_bytes() > room_bytes;
        self.has_deferred = survey.has_deferred;
        let mut chunks = survey.choose(whole, room_bytes, self.stuck_bytes);
        let unreadable = std::mem::take(&mut self.unreadable);
        chunks.retain(|chunk| !unreadable.contains(chunk));
        self.pacing.surveyed(now_ms + self.patience.raise_interval_ms / part, !chunks.is_empty(), left_bytes);
        if !chunks.is_empty() {
            tracing::debug!(volume = %view.volume(), chunks = chunks.len(), urgent = self.urgent, ?whole, "repacking begins");
            let gatherer = Gatherer::new(&table, chunks, Vec::new());
            self.pass = Some(Pass { gatherer, urgent: self.urgent, is_partial, ..Pass::default() });
        } else if !self.urgent {
            self.orderer.plan(now_ms, young, whole.live_bytes, left_bytes);
        }
    }

    /// Goes on with the look for split files while there is nothing else to do; at its end a pass may begin.
    fn look_for_splits(&mut self, view: &impl View) {
        if self.pass.is_some() || self.survey.is_some() || self.orderer.is_idle() {
            return;
        }
        let table = view.table(Table::clone);
        if let Some(found) = self.orderer.step(&table).filter(|found| !found.stretches.is_empty()) {
            self.pass =
                Some(Pass { gatherer: Gatherer::new(&table, found.chunks, found.stretches), ..Pass::default() });
        }
    }

    /// Orders new chunks, as many as may be under way. `None` if there is nothing to order now.
    fn order(&mut self, view: &impl View, secret: &ClusterSecret) -> Option<Step> {
        let mut questions = Vec::new();
        // On full disks, concurrent orders could each get their shards onto some of the disks only.
        let is_full = pacing::is_full(view.table(|table| view.on_disks_bytes(table)));
        while self.under_way.len() < if is_full { 1 } else { ORDERS_AT_ONCE } {
            let Some(batch) = self.next_batch(view) else { break };
            let is_old = view.now_ms().saturating_sub(self.ids.0) >= self.patience.request_deadline_ms;
            if self.ids.1.is_empty() || is_old {
                self.ready = Some(batch);
                // The table burns those that were taken before.
                if !self.under_way.is_empty() {
                    break;
                }
                self.proposed = Proposed::Ids;
                return Some(Step::Propose(Op::TakeChunks(TakeChunks {})));
            }
            let (chunk, pass) = (ChunkId(self.ids.1.start), self.pass.as_mut().filter(|_| !batch.is_spill()));
            let is_ordering = pass.as_ref().is_some_and(|pass| pass.gatherer.is_ordering());
            let placed = place(chunk, batch.length_bytes, view);
            let Some((group, stripe)) =
                placed.filter(|(_, stripe)| !is_ordering || is_widest(stripe, batch.length_bytes, view))
            else {
                self.fail(&batch, FAILURES_MAX + 1);
                break;
            };
            // Writers wait for the room that a spill makes.
            let urgent = pass.as_ref().is_none_or(|pass| pass.urgent);
            if let Some(pass) = pass.filter(|_| !is_ordering && !batch.is_worth(&stripe.geometry)) {
                pass.stuck_bytes += batch.stored_bytes.saturating_sub(batch.needed_bytes);
                continue;
            }
            let Some((record, question)) = request(chunk, &batch, (&group, &stripe), urgent, view, secret) else {
                break;
            };
            self.ids.1.start += 1;
            self.under_way.insert(chunk, (record, batch));
            questions.push((chunk, question));
        }
        (!questions.is_empty()).then_some(Step::Ask(questions))
    }

    /// The next full batch, or the last one.
    fn next_batch(&mut self, view: &impl View) -> Option<Batch> {
        let is_paused = view.known(Known::is_healing_paused);
        let pass = self.pass.as_mut().filter(|pass| pass.failures <= FAILURES_MAX && !is_paused);
        let ready = self.ready.take_if(|batch| batch.is_spill() || pass.is_some());
        if let Some(batch) = ready.or_else(|| self.spill.next_batch(view)) {
            return Some(batch);
        }
        // A frozen copy: nobody waits while it is read.
        pass?.gatherer.next_batch(&view.table(Table::clone), &mut self.looks)
    }

    /// Ends a pass that has nothing more to order, or of which too much has failed. True if the next one is to follow at once.
    fn end_pass(&mut self, view: &impl View) -> bool {
        let has_ended = |pass: &mut Pass| pass.gatherer.is_done() || pass.failures > FAILURES_MAX;
        let Some(pass) = self.pass.take_if(has_ended) else { return false };
        let Pass { gatherer, failures, stuck_bytes, repacked_count, is_partial, is_out_of_space, .. } = pass;
        let (volume, chunks) = (view.volume(), gatherer.chunks_count());
        tracing::info!(%volume, chunks, repacked_count, failures, is_out_of_space, "repack pass finished");
        self.ready.take_if(|batch| !batch.is_spill());
        if gatherer.is_ordering() {
            let has_shared = !gatherer.shared.is_empty();
            // Shared chunks may have crowded out other files, which the next look finds.
            self.surveyed.take_if(|_| has_shared);
            let excluded = std::mem::take(&mut self.unreadable).into_iter().chain(gatherer.shared);
            self.orderer.ended(view.now_ms(), excluded, repacked_count == 0 && !has_shared);
            return false;
        }
        self.hidden.recount(&view.table(Table::clone));
        self.stuck_bytes = stuck_bytes;
        let outcome = Outcome { has_repacked: repacked_count > 0, is_out_of_space, is_partial };
        self.pacing.ended(view.now_ms(), outcome, &self.patience)
    }

    /// This replica may lead no more.
    fn give_up(&mut self) {
        self.ids.1 = 0..0;
        self.ready = None;
        self.spill.stop();
        if let Some(pass) = &mut self.pass {
            pass.failures = FAILURES_MAX + 1;
        }
    }
}
