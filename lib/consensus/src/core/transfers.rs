//! Decides when a leader sends a snapshot again, and when a follower without space asks for one. Pure.

use bytes::Bytes;
use holdfast_common::{NodeId, ReplicaId};
use raft::eraftpb::{Message, MessageType};
use raft::{INVALID_INDEX, ProgressState, SnapshotStatus};

use super::effects::Effects;
use super::{GroupCore, wire};
use crate::config::ELECTION_TICKS;

/// Ticks a follower has to restore a snapshot it got; then it is sent another.
const RESTORE_TICKS: usize = 5 * ELECTION_TICKS;
/// And one tick more for each of these: 5 MiB a second at the default tick, which a slow disk checks and a table decodes even
/// while others do the same.
const RESTORE_TICK_BYTES: u64 = 512 << 10;
/// The longest pause between two failed transfers: a minute at the default tick.
pub(crate) const TRANSFER_PAUSE_TICKS_MAX: usize = 60 * ELECTION_TICKS;

/// The transfers to one follower that have failed in a row.
#[derive(Debug, Default)]
pub(super) struct FailedTransfers {
    count: u32,
    /// The follower's last entry. The count ends when that changes.
    matched: u64,
    /// The follower's ticks in `restoring` are a pause.
    is_pausing: bool,
}

impl<P, R> GroupCore<P, R> {
    /// Takes note of how the sending of a snapshot to a follower ended. That it arrived is not that it is restored: the
    /// follower says so itself, and raft would send it again as long as it does not. Only if it never does is it tried
    /// again.
    pub(crate) fn snapshot_reported(&mut self, to: NodeId, ok: bool) {
        let (members, bytes) = (&self.members, self.mark().bytes);
        let on_node = members.all_voters().into_iter().chain(members.learners.iter().copied());
        for ReplicaId(id) in on_node.filter(|replica| replica.node() == to).collect::<Vec<_>>() {
            let ticks = if ok { restore_ticks(bytes) } else { pause_ticks(self.count_failure(id), bytes) };
            self.failed_transfers.entry(id).and_modify(|failed| failed.is_pausing = !ok && ticks > 0);
            if ticks > 0 {
                self.restoring.insert(id, ticks);
            } else {
                self.restoring.remove(&id);
                self.raw.report_snapshot(id, SnapshotStatus::Failure);
            }
        }
    }

    /// Returns the count of failures, or 0 if the follower does not wait for a snapshot.
    fn count_failure(&mut self, follower: u64) -> u32 {
        let progress = self.raw.raft.prs().get(follower).filter(|it| it.state == ProgressState::Snapshot);
        let Some(matched) = progress.map(|it| it.matched) else { return 0 };
        let file = self.mark().file;
        let failed = self.failed_transfers.entry(follower).or_default();
        (failed.count, failed.matched) = (failed.count.saturating_add(1), matched);
        // The file may be damaged or unreadable. The intervals double.
        if failed.count > 1 && failed.count.is_power_of_two() {
            self.damaged_file = Some(file);
        }
        failed.count
    }

    /// Once a tick, while it leads.
    pub(super) fn await_restored(&mut self) {
        let progress = self.raw.raft.prs();
        self.failed_transfers.retain(|id, failed| progress.get(*id).is_some_and(|it| it.matched == failed.matched));
        self.restoring.values_mut().for_each(|ticks| *ticks -= 1);
        for (id, _) in self.restoring.extract_if(.., |_, ticks| *ticks == 0).collect::<Vec<_>>() {
            if !self.failed_transfers.get_mut(&id).is_some_and(|failed| std::mem::take(&mut failed.is_pausing)) {
                self.count_failure(id);
            }
            self.raw.report_snapshot(id, SnapshotStatus::Failure);
        }
    }

    /// Whether a follower keeps refusing the snapshot, and might have room for a smaller one.
    pub(super) fn is_snapshot_refused(&self) -> bool {
        self.failed_transfers.values().any(|failed| failed.is_pausing)
    }

    /// Drops the leader's entries, because the log has no room for them. Returns false for any other message.
    ///
    /// A replica that cannot write a snapshot asks for the leader's, which may be smaller. It does so only if the others commit
    /// without it: the leader sends no entries until it has a snapshot beyond this log.
    pub(crate) fn declines(&mut self, from: u64, bytes: &Bytes, out: &mut Effects<P, R>) -> bool {
        let is_from_leader = |it: &Message| (it.from, it.term) == (self.raw.raft.leader_id, self.term().0);
        let append = wire::decode(from, self.id, bytes)
            .filter(|it| it.get_msg_type() == MessageType::MsgAppend && !it.entries.is_empty() && is_from_leader(it));
        let Some(append) = append else { return false };
        let last = self.last_index().0;
        if self.has_failed_snapshot() && append.commit > last {
            let mut request = Message { from: self.id.0, to: append.from, term: append.term, ..Message::default() };
            request.set_msg_type(MessageType::MsgAppendResponse);
            (request.reject, request.index, request.reject_hint) = (true, last, last);
            request.request_snapshot = last + 1;
            self.send(vec![request], out);
        }
        true
    }

    /// raft-rs ends a request only at the report of a transfer, and would otherwise answer it twice.
    pub(super) fn end_snapshot_request(&mut self, follower: u64) {
        let progress = self.raw.raft.mut_prs().get_mut(follower);
        if let Some(progress) = progress.filter(|it| it.state == ProgressState::Snapshot) {
            progress.pending_request_snapshot = INVALID_INDEX;
        }
    }

    /// There is no new snapshot, so followers are offered entries again.
    pub(super) fn drop_snapshot_requests(&mut self) {
        self.raw.raft.mut_prs().iter_mut().for_each(|(_, it)| it.pending_request_snapshot = INVALID_INDEX);
    }
}

/// Ticks that a follower has to restore a snapshot of this length before it is sent again.
fn restore_ticks(bytes: u64) -> usize {
    RESTORE_TICKS + usize::try_from(bytes / RESTORE_TICK_BYTES).unwrap_or(usize::MAX / 2)
}

/// Ticks to wait after this many failed transfers: none after the first, then a second, and twice as many each time.
fn pause_ticks(failures_count: u32, bytes: u64) -> usize {
    let Some(doublings) = failures_count.checked_sub(2) else { return 0 };
    ELECTION_TICKS
        .saturating_mul(2_usize.saturating_pow(doublings))
        .min(restore_ticks(bytes))
        .min(TRANSFER_PAUSE_TICKS_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_snapshot_is_not_sent_again_while_it_is_restored() {
        assert_eq!(restore_ticks(1000), RESTORE_TICKS);
        // 2 GiB: seven minutes at the default tick of 100 ms.
        assert!(restore_ticks(2 << 30) > 4000);
        assert!(restore_ticks(u64::MAX) > 1 << 40);
    }

    #[test]
    fn pauses_between_failed_transfers_double_up_to_a_limit() {
        assert_eq!([1, 2, 3, 4, u32::MAX].map(|count| pause_ticks(count, 2 << 30)), [0, 10, 20, 40, 600]);
        assert_eq!(pause_ticks(9, 1000), RESTORE_TICKS);
    }
}
