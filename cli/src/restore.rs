//! `holdfast volume export-metadata`, `import-metadata` and `recover` ([decision 26](../../docs/internals/decisions/0026-tables-that-are-restored.md)).
//!
//! The file is [`MAGIC`], the cluster's id in 32 hexadecimal digits, and a snapshot of the table. All that can be wrong with it is found before the
//! volume's table is given up.

mod check;
pub(crate) mod holds;
mod inventory;

use std::fs::File;
use std::io::{BufReader, Read as _, Write as _};
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use holdfast_common::Incarnation;
use holdfast_metanode::Table as Metadata;
use holdfast_proto::control::{RestoreVolumeRequest, RestoreVolumeResponse, Volume, VolumeState};
use serde_json::json;

use self::check::Check;
use self::holds::{OpenHold, time_of};
use crate::admin::{Admin, refused, volume_of};
use crate::confirm;
use crate::output::{show_duration, show_size};
use crate::progress::Progress;
use crate::table::Table;

const MAGIC: &[u8; 8] = b"HFEXPRT1";
/// Longest wait for the report of a table that has all its pieces.
const ACTIVE_TIMEOUT: Duration = Duration::from_secs(30);
/// Longest wait for the first reports of metanodes.
const HEARING_TIMEOUT: Duration = Duration::from_secs(10);
const LOOK_PAUSE: Duration = Duration::from_millis(100);
/// How long an export is protected from repacking, unless `--hold` says otherwise.
const DEFAULT_HOLD: Duration = Duration::from_secs(7 * 86_400);
/// Hold that keeps repacking from freeing chunks between an import's check and its beginning.
const CHECK_HOLD: Duration = Duration::from_secs(3600);

/// Flags of a command that cannot be taken back.
#[derive(Clone, Copy)]
pub(crate) struct Manner {
    pub(crate) yes: bool,
    pub(crate) json: bool,
    /// Nobody has looked whether the volume is in use. It may have got its majority back while a person was asked.
    pub(crate) only_if_lost: bool,
    /// Files that nobody changed may be destroyed.
    pub(crate) discards_unchanged: bool,
}

/// Whether a volume's table answers, as far as the volume manager knows.
pub(crate) fn is_served(volume: &Volume) -> bool {
    volume.state() == VolumeState::Active && volume.leader_node != 0
}

/// A hold that was asked for is required. Without the default one the export is still made, as it was before there were holds.
pub(crate) async fn export(volume: &Volume, file: &Path, hold: Option<Duration>, json: bool) -> Result<()> {
    let duration = hold.unwrap_or(DEFAULT_HOLD);
    let open = match duration.is_zero() {
        true => None,
        false => match OpenHold::open(volume, duration).await? {
            Ok(open) => Some(open),
            Err(reason) if hold.is_some() => bail!("nothing was exported: {reason}"),
            Err(reason) => {
                eprintln!("holdfast: warning: this export is not protected from repacking: {reason}");
                None
            }
        },
    };
    let (copy, id) = match (fetch(volume, false, file, json).await, open) {
        (Ok(copy), Some(open)) => {
            let id = open.close(copy.next_chunk()).await;
            (copy, Some(id.with_context(|| format!("{} was written, but has no hold", file.display()))?))
        }
        (Err(error), Some(open)) => {
            open.abandon().await;
            return Err(error);
        }
        (copy, None) => (copy?, None),
    };
    let (name, inodes, bytes) = (&volume.name, copy.stat_fs().inodes, file.metadata()?.len());
    if json {
        let hold = id.map(|id| json!({ "id": id, "seconds": duration.as_secs() }));
        println!("{}", json!({ "exported": name, "file": file, "inodes": inodes, "bytes": bytes, "hold": hold }));
        return Ok(());
    }
    println!("{} has the metadata of {inodes} files and directories, {}", file.display(), show_size(bytes));
    match id {
        Some(id) => println!(
            "unchanged files can be restored from it for {} (hold {id}); 'holdfast volume holds {name}' shows the space that this takes",
            show_duration(duration)
        ),
        None => println!(
            "it has no hold: files cannot be restored from it once they are repacked, which may be within minutes"
        ),
    }
    Ok(())
}

pub(crate) async fn import(admin: &mut Admin, volume: &Volume, file: &Path, manner: Manner) -> Result<()> {
    restore(admin, volume, (read_to_import(file, volume)?, file), manner).await
}

