//! Decides when data is rewritten to its target, and gathers it into batches (decision 17).
//!
//! A survey fills the backlog, and passes work it off, one at a time in each lane. Nothing is persistent: a new leader surveys again.
//! After a survey that found nothing, later ones read only the chunks that have changed, until a transition is due.

use super::backlog::{Backlog, Route};
use super::batch::{Batch, Purpose};
use super::census::Census;
use super::gather::Gatherer;
use super::hidden::PAUSE_FACTOR;
use super::order::{has_key, place};
use super::targets::{Demand, now_ns};
use super::{ROUND_INTERVAL_MS, pacing};
use crate::core::duties::{self, CONVERSION};
use crate::core::known::Known;
use crate::core::patience::{PAUSE_MS_MIN, Patience};
use crate::core::view::View;
use holdfast_common::limits::CHUNK_BYTES_MAX;
use holdfast_common::{Backoff, ChunkId};
use holdfast_proto::storage::Conversion;
use holdfast_proto::stores::Lane;
use holdfast_table::{LogPosition, Table};
use std::collections::{BTreeMap, BTreeSet};

/// Part of the floor's interval that lies between two surveys at least.
const SURVEY_PART: u64 = 12;
/// Free space that is left to clients, as a part of what the destination stores.
const MARGIN_PART: u64 = 50;
/// The same while the volume has data in a store, which may be far more than the disks can take back.
const TIERED_MARGIN_PART: u64 = 5;
/// Less data waits for more before it goes to a store.
const GATHERED_BYTES: u64 = 4 * CHUNK_BYTES_MAX as u64;

/// Extents of files with new times that one step may read. With more, the survey walks all extents.
const REDATED_EXTENTS_MAX: usize = 65_536;

/// The reason why data stays where it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Obstacle {
    #[error("the encryption key is unavailable")]
    NoKey,
    #[error("healing is paused")]
    Paused,
    #[error("the destination has too few usable disks for a full stripe")]
    TooFewDisks,
    #[error("the store is unreachable")]
    StoreUnreachable,
    #[error("it waits for more data, to fill objects of the store")]
    Gathering,
    #[error("the destination is nearly full")]
    NoSpace,
    #[error("export holds retain the old chunks, and there is no space for both copies")]
    Held,
    #[error("some data is unreadable; run holdfast fsck")]
    Unreadable,
    #[error("the last attempt failed, and will be repeated")]
    Failed,
}

#[derive(Debug)]
struct Survey {
    census: Census<Demand>,
    found: Backlog,
    begun_ms: u64,
    /// It takes effect if nothing is found.
    baseline: Option<Baseline>,
}

/// The table's journal when a survey began.
#[derive(Clone, Copy, Debug)]
struct Baseline {
    referenced: LogPosition,
    released: LogPosition,
    redated: LogPosition,
    preferences_ns: Option<i64>,
    /// The next transition, as the survey found it.
    due_ns: Option<i64>,
}

impl Baseline {
    /// `None` while extents can emerge from a dead interval, which the journal does not record.
    fn of(table: &Table) -> Option<Self> {
        table.extents().inodes_with_dead(1).is_empty().then(|| Self {
            referenced: table.referenced_chunks().end(),
            released: table.released_chunks().end(),
            redated: table.redated_files().end(),
            preferences_ns: table.preferences_ns(),
            due_ns: None,
        })
    }

    /// The chunks whose target may have changed, descending; `None` if any may.
    fn changes(self, table: &Table, now_ns: i64) -> Option<Vec<ChunkId>> {
        if self.preferences_ns != table.preferences_ns() || self.due_ns.is_some_and(|due_ns| due_ns <= now_ns) {
            return None;
        }
        let mut chunks = BTreeSet::from_iter(table.referenced_chunks().since(self.referenced)?);
        chunks.extend(table.released_chunks().since(self.released)?);
        let files = BTreeSet::from_iter(table.redated_files().since(self.redated)?);
        let mut extents =
            files.into_iter().flat_map(|file| table.remnants((file, 0)).take_while(move |it| it.inode == file));
        chunks.extend(extents.by_ref().take(REDATED_EXTENTS_MAX).map(|it| it.run.chunk));
        extents.next().is_none().then(|| chunks.into_iter().rev().collect())
    }
}

#[derive(Debug)]
struct Pass {
    gatherer: Gatherer,
    /// It has moved data, or found which chunks are unreadable.
    has_advanced: bool,
    route: Route,
    /// The data that it has still to move, at most.
    left_bytes: u64,
}

