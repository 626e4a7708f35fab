//! Keeps an unreachable storage class from stalling writes to the others (decision 17). Pure.
//!
//! Unflushed data is in *lanes*, one for each layout. A file keeps its lane until all its data is flushed, even if its class changes:
//! its generations commit in order, so jobs of two lanes could otherwise wait for each other.

use super::Core;
use super::effects::OpId;
use super::inode::Inode;
use super::operations::State;
use super::pending::{PendingWrite, Share, Space};
use std::collections::BTreeMap;

/// A lane leaves free one part in so many of the memory that it uses.
const HEADROOM_DIVISOR: usize = 3;

#[derive(Debug, Default)]
struct Lane {
    bytes: usize,
    /// A chunk found too few usable disks, and none has been written since.
    is_stalled: bool,
}

/// The lanes that have unflushed data.
#[derive(Debug, Default)]
pub(super) struct Lanes(BTreeMap<u32, Lane>);

impl Lanes {
    pub(super) fn add(&mut self, lane: u32, bytes: usize) {
        self.0.entry(lane).or_default().bytes += bytes;
    }

    pub(super) fn remove(&mut self, lane: u32, bytes: usize) {
        self.0.entry(lane).and_modify(|lane| lane.bytes = lane.bytes.saturating_sub(bytes));
        self.0.retain(|_, lane| lane.bytes > 0);
    }

    pub(super) fn set_stalled(&mut self, lane: u32, is_stalled: bool) {
        self.0.entry(lane).and_modify(|lane| lane.is_stalled = is_stalled);
    }

    pub(super) fn is_stalled(&self, lane: u32) -> bool {
        self.0.get(&lane).is_some_and(|lane| lane.is_stalled)
    }

    /// The unflushed bytes of the lanes that are not stalled.
    pub(super) fn moving_bytes(&self) -> usize {
        self.0.values().filter(|lane| !lane.is_stalled).map(|lane| lane.bytes).sum()
    }

    fn bytes(&self, lane: u32) -> usize {
        self.0.get(&lane).map_or(0, |lane| lane.bytes)
    }

    fn has_stalled(&self) -> bool {
        self.0.values().any(|lane| lane.is_stalled)
    }
}

impl Core {
    pub(super) fn has_lanes(&self) -> bool {
        self.storage.layouts.len() > 1
    }

    fn lane_of(&self, write: &PendingWrite) -> u32 {
        let kept = self.files.of_handle(write.handle).and_then(Inode::kept_lane);
        kept.unwrap_or_else(|| self.target_of(write.handle).map_or(0, |target| target.layout))
    }

    pub(super) fn is_stalled(&self, write: &PendingWrite) -> bool {
        self.lanes.has_stalled() && self.lanes.is_stalled(self.lane_of(write))
    }

    /// Whether there is memory for a write. One that is larger than the free memory waits only for data that can be flushed.
    pub(super) fn has_memory_for(&self, write: &PendingWrite) -> bool {
        let headroom = if self.has_lanes() { self.lanes.bytes(self.lane_of(write)) / HEADROOM_DIVISOR } else { 0 };
        self.memory.fits(write.data.len() + headroom) || (self.lanes.moving_bytes() == 0 && !self.is_stalled(write))
    }

    pub(super) fn waiting_write(&self, op: OpId) -> Option<&PendingWrite> {
        let State::Writing(write) = &self.operations.get(&op)?.state else { return None };
        Some(write)
    }

    /// Moves the first write of another lane ahead of stalled ones. A write that has asked for space or quota keeps its place.
    pub(super) fn pass_stalled_writers(&mut self) {
        let Some(first) = self.writers.front().and_then(|op| self.waiting_write(*op)) else { return };
        let is_moving = |op: &OpId| self.waiting_write(*op).is_some_and(|write| !self.is_stalled(write));
        if self.is_stalled(first)
            && (first.space, first.share) == (Space::Fresh, Share::Fresh)
            && let Some(at) = self.writers.iter().position(is_moving)
            && let Some(op) = self.writers.remove(at)
        {
            self.writers.push_front(op);
        }
    }
}
