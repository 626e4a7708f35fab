//! Keeps snapshots from being deleted. Below feature level 19 a volume has no holds, and these functions do nothing.

use crate::error::{Error, Result};
use holdfast_client::FileSystem;
use holdfast_common::InodeId;
use holdfast_proto::meta::Code;
use holdfast_proto::volume::manage::Change;
use holdfast_proto::volume::query::Subject;
use holdfast_proto::volume::{Snapshot, SnapshotHold};
use holdfast_volume::unless;

/// `None` below the feature level.
pub(crate) async fn query(fs: &FileSystem) -> Result<Option<Vec<SnapshotHold>>> {
    Ok(unless(Code::NotSupported, fs.query_all(Subject::SnapshotHolds(true), |page| page.snapshot_holds).await)?)
}

/// The holds on all snapshots of the volume.
pub async fn holds(fs: &FileSystem) -> Result<Vec<SnapshotHold>> {
    Ok(query(fs).await?.unwrap_or_default())
}

/// Holds a snapshot until the session ends. The session itself can still delete it.
pub async fn hold(fs: &FileSystem, snapshot: &Snapshot, purpose: &str) -> Result<()> {
    unless(Code::NotFound, fs.hold_snapshot(snapshot.id, purpose).await)?.ok_or(Error::SnapshotGone)
}

/// Holds a snapshot until [`release`].
pub async fn hold_lasting(fs: &FileSystem, snapshot: &Snapshot, name: &str) -> Result<()> {
    change(fs, Change::HoldSnapshot(lasting(snapshot, name, InodeId(0)))).await
}

/// Ends the lasting hold of this name and that of this session, if they exist.
pub async fn release(fs: &FileSystem, snapshot: &Snapshot, name: &str) -> Result<()> {
    for is_lasting in [false, true] {
        change(fs, Change::ReleaseSnapshot(SnapshotHold { is_lasting, ..lasting(snapshot, name, InodeId(0)) })).await?;
    }
    Ok(())
}

/// Holds a snapshot until [`end_work`]. If the session ends first, `holdfast status` reports the directory as incomplete.
/// Fails while another session works in or above the directory, and replaces abandoned work in it.
pub async fn begin_work(fs: &FileSystem, snapshot: &Snapshot, name: &str, directory: InodeId) -> Result<()> {
    if holds(fs).await?.iter().any(|it| it.directory != 0) {
        end_killed_commands(fs).await;
    }
    change(fs, Change::HoldSnapshot(lasting(snapshot, name, directory))).await
}

/// A listing of the sessions ends those of suspended commands, and so their holds. Not every credential may list them.
pub(crate) async fn end_killed_commands(fs: &FileSystem) {
    drop(fs.sessions().await);
}

/// Records that the directory is complete.
pub async fn end_work(fs: &FileSystem, snapshot: &Snapshot, name: &str, directory: InodeId) -> Result<()> {
    change(fs, Change::ReleaseSnapshot(lasting(snapshot, name, directory))).await
}

fn lasting(snapshot: &Snapshot, name: &str, directory: InodeId) -> SnapshotHold {
    let (snapshot, directory) = (snapshot.id, directory.0);
    SnapshotHold { snapshot, name: name.into(), is_lasting: true, directory, ..SnapshotHold::default() }
}

/// Asks first, because a table below the feature level has no holds.
async fn change(fs: &FileSystem, change: Change) -> Result<()> {
    if query(fs).await?.is_some() {
        unless(Code::NotFound, fs.manage(change).await)?.ok_or(Error::SnapshotGone)?;
    }
    Ok(())
}
