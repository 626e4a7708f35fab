//! `holdfast trash restore`: asks for confirmation, and reports the result.

use std::path::Path;

use anyhow::{Context as _, Result, bail, ensure};
use futures::TryStreamExt as _;
use holdfast_admin::text::counted;
use holdfast_client::FileSystem;
use holdfast_common::InodeId;
use holdfast_mirror::bucket::{is_versioned, undelete, versions};
use holdfast_volume::trash::{Left, Report, Request, Store};
use serde_json::json;

use super::scope::{Scope, locate};
use super::{RestoreArgs, list};
use crate::common::admin::print;
use crate::common::confirm;
use crate::common::output::{shell_quoted, show_time_ns};
use crate::common::own::OwnPlace;
use crate::common::place::{Place, Sessions};
use crate::common::progress::{Progress, bar, waiting_for_mounts};

pub(super) async fn as_administrator(sessions: &Sessions, args: &RestoreArgs, json: bool) -> Result<()> {
    let place = locate(sessions, &args.at.path).await?;
    // Mounts may still hold deletions back.
    waiting_for_mounts(place.fs.flush_all_mounts()).await?;
    let target = if let Some(to) = &args.to { sessions.locate(to).await? } else { place.clone() };
    ensure!(target.fs.identity() == place.fs.identity(), "--to must be in volume '{}'", place.volume);
    if args.to.is_some() && target.found.is_none() {
        target.parent().await?;
    }
    mention_versions(&place).await;
    let bucket = is_versioned(&place.fs, InodeId::ROOT).await?.then_some(&place.fs);
    let to = args.to.is_some().then_some(target.path.as_path());
    Box::pin(run(&Scope::of_volume(&place), bucket, to, args, json)).await
}

pub(super) async fn as_user(place: &OwnPlace, args: &RestoreArgs, json: bool) -> Result<()> {
    let scope = Scope::of_user(place);
    let Some(to) = &args.to else { return Box::pin(run(&scope, None, None, args, json)).await };
    let target = OwnPlace::of(to).await?;
    ensure!(target.channel.top == place.channel.top, "--to must be on the mount at {}", place.channel.top.display());
    if let Some(parent) = target.path.parent() {
        let found = scope.store.find(parent).await?;
        ensure!(found.is_some_and(|it| it.is_directory), "{}: no such directory", scope.show(parent));
    }
    Box::pin(run(&scope, None, Some(&target.path), args, json)).await
}

/// `bucket` is the store, if that keeps versions.
async fn run(
    scope: &Scope<'_, impl Store>,
    bucket: Option<&FileSystem>,
    to: Option<&Path>,
    args: &RestoreArgs,
    json: bool,
) -> Result<()> {
    let top = to.unwrap_or(scope.path);
    let (target, found) = (scope.show(top), scope.store.find(top).await?);
    let request = Request {
        store: scope.store,
        path: scope.path,
        to,
        since_ns: args.since_ns,
        all: args.all,
        id: args.id,
        has_versions: bucket.is_some(),
    };
    let related = request.related().await?;
    let Some(plan) = request.plan(&related).await? else { bail!(scope.nothing().await?) };
    if plan.is_resumed {
        eprintln!("holdfast: resuming an unfinished restore; repeat the command for later deletions");
    } else if let Some(found) = found.filter(|_| !args.dry_run) {
        let has_only_keys = to.is_none() && !plan.chosen.values().any(|it| it.is_stored_in(scope.path));
        ensure!(has_only_keys || (plan.is_tree && found.is_directory), "{target} exists; give a new name with --to");
        // The last deletion in a directory that exists may be long ago, as it is after a restore.
        if let Some(since) = plan.chosen.values().chain(&plan.objects).map(|it| it.removed_ns).min().map(show_time_ns) {
            let what = counted((plan.chosen.len() + plan.objects.len()) as u64, "item");
            let warning = format!("{target} exists. This adds {what} deleted since {since}.");
            confirm::require(args.yes || request.is_explicit() || (has_only_keys && !found.is_directory), warning)
                .await?;
        }
    }
    if plan.may_be_incomplete {
        eprintln!(
            "holdfast: warning: items deleted just before these have expired or were purged; files may be missing"
        );
    }
    if plan.is_too_deep {
        eprintln!(
            "holdfast: warning: the trash does not keep paths over 4,096 bytes; the deepest files may be missing"
        );
    }
    if args.dry_run {
        lines_of(&plan.left, "would leave").for_each(|line| eprintln!("holdfast: {line}"));
        let (value, text) = list(scope, plan.chosen.into_values().chain(plan.objects), json);
        return print(json, value, text);
    }
    let mut line = Progress::begin(json);
    let progress = move |done, total| line.show(|_| format!("{} restored {done} of {total}", bar(done, total)));
    let incomplete = "the restore is incomplete, and can be repeated";
    let mut report = request.restore(&plan, progress).await.context(incomplete)?;
    if let Some(fs) = bucket {
        report.restored_count += Box::pin(undelete(fs, &plan.objects)).await.context(incomplete)?;
    }
    for path in report.doubtful.iter().map(|path| scope.show(path)) {
        eprintln!(
            "holdfast: warning: {path} stays in the trash; if it existed when the deletion began, restore it by its path before you open its database"
        );
    }
    if scope.is_own() && plan.is_tree {
        eprintln!("holdfast: this restores only your own files; an administrator can restore those of other users");
    }
    conclude(scope, top, &report, &plan.left, json)
}

