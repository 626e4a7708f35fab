//! Decides when data is rewritten to its target, and gathers it into batches (decision 17).
//!
//! A survey fills the backlog, and passes work it off. Nothing is persistent: a new leader surveys again.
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
use holdfast_common::{ChunkId, OrderedMap, OrderedSet, Pauses};
use holdfast_proto::storage::Conversion;
use holdfast_table::{LogPosition, Table};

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
        let mut chunks = OrderedSet::from_iter(table.referenced_chunks().since(self.referenced)?);
        chunks.extend(table.released_chunks().since(self.released)?);
        let files = OrderedSet::from_iter(table.redated_files().since(self.redated)?);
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
    pass: Option<Pass>,
    obstacle: Option<Obstacle>,
    /// By layout: since when little data has waited for its store.
    gathering: OrderedMap<u32, u64>,
    /// Left out for their neighbors' sake, until the time given.
    unreadable: (OrderedSet<ChunkId>, u64),
    /// While passes fail.
    pauses: Option<Pauses>,
    /// The count of changes of nodes and disks.
    news: u64,
    next_turn_ms: u64,
    next_survey_ms: u64,
    next_pass_ms: u64,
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
        let is_surveyed = self.surveyed_ns.is_some() && self.survey.is_none() && self.pass.is_none();
        is_surveyed && self.obstacle.is_some_and(|it| !matches!(it, Obstacle::Failed | Obstacle::Unreadable))
    }

    /// Whether work is outstanding that nothing holds back.
    pub(super) fn is_unfinished(&self) -> bool {
        !self.is_held_back() && (self.survey.is_some() || self.backlog.pending_bytes > 0)
    }

    pub(super) fn is_running(&self) -> bool {
        self.pass.is_some()
    }

    /// Whether the running pass takes data from a chunk.
    pub(super) fn takes(&self, chunk: ChunkId) -> bool {
        self.pass.as_ref().is_some_and(|pass| pass.gatherer.takes(chunk))
    }

    pub(super) fn is_idle(&self, view: &impl View) -> bool {
        view.table(|table| table.storage().version) == 0
            || (self.survey.is_none() && self.backlog.pending_bytes == 0 && !self.is_outdated(view))
    }

    fn is_outdated(&self, view: &impl View) -> bool {
        // Sessions and scheduled snapshots change the table's time, and give nothing to convert.
        let is_settled = self.backlog.pending_bytes == 0 && self.surveyed_files == view.table(Table::files_digest);
        self.surveyed_ns.is_none_or(|surveyed_ns| !is_settled && surveyed_ns != view.table(Table::last_time_ns))
            || self.due_ns().is_some_and(|due_ns| due_ns <= now_ns(view))
    }

    /// Does the work of one round, if that is due, and says so. `is_busy`: a batch is under way. `other`: the pass over sparse chunks.
    pub(super) fn turn(
        &mut self,
        view: &impl View,
        patience: &Patience,
        is_busy: bool,
        other: Option<&Gatherer>,
    ) -> bool {
        let (now_ms, version) = (view.now_ms(), view.table(|table| table.storage().version));
        if version != self.version {
            *self = Self { version, surveyed_version: self.surveyed_version, ..Self::default() };
        }
        if version == 0 || now_ms < self.next_turn_ms {
            return false;
        }
        (self.next_turn_ms, self.looks) = (now_ms + ROUND_INTERVAL_MS / 2, 0);
        let is_paused = view.known(Known::is_healing_paused);
        let general = (!has_key(view)).then_some(Obstacle::NoKey).or(is_paused.then_some(Obstacle::Paused));
        self.follow_zones(view);
        if !is_busy {
            self.end_pass(view, patience);
        }
        self.obstacle = if self.pass.is_none() && !is_busy {
            self.go_on_surveying(view, patience);
            general.or_else(|| self.begin_pass(view, other).err())
        } else {
            general
        };
        self.obstacle.take_if(|obstacle| self.backlog.pending_bytes == 0 && *obstacle != Obstacle::NoKey);
        true
    }

    /// A zone may have returned. The data that was written without it must not wait for the end of a long pass.
    fn follow_zones(&mut self, view: &impl View) {
        let news = view.known(|known| known.news_of(view.volume()).0);
        let has_zones = |table: &Table| table.storage().layouts.iter().any(|layout| layout.zones_count > 0);
        if std::mem::replace(&mut self.news, news) != news && view.table(has_zones) {
            (self.pass, self.surveyed_ns, self.next_survey_ms, self.next_pass_ms) = (None, None, 0, 0);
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
        let Some(Survey { found, begun_ms, baseline, .. }) = self.survey.take_if(ends) else { return };
        if let Some(baseline) = baseline.filter(|_| found.pending_bytes == 0) {
            self.baseline = Some(Baseline { due_ns: found.due_ns, ..baseline });
        }
        self.baseline.take_if(|_| found.recalls.exist);
        let stranded_bytes = found.recalls.stranded_bytes(self.backlog.recalls);
        self.surveyed_ns.take_if(|_| stranded_bytes.is_none());
        self.stranded_bytes = stranded_bytes.unwrap_or(0);
        let pause_ms = (patience.raise_interval_ms / SURVEY_PART).max(now_ms.saturating_sub(begun_ms) * PAUSE_FACTOR);
        view.table(|table| self.unreadable.0.retain(|chunk| table.chunks().is_live(*chunk)));
        self.pauses.take_if(|_| found.pending_bytes == 0);
        (self.backlog, self.surveyed_version, self.next_survey_ms) = (found, self.version, now_ms + pause_ms);
    }

    /// Begins a pass over the first queue that nothing holds back.
    fn begin_pass(&mut self, view: &impl View, other: Option<&Gatherer>) -> Result<(), Obstacle> {
        if self.survey.is_some() {
            return self.obstacle.map_or(Ok(()), Err);
        }
        if view.now_ms() < self.next_pass_ms {
            return Err(Obstacle::Failed);
        }
        let mut result = Ok(());
        self.gathering.retain(|layout, _| {
            self.backlog.queues.iter().any(|(route, queue)| route.layout == *layout && !queue.is_empty())
        });
        for (route, queue) in self.backlog.queues.iter_mut().filter(|(_, queue)| !queue.is_empty()) {
            let waited_ms = view.now_ms() - *self.gathering.entry(route.layout).or_insert(view.now_ms());
            match admit_upload(*route, queue, waited_ms, view).and_then(|()| admit(*route, queue, view)) {
                Err(obstacle) => result = result.and(Err(obstacle)),
                Ok(count) => {
                    let is_free = |(chunk, _): &mut (ChunkId, u64)| !other.is_some_and(|other| other.takes(*chunk));
                    let chunks = queue.extract_if(..count, is_free).map(|(chunk, _)| chunk);
                    let gatherer = Gatherer::new(&view.table(Table::clone), chunks);
                    if gatherer.chunks_count() > 0 {
                        let gatherer = gatherer.converting(purpose_of(*route), route.layout, now_ns(view));
                        self.gathering.remove(&route.layout);
                        self.pass = Some(Pass { gatherer, has_advanced: false });
                        return Ok(());
                    }
                }
            }
        }
        result.and(if self.unreadable.0.is_empty() { Ok(()) } else { Err(Obstacle::Unreadable) })
    }

    fn end_pass(&mut self, view: &impl View, patience: &Patience) {
        let Some(Pass { gatherer, has_advanced }) = self.pass.take_if(|pass| pass.gatherer.is_done()) else { return };
        let (now_ms, chunks) = (view.now_ms(), gatherer.chunks_count());
        tracing::info!(volume = %view.volume(), chunks, failures = gatherer.failures, has_advanced, "conversion pass finished");
        (self.surveyed_ns, self.unreadable.1) = (None, now_ms + patience.pause_ms_max);
        if has_advanced {
            self.pauses = None;
            duties::complete_pass(view, CONVERSION);
        } else {
            let pauses = self.pauses.get_or_insert_with(|| Pauses::from_ms(PAUSE_MS_MIN, patience.pause_ms_max));
            self.next_pass_ms = now_ms + pauses.next_ms();
        }
        if self.backlog.queues.values().all(Vec::is_empty) {
            self.next_survey_ms = self.next_pass_ms;
        } else if !has_advanced {
            // The other queues get their turn before a survey refills the one that fails.
            self.next_survey_ms = self.next_survey_ms.max(self.next_pass_ms + 2 * ROUND_INTERVAL_MS);
        }
    }

    /// The next full batch, or the last one.
    pub(super) fn next_batch(&mut self, view: &impl View) -> Option<Batch> {
        self.pass.as_mut()?.gatherer.next_batch(&view.table(Table::clone), &mut self.looks)
    }

    /// A batch is in its new chunk. Only a survey may say that nothing is pending.
    pub(super) fn moved(&mut self, purpose: Purpose, bytes: u64) {
        let Some(pass) = &mut self.pass else { return };
        pass.has_advanced = true;
        let Backlog { pending_bytes, exposed_bytes, .. } = &mut self.backlog;
        for left in [pending_bytes].into_iter().chain((purpose == Purpose::Protect).then_some(exposed_bytes)) {
            *left -= if *left > bytes { bytes } else { 0 };
        }
    }

    pub(super) fn fail(&mut self, count: usize) {
        self.pass.iter_mut().for_each(|pass| pass.gatherer.fail(count));
    }

    pub(super) fn skip(&mut self, unreadable: impl Iterator<Item = ChunkId>) {
        let Some(pass) = &mut self.pass else { return };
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
fn admit(route: Route, queue: &[(ChunkId, u64)], view: &impl View) -> Result<usize, Obstacle> {
    let (whole, retained_bytes) = view.table(|table| (table.fill_in(route.layout), table.retained_bytes()));
    let is_tiered = view.table(Table::cold_bytes) > 0;
    let part = if is_tiered && route.has_full_parity { TIERED_MARGIN_PART } else { MARGIN_PART };
    let margin_bytes = if view.table(|table| table.storage().store_of(route.layout)).is_some() {
        0
    } else {
        whole.stored_bytes / part
    };
    let left_bytes = pacing::left_bytes(view, route.layout).saturating_sub(margin_bytes);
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
