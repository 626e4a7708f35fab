//! Decides whether a write may stay in memory, and under which lease (decisions 21 and 22).
//!
//! Another mount's commit may wait for the data of a leased range. That data must therefore never wait for another mount: it is
//! flushed in a lane of its own, and never follows a write-through or a change of its file.

use super::Core;
use super::inode::{Freeze, Inode};
use super::sabotage::Sabotage;
use crate::WriteAt;
use holdfast_common::{InodeId, Rights};
use holdfast_proto::lease::ByteRange;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Buffering {
    /// This mount has the file to itself.
    Exclusive,
    /// The write lies in this mount's range of a shared file.
    Range,
    /// The table gives no leases.
    Unleased,
    /// The write is committed before it returns.
    Through,
}

impl Core {
    pub(super) fn buffering(&self, inode: &Inode, at: WriteAt, length_bytes: usize) -> Buffering {
        let start = inode.offset_of(at).0;
        // Only the holder of the last range knows where the file ends.
        let end = if matches!(at, WriteAt::End { .. }) { u64::MAX } else { start.saturating_add(length_bytes as u64) };
        if self.cache.may_hold_back(inode.id) && !inode.is_appending() {
            Buffering::Exclusive
        } else if self.cache.may_hold_range(inode.id, ByteRange { start, end })
            && inode.is_all_in_range()
            && !self.files.has_changes(inode.id)
        {
            Buffering::Range
        } else if !self.watching.is_on || self.settings.sabotage == Sabotage::UnleasedWritesHeld {
            Buffering::Unleased
        } else {
            Buffering::Through
        }
    }

    /// Whether a recall may have dropped a page under the write that is being buffered; see [`crate::kernel::Invalidation::Overwritten`].
    pub(super) fn take_lost_pages(&mut self, inode: InodeId) -> bool {
        self.cache.lease(inode).is_some_and(|lease| std::mem::take(&mut lease.has_lost_pages))
            || self.watching.is_recalled(inode)
    }

    /// Stops buffering in a file's range. Returns the generation below which all must end before the range is released.
    pub(super) fn yield_range(&mut self, inode: InodeId, stamp: u64) -> u64 {
        self.cache.keep(inode, Rights::all(), stamp);
        self.cache.lease(inode).into_iter().for_each(|lease| lease.is_yielding_range = true);
        self.flush_range(inode)
    }

    /// Starts to flush what is buffered in a file's range. Returns one past its last generation, or 0 if there is none.
    pub(super) fn flush_range(&mut self, id: InodeId) -> u64 {
        if self.files.get(id).is_some_and(|inode| inode.is_dirty_in_range) {
            self.freeze(id, Freeze::All);
            self.writeback.expedite(id);
        }
        self.files.get(id).map_or(0, Inode::in_range_through)
    }
}
