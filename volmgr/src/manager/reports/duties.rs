//! The latest duty reports of nodes, tables and other processes. Pure. Reports age by this process's monotonic clock, so that a
//! sleeping table need not repeat them.

use std::collections::BTreeMap;

use holdfast_common::{NodeId, VolumeId};
use holdfast_proto::control::{TableReport, VolumeState};
use holdfast_proto::duties::{RAFT_LOG, REPORTS_MAX, line};
use holdfast_proto::duty::{
    Failure, ListDutiesRequest, ListDutiesResponse, Report, ReportDutiesRequest, ReportDutiesResponse, Reporter,
    Severity,
};
use holdfast_proto::security::Mode;
use prost::Message as _;

use crate::manager::Denial;
use crate::manager::queries::page;
use crate::state::{ClusterState, Interner, Shared};

/// A process that has not reported for this long has stopped.
const PROCESS_SILENCE_MS: u64 = 15_000;
/// A silent process may have been retired, so its failure becomes a note after an hour, and is forgotten after a day.
const SILENCE_GRADED_MS: u64 = 3_600_000;
const SILENCE_LISTED_MS: u64 = 24 * SILENCE_GRADED_MS;
const PROCESSES_MAX: usize = 1024;
const PROCESS_NAME_BYTES_MAX: usize = 128;
/// How long a failure under a table's former leader stands while the new one has no outcome.
const INHERITED_MS: u64 = 60_000;
/// A table whose leader reports less often than this has had none, and that time does not count against its passes.
const REPORT_GAP_MS_MAX: u64 = 10_000;

#[derive(Debug, Default)]
struct Received {
    at_ms: u64,
    reports: Vec<Report>,
}

impl Received {
    fn new(at_ms: u64, reports: impl IntoIterator<Item = Report>) -> Self {
        Self { at_ms, reports: reports.into_iter().take(REPORTS_MAX).map(Report::sanitized).collect() }
    }

    fn at(&self, now_ms: u64) -> impl Iterator<Item = Report> {
        self.reports.iter().map(move |report| report.clone().aged(now_ms.saturating_sub(self.at_ms)).judged())
    }

    fn is_recent(&self, now_ms: u64) -> bool {
        now_ms.saturating_sub(self.at_ms) < PROCESS_SILENCE_MS
    }
}

#[derive(Debug)]
struct Process {
    received: Received,
    if_silent: Option<Report>,
}

impl Process {
    fn silence(&self, now_ms: u64, is_retired: bool) -> Option<Report> {
        let silent_ms = now_ms.saturating_sub(self.received.at_ms);
        let mut report = self.if_silent.clone().filter(|_| silent_ms < SILENCE_LISTED_MS)?.aged(silent_ms);
        if is_retired || silent_ms >= SILENCE_GRADED_MS {
            report.failure.as_mut()?.set_severity(Severity::Note);
        }
        Some(report)
    }
}

/// A report and the age of its last success. Without that age, its encoding is equal in most volumes.
type PackedReport = (Shared<Vec<u8>>, Option<u64>);

#[derive(Debug, Default)]
struct TableDuties {
    term: u64,
    term_since_ms: u64,
    at_ms: u64,
    reports: Box<[PackedReport]>,
}

impl TableDuties {
    fn at(&self, now_ms: u64) -> impl Iterator<Item = Report> {
        self.reports.iter().map(move |(encoded, success_age_ms)| {
            let report = Report::decode(encoded.as_slice()).expect("it was encoded here");
            Report { success_age_ms: *success_age_ms, ..report }.aged(now_ms.saturating_sub(self.at_ms))
        })
    }
}

#[derive(Debug, Default)]
pub(crate) struct DutyBoard {
    nodes: BTreeMap<NodeId, Received>,
    tables: BTreeMap<VolumeId, TableDuties>,
    encodings: Interner<Vec<u8>>,
    /// By name and credential.
    processes: BTreeMap<(String, Option<String>), Process>,
}

impl DutyBoard {
    pub(super) fn note_node(&mut self, now_ms: u64, node: NodeId, reports: Vec<Report>) {
        self.nodes.insert(node, Received::new(now_ms, reports));
    }

