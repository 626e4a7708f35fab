//! Scenarios: the ordinary mix of faults, and scripts that repeat one rare sequence of events.

use std::io;

use holdfast_common::NodeId;

use super::{Event, MS, REPLICAS, World};

/// The faults of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Scenario {
    /// Faults of all kinds.
    Mixed {
        /// Five nodes, between which the voters move.
        is_managed: bool,
        /// Raft groups may sleep, and clients leave them alone now and then.
        is_sleepy: bool,
    },
    /// The leader is cut off while it takes writes, and dies soon after it installs its successor's snapshot.
    Isolation,
    /// One follower is cut off from the leader and campaigns. Then the other, on which the lease rests, restarts.
    VoterRestarts,
    /// The same, but the other follower is sent to sleep.
    VoterSleeps,
    /// The leader hands over, and hears nothing more from about the moment at which it does.
    DeafHandOver,
}

/// The second step of a script.
#[derive(Clone, Copy)]
pub(super) enum Step {
    Kill(u64),
    Rest(u64),
    /// Cuts the link from the first node to the second.
    Cut(u64, u64),
    Heal,
}

impl Scenario {
    /// Voters change in every second run, and Raft groups sleep in every third.
    pub(super) fn of(seed: u64) -> Self {
        Self::Mixed { is_managed: seed.is_multiple_of(2), is_sleepy: seed.is_multiple_of(3) }
    }

    pub(super) fn is_scripted(self) -> bool {
        !matches!(self, Self::Mixed { .. })
    }
}

impl World {
    /// Begins one round of the script. Returns the time until the next.
    pub(super) fn play(&mut self) -> u64 {
        let Some(leader) = self.replicas.values().find(|replica| replica.leads()).map(|replica| replica.node) else {
            return 200 * MS;
        };
        let usurper = 1 + (leader + self.streams.of("script", 0).below(REPLICAS - 1)) % REPLICAS;
        let voter = (1..=REPLICAS).find(|node| ![leader, usurper].contains(node)).expect("three replicas");
        let delay = 1_900 * MS + self.streams.of("script", 0).below(700) * MS;
        if self.scenario == Scenario::Isolation {
            self.cut = [(leader, usurper), (usurper, leader), (leader, voter), (voter, leader)].into();
            self.after(delay, Event::Script(Step::Heal));
            return delay + 1_500 * MS;
        }
        // A follower that falls behind would not be elected.
        self.no_writes_until = self.now + delay + 1_000 * MS;
        if self.scenario == Scenario::DeafHandOver {
            self.with(leader, |replica, world| replica.hand_over(NodeId(usurper), world));
            self.after(delay, Event::Script(Step::Cut(usurper, leader)));
        } else {
            self.cut = [(leader, usurper), (usurper, leader)].into();
            let step = if self.scenario == Scenario::VoterSleeps { Step::Rest(leader) } else { Step::Kill(voter) };
            self.after(delay, Event::Script(step));
            self.after(delay + MS, Event::Script(Step::Cut(leader, voter)));
        }
        self.after(delay + MS, Event::Script(Step::Cut(voter, leader)));
        self.after(delay + 2_000 * MS, Event::Script(Step::Heal));
        delay + 3_000 * MS
    }

    pub(super) fn take_step(&mut self, step: Step) {
        match step {
            _ if self.healing => {}
            Step::Kill(node) => self.with(node, |_, _| Err(io::Error::other("killed"))),
            Step::Rest(node) => self.with(node, |replica, world| replica.rest(world)),
            Step::Cut(from, to) => drop(self.cut.insert((from, to))),
            Step::Heal => self.cut.clear(),
        }
    }
}
