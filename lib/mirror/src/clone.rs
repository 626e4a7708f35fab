//! Writable copies. Within a volume they share their data.

use crate::apply::{Applier, BOOKMARK_XATTR, Journal, Remote, UNFINISHED_MODE};
use crate::catalog::{hidden_name, require_writable, session, snapshot, snapshots, take_for_clone};
use crate::error::{Error, Result};
use crate::holds::{self, hold};
use crate::job::Job;
use crate::names::{find, paths_of, require, split, stat};
use bytes::Bytes;
use holdfast_client::{FileSystem, NewNode, Owner};
use holdfast_common::InodeId;
use holdfast_proto::meta::Code;
use holdfast_proto::snapshots::tag_of;
use holdfast_proto::volume::{Bookmark, Snapshot};
use holdfast_volume::unless;
use prost::Message as _;

/// Copies a file or a tree, live or in a snapshot, as of one moment. The new name appears when the copy is complete.
/// [`clean_up`](crate::clean_up) must follow, also after a failure.
pub async fn clone(job: &Job, fs: &FileSystem, source: InodeId, parent: InodeId, name: &[u8]) -> Result<()> {
    check_destination(fs, parent, name).await?;
    let frozen = freeze(fs, source, parent).await?;
    let (applier, hidden) = (Applier::new(job, fs, parent, None), hidden_name(session(fs)?));
    applier.copy(frozen, hidden.clone()).await?;
    applier.publish(hidden, Bytes::copy_from_slice(name)).await
}

async fn check_destination(fs: &FileSystem, parent: InodeId, name: &[u8]) -> Result<()> {
    require_writable(fs).await?;
    // The lookup also checks the name.
    if unless(Code::NotFound, fs.lookup(parent, name).await)?.is_some() {
        return Err(Error::Exists);
    }
    if stat(fs, parent).await?.protection().is_empty() { Ok(()) } else { Err(Error::Protected) }
}

/// As [`clone`], for a directory of a snapshot. An unfinished copy stays, and a call with the same arguments continues it.
/// Returns whether there was such a copy.
pub async fn clone_resumably(
    job: &Job,
    fs: &FileSystem,
    source: InodeId,
    parent: InodeId,
    name: &[u8],
) -> Result<bool> {
    check_destination(fs, parent, name).await?;
    if !stat(fs, source).await?.is_directory() || tag_of(source) == 0 {
        return Err(Error::NotResumable);
    }
    let snapshot = snapshot_of(fs, source).await?;
    let numbers = [snapshot.created_ns.cast_unsigned(), source.0, parent.0].map(u64::to_le_bytes);
    let mut digest = [0; 8];
    blake3::Hasher::new().update(numbers.as_flattened()).update(name).finalize_xof().fill(&mut digest);
    let number = u64::from_le_bytes(digest);
    let (token, hidden) = (format!("clone-{number}"), hidden_name(number));
    hold_alone(fs, &snapshot, &token).await?;
    let is_resumed = find(fs, parent, &hidden).await?.is_some();
    let (directory, bookmark) = open_hidden(fs, parent, &hidden, token).await?;
    let source_path = paths_of(fs, source).await?.pop().ok_or(Error::SnapshotGone)?;
    let journal = Journal::Clone { directory, marker: hidden.clone(), source_path };
    journal.store(fs, &bookmark).await?;
    let applier = Applier::new(job, fs, parent, None).journaled(journal, bookmark);
    applier.continue_copy(source, directory, hidden.clone()).await?;
    applier.publish(hidden, Bytes::copy_from_slice(name)).await.map(|()| is_resumed)
}

/// Fails if another session has the same hold. Each takes its own first, so two cannot both succeed.
async fn hold_alone(fs: &FileSystem, snapshot: &Snapshot, name: &str) -> Result<()> {
    // The barrier outlasts the session of a process that has just died.
    fs.flush_all_mounts().await?;
    hold(fs, snapshot, name).await?;
    let (all, own) = (holds::query(fs).await?.ok_or(Error::CannotResume)?, session(fs)?);
    if all.iter().any(|it| it.name == name && it.session != own) { Err(Error::Busy) } else { Ok(()) }
}

/// Only root can enter the directory or give it a bookmark, so all that it contains is the work of earlier attempts.
/// Its first entry is a marker of the same name. An unfinished `rm -r` has removed that, and so voids the bookmark.
async fn open_hidden(fs: &FileSystem, parent: InodeId, name: &[u8], job: String) -> Result<(InodeId, Bookmark)> {
    if let Some(present) = find(fs, parent, name).await? {
        let stored = unless(Code::NoData, fs.get_xattr(present.id, BOOKMARK_XATTR).await)?;
        let is_intact = present.attr.uid == 0 && find(fs, present.id, name).await?.is_some();
        match stored.and_then(|it| Bookmark::decode(it).ok()) {
            Some(bookmark) if bookmark.job == job && is_intact => return Ok((present.id, bookmark)),
            _ => unless(Code::NotEmpty, fs.remove_directory(parent, name).await)?
                .ok_or_else(|| Error::NoBookmark(String::from_utf8_lossy(name).into()))?,
        }
    }
    let root = Owner { uid: 0, gid: 0 };
    let made = fs.create_node(parent, name, NewNode::Directory, UNFINISHED_MODE, root).await?;
    fs.create_node(made.inode, name, NewNode::File, UNFINISHED_MODE, root).await?;
    Ok((made.inode, Bookmark { job, ..Bookmark::default() }))
}

async fn snapshot_of(fs: &FileSystem, inode: InodeId) -> Result<Snapshot> {
    snapshots(fs).await?.into_iter().find(|it| tag_of(it.root()) == tag_of(inode)).ok_or(Error::SnapshotGone)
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
        hold(fs, &snapshot_of(fs, source).await?, "clone").await?;
        return take_for_clone(fs, parent, parent).await.map(|_| source);
    }
    if is_directory {
        return Ok(take_for_clone(fs, source, parent).await?.root());
    }
    let (above, name) = split(&paths_of(fs, source).await?.pop().ok_or(Error::Interfered)?);
    let snapshot = take_for_clone(fs, require(fs, InodeId::ROOT, &above).await?.id, parent).await?;
    Ok(require(fs, snapshot.root(), &name).await?.id)
}
