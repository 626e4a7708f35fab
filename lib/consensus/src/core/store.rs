//! Entries that raft-rs reads back: those since a little before the last snapshot in memory, older ones in a backlog. Pure.

use std::cell::Cell;
use std::collections::VecDeque;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use holdfast_common::{LogIndex, ReplicaId, Term};
use raft::eraftpb::{Entry, HardState, Snapshot};
use raft::{GetEntriesContext, RaftState, Storage, StorageError};

use super::backlog::Backlog;
use super::wire::{conf_state, cost, entry_from_log, log_from_entry};
use crate::log::record::{GroupState, LogEntry, SnapshotMark};
use crate::log::replay::Replayed;
use crate::members::Members;

/// Stable part of a Raft group's log, or entries about to become stable in this turn.
pub(crate) struct EntryStore {
    hard: HardState,
    earlier_count: u16,
    /// As of the snapshot.
    members: Members,
    /// A replica needs a snapshot that names it; the current one is older.
    is_missed: Cell<bool>,
    pub(super) backlog: Backlog,
    /// Index and term before the first entry in memory.
    before: (LogIndex, Term),
    entries: VecDeque<Entry>,
    snapshot: SnapshotMark,
    /// Cost of the entries above the snapshot.
    bytes_above_snapshot: u64,
}

/// The first entry, and as many more as fit.
fn fitting<'a>(entries: impl Iterator<Item = &'a Entry>, bytes_max: u64) -> Vec<Entry> {
    let mut bytes = 0;
    let taken = entries.enumerate().take_while(|(position, entry)| {
        bytes += cost(entry);
        *position == 0 || bytes <= bytes_max
    });
    taken.map(|(_, entry)| entry.clone()).collect()
}

impl EntryStore {
    /// Also says which entry is of a kind that this program does not know, if one is; that one and what follows are left out.
    pub(crate) fn new(group: Replayed) -> (Self, Option<LogIndex>) {
        let state = group.state;
        let unknown = group.entries.iter().find(|entry| entry_from_log((*entry).clone()).is_none()).map(|e| e.index);
        let entries: VecDeque<Entry> = group.entries.into_iter().map_while(entry_from_log).collect();
        let mut hard = HardState::default();
        (hard.term, hard.vote) = (state.hard.term.0, state.hard.vote);
        hard.commit = unknown.map_or(state.hard.commit, |index| state.hard.commit.min(index.back(1))).0;
        let mut store = Self {
            hard,
            earlier_count: state.earlier_count,
            members: state.members,
            is_missed: Cell::new(false),
            backlog: Backlog::default(),
            before: group.before,
            entries,
            snapshot: state.snapshot,
            bytes_above_snapshot: 0,
        };
        store.bytes_above_snapshot = store.above_snapshot().map(cost).sum();
        (store, unknown)
    }

    pub(super) fn above_snapshot(&self) -> impl Iterator<Item = &Entry> {
        self.entries.iter().skip(self.offset(self.snapshot.index.next()))
    }

    /// Position of an index that is at least the first.
    fn offset(&self, index: LogIndex) -> usize {
        usize::try_from(index - self.first()).expect("entries fit memory")
    }

    fn first(&self) -> LogIndex {
        self.before.0.next()
    }

    fn last(&self) -> LogIndex {
        self.before.0 + self.entries.len() as u64
    }

    pub(crate) fn set_hard(&mut self, hard: HardState) {
        self.hard = hard;
    }

    pub(crate) fn mark(&self) -> SnapshotMark {
        self.snapshot
    }

    pub(crate) fn bytes_above_snapshot(&self) -> u64 {
        self.bytes_above_snapshot
    }

    /// Cost of the entries above an index. `None` if there are more than `count_max`, or some are compacted.
    pub(crate) fn bytes_above(&self, index: LogIndex, count_max: usize) -> Option<u64> {
        let first = (index >= self.before.0).then(|| self.offset(index.next()))?.min(self.entries.len());
        (self.entries.len() - first <= count_max).then(|| self.entries.range(first..).map(cost).sum())
    }

    /// Replaces everything from the first entry's index on.
    pub(crate) fn append(&mut self, entries: &[Entry]) {
        let Some(first) = entries.first() else { return };
        let index = LogIndex(first.index);
        assert!(index >= self.first() && index <= self.last().next(), "entries must be consecutive");
        let keep = self.offset(index);
        let replaced: u64 = self.entries.iter().skip(keep).map(cost).sum();
        self.entries.truncate(keep);
        self.entries.extend(entries.iter().cloned());
        self.bytes_above_snapshot -= replaced;
        self.bytes_above_snapshot += entries.iter().map(cost).sum::<u64>();
    }

    /// A local snapshot became current: keeps a tail below it for followers that are a little behind.
    /// With `next_file` older entries go to the backlog; without it they are dropped, and so is the backlog.
    pub(crate) fn set_mark(
        &mut self,
        mark: SnapshotMark,
        members: Members,
        (tail_entries, tail_bytes): (u64, u64),
        next_file: Option<&mut u64>,
    ) {
        (self.snapshot, self.members) = (mark, members);
        self.bytes_above_snapshot = self.above_snapshot().map(cost).sum();
        let mut first_kept = mark.index.next();
        let mut bytes = 0;
        while first_kept > self.first() && mark.index.next() - first_kept < tail_entries {
            let below = first_kept.back(1);
            bytes += cost(&self.entries[self.offset(below)]);
            if bytes > tail_bytes {
                break;
            }
            first_kept = below;
        }
        if first_kept > self.first() {
            let count = self.offset(first_kept);
            let last_dropped = &self.entries[count - 1];
            let before = std::mem::replace(&mut self.before, (LogIndex(last_dropped.index), Term(last_dropped.term)));
            if let Some(next_file) = next_file {
                self.backlog.push(before, self.entries.drain(..count), next_file);
            } else {
                self.entries.drain(..count);
                self.backlog.keep_from(None);
            }
            self.entries.shrink_to_fit();
        }
    }

