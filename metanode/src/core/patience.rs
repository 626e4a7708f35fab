//! Waits of the leader's collecting (R4), in milliseconds. Simulations wait less, in the same order.

use holdfast_common::limits::{COMMIT_EXTENTS_MAX, REQUEST_DEADLINE_MS, SESSION_LIMIT_S};

/// First pause after a disk failed.
pub(crate) const PAUSE_MS_MIN: u64 = 1_000;

/// Pace of the sweep, the collector and the healer. The default is what real metanodes have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Patience {
    /// Longest time that any request is believed to be under way.
    pub request_deadline_ms: u64,
    /// Shortest time between two raises of the floor: each time all disks list their new shards.
    pub raise_interval_ms: u64,
    /// Time between two notes of how far chunk ids have come.
    pub mark_interval_ms: u64,
    /// Longest pause before a disk that failed is asked again.
    pub pause_ms_max: u64,
    /// Most freed chunks that are deleted together. One entry of the log must hold their ids.
    pub batch_chunks_max: usize,
    /// Most extents that one log entry moves to a new chunk. The rest of its budget is for extents that were split meanwhile.
    pub entry_moves_max: usize,
    /// Fragments from which on a range of a cold file is defragmented; a power of two.
    pub split_extents_min: u64,
    /// Time without a change after which a file is cold.
    pub cooling_ms: u64,
    /// Silence after which a suspended session ends, unless the volume has a setting.
    pub session_limit_ms: u64,
}

impl Patience {
    const REAL: Self = Self {
        request_deadline_ms: REQUEST_DEADLINE_MS as u64,
        raise_interval_ms: 60_000,
        mark_interval_ms: 10_000,
        pause_ms_max: 60_000,
        batch_chunks_max: 1024,
        entry_moves_max: COMMIT_EXTENTS_MAX / 2,
        split_extents_min: 64,
        cooling_ms: 600_000,
        session_limit_ms: SESSION_LIMIT_S * 1000,
    };

    /// For end-to-end tests that wait for repacking or collection. Safe on any cluster: a write that is slower than these timers is
    /// refused at its commit and repeated.
    pub(crate) const SHORT: Self = Self {
        request_deadline_ms: 10_000,
        raise_interval_ms: 10_000,
        mark_interval_ms: 2_000,
        pause_ms_max: 10_000,
        cooling_ms: 100_000,
        ..Self::REAL
    };

    /// Time by which the floor stays behind the ids that are given out: a request ends within one deadline, and the ids
    /// it uses were given out at most one before.
    #[must_use]
    pub const fn floor_delay_ms(&self) -> u64 {
        2 * self.request_deadline_ms
    }

    /// A member that has done nothing it was asked for this long is not waited for: from feature level 2 on the table writes down
    /// what it owes. As long as a request may take: a restart or a full queue is over by then, and a comparison of the whole disk,
    /// which is the price, is not paid for it. Half of what the floor stays behind, so that waiting longer would free nothing
    /// sooner.
    #[must_use]
    pub const fn silence_ms_max(&self) -> u64 {
        self.request_deadline_ms
    }

    /// Time for which nothing may be left to do for a table before it sleeps: a volume that is used again and again stays awake.
    #[must_use]
    pub const fn rest_delay_ms(&self) -> u64 {
        self.raise_interval_ms / 20
    }

    /// Whether the times stand in the order that the rules need: a debt may be settled by the first floor after it, marks are
    /// younger than the floor's delay, each raise finds a new mark, and nobody is left alone for longer than a request waits.
    #[must_use]
    pub const fn is_ordered(&self) -> bool {
        self.request_deadline_ms > 0
            && 2 * self.silence_ms_max() <= self.floor_delay_ms()
            && self.mark_interval_ms < self.request_deadline_ms
            && self.mark_interval_ms <= self.raise_interval_ms
            && self.raise_interval_ms <= self.floor_delay_ms()
            && PAUSE_MS_MIN <= self.pause_ms_max
            && self.pause_ms_max <= self.request_deadline_ms
    }
}

const _: () = assert!(Patience::REAL.is_ordered() && Patience::SHORT.is_ordered());

impl Default for Patience {
    fn default() -> Self {
        Self::REAL
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_out_of_order_are_seen() {
        let real = Patience::default();
        assert!(real.is_ordered());
        let wrong = [
            Patience { request_deadline_ms: 0, ..real },
            Patience { request_deadline_ms: 20_000, ..real },
            Patience { raise_interval_ms: 121_000, ..real },
            Patience { raise_interval_ms: 9_000, ..real },
            Patience { mark_interval_ms: 60_000, ..real },
            Patience { pause_ms_max: 999, ..real },
            Patience { pause_ms_max: 61_000, ..real },
        ];
        assert!(wrong.iter().all(|patience| !patience.is_ordered()));
    }
}
