//! `holdfast fsck`: the result of a volume check as text and as JSON.

mod acceptance;
mod files;
mod histories;

use std::process::ExitCode;

use anyhow::Result;
use clap::Args;
use holdfast_admin::fsck::{self, Fault, Finding, Reason, ReplicaState, Report};
use holdfast_admin::health::Grade;
use holdfast_admin::text::counted;
use holdfast_proto::meta::{ChunkFile, Readability};
use holdfast_proto::stores::is_store;
use serde_json::{Value, json};

use self::histories::Histories;
use crate::common::admin::{AdminArgs, observer, print};
use crate::common::location::{Access, Location, VOLUME};
use crate::common::output::{listing, row};
use crate::monitoring::status::exit_code;

const FSCK_HELP: &str = "\
Checks that each online replica of the metadata table is consistent and that every shard is on its
disk. The volume stays online; the cluster rebuilds missing and damaged shards
automatically. Inline writes have no shards yet; they are verified with the metadata.

Every file that cannot be read is listed, with all its names in the tree, in snapshots and in the
trash. A lost file will not return; an offline file is readable again once its disks are.
'holdfast backup restore --lost' restores lost files. After --accept-loss, those in snapshots stay
unreadable, but are no problem of the volume any more.

In a versioned bucket, it also checks that no two versions of a key have the same ID. --repair
gives the newer one another ID.

Exit status:
  0  no errors
  1  the check could not be completed
  3  shards are missing or damaged, but all data is readable; or version IDs are duplicated
  4  some data is unreadable, or the metadata is inconsistent

Examples:
  holdfast fsck photos
  holdfast fsck photos --verify-data --json | jq -r '.lost_files[].path // empty'";

#[derive(Args, Debug)]
#[command(after_help = FSCK_HELP)]
pub(crate) struct FsckArgs {
    #[arg(help = VOLUME)]
    pub(crate) volume: Location,
    /// Also read all shards and verify their checksums
    #[arg(long)]
    pub(crate) verify_data: bool,
    /// Repair the histories of S3 keys
    #[arg(long)]
    pub(crate) repair: bool,
    /// Accept the loss of the files that only snapshots have
    #[arg(long)]
    pub(crate) accept_loss: bool,
    /// Do not ask for confirmation
    #[arg(long, requires = "accept_loss")]
    pub(crate) yes: bool,
    #[command(flatten)]
    pub(crate) admin: AdminArgs,
}

/// Chunks listed as text.
const ROWS_MAX: usize = 50;

/// Files named in each row.
const FILES_SHOWN_MAX: usize = 3;

pub(crate) async fn run(args: FsckArgs) -> Result<ExitCode> {
    let FsckArgs { admin, volume: location, verify_data, repair, accept_loss, yes } = args;
    let (cluster, volume) = location.connect(&admin, Access::Inspect).await?;
    let findings_max = if admin.json { usize::MAX } else { ROWS_MAX };
    let check =
        async || Box::pin(fsck::check(&cluster, &volume, verify_data, findings_max, &mut observer(admin.json))).await;
    let mut report = check().await?;
    if accept_loss && Box::pin(acceptance::accept(&admin, &location, &report, yes)).await? {
        report = check().await?;
    }
    let (mut value, mut text) = (json_of(&report, &volume, verify_data), text_of(&report, &volume, verify_data));
    let histories = Box::pin(Histories::check(&admin, &location, repair)).await;
    value["histories"] = histories.as_ref().map_or(Value::Null, Histories::json);
    text.extend(histories.as_ref().map(|it| it.text(&volume, repair, ROWS_MAX)));
    print(admin.json, value, text)?;
    let grade = match histories {
        Ok(it) if it.is_damaged() => report.grade().max(Grade::Degraded),
        Ok(_) => report.grade(),
        Err(error) if repair => return Err(error.context("cannot repair the histories of S3 keys")),
        // Not every credential that can check a volume can open it.
        Err(error) => {
            eprintln!("holdfast: warning: the histories of S3 keys were not checked: {error:#}");
            report.grade()
        }
    };
    Ok(exit_code(grade).into())
}