/// The wait of a lane whose passes fail.
#[derive(Debug)]
struct Retry {
    pauses: Backoff,
    at_ms: u64,
    /// Of the last pass.
    route: Route,
}

/// Conversion in one term, for one version of the storage settings.
#[derive(Debug, Default)]
pub(super) struct Converter {
    version: u64,
    /// The version of the last complete survey.
    surveyed_version: u64,
    /// The table's time when the last survey began; `None` if another is needed anyway.
    surveyed_ns: Option<i64>,
    /// The digest of its files then.
    surveyed_files: u64,
    /// Of the last survey that found nothing.
    baseline: Option<Baseline>,
    survey: Option<Survey>,
    backlog: Backlog,
    /// Of files that an interrupted recall has left.
    stranded_bytes: u64,
    passes: BTreeMap<Lane, Pass>,
    /// The lanes with batches of an earlier version. A survey cannot tell where their data will be.
    outdated: BTreeSet<Lane>,
    obstacle: Option<Obstacle>,
    /// By layout: since when little data has waited for its store.
    gathering: BTreeMap<u32, u64>,
    /// Left out for their neighbors' sake, until the time given.
    unreadable: (BTreeSet<ChunkId>, u64),
    retries: BTreeMap<Lane, Retry>,
    /// The count of changes of nodes and disks.
    news: u64,
    next_turn_ms: u64,
    next_survey_ms: u64,
    looks: usize,
}

impl Converter {
    pub(super) fn report(&self) -> Conversion {
        let Backlog { pending_bytes, exposed_bytes, weaker_bytes, .. } = self.backlog;
        let weaker_bytes = weaker_bytes.min(pending_bytes);
        let held_back = self.obstacle.map(|obstacle| obstacle.to_string()).unwrap_or_default();
        let Self { surveyed_version: version, stranded_bytes, .. } = *self;
        Conversion { version, pending_bytes, exposed_bytes, held_back, weaker_bytes, stranded_bytes }
    }

    pub(super) fn due_ns(&self) -> Option<i64> {
        self.backlog.due_ns
    }

    pub(super) fn is_held_back(&self) -> bool {
        self.obstacle.is_some()
    }

    /// Whether a survey since the last pass has found no data that may be attempted now.
    pub(super) fn is_suspended(&self) -> bool {
        let is_surveyed = self.surveyed_ns.is_some() && self.survey.is_none() && self.passes.is_empty();
        is_surveyed && self.obstacle.is_some_and(|it| !matches!(it, Obstacle::Failed | Obstacle::Unreadable))
    }

    /// Whether work is outstanding that nothing holds back.
    pub(super) fn is_unfinished(&self) -> bool {
        !self.is_held_back() && (self.survey.is_some() || self.backlog.pending_bytes > 0)
    }

    pub(super) fn is_running_on_disks(&self) -> bool {
        self.passes.contains_key(&Lane::DISKS)
    }

    /// Whether a running pass takes data from a chunk.
    pub(super) fn takes(&self, chunk: ChunkId) -> bool {
        self.passes.values().any(|pass| pass.gatherer.takes(chunk))
    }

    pub(super) fn is_idle(&self, view: &impl View) -> bool {
        let is_free = self.survey.is_none() && self.passes.is_empty() && self.outdated.is_empty();
        view.table(|table| table.storage().version) == 0
            || (is_free && self.backlog.pending_bytes == 0 && !self.is_outdated(view))
    }

    fn is_outdated(&self, view: &impl View) -> bool {
        // Sessions and scheduled snapshots change the table's time, and give nothing to convert.
        let is_settled = self.backlog.pending_bytes == 0 && self.surveyed_files == view.table(Table::files_digest);
        self.surveyed_ns.is_none_or(|surveyed_ns| !is_settled && surveyed_ns != view.table(Table::last_time_ns))
            || self.due_ns().is_some_and(|due_ns| due_ns <= now_ns(view))
    }

