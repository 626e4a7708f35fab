//! The free space of a node as its groups see it, and the replicas that it keeps from catching up (R29). Pure.

use holdfast_common::{LogIndex, RaftGroupId};

use super::{CARRY_BYTES_MAX, NodeCore};
use crate::core::space::{Sizes, Space};
use crate::core::transfers::TRANSFER_PAUSE_TICKS_MAX;
use crate::shortfall::Shortfall;

/// A refusal is forgotten if the leader does not try again within this time.
const REFUSAL_TICKS: usize = 2 * TRANSFER_PAUSE_TICKS_MAX;
/// Refusals after which a replica asks to be replaced. They take about 15 s, in which both nodes free what they can.
const REFUSALS_MAX: u32 = 6;
/// A new replica needs room for its log too: one part in this many of the snapshot.
const LOG_PARTS: u64 = 8;
/// The part of the default snapshot interval that [`CARRY_BYTES_MAX`] is.
const CARRIED_PARTS: u64 = 256;

/// The last snapshot that a replica has refused.
pub(super) struct Refusal {
    shortfall: Shortfall,
    /// The refusal is over when this changes.
    applied: LogIndex,
    ticks: usize,
    /// Lasting ones in a row.
    count: u32,
    /// The snapshot would fit in the place of this replica.
    would_fit: bool,
}

impl<P, R> NodeCore<P, R> {
    pub(crate) fn set_space(&mut self, space: Space) {
        if space > self.space {
            // Sleeping groups may have something to free too.
            self.stirred.extend(self.groups.loaded().map(|(group, _)| group));
        }
        self.space = space;
    }

    /// Whether only what frees is proposed.
    pub(crate) fn is_tight(&self) -> bool {
        self.space == Space::Tight
    }

    /// While the log is exhausted, followers take no entries. A write that waits for space would hold up all groups, and with them
    /// everything that frees space.
    pub(crate) fn set_exhausted(&mut self, is_exhausted: bool) {
        self.is_exhausted = is_exhausted;
    }

    /// A disk that is short of space has no room for copies that are large for its log.
    pub(super) fn carry_bytes_max(&self) -> u64 {
        match self.space {
            Space::Ample => CARRY_BYTES_MAX,
            Space::Low | Space::Tight => CARRY_BYTES_MAX.min(self.options.snapshot_log_bytes / CARRIED_PARTS),
        }
    }

    pub(crate) fn note_sizes(&mut self, group: RaftGroupId, sizes: Sizes) {
        self.with(group, |core, _, _| core.note_sizes(sizes));
        self.stirred.extend((self.space >= Space::Low).then_some(group));
    }

    /// The leader has offered a snapshot, which was refused if there is a shortfall.
    pub(super) fn snapshot_offered(&mut self, group: RaftGroupId, shortfall: Option<Shortfall>) {
        let Some(shortfall) = shortfall else {
            self.refusals.entry(group).and_modify(|refusal| refusal.count = 0);
            return;
        };
        let Some(core) = self.groups.load(group) else { return };
        let count = self.refusals.get(&group).map_or(0, |it| it.count).saturating_add(shortfall.is_lasting.into());
        let needed_bytes = shortfall.needed_bytes.saturating_add(shortfall.needed_bytes / LOG_PARTS);
        let would_fit = shortfall.is_lasting && needed_bytes <= shortfall.room_bytes + core.occupied_bytes();
        let applied = core.status().applied;
        self.refusals.insert(group, Refusal { shortfall, applied, ticks: REFUSAL_TICKS, count, would_fit });
    }

    /// Once a tick. Returns a shortfall that still keeps a replica behind.
    pub(crate) fn tend_refusals(&mut self) -> Option<Shortfall> {
        self.refusals.retain(|group, refusal| {
            refusal.ticks -= 1;
            refusal.ticks > 0 && self.groups.status(*group).is_some_and(|(it, _)| it.applied == refusal.applied)
        });
        self.refusals.values().next().map(|refusal| refusal.shortfall)
    }

    pub(super) fn is_cramped(&self, group: RaftGroupId) -> bool {
        self.refusals.get(&group).is_some_and(|refusal| refusal.would_fit && refusal.count >= REFUSALS_MAX)
    }
}
