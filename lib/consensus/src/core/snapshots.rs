//! A Raft group's snapshots: frozen when the log asks for it, or taken from the leader.

use bytes::Bytes;
use holdfast_common::{LogIndex, Term};
use raft::eraftpb::MessageType;

use super::effects::{Effects, Freeze};
use super::space::Space;
use super::{GroupCore, wire};
use crate::log::record::{Record, SnapshotMark};
use crate::members::Members;

/// Applied entries after which a snapshot is due, however short they are: each takes about 250 bytes of memory beside its data.
const ENTRIES_MAX: u64 = 64 << 10;
/// A large state may have one entry for this many bytes that its snapshot writes instead.
const SNAPSHOT_BYTES_PER_ENTRY: u64 = 512;

/// Factor by which snapshots are written more often on a nearly full disk.
const TIGHT_SNAPSHOTS: u64 = 4;

impl<P, R> GroupCore<P, R> {
    /// Takes a snapshot message in whose file was verified and is durable as `mark.file`.
    pub(crate) fn snapshot_delivered(&mut self, from: u64, bytes: &Bytes, mark: SnapshotMark, out: &mut Effects<P, R>) {
        let message = wire::decode(from, self.id, bytes)
            .filter(|message| message.get_msg_type() == MessageType::MsgSnapshot)
            .filter(|message| {
                let metadata = message.get_snapshot().get_metadata();
                (LogIndex(metadata.index), Term(metadata.term)) == (mark.index, mark.term)
            });
        if let Some(message) = message {
            let _ = self.raw.step(message);
            if self.raw.snap().is_some_and(|snapshot| snapshot.get_metadata().index == mark.index.0) {
                out.remove(self.group, self.delivered.replace(mark));
                return;
            }
        }
        out.remove(self.group, Some(mark));
    }

    /// Its current snapshot.
    pub(crate) fn mark(&self) -> SnapshotMark {
        self.raw.store().mark()
    }

    /// Length of its next snapshot, about: a state grows by what is in the log.
    pub(crate) fn snapshot_bytes(&self) -> u64 {
        self.mark().bytes + self.raw.store().bytes_above_snapshot()
    }

    /// A frozen state is durable in its file, or was not written.
    pub(crate) fn snapshot_written(&mut self, now: u64, mark: SnapshotMark, ok: bool, out: &mut Effects<P, R>) {
        let members = self.freezing.take().unwrap_or_default();
        self.freeze_pause_ticks = self.footprint.written(ok);
        if !ok {
            // Ticks tell when to try again.
            self.wake(now, out);
            self.freeze_at_bytes = self.raw.store().bytes_above_snapshot() + self.options.snapshot_log_bytes;
            self.drop_snapshot_requests();
        } else if !mark.replaces(&self.mark()) {
            out.remove(self.group, Some(mark));
        } else {
            let state = self.raw.store().group_state(mark, members.clone(), false);
            out.records.push(Record::Group(self.group, state));
            self.written = Some((mark, members));
            self.unsynced.add_snapshot();
        }
    }

    /// Has another snapshot written if this file, which is damaged, is the current one. Says whether it is.
    pub(crate) fn replace_damaged(&mut self, file: u64) -> bool {
        let is_current = self.mark().file == file;
        if is_current {
            self.damaged_file = Some(file);
        }
        is_current
    }

    /// Whether [`Self::carry_forward`] would ask for a snapshot. After a restart, what is committed is applied in the same turn.
    pub(crate) fn is_too_long_to_carry(&self, bytes_max: u64) -> bool {
        self.raw.store().bytes_above_snapshot() > bytes_max && self.commit() > self.mark().index && !self.is_stopped()
    }

    /// Writes this group's needs again, so that the log can let go of an old segment; a long log is snapshot instead.
    /// False if what it has in memory must not be written: then the log has to help itself.
    pub(crate) fn carry_forward(&mut self, bytes_max: u64, out: &mut Effects<P, R>) -> bool {
        if self.distrusted {
            return false;
        }
        let busy = self.written.is_some() || self.freezing.is_some();
        if busy && !self.is_stopped() {
            return true;
        }
        let store = self.raw.store();
        if self.is_too_long_to_carry(bytes_max) {
            self.freeze_wanted = self.freeze_pause_ticks == 0;
            return true;
        }
        out.records.push(Record::Group(self.group, store.current_state()));
        let entries = store.live_entries();
        if !entries.is_empty() {
            out.records.push(Record::Carry(self.group, entries, true));
        }
        true
    }

    /// Lets the state be frozen if the log since the last snapshot is long, or has to become shorter.
    pub(super) fn freeze_if_due(&mut self, space: Space, next_file: &mut u64, out: &mut Effects<P, R>) {
        let is_tight = space == Space::Tight;
        if !is_tight {
            self.shorten_pause();
        }
        let often = self.options.snapshot_log_bytes.max(self.mark().cost_bytes() / 2);
        // Only a snapshot gives back what was deleted.
        let often = if is_tight { self.options.snapshot_log_bytes / TIGHT_SNAPSHOTS } else { often };
        let due = often.max(self.freeze_at_bytes);
        let store = self.raw.store();
        let is_missed = store.take_missed() && self.freeze_pause_ticks == 0;
        let entries_max = ENTRIES_MAX.max(store.mark().cost_bytes() / SNAPSHOT_BYTES_PER_ENTRY);
        let are_many = self.freeze_at_bytes == 0 && self.applied >= store.mark().index + entries_max;
        let is_long = are_many || store.bytes_above_snapshot() >= due;
        let wanted = std::mem::take(&mut self.freeze_wanted) || is_missed || is_long;
        let is_damaged = self.damaged_file == Some(store.mark().file) && self.freeze_pause_ticks == 0;
        let (frees, retries) = (self.frees_space(space), self.has_failed_snapshot() && self.freeze_pause_ticks == 0);
        let is_due = is_damaged || frees || retries || (wanted && self.applied > store.mark().index);
        if is_due && self.freezing.is_none() && self.written.is_none() {
            self.freeze(is_tight || frees, next_file, out);
        }
    }

    fn freeze(&mut self, is_full: bool, next_file: &mut u64, out: &mut Effects<P, R>) {
        let Some(term) = self.raw.store().term_of(self.applied) else { return };
        let mark = SnapshotMark { index: self.applied, term, file: *next_file, ..SnapshotMark::default() };
        *next_file += 1;
        let members = Members::clone(&self.members);
        self.freezing = Some(members.clone());
        self.footprint.frozen();
        out.freezes.push(Freeze { group: self.group, mark, members, is_full });
    }
}
