//! Paces the shortening of a log whose disk is short of space. Pure.
//!
//! A round has all groups leave the segments before the current one. What they write again may fill segments itself, so the next
//! round waits until the log has grown by more than the last one wrote. Otherwise the log would be copied without end.

#[derive(Debug, Default)]
pub(super) struct Shortening {
    /// The segment that was current when the last round began; 0 before the first.
    begun_in: u64,
    /// The one that was current when it ended.
    ended_in: Option<u64>,
}

impl Shortening {
    /// Whether the groups that hold this segment are to leave it.
    pub(super) fn wants(&self, segment: u64) -> bool {
        segment < self.begun_in
    }

    /// Begins a round if one is due. `start` is the oldest segment that is needed.
    pub(super) fn advance(&mut self, start: u64, current: u64) {
        if self.wants(start) {
            return;
        }
        let ended_in = *self.ended_in.get_or_insert(current);
        if self.begun_in == 0 || current - ended_in > ended_in - self.begun_in {
            *self = Self { begun_in: current, ended_in: None };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_round_writes_does_not_start_the_next() {
        let mut shortening = Shortening::default();
        let wanted = [(3, 10), (9, 12), (10, 12), (10, 14), (10, 15)].map(|(start, current)| {
            shortening.advance(start, current);
            shortening.wants(start)
        });
        assert_eq!(wanted, [true, true, false, false, true]);
    }
}
