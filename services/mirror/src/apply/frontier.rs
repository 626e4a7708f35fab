//! Orders the tasks of a job, and finds the position before which all have ended. Pure.
//!
//! An entry's position is that of its directory, followed by its cookie in the source's snapshot.

use std::collections::BTreeMap;

/// Ordered lexicographically, so a task precedes those below it.
pub(super) type Position = Vec<u64>;

/// Stands for the attributes of a directory, which follow all its entries.
pub(super) const LAST: u64 = u64::MAX;
/// Bounds a bookmark. A shorter position is an earlier one.
const NUMBERS_MAX: usize = 256;

pub(super) fn below(position: &[u64], number: u64) -> Position {
    [position, &[number]].concat()
}

#[derive(Default)]
pub(super) struct Frontier {
    /// The position that earlier attempts have reached.
    start: Position,
    /// The number of unfinished tasks at each position. Names of one file may share theirs.
    open: BTreeMap<Position, usize>,
}

impl Frontier {
    pub(super) fn at(start: Position) -> Self {
        Self { start, open: BTreeMap::new() }
    }

    /// Whether earlier attempts have finished a task and all below it.
    pub(super) fn is_done(&self, position: &[u64]) -> bool {
        position < self.start.as_slice() && !self.start.starts_with(position)
    }

    /// The cookie at which a directory continues, or [`LAST`].
    pub(super) fn first_below(&self, directory: &[u64]) -> u64 {
        self.start.strip_prefix(directory).and_then(<[u64]>::first).map_or(1, |cookie| 1.max(*cookie))
    }

    /// The position must not precede any that [`Self::reached`] has returned.
    pub(super) fn open(&mut self, position: Position) {
        *self.open.entry(position).or_default() += 1;
    }

    pub(super) fn close(&mut self, position: Position) {
        if let Some(count @ 2..) = self.open.remove(&position) {
            self.open.insert(position, count - 1);
        }
    }

    /// `None` between two batches of tasks.
    pub(super) fn reached(&self) -> Option<Position> {
        Some(self.open.first_key_value()?.0.iter().copied().take(NUMBERS_MAX).collect())
    }
}

/// The cookie at which a job with this stored position continues a task, or `None` if it skips the task. For the fuzzer.
#[must_use]
pub fn resumed_cookie(stored: &[u64], task: &[u64]) -> Option<u64> {
    let frontier = Frontier::at(stored.to_vec());
    (!frontier.is_done(task)).then(|| frontier.first_below(task))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_attempt_continues_at_the_earliest_unfinished_task() {
        let mut first = Frontier::default();
        [vec![3], vec![5, 7], vec![5, 7], vec![5, LAST], vec![6]].into_iter().for_each(|it| first.open(it));
        [vec![6], vec![5, 7], vec![3]].into_iter().for_each(|it| first.close(it));
        let second = Frontier::at(first.reached().unwrap());
        let positions: [&[u64]; 6] = [&[], &[3], &[5], &[5, 6, 9], &[5, 7], &[6]];
        assert_eq!(positions.map(|it| second.is_done(it)), [false, true, false, true, false, false]);
        assert_eq!(positions.map(|it| second.first_below(it)), [5, 1, 7, 1, 1, 1]);
    }
}
