//! Sums and bounds of the loads that `holdfast top` shows (decision 42).

use std::cmp::Reverse;

use crate::activity::{Counts, Load, Spot};

/// The most loads in a client's report.
pub const REPORTED_MAX: usize = 9;
/// The most spots of a load.
pub const SPOTS_MAX: usize = 16;
/// The longest path of a spot, and the longest encoding of a source.
pub const TEXT_BYTES_MAX: usize = 256;
/// So many bytes weigh as much as an operation.
const OPERATION_BYTES: u64 = 64 << 10;

impl Counts {
    /// The sum of both.
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        Self {
            operations_count: self.operations_count.saturating_add(other.operations_count),
            read_bytes: self.read_bytes.saturating_add(other.read_bytes),
            written_bytes: self.written_bytes.saturating_add(other.written_bytes),
            busy_us: self.busy_us.saturating_add(other.busy_us),
        }
    }

    /// One measure of operations and bytes, by which loads are ranked.
    #[must_use]
    pub fn weight(self) -> u64 {
        self.operations_count.saturating_add(self.read_bytes.saturating_add(self.written_bytes) / OPERATION_BYTES)
    }

    /// The mean duration of an operation.
    #[must_use]
    pub fn latency_us(self) -> u64 {
        self.busy_us / self.operations_count.max(1)
    }
}

impl Load {
    /// The sum of its spots.
    #[must_use]
    pub fn counts(&self) -> Counts {
        self.spots.iter().filter_map(|it| it.counts).fold(Counts::default(), Counts::and)
    }

    /// Replaces its spots by their sum.
    pub fn forget_spots(&mut self) {
        self.spots = vec![Spot { counts: Some(self.counts()), ..Spot::default() }];
    }
}

/// Sorts loads, the heaviest first. If there are more than `count_max`, the last one has no source, and is the sum of the lightest.
pub fn keep_heaviest(loads: &mut Vec<Load>, count_max: usize) {
    loads.sort_by_cached_key(|it| Reverse(it.counts().weight()));
    if loads.len() > count_max {
        let spots = loads.drain(count_max - 1..).flat_map(|it| it.spots).collect();
        loads.push_mut(Load { spots, ..Load::default() }).forget_spots();
    }
}

/// The directory at a path, or the nearest one above it whose path a spot may have.
#[must_use]
pub fn shortened(path: &[u8]) -> &[u8] {
    match path.get(..=TEXT_BYTES_MAX) {
        Some(start) => parent_of(start),
        None => path,
    }
}

/// The path up to its last slash.
#[must_use]
pub fn parent_of(path: &[u8]) -> &[u8] {
    &path[..path.iter().rposition(|byte| *byte == b'/').unwrap_or(0)]
}