async fn mention_versions(place: &Place) {
    if matches!(versions(&place.fs, InodeId::ROOT, place.name()).try_next().await, Ok(Some(_))) {
        let (bucket, is_root) = (&place.volume, place.path.as_os_str().is_empty());
        let prefix = if is_root { String::new() } else { format!(" --prefix {}", shell_quoted(&place.path)) };
        eprintln!(
            "holdfast: note: {place} also has older S3 versions, which are not in the trash. \
             If an object is still missing, remove its delete marker:\n  \
             aws s3api list-object-versions --bucket {bucket}{prefix} --query 'DeleteMarkers[?IsLatest]'\n  \
             aws s3api delete-object --bucket {bucket} --key KEY --version-id ID"
        );
    }
}

fn lines_of(left: &Left, verb: &str) -> impl Iterator<Item = String> {
    let kinds = [
        (left.replaced_count, "former version", "of replaced files in the trash; restore to another path with --to"),
        (left.earlier_count, "item", "of earlier deletions in the trash; see --since and --all"),
        (
            left.temporary_count,
            "temporary item",
            "in the trash, such as journals and lock files; restore one by its path",
        ),
    ];
    kinds
        .into_iter()
        .filter(|(count, ..)| *count > 0)
        .map(move |(count, noun, rest)| format!("{verb} {} {rest}", counted(count, noun)))
}

fn conclude(scope: &Scope<'_, impl Store>, top: &Path, report: &Report, left: &Left, json: bool) -> Result<()> {
    let mut lines =
        Vec::from_iter(report.skipped.iter().map(|(path, reason)| format!("skipped {}: {reason}", scope.show(path))));
    let whose = if scope.is_own() { "your" } else { "the" };
    lines.extend(
        report
            .created
            .iter()
            .map(|path| format!("created {} with mode 0700, because it is not in {whose} trash", scope.show(path))),
    );
    lines.push(format!("restored {} to {}", counted(report.restored_count, "item"), scope.show(top)));
    lines.extend(lines_of(left, "left"));
    let skipped =
        Vec::from_iter(report.skipped.iter().map(|(path, reason)| scope.with_path(json!({ "reason": reason }), path)));
    let value = json!({
        "restored": report.restored_count, "created": report.created.len(), "skipped": skipped,
        "earlier": left.earlier_count, "temporary": left.temporary_count, "replaced": left.replaced_count,
    });
    print(json, scope.with_path(value, top), lines.join("\n"))?;
    ensure!(skipped.is_empty(), "skipped {}; --to restores under another name", counted(skipped.len() as u64, "path"));
    Ok(())
}
