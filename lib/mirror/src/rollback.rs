//! Returns a directory to the state of a snapshot.

use crate::apply::Applier;
use crate::catalog::snapshots;
use crate::diff::{Change, Diff};
use crate::error::{Error, Result};
use crate::job::Job;
use holdfast_common::InodeId;
use holdfast_proto::volume::query::Subject;
use std::collections::BTreeSet;

/// A rollback that has been checked, and has changed nothing yet.
pub struct Rollback<'a> {
    diff: Diff<'a>,
    changes: Vec<Change>,
}

impl<'a> Rollback<'a> {
    /// The base must be a snapshot of the present state.
    pub async fn plan(diff: Diff<'a>) -> Result<Self> {
        let mut pinned: BTreeSet<_> = snapshots(diff.fs).await?.iter().map(|it| it.directory).collect();
        pinned.extend(
            diff.fs.query_all(Subject::Schedules(true), |page| page.schedules).await?.iter().map(|it| it.directory),
        );
        for directory in pinned {
            if let Some(path) = diff.base_paths(InodeId(directory)).await?.pop()
                && diff.stable_path(InodeId(directory)).await?.is_none()
            {
                return Err(Error::NestedSnapshots(String::from_utf8_lossy(&path).into()));
            }
        }
        Ok(Self { diff, changes: diff.changes().await? })
    }

    /// Whether the directory is in that state already.
    pub fn is_empty(&self) -> bool {
        self.changes.is_empty()
    }

    /// It is not atomic. After a failure, a new plan with a new base continues the work.
    pub async fn run(self, job: &Job) -> Result<()> {
        Applier::new(job, self.diff.fs, InodeId(self.diff.base.directory), None).apply(self.diff, self.changes).await
    }
}
