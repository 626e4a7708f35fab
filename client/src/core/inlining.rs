//! Small synced writes that ride in their commit, past the datanodes (decision 31).

use super::Core;
use super::dirty::FrozenRanges;
use super::time::Moment;
use super::writeback::Work;
use holdfast_proto::meta::{Extent, Inline};
use std::time::Duration;

/// Time for which nothing is sent inline after the table had no room. Each refusal costs a writer a pause.
const REFUSED_PAUSE: Duration = Duration::from_secs(10);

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

impl Core {
    /// The only extent of each work, if all of them go inline. That takes room on the disks to spill to, and files that this mount has alone:
    /// a map holds little inline data, and a reader elsewhere would never get all of one version.
    pub(super) fn inline_extents(&self, works: &[Work]) -> Option<Vec<Extent>> {
        let is_taken = self.inlining.is_on && self.now >= self.inlining.paused_until && self.cover.is_ample();
        if !is_taken || works.iter().map(|work| work.bytes).sum::<usize>() > self.settings.inline_bytes_max {
            return None;
        }
        let extent = |work: &Work| {
            let inode = self
                .files
                .get(work.inode)
                .filter(|inode| inode.is_synced_again() && self.cache.may_hold_back(inode.id))?;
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