    pub(crate) fn is_log_full(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|it| it.reports.iter().any(|report| report.is_failing(RAFT_LOG)))
    }

    /// Takes the report of a table's leader, which knows only the outcomes of its own term, and may forget them in its sleep.
    pub(super) fn note_table(&mut self, now_ms: u64, table: &TableReport) {
        if table.duties.is_empty() && !self.tables.contains_key(&VolumeId(table.volume)) {
            return;
        }
        let known = self.tables.entry(VolumeId(table.volume)).or_default();
        if known.term != table.term {
            (known.term, known.term_since_ms) = (table.term, now_ms);
        }
        // A table sleeps only when no work is left.
        let inherits = !table.asleep && now_ms < known.term_since_ms + INHERITED_MS;
        let (mut reports, elapsed_ms) = (table.duties.clone(), now_ms.saturating_sub(known.at_ms));
        for mut earlier in known.at(now_ms) {
            let is_same =
                |it: &&mut Report| (&it.duty, it.disk, &it.subject) == (&earlier.duty, earlier.disk, &earlier.subject);
            match reports.iter_mut().find(is_same) {
                Some(report) => continue_from(report, earlier, inherits, elapsed_ms),
                None => {
                    earlier.failure.iter_mut().filter(|_| !inherits).for_each(|failure| failure.failing_ms = None);
                    earlier.pass.take_if(|_| !inherits);
                    reports.push(earlier);
                }
            }
        }
        let pack = |mut report: Report| {
            let success_age_ms = report.success_age_ms.take();
            let mut encoded = Shared::from(report.encode_to_vec());
            self.encodings.intern(&mut encoded);
            (encoded, success_age_ms)
        };
        // Collecting would shrink the large allocation of the reports in place, and fragment the heap.
        let mut packed = Vec::with_capacity(reports.len());
        packed.extend(Received::new(now_ms, reports).reports.into_iter().map(pack));
        (known.at_ms, known.reports) = (now_ms, packed.into_boxed_slice());
    }

    /// The key includes the credential, so that its holder cannot replace the reports of others.
    pub(crate) fn note_process(
        &mut self,
        now_ms: u64,
        credential: Option<String>,
        sent: ReportDutiesRequest,
    ) -> Result<ReportDutiesResponse, Denial> {
        let key = (line(sent.process, PROCESS_NAME_BYTES_MAX), credential);
        self.processes.remove(&key);
        let has_room = self.processes.len() < PROCESSES_MAX;
        // A process that has changed its credential is not silent.
        self.processes.retain(|(name, _), it| {
            it.received.is_recent(now_ms) || (has_room && *name != key.0 && it.silence(now_ms, false).is_some())
        });
        if self.processes.len() >= PROCESSES_MAX {
            return Err(Denial::invalid(format!("at most {PROCESSES_MAX} processes can report duties")));
        }
        let if_silent = sent.if_silent.map(|report| report.sanitized());
        self.processes.insert(key, Process { received: Received::new(now_ms, sent.reports), if_silent });
        Ok(ReportDutiesResponse {})
    }

    /// Once a cluster is secure, a process that had no credential may have lost the right to report.
    fn list_processes(
        &self,
        now_ms: u64,
        is_secure: bool,
        is_revoked: impl Fn(&str) -> bool,
    ) -> impl Iterator<Item = Reporter> {
        self.processes.iter().map(move |((name, credential), it)| {
            let reports = match it.received.is_recent(now_ms) {
                true => it.received.at(now_ms).collect(),
                false => {
                    let silence = it.silence(now_ms, credential.as_deref().is_some_and(&is_revoked));
                    Vec::from_iter(silence.filter(|_| credential.is_some() || !is_secure))
                }
            };
            let credential = credential.as_ref().map(|it| format!(" with credential '{it}'")).unwrap_or_default();
            Reporter { node: 0, process: format!("{name}{credential}"), reports }
        })
    }

    pub(super) fn forget_table(&mut self, volume: VolumeId) {
        self.tables.remove(&volume);
    }

    /// Omits offline nodes, which are a problem of their own.
    pub(crate) fn list(
        &self,
        now_ms: u64,
        state: &ClusterState,
        request: ListDutiesRequest,
        is_online: impl Fn(NodeId) -> bool,
    ) -> ListDutiesResponse {
        let nodes = self.nodes.iter().filter(|(node, _)| is_online(**node));
        let nodes =
            nodes.map(|(node, it)| Reporter { node: node.0, reports: it.at(now_ms).collect(), ..Reporter::default() });
        let is_revoked = |name: &str| state.security().named(name).is_none();
        let processes = self.list_processes(now_ms, state.security().mode() != Mode::Open, is_revoked);
        let (tables, next) = page(self.tables.range(VolumeId(request.from)..), request.limit);
        let tables = tables.into_iter().filter_map(|(volume, it)| {
            let info = state.volumes().get(volume).filter(|info| info.state != VolumeState::Deleting)?;
            let reports = it.at(now_ms).map(|report| Report { volume: info.name.clone(), ..report.judged() });
            Some(Reporter { reports: reports.collect(), ..Reporter::default() })
        });
        let reporters = nodes
            .chain(processes)
            .take_while(|_| request.from == 0)
            .chain(tables)
            .filter(|reporter| !reporter.reports.is_empty());
        ListDutiesResponse { reporters: reporters.collect(), next }
    }
}

