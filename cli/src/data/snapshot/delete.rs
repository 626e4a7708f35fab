//! `holdfast snapshot delete`: finds out what a deletion frees, and makes it.

use std::collections::BTreeSet;

use anyhow::{Context as _, Result, bail, ensure};
use holdfast_admin::Table;
use holdfast_admin::text::counted;
use holdfast_proto::volume::Snapshot;
use holdfast_proto::volume::manage::Change;
use serde_json::json;

use super::{DeleteArgs, holds};
use crate::common::admin::{connect, print};
use crate::common::confirm;
use crate::common::output::show_size;
use crate::common::place::{Place, Sessions};
use crate::common::version::{Named, Version};

pub(super) async fn run(sessions: &Sessions, named: &Named, args: &DeleteArgs, json: bool) -> Result<()> {
    let names = if args.names.is_empty() { std::slice::from_ref(&named.name) } else { &args.names };
    let place = sessions.locate(&named.at).await?;
    for name in names {
        let found =
            if *name == named.name { named.find(sessions, &place).await } else { Version::nearest(&place, name).await };
        // Other directories would lose it too.
        if let Some(above) = found.ok().filter(|it| !it.path_bytes().is_empty()) {
            bail!("'{name}' is a snapshot of {}, and can only be deleted there", above.show_top(&place));
        }
    }
    delete(&place, &deletable(&place, names, args.force).await?, args, json).await
}

/// Checks all names before any snapshot is deleted.
async fn deletable(place: &Place, names: &[String], force: bool) -> Result<Vec<Snapshot>> {
    let (mut all_holds, mut found) = (holdfast_mirror::holds(&place.fs).await?, Vec::new());
    if all_holds.iter().any(|hold| !hold.is_lasting) {
        // The listing ends suspended commands, and the deletion other suspended sessions. Not every credential may list them.
        let sessions = place.fs.sessions().await.unwrap_or_default();
        all_holds = holdfast_mirror::holds(&place.fs).await?;
        let is_suspended = |session| sessions.iter().any(|it| it.session == session && it.is_suspended());
        all_holds.retain(|hold| hold.is_lasting || !is_suspended(hold.session));
    }
    for name in BTreeSet::from_iter(names) {
        let snapshot = place.snapshot(name).await?;
        ensure!(
            force || !snapshot.is_for_replication(),
            "replication needs snapshot '{name}' for incremental transfers; see 'holdfast replication delete', or use --force"
        );
        if let Some(holders) = holds::show(&holds::on(&all_holds, &snapshot)).filter(|_| !force) {
            bail!("snapshot '{name}' is held by {holders}; wait, run 'holdfast snapshot release', or use --force");
        }
        found.push(snapshot);
    }
    Ok(found)
}

async fn freed_bytes(place: &Place, snapshots: &[Snapshot]) -> Result<u64> {
    let admin = connect(&place.volmgr).await?;
    let mut table = Table::of(&admin, &admin.volume(&place.volume).await?)?;
    Ok(table.freed_by_deleting(snapshots.iter().map(|it| it.id).collect()).await?)
}

async fn delete(place: &Place, snapshots: &[Snapshot], args: &DeleteArgs, json: bool) -> Result<()> {
    let names: Vec<_> = snapshots.iter().map(|it| it.name.as_str()).collect();
    let what = format!("{} of {place} ({})", counted(names.len() as u64, "snapshot"), names.join(", "));
    let freed_bytes = match Box::pin(freed_bytes(place, snapshots)).await {
        Err(error) if args.dry_run => return Err(error.context("cannot find out what the deletion would free")),
        // The figure must not stand in the way of making space.
        found => found.ok(),
    };
    let effect = match freed_bytes {
        Some(0) => "frees nothing, because no data is kept only there".to_owned(),
        Some(bytes) => format!("frees about {} of file data in the background", show_size(bytes)),
        None => "frees the data that only they keep, if any".to_owned(),
    };
    if args.dry_run {
        let value = json!({ "would_delete": names, "freed_bytes": freed_bytes });
        return print(json, value, format!("would delete {what}; that {effect}"));
    }
    confirm::require(args.yes, format!("This deletes {what}, which {effect}.")).await?;
    let broken = if args.force { holdfast_mirror::holds(&place.fs).await? } else { Vec::new() };
    for snapshot @ Snapshot { id, name, .. } in snapshots {
        holds::end(place, holds::on(&broken, snapshot)).await?;
        let deletion = place.fs.manage(Change::DeleteSnapshot(*id));
        deletion.await.with_context(|| format!("cannot delete snapshot '{name}'"))?;
    }
    print(json, json!({ "deleted": names, "freed_bytes": freed_bytes }), format!("deleted {what}; that {effect}"))
}