/// Says what an import would lose, and fails if the import would be refused for that.
pub(crate) async fn dry_run(admin: &mut Admin, volume: &Volume, file: &Path, manner: Manner) -> Result<()> {
    let copy = read_to_import(file, volume)?;
    let check = Check::run(admin, volume, &copy, present_table(volume, manner.json).await).await?;
    if manner.json {
        let (inodes, as_of_ns) = (copy.stat_fs().inodes, copy.last_time_ns());
        let mut said = json!({ "checked": volume.name, "inodes": inodes, "as_of_ns": as_of_ns, "file": file });
        check.add_to(&mut said);
        println!("{said}");
    } else {
        println!("volume '{}' would have {}; {}", volume.name, describe(&copy), check.describe(&copy));
    }
    if manner.discards_unchanged { Ok(()) } else { check.refuse_destruction(&copy) }
}

fn read_to_import(file: &Path, volume: &Volume) -> Result<Metadata> {
    read(file, volume).with_context(|| format!("{} cannot be imported, and nothing was changed", file.display()))
}

pub(crate) async fn recover(admin: &mut Admin, volume: &Volume, from: u64, file: &Path, manner: Manner) -> Result<()> {
    let Volume { name, leader_node, .. } = volume;
    ensure!(!is_served(volume), "volume '{name}' needs no recovery: metanode {leader_node} leads it");
    let Some(left) = volume.metanodes.iter().find(|replica| replica.node == from && replica.alive) else {
        bail!("{from} is no living metanode of volume '{name}'; 'holdfast volume show {name}' lists them")
    };
    let copy = fetch(&Volume { metanodes: vec![left.clone()], ..volume.clone() }, true, file, manner.json).await?;
    restore(admin, volume, (copy, file), manner).await
}

/// Writes the file, durably. It gets its name when it has been read back: a former one may be the only good copy.
async fn fetch(volume: &Volume, any_replica: bool, file: &Path, json: bool) -> Result<Metadata> {
    let failed = || format!("{} cannot be written", file.display());
    let path = std::path::absolute(file).with_context(failed)?;
    ensure!(path.is_file() || !path.exists(), "{} is no regular file", file.display());
    let mut new = tempfile::NamedTempFile::new_in(path.parent().with_context(failed)?).with_context(failed)?;
    new.write_all(&[MAGIC, volume.cluster.as_bytes()].concat()).with_context(failed)?;
    download(volume, any_replica, json, |piece| new.write_all(piece).with_context(failed)).await?;
    let copy = read(new.path(), volume).context("the metanode's copy is of no use, and nothing was changed")?;
    new.as_file().sync_all().with_context(failed)?;
    new.persist(&path).with_context(failed)?;
    holdfast_storage::sync_parent(&path).with_context(failed)?;
    Ok(copy)
}

/// Hands a snapshot of the volume's table to `take`, piece by piece.
async fn download(
    volume: &Volume,
    any_replica: bool,
    json: bool,
    mut take: impl FnMut(&[u8]) -> Result<()>,
) -> Result<()> {
    let (mut table, mut progress) = (Table::of(volume)?, Progress::begin(json));
    let (mut request, bytes) = table.begin_export(any_replica).await?;
    while request.offset < bytes {
        let piece = table.exported_piece(&request).await?;
        take(&piece)?;
        request.offset += piece.len() as u64;
        progress.show(|_| format!("{} of {} of metadata read", show_size(request.offset), show_size(bytes)));
    }
    Ok(())
}

/// The volume's table as it is now, if it is served.
async fn present_table(volume: &Volume, json: bool) -> Result<Option<Metadata>> {
    if !is_served(volume) {
        return Ok(None);
    }
    let mut snapshot = Vec::new();
    download(volume, false, json, |piece| Ok(snapshot.write_all(piece)?)).await?;
    Ok(Some(Metadata::restore(&mut &snapshot[..])?))
}

/// Reads a file, and checks that it has a whole table of this volume.
fn read(file: &Path, volume: &Volume) -> Result<Metadata> {
    let (mut from, mut head) = (BufReader::new(File::open(file)?), [0; MAGIC.len() + 32]);
    ensure!(
        from.read_exact(&mut head).is_ok() && head.starts_with(MAGIC),
        "'holdfast volume export-metadata' did not write it"
    );
    ensure!(head.ends_with(volume.cluster.as_bytes()), "it is of another cluster, and has no data itself");
    let copy = Metadata::restore(&mut from)?;
    let its = copy.configuration().context("it is empty")?;
    let is_ours = its.volume.0 == volume.volume && its.incarnation.0 <= volume.incarnation;
    ensure!(is_ours, "it is of another volume, which was called '{}' then", its.name);
    copy.check()?;
    Ok(copy)
}

/// Contents of a volume after this copy is imported.
fn describe(copy: &Metadata) -> String {
    let stat = copy.stat_fs();
    format!(
        "{} files and directories with {}, as of {} ago; all changes since then are lost",
        stat.inodes,
        show_size(stat.used_bytes),
        show_duration(time_of(copy.last_time_ns()).elapsed().unwrap_or_default())
    )
}

