//! `holdfast volume export-metadata`, `import-metadata`, `recover`, `holds` and `release-hold`.

use std::path::Path;
use std::time::{Duration, SystemTime};

use anyhow::{Context as _, Result, bail};
use holdfast_admin::restore::{self, DEFAULT_HOLD, Export, Import, Loss};
use holdfast_admin::text::{show_duration, show_size};
use holdfast_admin::{Admin, Table};
use holdfast_proto::control::{Volume, VolumeState};
use holdfast_proto::meta::{ExportHold, HoldList};
use serde_json::{Value, json};

use crate::common::admin::{observer, print};
use crate::common::confirm;
use crate::common::lists::List;
use crate::common::output::listing;

const NO_HOLDS: &str = "cannot list the export holds (they require upgraded metanodes, and admin rights)";

pub(crate) async fn export(
    admin: &Admin,
    volume: &Volume,
    file: &Path,
    hold: Option<Duration>,
    json: bool,
) -> Result<()> {
    let (export, id) = Box::pin(restore::export(admin, volume, file, hold, &mut observer(json))).await?;
    let (name, inodes, bytes) = (&volume.name, export.inodes_count, file.metadata()?.len());
    let (id, duration) = (id.map(show_id), hold.unwrap_or(DEFAULT_HOLD));
    let protection = match &id {
        Some(id) => format!(
            "hold {id} keeps unchanged files restorable for {}; 'holdfast volume holds {name}' shows the space it uses",
            show_duration(duration)
        ),
        None => "no hold: files cannot be restored once they are repacked, which may happen within minutes".to_owned(),
    };
    let text = format!("exported {inodes} inodes to {} ({})\n{protection}", file.display(), show_size(bytes));
    let hold = id.map(|id| json!({ "id": id, "seconds": duration.as_secs() }));
    print(json, json!({ "exported": name, "file": file, "inodes": inodes, "bytes": bytes, "hold": hold }), text)
}

/// Reports what an import would lose, and fails if it would be refused for that.
pub(crate) async fn dry_run(import: &Import<'_>, export: &Export, json: bool) -> Result<()> {
    let loss = import.check(export, &mut observer(json)).await?;
    let (name, (contents, mut value)) = (&import.volume.name, describe(export));
    value["checked"] = json!(name);
    print(json, with_loss(value, &loss), format!("volume '{name}' would have {contents}; {}", effects(&loss)))?;
    Ok(import.accept(loss).map(drop)?)
}

/// Imports a file, after confirmation unless `yes` is set.
pub(crate) async fn import(import: &Import<'_>, export: Export, yes: bool, json: bool) -> Result<()> {
    let (name, (contents, mut value)) = (&import.volume.name, describe(&export));
    if !yes {
        let loss = import.accept(import.check(&export, &mut observer(json)).await?)?;
        if !confirm::is_typed(&format!("Volume '{name}' will have {contents}; {}.", effects(&loss)), name)? {
            bail!("cancelled; nothing was changed");
        }
    }
    let done = format!("restored volume '{name}' from {}: {contents}", export.path.display());
    let outcome = Box::pin(import.run(export, &mut observer(json))).await;
    if outcome.is_err()
        && import.only_if_lost
        && Box::pin(import.admin.volume(name)).await.is_ok_and(|now| has_completed(import.volume, &now))
    {
        bail!(
            "an earlier import of volume '{name}' has completed meanwhile, and it can be mounted; this command changed nothing"
        );
    }
    let (loss, incarnation) = outcome?;
    (value["restored"], value["incarnation"]) = (json!(name), incarnation.into());
    let next = format!("remount the volume; 'holdfast fsck {name} --verify-data' lists files whose data is lost");
    print(json, with_loss(value, &loss), format!("{done}\n{}\n{next}", effects(&loss)))
}

/// An import that was interrupted after its last piece completes by itself.
fn has_completed(before: &Volume, now: &Volume) -> bool {
    before.state() != VolumeState::Active
        && now.state() == VolumeState::Active
        && (before.volume, before.incarnation) == (now.volume, now.incarnation)
}

