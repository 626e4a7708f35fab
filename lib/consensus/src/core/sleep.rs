//! Sleep of a Raft group that nobody needs (R27, [decision 5](../../../../docs/internals/decisions/0005-idle-volumes.md)). Pure.
//!
//! A leader that is told that nothing is left to do tells the other replicas, and stops counting ticks; so does each of them that has all that it has.
//! Nothing is promised for it: the lease runs out as always, and a promise not to vote only lasts longer. Whatever comes wakes a replica, and a
//! woken one wakes the others: a leader by its heartbeat, another one by knocking at the leader's. One that missed the word wakes everybody when
//! it misses its leader.

use bytes::Bytes;
use holdfast_common::{LogIndex, NodeId, ReplicaId, Term};
use raft::eraftpb::{Message, MessageType};

use super::effects::Effects;
use super::{GroupCore, wire};
use crate::config::ELECTION_TICKS;
use crate::outbox::GroupMessage;
use crate::sabotage::Sabotage;

/// Ticks that a leader has to answer a replica that was woken, before that one asks for votes.
const KNOCK_TICKS: usize = 5;
const _: () = assert!(2 * KNOCK_TICKS <= ELECTION_TICKS, "one that was woken is no more patient than others");

/// Begins the context of the heartbeat that sends replicas to sleep; the index of the last entry follows. Contexts of rounds are shorter.
const GOOD_NIGHT: &[u8; 8] = b"sleep\0\0\0";

/// Sleep of one replica.
#[derive(Debug, Default)]
pub(super) struct Sleep {
    /// Since when it sleeps, by this node's clock.
    pub(super) since_ns: Option<u64>,
    /// Last entry that the leader has which sends it to sleep; until the end of the turn.
    told: Option<LogIndex>,
}

impl<P, R> GroupCore<P, R> {
    /// Whether it counts no ticks.
    pub(crate) fn is_asleep(&self) -> bool {
        self.sleep.since_ns.is_some()
    }

    /// Sends the group to sleep, if this replica leads, nothing has come since `index`, and nothing is under way.
    pub(crate) fn rest(&mut self, now: u64, index: LogIndex, absent: &[NodeId], out: &mut Effects<P, R>) {
        if !self.leads() || self.is_asleep() || !self.may_rest(index, absent) {
            return;
        }
        let commit = self.commit();
        let others: Vec<ReplicaId> = self.members.voters.iter().copied().filter(|voter| *voter != self.id).collect();
        for to in others {
            let mut message = Message::default();
            message.set_msg_type(MessageType::MsgHeartbeat);
            (message.from, message.to, message.term) = (self.id.0, to.0, self.term().0);
            message.commit = commit.0.min(self.matched(to));
            message.context = [&GOOD_NIGHT[..], &index.0.to_le_bytes()].concat().into();
            self.tell(to.node(), wire::encode(&message), out);
        }
        if self.options.sabotage == Sabotage::LeaseKeptAsleep {
            self.reads.lease_alone(u64::MAX);
        }
        self.sleep.since_ns = Some(now);
    }

    fn may_rest(&mut self, index: LogIndex, absent: &[NodeId]) -> bool {
        let is_free = self.raw.raft.commit_to_current_term()
            && self.raw.raft.lead_transferee.is_none()
            && !self.raw.raft.has_pending_conf()
            && self.proposals.is_empty()
            && !self.reads.waits()
            && self.restoring.is_empty()
            && self.members.learners.is_empty()
            && self.is_course_settled();
        // One that is only cut off may sleep, and would stay behind for ever.
        let progress = self.raw.raft.prs();
        let is_even = |id: &u64| {
            progress.get(*id).is_some_and(|of| of.matched == index.0 || absent.contains(&ReplicaId(*id).node()))
        };
        let others = self.members.voters.iter().map(|voter| voter.0).filter(|id| *id != self.id.0);
        is_free && others.into_iter().all(|id| is_even(&id)) && self.has_all(index)
    }

    /// Whether everything up to an entry is here, nothing else, and nothing is being written.
    fn has_all(&self, index: LogIndex) -> bool {
        (self.applied, self.last_index(), self.commit()) == (index, index, index)
            && self.unsynced.is_empty()
            && self.freezing.is_none()
            && self.written.is_none()
            && self.freeze_pause_ticks == 0
    }

    /// Takes note of a leader's word that the group sleeps.
    pub(super) fn note_good_night(&mut self, message: &Message) -> bool {
        let index =
            message.context.strip_prefix(GOOD_NIGHT).and_then(|index| Some(u64::from_le_bytes(index.try_into().ok()?)));
        self.sleep.told = index.map(LogIndex).filter(|_| message.get_msg_type() == MessageType::MsgHeartbeat);
        self.sleep.told.is_some()
    }

    /// At the end of a turn's inputs: falls asleep if it was told so by its leader, and has all that he has. `now` must not be older than his
    /// word: the time until it is woken counts as time in which he was not heard.
    pub(crate) fn fall_asleep(&mut self, now: u64) {
        let told = self.sleep.told.take();
        if told.is_some_and(|index| !self.leads() && self.leader().is_some() && self.has_all(index)) {
            self.sleep.since_ns = Some(now);
        }
    }

    /// Somebody needs the group.
    pub(crate) fn wake(&mut self, now: u64, out: &mut Effects<P, R>) {
        if !self.end_sleep(now) {
            return;
        }
        if self.leads() {
            self.beat(now);
        } else if let Some(leader) = self.leader() {
            self.tell(leader, Bytes::new(), out);
        }
    }

    /// Counts ticks again. Says whether it slept.
    pub(super) fn end_sleep(&mut self, now: u64) -> bool {
        self.sleep.told = None;
        let Some(since_ns) = self.sleep.since_ns.take() else { return false };
        if self.leads() {
            // Nobody had anything to answer.
            self.raw.raft.election_elapsed = 0;
            return true;
        }
        // One less, because the next tick may come at once.
        let slept_ticks = (now.saturating_sub(since_ns) / self.options.tick_ns).saturating_sub(1);
        let early = self.options.sabotage == Sabotage::WokenVotesAtOnce;
        let slept_ticks = if early { ELECTION_TICKS } else { usize::try_from(slept_ticks).unwrap_or(ELECTION_TICKS) };
        self.quiet_ticks = self.quiet_ticks.saturating_sub(slept_ticks);
        let elapsed = self.raw.raft.election_elapsed.saturating_add(slept_ticks);
        self.raw.raft.election_elapsed = elapsed.min(ELECTION_TICKS);
        self.knock_ticks = KNOCK_TICKS + self.turn_ticks();
        true
    }

    /// A new replica is durable: the first founder asks for votes, and the others tell him that they are there to be asked.
    pub(super) fn greet(&mut self, out: &mut Effects<P, R>) {
        let first = self.successors().next();
        match first {
            Some(first) if first == self.id => self.ask_first(),
            Some(first) if self.members.voters.contains(&self.id) => self.tell(first.node(), Bytes::new(), out),
            Some(_) | None => {}
        }
    }

    /// Asks for votes if nobody ever has.
    pub(super) fn ask_first(&mut self) {
        let is_first = self.successors().next() == Some(self.id);
        if is_first && self.term() == Term::ZERO && self.unsynced.is_empty() && self.raw.raft.promotable() {
            self.campaign();
        }
    }

    /// A message without bytes is a knock: it says nothing but that somebody is there.
    fn tell(&self, to: NodeId, bytes: Bytes, out: &mut Effects<P, R>) {
        out.messages.entry(to).or_default().push(GroupMessage { group: self.group, bytes });
    }
}