    /// Does the work of one round, if that is due, and says so. The `busy` lanes have a batch under way.
    /// `is_taken`: compaction is working on a chunk.
    pub(super) fn turn(
        &mut self,
        view: &impl View,
        patience: &Patience,
        busy: &BTreeSet<Lane>,
        is_taken: &dyn Fn(ChunkId) -> bool,
    ) -> bool {
        let (now_ms, version) = (view.now_ms(), view.table(|table| table.storage().version));
        if version != self.version {
            *self =
                Self { version, surveyed_version: self.surveyed_version, outdated: busy.clone(), ..Self::default() };
        }
        if version == 0 || now_ms < self.next_turn_ms {
            return false;
        }
        (self.next_turn_ms, self.looks) = (now_ms + ROUND_INTERVAL_MS / 2, 0);
        let is_paused = view.known(Known::is_healing_paused);
        let general = (!has_key(view)).then_some(Obstacle::NoKey).or(is_paused.then_some(Obstacle::Paused));
        self.follow_zones(view);
        self.end_passes(view, patience, busy);
        // A pass that waits for a store may take days, so only one on the disks puts the survey off.
        if !self.is_running_on_disks() && !busy.contains(&Lane::DISKS) {
            self.go_on_surveying(view, patience);
        }
        self.obstacle = general.or_else(|| {
            let begun = self.begin_passes(view, busy, is_taken);
            begun.err().filter(|_| self.passes.is_empty() && busy.is_empty())
        });
        self.obstacle.take_if(|obstacle| self.backlog.pending_bytes == 0 && *obstacle != Obstacle::NoKey);
        true
    }

    /// A zone may have returned. The data that was written without it must not wait for the end of a long pass.
    fn follow_zones(&mut self, view: &impl View) {
        let news = view.known(|known| known.news_of(view.volume()).0);
        let has_zones = |table: &Table| table.storage().layouts.iter().any(|layout| layout.zones_count > 0);
        if std::mem::replace(&mut self.news, news) != news && view.table(has_zones) {
            (self.passes, self.surveyed_ns, self.next_survey_ms) = Default::default();
            self.retries.values_mut().for_each(|retry| retry.at_ms = 0);
        }
    }

    fn begin_survey(&mut self, table: &Table, begun_ms: u64, now_ns: i64) {
        let changes = self.baseline.and_then(|it| it.changes(table, now_ns));
        self.baseline.take_if(|_| changes.is_none());
        let found = Backlog { due_ns: self.baseline.and_then(|it| it.due_ns), ..Backlog::default() };
        let census = changes.map_or_else(Census::new, Census::of);
        (self.surveyed_ns, self.surveyed_files) = (Some(table.last_time_ns()), table.files_digest());
        self.survey = Some(Survey { census, found, begun_ms, baseline: Baseline::of(table) });
    }

    fn go_on_surveying(&mut self, view: &impl View, patience: &Patience) {
        let now_ms = view.now_ms();
        if !self.unreadable.0.is_empty() && now_ms >= self.unreadable.1 && self.obstacle.is_some() {
            (self.unreadable, self.surveyed_ns) = Default::default();
        }
        if self.survey.is_none() && now_ms >= self.next_survey_ms && self.is_outdated(view) {
            self.begin_survey(&view.table(Table::clone), now_ms, now_ns(view));
        }
        // A frozen copy: nobody waits while it is read.
        let ends = |it: &mut Survey| {
            it.found.step(&mut it.census, &view.table(Table::clone), now_ns(view), &self.unreadable.0)
        };
        let Some(Survey { mut found, begun_ms, baseline, .. }) = self.survey.take_if(ends) else { return };
        if let Some(baseline) = baseline.filter(|_| found.pending_bytes == 0) {
            self.baseline = Some(Baseline { due_ns: found.due_ns, ..baseline });
        }
        self.baseline.take_if(|_| found.recalls.exist);
        let stranded_bytes = found.recalls.stranded_bytes(self.backlog.recalls);
        self.surveyed_ns.take_if(|_| stranded_bytes.is_none());
        self.stranded_bytes = stranded_bytes.unwrap_or(0);
        let pause_ms = (patience.raise_interval_ms / SURVEY_PART).max(now_ms.saturating_sub(begun_ms) * PAUSE_FACTOR);
        view.table(|table| self.unreadable.0.retain(|chunk| table.chunks().is_live(*chunk)));
        self.retries.retain(|_, _| found.pending_bytes > 0);
        for (route, queue) in &mut found.queues {
            let Some(pass) = self.passes.get(&route.lane).filter(|pass| pass.route == *route) else { continue };
            queue.retain(|(chunk, _)| !pass.gatherer.takes(*chunk));
        }
        if self.outdated.is_empty() {
            self.surveyed_version = self.version;
        }
        (self.backlog, self.next_survey_ms) = (found, now_ms + pause_ms);
    }

