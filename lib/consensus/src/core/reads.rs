//! The leader's lease, and the reads that wait for it. Pure.
//!
//! A round is a heartbeat with a context of its own. Its answers by a majority say that none of them gives a vote for
//! an election timeout from when the round began, so that until then nobody else can have acknowledged anything: what
//! this leader has applied is everything there is, once that includes what was committed when the round began.

use std::collections::VecDeque;

use holdfast_common::LogIndex;
use raft::ReadState;

use super::effects::Effects;
use super::{CoreOptions, GroupCore};
use crate::config::ELECTION_TICKS;
use crate::sabotage::Sabotage;
use crate::status::ReadError;

/// Most reads that wait for a lease.
const READS_MAX: usize = 64 << 10;
/// Unanswered rounds remembered. A leader without a majority steps down within two election timeouts.
const ROUNDS_MAX: usize = 32;

struct Round {
    context: u64,
    began_ns: u64,
}

struct Granted {
    began_ns: u64,
    index: LogIndex,
}

pub(super) struct Reads<R> {
    lease_ns: u64,
    until_ns: u64,
    /// No lease any more in this term.
    is_barred: bool,
    /// Confirmed rounds that wait until their index is applied, oldest first. If the leader's disk is slower than its followers', the
    /// newest one is always ahead of it.
    granted: VecDeque<Granted>,
    /// When the last round began that was confirmed and applied: reads that came before it may go ahead.
    confirmed_ns: Option<u64>,
    rounds: VecDeque<Round>,
    pub(super) next_context: u64,
    /// With the times at which they came.
    waiting: Vec<(u64, R)>,
    pub(super) round_wanted: bool,
}

impl<R> Reads<R> {
    pub(super) fn new(lease_ns: u64) -> Self {
        Self {
            lease_ns,
            until_ns: 0,
            is_barred: false,
            granted: VecDeque::new(),
            confirmed_ns: None,
            rounds: VecDeque::new(),
            next_context: 1,
            waiting: Vec::new(),
            round_wanted: false,
        }
    }

    pub(super) fn leased(&self, now: u64) -> bool {
        now < self.until_ns
    }

    pub(super) fn lease_until_ns(&self) -> u64 {
        self.until_ns
    }

    /// The lease of the only voter: nobody else can lead before he says so.
    pub(super) fn lease_alone(&mut self, until_ns: u64) {
        if !self.is_barred {
            self.until_ns = until_ns;
        }
    }

    /// Lets the lease run out, and takes none again before [`Self::reset`]. Reads need a round each.
    pub(super) fn bar_lease(&mut self) {
        self.is_barred = true;
    }

    pub(super) fn wait(&mut self, now: u64, read: R) -> Result<(), R> {
        if self.waiting.len() >= READS_MAX {
            return Err(read);
        }
        self.waiting.push((now, read));
        Ok(())
    }

