//! `holdfast clone`: a writable copy that shares its data.

use anyhow::{Context as _, Result, ensure};
use serde_json::json;

use crate::admin::print;
use crate::args::CloneArgs;
use crate::job;
use crate::output::with_path;
use crate::place::with_sessions;

pub(crate) async fn run(CloneArgs { source, destination, admin }: CloneArgs) -> Result<()> {
    with_sessions(admin.volmgr, async |sessions| {
        let (from, to) = (sessions.locate(&source).await?, sessions.locate_for_job(&destination).await?);
        ensure!(
            from.fs.identity() == to.fs.identity(),
            "{from} and {to} are in different volumes, which cannot share data; use cp"
        );
        ensure!(to.found.is_none(), "{to} exists; give the name of the clone itself");
        let (job, (parent, name)) = (job::unlimited(), to.parent().await?);
        let cloning = holdfast_mirror::clone(&job, &to.fs, from.existing()?.inode, parent, name);
        job::watch(&job, admin.json, Box::pin(cloning))
            .await
            .with_context(|| format!("cannot clone {from} to {to}"))?;
        let value = job::with_totals(with_path(json!({}), "path", &to.path), &job);
        print(admin.json, value, format!("cloned {from} to {to}: {}", job::summary(&job)))
    })
    .await
}
