//! The rewrite engine (R10, decision 16). Pulled, as the healer is, whose questions it asks.
//!
//! Batches of extents come from three sources: [`spill`] takes inline data out of the table, [`compact`] frees sparse chunks, defragments
//! files and salvages broken chunks, and [`convert`] brings data to its layout and compression. A datanode makes a new chunk of each batch, and an entry
//! redirects the extents that are still where they were. A later pass finds the data of a failed order again; its shards are orphans.

mod backlog;
mod batch;
mod census;
mod compact;
mod convert;
mod gather;
mod hidden;
mod order;
mod pacing;
mod recalls;
mod reclaim;
mod salvage;
mod spans;
mod spill;
mod splits;
mod survey;
mod targets;
#[cfg(test)]
mod tests;
mod under_way;

use super::duties::{self, CONVERSION, REPACK, SPILL, outcome_of};
use super::heal::Answer;
use super::known::Known;
use super::patience::Patience;
use super::view::View;
use crate::sabotage::Sabotage;
use batch::{Batch, Purpose};
use compact::Compactor;
use convert::Converter;
use holdfast_common::proof::ClusterSecret;
use holdfast_common::{ChunkId, Term};
use holdfast_proto::data::Status;
use holdfast_proto::meta::mutation::Op;
use holdfast_proto::meta::{ChunkRecord, Code, MutateResponse, Repack, TakeChunks};
use holdfast_proto::storage::Conversion;
use holdfast_proto::stores::Lane;
use holdfast_table::{REPACKING_LEVEL, TAKEN_CHUNKS, Table, Wanting};
use order::{has_key, place, request};
use spill::Spill;
use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
pub(super) use survey::FULL_PERCENT;
use under_way::{UnderWay, meets_full_disks};

/// Pause between a leader's rounds.
pub(crate) const ROUND_INTERVAL_MS: u64 = 1_000;
/// Orders of one pass that may fail: then something is wrong that time may mend.
const FAILURES_MAX: usize = 8;
/// Part of the floor's interval after which sparse chunks are looked at again. Where clients overwrite faster than is packed, chunks wait for this part
/// of their time only.
const URGENT_PART: u64 = 6;

/// Next step of the caller.
pub(crate) type Step = super::heal::Step<ChunkId>;

/// Entry whose outcome is not told yet.
#[derive(Debug, Default, PartialEq)]
enum Proposed {
    #[default]
    Nothing,
    Ids,
    /// With the bytes of the batch, if this is its first entry.
    Moves(Purpose, Lane, u64),
    Discard,
}

/// Progress of repacking in one term.
#[derive(Debug, Default)]
pub(crate) struct Repacker {
    term: Term,
    spill: Spill,
    compactor: Compactor,
    converter: Converter,
    /// Chunk ids that are free, and when they were taken.
    ids: (u64, Range<u64>),
    /// Waits for chunk ids.
    ready: Option<Batch>,
    under_way: UnderWay,
    /// The first new chunk whose data comes from a store or goes to one, until its entry is answered.
    first_transfer: Option<ChunkId>,
    /// New chunks that are durable, with what is to lead there. One with an empty batch is incomplete, and only enters the table to be freed.
    written: Vec<(ChunkRecord, Batch)>,
    proposed: Proposed,
    /// Since the last step.
    outcomes: Vec<(Purpose, Result<(), String>)>,
    patience: Patience,
    sabotage: Sabotage,
}

impl Repacker {
    pub(crate) fn new(patience: Patience, sabotage: Sabotage) -> Self {
        Self { compactor: Compactor::new(patience), patience, sabotage, ..Self::default() }
    }

    /// Whether the pass that is under way puts files in order.
    pub(crate) fn is_ordering(&self) -> bool {
        self.compactor.passes.values().any(|pass| pass.gatherer.is_ordering())
    }

    /// Pause before the next round.
    pub(crate) fn pause_ms(&self, now_ms: u64) -> u64 {
        self.spill.interval_ms(now_ms)
    }

    pub(crate) fn conversion(&self) -> Conversion {
        self.converter.report()
    }

    /// The collector's findings. To be called before each round.
    pub(crate) fn note_wanting(&mut self, wanting: &Arc<Wanting>) {
        self.compactor.salvager.wanting.clone_from(wanting);
    }

    /// No object from this chunk on was ordered in this term.
    pub(crate) fn uploaded_below(&self) -> ChunkId {
        self.under_way.uploaded_below
    }

    /// The floor must not pass this chunk, which may take any time because it waits for a store.
    pub(crate) fn first_transfer(&self) -> Option<ChunkId> {
        self.first_transfer
    }