    pub(super) fn waits(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Whether a read waits that came after all confirmed rounds began.
    fn needs_round(&self) -> bool {
        self.waiting.last().is_some_and(|(came, _)| self.granted.back().is_none_or(|last| *came > last.began_ns))
    }

    pub(super) fn round_runs(&self) -> bool {
        !self.rounds.is_empty()
    }

    /// The context of a new round that begins now.
    pub(super) fn begin_round(&mut self, now: u64) -> Vec<u8> {
        if self.rounds.len() >= ROUNDS_MAX {
            self.rounds.pop_front();
        }
        let context = self.next_context;
        self.next_context += 1;
        self.rounds.push_back(Round { context, began_ns: now });
        context.to_le_bytes().to_vec()
    }

    /// A majority answered these rounds.
    pub(super) fn confirm(&mut self, states: Vec<ReadState>) {
        for state in states {
            let Some(position) = self.rounds.iter().position(|r| state.request_ctx == r.context.to_le_bytes()) else {
                continue;
            };
            let began_ns = self.rounds[position].began_ns;
            self.rounds.drain(..=position);
            self.granted.truncate(ROUNDS_MAX - 1);
            self.granted.push_back(Granted { began_ns, index: LogIndex(state.index) });
        }
    }

    /// Turns what was granted into a lease if enough is applied.
    pub(super) fn settle(&mut self, applied: LogIndex) {
        while let Some(granted) = self.granted.pop_front_if(|granted| applied >= granted.index) {
            if !self.is_barred {
                self.until_ns = self.until_ns.max(granted.began_ns.saturating_add(self.lease_ns));
            }
            self.confirmed_ns = self.confirmed_ns.max(Some(granted.began_ns));
        }
    }

    /// Takes the reads that may go ahead: under the lease, or because a round began after they came. `now` may be as
    /// old as the inputs of this turn: whoever waits came before it, and then nobody else led.
    pub(super) fn served(&mut self, now: u64) -> Vec<R> {
        let leased = self.leased(now);
        let confirmed = self.confirmed_ns;
        let (served, waiting) = std::mem::take(&mut self.waiting)
            .into_iter()
            .partition(|(came, _)| leased || confirmed.is_some_and(|began| *came <= began));
        self.waiting = waiting;
        served.into_iter().map(|(_, read): (u64, R)| read).collect()
    }

    /// Leadership is gone: takes back the lease and hands out whoever waits.
    pub(super) fn reset(&mut self) -> Vec<R> {
        (self.until_ns, self.is_barred) = (0, false);
        self.granted.clear();
        self.confirmed_ns = None;
        self.rounds.clear();
        self.round_wanted = false;
        std::mem::take(&mut self.waiting).into_iter().map(|(_, read)| read).collect()
    }
}

impl<P, R> GroupCore<P, R> {
    /// Asks to read the state as of now or later.
    pub(crate) fn read(&mut self, now: u64, ticket: R, out: &mut Effects<P, R>) {
        self.wake(now, out);
        if !self.leads() {
            out.reads.push((self.group, ticket, Err(ReadError::NotLeader { leader: self.leader() })));
        } else if self.reads.leased(now) || self.options.sabotage == Sabotage::ReadsWithoutQuorum {
            out.reads.push((self.group, ticket, Ok(())));
        } else if let Err(ticket) = self.reads.wait(now, ticket) {
            out.reads.push((self.group, ticket, Err(ReadError::Overloaded)));
        } else if !self.reads.round_runs() {
            self.beat(now);
        }
    }

    pub(super) fn settle_reads(&mut self, now: u64, out: &mut Effects<P, R>) {
        let group = self.group;
        if !self.leads() {
            let leader = self.leader();
            let lost = self.reads.reset();
            out.reads.extend(lost.into_iter().map(|ticket| (group, ticket, Err(ReadError::NotLeader { leader }))));
            return;
        }
        let ready = self.raw.raft.commit_to_current_term();
        if self.alone() && ready && self.applied >= self.commit() {
            // Once others are to vote, its lease has an end, as everybody's: with its former word they would be elected under it.
            let grows = self.raw.raft.has_pending_conf() && self.options.sabotage != Sabotage::LoneLeaseKept;
            self.reads.lease_alone(if grows { now + lease_ns(&self.options) } else { u64::MAX });
        }
        self.reads.settle(self.applied);
        out.reads.extend(self.reads.served(now).into_iter().map(|ticket| (group, ticket, Ok(()))));
        self.reads.round_wanted = ready && !self.alone() && self.reads.needs_round() && !self.reads.round_runs();
    }

    /// Until when reads may be served without asking anybody; 0 for never.
    pub(crate) fn lease_until_ns(&self) -> u64 {
        if self.is_stopped() { 0 } else { self.reads.lease_until_ns() }
    }
}

/// Time after a round's beginning for which nobody else can lead. Voters that answered the round give no vote for
/// [`ELECTION_TICKS`] ticks, the first of which may come at once; a tenth is left to clocks that differ.
pub(super) fn lease_ns(options: &CoreOptions) -> u64 {
    let lease_ns = (ELECTION_TICKS as u64 - 1) * options.tick_ns / 10 * 9;
    if options.sabotage == Sabotage::LeaseOutlivesPatience { 3 * lease_ns } else { lease_ns }
}
