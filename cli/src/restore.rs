//! `holdfast volume export-metadata`, `import-metadata` and `recover` ([decision 26](../../docs/decisions/0026-tables-that-are-restored.md)).
//!
//! The file is [`MAGIC`], the cluster's id in 32 hexadecimal digits, and a snapshot of the table. All that can be wrong with it is found before the
//! volume's table is given up.

use std::fs::File;
use std::io::{BufReader, Read as _, Write as _};
use std::path::Path;
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context as _, Result, bail, ensure};
use holdfast_common::Incarnation;
use holdfast_metanode::Table as Metadata;
use holdfast_proto::control::{RestoreVolumeRequest, RestoreVolumeResponse, Volume, VolumeState};
use serde_json::json;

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

/// Flags of a command that cannot be taken back.
#[derive(Clone, Copy)]
pub(crate) struct Manner {
    pub(crate) yes: bool,
    pub(crate) json: bool,
    /// Nobody has looked whether the volume is in use. It may have got its majority back while a person was asked.
    pub(crate) only_if_lost: bool,
}

/// Whether a volume's table answers, as far as the volume manager knows.
pub(crate) fn is_served(volume: &Volume) -> bool {
    volume.state() == VolumeState::Active && volume.leader_node != 0
}

pub(crate) async fn export(volume: &Volume, file: &Path, json: bool) -> Result<()> {
    let copy = fetch(volume, false, file, json).await?;
    let (inodes, bytes) = (copy.stat_fs().inodes, file.metadata()?.len());
    match json {
        true => println!("{}", json!({ "exported": volume.name, "file": file, "inodes": inodes, "bytes": bytes })),
        false => {
            println!("{} has the metadata of {inodes} files and directories, {}", file.display(), show_size(bytes))
        }
    }
    Ok(())
}

pub(crate) async fn import(admin: &mut Admin, volume: &Volume, file: &Path, manner: Manner) -> Result<()> {
    let copy = read(file, volume)
        .with_context(|| format!("{} cannot be imported, and nothing was changed", file.display()))?;
    restore(admin, volume, (copy, file), manner).await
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
    let (mut table, mut progress) = (Table::of(volume)?, Progress::begin(json));
    let (mut request, bytes) = table.begin_export(any_replica).await?;
    while request.offset < bytes {
        let piece = table.exported_piece(&request).await?;
        new.write_all(&piece).with_context(failed)?;
        request.offset += piece.len() as u64;
        progress.show(|_| format!("{} of {} exported", show_size(request.offset), show_size(bytes)));
    }
    let copy = read(new.path(), volume).context("the metanode's copy is of no use, and nothing was changed")?;
    new.as_file().sync_all().with_context(failed)?;
    new.persist(&path).with_context(failed)?;
    holdfast_storage::sync_parent(&path).with_context(failed)?;
    Ok(copy)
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

async fn restore(admin: &mut Admin, volume: &Volume, (copy, file): (Metadata, &Path), manner: Manner) -> Result<()> {
    let (name, stat, changed_ns) = (&volume.name, copy.stat_fs(), copy.last_time_ns());
    let changed = SystemTime::UNIX_EPOCH + Duration::from_nanos(changed_ns.try_into().unwrap_or(0));
    let loss = format!(
        "{} files and directories with {}, as of {} ago; all changes since then are lost",
        stat.inodes,
        show_size(stat.used_bytes),
        show_duration(changed.elapsed().unwrap_or_default())
    );
    if !manner.yes && !confirm::is_typed(&format!("Volume '{name}' will have {loss}."), name)? {
        bail!("nothing was changed");
    }
    let request = RestoreVolumeRequest {
        volume: volume.volume,
        incarnation: volume.incarnation,
        only_if_lost: manner.only_if_lost,
    };
    let told = give_up_table(admin, request).await?;
    let again =
        || format!("volume '{name}' is not whole yet; run: holdfast volume import-metadata {name} {}", file.display());
    let incarnation = Box::pin(fill(admin, copy, told, manner.json)).await.with_context(again)?;
    if manner.json {
        let inodes = stat.inodes;
        println!(
            "{}",
            json!({ "restored": name, "incarnation": incarnation, "inodes": inodes, "as_of_ns": changed_ns, "file": file })
        );
    } else {
        println!("volume '{name}' is restored from {}: {loss}", file.display());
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
    copy.reincarnate(Incarnation(volume.incarnation), &told.groups)?;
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