/// Adds the history that the reporter lacks, so that frequent elections keep neither a failure below its tolerance nor a pass below its limit.
fn continue_from(report: &mut Report, earlier: Report, inherits: bool, elapsed_ms: u64) {
    let has_succeeded = report.success_age_ms.is_some();
    if !has_succeeded {
        report.success_age_ms = earlier.success_age_ms;
        if let Some(failing_ms) = report.failure.as_mut().and_then(|failure| failure.failing_ms.as_mut()) {
            *failing_ms = earlier.failing_ms().unwrap_or(0).max(*failing_ms);
        }
        if let Some((pass, earlier)) = report.pass.as_mut().zip(earlier.pass) {
            pass.age_ms = pass.age_ms.max(earlier.age_ms.saturating_add(elapsed_ms.min(REPORT_GAP_MS_MAX)));
            pass.limit_ms = pass.limit_ms.max(earlier.limit_ms);
        }
    }
    if report.failure.is_none() {
        let stands = inherits && !has_succeeded;
        report.failure = earlier.failure.map(|it| Failure { failing_ms: it.failing_ms.filter(|_| stands), ..it });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_proto::duties::{Duty, DutyLog, PassState};

    const PURGE: Duty = Duty::new("purge", "purge");

    /// The ages of the failure and of the last success, after the next leader has reported `log` at 5 s and at `now_ms`.
    fn after_election(log: &DutyLog, now_ms: u64, asleep: bool) -> (Option<u64>, Option<u64>) {
        let (mut board, mut former) = (DutyBoard::default(), DutyLog::default());
        former.succeeded(0, PURGE);
        former.failed(1_000, PURGE, "refused", "retry");
        for (term, log, at_ms) in [(1, &former, 2_000), (2, log, 5_000), (2, log, now_ms)] {
            board.note_table(at_ms, &TableReport { term, asleep, duties: log.reports(at_ms), ..Default::default() });
        }
        let report = board.tables[&VolumeId(0)].at(now_ms).next().unwrap();
        (report.failing_ms(), report.success_age_ms)
    }

    #[test]
    fn a_watched_process_that_falls_silent_is_a_problem_until_it_returns_or_is_forgotten() {
        let (mut board, mut log) = (DutyBoard::default(), DutyLog::default());
        log.failed(0, PURGE, "silent", "start it");
        let sent = |name: &str, if_silent: Option<Report>| ReportDutiesRequest {
            process: name.into(),
            reports: Vec::new(),
            if_silent: if_silent.map(Box::new),
        };
        let problem = |board: &DutyBoard, now_ms, is_secure| {
            board
                .list_processes(now_ms, is_secure, |name| name == "revoked")
                .flat_map(|it| it.reports)
                .find_map(|it| it.problem().map(Failure::severity))
        };
        board.note_process(0, None, sent("gateway", log.reports(0).pop())).unwrap();
        assert_eq!(problem(&board, 14_000, false), None);
        board.note_process(20_000, None, sent("other", None)).unwrap();
        let seen = [20_000, SILENCE_GRADED_MS, SILENCE_LISTED_MS].map(|now_ms| problem(&board, now_ms, false));
        assert_eq!(seen, [Some(Severity::Degraded), Some(Severity::Note), None]);
        assert_eq!(problem(&board, 20_000, true), None);
        board.note_process(30_000, Some("s3".into()), sent("gateway", log.reports(0).pop())).unwrap();
        assert_eq!([31_000, 50_000].map(|now_ms| problem(&board, now_ms, false)), [None, Some(Severity::Degraded)]);
        board.note_process(60_000, Some("revoked".into()), sent("gateway", log.reports(0).pop())).unwrap();
        assert_eq!(problem(&board, 80_000, true), Some(Severity::Note));
    }

    #[test]
    fn an_election_neither_hides_a_failure_nor_keeps_it_for_ever() {
        let mut log = DutyLog::default();
        assert_eq!(after_election(&log, 9_000, false), (Some(8_000), Some(9_000)));
        assert_eq!(after_election(&log, 9_000, true), (None, Some(9_000)));
        assert_eq!(after_election(&log, 65_000, false), (None, Some(65_000)));
        log.note_pass(3_000, PURGE, PassState::Unfinished { limit_ms: 60_000 });
        assert_eq!(after_election(&log, 9_000, false), (Some(8_000), Some(9_000)), "beginning is no outcome");
        log.failed(4_000, PURGE, "refused", "retry");
        assert_eq!(after_election(&log, 99_000, false), (Some(98_000), Some(99_000)));
        log.succeeded(5_000, PURGE);
        assert_eq!(after_election(&log, 9_000, false), (None, Some(4_000)));
    }

    #[test]
    fn a_pass_that_each_leader_begins_anew_is_a_problem_and_time_without_a_leader_is_not() {
        let mut board = DutyBoard::default();
        let mut is_problem_after = |term, from_s: u64, state| {
            let mut log = DutyLog::default();
            for now_ms in (from_s..from_s + 20).map(|second| second * 1_000) {
                log.note_pass(now_ms, PURGE, state);
                board.note_table(now_ms, &TableReport { term, duties: log.reports(now_ms), ..Default::default() });
            }
            board.tables[&VolumeId(0)].at(u64::MAX).any(|report| report.judged().problem().is_some())
        };
        let unfinished = PassState::Unfinished { limit_ms: 60_000 };
        let terms = [(1, 0), (2, 9_000), (3, 9_020)].map(|(term, from_s)| is_problem_after(term, from_s, unfinished));
        assert_eq!(terms, [false, false, true]);
        assert!(!is_problem_after(4, 9_040, PassState::Complete) && !is_problem_after(5, 9_060, unfinished));
    }
}
