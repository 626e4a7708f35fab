//! Findings of `fsck`, as text and as JSON.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::time::Duration;

use holdfast_proto::meta::{ChunkFile, ChunkRecord};
use serde_json::{Value, json};

use crate::chunks::stored_bytes;
use crate::output::{show_duration, table};

/// Lines of a table for people; programs have all of it.
const ROWS_MAX: usize = 50;
/// Files of a chunk in such a line.
const FILES_SHOWN_MAX: usize = 3;

/// Reason why a shard does not count.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reason {
    /// The disk does not have it.
    Missing,
    /// The disk knows that it is damaged.
    Damaged,
    /// The disk does not answer.
    OutOfReach,
}

impl Reason {
    fn name(self) -> &'static str {
        match self {
            Self::Missing => "missing",
            Self::Damaged => "damaged",
            Self::OutOfReach => "out of reach",
        }
    }
}

/// A shard that its disk should have, and has not whole.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Lack {
    pub(super) shard: u32,
    pub(super) disk: u64,
    pub(super) reason: Reason,
}

/// A chunk that lacks shards.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Finding {
    pub(super) chunk: ChunkRecord,
    pub(super) lacks: Vec<Lack>,
}

impl Finding {
    fn shards_count(&self) -> usize {
        self.chunk.slots.len()
    }

    /// Whether any d of its shards are left.
    fn is_readable(&self) -> bool {
        let left = self.shards_count().saturating_sub(self.lacks.len());
        left >= usize::try_from(self.chunk.data_shards).unwrap_or(usize::MAX)
    }

    fn describe(&self) -> String {
        let disk = |lack: &Lack| format!("{} on disk {}", lack.reason.name(), lack.disk);
        self.lacks.iter().map(disk).collect::<Vec<_>>().join(", ")
    }
}

/// Findings of two looks at chunks that are still live: what is missing in both, and all that was damaged, though it may be mended by now.
pub(super) fn confirmed(first: &[Finding], live: Vec<ChunkRecord>, second: &[Finding]) -> Vec<Finding> {
    let lacks_in = |findings: &[Finding], chunk: u64| {
        findings.iter().find(|finding| finding.chunk.chunk == chunk).map_or(Vec::new(), |finding| finding.lacks.clone())
    };
    let finding = |chunk: ChunkRecord| {
        let mut lacks = lacks_in(second, chunk.chunk);
        for lack in lacks_in(first, chunk.chunk) {
            if lack.reason == Reason::Damaged && lacks.iter().all(|known| known.shard != lack.shard) {
                lacks.push(lack);
            }
        }
        (!lacks.is_empty()).then_some(Finding { chunk, lacks })
    };
    live.into_iter().filter_map(finding).collect()
}

/// Outcome of a check.
#[derive(Debug, Default)]
pub(super) struct Report {
    pub(super) volume: String,
    /// All data was read, and not only looked for.
    pub(super) verified: bool,
    /// Contradiction between the table's records; empty if there is none.
    pub(super) contradiction: String,
    pub(super) chunks_count: u64,
    pub(super) shards_count: u64,
    /// Bytes of the shards of live chunks.
    pub(super) stored_bytes: u64,
    pub(super) findings: Vec<Finding>,
    pub(super) files: Vec<ChunkFile>,
    /// State of the repair of the findings; empty if there are none.
    pub(super) outlook: String,
}

impl Report {
    pub(super) fn note(&mut self, chunks: &[ChunkRecord], findings: Vec<Finding>) {
        self.chunks_count += chunks.len() as u64;
        self.shards_count += chunks.iter().map(|chunk| chunk.slots.len() as u64).sum::<u64>();
        self.stored_bytes += chunks.iter().map(stored_bytes).sum::<u64>();
        self.findings.extend(findings);
    }

    pub(super) fn unreached_disks(&self) -> BTreeSet<u64> {
        let lacks = self.findings.iter().flat_map(|finding| &finding.lacks);
        lacks.filter(|lack| lack.reason == Reason::OutOfReach).map(|lack| lack.disk).collect()
    }

