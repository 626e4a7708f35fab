//! A directory below that of its snapshot. Its older versions and the keys that were escaped above it are stored elsewhere,
//! so the archive gets them at the paths that they would have if the directory were a volume.

use crate::error::{Error, Result};
use crate::inspect::{STORE, escaped_at_top, is_store_record, path_in, store_of_versions};
use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use holdfast_client::FileSystem;
use holdfast_common::InodeId;
use holdfast_mirror::bucket::{self, Listing, Stored};
use holdfast_mirror::names::{Inode, find, join, paths_of, split};
use holdfast_proto::bucket::{ESCAPED, VERSIONS, escaped_names, history_of, key_below, moved_key};
use holdfast_proto::meta::Kind;
use holdfast_proto::snapshots::live;
use holdfast_proto::volume::Snapshot;
use std::collections::BTreeMap;

/// The directory to back up, as a snapshot has it.
#[derive(Clone)]
pub(super) struct Part {
    pub(super) snapshot: Snapshot,
    /// From the snapshot's directory.
    path: Bytes,
    /// S3 removes a directory with its last object, which leaves only older versions.
    pub(super) top: Option<InodeId>,
    /// Its keys below `.s3` are escaped, as they would be in a volume's root.
    escapes_store: bool,
}

/// The ends of the directories of `path` that `last` is not in.
fn new_directories<'a>(path: &'a [u8], last: &'a [u8]) -> impl Iterator<Item = usize> + 'a {
    (0..path.len()).filter(|end| path[*end] == b'/' && !last.starts_with(&path[..=*end]))
}

impl Part {
    pub(super) async fn of(fs: &FileSystem, snapshot: &Snapshot, path: &Bytes) -> Result<Self> {
        let root = snapshot.root();
        let top = find(fs, root, path).await?.filter(Inode::is_directory).map(|it| it.id);
        let is_copy =
            find(fs, root, &join(path, STORE)).await?.and_then(|it| it.record).is_some_and(|it| is_store_record(it.0));
        let escapes_store = !is_copy && live(root) == InodeId::ROOT && bucket::is_versioned(fs, root).await?;
        let part = Self { snapshot: snapshot.clone(), path: path.clone(), top, escapes_store };
        if top.is_none() && part.gathered(fs).await?.try_next().await?.is_none() {
            return Err(holdfast_mirror::Error::NotInSnapshot(snapshot.name.clone()).into());
        }
        Ok(part)
    }

    /// The top, or else the nearest directory above it.
    pub(super) async fn attributes(&self, fs: &FileSystem) -> Result<Inode> {
        let mut path = self.path.clone();
        loop {
            match find(fs, self.snapshot.root(), &path).await?.filter(Inode::is_directory) {
                Some(found) => return Ok(found),
                None => path = split(&path).0,
            }
        }
    }

    /// Whether an archive of this part can follow one of the base.
    pub(super) async fn can_follow(&self, fs: &FileSystem, base: &Self) -> Result<bool> {
        let mut has_own_store = false;
        for it in [self, base].into_iter().filter(|_| self.escapes_store != base.escapes_store) {
            has_own_store |= find(fs, it.snapshot.root(), &join(&it.path, STORE)).await?.is_some();
        }
        Ok(self.snapshot.directory == base.snapshot.directory && !has_own_store)
    }

    /// Tells it from the other parts of its snapshot's directory, also after it has been recreated.
    pub(super) fn name(&self) -> Vec<u8> {
        [self.snapshot.directory.to_string().as_bytes(), if self.path.is_empty() { b"" } else { b"/" }, &self.path]
            .concat()
    }

    /// Whether [`Self::gathered`] has what is at this path.
    pub(super) fn is_gathered(&self, path: &[u8]) -> bool {
        let is_in = |top: &[u8]| key_below(path, top).is_some();
        !self.path.is_empty() && (is_in(ESCAPED.as_bytes()) || (self.escapes_store && is_in(STORE)))
    }

    /// One path of an inode, if the directory has it.
    pub(super) async fn path_of(&self, fs: &FileSystem, inode: InodeId) -> Result<Option<Bytes>> {
        let first = path_in(fs, &self.snapshot, inode).await?;
        if self.path.is_empty() || first.is_none() {
            return Ok(first);
        }
        let all = paths_of(fs, holdfast_proto::snapshots::tagged(self.snapshot.id, live(inode))).await?;
        let mut within =
            all.iter().filter_map(|path| key_below(path, &self.path)).map(|rest| rest.get(1..).unwrap_or_default());
        Ok(within.find(|path| !self.is_gathered(path)).map(Bytes::copy_from_slice))
    }

