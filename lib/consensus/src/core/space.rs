//! Decides when a snapshot is worth writing for the space that it frees, and when a failed one is tried again (R29). Pure.

use super::GroupCore;
use crate::config::ELECTION_TICKS;

/// Ticks after a failed snapshot until the next attempt. They double with each failure.
const PAUSE_TICKS: usize = 3 * ELECTION_TICKS;
/// So the longest pause is about six minutes.
const DOUBLINGS_MAX: u32 = 7;
/// Once the disk has room, a pause has only one further tick for this many bytes that an attempt writes.
const PAUSE_TICK_BYTES: u64 = 512 << 10;
/// A snapshot is written for its space if it frees one part in this many.
const WORTHWHILE_PARTS: u64 = 8;
/// On a full disk, one part in this many of the snapshot interval is enough: 4 MiB.
const URGENT_PARTS: u64 = 16;
/// Less than one part in this many of that interval is never worth it: 64 KiB.
const NEGLIGIBLE_PARTS: u64 = 1024;

/// The free space of a node's disks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Space {
    #[default]
    Ample,
    /// Free space is low, so the replica deletes data that it does not need.
    Low,
    /// In addition, only commands that free something are proposed.
    Tight,
}

/// The [size](crate::StateMachine::size_bytes) of a state while some commands were applied.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sizes {
    peak_bytes: u64,
    last_bytes: u64,
}

impl Sizes {
    pub(crate) fn at(bytes: u64) -> Self {
        Self { peak_bytes: bytes, last_bytes: bytes }
    }

    pub(crate) fn then(self, bytes: u64) -> Self {
        Self { peak_bytes: self.peak_bytes.max(bytes), last_bytes: bytes }
    }
}

/// The changes of a state since its snapshot. A restart rebuilds them by applying the log.
#[derive(Debug, Default)]
pub(super) struct Footprint {
    size_bytes: u64,
    /// The largest size since the current snapshot.
    peak_bytes: u64,
    /// The largest size since the last attempt to write one.
    recent_peak_bytes: u64,
    /// Attempts that have failed in a row.
    failures_count: u32,
}

impl Footprint {
    pub(super) fn frozen(&mut self) {
        self.recent_peak_bytes = self.size_bytes;
    }

    /// Takes the outcome of an attempt, and returns the ticks to wait before the next.
    pub(super) fn written(&mut self, ok: bool) -> usize {
        if ok {
            (self.peak_bytes, self.failures_count) = (self.recent_peak_bytes, 0);
            return 0;
        }
        self.failures_count = self.failures_count.saturating_add(1);
        PAUSE_TICKS << (self.failures_count - 1).min(DOUBLINGS_MAX)
    }

    /// The leader's snapshot has replaced the state.
    pub(super) fn installed(&mut self) {
        *self = Self { failures_count: self.failures_count, ..Self::default() };
    }

    fn shrunk_bytes(&self) -> u64 {
        self.peak_bytes - self.size_bytes
    }

    /// Whether an attempt would write much less than the last one.
    fn has_shrunk_again(&self) -> bool {
        self.recent_peak_bytes - self.size_bytes > self.recent_peak_bytes / WORTHWHILE_PARTS
    }
}

impl<P, R> GroupCore<P, R> {
    pub(crate) fn note_sizes(&mut self, sizes: Sizes) {
        let footprint = &mut self.footprint;
        footprint.size_bytes = sizes.last_bytes;
        footprint.peak_bytes = footprint.peak_bytes.max(sizes.peak_bytes);
        footprint.recent_peak_bytes = footprint.recent_peak_bytes.max(sizes.peak_bytes);
    }

    pub(super) fn has_failed_snapshot(&self) -> bool {
        self.footprint.failures_count > 0
    }

    /// The disk space that dropping this replica would free.
    pub(crate) fn occupied_bytes(&self) -> u64 {
        self.snapshot_bytes() + self.mark().dead_bytes
    }

    /// Whether a full snapshot is due, because this node or a follower needs the space that it would free.
    pub(super) fn frees_space(&self, space: Space) -> bool {
        let is_needed = space >= Space::Low || self.is_snapshot_refused();
        if !is_needed || (self.freeze_pause_ticks > 0 && !self.footprint.has_shrunk_again()) {
            return false;
        }
        let (mark, interval_bytes) = (self.mark(), self.options.snapshot_log_bytes);
        let shrunk_bytes = if self.applied > mark.index { self.footprint.shrunk_bytes() } else { 0 };
        let whole_bytes = mark.bytes.max(self.footprint.peak_bytes);
        let least_bytes = (whole_bytes / WORTHWHILE_PARTS).max(interval_bytes / NEGLIGIBLE_PARTS);
        shrunk_bytes + mark.dead_bytes > least_bytes
            || (space == Space::Tight && shrunk_bytes > interval_bytes / URGENT_PARTS)
    }

    /// The disk has room, so a lack of it is no reason to wait.
    pub(super) fn shorten_pause(&mut self) {
        let size_ticks = usize::try_from(self.mark().cost_bytes() / PAUSE_TICK_BYTES).unwrap_or(usize::MAX);
        self.freeze_pause_ticks = self.freeze_pause_ticks.min(PAUSE_TICKS.saturating_add(size_ticks));
    }
}
