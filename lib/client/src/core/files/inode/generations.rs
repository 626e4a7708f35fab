//! Generations of written data, and what their changes report.

use crate::core::OpId;
use crate::core::ranges::dirty::FrozenRanges;
use holdfast_common::FileOffset;
use holdfast_proto::classes::Target;
use std::sync::Arc;

/// A generation of written data on its way to the disks.
#[derive(Debug)]
pub(crate) struct Frozen {
    pub(crate) generation: u64,
    pub(crate) ranges: Arc<FrozenRanges>,
    pub(super) bytes: usize,
    /// End of the last range. Each write asks all generations for it.
    pub(super) end: FileOffset,
    pub(crate) mtime_ns: i64,
    pub(crate) kill_suid_sgid: bool,
    pub(crate) is_first_overwrite: bool,
    pub(crate) uid: Option<u32>,
    /// The table places it at the end of the file. Its offsets mean nothing, and nobody sees it before.
    pub(crate) appends: bool,
    /// It was buffered in the leased range of a shared file.
    pub(crate) is_in_range: bool,
    /// It has only pages of a mapping, and no lease. The leader cuts out the bytes that others have changed since they were read.
    pub(crate) is_mapped: bool,
    /// See [`super::Inode::is_unfinished`].
    pub(crate) is_unfinished: bool,
    pub(crate) target: Target,
    /// Bytes of quota that its writes were charged.
    pub(crate) charged_bytes: u64,
    /// Its only write, if that is accepted only when the quota has admitted the commit.
    pub(crate) tentative: Option<OpId>,
}

impl Frozen {
    fn is_continued_by(&self, next: &Self) -> bool {
        let is_plain = |it: &Self| !it.appends && !it.is_in_range && it.tentative.is_none();
        let ascends = next.ranges.ranges.first().is_some_and(|(offset, _)| *offset >= self.end);
        let kind = |it: &Self| (it.target, it.is_mapped, it.is_unfinished);
        is_plain(self) && is_plain(next) && ascends && kind(self) == kind(next)
    }
}

impl super::Inode {
    /// Whether any data that [is mapped](Frozen::is_mapped) is not committed.
    pub(crate) fn has_mapped_data(&self) -> bool {
        (self.is_dirty_mapped && !self.dirty.is_empty()) || self.flushing.iter().any(|frozen| frozen.is_mapped)
    }

    /// Makes the second oldest generation a part of the oldest, if it continues that. Not if anybody waits for the oldest alone:
    /// that may be a truncation, which later data must not precede (R9).
    pub(crate) fn merge_into_oldest(&mut self, generation: u64) -> bool {
        let continues = |next: &Frozen| {
            next.generation == generation && next.uid == self.flushing[0].uid && self.flushing[0].is_continued_by(next)
        };
        if !self.flushing.get(1).is_some_and(continues)
            || self.waiters.iter().any(|(through, _)| *through <= generation)
        {
            return false;
        }
        let (Some(next), Some(oldest)) = (self.flushing.remove(1), self.flushing.front_mut()) else { return false };
        Arc::make_mut(&mut oldest.ranges).ranges.extend_from_slice(&next.ranges.ranges);
        (oldest.end, oldest.mtime_ns) = (next.end, next.mtime_ns);
        oldest.bytes += next.bytes;
        oldest.charged_bytes += next.charged_bytes;
        oldest.kill_suid_sgid |= next.kill_suid_sgid;
        oldest.is_first_overwrite |= next.is_first_overwrite;
        true
    }
}

/// Part of the dirty data that is to be flushed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Freeze {
    /// Only data that fills chunks.
    FullChunks,
    All,
}

/// Waits for generations to end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Waiter {
    Op(OpId),
    /// So many handles that were closed: the table is told only when nothing needs the inode any more.
    Releases(usize),
}

/// Change of the dirty map by a write.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Written {
    pub(crate) replaced_bytes: usize,
    pub(crate) dirty_bytes: usize,
    pub(crate) pieces_count: usize,
    /// The inode had nothing dirty before.
    pub(crate) first: bool,
}

/// Data that was given up.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Dropped {
    pub(crate) bytes: usize,
    pub(crate) charged_bytes: u64,
}
