//! Tables that nobody uses sleep (R27, decision 5): when all of the leader's own work has found nothing left to do, in the same state of table and
//! cluster, and that for a while.

use super::patience::Patience;
use holdfast_common::{LogIndex, NodeId, Term};
use holdfast_consensus::{GroupStatus, Role};

/// Part of a leader's own work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Worker {
    Upkeep,
    Sweep,
    Collector,
    Healer,
    Repacker,
}

const WORKERS: usize = Worker::Repacker as usize + 1;

/// State in which a worker looked for something to do. To be read before the look: what has come since keeps the table awake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Grounds {
    pub(crate) term: Term,
    pub(crate) applied: LogIndex,
    /// See [`super::known::Known::news_of`].
    pub(crate) news: (u64, u64),
}

/// Words of the workers of one table.
#[derive(Debug, Default)]
pub(crate) struct Idleness {
    /// Grounds on which each found nothing to do the last time.
    of: [Option<Grounds>; WORKERS],
    /// Since when all agree, and on what.
    since: Option<(Grounds, u64)>,
    patience: Patience,
}

impl Idleness {
    pub(crate) fn new(patience: Patience) -> Self {
        Self { patience, ..Self::default() }
    }

    /// Takes note of whether a worker found nothing to do.
    pub(crate) fn note(&mut self, worker: Worker, grounds: Grounds, is_idle: bool) {
        self.of[worker as usize] = is_idle.then_some(grounds);
    }

    /// Index as of which the table may sleep, if it may. `present` is as of now.
    pub(crate) fn rests_at(&mut self, present: Grounds, now_ms: u64) -> Option<LogIndex> {
        if self.of.iter().any(|grounds| *grounds != Some(present)) {
            self.since = None;
            return None;
        }
        let since = self.since.filter(|(grounds, _)| *grounds == present);
        let (_, since_ms) = *self.since.insert(since.unwrap_or((present, now_ms)));
        (now_ms.saturating_sub(since_ms) >= self.patience.rest_delay_ms()).then_some(present.applied)
    }
}

/// Whether a replica, if it sleeps, has to wake when the volume manager says something new that concerns its table. `is_alive`: whether a node is, by the
/// same word: a leader that died in its sleep would be missed by nobody.
pub(crate) fn must_wake(status: &GroupStatus, is_alive: impl Fn(NodeId) -> bool) -> bool {
    match status.role {
        Role::Leader => true,
        Role::Follower | Role::Candidate => status.leader.is_some_and(|leader| !is_alive(leader)),
        Role::Stopped => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    const ALL: [Worker; WORKERS] = [Worker::Upkeep, Worker::Sweep, Worker::Collector, Worker::Healer, Worker::Repacker];

    fn grounds(applied: u64, news: u64) -> Grounds {
        Grounds { term: Term(2), applied: LogIndex(applied), news: (news, 0) }
    }

    #[test]
    fn a_table_rests_when_all_have_found_nothing_to_do_for_a_while_and_nothing_has_come_since() {
        let delay_ms = Patience::default().rest_delay_ms();
        let mut idleness = Idleness::default();
        ALL[1..].iter().for_each(|worker| idleness.note(*worker, grounds(5, 1), true));
        assert_eq!(idleness.rests_at(grounds(5, 1), 0), None, "one has not looked");
        idleness.note(Worker::Upkeep, grounds(5, 1), true);
        assert_eq!(idleness.rests_at(grounds(5, 1), 100), None, "only just");
        assert_eq!(idleness.rests_at(grounds(5, 1), 100 + delay_ms), Some(LogIndex(5)));
        assert_eq!(idleness.rests_at(grounds(6, 1), 100 + delay_ms), None, "an entry has come");
        assert_eq!(idleness.rests_at(grounds(5, 1), 101 + delay_ms), None, "it begins anew");
        assert_eq!(idleness.rests_at(grounds(5, 2), 200 + 2 * delay_ms), None, "a disk has died");
        idleness.note(Worker::Healer, grounds(5, 1), false);
        assert_eq!(idleness.rests_at(grounds(5, 1), 900 + 3 * delay_ms), None, "one has something to do");
    }

    #[test]
    fn news_wake_the_leader_and_its_death_wakes_the_others() {
        let status = |role, leader| GroupStatus { role, leader: Some(NodeId(leader)), ..GroupStatus::default() };
        let wakes = |status| must_wake(&status, |node| node == NodeId(1));
        assert!(wakes(status(Role::Leader, 1)) && wakes(status(Role::Follower, 2)));
        assert!(!wakes(status(Role::Follower, 1)) && !wakes(status(Role::Stopped, 2)));
    }
}