fn text_of(report: &Report, volume: &str, verified: bool) -> String {
    let Report { chunks_count, shards_count, inconsistency, findings, .. } = report;
    let head = inconsistency.as_ref().map(|what| format!("volume '{volume}': metadata is inconsistent: {what}\n"));
    let (head, found) = (head.unwrap_or_default(), report.degraded_count());
    let inline = inline_of(report);
    if found == 0 {
        let state = if verified { "present and verified" } else { "present" };
        return format!(
            "{head}volume '{volume}': all {shards_count} shards of {chunks_count} chunks are {state}\n{inline}{}",
            files::text_of(report)
        );
    }
    let row = |finding: &Finding| {
        let mut files: Vec<String> = paths_of(report, finding, files::escaped).take(FILES_SHOWN_MAX + 1).collect();
        files.iter_mut().skip(FILES_SHOWN_MAX).for_each(|more| "...".clone_into(more));
        let fault = |fault: &Fault| match report.objects.get(&finding.chunk.chunk) {
            Some(url) => format!("{}: {url}", names_of(fault.reason).0),
            None => format!("{} on disk {}", names_of(fault.reason).0, fault.disk),
        };
        let faults = finding.faults.iter().map(fault).collect::<Vec<_>>().join(", ");
        let intact = format!("{} of {}", finding.shards_left(), finding.chunk.slots.len());
        row![files.join(", "), finding.chunk.chunk, intact, finding.chunk.data_shards, faults]
    };
    let (readable, unreadable): (Vec<_>, Vec<_>) = findings.iter().partition(|it| it.is_readable());
    let shown = unreadable.into_iter().chain(readable).take(ROWS_MAX);
    let rows = listing(["FILE", "CHUNK", "INTACT SHARDS", "REQUIRED", "FAULTS"], shown.map(row));
    let more =
        if found > ROWS_MAX { format!("and {} more; --json lists all\n", found - ROWS_MAX) } else { String::new() };
    let (advice, files) = (advice_of(report), files::text_of(report));
    format!(
        "{head}volume '{volume}': {found} of {chunks_count} chunks are degraded; {advice}\n{inline}\n{rows}{more}{files}"
    )
}

fn inline_of(report: &Report) -> String {
    // The check of the metadata ends at the first inconsistency.
    match report.inline_files_count.filter(|_| report.inconsistency.is_none()) {
        None | Some(0) => String::new(),
        Some(1) => "1 file has inline data, which is intact\n".to_owned(),
        Some(count) => format!("{count} files have inline data, which is intact\n"),
    }
}

fn advice_of(report: &Report) -> String {
    let has = |reason| report.faults().any(|fault| fault.reason == reason);
    let is_in_stores = report.findings.iter().filter(|it| !it.is_readable()).all(|it| it.chunk.is_in_store())
        && !report.objects.is_empty();
    match report.unreadable_count() {
        0 => format!("all data is readable; {}", report.outlook.as_deref().unwrap_or_default()),
        lost if is_in_stores && has(Reason::Unreachable) => {
            format!("{lost} cannot be read until their store is reachable; see 'holdfast store list'")
        }
        lost if is_in_stores && report.faults().all(|it| it.reason == Reason::Archived || !is_store(it.disk)) => {
            format!("{lost} are archived, and not lost: restore their objects to a class with instant access")
        }
        lost if is_in_stores => {
            format!("{lost} cannot be read: restore their objects in the bucket, or else the files from a backup")
        }
        lost if report.lacks_verdicts => {
            format!(
                "{lost} cannot be read in full; to learn which files are affected, upgrade the metanodes and check again"
            )
        }
        lost if report.has_unreadable_files() => {
            let count =
                report.affected_files(Readability::Lost).len() + report.affected_files(Readability::Offline).len();
            format!("{lost} cannot be read in full, which makes {} unreadable", counted(count as u64, "file"))
        }
        lost => format!("all files are readable, but {lost} have too few intact shards to be rebuilt"),
    }
}

/// In text, and as released in JSON.
fn names_of(reason: Reason) -> (&'static str, &'static str) {
    match reason {
        Reason::Missing => ("missing", "missing"),
        Reason::Damaged => ("damaged", "damaged"),
        Reason::Unreachable => ("unreachable", "out_of_reach"),
        Reason::Archived => ("archived", "archived"),
    }
}

