//! `holdfast trash restore`: selects the entries, and reports the result.

use std::ops::RangeInclusive;

use anyhow::{Context as _, Result, bail, ensure};
use holdfast_admin::text::counted;
use holdfast_client::NodeKind;
use serde_json::json;

use super::rebuild::{Rebuild, Report, unfinished};
use super::selection::{PAUSE_NS, latest, start_of_deletion};
use super::{Entry, entries, list, nothing};
use crate::admin::print;
use crate::args::RestoreArgs;
use crate::confirm;
use crate::output::{show_time_ns, with_path};
use crate::place::{Place, Sessions};
use crate::progress::waiting_for_mounts;

pub(super) async fn run(sessions: &Sessions, args: &RestoreArgs, json: bool) -> Result<()> {
    let place = sessions.locate(&args.at.path).await?;
    // Mounts may still hold deletions back.
    waiting_for_mounts(place.fs.flush_all_mounts()).await?;
    let target = sessions.locate(args.to.as_ref().unwrap_or(&args.at.path)).await?;
    ensure!(target.fs.identity() == place.fs.identity(), "--to must be in volume '{}'", place.volume);
    if args.to.is_some() && target.found.is_none() {
        target.parent().await?;
    }
    let related = entries(&place, |it| it.path.starts_with(&place.path) || place.path.starts_with(&it.path)).await?;
    let below = Vec::from_iter(related.iter().filter(|it| it.path.starts_with(&place.path)));
    let ids = select(&place, &target, &below, args).await?;
    let chosen = latest(&below, &ids);
    // A second attempt must not take an earlier directory of the same name for the one that is back already.
    let ids = chosen.values().map(|it| it.id).min().unwrap_or(*ids.start())..=*ids.end();
    let purged_ns = place.fs.summary().await?.purged_ns;
    if chosen.values().any(|it| it.is_directory)
        && chosen.values().any(|it| (0..PAUSE_NS).contains(&it.removed_ns.saturating_sub(purged_ns)))
    {
        eprintln!(
            "holdfast: warning: items deleted just before these have expired or were purged; files may be missing"
        );
    }
    if args.dry_run {
        return list(&place, chosen.into_values(), json);
    }
    let mut rebuild = Rebuild::new(&target, ids.clone(), args.to.is_some());
    for (path, entry) in chosen {
        rebuild.add(target.path.iter().chain(path.strip_prefix(&place.path)?).collect(), entry);
    }
    // The first later removal of each directory above is that of the directory which had these entries.
    for entry in related.iter().filter(|it| args.to.is_none() && it.is_directory && it.id > *ids.end()) {
        rebuild.offer(entry);
    }
    let report = rebuild.run(json).await.context("the restore is incomplete, and can be repeated")?;
    conclude(&target, &report, below.partition_point(|it| it.id < *ids.start()) as u64, json)
}

/// The ids of the entries to restore.
async fn select(place: &Place, target: &Place, below: &[&Entry], args: &RestoreArgs) -> Result<RangeInclusive<u64>> {
    let is_explicit = args.all || args.since_ns.is_some() || args.id.is_some();
    if let Some(ids) = unfinished(target).await?.filter(|ids| !is_explicit || args.id == Some(*ids.end()))
        && below.iter().any(|it| ids.contains(&it.id))
    {
        eprintln!("holdfast: resuming an unfinished restore; repeat the command for later deletions");
        return Ok(ids);
    }
    let candidates = &below[..below.partition_point(|it| args.id.is_none_or(|id| it.id <= id))];
    let first = if args.all || args.since_ns.is_some() {
        candidates.iter().copied().find(|it| Some(it.removed_ns) >= args.since_ns)
    } else {
        start_of_deletion(candidates)
    };
    let Some((first, last)) = first.zip(candidates.last().filter(|it| args.id.is_none_or(|id| id == it.id))) else {
        bail!(nothing(place).await?)
    };
    let ids = first.id..=last.id;
    if let Some(found) = target.found.filter(|_| !args.dry_run) {
        let is_tree = last.is_directory || last.path != place.path;
        ensure!(is_tree && found.kind == NodeKind::Directory, "{target} exists; give a new name with --to");
        // The last deletion in a directory that exists may be long ago, as it is after a restore.
        let (what, since) = (counted(latest(below, &ids).len() as u64, "item"), show_time_ns(first.removed_ns));
        confirm::require(args.yes || is_explicit, format!("{target} exists. This adds {what} deleted since {since}."))
            .await?;
    }
    Ok(ids)
}

fn conclude(target: &Place, report: &Report, earlier_count: u64, json: bool) -> Result<()> {
    let mut lines =
        Vec::from_iter(report.skipped.iter().map(|(path, reason)| format!("skipped {}: {reason}", target.show(path))));
    lines.extend(
        report
            .created
            .iter()
            .map(|path| format!("created {} with mode 0700, because it is not in the trash", target.show(path))),
    );
    lines.push(format!("restored {} to {target}", counted(report.restored_count, "item")));
    if earlier_count > 0 {
        lines.push(format!(
            "left {} of earlier deletions in the trash; see --since and --all",
            counted(earlier_count, "item")
        ));
    }
    let skipped = Vec::from_iter(
        report.skipped.iter().map(|(path, reason)| with_path(json!({ "reason": reason }), "path", path)),
    );
    let value = json!({ "restored": report.restored_count, "created": report.created.len(), "earlier": earlier_count, "skipped": skipped });
    print(json, with_path(value, "path", &target.path), lines.join("\n"))?;
    ensure!(skipped.is_empty(), "skipped {}; --to restores under another name", counted(skipped.len() as u64, "path"));
    Ok(())
}
