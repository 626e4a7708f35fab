//! The moment at which a replica asks for votes. Pure.
//!
//! Followers that miss the same leader take turns instead of drawing lots: the first one asks as soon as the promises to that leader are over, and
//! has won before the second one begins. Lots are for when that has failed. The order differs by Raft group, so that leaders spread over the nodes.

use holdfast_common::{ReplicaId, Term};
use raft::StateRole;
use raft::eraftpb::{Message, MessageType};

use super::GroupCore;
use crate::config::ELECTION_TICKS;

/// Ticks between the turns of two replicas. One would not do: the ticks of different nodes are up to one apart.
const TURN_TICKS: usize = 2;
/// Pre-votes are asked for this many times as often as votes: they change nothing, and wait for no disk.
const PRE_VOTES_PER_VOTE: usize = 3;

impl<P, R> GroupCore<P, R> {
    /// Once a tick, while it does not lead.
    pub(super) fn tick_patience(&mut self) {
        self.knock_ticks = self.knock_ticks.saturating_sub(1);
        // The only voter wins at once, and raft-rs requires that a new leader's entries are durable.
        let may_ask = self.raw.raft.promotable() && self.knock_ticks == 0 && self.unsynced.is_empty();
        if may_ask && self.raw.raft.election_elapsed >= self.patience() {
            self.campaign();
        }
    }

    fn patience(&self) -> usize {
        if self.term() == Term::ZERO {
            // A new group has no leader to miss.
            1 + self.turn_ticks()
        } else if self.leader().is_some() {
            // The leader's lease counts on an election timeout, and the others' may end a tick later.
            ELECTION_TICKS + 1 + self.turn_ticks()
        } else if self.raw.raft.state == StateRole::PreCandidate {
            self.patience_ticks / PRE_VOTES_PER_VOTE
        } else {
            self.patience_ticks
        }
    }

    /// Whether the leader has handed over to a replica with a shorter log than this follower's, which then campaigns without delay.
    pub(super) fn outranks_successor(&self, message: &Message) -> bool {
        let raft = &self.raw.raft;
        message.get_msg_type() == MessageType::MsgRequestVote
            && message.context == raft::CAMPAIGN_TRANSFER
            && message.term > raft.term
            && raft.state != StateRole::Leader
            && !raft.raft_log.is_up_to_date(message.index, message.log_term)
    }

    /// Voters beside the leader, in the order of their turns.
    pub(super) fn successors(&self) -> impl Iterator<Item = ReplicaId> {
        let others = self.members.voters.iter().copied().filter(|voter| voter.0 != self.raw.raft.leader_id);
        let count = others.clone().count();
        let first = usize::try_from(self.group.0 % count.max(1) as u64).expect("below a count");
        others.cycle().skip(first).take(count)
    }

    /// Ticks that this replica leaves to those before it.
    pub(super) fn turn_ticks(&self) -> usize {
        TURN_TICKS * self.successors().take_while(|voter| *voter != self.id).count()
    }

    pub(super) fn draw_patience(&mut self) {
        self.patience_ticks = ELECTION_TICKS + self.random.index(ELECTION_TICKS);
    }

    pub(super) fn campaign(&mut self) {
        self.raw.raft.election_elapsed = 0;
        self.draw_patience();
        // It only fails for a reason that the next attempt meets again.
        let _ = self.raw.campaign();
    }
}
