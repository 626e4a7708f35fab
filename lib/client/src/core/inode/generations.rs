//! Generations of written data, and what their changes report.

use crate::core::dirty::FrozenRanges;
use crate::core::effects::OpId;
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
    /// The table places it at the end of the file. Its offsets mean nothing, and nobody sees it before.
    pub(crate) appends: bool,
    /// It was buffered in the leased range of a shared file.
    pub(crate) is_in_range: bool,
    pub(crate) target: Target,
    /// Bytes of quota that its writes were charged.
    pub(crate) charged_bytes: u64,
    /// Its only write, if that is accepted only when the quota has admitted the commit.
    pub(crate) tentative: Option<OpId>,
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
