//! Writable copies. Within a volume they share their data.

use crate::apply::{Applier, Remote};
use crate::catalog::{hidden_name, require_writable, session, snapshot, snapshots, take_for_clone};
use crate::error::{Error, Result};
use crate::holds::hold;
use crate::job::Job;
use crate::names::{paths_of, require, split, stat};
use bytes::Bytes;
use holdfast_client::FileSystem;
use holdfast_common::InodeId;
use holdfast_proto::meta::Code;
use holdfast_proto::snapshots::tag_of;
use holdfast_proto::volume::Snapshot;
use holdfast_volume::unless;

/// Copies a file or a tree, live or in a snapshot, as of one moment. The new name appears when the copy is complete.
/// [`clean_up`](crate::clean_up) must follow, also after a failure.
pub async fn clone(job: &Job, fs: &FileSystem, source: InodeId, parent: InodeId, name: &[u8]) -> Result<()> {
    require_writable(fs).await?;
    // The lookup also checks the name.
    if unless(Code::NotFound, fs.lookup(parent, name).await)?.is_some() {
        return Err(Error::Exists);
    }
    if !stat(fs, parent).await?.protection().is_empty() {
        return Err(Error::Protected);
    }
    let frozen = freeze(fs, source, parent).await?;
    let (applier, hidden) = (Applier::new(job, fs, parent, None), hidden_name(session(fs)?));
    applier.copy(frozen, hidden.clone()).await?;
    applier.publish(hidden, Bytes::copy_from_slice(name)).await
}

/// Copies a snapshot into the root of another volume, which must be empty. The copy is durable on success, and unusable after a failure.
pub async fn copy_to_volume(job: &Job, from: &FileSystem, source: &Snapshot, to: &FileSystem) -> Result<()> {
    hold(from, source, "copy").await?;
    let remote = Remote { fs: to, base: &Snapshot::default(), progress: None };
    let filled = Applier::new(job, from, InodeId::ROOT, Some(remote)).fill(source.root()).await;
    snapshot(from, source.id).await.and(filled)
}

/// The source within a snapshot. One is taken in any case, because it records the unfinished clone.
async fn freeze(fs: &FileSystem, source: InodeId, parent: InodeId) -> Result<InodeId> {
    let is_directory = stat(fs, source).await?.is_directory();
    if tag_of(source) != 0 {
        let read = snapshots(fs).await?.into_iter().find(|it| tag_of(it.root()) == tag_of(source));
        hold(fs, &read.ok_or(Error::SnapshotGone)?, "clone").await?;
        return take_for_clone(fs, parent, parent).await.map(|_| source);
    }
    if is_directory {
        return Ok(take_for_clone(fs, source, parent).await?.root());
    }
    let (above, name) = split(&paths_of(fs, source).await?.pop().ok_or(Error::Interfered)?);
    let snapshot = take_for_clone(fs, require(fs, InodeId::ROOT, &above).await?.id, parent).await?;
    Ok(require(fs, snapshot.root(), &name).await?.id)
}
