//! Records the last success and the last failure of background duties. Pure: times are monotonic milliseconds, passed in.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::time::Duration;

pub use crate::duty::Severity;
use crate::duty::{Failure, Pass, Report};

/// Most entries of one reporter. Failures displace successes.
pub const REPORTS_MAX: usize = 256;
/// A longer error or remedy is cut.
pub const TEXT_BYTES_MAX: usize = 400;
/// Longest name, title or subject.
const NAME_BYTES_MAX: usize = 128;
const PASS_REMEDY: &str = "check the load and the log of the process, or of the volume's leader";

/// Fails while the disk of a metanode or volume manager is too full for changes that need space.
pub const RAFT_LOG: Duty = Duty::new("raft_log", "extending the Raft log");

/// A kind of background work.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Duty {
    name: &'static str,
    title: &'static str,
    tolerance_ms: u64,
    severity: Severity,
}

impl Duty {
    /// `name` is released in JSON and metrics. `title` is the subject of "... has been failing".
    #[must_use]
    pub const fn new(name: &'static str, title: &'static str) -> Self {
        Self { name, title, tolerance_ms: 0, severity: Severity::Degraded }
    }

    /// Failures become a problem only when they have lasted this long.
    #[must_use]
    pub const fn tolerating_ms(self, tolerance_ms: u64) -> Self {
        Self { tolerance_ms, ..self }
    }

    /// Sets the severity of that problem.
    #[must_use]
    pub const fn graded(self, severity: Severity) -> Self {
        Self { severity, ..self }
    }

    /// See [`Key::on_volume`].
    #[must_use]
    pub fn on_volume(self, name: &str) -> Key {
        Key::from(self).on_volume(name)
    }

    /// See [`Key::on_disk`].
    #[must_use]
    pub fn on_disk(self, disk: u64) -> Key {
        Key::from(self).on_disk(disk)
    }

    /// See [`Key::about`].
    #[must_use]
    pub fn about(self, subject: impl Display) -> Key {
        Key::from(self).about(subject)
    }
}

/// A duty and what it works on. Each key succeeds and fails independently.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Key {
    duty: Duty,
    volume: String,
    disk: u64,
    subject: String,
}

impl From<Duty> for Key {
    fn from(duty: Duty) -> Self {
        Self { duty, volume: String::new(), disk: 0, subject: String::new() }
    }
}

impl Display for Key {
    fn fmt(&self, to: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        to.write_str(self.duty.title)?;
        [&self.volume, &self.subject].iter().filter(|it| !it.is_empty()).try_for_each(|it| write!(to, " for '{it}'"))
    }
}

impl Key {
    /// For one volume.
    #[must_use]
    pub fn on_volume(self, name: &str) -> Self {
        Self { volume: line(name, NAME_BYTES_MAX), ..self }
    }

    /// For one disk.
    #[must_use]
    pub fn on_disk(self, disk: u64) -> Self {
        Self { disk, ..self }
    }

    /// For anything else that has a name.
    #[must_use]
    pub fn about(self, subject: impl Display) -> Self {
        Self { subject: line(subject, NAME_BYTES_MAX), ..self }
    }
}

/// The state of a duty's pass: the work that was outstanding when the pass began.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PassState {
    /// No work is outstanding, or it waits for a reason that is reported elsewhere.
    Idle,
    /// Begins a pass, unless one has begun.
    Unfinished {
        /// The time that it may take. The highest limit of a pass counts.
        limit_ms: u64,
    },
    /// A pass whose beginning is stored, so that it outlasts this process.
    Resumed {
        /// The time since its beginning.
        age_ms: u64,
        /// The time that it may take.
        limit_ms: u64,
    },
    /// A success, unless the duty is failing.
    Complete,
}

/// The duties of one reporter.
#[derive(Clone, Debug, Default)]
pub struct DutyLog {
    /// Boxed, because most tables have one entry or two, and a tree's node has room for eleven.
    entries: BTreeMap<Box<Key>, Box<Entry>>,
}

#[derive(Clone, Debug, Default)]
struct Entry {
    /// Negative if it was before the start of the clock.
    succeeded_ms: Option<i64>,
    /// When the unfinished pass began, likewise, and its limit.
    pass: Option<(i64, u64)>,
    failing_since_ms: Option<u64>,
    last_error: Option<Fault>,
    /// Takes effect at its time, unless an outcome is recorded first.
    overdue: Option<Fault>,
}

#[derive(Clone, Debug)]
struct Fault {
    at_ms: u64,
    error: String,
    remedy: String,
}

