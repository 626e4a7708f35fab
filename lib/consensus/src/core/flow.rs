//! Flow control from a leader to its followers. Pure.
//!
//! raft-rs counts messages in flight, not bytes, and sends one more append for every answer to a heartbeat. On a slow link, where
//! heartbeats pass the appends, both would fill the carrier's queue until it drops what the follower needs.

use holdfast_common::LogIndex;
use raft::ProgressState;
use raft::eraftpb::{Message, MessageType};

use super::GroupCore;

/// Bytes of entries in one append; a single entry may be larger.
pub(super) const APPEND_BYTES_MAX: u64 = 1 << 20;
/// Most appends in flight to a follower that keeps up.
pub(super) const APPENDS_IN_FLIGHT_MAX: usize = 128;
/// Most appends in flight to one that is behind: one on the link, one on its way to the disk, one whose answer returns.
const BULK_APPENDS_IN_FLIGHT_MAX: usize = 3;
/// A follower is behind if it lacks more than this many bytes.
const BEHIND_BYTES: u64 = 2 * APPEND_BYTES_MAX;
/// Or more than this many entries, which are not worth adding up in every turn.
const BEHIND_ENTRIES: usize = 1024;

impl<P, R> GroupCore<P, R> {
    /// Bounds the bytes in flight to each follower to a few full appends.
    pub(super) fn fit_windows(&mut self) {
        if !self.leads() {
            return;
        }
        let raft = &self.raw.raft;
        let unstable_bytes = raft.raft_log.unstable.entries_size as u64;
        let window = |matched| match self.raw.store().bytes_above(LogIndex(matched), BEHIND_ENTRIES) {
            Some(bytes) if bytes + unstable_bytes <= BEHIND_BYTES => APPENDS_IN_FLIGHT_MAX,
            Some(_) | None => BULK_APPENDS_IN_FLIGHT_MAX,
        };
        let followers = raft.prs().iter().filter(|(id, _)| **id != self.id.0);
        let windows: Vec<(u64, usize)> = followers.map(|(id, progress)| (*id, window(progress.matched))).collect();
        for (follower, window) in windows {
            self.raw.raft.adjust_max_inflight_msgs(follower, window);
        }
    }

    /// Gives raft-rs a message of another replica.
    pub(super) fn step(&mut self, message: Message) {
        let (from, raft) = (message.from, &self.raw.raft);
        let progress = raft.prs().get(from).filter(|_| self.leads() && message.term == raft.term);
        let ends_probe = match (message.get_msg_type(), progress) {
            (MessageType::MsgHeartbeatResponse, Some(progress)) if progress.is_paused() => return self.probe(message),
            // raft-rs ignores the acceptance of an empty probe, which tells no new index.
            (MessageType::MsgAppendResponse, Some(progress)) if !message.reject => {
                progress.state == ProgressState::Probe
                    && progress.matched == message.index
                    && progress.next_idx == progress.matched + 1
            }
            _ => false,
        };
        let outranks_successor = self.outranks_successor(&message);
        // Errors are about peers that are no members; such messages are dropped.
        let _ = self.raw.step(message);
        if outranks_successor {
            self.raw.raft.election_elapsed = self.patience_ticks;
        }
        if let Some(progress) = self.raw.raft.mut_prs().get_mut(from).filter(|_| ends_probe) {
            progress.become_replicate();
            self.raw.raft.send_append(from);
        }
    }

    /// Takes the answer to a heartbeat from a follower whose window is full. The append that raft-rs sends in return is emptied and
    /// not counted: it only finds out whether the entries under way were lost.
    fn probe(&mut self, answer: Message) {
        let (from, queued_count) = (answer.from, self.raw.raft.msgs.len());
        let Some(progress) = self.raw.raft.mut_prs().get_mut(from) else { return };
        let before = progress.clone();
        progress.ins.reset();
        let _ = self.raw.step(answer);
        if let Some(sent) = self.raw.raft.msgs.get_mut(queued_count) {
            sent.clear_entries();
        }
        // Its state changes if the entries are compacted by now.
        if let Some(progress) = self.raw.raft.mut_prs().get_mut(from).filter(|now| now.state == before.state) {
            (progress.next_idx, progress.ins) = (before.next_idx, before.ins);
        }
    }
}