    fn lost(&self) -> usize {
        self.findings.iter().filter(|finding| !finding.is_readable()).count()
    }

    /// As that of `status`: 0 if all is well, 3 if something is to be mended, 4 if data cannot be read or the table is broken.
    pub(super) fn exit_code(&self) -> u8 {
        if self.lost() > 0 || !self.contradiction.is_empty() {
            4
        } else if self.findings.is_empty() {
            0
        } else {
            3
        }
    }

    pub(super) fn text(&self) -> String {
        let Self { volume, chunks_count, shards_count, .. } = self;
        let mut text = String::new();
        if !self.contradiction.is_empty() {
            let _ = writeln!(text, "volume '{volume}': its table contradicts itself: {}", self.contradiction);
        }
        let (found, lost) = (self.findings.len(), self.lost());
        let looked = if self.verified { "there and verified" } else { "there" };
        if found == 0 {
            let _ =
                writeln!(text, "volume '{volume}': all {shards_count} shards of {chunks_count} chunks are {looked}");
            return text;
        }
        let lacks = || self.findings.iter().flat_map(|finding| &finding.lacks);
        let fate = if lost == 0 {
            format!("all data can be read; {}", self.outlook)
        } else if lacks().all(|lack| lack.reason == Reason::Missing) {
            format!(
                "{lost} of them cannot be read, though all their disks answer: remove these files, or write them anew"
            )
        } else if lacks().all(|lack| lack.reason != Reason::OutOfReach) {
            // The other pages of a damaged shard are still served.
            format!(
                "{lost} of them cannot be rebuilt, and may not be readable in full: save what can be read of these files, and write them anew"
            )
        } else {
            format!("{lost} of them cannot be read until more of their disks are back")
        };
        let _ = writeln!(text, "volume '{volume}': {found} of {chunks_count} chunks lack shards; {fate}\n");
        let mut rows = vec![["FILE", "CHUNK", "SHARDS LEFT", "NEEDED TO READ", "FAULTS"].map(str::to_owned).to_vec()];
        for finding in self.findings.iter().take(ROWS_MAX) {
            let left = finding.shards_count() - finding.lacks.len();
            rows.push(vec![
                self.files_of(finding).join(", "),
                finding.chunk.chunk.to_string(),
                format!("{left} of {}", finding.shards_count()),
                finding.chunk.data_shards.to_string(),
                finding.describe(),
            ]);
        }
        text.push_str(&table(&rows));
        if found > ROWS_MAX {
            let _ = writeln!(text, "and {} more; --json has all of them", found - ROWS_MAX);
        }
        text
    }

    fn files_of(&self, finding: &Finding) -> Vec<String> {
        let mut of_chunk = self.files.iter().filter(|file| file.chunk == finding.chunk.chunk);
        let mut shown: Vec<String> = of_chunk.by_ref().take(FILES_SHOWN_MAX).map(path_of).collect();
        if of_chunk.next().is_some() {
            shown.push("and others".to_owned());
        }
        shown
    }

    pub(super) fn json(&self) -> Value {
        let mut files: BTreeMap<u64, Vec<String>> = BTreeMap::new();
        self.files.iter().for_each(|file| files.entry(file.chunk).or_default().push(path_of(file)));
        let lack = |lack: &Lack| json!({ "shard": lack.shard, "disk": lack.disk, "state": lack.reason.name().replace(' ', "_") });
        let finding = |finding: &Finding| {
            json!({
                "chunk": finding.chunk.chunk,
                "block_group": finding.chunk.group,
                "files": files.get(&finding.chunk.chunk),
                "data_shards": finding.chunk.data_shards,
                "parity_shards": finding.chunk.parity_shards,
                "readable": finding.is_readable(),
                "lacks": finding.lacks.iter().map(lack).collect::<Vec<_>>(),
            })
        };
        json!({
            "volume": self.volume,
            "verified": self.verified,
            "table": Some(&self.contradiction).filter(|text| !text.is_empty()),
            "chunks": self.chunks_count,
            "shards": self.shards_count,
            "stored_bytes": self.stored_bytes,
            "unreadable_chunks": self.lost(),
            "rebuild": Some(&self.outlook).filter(|text| !text.is_empty()),
            "findings": self.findings.iter().map(finding).collect::<Vec<_>>(),
        })
    }
}

