//! Recent changes, by which a leader avoids walks (decision 16). They are kept in memory only, and apply never reads them.

use holdfast_common::{ChunkId, InodeId};
use imbl::Vector;

/// A log keeps one entry for this many extents, within bounds. So the walk after an overflow costs a small multiple of the changes.
const EXTENTS_PER_ENTRY: usize = 8;
const ENTRIES_MIN: usize = 256;
const ENTRIES_MAX: usize = 1 << 20;

/// Its logs are independent of each other.
#[derive(Clone, Debug, Default)]
pub(crate) struct Journal {
    pub(crate) referenced: ChangeLog<ChunkId>,
    pub(crate) released: ChangeLog<ChunkId>,
    pub(crate) redated: ChangeLog<InodeId>,

    pub(crate) preferences_ns: Option<i64>,
}

/// The chunks or files of the latest changes of one kind.
#[derive(Clone, Debug, Default)]
pub struct ChangeLog<T: Clone> {
    /// Consecutive changes of the same one share an entry.
    entries: Vector<T>,
    end: LogPosition,
}

/// How far a [`ChangeLog`] was read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogPosition {
    /// The table's time at the first entry. A table that was unloaded begins another log.
    origin_ns: Option<i64>,
    entries_count: usize,
    changes_count: u64,
}

impl<T: Copy + PartialEq> ChangeLog<T> {
    pub(crate) fn note(&mut self, id: T, extents_count: usize, now_ns: i64) {
        self.end.origin_ns.get_or_insert(now_ns);
        self.end.changes_count += 1;
        if self.entries.back() != Some(&id) {
            self.entries.push_back(id);
            self.end.entries_count += 1;
        }
        while self.entries.len() > (extents_count / EXTENTS_PER_ENTRY).clamp(ENTRIES_MIN, ENTRIES_MAX) {
            self.entries.pop_front();
        }
    }

    /// The position after the latest change.
    pub fn end(&self) -> LogPosition {
        self.end
    }

    /// Those that may have changed since a position; `None` if some are forgotten.
    pub fn since(&self, from: LogPosition) -> Option<Vec<T>> {
        if from == self.end {
            return Some(Vec::new());
        }
        // The last entry that was read may stand for later changes too.
        let count = self.end.entries_count.checked_sub(from.entries_count.saturating_sub(1))?;
        let is_same = from.origin_ns.is_none() || from.origin_ns == self.end.origin_ns;
        (is_same && count <= self.entries.len()).then(|| self.entries.iter().rev().take(count).copied().collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reader_gets_every_change_or_learns_that_it_missed_some() {
        let mut log = ChangeLog::default();
        log.note(ChunkId(1), 0, 5);
        let read = log.end();
        assert_eq!(log.since(read), Some(vec![]));
        log.note(ChunkId(1), 0, 6);
        assert_eq!(log.since(read), Some(vec![ChunkId(1)]));
        (2..=257).for_each(|chunk| log.note(ChunkId(chunk), 0, 7));
        let mut reloaded = ChangeLog::default();
        reloaded.note(ChunkId(2), 0, 8);
        assert_eq!([log.since(read), reloaded.since(read)], [None, None]);
    }
}