    /// Begins a pass in each free lane, over its first queue that nothing holds back.
    fn begin_passes(
        &mut self,
        view: &impl View,
        busy: &BTreeSet<Lane>,
        is_taken: &dyn Fn(ChunkId) -> bool,
    ) -> Result<(), Obstacle> {
        if self.survey.is_some() {
            return self.obstacle.map_or(Ok(()), Err);
        }
        let is_paused = |retry: &Retry| view.now_ms() < retry.at_ms;
        let mut result = if self.retries.values().any(is_paused) { Err(Obstacle::Failed) } else { Ok(()) };
        let mut routes = Vec::from_iter(self.backlog.queues.iter().filter(|it| !it.1.is_empty()).map(|it| *it.0));
        self.gathering.retain(|layout, _| routes.iter().any(|route| route.layout == *layout));
        // Surveys go on refilling the queues of a store that fails, so these take turns.
        let retry_of = |route: &Route| self.retries.get(&route.lane).filter(|_| route.lane != Lane::DISKS);
        routes.sort_by_key(|route| (retry_of(route).is_some_and(|retry| *route <= retry.route), *route));
        for route @ Route { lane, .. } in routes {
            if !self.passes.contains_key(&lane)
                && !busy.contains(&lane)
                && !self.retries.get(&lane).is_some_and(is_paused)
            {
                result = result.and(self.begin_pass(view, route, is_taken));
            }
        }
        result.and(if self.unreadable.0.is_empty() { Ok(()) } else { Err(Obstacle::Unreadable) })
    }

    fn begin_pass(
        &mut self,
        view: &impl View,
        route: Route,
        is_taken: &dyn Fn(ChunkId) -> bool,
    ) -> Result<(), Obstacle> {
        let Some(queue) = self.backlog.queues.get_mut(&route) else { return Ok(()) };
        let now_ms = view.now_ms();
        let waited_ms = now_ms - *self.gathering.entry(route.layout).or_insert(now_ms);
        admit_upload(route, queue, waited_ms, view)?;
        let arriving = self.passes.values().filter(|pass| pass.route.layout == route.layout);
        let count = admit(route, queue, arriving.map(|pass| pass.left_bytes).sum(), view)?;
        let chunks = Vec::from_iter(queue.extract_if(..count, |(chunk, _)| !is_taken(*chunk)));
        let gatherer = Gatherer::new(&view.table(Table::clone), chunks.iter().map(|(chunk, _)| *chunk));
        if gatherer.chunks_count() > 0 {
            let gatherer = gatherer.converting(purpose_of(route), route.layout, now_ns(view));
            let left_bytes = chunks.iter().map(|(_, bytes)| bytes).sum();
            self.gathering.remove(&route.layout);
            self.passes.insert(route.lane, Pass { gatherer, has_advanced: false, route, left_bytes });
        }
        Ok(())
    }

    /// Ends the passes that have nothing more to order, and no batch under way.
    fn end_passes(&mut self, view: &impl View, patience: &Patience, busy: &BTreeSet<Lane>) {
        let was_outdated = !self.outdated.is_empty();
        self.outdated.retain(|lane| busy.contains(lane));
        if was_outdated && self.outdated.is_empty() {
            (self.survey, self.surveyed_ns, self.next_survey_ms) = Default::default();
        }
        let is_over = |lane: &Lane, pass: &mut Pass| pass.gatherer.is_done() && !busy.contains(lane);
        for (_, pass) in Vec::from_iter(self.passes.extract_if(.., is_over)) {
            self.end_pass(view, patience, pass);
        }
    }

    fn end_pass(&mut self, view: &impl View, patience: &Patience, Pass { gatherer, has_advanced, route, .. }: Pass) {
        let (now_ms, chunks) = (view.now_ms(), gatherer.chunks_count());
        tracing::info!(volume = %view.volume(), chunks, failures = gatherer.failures, has_advanced, "conversion pass finished");
        (self.surveyed_ns, self.unreadable.1) = (None, now_ms + patience.pause_ms_max);
        let (former, is_exhausted) =
            (self.retries.remove(&route.lane), self.backlog.queues.values().all(Vec::is_empty));
        if has_advanced {
            self.next_survey_ms = if is_exhausted { 0 } else { self.next_survey_ms };
            return duties::complete_pass(view, CONVERSION);
        }
        let mut pauses = former.map_or_else(|| Backoff::from_ms(PAUSE_MS_MIN, patience.pause_ms_max), |it| it.pauses);
        let at_ms = now_ms + pauses.next_ms();
        self.retries.insert(route.lane, Retry { pauses, at_ms, route });
        self.next_survey_ms = match (route.lane == Lane::DISKS, is_exhausted) {
            (true, true) => at_ms,
            // The other queues get their turn before a survey refills the one that fails.
            (true, false) => self.next_survey_ms.max(at_ms + 2 * ROUND_INTERVAL_MS),
            (false, _) => self.next_survey_ms.min(at_ms),
        };
    }

