//! Restores a sequence of archives into a directory.
//!
//! The directory counts as unfinished from before the first change until the settings of the last archive are applied.

mod apply;
mod attributes;
mod drift;
mod marks;
mod order;
mod seal;
mod settings;
mod tree;

use self::marks::Marks;
use self::order::Step;
use self::settings::Configuration;
use self::tree::Tree;
use crate::archive::{Identity, Start};
use crate::error::{Error, Result, shown};
use crate::reading::Archives;
use futures::future::LocalBoxFuture;
use futures::{FutureExt as _, TryStreamExt as _};
use holdfast_admin::Admin;
use holdfast_client::FileSystem;
use holdfast_common::InodeId;
use holdfast_mirror::locks::Pending;
use holdfast_mirror::names::{paths_of, remove, stat, unprotect};
use holdfast_mirror::{
    Diff, Job, Rollback, bucket, delete_snapshot, locks, policy, require_writable, take_temporary_snapshot,
};
use holdfast_proto::volume::{Mode, Snapshot};
use holdfast_volume::Pages;
use std::sync::Arc;
use std::time::UNIX_EPOCH;

/// The target of a restore.
pub struct Restore<'a> {
    /// Its volume. The session may defer changes.
    pub fs: &'a FileSystem,
    /// A live directory.
    pub top: InodeId,
    /// The cluster and the volume's name; `None` leaves all settings as they are.
    pub settings: Option<(&'a Admin, &'a str)>,
    /// Undoes changes since the last complete restore, instead of refusing to continue.
    pub force: bool,
    /// For that undoing.
    pub job: &'a Job,
    /// Puts the Object Locks of the restored versions in force, if the volume is then a bucket with Object Lock.
    /// No further archive can be applied while one is.
    pub enforces_locks: bool,
    /// No archive can follow, so a directory's older versions can move to its bucket, and no snapshot stays.
    pub is_final: bool,
}

/// A complete restore.
pub struct Restored {
    /// The first record of the last archive.
    pub last: Box<Start>,
    /// The archives that the target did not have yet.
    pub applied_count: u64,
    /// Sentences for the user.
    pub warnings: Vec<String>,
    /// The locks that were not in force before.
    pub locks: Pending,
    /// Whether they are now.
    pub is_locked: bool,
}

impl<'a> Restore<'a> {
    /// It can be repeated after a failure at any point, and after a success.
    pub fn run(self, mut archives: Archives) -> LocalBoxFuture<'a, Result<Restored>> {
        Box::pin(async move {
            // The barrier outlasts the session of a restore that was killed.
            self.fs.flush_all_mounts().await?;
            let marks = Marks::read(self.fs, self.top).await?;
            let mut last = archives.upcoming().ok_or(Error::Stopped)?;
            let configuration = self.settings.map(|(admin, volume)| Configuration {
                fs: self.fs,
                top: self.top,
                admin,
                volume,
                replaces: marks.done.is_some(),
                is_whole: self.top == InodeId::ROOT && last.settings.policy.is_some(),
                withdrawn: None,
            });
            let mut run = Box::new(Run { target: self, marks, configuration, applied_count: 0, warnings: Vec::new() });
            if last.base.is_none() && run.is_empty().await? {
                run.marks.forget().await?;
            }
            while let Some(start) = archives.upcoming() {
                match order::step(run.marks.state(), &start) {
                    Err(Error::NotEmpty) if start.identity != last.identity => {
                        return Err(Error::SecondFull(shown(start.name.as_bytes())));
                    }
                    Err(error) => return Err(error),
                    Ok(Step::Skip) => archives.verify().await?,
                    Ok(step) => run.apply(&start, step, &mut archives).boxed_local().await?,
                }
                last = start;
            }
            let (locks, is_locked) = run.finish(&last).boxed_local().await?;
            run.target.fs.sync_all().await?;
            Ok(Restored { last, applied_count: run.applied_count, warnings: run.warnings, locks, is_locked })
        })
    }
}