    /// The time at which data becomes due for another class, or for repacking. A sleeping table has to be woken then.
    pub(crate) fn due_ns(&self) -> Option<i64> {
        self.converter.due_ns().into_iter().chain(self.compactor.due_ns()).min()
    }

    /// Whether the last surveys saw the table as it is, and nothing came of them.
    pub(crate) fn is_idle(&self, view: &impl View) -> bool {
        let is_free = self.under_way.is_empty() && self.written.is_empty() && self.proposed == Proposed::Nothing;
        is_free
            && self.converter.is_idle(view)
            && view.table(|table| table.inline_bytes() == 0 && self.compactor.is_idle(table))
    }

    /// In a new term all starts over: what a former leader has ordered comes to nothing. To be called before each round.
    pub(crate) fn follow(&mut self, term: Term) {
        if term != self.term {
            *self = Self { term, ..Self::new(self.patience, self.sabotage) };
        }
    }

    /// The next step of this round, or of a new one.
    pub(crate) fn next(&mut self, view: &impl View, secret: &ClusterSecret) -> Step {
        self.report(view);
        if self.proposed != Proposed::Nothing {
            return Step::Wait;
        }
        let written = self.written.iter().map(|(record, batch)| (ChunkId(record.chunk), batch));
        let transfers = self.under_way.iter().chain(written).filter(|(_, batch)| batch.lane != Lane::DISKS);
        self.first_transfer = transfers.map(|(chunk, _)| chunk).min();
        if let Some((chunk, mut batch)) = self.written.pop() {
            let bytes = std::mem::take(&mut batch.copied_bytes);
            self.proposed = if batch.moves.is_empty() {
                Proposed::Discard
            } else {
                Proposed::Moves(batch.purpose, batch.lane, bytes)
            };
            let moves = batch.take_entry(self.patience.entry_moves_max);
            if !batch.moves.is_empty() {
                self.written.push((chunk.clone(), batch));
            }
            return Step::Propose(Op::Repack(Repack { chunk: Some(chunk), moves }));
        }
        let step = self.go_on(view, secret);
        if step == Step::Rest {
            self.compactor.looks = 0;
        }
        self.follow_passes(view);
        step
    }

    fn follow_passes(&self, view: &impl View) {
        duties::follow_pass(view, SPILL, view.table(Table::inline_bytes) > 0);
        duties::follow_pass(view, REPACK, !self.compactor.passes.is_empty() && !view.known(Known::is_healing_paused));
        duties::follow_pass(view, CONVERSION, self.converter.is_unfinished());
    }

    /// A failure lasts until a chunk of its kind is rewritten, or none is left to attempt. A pause and other obstacles
    /// are reported separately.
    fn report(&mut self, view: &impl View) {
        let has_work = [
            (SPILL, view.table(Table::inline_bytes) > 0),
            (REPACK, self.compactor.has_work() && !view.known(Known::is_healing_paused)),
            (CONVERSION, self.converter.report().pending_bytes > 0 && !self.converter.is_suspended()),
        ];
        let remedy = view.table(duties::remedy_of);
        view.duties(|log, now_ms| {
            for (purpose, outcome) in self.outcomes.drain(..) {
                let duty = match purpose {
                    Purpose::Spill => SPILL,
                    Purpose::Reclaim | Purpose::Defragment | Purpose::Salvage => REPACK,
                    Purpose::Convert | Purpose::Protect => CONVERSION,
                };
                match outcome {
                    Ok(()) => log.idle(duty),
                    Err(error) => log.failed(now_ms, duty, error, remedy),
                }
            }
            has_work.into_iter().filter(|(_, has_work)| !has_work).for_each(|(duty, _)| log.idle(duty));
        });
    }

    fn go_on(&mut self, view: &impl View, secret: &ClusterSecret) -> Step {
        if view.table(Table::feature_level) >= REPACKING_LEVEL && view.known(Known::is_told) {
            // A pause of healing holds up no spill.
            let is_free = !view.known(Known::is_healing_paused) && has_key(view);
            self.look(view, is_free);
            if let Some(step) = self.order(view, is_free, secret) {
                return step;
            }
            // Under steady small writes a spill is always under way.
            let compacting = self.busy_lanes(Batch::is_compaction);
            if is_free && self.compactor.end_passes(view, &compacting) {
                return self.go_on(view, secret);
            }
        }
        if self.under_way.is_empty() { Step::Rest } else { Step::Wait }
    }

    /// Those that were gathered, and are not written yet.
    fn batches(&self) -> impl Iterator<Item = &Batch> {
        self.under_way.iter().map(|(_, batch)| batch).chain(&self.ready)
    }

    fn busy_lanes(&self, counts: fn(&Batch) -> bool) -> BTreeSet<Lane> {
        self.batches().filter(|batch| counts(batch)).map(|batch| batch.lane).collect()
    }