fn path_of(file: &ChunkFile) -> String {
    if file.path.is_empty() {
        return format!("inode {}, which has no name", file.inode);
    }
    String::from_utf8_lossy(&file.path).into_owned()
}

/// How far it is, how fast, and how long it will take.
pub(super) fn progress(done: u64, all: u64, took: Duration) -> String {
    let per_s = u128::from(done) * 1000 / took.as_millis().max(1);
    let left = u128::from(all.saturating_sub(done)) / per_s.max(1);
    let left = Duration::from_secs(u64::try_from(left).unwrap_or(u64::MAX));
    format!("{done} of {all} chunks, {per_s} a second, {} more", show_duration(left))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn finding(chunk: u64, lacks: &[(u32, Reason)]) -> Finding {
        let record = ChunkRecord {
            chunk,
            data_shards: 4,
            parity_shards: 2,
            slots: vec![0, 1, 2, 3, 4, 5].into(),
            ..ChunkRecord::default()
        };
        let lacks =
            lacks.iter().map(|(shard, reason)| Lack { shard: *shard, disk: u64::from(*shard) + 10, reason: *reason });
        Finding { chunk: record, lacks: lacks.collect() }
    }

    fn report(findings: Vec<Finding>) -> Report {
        let file = |finding: &Finding| ChunkFile {
            chunk: finding.chunk.chunk,
            inode: 5,
            path: format!("/f{}", finding.chunk.chunk).into(),
        };
        let files = findings.iter().map(file).collect();
        Report { volume: "demo".into(), chunks_count: 9, shards_count: 54, findings, files, ..Report::default() }
    }

    #[test]
    fn a_clean_volume_is_one_sentence() {
        let clean = report(Vec::new());
        assert_eq!(
            (clean.text().as_str(), clean.exit_code()),
            ("volume 'demo': all 54 shards of 9 chunks are there\n", 0)
        );
        let verified = Report { verified: true, ..report(Vec::new()) };
        assert_eq!(verified.text(), "volume 'demo': all 54 shards of 9 chunks are there and verified\n");
    }

    #[test]
    fn what_lacks_is_named_by_path_and_lost_data_is_worse() {
        let wounded = finding(3, &[(1, Reason::Missing), (4, Reason::OutOfReach)]);
        let mended = report(vec![wounded.clone()]);
        assert_eq!(mended.exit_code(), 3);
        assert!(
            mended
                .text()
                .contains("\n/f3   3      4 of 6       4               missing on disk 11, out of reach on disk 14\n"),
            "{}",
            mended.text()
        );
        let lost = finding(7, &[(0, Reason::Damaged), (1, Reason::Missing), (2, Reason::Missing)]);
        let lost = report(vec![wounded, lost]);
        assert_eq!((lost.exit_code(), lost.json()["unreadable_chunks"].clone()), (4, json!(1)));
        assert!(lost.text().starts_with("volume 'demo': 2 of 9 chunks lack shards; 1 of them cannot be read"));
        assert_eq!(lost.json()["findings"][1]["lacks"][0], json!({ "shard": 0, "disk": 10, "state": "damaged" }));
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
    fn a_table_that_contradicts_itself_is_said_first() {
        let broken = Report { contradiction: "there is no root".into(), ..report(Vec::new()) };
        assert_eq!(broken.exit_code(), 4);
        assert!(broken.text().starts_with("volume 'demo': its table contradicts itself: there is no root\n"));
    }

    #[test]
    fn progress_says_how_long_it_will_take() {
        assert_eq!(progress(100, 700, Duration::from_secs(2)), "100 of 700 chunks, 50 a second, 12 s more");
        assert_eq!(progress(0, 700, Duration::ZERO), "0 of 700 chunks, 0 a second, 11 min 40 s more");
    }
}