struct Run<'a> {
    target: Restore<'a>,
    marks: Marks<'a>,
    configuration: Option<Configuration<'a>>,
    applied_count: u64,
    warnings: Vec<String>,
}

impl Run<'_> {
    async fn is_empty(&self) -> Result<bool> {
        Ok(self.target.fs.read_directory(self.target.top, 0, 1, false).await?.entries.is_empty())
    }

    async fn apply(&mut self, start: &Start, step: Step, archives: &mut Archives) -> Result<()> {
        let fs = self.target.fs;
        if step != Step::Resume {
            self.require_unchanged().boxed_local().await?;
        } else if start.base.is_some() && self.was_disturbed().boxed_local().await? {
            self.undo().boxed_local().await?;
        }
        let base = self.begin(start.identity).boxed_local().await?;
        if let Some(configuration) = &self.configuration {
            self.warnings.extend(configuration.prepare_storage(&start.storage).boxed_local().await?);
        }
        let tree = Arc::new(Tree::new(fs, base, &start.storage).await?);
        let seal = seal::close(&tree).boxed_local().await?;
        let applied = apply::run(&tree, archives).boxed_local().await;
        if applied.as_ref().is_err_and(Error::is_of_input) {
            // The next attempt can then pass over the files that are complete.
            drop(fs.sync_all().await);
        }
        let directory = applied?;
        if start.base.is_some() && self.marks.hold().await?.is_some_and(|it| it.is_disturbed) {
            return Err(Error::Disturbed);
        }
        self.join_bucket().boxed_local().await?;
        seal.open(&tree, start, &directory, self.configuration.is_some()).boxed_local().await?;
        self.marks.complete(start.identity).await?;
        self.applied_count += 1;
        archives.advance().await
    }

    /// Whether others have changed an unfinished target. An incremental archive would not repair that.
    async fn was_disturbed(&self) -> Result<bool> {
        match self.marks.hold().await? {
            Some(hold) => Ok(hold.is_disturbed),
            // Somebody may have rolled the attempt back, after which the inodes are no longer those of its snapshot.
            None => Ok(self.first_change().await?.is_some()),
        }
    }

    /// A bucket may still have the restored objects as older versions, under the same IDs.
    async fn join_bucket(&mut self) -> Result<()> {
        let Restore { fs, top, is_final, .. } = self.target;
        let Some(name) = paths_of(fs, top).await?.pop().filter(|it| !it.is_empty()) else { return Ok(()) };
        if !bucket::is_versioned(fs, InodeId::ROOT).await? {
            return Ok(());
        }
        if !is_final && bucket::versions(fs, top, b"").try_next().await?.is_some() {
            let warning = "S3 does not serve the older versions in the target's .s3; for that, restore from files with '--path .'";
            self.warnings.retain(|it| it != warning);
            self.warnings.push(warning.to_owned());
        } else if is_final && bucket::is_versioned(fs, top).await? {
            bucket::adopt(fs, &name, b"", &name).await?;
        }
        Ok(bucket::check(fs, &name, true, drop).await.map(drop)?)
    }

    /// Marks the target as unfinished, and lifts the settings that would obstruct the work. Returns the state before it.
    async fn begin(&mut self, identity: Identity) -> Result<Snapshot> {
        let fs = self.target.fs;
        if locks::is_retained(fs, self.target.top).boxed_local().await? {
            return Err(Error::Retained);
        }
        let lifts_mode = self.configuration.as_ref().is_some_and(Configuration::replaces_policy);
        if !lifts_mode || policy(fs).await?.mode() == Mode::Replica {
            require_writable(fs).await?;
        }
        let base = self.marks.begin(identity).await?;
        if let Some(configuration) = &mut self.configuration {
            configuration.withdraw(&base).boxed_local().await?;
        }
        Ok(base)
    }

    /// The target must be as the last complete archive has left it, or empty if there was none.
    async fn require_unchanged(&mut self) -> Result<()> {
        let state = self.marks.state();
        let refusal = if state.is_partial() {
            Error::Unfinished
        } else if state.done.is_some() {
            let Some(path) = self.first_change().await? else { return Ok(()) };
            Error::Changed(path)
        } else {
            return if self.is_empty().await? { Ok(()) } else { Err(Error::NotEmpty) };
        };
        // Between two archives, a gateway may have applied lifecycle rules.
        let may_undo = self.target.force || self.applied_count > 0 || state.begun == Some(order::UNDOING);
        if may_undo { self.undo().boxed_local().await } else { Err(refusal) }
    }

    /// A path that has changed since the last complete archive.
    async fn first_change(&self) -> Result<Option<String>> {
        let (fs, Some((_, done))) = (self.target.fs, &self.marks.done) else { return Ok(None) };
        let present = take_temporary_snapshot(fs, self.target.top).boxed_local().await?;
        let changed = drift::first_change(Diff { fs, base: done, target: &present }).boxed_local().await?;
        delete_snapshot(fs, &present).await?;
        Ok(changed.map(|path| shown(&path)))
    }

    async fn undo(&mut self) -> Result<()> {
        let Restore { fs, top, job, .. } = self.target;
        self.begin(order::UNDOING).boxed_local().await?;
        let saved = self.marks.save().await?;
        self.warnings
            .push(format!("changes since the last restore were undone; they are in snapshot '{}'", saved.name));
        if let Some((identity, done)) = self.marks.done.clone() {
            let rollback = Rollback::plan(Diff { fs, base: &saved, target: &done }).boxed_local().await?;
            rollback.run(job).boxed_local().await?;
            // Files may have been recreated under other numbers.
            return self.marks.complete(identity).await;
        }
        unprotect(fs, &stat(fs, top).await?).await?;
        let mut pages = Pages::of(top);
        while let Some(entries) = pages.next(fs).await? {
            remove(fs, entries.into_iter().map(|entry| (top, entry.name)).collect()).await?;
        }
        Ok(())
    }

    async fn finish(&mut self, last: &Start) -> Result<(Pending, bool)> {
        let Restore { fs, top, enforces_locks, force, is_final, .. } = self.target;
        if self.marks.state().done != Some(last.identity) {
            return Err(Error::Superseded(shown(last.name.as_bytes())));
        }
        if self.applied_count == 0 {
            match self.require_unchanged().boxed_local().await {
                // The changes can no longer be undone, and must not keep the locks off.
                Err(Error::Changed(path)) if enforces_locks && !force && locks::is_retained(fs, top).await? => {
                    self.warnings.push(format!("'{path}' has changed since the last restore, and stays as it is"));
                }
                outcome => outcome?,
            }
        }
        // A directory must not make an ordinary volume undeletable.
        let enforces = enforces_locks && locks::is_locking_bucket(fs, InodeId::ROOT).await?;
        // The backup of a whole volume has the setting if it has locks.
        let has_none = last.settings.policy.is_some() && !locks::is_locking_bucket(fs, top).await?;
        let pending = if has_none { Pending::default() } else { pending_locks(fs, top, enforces).await? };
        if let Some(configuration) = self.configuration.as_ref().filter(|_| self.marks.state().begun.is_some()) {
            self.warnings.extend(configuration.apply(last).boxed_local().await?);
        }
        self.marks.end().await?;
        if is_final {
            self.marks.forget().await?;
        }
        Ok((pending, enforces))
    }
}

/// Finds the restored Object Locks that are not in force. With `enforces`, it puts them in force.
pub fn pending_locks(fs: &FileSystem, top: InodeId, enforces: bool) -> LocalBoxFuture<'_, Result<Pending>> {
    let now_ms = UNIX_EPOCH.elapsed().unwrap_or_default().as_millis().try_into().unwrap_or(0);
    Box::pin(async move { Ok(locks::pending_below(fs, top, now_ms, enforces).await?) })
}
