//! Passes that keep the layout and compression of their data: over sparse chunks, fragmented files and broken chunks. Each lane has one at a time.

use super::URGENT_PART;
use super::batch::Batch;
use super::convert::Converter;
use super::gather::Gatherer;
use super::hidden::HiddenWaste;
use super::pacing::{self, Outcome};
use super::reclaim::{Choice, Reclaimer, Space};
use super::salvage::Salvager;
use super::splits::Orderer;
use crate::core::duties::{self, REPACK};
use crate::core::patience::Patience;
use crate::core::view::View;
use holdfast_common::ChunkId;
use holdfast_proto::stores::Lane;
use holdfast_table::Table;
use std::collections::{BTreeMap, BTreeSet};

/// A rewrite of some chunks, or of some ranges of files.
#[derive(Debug, Default)]
pub(super) struct Pass {
    pub(super) gatherer: Gatherer,
    /// Space that it found it could not give back.
    pub(super) stuck_bytes: u64,
    pub(super) urgent: bool,
    pub(super) repacked_count: u64,
    pub(super) is_out_of_space: bool,
    pub(super) unreadable: BTreeSet<ChunkId>,
    /// There are more sparse chunks than it has room for.
    is_partial: bool,
    /// Of its sparse chunks, or else of the last pass over such.
    layout: u32,
}

/// Compaction in one term.
#[derive(Debug, Default)]
pub(super) struct Compactor {
    reclaimers: BTreeMap<u32, Reclaimer>,
    /// Of the last pass over sparse chunks on disks.
    layout: u32,
    hidden: HiddenWaste,
    orderer: Orderer,
    pub(super) salvager: Salvager,
    pub(super) passes: BTreeMap<Lane, Pass>,
    /// The gatherer's work in this round.
    pub(super) looks: usize,
    /// The count of changes of nodes and disks.
    news: u64,
    /// The last pass met an error. One that only found nothing worth repacking is followed by a pause too.
    has_failed: bool,
    patience: Patience,
}

fn lane_of(table: &Table, layout: u32) -> Lane {
    Lane::within(table.storage().store_of(layout).unwrap_or(0))
}

impl Compactor {
    pub(super) fn new(patience: Patience) -> Self {
        Self { orderer: Orderer::new(patience), patience, ..Self::default() }
    }

    pub(super) fn is_idle(&self, table: &Table) -> bool {
        let is_surveyed = self.reclaimers.values().all(|reclaimer| reclaimer.is_idle(table));
        self.passes.is_empty()
            && self.orderer.is_idle()
            && is_surveyed
            && (table.live_count() == 0 || self.hidden.is_current(table))
    }

    pub(super) fn due_ns(&self) -> Option<i64> {
        self.reclaimers.values().filter_map(Reclaimer::due_ns).min()
    }

    /// Whether a pass is under way, or waits to be repeated after a failure.
    pub(super) fn has_work(&self) -> bool {
        !self.passes.is_empty() || (self.has_failed && self.reclaimers.values().any(|it| it.pacing.is_paused()))
    }

    /// Whether a running pass takes data from a chunk.
    pub(super) fn takes(&self, chunk: ChunkId) -> bool {
        self.passes.values().any(|pass| pass.gatherer.takes(chunk))
    }

