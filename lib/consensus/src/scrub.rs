//! Scrub: what a restart would rely on, the log and the snapshots, is read back and verified while memory still has all of it. What is
//! damaged is left behind: groups write their state again to another segment, or to another snapshot file.

use std::fmt;
use std::path::PathBuf;

use holdfast_common::RaftGroupId;
use holdfast_storage::Directory;

use crate::checkpoint::pages::PageFiles;
use crate::log::parts::Part;
use crate::log::record::SnapshotMark;
use crate::log::{Log, segment};
use crate::snapshot;
use crate::turn::NodeCore;

/// A file of a node that does not verify.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DamagedFile {
    /// Where it is.
    pub path: PathBuf,
    /// Its fault, in words for people.
    pub what: String,
}

impl fmt::Display for DamagedFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.path.display(), self.what)
    }
}

/// Files that a restart needs now.
#[derive(Debug)]
pub(crate) struct Needed {
    segments: Vec<Part>,
    snapshots: Vec<(RaftGroupId, SnapshotMark)>,
}

/// Use of a damaged file.
#[derive(Clone, Copy, Debug)]
enum Use {
    Segment(u64),
    Snapshot(RaftGroupId, u64),
}

/// Damaged files; some may be needed no more.
#[derive(Debug, Default)]
pub(crate) struct Found(Vec<(Use, DamagedFile)>);

impl Needed {
    pub(crate) fn of<P, R>(core: &NodeCore<P, R>, log: &Log) -> Self {
        Self { segments: log.parts(), snapshots: core.snapshots() }
    }

    /// Reads all of them from the disk.
    pub(crate) fn verify(&self, log: &dyn Directory, snapshots: &dyn Directory, pages: &PageFiles) -> Found {
        let damaged = |path, error: &dyn ToString| DamagedFile { path, what: error.to_string() };
        let of_log = self.segments.iter().filter_map(|part| {
            let path = || log.path(&segment::name(part.segment()));
            part.verify(log).err().map(|error| (Use::Segment(part.segment()), damaged(path(), &error)))
        });
        let of_groups = self.snapshots.iter().filter_map(|(group, mark)| {
            let path = || snapshots.path(&snapshot::name(*group, mark.file));
            let error = snapshot::verify_main(snapshots, *group, *mark).err()?;
            Some((Use::Snapshot(*group, mark.file), damaged(path(), &error)))
        });
        let of_pages =
            self.snapshots.iter().flat_map(|(group, mark)| Found::in_pages(snapshots, pages, *group, mark.file).0);
        Found(of_log.chain(of_groups).chain(of_pages).collect())
    }
}

impl Found {
    /// Reads the page files of one snapshot.
    pub(crate) fn in_pages(disk: &dyn Directory, pages: &PageFiles, group: RaftGroupId, file: u64) -> Self {
        let damaged = |(holder, name, what): (u64, String, String)| {
            (Use::Snapshot(group, holder), DamagedFile { path: disk.path(&name), what })
        };
        Self(pages.scrub(disk, group, file).into_iter().map(damaged).collect())
    }

    /// Has written again what is in them. Returns those that are still needed: the others were replaced while they were read.
    pub(crate) fn replace<P, R>(self, core: &mut NodeCore<P, R>, log: &mut Log) -> Vec<DamagedFile> {
        let needed = self.0.into_iter().filter(|(used, _)| match used {
            Use::Segment(segment) => log.leave(*segment),
            Use::Snapshot(group, file) => core.replace_damaged(*group, *file),
        });
        needed.map(|(_, file)| file).collect()
    }
}
