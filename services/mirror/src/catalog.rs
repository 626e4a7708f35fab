//! A volume's policy and snapshots, and the temporary ones that belong to a session.
//!
//! Their origin is `temporary:SESSION:DIRECTORY`. DIRECTORY is where the session builds a clone, or 0.

use crate::error::{Error, Result};
use crate::gateways::STORE;
use crate::holds::hold;
use crate::names::{find, remove};
use bytes::Bytes;
use holdfast_client::FileSystem;
use holdfast_common::InodeId;
use holdfast_proto::Origin;
use holdfast_proto::meta::Code;
use holdfast_proto::snapshots::CLONE_PREFIX;
use holdfast_proto::volume::manage::Change;
use holdfast_proto::volume::query::Subject;
use holdfast_proto::volume::{Mode, Policy, Snapshot};
use holdfast_volume::unless;

/// Another command may be removing the same unfinished clone.
const REMOVAL_ATTEMPTS: usize = 4;

pub(crate) fn session(fs: &FileSystem) -> Result<u64> {
    Ok(fs.session_lease().ok_or(holdfast_client::Error::SessionLost)?.0.0)
}

/// The volume's current policy.
pub async fn policy(fs: &FileSystem) -> Result<Policy, holdfast_client::Error> {
    Ok(fs.summary().await?.policy.unwrap_or_default())
}

/// Fails unless the volume is in read-write mode.
pub async fn require_writable(fs: &FileSystem) -> Result<()> {
    if policy(fs).await?.mode() == Mode::ReadWrite { Ok(()) } else { Err(Error::NotWritable) }
}

/// The volume's snapshots, oldest first, without the deleted ones.
pub async fn snapshots(fs: &FileSystem) -> Result<Vec<Snapshot>, holdfast_client::Error> {
    let all = fs.query_all(Subject::Snapshots(true), |page| page.snapshots).await?;
    Ok(all.into_iter().filter(|it| !it.is_deleted).collect())
}

pub(crate) async fn snapshot(fs: &FileSystem, id: u64) -> Result<Snapshot> {
    snapshots(fs).await?.into_iter().find(|it| it.id == id).ok_or(Error::SnapshotGone)
}

/// Takes a snapshot, and returns its record.
pub async fn take_snapshot(fs: &FileSystem, directory: InodeId, name: &str, origin: Origin<'_>) -> Result<Snapshot> {
    snapshot(fs, fs.take_snapshot(directory, name, &origin.to_string()).await?).await
}

/// Deletes a snapshot, unless it is gone.
pub async fn delete_snapshot(fs: &FileSystem, snapshot: &Snapshot) -> Result<()> {
    let deleted = unless(Code::NotFound, fs.manage(Change::DeleteSnapshot(snapshot.id)).await);
    unless(Code::NotEmpty, deleted)?.map(drop).ok_or_else(|| Error::Held(snapshot.name.clone()))
}

/// Deletes a snapshot, unless it is gone or held.
pub async fn delete_unless_held(fs: &FileSystem, snapshot: &Snapshot) -> Result<()> {
    match delete_snapshot(fs, snapshot).await {
        Err(Error::Held(_)) => Ok(()),
        outcome => outcome,
    }
}

/// Has the leader delete a snapshot once it has no hold and no open file. Below feature level 19, deletes it at once.
pub async fn retire(fs: &FileSystem, snapshot: &Snapshot) -> Result<()> {
    match crate::holds::query(fs).await? {
        Some(_) => Ok(unless(Code::NotFound, fs.manage(Change::RetireSnapshot(snapshot.id)).await).map(drop)?),
        None => delete_snapshot(fs, snapshot).await,
    }
}

/// Takes a snapshot that [`clean_up`] deletes. It replaces the session's previous one.
pub async fn take_temporary_snapshot(fs: &FileSystem, directory: InodeId) -> Result<Snapshot> {
    take_for_clone(fs, directory, InodeId(0)).await
}

/// Like [`clean_up`], but includes a process that has just died, whose session the barrier outlasts.
pub async fn clean_up_after_others(fs: &FileSystem) -> Result<()> {
    if snapshots(fs).await?.iter().any(|it| owner_of(it).is_some()) {
        fs.flush_all_mounts().await?;
        // A failed cleanup, as in a read-only volume, must not block other work.
        clean_up(fs).await.ok();
    }
    Ok(())
}

pub(crate) async fn take_for_clone(fs: &FileSystem, directory: InodeId, parent: InodeId) -> Result<Snapshot> {
    clean_up_after_others(fs).await?;
    let session = session(fs)?;
    let (name, owner) = (format!("temporary-{session}"), format!("{session}:{}", parent.0));
    let snapshot = take_snapshot(fs, directory, &name, Origin::Temporary(&owner)).await?;
    hold(fs, &snapshot, "command").await?;
    Ok(snapshot)
}

/// The name of a session's unfinished clone.
pub(crate) fn hidden_name(session: u64) -> Bytes {
    format!("{CLONE_PREFIX}{session}").into()
}

fn owner_of(snapshot: &Snapshot) -> Option<(u64, InodeId)> {
    let Origin::Temporary(owner) = snapshot.origin() else { return None };
    let (session, parent) = owner.split_once(':')?;
    Some((session.parse().ok()?, InodeId(parent.parse().ok()?)))
}

/// Removes the temporary snapshots and unfinished clones of this session, and of those that have ended.
pub async fn clean_up(fs: &FileSystem) -> Result<()> {
    // In this order, so that no snapshot is newer than the list of sessions.
    let all = snapshots(fs).await?;
    if all.iter().all(|it| owner_of(it).is_none()) {
        return Ok(());
    }
    let (sessions, own) = (fs.sessions().await?, session(fs)?);
    for snapshot in all.into_iter().rev() {
        let is_over = |owner| owner == own || sessions.iter().all(|it| it.session != owner);
        let Some((owner, parent)) = owner_of(&snapshot).filter(|(owner, _)| is_over(*owner)) else { continue };
        if parent.0 != 0 && unless(Code::Stale, fs.get_attributes(parent).await)?.is_some() {
            remove_clone(fs, parent, hidden_name(owner), &snapshot).await?;
        }
        if let Some(store) = find(fs, InodeId::ROOT, STORE).await? {
            remove_clone(fs, store.id, hidden_name(owner), &snapshot).await?;
        }
        delete_unless_held(fs, &snapshot).await?;
    }
    Ok(())
}

async fn remove_clone(fs: &FileSystem, parent: InodeId, name: Bytes, snapshot: &Snapshot) -> Result<()> {
    let mut outcome = Ok(());
    for _ in 0..REMOVAL_ATTEMPTS {
        // A user may have given this name to an older tree.
        if find(fs, parent, &name).await?.is_none_or(|it| it.id.0 < snapshot.next_inode) {
            return Ok(());
        }
        outcome = remove(fs, vec![(parent, name.clone())]).await;
    }
    outcome
}
