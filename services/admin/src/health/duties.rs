//! Background duties, and the problems of those that fail. Pure.

use std::collections::BTreeMap;

use holdfast_proto::duties::RAFT_LOG;
use holdfast_proto::duty::{Report, Reporter, Severity};

use super::Status;
use super::problem::{Grade, Problem};
use crate::cluster::name_of;
use crate::text::show_ms;

/// A duty's report, and who made it.
#[derive(Clone, Debug, PartialEq)]
pub struct DutyStatus {
    /// The node or process. Empty for the leader of a volume.
    pub reporter: String,
    /// The reporter's id, if it is a node.
    pub node: Option<u64>,
    /// The last success and the last failure.
    pub report: Report,
}

impl DutyStatus {
    /// `ok`, `retrying` while failures are tolerated, or `failing`.
    pub fn state(&self) -> &'static str {
        match (self.report.problem(), self.report.failing_ms()) {
            (Some(_), _) => "failing",
            (None, Some(_)) => "retrying",
            (None, None) => "ok",
        }
    }

    /// The volume that it works on, if any.
    pub fn volume(&self) -> Option<&str> {
        Some(self.report.volume.as_str()).filter(|name| !name.is_empty())
    }

    /// The disk that it works on, if any.
    pub fn disk(&self) -> Option<u64> {
        Some(self.report.disk).filter(|disk| *disk != 0)
    }

    /// Where it runs, and what it works on.
    pub fn scope(&self) -> String {
        let volume = self.volume().map(|name| format!("volume '{name}'")).unwrap_or_default();
        let disk = self.disk().map(|disk| format!("disk {disk}")).unwrap_or_default();
        let parts = [self.reporter.as_str(), &volume, &disk, &self.report.subject];
        parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join(", ")
    }

    /// The remedy for its last failure. A metanode does not know the names of volumes, and writes `:/VOLUME`.
    pub fn remedy(&self) -> Option<String> {
        let remedy = &self.report.failure.as_ref()?.remedy;
        Some(self.volume().map_or_else(|| remedy.clone(), |name| remedy.replace(" :/VOLUME", &format!(" :/{name}"))))
    }

    fn problem(&self) -> Option<Problem> {
        let failure = self.report.problem()?;
        let grade = match failure.severity() {
            Severity::Note => Grade::Note,
            Severity::Degraded => Grade::Degraded,
            Severity::AtRisk => Grade::AtRisk,
            Severity::Unavailable => Grade::Unavailable,
        };
        let (scope, title, time) = (self.scope(), &self.report.title, show_ms(failure.failing_ms()));
        let state = if self.report.duty == "gateway_stopped" { "offline" } else { "failing" };
        let text = format!("{scope}: {title} has been {state} for {time}: {}; {}", failure.error, self.remedy()?);
        let (volume, duty) = (self.volume().map(str::to_owned), Some(self.report.duty.clone()));
        Some(Problem { volume, duty, node: self.node, disk: self.disk(), ..grade.of("duty_failed", text) })
    }
}

impl Status {
    /// Adds the duties and their problems.
    #[must_use]
    pub fn with_duties(mut self, reporters: Vec<Reporter>) -> Self {
        let names: BTreeMap<_, _> = self.cluster.nodes.iter().map(|node| (node.node, name_of(node))).collect();
        for Reporter { node, process, reports } in reporters {
            let (reporter, node) = (names.get(&node).unwrap_or(&process), Some(node).filter(|node| *node != 0));
            let duties = reports.into_iter().map(|report| DutyStatus { reporter: reporter.clone(), node, report });
            self.duties.extend(duties);
        }
        let full = self.duties.iter().filter(|it| it.report.is_failing(RAFT_LOG));
        let of_volumes = full.filter_map(|it| super::space::of_full_metanode(it.node?, &it.reporter, &self.volumes));
        let problems = of_volumes.chain(self.duties.iter().filter_map(DutyStatus::problem)).collect();
        self.with(problems)
    }
}
