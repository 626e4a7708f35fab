//! The result of a check. Pure.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_proto::meta::chunk_file::Place;
use holdfast_proto::meta::{ChunkFile, ChunkRecord, Readability};

use crate::health::Grade;
use crate::table::ReplicaState;
use crate::volume::stored_bytes;

/// Why a shard is unusable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reason {
    /// The disk does not have it.
    Missing,
    /// It failed verification.
    Damaged,
    /// The disk does not respond.
    Unreachable,
    /// Its store serves it only after a restore.
    Archived,
}

/// An unusable shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fault {
    /// Its index in the chunk.
    pub shard: u32,
    /// The disk that should have it.
    pub disk: u64,
    /// The cause of the fault.
    pub reason: Reason,
}

/// A degraded chunk.
#[derive(Clone, Debug, PartialEq)]
pub struct Finding {
    /// Its record in the metadata table.
    pub chunk: ChunkRecord,
    /// Its unusable shards.
    pub faults: Vec<Fault>,
}

impl Finding {
    /// Number of usable shards.
    pub fn shards_left(&self) -> usize {
        self.chunk.slots.len().saturating_sub(self.faults.len())
    }

    /// Whether they are enough to decode the chunk.
    pub fn is_readable(&self) -> bool {
        self.shards_left() as u64 >= u64::from(self.chunk.data_shards)
    }
}

/// Merges two looks at the chunks that are still live: all faults of the second, and damage seen in the first even if it was repaired since.
pub(super) fn confirmed(first: &[Finding], live: Vec<ChunkRecord>, second: &[Finding]) -> Vec<Finding> {
    let faults_in = |findings: &[Finding], chunk: u64| {
        findings.iter().find(|finding| finding.chunk.chunk == chunk).map_or(Vec::new(), |found| found.faults.clone())
    };
    let finding = |chunk: ChunkRecord| {
        let mut faults = faults_in(second, chunk.chunk);
        for fault in faults_in(first, chunk.chunk) {
            if fault.reason == Reason::Damaged && faults.iter().all(|known| known.shard != fault.shard) {
                faults.push(fault);
            }
        }
        (!faults.is_empty()).then_some(Finding { chunk, faults })
    };
    live.into_iter().filter_map(finding).collect()
}

/// Totals of the findings that a report does not list. All of them are readable.
#[derive(Debug, Default)]
pub struct Omitted {
    count: usize,
    /// An example for each disk and reason.
    faults: BTreeMap<(u64, Reason), Fault>,
}

/// The result of a check.
#[derive(Debug, Default)]
pub struct Report {
    /// The first inconsistency in any replica of the metadata table. The leader's comes first.
    pub inconsistency: Option<String>,
    /// By metanode.
    pub replicas: BTreeMap<u64, ReplicaState>,
    /// Files with inline data, which is checked with the table.
    pub inline_files_count: Option<u32>,
    /// Chunks checked.
    pub chunks_count: u64,
    /// Their shards.
    pub shards_count: u64,
    /// The size of those shards.
    pub stored_bytes: u64,
    /// Degraded chunks, ascending.
    pub findings: Vec<Finding>,
    /// The files that use them, by chunk. Of a chunk that cannot be decoded: all their names, each with a verdict.
    pub files: BTreeMap<u64, Vec<ChunkFile>>,
    /// The chunks that could not be decoded even if all offline disks returned.
    pub beyond_repair: BTreeSet<u64>,
    /// The files in snapshots whose loss an administrator has accepted. They are not among the others.
    pub accepted: BTreeSet<bytes::Bytes>,
    /// The leader has not told which files cannot be read.
    pub lacks_verdicts: bool,
    /// The URLs of those that are objects in a store.
    pub objects: BTreeMap<u64, String>,
    /// Further degraded chunks.
    pub omitted: Omitted,
    /// Whether and when they will be rebuilt.
    pub outlook: Option<String>,
}

impl Report {
    pub(super) fn add_replica(&mut self, node: u64, state: ReplicaState) {
        if let ReplicaState::Inconsistent(what) = &state {
            self.inconsistency.get_or_insert_with(|| {
                format!(
                    "on metanode {node}, {what}; run 'holdfast metanode replace {node}', and check that host's memory"
                )
            });
        }
        self.replicas.insert(node, state);
    }

    pub(super) fn count(&mut self, chunks: &[ChunkRecord]) {
        self.chunks_count += chunks.len() as u64;
        self.shards_count += chunks.iter().map(|chunk| chunk.slots.len() as u64).sum::<u64>();
        self.stored_bytes += chunks.iter().map(stored_bytes).sum::<u64>();
    }