impl Fault {
    fn new(at_ms: u64, error: impl Display, remedy: impl Display) -> Self {
        Self { at_ms, error: line(error, TEXT_BYTES_MAX), remedy: line(remedy, TEXT_BYTES_MAX) }
    }
}

impl Entry {
    fn overdue_at(&self, now_ms: u64) -> Option<&Fault> {
        self.overdue.as_ref().filter(|fault| fault.at_ms <= now_ms)
    }

    fn failing_since_ms(&self, now_ms: u64) -> Option<u64> {
        self.failing_since_ms.or(self.overdue_at(now_ms).map(|fault| fault.at_ms))
    }
}

impl DutyLog {
    /// Records a success, which ends a failure.
    pub fn succeeded(&mut self, now_ms: u64, key: impl Into<Key>) {
        self.succeeded_before(now_ms, key, 0);
    }

    /// Records a success of this age, which may be that of an earlier process.
    pub fn succeeded_before(&mut self, now_ms: u64, key: impl Into<Key>, age_ms: u64) {
        if let Some(entry) = self.entry(now_ms, key.into()) {
            entry.succeeded_ms = Some(now_ms.cast_signed().saturating_sub_unsigned(age_ms));
            (entry.failing_since_ms, entry.overdue, entry.pass) = (None, None, None);
        }
    }

    /// Follows a duty whose passes have many steps. The outcomes of steps do not extend the limit of a pass.
    pub fn note_pass(&mut self, now_ms: u64, key: impl Into<Key>, state: PassState) {
        let key = key.into();
        match state {
            PassState::Unfinished { limit_ms } => {
                if let Some(entry) = self.entry(now_ms, key) {
                    let (_, limit) = entry.pass.get_or_insert((now_ms.cast_signed(), 0));
                    *limit = limit_ms.max(*limit);
                }
            }
            PassState::Resumed { age_ms, limit_ms } => {
                if let Some(entry) = self.entry(now_ms, key) {
                    entry.pass = Some((now_ms.cast_signed().saturating_sub_unsigned(age_ms), limit_ms));
                }
            }
            PassState::Complete if !self.is_failing(now_ms, key.clone()) => self.succeeded(now_ms, key),
            PassState::Complete | PassState::Idle => {
                if let Some(entry) = self.entries.get_mut(&key) {
                    entry.pass = None;
                }
            }
        }
    }

    /// Records a failure, which lasts until the next success. `remedy` tells the administrator what to do.
    pub fn failed(&mut self, now_ms: u64, key: impl Into<Key>, error: impl Display, remedy: impl Display) {
        if let Some(entry) = self.entry(now_ms, key.into()) {
            entry.failing_since_ms = entry.failing_since_ms(now_ms).or(Some(now_ms));
            (entry.last_error, entry.overdue) = (Some(Fault::new(now_ms, error, remedy)), None);
        }
    }

    /// Makes it a failure if no outcome is recorded in time. An earlier deadline stays.
    pub fn expect(&mut self, now_ms: u64, key: impl Into<Key>, within_ms: u64, remedy: impl Display) {
        if let Some(entry) = self.entry(now_ms, key.into()) {
            let limit = humantime::format_duration(Duration::from_millis(within_ms));
            let due_ms = now_ms.saturating_add(within_ms);
            entry.overdue.get_or_insert_with(|| Fault::new(due_ms, format!("no progress within {limit}"), remedy));
        }
    }

    /// Ends a failure without a success, because a step has worked or no work is left.
    pub fn idle(&mut self, key: impl Into<Key>) {
        if let Some(entry) = self.entries.get_mut(&key.into()) {
            (entry.failing_since_ms, entry.overdue) = (None, None);
        }
    }

    /// Forgets a duty that no longer applies.
    pub fn remove(&mut self, key: impl Into<Key>) {
        self.entries.remove(&key.into());
    }

    /// Forgets the duties of all volumes that `keep` rejects.
    pub fn retain_volumes(&mut self, keep: impl Fn(&str) -> bool) {
        self.entries.retain(|key, _| key.volume.is_empty() || keep(&key.volume));
    }

    /// Whether its last outcome is a failure that has not ended.
    pub fn is_failing(&self, now_ms: u64, key: impl Into<Key>) -> bool {
        self.entries.get(&key.into()).is_some_and(|entry| entry.failing_since_ms(now_ms).is_some())
    }

    /// The error of a recorded failure that has not ended.
    #[must_use]
    pub fn error_of(&self, key: &Key) -> Option<&str> {
        let entry = self.entries.get(key).filter(|entry| entry.failing_since_ms.is_some())?;
        Some(&entry.last_error.as_ref()?.error)
    }

