//! `holdfast clone`: a writable copy that shares its data.

use anyhow::{Context as _, Result, ensure};
use futures::{FutureExt as _, TryFutureExt as _};
use serde_json::json;

use crate::common::admin::{AdminArgs, print};
use crate::common::job;
use crate::common::location::Location;
use crate::common::output::with_path;
use crate::common::place::with_sessions;

const CLONE_HELP: &str = "\
The clone shows the source at one moment, even while it is being written, and appears when it is
complete. It uses disk space only for later changes, but counts in full against quotas.

Examples:
  holdfast clone /mnt/demo/db /mnt/demo/db-test
  holdfast clone vms/base.img vms/web1.img
  holdfast clone demo/.snapshots/monday/project demo/project-monday
  holdfast clone --resumable demo/.snapshots/monday/archive demo/archive-test";

#[derive(clap::Args, Debug)]
#[command(after_help = CLONE_HELP)]
pub(crate) struct CloneArgs {
    /// File or directory: [[HOST]:/]VOLUME[/PATH], or a path on a mount that starts with '/' or '.'
    pub(crate) source: Location,
    /// Path of the clone in the same volume; it must not exist
    pub(crate) destination: Location,
    /// Keep an unfinished clone, so that the same command continues it; the source must be a directory in a snapshot
    #[arg(long)]
    pub(crate) resumable: bool,
    #[command(flatten)]
    pub(crate) admin: AdminArgs,
}

pub(crate) async fn run(CloneArgs { source, destination, resumable, admin }: CloneArgs) -> Result<()> {
    with_sessions(admin.volmgr, async |sessions| {
        let (from, to) = (sessions.locate(&source).await?, sessions.locate_for_job(&destination).await?);
        ensure!(
            from.fs.identity() == to.fs.identity(),
            "{from} and {to} are in different volumes, which cannot share data; use cp"
        );
        ensure!(from.lookalike().await?.is_none(), "{from} only looks like a snapshot; to copy it anyway, use cp");
        if to.found.is_some() {
            // An earlier attempt may have died just after its rename, and left its snapshot.
            Box::pin(holdfast_mirror::clean_up_after_others(&to.fs)).await?;
        }
        ensure!(to.found.is_none(), "{to} exists; give the name of the clone itself");
        let (job, (parent, name)) = (job::unlimited(), to.parent().await?);
        let source = from.existing()?.inode;
        let cloning = match resumable {
            true => holdfast_mirror::clone_resumably(&job, &to.fs, source, parent, name).boxed(),
            false => holdfast_mirror::clone(&job, &to.fs, source, parent, name).map_ok(|()| false).boxed(),
        };
        let is_resumed =
            job::watch(&job, admin.json, cloning).await.with_context(|| format!("cannot clone {from} to {to}"))?;
        let value = job::with_totals(with_path(json!({ "resumed": is_resumed }), "path", &to.path), &job);
        let scope = if is_resumed { ", continuing an earlier attempt; in this run" } else { "" };
        print(admin.json, value, format!("cloned {from} to {to}{scope}: {}", job::summary(&job)))
    })
    .await
}