    pub(super) fn add(&mut self, findings: Vec<Finding>, findings_max: usize) {
        for finding in findings {
            if self.findings.len() < findings_max || !finding.is_readable() {
                self.findings.push(finding);
                continue;
            }
            self.omitted.count += 1;
            self.omitted.faults.extend(finding.faults.into_iter().map(|it| ((it.disk, it.reason), it)));
        }
    }

    /// Number of chunks with faults.
    pub fn degraded_count(&self) -> usize {
        self.findings.len() + self.omitted.count
    }

    /// The faults of the listed findings, and examples of the others.
    pub fn faults(&self) -> impl Iterator<Item = &Fault> {
        self.findings.iter().flat_map(|finding| &finding.faults).chain(self.omitted.faults.values())
    }

    pub(super) fn unreachable_disks(&self) -> BTreeSet<u64> {
        self.faults().filter(|fault| fault.reason == Reason::Unreachable).map(|fault| fault.disk).collect()
    }

    /// Number of chunks that cannot be decoded.
    pub fn unreadable_count(&self) -> usize {
        self.findings.iter().filter(|finding| !finding.is_readable()).count()
    }

    /// Whether a read of some file fails, or that is not known.
    pub fn has_unreadable_files(&self) -> bool {
        self.lacks_verdicts || self.files.values().flatten().any(|file| file.readability() > Readability::Readable)
    }

    /// The names whose worst verdict is this one, in the order of their paths. Readable ones count only in a chunk that is beyond repair.
    pub fn affected_files(&self, wanted: Readability) -> Vec<&ChunkFile> {
        let counts =
            |file: &&ChunkFile| file.readability() > Readability::Readable || self.beyond_repair.contains(&file.chunk);
        let mut worst = BTreeMap::new();
        for file in self.files.values().flatten().filter(counts) {
            let known = worst.entry((file.place, &file.path, file.inode, file.trash_id)).or_insert(file);
            *known = if file.readability > known.readability { file } else { *known };
        }
        worst.into_values().filter(|file| file.readability() == wanted).collect()
    }

    /// The chunks whose loss can be accepted: they are beyond repair, and only lost files in snapshots use them.
    pub fn acceptable_chunks(&self) -> Vec<u64> {
        let is_past = |it: &ChunkFile| (it.place(), it.readability()) == (Place::Snapshot, Readability::Lost);
        let is_acceptable =
            |chunk: &u64| !self.lacks_verdicts && self.files.get(chunk).into_iter().flatten().all(is_past);
        self.beyond_repair.iter().copied().filter(is_acceptable).collect()
    }

    /// The overall severity. Inconsistent metadata counts as unavailable data.
    pub fn grade(&self) -> Grade {
        match self.degraded_count() {
            _ if self.has_unreadable_files() || self.inconsistency.is_some() => Grade::Unavailable,
            0 => Grade::Note,
            _ => Grade::Degraded,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn finding(chunk: u64, faults: &[(u32, Reason)]) -> Finding {
        let faults = faults.iter().map(|&(shard, reason)| Fault { shard, disk: u64::from(shard) + 10, reason });
        Finding { chunk: ChunkRecord { chunk, ..ChunkRecord::default() }, faults: faults.collect() }
    }

    #[test]
    fn readable_findings_that_are_not_listed_still_count_and_unreadable_ones_are_always_listed() {
        let (mut report, mut lost) = (Report::default(), finding(5, &[(2, Reason::Missing)]));
        lost.chunk.data_shards = 1;
        report.add(vec![finding(3, &[(1, Reason::Missing)]), finding(4, &[(0, Reason::Unreachable)]), lost], 1);
        assert_eq!((report.findings.len(), report.degraded_count(), report.unreadable_count()), (2, 3, 1));
        assert_eq!(report.unreachable_disks(), BTreeSet::from([10]));
    }

    #[test]
    fn only_damage_counts_though_it_is_gone_at_the_second_look() {
        let first = [finding(3, &[(1, Reason::Missing), (2, Reason::Damaged)]), finding(4, &[(0, Reason::Missing)])];
        let live = || first.iter().map(|finding| finding.chunk.clone()).collect::<Vec<_>>();
        assert_eq!(confirmed(&first, live(), &[]), [finding(3, &[(2, Reason::Damaged)])]);
        assert_eq!(confirmed(&first, live(), &first), first);
        assert_eq!(confirmed(&first, Vec::new(), &[]), []);
    }

    #[test]
    fn an_inconsistent_follower_is_an_error_and_an_unchecked_one_is_not() {
        let mut report = Report::default();
        report.add_replica(2, ReplicaState::Consistent);
        report.add_replica(3, ReplicaState::Unchecked("it is offline".into()));
        assert_eq!(report.grade(), Grade::Note);
        report.add_replica(4, ReplicaState::Inconsistent("there is no root".into()));
        assert_eq!(report.grade(), Grade::Unavailable);
        assert!(report.inconsistency.unwrap().starts_with("on metanode 4, there is no root; "));
    }
}
