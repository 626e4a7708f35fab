//! The ordered log of deferred changes: they have returned to their callers, and the table lacks them (R21, decision 23). Pure.
//!
//! One batch is in flight at a time, so the table always has a prefix. A *position* counts the changes before it.

use crate::core::{Moment, OpId, RequestId};
use holdfast_common::limits::BATCH_CHANGES_MAX;
use holdfast_common::{InodeId, OrderedSet};
use holdfast_proto::Wire;
use holdfast_proto::meta::{Batch, Deferred};
use smallvec::SmallVec;
use std::collections::VecDeque;
use std::time::Duration;

/// A change that nobody waits for is sent after this.
const DELAY: Duration = Duration::from_millis(200);
/// Beyond this many, a change is synchronous, and so waits for all before it.
const CHANGES_MAX: usize = 8 * BATCH_CHANGES_MAX;
/// A batch takes no further change beyond this.
const BATCH_BYTES_MAX: usize = 128 << 10;

#[derive(Debug)]
pub(crate) struct Entry {
    pub(crate) change: Deferred,
    pub(crate) inodes: SmallVec<[InodeId; 4]>,
    pub(crate) made: Moment,
}

/// Waits until the table has the journal up to a position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Follower {
    Request(RequestId),
    Op(OpId),
}

#[derive(Debug, Default)]
pub(crate) struct Journal {
    entries: VecDeque<Entry>,
    /// The inodes that they create.
    created: OrderedSet<u64>,
    /// Position of the first entry.
    start: u64,
    /// Entries in the batch that is in flight.
    sent_count: usize,
    /// Entries before this position are sent without delay.
    hurried: u64,
    followers: Vec<(u64, Follower)>,
}

impl Journal {
    pub(crate) fn end(&self) -> u64 {
        self.start + self.entries.len() as u64
    }

    pub(super) fn is_full(&self) -> bool {
        self.entries.len() >= CHANGES_MAX
    }

    pub(crate) fn has_applied(&self, position: u64) -> bool {
        position <= self.start
    }

    pub(super) fn push(&mut self, entry: Entry) {
        self.created.extend(Some(entry.change.new_inode).filter(|inode| *inode != 0));
        self.entries.push_back(entry);
    }

    pub(crate) fn creates(&self, inode: InodeId) -> bool {
        self.created.contains(&inode.0)
    }

    /// Whether the next change is sure to be in one batch with the creation of this inode.
    pub(super) fn joins_creation_of(&self, inode: InodeId) -> bool {
        let unsent = || self.entries.range(self.sent_count..).map(|entry| &entry.change);
        unsent().len() < BATCH_CHANGES_MAX
            && unsent().rev().any(|change| change.new_inode == inode.0)
            && unsent().map(Wire::encoded_len).sum::<usize>() < BATCH_BYTES_MAX
    }

    pub(crate) fn hurry(&mut self, position: u64) {
        self.hurried = self.hurried.max(position);
    }

    pub(crate) fn follow(&mut self, position: u64, follower: Follower) {
        self.hurry(position);
        self.followers.push((position, follower));
    }

    pub(crate) fn forget(&mut self, follower: Follower) {
        self.followers.retain(|(_, other)| *other != follower);
    }

    /// Time at which the next batch is due at the latest.
    pub(crate) fn wake(&self) -> Option<Moment> {
        self.entries.front().filter(|_| self.sent_count == 0).map(|first| first.made + DELAY)
    }

    /// The next batch, if it is due.
    pub(super) fn next_batch(&mut self, now: Moment) -> Option<Batch> {
        if now < self.wake()? && self.has_applied(self.hurried) && self.entries.len() < BATCH_CHANGES_MAX {
            return None;
        }
        self.batch_through(0)
    }

    /// The next batch, due or not, if none is in flight and it reaches this position.
    pub(crate) fn batch_through(&mut self, position: u64) -> Option<Batch> {
        self.wake()?;
        let (mut count, mut bytes) = (0_usize, 0);
        while count < self.entries.len().min(BATCH_CHANGES_MAX) && bytes < BATCH_BYTES_MAX {
            bytes += self.entries[count].change.encoded_len();
            count += 1;
        }
        (position <= self.start + count as u64).then(|| {
            self.sent_count = count;
            self.sent_batch()
        })
    }

    /// The batch in flight.
    pub(super) fn sent_batch(&self) -> Batch {
        let sent = || self.entries.range(..self.sent_count);
        let mut inodes = OrderedSet::new();
        inodes.extend(sent().flat_map(|entry| &entry.inodes).map(|inode| inode.0));
        let changes = sent().map(|entry| entry.change.clone()).collect();
        Batch { changes, inodes: inodes.into_iter().collect(), ..Batch::default() }
    }

    /// Whether the change before this position is in no batch yet.
    pub(crate) fn is_unsent(&self, position: u64) -> bool {
        position > self.start + self.sent_count as u64
    }

    /// Removes the batch in flight.
    pub(super) fn take_sent(&mut self) -> Vec<Entry> {
        self.start += self.sent_count as u64;
        self.entries.range(..self.sent_count).for_each(|entry| _ = self.created.remove(&entry.change.new_inode));
        self.entries.drain(..std::mem::take(&mut self.sent_count)).collect()
    }

    pub(super) fn take_all(&mut self) -> Vec<Entry> {
        self.sent_count = self.entries.len();
        self.take_sent()
    }

    /// Removes the followers whose wait is over.
    pub(super) fn take_followers(&mut self) -> Vec<Follower> {
        self.followers.extract_if(.., |(position, _)| *position <= self.start).map(|(_, follower)| follower).collect()
    }

    pub(crate) fn hurry_all(&mut self) {
        self.hurry(self.end());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Moment = Moment(0);

    fn with_changes(count: usize) -> Journal {
        let mut journal = Journal::default();
        (0..count)
            .for_each(|_| journal.push(Entry { change: Deferred::default(), inodes: SmallVec::new(), made: NOW }));
        journal
    }

    #[test]
    fn a_batch_is_sent_when_it_is_full_or_old_and_only_after_the_previous_one() {
        let mut journal = with_changes(BATCH_CHANGES_MAX + 1);
        assert_eq!(journal.next_batch(NOW).unwrap().changes.len(), BATCH_CHANGES_MAX);
        assert_eq!(journal.next_batch(NOW + DELAY), None);
        journal.take_sent();
        assert_eq!(journal.next_batch(NOW), None);
        assert_eq!(journal.next_batch(NOW + DELAY).unwrap().changes.len(), 1);
    }

    #[test]
    fn a_follower_hurries_all_batches_before_it_and_goes_on_after_the_last() {
        let (mut journal, follower) = (with_changes(BATCH_CHANGES_MAX + 1), Follower::Op(OpId(1)));
        journal.follow(journal.end(), follower);
        for released in [vec![], vec![follower]] {
            assert!(journal.next_batch(NOW).is_some());
            journal.take_sent();
            assert_eq!(journal.take_followers(), released);
        }
    }
}
