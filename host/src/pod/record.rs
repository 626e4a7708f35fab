//! The record that the pods of a cluster share, and what a starting pod concludes from it. Pure.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::disks::Disks;

/// Other releases read and rewrite this: put new data under another key of the Secret.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
pub(super) struct Record {
    /// Set before the cluster serves anyone, and never changed.
    cluster: Option<String>,
    /// The nodes of each pod that has reported, by ordinal.
    pub(super) pods: BTreeMap<usize, BTreeSet<u64>>,
    /// Nodes whose pod came back without them, until they have left the cluster.
    pub(super) lost: BTreeSet<u64>,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step {
    Found,
    Join,
    Serve,
    /// This pod has to report empty disks, or to found the cluster.
    WaitFor(usize),
    /// The disks belong to another cluster.
    Refuse,
}

impl Record {
    fn is_foreign(&self, disks: &Disks) -> bool {
        let clusters: BTreeSet<_> = self.cluster.iter().chain(&disks.clusters).collect();
        clusters.len() > 1 || (disks.is_founding && self.cluster.is_some())
    }

    /// Takes in what a pod has. This also restores a record that was emptied.
    pub(super) fn report(&mut self, ordinal: usize, disks: &Disks) {
        if disks.is_founding || self.is_foreign(disks) {
            return;
        }
        self.cluster = self.cluster.take().or_else(|| disks.clusters.first().cloned());
        self.lost.extend(self.pods.insert(ordinal, disks.nodes.clone()).unwrap_or_default());
        self.lost.retain(|node| !self.pods.values().any(|nodes| nodes.contains(node)));
    }

    /// The next step of a pod whose report is stored.
    pub(super) fn step(&self, ordinal: usize, quorum_count: usize, disks: &Disks) -> Step {
        let may_have_state = |pod: &usize| self.pods.get(pod).is_none_or(|nodes| !nodes.is_empty());
        match self.cluster {
            _ if self.is_foreign(disks) => Step::Refuse,
            Some(_) if disks.is_complete => Step::Serve,
            Some(_) => Step::Join,
            None if ordinal == 0 => (1..quorum_count).find(may_have_state).map_or(Step::Found, Step::WaitFor),
            None => Step::WaitFor(0),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn disks(cluster: &str, nodes: &[u64]) -> Disks {
        let (clusters, is_complete) = ([cluster.to_owned()].into(), nodes.len() == 2);
        Disks { clusters, nodes: nodes.iter().copied().collect(), is_complete, is_founding: false }
    }

    fn start(record: &mut Record, ordinal: usize, disks: &Disks) -> Step {
        record.report(ordinal, disks);
        record.step(ordinal, 3, disks)
    }

    #[test]
    fn the_first_pod_founds_once_the_quorum_is_known_to_be_empty_and_never_again() {
        let (mut record, empty) = (Record::default(), Disks::default());
        let steps = [0, 1, 0, 2, 0].map(|pod| start(&mut record, pod, &empty));
        assert_eq!(steps, [Step::WaitFor(1), Step::WaitFor(0), Step::WaitFor(2), Step::WaitFor(0), Step::Found]);
        let interrupted = Disks { is_founding: true, ..disks("a", &[1, 2]) };
        assert_eq!(start(&mut record, 0, &interrupted), Step::Found);
        assert_eq!(start(&mut record, 1, &empty), Step::WaitFor(0));
        assert_eq!(start(&mut record, 0, &disks("a", &[1, 2])), Step::Serve);
        assert_eq!([1, 2, 0].map(|pod| start(&mut record, pod, &empty)), [Step::Join, Step::Join, Step::Join]);
    }

    #[test]
    fn losing_the_record_together_with_the_first_disk_founds_nothing() {
        let (mut record, empty) = (Record::default(), Disks::default());
        assert_eq!([1, 0].map(|pod| start(&mut record, pod, &empty)), [Step::WaitFor(0), Step::WaitFor(2)]);
        assert_eq!(start(&mut record, 2, &disks("a", &[5, 6])), Step::Serve);
        assert_eq!(start(&mut record, 0, &empty), Step::Join);
    }

    #[test]
    fn the_disks_of_another_cluster_are_refused_and_change_nothing() {
        let mut record = Record::default();
        record.report(0, &disks("a", &[1, 2]));
        let before = record.clone();
        for foreign in [disks("b", &[3, 4]), Disks { is_founding: true, ..Disks::default() }] {
            assert_eq!(start(&mut record, 0, &foreign), Step::Refuse);
            assert_eq!(record, before);
        }
    }

    #[test]
    fn a_node_is_lost_while_no_pod_has_it() {
        let mut record = Record::default();
        record.report(0, &disks("a", &[1, 2]));
        assert_eq!(start(&mut record, 0, &disks("a", &[1])), Step::Join);
        record.report(0, &disks("a", &[1, 7]));
        assert_eq!(serde_json::to_string(&record).unwrap(), r#"{"cluster":"a","pods":{"0":[1,7]},"lost":[2]}"#);
        record.report(1, &disks("a", &[2, 3]));
        assert!(record.lost.is_empty());
    }
}
