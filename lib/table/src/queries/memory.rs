//! How much memory a table takes, and which operations a metanode still proposes when its tables take too much.

use crate::Table;
use crate::kinds::{frees, is_leader_only};
use holdfast_proto::meta::mutation::Op;

/// Resident memory for 100 bytes of packed records: spare room in leaves, branches, and the allocator's headers and holes.
/// The example `large_table` prints the estimate beside the measurement.
const RESIDENT_PERCENT: u64 = 125;
/// A session with a few replies, or a block group with its slots.
const PLAIN_RECORD_BYTES: u64 = 1024;

impl Table {
    /// An estimate of the resident memory, in constant time. It depends on the contents alone, so it is the same on every replica
    /// and after a restart, and falls as soon as records are deleted.
    #[must_use]
    pub fn memory_bytes(&self) -> u64 {
        let past = self.trash.bytes() + self.snapshots.versions().bytes() + self.snapshots.past_extents().bytes();
        let files = self.namespace.bytes() + self.locks.bytes() + self.events.encoded().bytes();
        let packed_bytes = (files + self.extents.bytes() + self.chunks.bytes() + past) as u64;
        let plain_count = (self.sessions.len() + self.chunks.groups().index().len() + self.quotas.len()) as u64
            + self.snapshots.count();
        packed_bytes * RESIDENT_PERCENT / 100 + plain_count * PLAIN_RECORD_BYTES + self.chunks.inline_bytes()
    }
}

/// The memory of a metanode's tables, relative to its limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pressure {
    /// Below the limit.
    Normal,
    /// At the limit: no new files, names or attributes.
    Full,
    /// A quarter above it: no new data either.
    Overrun,
}

impl Pressure {
    /// Classifies the memory in use.
    pub fn of(used_bytes: u64, limit_bytes: u64) -> Self {
        match used_bytes.checked_sub(limit_bytes) {
            None => Self::Normal,
            Some(excess_bytes) if excess_bytes < limit_bytes / 4 => Self::Full,
            Some(_) => Self::Overrun,
        }
    }

    /// Whether the leader proposes this. Apply never asks: replicas have different limits, and different other tables.
    pub fn admits(self, op: &Op) -> bool {
        match op {
            // Mounts need chunk ids for data that write(2) has already accepted, so these are refused last.
            Op::ReserveChunks(_) | Op::ReserveQuota(_) if self == Self::Full => true,
            // A table that reached the limit must be restorable under that limit.
            Op::Import(_) => true,
            _ => self == Self::Normal || frees(op) || is_leader_only(op),
        }
    }
}
