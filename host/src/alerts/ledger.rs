//! Decides when a webhook hears of a problem, and of its end. Pure.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_admin::health::{Grade, Problem};

/// A problem must last this long to be sent, and be gone for as long to be resolved. A restart or an election takes less.
const SETTLING: Duration = Duration::from_secs(20);
const UNREACHABLE: &str = "no_volume_manager";
/// The notes that are sent too.
const NOTES: [&str; 2] = ["quota", "volume_quota"];

/// All of a problem but its text, which has times and counts.
type Key = (std::cmp::Reverse<Grade>, &'static str, Option<String>, Option<u64>, Option<u64>, Option<String>);

struct Seen {
    problem: Problem,
    first: Duration,
    last: Duration,
}

/// The contents of a message.
#[derive(Debug, PartialEq)]
pub(super) struct News {
    /// All present problems, the most severe first.
    pub(super) firing: Vec<Problem>,
    pub(super) resolved: Vec<Problem>,
}

#[derive(Default)]
pub(super) struct Ledger {
    now: Duration,
    seen: BTreeMap<Key, Seen>,
    /// The problems that the receiver knows of.
    told: BTreeMap<Key, Problem>,
    /// The time of the last delivery.
    sent: Duration,
    sends: bool,
    /// It has delivered nothing since it became the sender.
    has_taken_over: bool,
}

impl Ledger {
    /// `problems` is `None` if no volume manager answers. Unless this process `sends`, another one is taken to have done so.
    pub(super) fn observe(&mut self, now: Duration, problems: Option<Vec<Problem>>, sends: bool) {
        self.now = now;
        let problems = problems.unwrap_or_else(|| {
            let text = "no volume manager answers; start those that are offline".to_owned();
            let (volume, node, disk, duty, subjects) = Default::default();
            let own =
                Problem { grade: Grade::Unavailable, kind: UNREACHABLE, text, volume, node, disk, duty, subjects };
            // Nothing is known to have ended.
            self.firing().map(|(_, it)| it.clone()).chain([own]).collect()
        });
        for problem in problems.into_iter().filter(|it| it.grade > Grade::Note || NOTES.contains(&it.kind)) {
            let Problem { grade, kind, volume, node, disk, duty, .. } = problem.clone();
            let key = (std::cmp::Reverse(grade), kind, volume, node, disk, duty);
            let first = self.seen.get(&key).map_or(now, |it| it.first);
            self.seen.insert(key, Seen { problem, first, last: now });
        }
        self.seen.retain(|_, it| now.saturating_sub(it.last) < SETTLING);
        if !sends {
            self.delivered();
        }
        // The former sender may have ended before its delivery.
        self.has_taken_over = sends && (self.has_taken_over || !self.sends);
        self.sends = sends;
    }

    fn firing(&self) -> impl Iterator<Item = (&Key, &Problem)> {
        self.seen
            .iter()
            .filter(|(_, it)| it.last.saturating_sub(it.first) >= SETTLING)
            .map(|(key, it)| (key, &it.problem))
    }

    /// The message that is due. With `repetition`, present problems are sent again at that interval.
    pub(super) fn news(&self, repetition: Option<Duration>) -> Option<News> {
        let firing = BTreeMap::from_iter(self.firing());
        let resolved =
            Vec::from_iter(self.told.iter().filter(|(key, _)| !firing.contains_key(key)).map(|it| it.1.clone()));
        let is_repeated = self.has_taken_over || repetition.is_some_and(|pause| self.now >= self.sent + pause);
        let is_known = |key, it: &Problem| {
            self.told.get(key).is_some_and(|told| it.subjects.iter().all(|name| told.subjects.contains(name)))
        };
        let is_due = !resolved.is_empty() || firing.iter().any(|(key, it)| is_repeated || !is_known(*key, it));
        // A message without problems says that the cluster is healthy.
        let is_problem = |key: &Key| key.0.0 > Grade::Note;
        let is_true = firing.keys().any(|key| is_problem(key)) || !self.seen.keys().any(is_problem);
        (is_due && is_true).then(|| News { firing: firing.into_values().cloned().collect(), resolved })
    }

    pub(super) fn delivered(&mut self) {
        self.told = self.firing().map(|(key, it)| (key.clone(), it.clone())).collect();
        (self.sent, self.has_taken_over) = (self.now, false);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn problem(kind: &'static str, grade: Grade) -> Problem {
        Problem {
            grade,
            kind,
            text: String::new(),
            volume: None,
            node: None,
            disk: None,
            duty: None,
            subjects: Vec::new(),
        }
    }

    /// Observes one state each five seconds, delivers all news, and returns them as `firing/resolved`.
    fn run(ledger: &mut Ledger, seconds: u64, kinds: Option<&[&'static str]>, sends: bool) -> Vec<String> {
        let names = |all: &[Problem]| Vec::from_iter(all.iter().map(|it| it.kind)).join(",");
        let mut round = || {
            let problems = kinds.map(|all| all.iter().map(|it| problem(it, Grade::Degraded)).collect());
            ledger.observe(ledger.now + Duration::from_secs(5), problems, sends);
            let news = ledger.news(None)?;
            ledger.delivered();
            Some(format!("{}/{}", names(&news.firing), names(&news.resolved)))
        };
        (0..seconds / 5).filter_map(|_| round()).collect()
    }

    #[test]
    fn a_lasting_problem_and_its_end_are_sent_once_and_a_brief_one_never() {
        let mut ledger = Ledger::default();
        assert_eq!(run(&mut ledger, 15, Some(&["brief"]), true), [""; 0]);
        assert_eq!(run(&mut ledger, 600, Some(&["disk"]), true), ["disk/"]);
        assert_eq!(run(&mut ledger, 10, Some(&[]), true), [""; 0]);
        assert_eq!(run(&mut ledger, 60, Some(&["disk"]), true), [""; 0]);
        assert_eq!(run(&mut ledger, 60, Some(&[]), true), ["/disk"]);
    }

    #[test]
    fn a_failed_delivery_is_repeated_and_a_note_is_not_sent() {
        let mut ledger = Ledger::default();
        for seconds in [0, 15, 30, 45] {
            let problems = vec![problem("disk", Grade::AtRisk), problem("maintenance", Grade::Note)];
            ledger.observe(Duration::from_secs(seconds), Some(problems), true);
            assert_eq!(ledger.news(None).map(|it| it.firing.len()), (seconds >= 30).then_some(1));
        }
    }

    #[test]
    fn a_new_leader_sends_what_its_predecessor_may_not_have_sent() {
        let mut ledger = Ledger::default();
        assert_eq!(run(&mut ledger, 60, Some(&["disk"]), false), [""; 0]);
        assert_eq!(run(&mut ledger, 60, Some(&["disk"]), true), ["disk/"]);
    }

    #[test]
    fn a_note_is_sent_again_for_a_further_subject_but_not_while_an_outage_begins() {
        let mut ledger = Ledger::default();
        let mut sent_count = |seconds: u64, subjects: &[&str], answers: bool| {
            let subjects = Vec::from_iter(subjects.iter().map(ToString::to_string));
            let note = Problem { subjects, ..problem("quota", Grade::Note) };
            let mut is_sent = || {
                ledger.observe(ledger.now + Duration::from_secs(5), answers.then(|| vec![note.clone()]), true);
                ledger.news(None).map(|_| ledger.delivered()).is_some()
            };
            (0..seconds / 5).filter(|_| is_sent()).count()
        };
        assert_eq!([&["a"][..], &["b", "a"], &["a"]].map(|names| sent_count(60, names, true)), [1, 1, 0]);
        assert_eq!([sent_count(5, &[], false), sent_count(10, &["c"], true), sent_count(60, &["c"], true)], [0, 0, 1]);
    }

    #[test]
    fn silent_volume_managers_are_sent_and_resolve_nothing() {
        let mut ledger = Ledger::default();
        run(&mut ledger, 60, Some(&["disk"]), true);
        assert_eq!(run(&mut ledger, 600, None, true), ["no_volume_manager,disk/"]);
        assert_eq!(run(&mut ledger, 60, Some(&["disk"]), true), ["disk/no_volume_manager"]);
    }
}
