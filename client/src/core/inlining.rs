//! Small synced writes that ride in their commit, past the datanodes (decision 31).

use super::Core;
use super::dirty::FrozenRanges;
use super::time::Moment;
use super::writeback::Work;
use holdfast_common::InodeId;
use holdfast_proto::meta::{Extent, Inline};
use std::time::Duration;

/// Time for which nothing is sent inline after the table had no room. Each refusal costs a writer a pause.
const REFUSED_PAUSE: Duration = Duration::from_secs(10);
/// Syncs in a row of one write each, after which the next is expected too. A wrong guess costs one more commit.
const LONE_SYNCS_MIN: u8 = 3;

/// The table's readiness for inline data.
#[derive(Debug, Default)]
pub(super) struct Inlining {
    /// Its feature level has it.
    pub(super) is_on: bool,
    paused_until: Moment,
}

impl Inlining {
    pub(super) fn refused(&mut self, now: Moment) {
        self.paused_until = now + REFUSED_PAUSE;
    }
}

/// Order of a file's writes and syncs. A database syncs each write to its log, so the commit need not wait to be asked for.
#[derive(Debug, Default)]
pub(crate) struct Rhythm {
    /// Since the last sync.
    writes_count: u8,
    /// Syncs in a row that followed a single write.
    lone_syncs_count: u8,
}

impl Rhythm {
    pub(super) fn note_write(&mut self) {
        self.writes_count = self.writes_count.saturating_add(1);
    }

    pub(super) fn note_sync(&mut self) {
        match std::mem::take(&mut self.writes_count) {
            0 => {}
            1 => self.lone_syncs_count = self.lone_syncs_count.saturating_add(1),
            _ => self.lone_syncs_count = 0,
        }
    }

    fn expects_sync(&self) -> bool {
        self.writes_count == 1 && self.lone_syncs_count >= LONE_SYNCS_MIN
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
        let extent = |work: &Work| {
            let inode = self
                .files
                .get(work.inode)
                .filter(|inode| inode.is_synced_again() || inode.rhythm.expects_sync())
                .filter(|inode| self.cache.may_hold_back(inode.id))?;
            only_extent(&inode.frozen(work.generation)?.ranges)
        };
        works.iter().map(extent).collect()
    }
}

/// `None` unless the ranges adjoin.
fn only_extent(ranges: &FrozenRanges) -> Option<Extent> {
    let (start, length_bytes) = (ranges.ranges.first()?.0, ranges.bytes() as u64);
    (start + length_bytes == ranges.end()).then(|| Extent { file_offset: start.0, length_bytes, ..Extent::default() })
}

pub(super) fn inline_of(ranges: &FrozenRanges) -> Inline {
    let pieces: Vec<&[u8]> = ranges.ranges.iter().map(|(_, bytes)| &bytes[..]).collect();
    Inline::of(pieces.concat().into())
}
