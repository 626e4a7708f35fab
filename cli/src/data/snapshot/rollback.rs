//! `holdfast snapshot rollback`.

use anyhow::{Context as _, Result, bail, ensure};
use holdfast_admin::text::counted;
use holdfast_client::NodeKind;
use holdfast_common::InodeId;
use holdfast_mirror::{
    Cloning, Diff, Excess, Job, Rollback, Scope, Shortage, begin_work, bucket, delete_unless_held, end_work, hold,
    holds, path_of, require_writable, snapshots, take_snapshot,
};
use holdfast_proto::Origin;
use holdfast_proto::snapshots::ROLLBACK_HOLD;
use holdfast_proto::volume::{AccountKind, Snapshot, SnapshotHold};
use holdfast_volume::find;
use serde_json::json;

use crate::common::admin::print;
use crate::common::output::{show_size, show_time_ns};
use crate::common::place::{Place, Sessions};
use crate::common::progress::waiting_for_mounts;
use crate::common::version::{Named, Version};
use crate::common::{confirm, job};

const SAVED_PREFIX: &str = "before-rollback-";
const FILE_ADVICE: &str = "to restore one file, copy it from '.snapshots' in the directory that has the snapshot";

struct Command<'a> {
    place: &'a Place,
    target: Version,
    has_bucket_settings: bool,
    json: bool,
    job: Job,
    /// The snapshot from before an interrupted rollback.
    original: Option<String>,
    /// Some rollback in the volume is unfinished. This one may take its place.
    follows_unfinished: bool,
}

pub(super) async fn run(
    sessions: &Sessions,
    named: &Named,
    has_bucket_settings: bool,
    yes: bool,
    json: bool,
) -> Result<()> {
    let (place, name) = (&sessions.locate_for_job(&named.at).await?, &named.name);
    let failed = || format!("cannot roll {place} back; nothing was changed");
    require_writable(&place.fs).await.with_context(failed)?;
    ensure!(!has_bucket_settings || place.path.as_os_str().is_empty(), "--bucket-settings needs a whole volume");
    ensure!(place.found.is_none_or(|it| it.kind == NodeKind::Directory), "{place} is not a directory; {FILE_ADVICE}");
    let target = named.hold(sessions, place, ROLLBACK_HOLD).await?;
    ensure!(
        !(place.path.starts_with(".s3") && target.path == place.path),
        "{place} belongs to the S3 gateway; roll the whole volume back"
    );
    let mut unfinished = holds(&place.fs).await.with_context(failed)?;
    unfinished.retain(|it| it.directory != 0 && it.name == ROLLBACK_HOLD);
    let original = Box::pin(original(place, &unfinished)).await.with_context(failed)?;
    let (job, follows_unfinished) = (job::unlimited(), !unfinished.is_empty());
    let command = Command { place, target, has_bucket_settings, json, job, original, follows_unfinished };
    if place.found.is_none() {
        return Box::pin(command.recreate()).await.with_context(failed);
    }
    if !yes {
        confirm::require(false, Box::pin(command.warning()).await.with_context(failed)?).await?;
    }
    // The target has them too, if it is of the root.
    if command.target.snapshot.directory == InodeId::ROOT.0 {
        Box::pin(bucket::gather(&place.fs, place.name())).await.with_context(failed)?;
    }
    let saved = save(place, if command.original.is_some() { Origin::PartialRollback } else { Origin::User })
        .await
        .with_context(failed)?;
    match Box::pin(command.begin(&saved)).await {
        Ok((rollback, notes)) if !rollback.is_empty() => Box::pin(command.finish(rollback, &saved.name, &notes)).await,
        unneeded => {
            delete_unless_held(&place.fs, &saved).await?;
            unneeded.with_context(failed)?;
            command.end().await?;
            command.print(None, &[], format!("{place} has not changed since '{name}'"))
        }
    }
}