/// The contents of an export, as text and as JSON.
fn describe(Export { path, metadata }: &Export) -> (String, Value) {
    let (stat, as_of_ns) = (metadata.stat_fs(), metadata.last_time_ns());
    let (inodes, size) = (stat.inodes, show_size(stat.used_bytes));
    let text = format!("{inodes} inodes and {size} of data, as of {}; all later changes are lost", ago(as_of_ns));
    (text, json!({ "inodes": inodes, "as_of_ns": as_of_ns, "file": path }))
}

fn effects(loss: &Loss) -> String {
    loss.notes.iter().fold(loss.summary.clone(), |text, note| format!("{text}\nnote: {note}"))
}

fn with_loss(mut value: Value, loss: &Loss) -> Value {
    value["unrestorable_files"] = loss.files_count.into();
    value["unrestorable_unchanged_files"] = loss.unchanged_count.into();
    value["notes"] = json!(loss.notes);
    value["silent_disks"] = loss.offline_disks_count.into();
    value
}

fn show_id(hold: u64) -> String {
    format!("{hold:016x}")
}

fn time_of(time_ns: i64) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_nanos(time_ns.try_into().unwrap_or(0))
}

fn ago(time_ns: i64) -> String {
    format!("{} ago", show_duration(time_of(time_ns).elapsed().unwrap_or_default()))
}

pub(crate) async fn list_holds(admin: &Admin, volume: &Volume) -> Result<List> {
    let HoldList { holds, retained_bytes, unreclaimed_bytes } =
        Table::of(admin, volume)?.holds().await.context(NO_HOLDS)?;
    let held_bytes = retained_bytes + unreclaimed_bytes;
    let entry =
        |it: &ExportHold| json!({ "id": show_id(it.hold), "created_ns": it.created_ns, "expires_ns": it.expires_ns });
    let value = json!({
        "volume": volume.name,
        "holds": holds.iter().map(entry).collect::<Value>(),
        "held_bytes": held_bytes,
        "retained_bytes": retained_bytes,
        "unreclaimed_bytes": unreclaimed_bytes,
    });
    if holds.is_empty() {
        return Ok((value, format!("volume '{}' has no export holds", volume.name)));
    }
    let row = |hold: &ExportHold| {
        let left = time_of(hold.expires_ns).duration_since(SystemTime::now()).unwrap_or_default();
        vec![show_id(hold.hold), ago(hold.created_ns), format!("in {}", show_duration(left))]
    };
    let rows = listing(["HOLD", "EXPORTED", "EXPIRES"], holds.iter().map(row));
    let [held, retained, unreclaimed] = [held_bytes, retained_bytes, unreclaimed_bytes].map(show_size);
    Ok((value, format!("{rows}disk space held: {held} ({retained} of repacked chunks, {unreclaimed} not reclaimed)")))
}

/// Releases one hold, or all of them.
pub(crate) async fn release_holds(admin: &Admin, volume: &Volume, hold: Option<&str>, json: bool) -> Result<()> {
    let (mut table, name) = (Table::of(admin, volume)?, &volume.name);
    let all = table.holds().await.context(NO_HOLDS)?.holds.into_iter().map(|hold| hold.hold);
    let chosen: Vec<u64> = all.filter(|id| hold.is_none_or(|hold| hold == show_id(*id))).collect();
    if let Some(hold) = hold.filter(|_| chosen.is_empty()) {
        bail!("volume '{name}' has no hold '{hold}'; see 'holdfast volume holds {name}'");
    }
    for id in &chosen {
        table.release_hold(*id).await?;
    }
    let text = format!("holds released: {}; their space is freed in the background", chosen.len());
    print(json, json!({ "released": chosen.into_iter().map(show_id).collect::<Value>() }), text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_earlier_import_has_completed_if_its_own_incarnation_became_active() {
        let importing = Volume { state: VolumeState::Creating.into(), incarnation: 1, ..Volume::default() };
        let active = Volume { state: VolumeState::Active.into(), ..importing.clone() };
        assert!(has_completed(&importing, &active));
        assert!(!has_completed(&importing, &importing) && !has_completed(&active, &active));
        assert!(!has_completed(&importing, &Volume { incarnation: 2, ..active }));
    }
}