    fn look(&mut self, view: &impl View, is_free: bool) {
        let delay_ms = self.patience.request_deadline_ms / URGENT_PART;
        let spills = !self.batches().any(Batch::is_spill) && self.spill.begin_turn(view, delay_ms);
        if spills && !has_key(view) {
            self.outcomes.push((Purpose::Spill, Err("the volume's key is not available".to_owned())));
            self.spill.stop();
        }
        let converting = self.busy_lanes(|batch| batch.purpose.converts());
        if self.converter.turn(view, &self.patience, &converting, &|chunk| self.compactor.takes(chunk)) || spills {
            // A round that spills or converts without end never rests, and compaction must go on.
            self.compactor.looks = 0;
        }
        if is_free {
            self.compactor.look(view, &self.converter);
        }
    }

    /// The answer to the entry of the last step; `None` if it is not known to have happened.
    pub(crate) fn proposed(&mut self, answer: Option<&MutateResponse>, view: &impl View) {
        let done = answer.filter(|answer| answer.code() == Code::Ok);
        let refused = done.and_then(|answer| answer.commits.first()).is_some_and(|commit| commit.code() != Code::Ok);
        if let Proposed::Moves(purpose, ..) = self.proposed {
            let accepted = done.filter(|_| !refused).map(drop);
            self.outcomes.push((purpose, accepted.ok_or_else(|| "the new chunk was not committed".to_owned())));
        }
        match (std::mem::take(&mut self.proposed), done) {
            (Proposed::Ids, Some(answer)) => {
                self.ids = (view.now_ms(), answer.first_chunk..answer.first_chunk + TAKEN_CHUNKS);
            }
            (Proposed::Ids | Proposed::Moves(..) | Proposed::Discard, None) => self.give_up(),
            (Proposed::Moves(purpose, lane, _), _) if refused => self.fail(purpose, lane, 1),
            (Proposed::Moves(purpose @ (Purpose::Convert | Purpose::Protect), lane, bytes), _) => {
                self.converter.moved(purpose, lane, bytes)
            }
            (Proposed::Moves(Purpose::Reclaim | Purpose::Defragment | Purpose::Salvage, lane, _), _) => {
                self.compactor.passes.get_mut(&lane).into_iter().for_each(|pass| pass.repacked_count += 1);
            }
            (Proposed::Nothing | Proposed::Moves(Purpose::Spill, ..) | Proposed::Discard, _) => {}
        }
    }

    /// The answer to an order, or none.
    pub(crate) fn answered(&mut self, chunk: ChunkId, answer: Option<Answer>) {
        let Some((record, batch)) = self.under_way.remove(chunk) else { return };
        let pass = self.compactor.passes.get_mut(&batch.lane).filter(|_| batch.is_compaction());
        let Some(Answer::Repacked(answer)) = answer else {
            self.outcomes.push((batch.purpose, Err("a datanode does not respond".to_owned())));
            return self.fail(batch.purpose, batch.lane, 1);
        };
        // A salvage finds the lost extents by trying them. The loss is reported separately.
        if batch.purpose == Purpose::Salvage && !answer.unreadable.is_empty() {
            return pass.into_iter().for_each(|pass| pass.gatherer.retry(&batch, &answer.unreadable));
        }
        if let Err(error) = outcome_of(answer.status, &answer.detail) {
            self.outcomes.push((batch.purpose, Err(error)));
        }
        // The table checks the rest of a record that the datanode chose.
        let ordered = (chunk.0, batch.length_bytes, batch.target.compression);
        let record = record
            .or_else(|| Some(holdfast_chunk::record(answer.header.as_ref()?, answer.encoding)))
            .filter(|record| (record.chunk, record.plain_bytes(), record.compression()) == ordered);
        match (Status::try_from(answer.status), record) {
            (Ok(Status::Ok), Some(record)) if answer.inline_count == batch.inline_parts.len() as u64 => {
                self.written.push((record, batch));
            }
            _ if !answer.unreadable.is_empty() => {
                let chunks = answer.unreadable.into_iter().map(ChunkId);
                match pass {
                    Some(pass) => pass.unreadable.extend(chunks),
                    None => self.converter.skip(batch.lane, chunks),
                }
            }
            (Ok(Status::NoSpace), record) => {
                pass.into_iter().for_each(|pass| pass.is_out_of_space = true);
                // As orphans, the shards that some disks took would use up the reserve for minutes.
                self.written.extend(record.map(|record| (record, Batch::default())));
                self.fail(batch.purpose, batch.lane, FAILURES_MAX + 1);
            }
            (status, _) => {
                tracing::debug!(%chunk, ?status, detail = answer.detail, "a chunk was not repacked");
                self.fail(batch.purpose, batch.lane, 1);
            }
        }
    }

