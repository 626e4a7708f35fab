//! Committed commands that a follower has not applied yet (decision 1). Pure.
//!
//! An append commits the entries before it. Applying them first would delay the write that the leader waits for.

use raft::eraftpb::{Entry, EntryType};

/// Entries from which on a follower applies them. They delay one write together.
pub(crate) const DEFERRED_ENTRIES_MAX: usize = 32;
/// The same in bytes.
pub(crate) const DEFERRED_BYTES_MAX: usize = 64 << 10;

#[derive(Default)]
pub(super) struct Deferred {
    entries: Vec<Entry>,
    bytes: usize,
    is_due: bool,
}

impl Deferred {
    /// Adds newly committed entries. Unless they `may_wait`, all are due.
    pub(super) fn add(&mut self, committed: Vec<Entry>, may_wait: bool) {
        let changes_members = committed.iter().any(|entry| entry.get_entry_type() != EntryType::EntryNormal);
        self.bytes += committed.iter().map(|entry| entry.data.len()).sum::<usize>();
        if self.entries.is_empty() {
            self.entries = committed;
        } else {
            self.entries.extend(committed);
        }
        let is_full = self.entries.len() >= DEFERRED_ENTRIES_MAX || self.bytes >= DEFERRED_BYTES_MAX;
        self.is_due |= !may_wait || changes_members || is_full;
    }

    pub(super) fn tick(&mut self) {
        self.is_due = true;
    }

    /// All entries, in their order, or none.
    pub(super) fn take_due(&mut self) -> Vec<Entry> {
        if self.is_due { std::mem::take(self).entries } else { Vec::new() }
    }
}