    /// The duties that have had an outcome or have begun a pass, failing ones first.
    #[must_use]
    pub fn reports(&self, now_ms: u64) -> Vec<Report> {
        let age = |then_ms| now_ms.saturating_sub(then_ms);
        let reports = self.entries.iter().map(|(key, entry)| Report {
            duty: key.duty.name.to_owned(),
            volume: key.volume.clone(),
            disk: key.disk,
            subject: key.subject.clone(),
            title: key.duty.title.to_owned(),
            success_age_ms: entry.succeeded_ms.map(|then_ms| now_ms.saturating_sub_signed(then_ms)),
            pass: entry
                .pass
                .map(|(begun_ms, limit_ms)| Pass { age_ms: now_ms.saturating_sub_signed(begun_ms), limit_ms }),
            failure: entry.overdue_at(now_ms).or(entry.last_error.as_ref()).map(|fault| Failure {
                error: fault.error.clone(),
                remedy: fault.remedy.clone(),
                age_ms: age(fault.at_ms),
                failing_ms: entry.failing_since_ms(now_ms).map(age),
                tolerance_ms: key.duty.tolerance_ms,
                severity: key.duty.severity.into(),
            }),
        });
        let has_news = |it: &Report| it.success_age_ms.is_some() || it.failure.is_some() || it.pass.is_some();
        let mut reports: Vec<_> = reports.filter(has_news).collect();
        reports.sort_by_key(|report| std::cmp::Reverse(report.failing_ms()));
        reports
    }

    /// `None` if the log is full of failures.
    fn entry(&mut self, now_ms: u64, key: Key) -> Option<&mut Entry> {
        if self.entries.len() >= REPORTS_MAX && !self.entries.contains_key(&key) {
            let working = self.entries.iter().filter(|(_, entry)| entry.failing_since_ms(now_ms).is_none());
            let oldest = working
                .min_by_key(|(_, entry)| (entry.overdue.is_some() || entry.pass.is_some(), entry.succeeded_ms))?
                .0
                .clone();
            self.entries.remove(&oldest);
        }
        Some(self.entries.entry(Box::new(key)).or_default())
    }
}

impl Report {
    /// How long the duty has been failing, if it is.
    #[must_use]
    pub fn failing_ms(&self) -> Option<u64> {
        self.failure.as_ref()?.failing_ms
    }

    /// Whether it reports a failure of this duty that has not ended.
    #[must_use]
    pub fn is_failing(&self, duty: Duty) -> bool {
        self.duty == duty.name && self.failing_ms().is_some()
    }

    /// The failure, if it has outlasted its tolerance.
    #[must_use]
    pub fn problem(&self) -> Option<&Failure> {
        self.failure.as_ref().filter(|failure| failure.failing_ms >= Some(failure.tolerance_ms))
    }

    /// Turns a pass that has exceeded its limit into a failure, unless the duty has a problem already.
    #[must_use]
    pub fn judged(mut self) -> Self {
        if let Some(pass) = self.pass.filter(|pass| pass.age_ms >= pass.limit_ms && self.problem().is_none()) {
            let limit = humantime::format_duration(Duration::from_secs(pass.limit_ms / 1000));
            self.failure = Some(Failure {
                error: format!("no pass was completed within {limit}"),
                remedy: PASS_REMEDY.to_owned(),
                failing_ms: Some(pass.age_ms - pass.limit_ms),
                ..Failure::default()
            });
        }
        self
    }

    /// The report as it reads after this much more time. A pass ages only while its reporter runs.
    #[must_use]
    pub fn aged(mut self, elapsed_ms: u64) -> Self {
        let of_failure = self.failure.iter_mut().flat_map(|it| it.failing_ms.iter_mut().chain([&mut it.age_ms]));
        of_failure.chain(&mut self.success_age_ms).for_each(|age_ms| *age_ms = age_ms.saturating_add(elapsed_ms));
        self
    }

    /// Applies the limits of texts to a report from the network.
    #[must_use]
    pub fn sanitized(mut self) -> Self {
        for name in [&mut self.duty, &mut self.volume, &mut self.subject, &mut self.title] {
            *name = line(&name, NAME_BYTES_MAX);
        }
        for text in self.failure.iter_mut().flat_map(|failure| [&mut failure.error, &mut failure.remedy]) {
            *text = line(&text, TEXT_BYTES_MAX);
        }
        self
    }
}

/// A bounded text that is safe to print on a terminal. An error comes with its causes.
#[must_use]
pub fn line(text: impl Display, bytes_max: usize) -> String {
    let text = format!("{text:#}");
    text[..text.floor_char_boundary(bytes_max)].replace(char::is_control, " ")
}

#[cfg(test)]
mod tests;
