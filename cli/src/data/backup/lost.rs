//! `holdfast backup restore --lost`.

use anyhow::{Context as _, Result, ensure};
use holdfast_admin::fsck;
use holdfast_admin::text::counted;
use holdfast_backup::{LostFile, Progress, Recovery, Repair};
use holdfast_proto::meta::Readability;
use holdfast_proto::meta::chunk_file::Place as Where;
use holdfast_volume::as_path;
use serde_json::{Value, json};

use super::input::InputArgs;
use super::report::watch;
use crate::common::admin::{connect, observer, print};
use crate::common::output::{show_path, with_path};
use crate::common::place::Place;

fn shown(path: &[u8]) -> String {
    format!("/{}", show_path(as_path(path)))
}

fn line_of((file, recovery): &(LostFile, Recovery)) -> String {
    let path = shown(&file.path);
    match recovery {
        Recovery::Restored => format!("restored {path}\n"),
        Recovery::Beside(copy) => {
            format!("{path} stays damaged, because it may be newer; the backup's version is {}\n", shown(copy))
        }
        Recovery::NotInBackup => format!("{path} is not in the backup\n"),
        Recovery::Failed(error) => format!("cannot restore {path}: {error}\n"),
    }
}

fn json_of((file, recovery): &(LostFile, Recovery)) -> Value {
    let value = match recovery {
        Recovery::Restored => json!({ "result": "restored" }),
        Recovery::Beside(copy) => with_path(json!({ "result": "beside" }), "copy", as_path(copy)),
        Recovery::NotInBackup => json!({ "result": "not_in_backup" }),
        Recovery::Failed(error) => json!({ "result": "failed", "error": error.to_string() }),
    };
    with_path(value, "path", as_path(&file.path))
}

pub(super) async fn restore(
    place: &Place,
    input: &InputArgs,
    verify_data: bool,
    done: &Progress,
    json: bool,
) -> Result<()> {
    place.live_directory().await?;
    let (input, admin, volume) = (input.find_for(place).await?, connect(&place.volmgr).await?, &place.volume);
    let report = Box::pin(fsck::check(&admin, volume, verify_data, 0, &mut observer(json))).await?;
    ensure!(!report.lacks_verdicts, "the lost files are not known; see 'holdfast fsck {volume}'");
    let (names, mut results) = (report.affected_files(Readability::Lost), Vec::new());
    let (files, mut outcome) = (Repair::files_among(&names, place.name()), Ok(()));
    if !files.is_empty() {
        let catalog = input.catalog_for("--lost", json).await?;
        let repair = Repair::plan(&catalog, files, &names, place.name())?;
        let archives = input.open(Some(repair.selection(&catalog)?), done).await?;
        let work = repair.run(&place.fs, archives, |file, recovery| results.push((file.clone(), recovery)));
        outcome = watch(done, json, work).await;
    }
    results.sort_by(|(one, _), (other, _)| one.path.cmp(&other.path));
    let count = |is_meant: fn(&Recovery) -> bool| results.iter().filter(|(_, it)| is_meant(it)).count() as u64;
    let mut text = String::from_iter(results.iter().map(line_of));
    text += &match results.len() as u64 {
        0 => format!("{place} has no lost files\n"),
        all => format!(
            "restored {} of {} in place\n",
            count(|it| matches!(it, Recovery::Restored)),
            counted(all, "lost file")
        ),
    };
    if names.iter().any(|it| it.place() == Where::Snapshot) {
        text += &format!("snapshots keep lost files; see 'holdfast fsck {volume} --accept-loss'\n");
    }
    print(json, json!({ "files": Value::from_iter(results.iter().map(json_of)) }), text)?;
    outcome.with_context(|| format!("cannot restore all lost files of {place}"))?;
    let missing_count = count(|it| matches!(it, Recovery::NotInBackup | Recovery::Failed(_)));
    ensure!(missing_count == 0, "{} could not be restored", counted(missing_count, "file"));
    ensure!(
        report.affected_files(Readability::Offline).is_empty(),
        "some files are offline, and were left alone; if their disks are gone for good, run 'holdfast disk remove', and repeat this"
    );
    Ok(())
}