    /// Goes on with the surveys; at the end of one a pass may begin.
    pub(super) fn look(&mut self, view: &impl View, converter: &Converter) {
        self.follow_layouts(view, converter.is_held_back());
        self.orderer.observe(view);
        self.look_for_broken(view);
        if self.hidden.measure(view, self.patience.raise_interval_ms / URGENT_PART) {
            self.reclaimers.values_mut().for_each(Reclaimer::look_again);
        }
        let begins = |it: &Reclaimer| !it.is_surveying() && view.now_ms() >= it.pacing.next_survey_ms;
        let is_free = |layout| !self.passes.contains_key(&view.table(|table| lane_of(table, layout)));
        if self.reclaimers.iter().any(|(layout, it)| begins(it) && is_free(*layout)) {
            self.hidden.recount(&view.table(Table::clone));
        }
        let space = |&layout: &u32| Space {
            layout,
            whole: view.table(|table| self.hidden.fill_in(table, layout)),
            left_bytes: pacing::left_bytes(view, layout),
            policy: view
                .table(|table| table.storage().store_of(layout))
                .map(|store| view.known(|known| known.store_policy(store))),
        };
        let mut spaces: Vec<Space> = self.reclaimers.keys().map(space).collect();
        let largest = spaces
            .iter()
            .filter(|space| space.policy.is_none())
            .max_by_key(|space| space.whole.live_bytes)
            .map(|space| space.layout);
        // The layouts take turns.
        spaces.sort_by_key(|space| space.layout <= self.layout);
        // It goes first, since it empties the chunks of an image that would otherwise be repacked too. Its budget of waste ends its turn.
        self.look_for_splits(view, &spaces, converter);
        for space in &spaces {
            if let Some(young) = self.survey(view, space, converter).filter(|_| largest == Some(space.layout)) {
                self.orderer.plan(view, young);
            }
        }
    }

    /// Data without redundancy goes before any other pass.
    fn look_for_broken(&mut self, view: &impl View) {
        if self.passes.contains_key(&Lane::DISKS) {
            return;
        }
        let (table, mut by_lane) = (view.table(Table::clone), BTreeMap::<Lane, Vec<ChunkId>>::new());
        for chunk in self.salvager.step(&table, view.now_ms(), &self.patience) {
            let Some(record) = table.chunk_record(chunk) else { continue };
            by_lane.entry(lane_of(&table, table.layout_of(record.group.into()))).or_default().push(chunk);
        }
        // The objects of a store that is busy come up again.
        for (lane, chunks) in by_lane {
            let gatherer = Gatherer::new(&table, chunks).salvaging();
            self.passes.entry(lane).or_insert(Pass { gatherer, urgent: true, layout: self.layout, ..Pass::default() });
        }
    }

    /// A layout that no class uses is left to conversion, unless that is held back.
    fn follow_layouts(&mut self, view: &impl View, is_held_back: bool) {
        let news = view.known(|known| known.news_of(view.volume()).0);
        view.table(|table| {
            let storage = table.storage();
            for layout in (0..).take(storage.layouts.len()) {
                let is_current = storage.live_classes().any(|(_, class)| class.layout == layout);
                if is_current || (is_held_back && table.fill_in(layout).live_bytes > 0) {
                    self.reclaimers.entry(layout).or_default();
                } else if self.reclaimers.remove(&layout).is_some() {
                    let pass = self.passes.get_mut(&lane_of(table, layout)).filter(|pass| pass.layout == layout);
                    pass.into_iter().for_each(|pass| pass.gatherer.stop());
                }
            }
            if std::mem::replace(&mut self.news, news) != news && storage.version > 0 {
                self.reclaimers.values_mut().for_each(Reclaimer::forget_failures);
            }
        });
    }

    /// If a survey ends and repacking is not urgent, returns the first chunk that was too young for it.
    fn survey(&mut self, view: &impl View, space: &Space, converter: &Converter) -> Option<ChunkId> {
        let reclaimer = self.reclaimers.get_mut(&space.layout)?;
        let lane = view.table(|table| lane_of(table, space.layout));
        if reclaimer.observe(view, space, &self.patience) {
            self.orderer.stop();
            // It wants all that is sparse, and in its own time.
            if let Some(pass) = self.passes.get_mut(&lane).filter(|pass| !pass.urgent || space.layout == pass.layout) {
                pass.gatherer.stop();
            }
        }
        if self.passes.contains_key(&lane) {
            return None;
        }
        let Choice { chunks, is_partial, young } =
            reclaimer.step(view, space, &self.hidden, &self.patience, |chunk| converter.takes(chunk))?;
        let urgent = reclaimer.urgent;
        if chunks.is_empty() {
            return (!urgent).then_some(young);
        }
        tracing::debug!(volume = %view.volume(), chunks = chunks.len(), urgent, ?space, "repacking begins");
        let gatherer = Gatherer::new(&view.table(Table::clone), chunks);
        self.passes.insert(lane, Pass { gatherer, urgent, is_partial, layout: space.layout, ..Pass::default() });
        if lane == Lane::DISKS {
            self.layout = space.layout;
        }
        (!urgent).then_some(young)
    }

