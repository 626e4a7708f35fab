//! Writable copies. Within a volume they share their data.

use crate::apply::{Applier, BOOKMARK_XATTR, Journal, Remote};
use crate::attributes::UNFINISHED_MODE;
use crate::bucket::{Stored, escaped_within, is_served, is_versioned, outliers};
use crate::catalog::{
    hidden_name, require_writable, session, snapshot, snapshots, take_for_clone, take_temporary_snapshot,
};
use crate::error::{Error, Result};
use crate::holds::{self, hold};
use crate::job::Job;
use crate::names::{find, join, paths_of, require, split, stat};
use crate::prefix_copy::{Histories, copy_escaped};
use bytes::Bytes;
use futures::{FutureExt as _, TryStreamExt as _};
use holdfast_client::{FileSystem, NewNode, Owner};
use holdfast_common::InodeId;
use holdfast_proto::bucket::{Role, escaped_names, moved_key};
use holdfast_proto::meta::Code;
use holdfast_proto::snapshots::tag_of;
use holdfast_proto::volume::{Bookmark, Snapshot};
use holdfast_volume::unless;
use prost::Message as _;

/// A clone to make. [`clean_up`](crate::clean_up) must follow, also after a failure.
#[derive(Clone, Copy)]
pub struct Cloning<'a> {
    /// Its progress.
    pub job: &'a Job,
    /// The volume.
    pub fs: &'a FileSystem,
    /// A file or directory, live or in a snapshot.
    pub source: InodeId,
    /// A path that ends with the name by which the source is meant, if it has several.
    pub source_path: &'a [u8],
    /// The directory of the clone.
    pub parent: InodeId,
    /// Its name there.
    pub name: &'a [u8],
    /// Whether the older versions of the source's objects are copied too.
    pub has_versions: bool,
}

impl Cloning<'_> {
    /// Copies the source as of one moment. The new name appears when the copy is complete.
    pub async fn run(self) -> Result<()> {
        let Self { job, fs, parent, name, .. } = self;
        self.check_destination().await?;
        let frozen = self.freeze().await?;
        let (applier, hidden) = (Applier::new(job, fs, parent, None).in_bucket().await?, hidden_name(session(fs)?));
        applier.copy(frozen, hidden.clone()).await.map_err(|error| error.unhidden(&hidden, name))?;
        self.copy_versions(frozen, false).boxed().await?;
        self.copy_escaped(frozen, &hidden).boxed().await?;
        applier.publish(hidden, Bytes::copy_from_slice(name)).await
    }

    /// As [`Self::run`], for a directory of a snapshot. An unfinished copy stays, and an equal clone continues it.
    /// Returns whether there was such a copy.
    pub async fn run_resumably(self) -> Result<bool> {
        let Self { job, fs, source, parent, name, .. } = self;
        self.check_destination().await?;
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
        let applier = Applier::new(job, fs, parent, None).in_bucket().await?.journaled(journal, bookmark);
        // First, because a copy that has lost its bookmark cannot be continued.
        self.copy_versions(source, true).boxed().await?;
        applier.continue_copy(source, directory, hidden.clone()).await.map_err(|it| it.unhidden(&hidden, name))?;
        self.copy_escaped(source, &hidden).boxed().await?;
        applier.publish(hidden, Bytes::copy_from_slice(name)).await.map(|()| is_resumed)
    }

    async fn check_destination(self) -> Result<()> {
        let Self { fs, parent, name, .. } = self;
        require_writable(fs).await?;
        // The lookup also checks the name.
        if unless(Code::NotFound, fs.lookup(parent, name).await)?.is_some() {
            return Err(Error::Exists);
        }
        if stat(fs, parent).await?.protection().is_empty() { Ok(()) } else { Err(Error::Protected) }
    }

    /// The path of the source, from the volume's root or from the directory of its snapshot.
    async fn path_of(self, source: InodeId) -> Result<Bytes> {
        let paths = paths_of(self.fs, source).await?;
        paths.into_iter().max_by_key(|it| (self.source_path.ends_with(it), it.len())).ok_or(Error::Interfered)
    }

    async fn name_of(self, source: InodeId) -> Result<Bytes> {
        let (path, is_directory) = (self.path_of(source).await?, stat(self.fs, source).await?.is_directory());
        Ok(if let Role::Escaped(key) = Role::of(&path, is_directory) { key.into() } else { path })
    }

    /// The source within a snapshot. One is taken in any case, because it records the unfinished clone.
    async fn freeze(self) -> Result<InodeId> {
        let Self { fs, source, parent, .. } = self;
        let is_directory = stat(fs, source).await?.is_directory();
        if tag_of(source) != 0 {
            hold(fs, &snapshot_of(fs, source).await?, "clone").await?;
            return take_for_clone(fs, parent, parent).await.map(|_| source);
        }
        let path = self.path_of(source).await?;
        let (top, rest) = if outliers(fs, InodeId::ROOT, &self.name_of(source).await?).try_next().await?.is_some() {
            (InodeId::ROOT, path)
        } else if is_directory {
            (source, Bytes::new())
        } else {
            (require(fs, InodeId::ROOT, &split(&path).0).await?.id, split(&path).1)
        };
        Ok(require(fs, take_for_clone(fs, top, parent).await?.root(), &rest).await?.id)
    }

    /// Into the copy if that can have them, and otherwise beside it.
    async fn copy_escaped(self, frozen: InodeId, hidden: &[u8]) -> Result<()> {
        let Self { job, fs, parent, name, .. } = self;
        let (root, from, is_directory) = (
            snapshot_of(fs, frozen).await?.root(),
            self.name_of(frozen).await?,
            stat(fs, frozen).await?.is_directory(),
        );
        let place = |it: &Stored| {
            let key = it.key().filter(|_| it.inode.id != frozen)?;
            let within = escaped_within(key, &from).filter(|_| is_directory).map(|path| join(hidden, &path));
            within.or_else(|| Some(escaped_names(&moved_key(key, &from, name)?, 0).join("/").into()))
        };
        copy_escaped(job, fs, (root, &from), parent, place).await
    }

    /// Only a snapshot of the volume has them.
    async fn copy_versions(self, frozen: InodeId, needs_snapshot: bool) -> Result<()> {
        let (fs, snapshot) = (self.fs, snapshot_of(self.fs, frozen).await?);
        let to = join(&paths_of(fs, self.parent).await?.pop().ok_or(Error::Interfered)?, self.name);
        if !self.has_versions
            || snapshot.directory != InodeId::ROOT.0
            || !is_served(&to)
            || !is_versioned(fs, InodeId::ROOT).await?
        {
            return Ok(());
        }
        let histories = Histories::find(fs, snapshot.root(), self.name_of(frozen).await?, to, drop).await?;
        if needs_snapshot && !histories.is_empty()? {
            take_temporary_snapshot(fs, self.parent).await?;
        }
        histories.copy(self.job, fs).await
    }
}

/// Fails if another session has the same hold. Each takes its own first, so two cannot both succeed.
async fn hold_alone(fs: &FileSystem, snapshot: &Snapshot, name: &str) -> Result<()> {
    // The barrier waits until the session of a process that has just died is suspended.
    fs.flush_all_mounts().await?;
    holds::end_killed_commands(fs).await;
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
