//! When the next survey is due, and how much space a pass may take.
//!
//! On full disks repacking lives on the datanodes' reserve. Each pass frees more than it took, but only once the old chunks are deleted. So
//! running out of space is no failure: it begins a *recovery*, in which passes follow each other at once, and resume as soon as space is back.

use crate::core::patience::Patience;
use crate::core::view::View;
use holdfast_common::Backoff;
use holdfast_common::limits::CHUNK_BYTES_MAX;
use holdfast_table::Fill;
use std::ops::RangeInclusive;

/// Part of the volume's shards that a pass may rewrite although clients have no space left, and its bounds. A pass must fit into the
/// datanodes' reserve: one that ends halfway may have emptied no chunk.
const RESERVE_PART: u64 = 128;
const RESERVE_BYTES: RangeInclusive<u64> = 16 << 20..=512 << 20;
/// A pause ends when waste has grown by this part of what is stored.
const NEW_WASTE_PART: u64 = 50;
/// First pause for lack of space, as a part of the floor's interval: by then the chunks that the pass freed are deleted.
const NO_SPACE_PART: u64 = 5;
/// Longest pause after passes that failed for other reasons, in intervals of the floor.
const FAILED_INTERVALS_MAX: u64 = 64;

/// How a pass ended.
#[derive(Clone, Copy, Debug)]
pub(super) struct Outcome {
    pub(super) has_repacked: bool,
    /// A disk refused a shard for lack of space.
    pub(super) is_out_of_space: bool,
    /// There were more sparse chunks than it could take.
    pub(super) is_partial: bool,
}

#[derive(Debug, Default)]
pub(super) struct Pacing {
    pub(super) next_survey_ms: u64,
    is_recovering: bool,
    failed_pauses: Option<Backoff>,
    no_space_pauses: Option<Backoff>,
    /// During a pause: the least waste, and the least free space, seen in it.
    lowest: Option<(u64, u64)>,
}

/// Bytes of data that clients can still write in a layout.
pub(super) fn left_bytes(view: &impl View, layout: u32) -> u64 {
    view.known(|known| known.available_in(view.volume(), layout))
        .unwrap_or_else(|| view.table(|table| view.on_disks_bytes(table)))
}

/// Bytes of shards that a pass may write. `left_bytes` is what clients can still write.
pub(super) fn room_bytes(whole: &Fill, left_bytes: u64) -> u64 {
    (left_bytes / 2).max((whole.stored_bytes / RESERVE_PART).clamp(*RESERVE_BYTES.start(), *RESERVE_BYTES.end()))
}

/// Whether the disks have space for a few chunks at most.
pub(super) fn is_full(left_bytes: u64) -> bool {
    left_bytes < 8 * u64::from(CHUNK_BYTES_MAX)
}

impl Pacing {
    pub(super) fn is_recovering(&self) -> bool {
        self.is_recovering
    }

    /// Whether it waits after a pass that failed.
    pub(super) fn is_paused(&self) -> bool {
        self.lowest.is_some()
    }

    /// Ends a pause if another attempt may do better: much more is sparse now, or space has come back. True if it did.
    pub(super) fn observe(&mut self, now_ms: u64, whole: &Fill, left_bytes: u64) -> bool {
        let Some((lowest_waste, lowest_left)) = self.lowest else { return false };
        let waste_bytes = whole.stored_bytes.saturating_sub(whole.needed_bytes);
        let has_more_waste = waste_bytes.saturating_sub(lowest_waste) > whole.stored_bytes / NEW_WASTE_PART;
        let has_space = self.is_recovering && left_bytes.saturating_sub(lowest_left) >= CHUNK_BYTES_MAX.into();
        let ends = has_more_waste || has_space;
        self.lowest = (!ends).then_some((lowest_waste.min(waste_bytes), lowest_left.min(left_bytes)));
        if ends {
            // Attempts during a long removal must not lengthen the pause that follows it.
            (self.next_survey_ms, self.no_space_pauses) = (now_ms, None);
        }
        ends
    }

    /// A survey has ended, with or without chunks to repack.
    pub(super) fn surveyed(&mut self, next_survey_ms: u64, has_chosen: bool, left_bytes: u64) {
        (self.next_survey_ms, self.lowest) = (next_survey_ms, None);
        self.is_recovering = has_chosen && (self.is_recovering || is_full(left_bytes));
    }

    /// A pass has ended. True if the next one is to follow at once.
    pub(super) fn ended(&mut self, now_ms: u64, outcome: Outcome, patience: &Patience) -> bool {
        let interval_ms = patience.raise_interval_ms;
        self.is_recovering = outcome.is_out_of_space || (self.is_recovering && outcome.is_partial);
        if outcome.has_repacked {
            (self.failed_pauses, self.no_space_pauses) = (None, None);
        }
        let pauses = if outcome.is_out_of_space {
            self.no_space_pauses.get_or_insert_with(|| Backoff::from_ms(interval_ms / NO_SPACE_PART, interval_ms))
        } else if outcome.has_repacked {
            if self.is_recovering {
                self.next_survey_ms = now_ms;
            }
            return self.is_recovering;
        } else {
            self.failed_pauses.get_or_insert_with(|| Backoff::from_ms(interval_ms, interval_ms * FAILED_INTERVALS_MAX))
        };
        (self.next_survey_ms, self.lowest) = (now_ms + pauses.next_ms(), Some((u64::MAX, u64::MAX)));
        false
    }
}
