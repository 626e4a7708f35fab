//! The last report of each table's leader. LeaderReports are kept encoded, which takes a tenth of the memory.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_common::{Incarnation, NodeId, VolumeId};

use holdfast_proto::control::{ClientLevels, TableReport, UnreachedDisk};
use holdfast_proto::network::BrokenPath;
use prost::Message as _;

use crate::rebuilding::Rebuilding;

pub(crate) type TableKey = (VolumeId, Incarnation);

#[derive(Debug)]
pub(crate) struct LeaderReport {
    pub(crate) node: NodeId,
    replica: u64,
    term: u64,
    /// The node has not reported since that it stepped down.
    pub(crate) is_leader: bool,
    /// The leader knows that there are no clients.
    pub(crate) is_unused: bool,
    rebuilding: Option<Box<Rebuilding>>,
    encoded: Box<[u8]>,
}

impl LeaderReport {
    /// Without duties and digests.
    pub(crate) fn report(&self) -> TableReport {
        TableReport::decode(&*self.encoded).expect("it was encoded here")
    }

    pub(crate) fn rebuilding(&self) -> Rebuilding {
        self.rebuilding.as_deref().copied().unwrap_or_default()
    }
}

#[derive(Debug, Default)]
pub(crate) struct LeaderReports {
    all: BTreeMap<TableKey, LeaderReport>,
    /// The number of tables that each metanode has led last.
    pub(crate) counts: BTreeMap<NodeId, u64>,
    pub(crate) unreached: BTreeMap<TableKey, Vec<UnreachedDisk>>,
    pub(crate) broken_paths: BTreeMap<TableKey, Vec<BrokenPath>>,
    /// The tables that have a state of deduplication, or a purge rule.
    pub(crate) with_jobs: BTreeSet<TableKey>,
    /// The tables whose files raise S3 events.
    pub(crate) raising_events: BTreeSet<TableKey>,
}

impl LeaderReports {
    pub(crate) fn get(&self, key: &TableKey) -> Option<&LeaderReport> {
        self.all.get(key)
    }

    /// Whether a table last reported that it has Object Locks, or can get one.
    pub(crate) fn has_locks(&self, key: &TableKey) -> Option<bool> {
        self.get(key)?.report().locked_count.map(|count| count > 0)
    }

    /// Keeps a leader's report, unless a later leader has reported. Returns whether it did.
    pub(super) fn note_leader(&mut self, now_ms: u64, key: TableKey, node: NodeId, report: &TableReport) -> bool {
        let known = self.get(&key);
        if known.is_some_and(|known| known.term > report.term) {
            return false;
        }
        // Each leader counts what it has had rebuilt.
        let same = known.filter(|known| (known.node, known.term) == (node, report.term));
        let rebuilding = same.map(LeaderReport::rebuilding).unwrap_or_default().follow(now_ms, report);
        let kept = LeaderReport {
            node,
            replica: report.replica,
            term: report.term,
            is_leader: true,
            is_unused: report.clients == Some(ClientLevels::default()),
            rebuilding: (report.open_bytes > 0).then(|| Box::new(rebuilding)),
            encoded: TableReport { duties: Vec::new(), digests: Vec::new(), ..report.clone() }.encode_to_vec().into(),
        };
        self.forget(&key);
        self.all.insert(key, kept);
        *self.counts.entry(node).or_default() += 1;
        self.unreached.extend((!report.unreached.is_empty()).then(|| (key, report.unreached.clone())));
        self.broken_paths.extend((!report.broken_paths.is_empty()).then(|| (key, report.broken_paths.clone())));
        self.raising_events.extend(report.raises_events.then_some(key));
        let has_jobs = report.dedupe.is_some() || report.shortest_purge_s > 0 || report.backups.is_some();
        self.with_jobs.extend(has_jobs.then_some(key));
        true
    }

    /// The leader may have lost its majority, and then nobody succeeds it. A replica that replaces it begins at term 0.
    pub(super) fn note_follower(&mut self, key: TableKey, node: NodeId, report: &TableReport) {
        if let Some(known) = self.all.get_mut(&key).filter(|known| known.node == node) {
            known.is_leader &= report.term < known.term && report.replica <= known.replica;
        }
    }

    pub(super) fn forget(&mut self, key: &TableKey) {
        if let Some(known) = self.all.remove(key) {
            self.counts.entry(known.node).and_modify(|count| *count -= 1);
            self.unreached.remove(key);
            self.broken_paths.remove(key);
            self.with_jobs.remove(key);
            self.raising_events.remove(key);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leader_is_deposed_by_its_own_later_report_or_by_its_replacement() {
        let leads_after = |(replica, term)| {
            let (mut reports, key, node) = (LeaderReports::default(), (VolumeId(2), Incarnation::FIRST), NodeId(3));
            reports.note_leader(0, key, node, &TableReport { replica: 3, term: 5, ..Default::default() });
            reports.note_follower(key, node, &TableReport { replica, term, ..Default::default() });
            reports.get(&key).unwrap().is_leader
        };
        assert_eq!([(3, 4), (3, 5), (3 + (1 << 48), 0)].map(leads_after), [true, false, false]);
    }
}
