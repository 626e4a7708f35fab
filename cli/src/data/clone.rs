//! `holdfast clone`: a writable copy that shares its data.

use anyhow::{Context as _, Result, ensure};
use futures::{FutureExt as _, TryFutureExt as _, TryStreamExt as _};
use holdfast_common::InodeId;
use holdfast_mirror::Cloning;
use holdfast_mirror::bucket::escaped;
use holdfast_volume::find;
use serde_json::json;

use crate::common::admin::{AdminArgs, print};
use crate::common::location::Location;
use crate::common::output::with_path;
use crate::common::place::{Place, Sessions, with_sessions};
use crate::common::version::Named;
use crate::common::{job, objects};

const CLONE_HELP: &str = "\
The clone shows the source at one moment, even while it is being written, and appears when it is
complete. It uses disk space only for later changes, but counts in full against quotas.
In a versioned bucket, it gets the older versions too, if the source is live or in a snapshot of the volume.

Examples:
  holdfast clone /mnt/demo/db /mnt/demo/db-test
  holdfast clone vms/base.img vms/web1.img
  holdfast clone demo/.snapshots/monday/project demo/project-monday
  holdfast clone demo/project demo/project-monday --snapshot monday
  holdfast clone --resumable demo/.snapshots/monday/archive demo/archive-test";

#[derive(clap::Args, Debug)]
#[command(after_help = CLONE_HELP)]
pub(crate) struct CloneArgs {
    /// File or directory: [[HOST]:/]VOLUME[/PATH], or a path on a mount that starts with '/' or '.'
    pub(crate) source: Location,
    /// Path of the clone in the same volume; it must not exist
    pub(crate) destination: Location,
    /// Clone the source as it is in this snapshot, of itself or of a directory above it
    #[arg(long, value_name = "NAME")]
    pub(crate) snapshot: Option<String>,
    /// Leave out the older versions of S3 objects
    #[arg(long)]
    pub(crate) no_versions: bool,
    /// Keep an unfinished clone, so that the same command continues it; the source must be a directory in a snapshot
    #[arg(long)]
    pub(crate) resumable: bool,
    #[command(flatten)]
    pub(crate) admin: AdminArgs,
}

pub(crate) async fn run(
    CloneArgs { source, destination, snapshot, no_versions, resumable, admin }: CloneArgs,
) -> Result<()> {
    with_sessions(admin.volmgr, async |sessions| {
        let (from, to) = (
            Box::pin(original(sessions, &source, snapshot.as_deref())).await?,
            sessions.locate_for_job(&destination).await?,
        );
        ensure!(
            from.fs.identity() == to.fs.identity(),
            "{from} and {to} are in different volumes, which cannot share data; use cp"
        );
        if to.found.is_some() {
            // An earlier attempt may have died just after its rename, and left its snapshot.
            Box::pin(holdfast_mirror::clean_up_after_others(&to.fs)).await?;
        }
        ensure!(to.found.is_none(), "{to} exists; give the name of the clone itself");
        let (job, (parent, name)) = (job::unlimited(), to.parent().await?);
        let (source, source_path) = (from.existing()?.inode, from.name());
        let cloning = Cloning { job: &job, fs: &to.fs, source, source_path, parent, name, has_versions: !no_versions };
        let cloning = match resumable {
            true => cloning.run_resumably().boxed(),
            false => cloning.run().map_ok(|()| false).boxed(),
        };
        let is_resumed =
            job::watch(&job, admin.json, cloning).await.with_context(|| format!("cannot clone {from} to {to}"))?;
        objects::warn_of_overlong_keys(&to).await?;
        let value = job::with_totals(with_path(json!({ "resumed": is_resumed }), "path", &to.path), &job);
        let scope = if is_resumed { ", continuing an earlier attempt; in this run" } else { "" };
        print(admin.json, value, format!("cloned {from} to {to}{scope}: {}", job::summary(&job)))
    })
    .await
}

/// The source, which may be an escaped object.
async fn original(sessions: &Sessions, source: &Location, snapshot: Option<&str>) -> Result<Place> {
    let named = Named::of(source, snapshot).ok();
    let at = named.as_ref().map_or(source, |it| &it.at);
    if let Some(place) = objects::literal(sessions, at).await?
        && let Some(found) = escaped_object(sessions, place, named.as_ref()).await?
    {
        return Ok(found);
    }
    let mut place = sessions.locate(source).await?;
    ensure!(place.lookalike().await?.is_none(), "{place} only looks like a snapshot; to copy it anyway, use cp");
    if let Some(named) = named.as_ref().filter(|_| snapshot.is_some()) {
        let version = named.find(sessions, &place).await?;
        place.found = find(&place.fs, version.snapshot.root(), &version.path).await?;
    }
    if place.found.is_none()
        && let Ok(Some(found)) = escaped_object(sessions, sessions.locate(at).await?, named.as_ref()).await
    {
        return Ok(found);
    }
    Ok(place)
}

async fn escaped_object(sessions: &Sessions, place: Place, named: Option<&Named>) -> Result<Option<Place>> {
    let (root, key) = match named {
        Some(named) => named.find(sessions, &place).await.map(|it| (it.snapshot.root(), it.path))?,
        None => (InodeId::ROOT, place.path.clone()),
    };
    let all = escaped(&place.fs, root, key.as_os_str().as_encoded_bytes());
    let found = all.try_filter(|it| std::future::ready(it.key() == key.to_str())).try_next().await?;
    let Some(found) = found else { return Ok(None) };
    Ok(Some(Place { found: Some(place.fs.get_attributes(found.inode.id).await?), ..place }))
}
