//! The files of the chunks that have lost too many shards. The lists are never shortened: the administrator acts on them.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;

use holdfast_admin::fsck::Report;
use holdfast_admin::text::{counted, show_path};
use holdfast_proto::meta::chunk_file::Place;
use holdfast_proto::meta::{ChunkFile, Readability};
use serde_json::{Value, json};

/// A file in the trash is not named by its former path alone, which may be another file's by now.
pub(super) fn name_of(file: &ChunkFile, show: impl Fn(&[u8]) -> String) -> String {
    match file.place() {
        Place::Trash => format!("trash entry {} (was {})", file.trash_id, show(&file.path)),
        _ if file.path.is_empty() => format!("inode {} (unlinked)", file.inode),
        _ => show(&file.path),
    }
}

pub(super) fn escaped(path: &[u8]) -> String {
    show_path(OsStr::from_bytes(path).as_ref())
}

pub(super) fn lossy(path: &[u8]) -> String {
    String::from_utf8_lossy(path).into_owned()
}

fn snapshots_of<'a>(files: &[&'a ChunkFile]) -> BTreeMap<&'a [u8], u64> {
    let mut counts = BTreeMap::new();
    for file in files.iter().filter(|file| !file.snapshot.is_empty()) {
        *counts.entry(&file.snapshot[..]).or_default() += 1;
    }
    counts
}

pub(super) fn text_of(report: &Report) -> String {
    let lists = [
        (Readability::Lost, "lost", "restore or delete each"),
        (
            Readability::Offline,
            "offline",
            "do not delete any; bring the disks, the store or its archived objects back, or give disks up with 'holdfast disk remove' and check again",
        ),
        (Readability::Readable, "intact", "do not delete any; the cluster copies the data that they have on disks"),
    ];
    let mut lines = Vec::new();
    for (readability, state, advice) in lists {
        let files = report.affected_files(readability);
        if files.is_empty() {
            continue;
        }
        lines.extend([String::new(), format!("{}: {advice}", counted(files.len() as u64, &format!("{state} file")))]);
        lines.extend(files.iter().map(|file| format!("  {}", name_of(file, escaped))));
        let snapshot = |(path, count)| format!("snapshot {} has {count} of them", escaped(path));
        lines.extend(snapshots_of(&files).into_iter().map(snapshot));
    }
    if !report.acceptable_chunks().is_empty() {
        lines.push("to keep the snapshots without their lost files, run this command with --accept-loss".to_owned());
    }
    if !report.accepted.is_empty() {
        let count = counted(report.accepted.len() as u64, "file");
        lines.push(format!("the loss of {count} in snapshots has been accepted; --json lists all"));
    }
    lines.into_iter().map(|line| line + "\n").collect()
}

/// Adds the lists to the report's JSON. They are null if the files could not be judged.
pub(super) fn add_json(report: &Report, to: &mut Value) {
    let entry = |file: &&ChunkFile| {
        let is_named = matches!(file.place(), Place::Tree | Place::Snapshot);
        json!({
            "path": is_named.then(|| lossy(&file.path)),
            "inode": file.inode,
            "snapshot": (file.place() == Place::Snapshot).then(|| lossy(&file.snapshot)),
            "trash_id": (file.place() == Place::Trash).then_some(file.trash_id),
            "former_path": (file.place() == Place::Trash).then(|| lossy(&file.path)),
        })
    };
    let [lost, offline, intact] =
        [Readability::Lost, Readability::Offline, Readability::Readable].map(|it| report.affected_files(it));
    let snapshots: BTreeSet<String> =
        [&lost, &offline].into_iter().flat_map(|it| snapshots_of(it).into_keys()).map(lossy).collect();
    let fields = [
        ("unreadable_files_count", json!(lost.len() + offline.len())),
        ("unreadable_snapshots", json!(snapshots)),
        ("lost_files", lost.iter().map(entry).collect()),
        ("accepted_lost_files", report.accepted.iter().map(|path| lossy(path)).collect()),
        ("offline_files", offline.iter().map(entry).collect()),
        ("files_to_rewrite", intact.iter().map(entry).collect()),
    ];
    for (name, value) in fields {
        to[name] = if report.lacks_verdicts { Value::Null } else { value };
    }
}