impl Command<'_> {
    /// The directory is missing, so there is nothing to save or to lose.
    async fn recreate(&self) -> Result<()> {
        let Self { place, target: Version { snapshot, path }, .. } = self;
        let source = find(&place.fs, snapshot.root(), path).await?;
        let source = source.ok_or_else(|| holdfast_mirror::Error::NotInSnapshot(snapshot.name.clone()))?;
        ensure!(source.kind == NodeKind::Directory, "it was not a directory; {FILE_ADVICE}");
        // S3 removes a directory with its last object.
        holdfast_mirror::recreate_parents(&place.fs, snapshot.root(), self.target.path_bytes(), place.name()).await?;
        let (parent, name) = place.parent().await?;
        let (job, fs, source_path) = (&self.job, &place.fs, place.name());
        let cloning = Cloning { job, fs, source: source.inode, source_path, parent, name, has_versions: true };
        job::watch(job, self.json, Box::pin(cloning.run())).await?;
        let note = "a deleted directory comes back without any quotas and credentials that it had";
        if !self.json {
            eprintln!("note: {note}");
        }
        self.print(None, &[note.to_owned()], format!("restored {place} from '{}'", snapshot.name))
    }

    async fn plan<'a>(&'a self, base: &'a Snapshot) -> Result<(Rollback<'a>, Vec<String>)> {
        let scope = Scope { path: self.target.path_bytes(), has_bucket_settings: self.has_bucket_settings };
        let diff = Diff { fs: &self.place.fs, base, target: &self.target.snapshot };
        let rollback = Box::pin(Rollback::of_data(diff, scope)).await?;
        match rollback.shortage().await? {
            Some(Shortage::Quota(excess)) => {
                bail!("{}; raise the quota, or delete other files", describe(self.place, excess).await?)
            }
            Some(Shortage::Memory(bytes)) => bail!(
                "the metanode lacks about {} of memory; raise 'memory' in [metanode], or delete files or other snapshots",
                show_size(bytes)
            ),
            Some(Shortage::Space(bytes)) => {
                bail!("the disks lack up to {}; add disks, or delete files or other snapshots", show_size(bytes))
            }
            None => {}
        }
        let notes = rollback.notes().await?;
        Ok((rollback, notes))
    }

    async fn warning(&self) -> Result<String> {
        let present = self.target.present(self.place).await?;
        let (_, notes) = self.plan(&present.snapshot).await?;
        let (mut changes, mut total, mut added) = (self.target.changes_until(&present, self.place).await?, 0, 0);
        while let Some(page) = changes.next_page()? {
            total += page.len();
            added += page.iter().filter(|it| it.old.is_none()).count();
        }
        let mut lines = Vec::from_iter(notes.iter().map(|note| format!("Note: {note}.")));
        let summary = format!(
            "This returns {} to {}: it removes {} and restores {}. The present state is kept as a snapshot.",
            self.place,
            show_time_ns(self.target.snapshot.created_ns),
            counted(added as u64, "path"),
            total - added
        );
        lines.insert(0, summary);
        Ok(lines.join("\n"))
    }

    /// Makes all checks, and marks the directory as incomplete.
    async fn begin<'a>(&'a self, saved: &'a Snapshot) -> Result<(Rollback<'a>, Vec<String>)> {
        hold(&self.place.fs, saved, ROLLBACK_HOLD).await?;
        let planned = self.plan(saved).await?;
        begin_work(&self.place.fs, &self.target.snapshot, ROLLBACK_HOLD, self.place.directory()?).await?;
        Ok(planned)
    }

    async fn finish(&self, rollback: Rollback<'_>, saved: &str, notes: &[String]) -> Result<()> {
        let first = self.original.as_ref().map(|it| format!(", and that before the interrupted rollback in '{it}'"));
        let (place, undo) =
            (self.place, format!("the previous state is in snapshot '{saved}'{}", first.unwrap_or_default()));
        if !self.json {
            notes.iter().for_each(|note| eprintln!("note: {note}"));
            eprintln!("saved snapshot '{saved}'; if the rollback is interrupted, run it again");
        }
        let outcome = job::watch(&self.job, self.json, Box::pin(rollback.run(&self.job))).await;
        outcome.with_context(|| format!("{place} is partly rolled back; run the command again to finish ({undo})"))?;
        self.end().await?;
        self.print(Some(saved), notes, format!("rolled {place} back to '{}'; {undo}", self.target.snapshot.name))
    }

    async fn end(&self) -> Result<()> {
        let (fs, name) = (&self.place.fs, self.place.name());
        // A plan repairs the version IDs of its own changes last, and a later plan does not have those changes.
        if self.follows_unfinished && !name.is_empty() && bucket::is_versioned(fs, InodeId::ROOT).await? {
            Box::pin(bucket::check(fs, name, true, drop)).await?;
        }
        Ok(end_work(fs, &self.target.snapshot, ROLLBACK_HOLD, self.place.directory()?).await?)
    }

    fn print(&self, saved: Option<&str>, notes: &[String], text: String) -> Result<()> {
        print(
            self.json,
            job::with_totals(json!({ "saved": saved, "original": self.original, "notes": notes }), &self.job),
            text,
        )
    }
}

async fn describe(place: &Place, Excess { account, bytes, inodes }: Excess) -> Result<String> {
    let owner = match account {
        None => format!("volume '{}'", place.volume),
        Some(it) if it.kind() != AccountKind::Directory => it.owner_name(),
        Some(it) => place.show(&path_of(&place.fs, InodeId(it.id)).await?.unwrap_or_default()),
    };
    let amounts = [(bytes > 0).then(|| show_size(bytes)), (inodes > 0).then(|| counted(inodes, "inode"))];
    Ok(format!(
        "it would exceed the quota of {owner} by {}",
        Vec::from_iter(amounts.into_iter().flatten()).join(" and ")
    ))
}

/// The name of the last complete state that was saved, if the directory is partly rolled back.
async fn original(place: &Place, unfinished: &[SnapshotHold]) -> Result<Option<String>> {
    let Some(InodeId(directory)) = place.found.map(|it| it.inode) else { return Ok(None) };
    let is_partial = unfinished.iter().any(|it| it.directory == directory);
    let is_saved =
        |it: &Snapshot| it.directory == directory && it.name.starts_with(SAVED_PREFIX) && it.origin() == Origin::User;
    Ok(snapshots(&place.fs).await?.into_iter().rfind(is_saved).filter(|_| is_partial).map(|it| it.name))
}

/// Numbers run through the whole volume, because a snapshot hides those of the same name in the directories above.
async fn save(place: &Place, origin: Origin<'_>) -> Result<Snapshot> {
    let (all, directory) = (snapshots(&place.fs).await?, place.directory()?);
    let last = all.iter().filter_map(|it| it.name.strip_prefix(SAVED_PREFIX)?.parse::<u32>().ok()).max();
    let name = format!("{SAVED_PREFIX}{}", last.map_or(0, u64::from) + 1);
    Ok(waiting_for_mounts(Box::pin(take_snapshot(&place.fs, directory, &name, origin))).await?)
}