    /// The top's `.holdfast-keys` and `.s3` for the archive.
    pub(super) async fn gathered<'a>(&'a self, fs: &'a FileSystem) -> Result<Listing<'a>> {
        if self.path.is_empty() {
            return Ok(stream::empty().boxed());
        }
        Ok(stream::iter(self.escaped(fs).await?).map(Ok).chain(self.versions(fs).await?).boxed())
    }

    async fn has_versions(&self, fs: &FileSystem) -> Result<bool> {
        Ok(!self.path.is_empty() && self.versions(fs).await?.try_next().await?.is_some())
    }

    /// They are few, so they are sorted in memory.
    async fn escaped(&self, fs: &FileSystem) -> Result<Vec<Stored>> {
        let (root, mut files) = (self.snapshot.root(), BTreeMap::new());
        let own = bucket::list(fs, root, join(&self.path, ESCAPED.as_bytes()), String::new());
        let mut all = bucket::escaped(fs, root, &self.path).chain(own).boxed();
        if self.escapes_store {
            let file = find(fs, root, &join(&self.path, STORE)).await?.filter(|it| it.attr.kind() == Kind::File);
            let file = stream::iter(file.map(|it| Ok(Stored::new(join(&self.path, STORE), it))));
            all = all.chain(file).chain(bucket::list(fs, root, join(&self.path, STORE), String::new())).boxed();
        }
        while let Some(it) = all.try_next().await? {
            let path = match key_below(&it.path, &self.path) {
                Some(rest) if key_below(&rest[1..], STORE).is_some() => escaped_at_top(&rest[1..]),
                Some(rest) => Some(Bytes::copy_from_slice(&rest[1..])),
                None => it
                    .key()
                    .and_then(|key| key.get(self.path.len() + 1..))
                    .map(|rest| escaped_names(rest, 0).join("/").into()),
            };
            files.extend(path.filter(|_| !it.inode.is_directory()).map(|path| (path, it)));
        }
        let (mut entries, mut last) = (Vec::new(), Bytes::new());
        for (path, file) in files {
            for end in new_directories(&path, &last) {
                let directory =
                    find(fs, root, &split(&file.path).0).await?.ok_or(holdfast_mirror::Error::SnapshotGone)?;
                entries.push(Stored::new(path.slice(..end), directory));
            }
            entries.push(Stored::new(path.clone(), file.inode));
            last = path;
        }
        Ok(entries)
    }

    async fn versions<'a>(&'a self, fs: &'a FileSystem) -> Result<Listing<'a>> {
        let root = self.snapshot.root();
        let found = find(fs, root, STORE).await?.zip(find(fs, root, VERSIONS.as_bytes()).await?);
        let Some((mut store, index)) = found.filter(|_| live(root) == InodeId::ROOT) else {
            return Ok(stream::empty().boxed());
        };
        store.record = store.record.map(|(record, _)| (store_of_versions(record, true), false));
        let mut last = Bytes::new();
        let entries = bucket::versions(fs, root, &self.path).map_ok(move |it| {
            let Some(key) = it.key().and_then(|key| moved_key(key, &self.path, b"")) else { return Vec::new() };
            let path = Bytes::from([history_of(&key).as_bytes(), &split(&it.path).1].concat());
            let directory =
                |end| Stored::new(path.slice(..end), if end == STORE.len() { &store } else { &index }.clone());
            let entries =
                new_directories(&path, &last).map(directory).chain([Stored::new(path.clone(), it.inode)]).collect();
            last = path;
            entries
        });
        Ok(entries.map_ok(|all| stream::iter(all).map(Ok)).try_flatten().boxed())
    }

    /// Whether the archive has a `.s3`.
    pub(super) async fn has_store(&self, fs: &FileSystem) -> Result<bool> {
        let has_own =
            !self.is_gathered(STORE) && find(fs, self.snapshot.root(), &join(&self.path, STORE)).await?.is_some();
        match (has_own, self.has_versions(fs).await?) {
            (true, true) => Err(Error::TwoStores),
            (own, gathered) => Ok(own || gathered),
        }
    }
}
