//! Returns a directory to the state of a snapshot.

mod ledger;
mod notes;
mod prefix;
mod room;
mod usage;

pub use self::ledger::Excess;
use self::prefix::Prefix;
use crate::apply::Applier;
use crate::bucket::{is_served, is_versioned, settings_of};
use crate::catalog::{policy, snapshots};
use crate::diff::Diff;
use crate::error::{Error, Result};
use crate::gateways::Kept;
use crate::job::Job;
use crate::names::paths_of;
use crate::plan::Plan;
use crate::side::Side;
use bytes::Bytes;
use futures::FutureExt as _;
use holdfast_common::InodeId;
use holdfast_proto::object::Settings;
use holdfast_proto::volume::query::Subject;
use std::collections::BTreeSet;

/// The part of a snapshot that a user's rollback restores.
#[derive(Clone, Copy, Debug)]
pub struct Scope<'a> {
    /// The path of the base's directory within the target.
    pub path: &'a [u8],
    /// Whether the settings of the volume's bucket go back too.
    pub has_bucket_settings: bool,
}

/// The reason why a rollback cannot finish.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shortage {
    /// A quota is too small.
    Quota(Excess),
    /// The leading metanode lacks about this many bytes.
    Memory(u64),
    /// The disks lack up to this many bytes.
    Space(u64),
}

/// A rollback that has changed nothing yet.
pub struct Rollback<'a> {
    plan: Plan<'a>,
    bucket_notes: Vec<String>,
    /// For a directory below the root.
    prefix: Option<Prefix>,
}

impl<'a> Rollback<'a> {
    /// Restores everything. The base must be a snapshot of the present state.
    pub async fn plan(diff: Diff<'a>) -> Result<Self> {
        Self::checked(Plan::of(diff).await?, Vec::new()).await
    }

    /// Restores files and objects, and leaves the running state of gateways as it is.
    pub async fn of_data(diff: Diff<'a>, scope: Scope<'a>) -> Result<Self> {
        let (base, target) = (Side::whole(diff.fs, diff.base), Side::part(diff.fs, diff.target, scope.path).await?);
        let target = target.ok_or_else(|| Error::NotInSnapshot(diff.target.name.clone()))?;
        let settings = |side: Side<'_>| settings_of(diff.fs, side.id(side.top));
        let (bucket, notes) = match base.top == InodeId::ROOT {
            true => choose_settings(settings(base).await?, settings(target).await?, scope),
            false => (None, Vec::new()),
        };
        let name = paths_of(diff.fs, base.top).await?.pop().filter(|it| !it.is_empty() && is_served(it));
        let has_versions = name.is_some() && is_versioned(diff.fs, InodeId::ROOT).await?;
        let kept = Kept { has_xattrs: true, has_restored_files: true, has_versions, bucket };
        let mut rollback = Self::checked(Plan::between(diff, base, target, kept).await?, notes).await?;
        if let Some(name) = name {
            rollback.prefix = Some(Prefix::of(&rollback.plan, name, Bytes::copy_from_slice(scope.path)).boxed().await?);
        }
        Ok(rollback)
    }

    async fn checked(plan: Plan<'a>, bucket_notes: Vec<String>) -> Result<Self> {
        crate::locks::check_rollback(&plan).boxed().await?;
        let fs = plan.diff.fs;
        let mut pinned: BTreeSet<_> = snapshots(fs).await?.iter().map(|it| it.directory).collect();
        pinned
            .extend(fs.query_all(Subject::Schedules(true), |page| page.schedules).await?.iter().map(|it| it.directory));
        // A replica's table keeps the snapshots of a removed directory, from the feature level of holds on.
        if policy(fs).await?.incoming().is_some() && crate::holds::query(fs).await?.is_some() {
            pinned.clear();
        }
        for directory in pinned {
            if let Some(path) = plan.removed_path(InodeId(directory)).await? {
                return Err(Error::NestedSnapshots(String::from_utf8_lossy(&path).into()));
            }
        }
        Ok(Self { plan, bucket_notes, prefix: None })
    }

    /// Whether the directory is in that state already.
    pub fn is_empty(&self) -> bool {
        self.plan.is_empty() && self.prefix.as_ref().is_none_or(Prefix::is_empty)
    }

    /// A limit that the result would exceed.
    pub async fn shortage(&self) -> Result<Option<Shortage>> {
        let ledger = self.prefix.as_ref().map(|it| it.ledger.lock().clone()).unwrap_or_default();
        usage::shortage(&self.plan, ledger).boxed().await
    }

    /// The effects on access, protection and gateways, one sentence each.
    pub async fn notes(&self) -> Result<Vec<String>> {
        let mut notes = notes::of(&self.plan).boxed().await?;
        notes.extend(self.bucket_notes.clone());
        if self.prefix.as_ref().map(Prefix::retires).transpose()? == Some(true) {
            notes.push("the S3 objects that are replaced or removed stay as older versions; files that a mount has written stay only in the saved snapshot".to_owned());
        }
        Ok(notes)
    }

    /// It is not atomic. After a failure, a new plan with a new base continues the work.
    pub async fn run(self, job: &Job) -> Result<()> {
        let Self { plan, prefix, .. } = &self;
        if let Some(prefix) = prefix {
            prefix.begin(job, plan).boxed().await?;
        }
        Applier::new(job, plan.diff.fs, plan.base.top, None).apply(plan).boxed().await?;
        if let Some(prefix) = prefix { prefix.finish(job, plan).boxed().await } else { Ok(()) }
    }
}

/// The settings that the bucket will have, and notes if the snapshot's differ from the present ones.
fn choose_settings(
    present: Option<Settings>,
    former: Option<Settings>,
    scope: Scope<'_>,
) -> (Option<Settings>, Vec<String>) {
    let former = match present.as_ref().filter(|it| it.object_lock.is_some()) {
        Some(present) => Some(former.unwrap_or_default().keeping_lock_of(present)),
        None => former,
    };
    let (versioning, theirs) = (present.as_ref().map_or(0, |it| it.versioning), former.clone().unwrap_or_default());
    if scope.has_bucket_settings {
        let names = present.unwrap_or_default().differences(&theirs);
        return (former, Vec::from_iter(names.map(|it| format!("the bucket gets the snapshot's {it}"))));
    }
    if present.is_none() && former.is_none() {
        return (None, Vec::new());
    }
    let kept = theirs.for_returning_versions(present);
    let notes = [
        (kept.versioning != versioning).then(|| "the bucket's versioning returns with its versions".to_owned()),
        (kept.differences(&theirs))
            .map(|it| format!("the bucket keeps its present {it}; --bucket-settings restores the snapshot's")),
    ];
    (Some(kept), notes.into_iter().flatten().collect())
}
