//! Finds a directory in a snapshot of itself, or of a directory above it.

use std::os::unix::ffi::OsStrExt as _;
use std::path::PathBuf;

use anyhow::{Context as _, Result, ensure};
use holdfast_client::NodeKind;
use holdfast_common::InodeId;
use holdfast_mirror::{Changes, Diff, hold, snapshots, take_temporary_snapshot};
use holdfast_proto::volume::Snapshot;

use crate::common::place::{Place, path_of_snapshot};
use crate::common::progress::waiting_for_mounts;

/// A place at the time of a snapshot, which the session holds. It need not exist there.
pub(super) struct Version {
    pub(super) snapshot: Snapshot,
    /// From the snapshot's directory.
    pub(super) path: PathBuf,
}

impl Version {
    /// The snapshot of the nearest directory that has one of this name.
    pub(super) async fn named(place: &Place, name: &str, purpose: &str) -> Result<Self> {
        ensure!(place.found.is_none_or(|it| it.kind == NodeKind::Directory), "{place} is not a directory");
        let mut found = Vec::new();
        for snapshot in snapshots(&place.fs).await? {
            if snapshot.name == name
                && let Some(top) = path_of_snapshot(&place.fs, &snapshot).await?
                && let Ok(path) = place.path.strip_prefix(top)
            {
                found.push(Self { snapshot, path: path.into() });
            }
        }
        let nearest = found.into_iter().rev().min_by_key(|it| (it.path_bytes().len(), it.snapshot.is_detached()));
        let nearest = nearest.with_context(|| {
            format!("{place} has no snapshot '{name}'; see 'holdfast snapshot list {}'", place.volume)
        })?;
        hold(&place.fs, &nearest.snapshot, purpose).await?;
        Ok(nearest)
    }

    /// The same place now.
    pub(super) async fn present(&self, place: &Place) -> Result<Self> {
        let (directory, path) = match place.found {
            Some(found) => (found.inode, PathBuf::new()),
            None if self.snapshot.is_detached() => (InodeId::ROOT, place.path.clone()),
            None => (InodeId(self.snapshot.directory), self.path.clone()),
        };
        Ok(Self { snapshot: waiting_for_mounts(Box::pin(take_temporary_snapshot(&place.fs, directory))).await?, path })
    }

    pub(super) fn path_bytes(&self) -> &[u8] {
        self.path.as_os_str().as_bytes()
    }

    pub(super) async fn changes_until(&self, later: &Self, place: &Place) -> Result<Changes> {
        let diff = Diff { fs: &place.fs, base: &self.snapshot, target: &later.snapshot };
        Box::pin(diff.all_changes(self.path_bytes(), later.path_bytes()))
            .await
            .with_context(|| format!("cannot compare {place}"))
    }
}
