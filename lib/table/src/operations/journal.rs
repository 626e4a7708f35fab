//! Notes changes in the journal, and shows them to the leader's background work.

use crate::Table;
use crate::state::ChangeLog;
use crate::tree::{Digest, Hasher};
use holdfast_common::{ChunkId, InodeId};
use holdfast_proto::classes::Preference;

impl Table {
    pub(super) fn note_referenced(&mut self, chunk: ChunkId) {
        let (extents_count, now_ns) = (self.extents_count(), self.last_time_ns());
        self.journal.0.referenced.note(chunk, extents_count, now_ns);
    }

    pub(super) fn note_released(&mut self, chunk: ChunkId) {
        let (extents_count, now_ns) = (self.extents_count(), self.last_time_ns());
        self.journal.0.released.note(chunk, extents_count, now_ns);
    }

    pub(super) fn note_preference(&mut self, id: InodeId) {
        if self.namespace.inodes().get(&id).is_some_and(|inode| inode.mapped_pages > 0) {
            self.journal.0.preferences_ns = Some(self.last_time_ns());
        }
    }

    /// To be called before an inode's age may change. `given_ns` is the earliest time that a program sets, which counts only below
    /// feature level 25. A later time changes nothing for a file that has not yet left its class.
    pub(super) fn note_redating(&mut self, id: InodeId, given_ns: Option<i64>) {
        let (storage, now_ns) = (self.storage(), self.last_time_ns());
        if storage.classes.iter().all(|class| class.transition.is_none()) {
            return;
        }
        let Some(inode) = self.namespace.inodes().get(&id).filter(|inode| inode.mapped_pages > 0) else { return };
        let (class, age) = (Preference::of(inode.flags.bits()).class, self.ages().of_inode(&inode));
        // Data stays in a store when its file is read, and must return when that is written.
        let since_ns = if storage.has_stores() { age.unwritten_since_ns } else { age.unused_since_ns };
        let idle_s = u64::try_from(now_ns.saturating_sub(since_ns)).unwrap_or(0) / 1_000_000_000;
        let has_aged = storage.class_after(class, idle_s) != storage.class_after(class, 0);
        if has_aged || (self.volume.aging.is_none() && given_ns.unwrap_or(now_ns) < age.used_ns) {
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
        self.extents.base().len() + self.snapshots.past_extents().runs().len()
    }

    /// Chunks that got a reference, which may overlap another. One that only passes to a snapshot does not count.
    pub fn referenced_chunks(&self) -> &ChangeLog<ChunkId> {
        &self.journal.0.referenced
    }

    /// Chunks that lost a reference.
    pub fn released_chunks(&self) -> &ChangeLog<ChunkId> {
        &self.journal.0.released
    }

    /// Changes with any inode or extent, but not with sessions or scheduled snapshots.
    pub fn files_digest(&self) -> u64 {
        let mut to = Hasher::new();
        self.namespace.inodes().feed(&mut to);
        self.extents.feed(&mut to);
        self.snapshots.past_extents().runs().feed(&mut to);
        to.finish()
    }
}