    /// Goes on with the search for fragmented files, unless a pass is running on the disks. One may begin.
    fn look_for_splits(&mut self, view: &impl View, spaces: &[Space], converter: &Converter) {
        if self.passes.contains_key(&Lane::DISKS)
            || converter.is_running_on_disks()
            || !self.orderer.is_due(view.now_ms())
        {
            return;
        }
        let table = view.table(Table::clone);
        self.hidden.follow(&table);
        let mut extents = self.orderer.step(&table, view.now_ms(), &self.hidden, spaces);
        extents.retain(|it| !converter.takes(it.run.chunk));
        if !extents.is_empty() {
            let gatherer = Gatherer::defragmenting(&table, extents);
            self.passes.insert(Lane::DISKS, Pass { gatherer, layout: self.layout, ..Pass::default() });
        }
    }

    /// The next full batch, or the last one, of a lane that admits one.
    pub(super) fn next_batch(&mut self, view: &impl View, admits: impl Fn(Lane) -> bool) -> Option<Batch> {
        self.passes.iter_mut().filter(|(lane, _)| admits(**lane)).find_map(|(&lane, pass)| {
            // A frozen copy: nobody waits while it is read.
            Some(pass.gatherer.next_batch(&view.table(Table::clone), &mut self.looks)?.in_lane(lane))
        })
    }

    pub(super) fn fail(&mut self, lane: Lane, count: usize) {
        self.passes.get_mut(&lane).into_iter().for_each(|pass| pass.gatherer.fail(count));
    }

    /// Ends the passes that have nothing more to order, and no batch under way. True if another is to follow at once.
    pub(super) fn end_passes(&mut self, view: &impl View, busy: &BTreeSet<Lane>) -> bool {
        let is_over = |lane: &Lane, pass: &mut Pass| pass.gatherer.is_done() && !busy.contains(lane);
        let mut goes_on = false;
        for (_, pass) in Vec::from_iter(self.passes.extract_if(.., is_over)) {
            goes_on |= self.end_pass(view, pass);
        }
        goes_on
    }

    fn end_pass(&mut self, view: &impl View, pass: Pass) -> bool {
        let Pass { gatherer, stuck_bytes, repacked_count, is_partial, is_out_of_space, unreadable, layout, .. } = pass;
        let (volume, chunks, failures) = (view.volume(), gatherer.chunks_count(), gatherer.failures);
        tracing::info!(%volume, chunks, repacked_count, failures, is_out_of_space, "repack pass finished");
        if repacked_count > 0 {
            duties::complete_pass(view, REPACK);
        }
        self.has_failed = failures > 0 || !unreadable.is_empty();
        if gatherer.is_salvaging() {
            return false;
        }
        if gatherer.is_ordering() {
            let has_failed = repacked_count == 0 && self.has_failed;
            self.orderer.ended(view.now_ms(), unreadable, has_failed);
            return false;
        }
        self.hidden.recount(&view.table(Table::clone));
        let Some(reclaimer) = self.reclaimers.get_mut(&layout) else { return false };
        (reclaimer.stuck_bytes, reclaimer.unreadable) = (stuck_bytes, unreadable);
        let outcome = Outcome { has_repacked: repacked_count > 0, is_out_of_space, is_partial };
        reclaimer.pacing.ended(view.now_ms(), outcome, &self.patience)
    }
}