    /// Counts failures against a pass. A spill ends at its first.
    fn fail(&mut self, purpose: Purpose, lane: Lane, count: usize) {
        match purpose {
            Purpose::Spill => self.spill.stop(),
            Purpose::Reclaim | Purpose::Defragment | Purpose::Salvage => self.compactor.fail(lane, count),
            Purpose::Convert | Purpose::Protect => self.converter.fail(lane, count),
        }
        self.ready.take_if(|batch| (batch.purpose, batch.lane) == (purpose, lane) && count > FAILURES_MAX);
    }

    /// Orders new chunks, as many as may be under way. `None` if there is nothing to order now.
    fn order(&mut self, view: &impl View, is_free: bool, secret: &ClusterSecret) -> Option<Step> {
        let mut questions = Vec::new();
        while let Some(batch) = self.next_batch(view, is_free) {
            let is_old = view.now_ms().saturating_sub(self.ids.0) >= self.patience.request_deadline_ms;
            if self.ids.1.is_empty() || is_old {
                self.ready = Some(batch);
                let Some(take) = self.take_ids(view).filter(|_| questions.is_empty()) else { break };
                self.proposed = Proposed::Ids;
                return Some(Step::Propose(Op::TakeChunks(take)));
            }
            let (chunk, purpose) = (ChunkId(self.ids.1.start), batch.purpose);
            let Some(placement) = place(chunk, batch.target.layout, batch.length_bytes, purpose, view) else {
                match purpose {
                    Purpose::Spill => {
                        self.outcomes.push((purpose, Err("too few disks can take the data".to_owned())));
                        self.spill.skip(batch.target);
                    }
                    _ => {
                        // The missing disks are reported separately. An earlier error is no longer the cause.
                        if !purpose.converts() {
                            self.outcomes.push((purpose, Ok(())));
                        }
                        self.fail(purpose, batch.lane, FAILURES_MAX + 1);
                    }
                }
                continue;
            };
            let pass = self.compactor.passes.get_mut(&batch.lane).filter(|_| purpose == Purpose::Reclaim);
            // Writers wait for the room that a spill makes, and exposed data is at risk.
            let urgent = matches!(purpose, Purpose::Spill | Purpose::Protect | Purpose::Salvage)
                || pass.as_ref().is_some_and(|pass| pass.urgent);
            if let Some(pass) = pass.filter(|_| !batch.is_worth(&placement.geometry(batch.expected_bytes()))) {
                pass.stuck_bytes += batch.stored_bytes.saturating_sub(batch.needed_bytes);
                // The stripe is narrow because it avoids the fullest disks.
                pass.is_out_of_space |= meets_full_disks(&batch, view);
                continue;
            }
            let Some((record, question)) = request(chunk, &batch, &placement, urgent, view, secret) else { break };
            self.ids.1.start += 1;
            self.under_way.add(chunk, record, batch, view);
            questions.push((chunk, question));
        }
        (!questions.is_empty()).then_some(Step::Ask(questions))
    }

    /// The entry that takes new chunk ids, if it may be proposed now. It burns the former ones, except those of orders that wait for a store.
    fn take_ids(&self, view: &impl View) -> Option<TakeChunks> {
        let kept_max =
            if self.sabotage == Sabotage::DisksWaitForStores { 0 } else { view.table(Table::kept_chunks_max) };
        let kept = self.under_way.iter().map(|(chunk, batch)| (batch.lane != Lane::DISKS).then_some(chunk.0));
        Some(TakeChunks { kept: kept.collect::<Option<_>>()? }).filter(|take| take.kept.len() <= kept_max)
    }

    /// Spills come first. Compaction and conversion take turns.
    fn next_batch(&mut self, view: &impl View, is_free: bool) -> Option<Batch> {
        let admits = |lane| self.under_way.admits(lane, view);
        let first = self.ready.take_if(|batch| is_free || batch.is_spill());
        let first = first.or_else(|| admits(Lane::DISKS).then(|| self.spill.next_batch(view)).flatten());
        if first.is_some() || !is_free {
            return first;
        }
        let converts_first = !self.ids.1.start.is_multiple_of(2);
        [converts_first, !converts_first].into_iter().find_map(|converts| match converts {
            true => self.converter.next_batch(view, admits),
            false => self.compactor.next_batch(view, admits),
        })
    }

    /// This replica may lead no more.
    fn give_up(&mut self) {
        (self.ids.1, self.ready) = (0..0, None);
        self.spill.stop();
        let compacting = self.compactor.passes.values_mut().map(|pass| &mut pass.gatherer);
        compacting.chain(self.converter.gatherers()).for_each(|gatherer| gatherer.fail(FAILURES_MAX + 1));
    }
}