    /// A leader's snapshot takes the place of everything.
    pub(crate) fn install(&mut self, mark: SnapshotMark, members: Members) {
        self.before = (mark.index, mark.term);
        self.entries.clear();
        self.backlog.keep_from(None);
        self.snapshot = mark;
        self.members = members;
        self.bytes_above_snapshot = 0;
    }

    /// Everything but the entries, as a log record has it. `members` are as of the snapshot.
    pub(crate) fn group_state(&self, snapshot: SnapshotMark, members: Members, installed: bool) -> GroupState {
        GroupState {
            hard: super::wire::hard_state(&self.hard),
            snapshot,
            installed,
            earlier_count: self.earlier_count,
            members,
        }
    }

    /// The same with the current snapshot.
    pub(crate) fn current_state(&self) -> GroupState {
        self.group_state(self.snapshot, self.members.clone(), false)
    }

    /// The entries that a restart needs.
    pub(crate) fn live_entries(&self) -> Vec<LogEntry> {
        self.above_snapshot().map(log_from_entry).collect()
    }

    pub(crate) fn term_of(&self, index: LogIndex) -> Option<Term> {
        self.try_term_of(index).ok()
    }

    fn try_term_of(&self, index: LogIndex) -> Result<Term, StorageError> {
        if index == self.before.0 {
            return Ok(self.before.1);
        }
        if index == self.snapshot.index {
            return Ok(self.snapshot.term);
        }
        if index < self.first() {
            return self.backlog.term_of(index).ok_or(StorageError::Compacted);
        }
        self.entries.get(self.offset(index)).map(|entry| Term(entry.term)).ok_or(StorageError::Unavailable)
    }

    /// Whether a snapshot was asked for since the last call that the current one could not be.
    pub(crate) fn take_missed(&self) -> bool {
        self.is_missed.take()
    }
}

/// Data that a snapshot message carries beside its metadata: number and length of the sender's file, and the plan of the members if it has one.
pub(crate) fn snapshot_data(mark: SnapshotMark, plan: u64) -> Bytes {
    let mut data = BytesMut::with_capacity(24);
    data.put_u64_le(mark.file);
    data.put_u64_le(mark.bytes);
    if plan > 0 {
        data.put_u64_le(plan);
    }
    data.freeze()
}

/// The sender's file number, out of what [`snapshot_data`] made.
pub(crate) fn snapshot_file(mut data: &[u8]) -> Option<u64> {
    matches!(data.len(), 16 | 24).then(|| data.get_u64_le())
}

/// The plan of the members, out of what [`snapshot_data`] made.
pub(crate) fn snapshot_plan(data: &[u8]) -> u64 {
    data.get(16..24).map_or(0, |mut plan| plan.get_u64_le())
}

impl Storage for EntryStore {
    fn initial_state(&self) -> raft::Result<RaftState> {
        Ok(RaftState::new(self.hard.clone(), conf_state(&self.members)))
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        context: GetEntriesContext,
    ) -> raft::Result<Vec<Entry>> {
        let (low, high) = (LogIndex(low), LogIndex(high));
        let bytes_max = max_size.into().unwrap_or(u64::MAX);
        if low < self.first() {
            // Only appends may be short or late.
            if low.0 < self.first_index()? || !context.can_async() {
                return Err(StorageError::Compacted.into());
            }
            let span = self.backlog.entries_from(low).ok_or(StorageError::LogTemporarilyUnavailable)?;
            return Ok(fitting(span.iter().take_while(|entry| entry.index < high.0), bytes_max));
        }
        if high > self.last().next() {
            return Err(StorageError::Unavailable.into());
        }
        Ok(fitting(self.entries.range(self.offset(low)..self.offset(high)), bytes_max))
    }

    fn term(&self, index: u64) -> raft::Result<u64> {
        Ok(self.try_term_of(LogIndex(index))?.0)
    }

    fn first_index(&self) -> raft::Result<u64> {
        Ok(self.backlog.before().unwrap_or(self.before).0.next().0)
    }

    fn last_index(&self) -> raft::Result<u64> {
        Ok(self.last().0)
    }

    fn snapshot(&self, request_index: u64, to: u64) -> raft::Result<Snapshot> {
        let members = &self.members;
        // It would not take one that does not know it.
        let is_named = members.all_voters().contains(&ReplicaId(to)) || members.learners.contains(&ReplicaId(to));
        if !is_named || self.snapshot.index == LogIndex::ZERO || self.snapshot.index < LogIndex(request_index) {
            self.is_missed.set(true);
            return Err(StorageError::SnapshotTemporarilyUnavailable.into());
        }
        let mut snapshot = Snapshot::default();
        snapshot.data = snapshot_data(self.snapshot, members.plan);
        let metadata = snapshot.mut_metadata();
        (metadata.index, metadata.term) = (self.snapshot.index.0, self.snapshot.term.0);
        metadata.set_conf_state(conf_state(members));
        Ok(snapshot)
    }
}