/// Finds the files that cannot be restored, and fails if the flags do not accept their loss.
async fn checked(admin: &mut Admin, volume: &Volume, copy: &Metadata, manner: Manner) -> Result<Check> {
    let check = Check::run(admin, volume, copy, present_table(volume, manner.json).await).await?;
    if !manner.discards_unchanged {
        check.refuse_destruction(copy)?;
    }
    Ok(check)
}

/// Checks the copy and gives the volume's table up. The check comes last: a person may have taken long to answer.
async fn begin(
    admin: &mut Admin,
    volume: &Volume,
    copy: &Metadata,
    manner: Manner,
) -> Result<(Check, RestoreVolumeResponse)> {
    // A table that takes no hold may be the reason for the import.
    let hold = match is_served(volume) {
        true => OpenHold::open(volume, CHECK_HOLD).await.ok().and_then(Result::ok),
        false => None,
    };
    let Volume { volume: id, incarnation, .. } = *volume;
    let request = RestoreVolumeRequest { volume: id, incarnation, only_if_lost: manner.only_if_lost };
    let begun: Result<_> =
        async { Ok((checked(admin, volume, copy, manner).await?, give_up_table(admin, request).await?)) }.await;
    if let Some(hold) = hold.filter(|_| begun.is_err()) {
        hold.abandon().await;
    }
    begun
}

async fn restore(admin: &mut Admin, volume: &Volume, (copy, file): (Metadata, &Path), manner: Manner) -> Result<()> {
    let (name, inodes, changed_ns, state) = (&volume.name, copy.stat_fs().inodes, copy.last_time_ns(), describe(&copy));
    if !manner.yes {
        let loss = checked(admin, volume, &copy, manner).await?.describe(&copy);
        if !confirm::is_typed(&format!("Volume '{name}' will have {state}; {loss}."), name)? {
            bail!("nothing was changed");
        }
    }
    let (check, told) = Box::pin(begin(admin, volume, &copy, manner)).await?;
    let loss = check.describe(&copy);
    let again =
        || format!("volume '{name}' is not whole yet; run: holdfast volume import-metadata {name} {}", file.display());
    let incarnation = Box::pin(fill(admin, copy, told, manner.json)).await.with_context(again)?;
    if manner.json {
        let mut said = json!({ "restored": name, "incarnation": incarnation, "inodes": inodes, "as_of_ns": changed_ns, "file": file });
        check.add_to(&mut said);
        println!("{said}");
    } else {
        println!("volume '{name}' is restored from {}: {state}", file.display());
        println!("{loss}");
        println!("mount it anew; 'holdfast fsck {name} --verify-data' names files whose data is gone");
    }
    Ok(())
}

/// Metanodes that were started for this may not have been heard yet, so a refusal counts only after a while.
async fn give_up_table(admin: &mut Admin, request: RestoreVolumeRequest) -> Result<RestoreVolumeResponse> {
    let until = Instant::now() + HEARING_TIMEOUT;
    loop {
        match admin.restore_volume(request).await {
            Ok(told) => return Ok(told.into_inner()),
            Err(status) if status.code() == tonic::Code::FailedPrecondition && Instant::now() < until => {
                tokio::time::sleep(LOOK_PAUSE).await
            }
            Err(status) => return Err(refused(&status)),
        }
    }
}

/// Gives the empty table all pieces, and waits until the volume can be mounted. Says its incarnation.
async fn fill(admin: &mut Admin, mut copy: Metadata, told: RestoreVolumeResponse, json: bool) -> Result<u64> {
    let volume = told.volume.context("the volume manager names no volume")?;
    // Slots may have moved since the check.
    let (inventory, _) = inventory::take(admin, &volume).await?;
    copy.reincarnate(Incarnation(volume.incarnation), &told.groups, &inventory)?;
    drop(inventory);
    let (mut table, mut progress, mut done_bytes) = (Table::of(&volume)?, Progress::begin(json), 0);
    for piece in copy.pieces() {
        let piece = piece?;
        done_bytes += piece.records.len() as u64;
        table.import(piece).await?;
        progress.show(|_| format!("{} imported", show_size(done_bytes)));
    }
    let until = Instant::now() + ACTIVE_TIMEOUT;
    while volume_of(admin, &volume.name).await?.state() != VolumeState::Active {
        ensure!(Instant::now() < until, "its metanodes do not report it");
        tokio::time::sleep(LOOK_PAUSE).await;
    }
    Ok(volume.incarnation)
}
