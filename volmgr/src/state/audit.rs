//! The replicated audit log. Changes and denials are bounded separately, so that denials cannot push out changes.

use std::collections::VecDeque;

use holdfast_proto::security::AuditRecord;

/// Records of each kind that are kept.
pub(super) const RECORDS_MAX: usize = 4096;
/// A request is repeated for less than this. The client chooses the id, so it must not hide a later change by reusing it.
const REPETITION_NS_MAX: u64 = 60_000_000_000;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct AuditLog {
    changes: VecDeque<AuditRecord>,
    denials: VecDeque<AuditRecord>,
}

impl AuditLog {
    pub(super) fn append(&mut self, record: AuditRecord) {
        let records = if record.denied { &mut self.denials } else { &mut self.changes };
        let repeats = |known: &AuditRecord| {
            known.id == record.id
                && (&known.actor, &known.action) == (&record.actor, &record.action)
                && known.time_ns.abs_diff(record.time_ns) < REPETITION_NS_MAX
        };
        if !records.iter().any(repeats) {
            records.push_back(record);
            records.drain(..records.len().saturating_sub(RECORDS_MAX));
        }
    }

    /// The changes, then the denials, each in the order of the log.
    pub(crate) fn records(&self) -> Vec<AuditRecord> {
        self.changes.iter().chain(&self.denials).cloned().collect()
    }

    pub(super) fn restore(records: Vec<AuditRecord>) -> Self {
        let (denials, changes) = records.into_iter().partition(|record| record.denied);
        Self { changes, denials }
    }
}