    /// The next full batch, or the last one, of a lane that admits one.
    pub(super) fn next_batch(&mut self, view: &impl View, admits: impl Fn(Lane) -> bool) -> Option<Batch> {
        self.passes.iter_mut().filter(|(lane, _)| admits(**lane)).find_map(|(&lane, pass)| {
            Some(pass.gatherer.next_batch(&view.table(Table::clone), &mut self.looks)?.in_lane(lane))
        })
    }

    /// A batch is in its new chunk. Only a survey may say that nothing is pending.
    pub(super) fn moved(&mut self, purpose: Purpose, lane: Lane, bytes: u64) {
        let Some(pass) = self.passes.get_mut(&lane) else { return };
        (pass.has_advanced, pass.left_bytes) = (true, pass.left_bytes.saturating_sub(bytes));
        let Backlog { pending_bytes, exposed_bytes, .. } = &mut self.backlog;
        for left in [pending_bytes].into_iter().chain((purpose == Purpose::Protect).then_some(exposed_bytes)) {
            *left -= if *left > bytes { bytes } else { 0 };
        }
    }

    pub(super) fn gatherers(&mut self) -> impl Iterator<Item = &mut Gatherer> {
        self.passes.values_mut().map(|pass| &mut pass.gatherer)
    }

    pub(super) fn fail(&mut self, lane: Lane, count: usize) {
        self.passes.get_mut(&lane).into_iter().for_each(|pass| pass.gatherer.fail(count));
    }

    pub(super) fn skip(&mut self, lane: Lane, unreadable: impl Iterator<Item = ChunkId>) {
        let Some(pass) = self.passes.get_mut(&lane) else { return };
        unreadable.for_each(|chunk| pass.has_advanced |= self.unreadable.0.insert(chunk));
    }
}

fn purpose_of(route: Route) -> Purpose {
    if route.has_full_parity { Purpose::Convert } else { Purpose::Protect }
}

/// Refuses a pass to a store that is unreachable, or would get a small object.
fn admit_upload(route: Route, queue: &[(ChunkId, u64)], waited_ms: u64, view: &impl View) -> Result<(), Obstacle> {
    let Some(store) = view.table(|table| table.storage().store_of(route.layout)) else { return Ok(()) };
    let (node, disk) = holdfast_proto::stores::member(store);
    let (is_well, policy) = view.known(|known| (known.is_well(node, disk), known.store_policy(store)));
    let is_little = queue.iter().map(|(_, bytes)| bytes).sum::<u64>() < GATHERED_BYTES && route.has_full_parity;
    match is_well {
        false => Err(Obstacle::StoreUnreachable),
        true if is_little && waited_ms / 1000 < policy.gather_s => Err(Obstacle::Gathering),
        true => Ok(()),
    }
}

/// How many chunks of a queue one pass may take: half of the free space, since the old ones are deleted later.
/// The passes of other lanes bring `arriving_bytes` to the same layout.
fn admit(route: Route, queue: &[(ChunkId, u64)], arriving_bytes: u64, view: &impl View) -> Result<usize, Obstacle> {
    let (whole, retained_bytes) = view.table(|table| (table.fill_in(route.layout), table.retained_bytes()));
    let is_tiered = view.table(Table::cold_bytes) > 0;
    let part = if is_tiered && route.has_full_parity { TIERED_MARGIN_PART } else { MARGIN_PART };
    let margin_bytes = if view.table(|table| table.storage().store_of(route.layout)).is_some() {
        0
    } else {
        whole.stored_bytes / part
    };
    let left_bytes = pacing::left_bytes(view, route.layout).saturating_sub(margin_bytes + arriving_bytes);
    let room_bytes = left_bytes.saturating_sub(if route.is_held { retained_bytes } else { 0 }) / 2;
    let sums = queue.iter().scan(0, |sum, (_, bytes)| {
        *sum += bytes;
        Some(*sum)
    });
    let total_bytes = sums.clone().last().and_then(|bytes| u32::try_from(bytes).ok()).unwrap_or(u32::MAX);
    let fits =
        |purpose| place(ChunkId::default(), route.layout, total_bytes.min(CHUNK_BYTES_MAX), purpose, view).is_some();
    match sums.take_while(|sum| *sum <= room_bytes).count() {
        0 if left_bytes / 2 >= queue[0].1 => Err(Obstacle::Held),
        0 if fits(Purpose::Reclaim) => Err(Obstacle::NoSpace),
        count @ 1.. if fits(purpose_of(route)) => Ok(count),
        _ => Err(Obstacle::TooFewDisks),
    }
}
