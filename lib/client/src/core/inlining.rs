//! Small synced writes that ride in their commit, past the datanodes (decision 18).

use super::deltas::{Base, Bases};
use super::dirty::FrozenRanges;
use super::inode::Inode;
use super::sabotage::Sabotage;
use super::time::Moment;
use super::writeback::Work;
use super::{Core, Settings};
use bytes::Bytes;
use holdfast_common::{FileOffset, InodeId};
use holdfast_proto::meta::{Extent, Inline, ReadResponse};
use std::time::Duration;

/// Time for which nothing is sent inline after the table had no room. Each refusal costs a writer a pause.
const REFUSED_PAUSE: Duration = Duration::from_secs(10);
/// Time for which first syncs go to the datanodes after the table was crowded. A spill takes less.
const CROWDED_PAUSE: Duration = Duration::from_secs(1);

/// The table's readiness for inline data, and the last that it took.
#[derive(Debug, Default)]
pub(super) struct Inlining {
    /// Its feature level has it.
    pub(super) is_on: bool,
    /// A file's first sync may go inline too, and in the batch that creates the file.
    pub(super) takes_first_syncs: bool,
    paused_until: Moment,
    crowded_until: Moment,
    pub(super) bases: Bases,
}

impl Inlining {
    /// Takes the leader's description of the table.
    pub(super) fn follow(&mut self, response: &ReadResponse, settings: &Settings) {
        let seals = response.takes_first_syncs && settings.wants_inline;
        self.is_on |= if settings.encrypts { seals } else { response.takes_inline };
        self.takes_first_syncs = response.takes_first_syncs && (response.is_replicated || settings.wants_inline);
    }

    pub(super) fn crowded(&mut self, now: Moment) {
        self.crowded_until = now + CROWDED_PAUSE;
    }

    pub(super) fn refused(&mut self, now: Moment) {
        self.paused_until = now + REFUSED_PAUSE;
    }
}

impl Core {
    /// Whether a file's last write, of this length, is to go inline before its sync has come.
    pub(super) fn precedes_sync(&self, id: InodeId, length_bytes: usize) -> bool {
        self.takes_inline(length_bytes) && self.files.get(id).is_some_and(|inode| inode.rhythm.expects_sync())
    }

    fn takes_inline(&self, length_bytes: usize) -> bool {
        let is_taken = self.inlining.is_on && self.now >= self.inlining.paused_until && self.cover.is_ample();
        is_taken && length_bytes <= self.settings.inline_bytes_max
    }

    /// The only extent of each work, if all of them go inline. That takes room on the disks to spill to, and files that this mount has alone:
    /// a map holds little inline data, and a reader elsewhere would never get all of one version.
    pub(super) fn inline_extents(&self, works: &[Work]) -> Option<Vec<Extent>> {
        if !self.takes_inline(works.iter().map(|work| work.bytes).sum()) {
            return None;
        }
        let takes_first = self.inlining.takes_first_syncs && self.now >= self.inlining.crowded_until;
        let extent = |work: &Work| {
            let inode = self
                .files
                .get(work.inode)
                .filter(|inode| {
                    inode.is_synced_again() || inode.rhythm.expects_sync() || (takes_first && inode.is_synced_first())
                })
                .filter(|inode| self.cache.may_hold_back(inode.id))?;
            only_extent(&inode.frozen(work.generation)?.ranges)
        };
        works.iter().map(extent).collect()
    }

    /// Extent and data for the commit of a generation that goes inline. No other commit or change of its file may be under way.
    pub(super) fn inline_of(&self, inode: &Inode, ranges: &FrozenRanges) -> (Extent, Inline) {
        let (offset, data) = joined(ranges);
        let sent = self.base_of(inode).and_then(|base| base.delta(offset, &data)).unwrap_or(0..data.len());
        let (file_offset, length_bytes) = (offset.0 + sent.start as u64, sent.len() as u64);
        (Extent { file_offset, length_bytes, ..Extent::default() }, Inline::of(data.slice(sent)))
    }

    /// The base of a file, if nothing has changed the file since. The lease keeps other mounts away until the commit is answered.
    fn base_of(&self, inode: &Inode) -> Option<&Base> {
        let base = self.inlining.bases.get(inode.id)?;
        let is_current = base.data_version == inode.attributes().data_version && !inode.is_doubtful();
        let is_current = is_current || self.settings.sabotage == Sabotage::OlderBasesBelieved;
        (is_current && self.cache.may_hold_back(inode.id) && !inode.is_appending()).then_some(base)
    }

    /// The table has taken a generation inline, which has not ended here yet.
    pub(super) fn note_inlined(&mut self, work: &Work, data_version: u64) {
        // Files that are synced once would displace the bases of logs. A delta would reveal which bytes of a sealed page have changed.
        let inode = self.files.get(work.inode).filter(|_| work.generation > 0 && !self.settings.encrypts);
        let frozen = inode.and_then(|inode| inode.frozen(work.generation));
        // An append has landed where the table put it.
        if let Some(frozen) = frozen.filter(|frozen| !frozen.appends) {
            let (offset, data) = joined(&frozen.ranges);
            self.inlining.bases.set(Base { inode: work.inode, data_version, offset, data });
        }
    }
}

/// `None` unless the ranges adjoin.
fn only_extent(ranges: &FrozenRanges) -> Option<Extent> {
    let (start, length_bytes) = (ranges.ranges.first()?.0, ranges.bytes() as u64);
    (start + length_bytes == ranges.end()).then(|| Extent { file_offset: start.0, length_bytes, ..Extent::default() })
}

/// Start and bytes of ranges that adjoin.
fn joined(ranges: &FrozenRanges) -> (FileOffset, Bytes) {
    if let [only] = &ranges.ranges[..] {
        return only.clone();
    }
    let data = ranges.ranges.iter().map(|(_, bytes)| &bytes[..]).collect::<Vec<_>>().concat();
    (FileOffset(ranges.end().0 - data.len() as u64), data.into())
}
