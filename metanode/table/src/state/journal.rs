//! Recent changes, by which a leader avoids walks (decision 16). They are kept in memory only, and apply never reads them.

use crate::Table;
use crate::records::Slot;
use crate::tree::PackedTree;
use crate::tree::hasher::{Digest, Hasher};
use holdfast_common::{ChunkId, DiskId, InodeId};
use holdfast_proto::classes::Preference;
use imbl::Vector;
use std::fmt::Debug;

/// A log keeps one entry for this many extents, within bounds. So the walk after an overflow costs a small multiple of the changes.
const EXTENTS_PER_ENTRY: usize = 8;
const ENTRIES_MIN: usize = 256;
const ENTRIES_MAX: usize = 1 << 20;

#[derive(Clone, Debug, Default)]
pub(crate) struct Journal {
    referenced: ChangeLog<ChunkId>,
    released: ChangeLog<ChunkId>,
    redated: ChangeLog<InodeId>,
    /// By disk: the version of the block groups after the last change of one of its slots.
    slots: PackedTree<u64, u64>,
    preferences_ns: Option<i64>,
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
    fn note(&mut self, id: T, extents_count: usize, now_ns: i64) {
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

impl Table {
    pub(crate) fn note_referenced(&mut self, chunk: ChunkId) {
        let (extents_count, now_ns) = (self.extents_count(), self.last_time_ns());
        self.journal.0.referenced.note(chunk, extents_count, now_ns);
    }

    pub(crate) fn note_released(&mut self, chunk: ChunkId) {
        let (extents_count, now_ns) = (self.extents_count(), self.last_time_ns());
        self.journal.0.released.note(chunk, extents_count, now_ns);
    }

    /// To be called before the version of the groups is raised for the change.
    pub(crate) fn note_slot(&mut self, slot: &Slot) {
        for (_, disk) in slot.disks() {
            self.journal.0.slots.insert(disk.0, self.counters.groups_version + 1);
        }
    }

    pub(crate) fn note_preference(&mut self, id: InodeId) {
        if self.inodes.get(&id).is_some_and(|inode| inode.mapped_pages > 0) {
            self.journal.0.preferences_ns = Some(self.last_time_ns());
        }
    }

    /// To be called before an inode's times may change. `given_ns` is the earliest new time, unless that is the present.
    /// A later time changes nothing for a file that has not yet left its class.
    pub(crate) fn note_redating(&mut self, id: InodeId, given_ns: Option<i64>) {
        let (storage, now_ns) = (self.storage(), self.last_time_ns());
        if storage.classes.iter().all(|class| class.transition.is_none()) {
            return;
        }
        let Some(inode) = self.inodes.get(&id).filter(|inode| inode.mapped_pages > 0) else { return };
        let (class, used_ns) = (Preference::of(inode.flags.bits()).class, inode.mtime_ns.max(inode.atime_ns));
        let idle_s = u64::try_from(now_ns.saturating_sub(used_ns)).unwrap_or(0) / 1_000_000_000;
        let has_aged = storage.class_after(class, idle_s) != storage.class_after(class, 0);
        if has_aged || given_ns.unwrap_or(now_ns) < used_ns {
            let extents_count = self.extents_count();
            self.journal.0.redated.note(id, extents_count, now_ns);
        }
    }

    /// Files whose new times may give them another class, or an earlier transition.
    pub fn redated_files(&self) -> &ChangeLog<InodeId> {
        &self.journal.0.redated
    }

    /// Changes when a file with data gets another class or compression.
    pub fn preferences_ns(&self) -> Option<i64> {
        self.journal.0.preferences_ns
    }

    /// Of files and snapshots.
    pub fn extents_count(&self) -> usize {
        self.extents.base().len() + self.past_extents.runs().len()
    }

    /// Chunks that got a reference, which may overlap another. One that only passes to a snapshot does not count.
    pub fn referenced_chunks(&self) -> &ChangeLog<ChunkId> {
        &self.journal.0.referenced
    }

    /// Chunks that lost a reference.
    pub fn released_chunks(&self) -> &ChangeLog<ChunkId> {
        &self.journal.0.released
    }

    /// Rises when a disk enters or leaves a slot. It is 0 after the table was loaded.
    pub fn slots_version(&self, disk: DiskId) -> u64 {
        self.journal.0.slots.get(&disk.0).unwrap_or(0)
    }

    /// Changes with any inode or extent, but not with sessions or scheduled snapshots.
    pub fn files_digest(&self) -> u64 {
        let mut to = Hasher::new();
        self.inodes.feed(&mut to);
        self.extents.feed(&mut to);
        self.past_extents.runs().feed(&mut to);
        to.finish()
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
