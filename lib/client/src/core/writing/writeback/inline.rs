//! Small synced writes that ride in their commit, past the datanodes (decision 18).

use super::deltas::{Base, Bases};
use super::jobs::Work;
use crate::core::files::inode::{Frozen, Inode};
use crate::core::ranges::dirty::FrozenRanges;
use crate::core::{Cache, Core, Moment, Sabotage, Settings};
use bytes::Bytes;
use holdfast_common::limits::INLINE_EXTENTS_MAX;
use holdfast_common::{FileOffset, InodeId};
use holdfast_proto::meta::{Extent, Inline, ReadResponse};
use std::time::Duration;

/// Time for which nothing is sent inline after the table had no room. Each refusal costs a writer a pause.
const REFUSED_PAUSE: Duration = Duration::from_secs(10);
/// Time for which first syncs go to the datanodes after the table was crowded. A spill takes less.
const CROWDED_PAUSE: Duration = Duration::from_secs(1);

/// The table's readiness for inline data, and the last that it took.
#[derive(Debug, Default)]
pub(crate) struct Inlining {
    /// Its feature level has it.
    pub(in crate::core::writing) is_on: bool,
    /// A file's first sync may go inline too, and in the batch that creates the file.
    pub(super) takes_first_syncs: bool,
    /// A write may have several extents, and be followed by a rename. Its batch may have links, truncations, copies and extended attributes.
    pub(in crate::core) takes_ordered: bool,
    paused_until: Moment,
    crowded_until: Moment,
    pub(super) bases: Bases,
}

impl Inlining {
    /// Takes the leader's description of the table.
    pub(crate) fn follow(&mut self, response: &ReadResponse, settings: &Settings) {
        let seals = response.takes_first_syncs && settings.wants_inline;
        self.is_on |= if settings.encrypts { seals } else { response.takes_inline };
        self.takes_first_syncs = response.takes_first_syncs && (response.is_replicated || settings.wants_inline);
        self.takes_ordered = response.takes_ordered_batches;
    }

    pub(super) fn crowded(&mut self, now: Moment) {
        self.crowded_until = now + CROWDED_PAUSE;
    }

    pub(super) fn refused(&mut self, now: Moment) {
        self.paused_until = now + REFUSED_PAUSE;
    }

    /// `None` if there are too many.
    fn extents(&self, ranges: &FrozenRanges) -> Option<Vec<Extent>> {
        let count_max = if self.takes_ordered { INLINE_EXTENTS_MAX } else { 1 };
        (1..=count_max).contains(&runs(ranges).count()).then(|| extents_of(ranges))
    }

    /// Extents and data for the commit of a generation that goes inline. No other commit or change of its file may be in flight.
    pub(super) fn inline_of(
        &self,
        inode: &Inode,
        frozen: &Frozen,
        cache: &Cache,
        bug: Sabotage,
    ) -> Vec<(Extent, Inline)> {
        // A base counts if the file has not changed since. The lease keeps other mounts away until the commit is answered.
        let is_current = |base: &&Base| base.data_version == inode.attributes().data_version && !inode.is_doubtful();
        let base = self.bases.get(inode.id).filter(|base| is_current(base) || bug == Sabotage::OlderBasesBelieved);
        let base = base.filter(|_| cache.may_hold_back(inode.id) && !inode.is_appending());
        let part = |(offset, data): (FileOffset, Bytes)| {
            let sent = base.and_then(|base| base.delta(offset, &data)).unwrap_or(0..data.len());
            (extent_at(offset + sent.start as u64, sent.len()), Inline::of(data.slice(sent)))
        };
        runs(&frozen.ranges).map(joined).map(part).collect()
    }

    /// The table has taken a generation inline. An append is no base, because the table has chosen its offset.
    pub(super) fn set_base(&mut self, inode: InodeId, data_version: u64, frozen: &Frozen) {
        if let Some((offset, data)) = runs(&frozen.ranges).next_back().filter(|_| !frozen.appends).map(joined) {
            self.bases.set(Base { inode, data_version, offset, data });
        }
    }
}

impl Core {
    /// Whether a file's last write, of this length, is to go inline before its sync has come.
    pub(in crate::core) fn precedes_sync(&self, id: InodeId, length_bytes: usize) -> bool {
        let is_early = |inode: &Inode| inode.rhythm.expects_sync() && !inode.is_flushing();
        self.takes_inline(length_bytes) && self.files.get(id).is_some_and(is_early)
    }

    pub(in crate::core::writing) fn takes_inline(&self, length_bytes: usize) -> bool {
        let Inlining { is_on, paused_until, .. } = self.writeback.inlining;
        is_on
            && self.now >= paused_until
            && self.admission.cover.is_ample()
            && length_bytes <= self.settings.inline_bytes_max
    }

    fn takes_first_syncs(&self) -> bool {
        self.writeback.inlining.takes_first_syncs && self.now >= self.writeback.inlining.crowded_until
    }

    /// Whether all unflushed data of a file is dirty, and can travel in a batch.
    pub(in crate::core) fn fits_batch(&self, id: InodeId) -> bool {
        let fits = |inode: &Inode| {
            !inode.is_flushing()
                && (1..=INLINE_EXTENTS_MAX).contains(&inode.dirty_pieces_count())
                && self.takes_inline(inode.dirty_bytes())
        };
        self.writeback.inlining.takes_ordered
            && self.takes_first_syncs()
            && self.outlasts_close(id)
            && self.files.get(id).is_some_and(fits)
    }

    /// The extents of each work, if all of them go inline. That takes room on the disks to spill to, and files that this mount has alone:
    /// a map holds little inline data, and a reader elsewhere would never get all of one version.
    pub(super) fn inline_extents(&self, works: &[Work]) -> Option<Vec<Vec<Extent>>> {
        if !self.takes_inline(works.iter().map(|work| work.bytes).sum()) {
            return None;
        }
        let takes_first = self.takes_first_syncs();
        let extent = |work: &Work| {
            let inode = self.files.get(work.inode).filter(|inode| self.cache.may_hold_back(inode.id))?;
            let is_synced = inode.is_synced_again() || (takes_first && inode.is_synced_first());
            self.writeback
                .inlining
                .extents(&inode.frozen(work.generation).filter(|_| is_synced || inode.rhythm.expects_sync())?.ranges)
        };
        works.iter().map(extent).collect()
    }
}

/// Ranges that adjoin; at least one.
type Run = [(FileOffset, Bytes)];

fn runs(ranges: &FrozenRanges) -> impl DoubleEndedIterator<Item = &Run> {
    ranges.ranges.chunk_by(|(offset, bytes), (next, _)| *offset + bytes.len() as u64 == *next)
}

pub(super) fn extents_of(ranges: &FrozenRanges) -> Vec<Extent> {
    runs(ranges).map(|run| extent_at(run[0].0, run.iter().map(|(_, bytes)| bytes.len()).sum())).collect()
}

fn joined(run: &Run) -> (FileOffset, Bytes) {
    match run {
        [only] => only.clone(),
        _ => (run[0].0, Vec::from_iter(run.iter().map(|(_, bytes)| &bytes[..])).concat().into()),
    }
}

fn extent_at(offset: FileOffset, length_bytes: usize) -> Extent {
    Extent { file_offset: offset.0, length_bytes: length_bytes as u64, ..Extent::default() }
}