/// Of a chunk that cannot be decoded, only the files that cannot be read.
fn paths_of(report: &Report, finding: &Finding, show: fn(&[u8]) -> String) -> impl Iterator<Item = String> {
    let is_meant = |file: &&ChunkFile| file.readability() != Readability::Readable;
    let files = report.files.get(&finding.chunk.chunk).into_iter().flatten();
    files.filter(is_meant).map(move |file| files::name_of(file, show))
}

fn json_of(report: &Report, volume: &str, verified: bool) -> Value {
    let fault = |fault: &Fault| json!({ "shard": fault.shard, "disk": fault.disk, "state": names_of(fault.reason).1 });
    let finding = |finding: &Finding| {
        json!({
            "chunk": finding.chunk.chunk,
            "block_group": finding.chunk.group,
            "files": Some(paths_of(report, finding, files::lossy).collect::<Vec<_>>()).filter(|paths| !paths.is_empty()),
            "data_shards": finding.chunk.data_shards,
            "parity_shards": finding.chunk.parity_shards,
            "object": report.objects.get(&finding.chunk.chunk),
            "readable": finding.is_readable(),
            "lacks": finding.faults.iter().map(fault).collect::<Value>(),
        })
    };
    let replica = |(node, state): (&u64, &ReplicaState)| {
        let (state, detail) = match state {
            ReplicaState::Consistent => ("consistent", None),
            ReplicaState::Inconsistent(what) => ("inconsistent", Some(what)),
            ReplicaState::Unchecked(reason) => ("unchecked", Some(reason)),
        };
        json!({ "node": node, "state": state, "detail": detail })
    };
    let mut value = json!({
        "volume": volume,
        "verified": verified,
        "table": report.inconsistency,
        "replicas": report.replicas.iter().map(replica).collect::<Value>(),
        "chunks": report.chunks_count,
        "shards": report.shards_count,
        "stored_bytes": report.stored_bytes,
        "inline_files": report.inline_files_count,
        "unreadable_chunks": report.unreadable_count(),
        "rebuild": report.outlook,
        "findings": report.findings.iter().map(finding).collect::<Value>(),
    });
    files::add_json(report, &mut value);
    value
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_proto::meta::ChunkRecord;

    fn finding(chunk: u64, faults: &[(u32, Reason)]) -> Finding {
        let slots = vec![0, 1, 2, 3, 4, 5].into();
        let chunk = ChunkRecord { chunk, data_shards: 4, parity_shards: 2, slots, ..ChunkRecord::default() };
        let faults = faults.iter().map(|&(shard, reason)| Fault { shard, disk: u64::from(shard) + 10, reason });
        Finding { chunk, faults: faults.collect() }
    }

    fn name(chunk: u64, path: &str, verdict: Readability) -> ChunkFile {
        ChunkFile { chunk, inode: 5, path: path.to_owned().into(), readability: verdict.into(), ..ChunkFile::default() }
    }

    fn lost(chunk: u64) -> Finding {
        finding(chunk, &[0, 4, 5].map(|shard| (shard, Reason::Missing)))
    }

    fn report(findings: Vec<Finding>) -> Report {
        let file = |it: &Finding| {
            let (chunk, verdict) =
                (it.chunk.chunk, if it.is_readable() { Readability::Unknown } else { Readability::Lost });
            (chunk, vec![name(chunk, &format!("/f{chunk}"), verdict)])
        };
        let files = findings.iter().map(file).collect();
        Report { chunks_count: 9, shards_count: 54, findings, files, ..Report::default() }
    }

    fn shown(report: &Report) -> (String, u8) {
        (text_of(report, "demo", false), exit_code(report.grade()))
    }

    #[test]
    fn a_clean_volume_is_one_sentence() {
        let clean = report(Vec::new());
        assert_eq!(shown(&clean), ("volume 'demo': all 54 shards of 9 chunks are present\n".to_owned(), 0));
        assert_eq!(
            text_of(&clean, "demo", true),
            "volume 'demo': all 54 shards of 9 chunks are present and verified\n"
        );
    }

    #[test]
    fn inline_data_is_called_intact_only_in_consistent_metadata() {
        let mut inline = Report { inline_files_count: Some(3), ..Report::default() };
        assert!(shown(&inline).0.ends_with("are present\n3 files have inline data, which is intact\n"));
        inline.inconsistency = Some("inline chunk 7 is damaged".into());
        assert!(!shown(&inline).0.contains("intact"));
    }

    #[test]
    fn faults_are_listed_by_path_and_lost_data_is_worse() {
        let degraded = finding(3, &[(1, Reason::Missing), (4, Reason::Unreachable)]);
        let (text, code) = shown(&report(vec![degraded.clone()]));
        let row = "\n/f3   3      4 of 6         4         missing on disk 11, unreachable on disk 14\n";
        assert!(text.contains(row) && code == 3, "{text}");
        let lost =
            report(vec![degraded, finding(7, &[(0, Reason::Damaged), (1, Reason::Missing), (2, Reason::Missing)])]);
        let ((text, code), json) = (shown(&lost), json_of(&lost, "demo", false));
        assert_eq!((code, &json["unreadable_chunks"]), (4, &json!(1)));
        assert!(text.starts_with("volume 'demo': 2 of 9 chunks are degraded; 1 cannot be read"), "{text}");
        assert_eq!(json["findings"][0]["lacks"][1]["state"], "out_of_reach");
        assert_eq!(json["findings"][1]["lacks"][0], json!({ "shard": 0, "disk": 10, "state": "damaged" }));
    }

    #[test]
    fn every_unreadable_file_is_listed_however_many_chunks_are_degraded() {
        let degraded = (1..100).map(|chunk| finding(chunk, &[(1, Reason::Missing)]));
        let (text, _) = shown(&report(degraded.chain((100..200).map(lost)).collect()));
        assert!(text.contains("\n100 lost files: ") && (100..200).all(|it| text.contains(&format!("\n  /f{it}\n"))));
        assert!(!text.contains("/f1 "), "{text}");
    }

    #[test]
    fn only_lost_files_are_to_be_deleted() {
        use holdfast_proto::meta::chunk_file::Place;
        let mut report = Report { beyond_repair: [1].into(), ..report(vec![lost(1), lost(2)]) };
        let gone = |path| name(1, path, Readability::Lost);
        let in_snapshot =
            ChunkFile { place: Place::Snapshot.into(), snapshot: "/.snapshots/s".into(), ..gone("/.snapshots/s/a") };
        let in_trash = ChunkFile { place: Place::Trash.into(), trash_id: 9, ..gone("/c") };
        report.files.insert(1, vec![gone("/a"), name(1, "/b", Readability::Readable), in_snapshot, in_trash]);
        let others = [("/a", Readability::Offline), ("/d", Readability::Offline), ("/e", Readability::Readable)];
        report.files.insert(2, others.map(|(path, verdict)| name(2, path, verdict)).into());
        let ((text, code), json) = (shown(&report), json_of(&report, "demo", false));
        let paths = |list: &str| Value::from_iter(json[list].as_array().unwrap().iter().map(|it| it["path"].clone()));
        assert_eq!(paths("lost_files"), json!(["/a", "/.snapshots/s/a", null]));
        assert_eq!([paths("offline_files"), paths("files_to_rewrite")], [json!(["/d"]), json!(["/b"])]);
        assert_eq!(json["findings"][0]["files"], json!(["/a", "/.snapshots/s/a", "trash entry 9 (was /c)"]));
        assert_eq!(
            (&json["unreadable_files_count"], &json["unreadable_snapshots"]),
            (&json!(4), &json!(["/.snapshots/s"]))
        );
        assert!(
            code == 4 && text.contains("makes 4 files unreadable") && text.contains("snapshot /.snapshots/s has 1"),
            "{text}"
        );

        report.files = [(1, vec![name(1, "/b", Readability::Readable)])].into();
        assert_eq!(shown(&report).1, 3);
        report.lacks_verdicts = true;
        assert_eq!((shown(&report).1, &json_of(&report, "demo", false)["lost_files"]), (4, &Value::Null));
    }

    #[test]
    fn inconsistent_metadata_is_reported_first() {
        let (text, code) = shown(&Report { inconsistency: Some("there is no root".into()), ..report(Vec::new()) });
        assert!(text.starts_with("volume 'demo': metadata is inconsistent: there is no root\n") && code == 4, "{text}");
    }
}
