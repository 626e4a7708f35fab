//! Changes the names of the target. Each change can be repeated, also after later ones of the same archive.
//!
//! Paths of the base are looked up in the target's own snapshot from before the archive, which has the live inode numbers.
//! No lookup follows a symbolic link, so nothing outside the target can be reached.

use super::attributes::attr_of;
use crate::archive::{Detach, Link, Node, Place, STAGING};
use crate::error::{Error, Result};
use bytes::Bytes;
use holdfast_client::{FileSystem, RenameMode};
use holdfast_common::InodeId;
use holdfast_mirror::attributes::{Created, Obtained, create};
use holdfast_mirror::names::{Inode, find, link, remove, split, trail, unprotect};
use holdfast_proto::classes::Preference;
use holdfast_proto::meta::{Code, Kind};
use holdfast_proto::snapshots::live;
use holdfast_proto::storage::Storage;
use holdfast_proto::volume::Snapshot;
use parking_lot::Mutex;
use std::collections::HashMap;

const CACHED_DIRECTORIES_MAX: usize = 4096;

pub(super) struct Tree {
    pub(super) fs: FileSystem,
    pub(super) top: InodeId,
    pub(super) base: Snapshot,
    /// The target's classes, by their numbers in the archive.
    classes: Vec<u32>,
    directories: Mutex<HashMap<Place, InodeId>>,
}

/// A name that the base has.
struct Former {
    parent: InodeId,
    name: Bytes,
    inode: InodeId,
    /// Its name in the staging directory.
    staged: Bytes,
}

impl Tree {
    pub(super) async fn new(fs: &FileSystem, base: Snapshot, source: &Storage) -> Result<Self> {
        let own = fs.refresh_storage().await?;
        let classes = source.classes.iter().map(|class| own.class_named(&class.name).unwrap_or(0)).collect();
        Ok(Self { fs: fs.clone(), top: InodeId(base.directory), base, classes, directories: Mutex::default() })
    }

    /// The live inode at a place.
    pub(super) async fn find(&self, place: &Place) -> Result<Inode> {
        let anchor = if place.anchor.is_empty() { self.top } else { self.former(&place.anchor).await?.inode };
        find(&self.fs, anchor, &place.below).await?.ok_or(Error::Missing)
    }

    /// The same without its chattr(1) flags. The archive has a record of every inode that changes, which sets them again.
    pub(super) async fn unprotected(&self, place: &Place) -> Result<Inode> {
        let found = self.find(place).await?;
        unprotect(&self.fs, &found).await?;
        Ok(found)
    }

    /// A directory whose entries are about to change.
    async fn directory(&self, place: &Place) -> Result<InodeId> {
        let cached = self.directories.lock().get(place).copied();
        if let Some(inode) = cached {
            return Ok(inode);
        }
        let found = Some(self.unprotected(place).await?).filter(Inode::is_directory).ok_or(Error::Missing)?;
        self.remember(place, found.id);
        Ok(found.id)
    }

    fn remember(&self, place: &Place, inode: InodeId) {
        let mut directories = self.directories.lock();
        if directories.len() == CACHED_DIRECTORIES_MAX {
            directories.clear();
        }
        // A clone would keep the whole record in memory.
        let [anchor, below] = [&place.anchor, &place.below].map(|path| Bytes::copy_from_slice(path));
        directories.insert(Place { anchor, below }, inode);
    }

    pub(super) async fn staging(&self) -> Result<InodeId> {
        self.directory(&Place::default().child(STAGING)).await
    }

    async fn former(&self, path: &Bytes) -> Result<Former> {
        let found = trail(&self.fs, self.base.root(), path).await?.ok_or(Error::Missing)?;
        let (parent, inode) = found.above.last().copied().zip(found.last).ok_or(Error::Missing)?;
        let staged = blake3::hash(path).to_string().into();
        Ok(Former { parent: live(parent), name: split(path).1, inode: live(inode.id), staged })
    }

    /// `None` also if an earlier attempt has removed the directory.
    async fn entry(&self, parent: InodeId, name: &[u8]) -> Result<Option<Inode>> {
        match find(&self.fs, parent, name).await {
            Err(holdfast_mirror::Error::Volume(holdfast_client::Error::Refused { code: Code::Stale, .. })) => Ok(None),
            found => Ok(found?),
        }
    }

    /// Moves a name to the staging directory, from which it is removed without entering the trash.
    pub(super) async fn detach(&self, Detach { path, is_kept }: &Detach) -> Result<()> {
        let Former { parent, name, inode, staged } = self.former(path).await?;
        let Some(present) = self.entry(parent, &name).await?.filter(|it| it.id == inode) else { return Ok(()) };
        let (parent, staging) = (self.directory(&Place::in_base(split(path).0)).await?, self.staging().await?);
        unprotect(&self.fs, &present).await?;
        self.fs.rename(parent, &name, staging, &staged, RenameMode::NoReplace).await?;
        if !is_kept && !present.is_directory() {
            self.fs.unlink(staging, &staged).await?;
        }
        Ok(())
    }

    /// All names that the archive removes must be detached, so that no move can form a cycle.
    pub(super) async fn link(&self, Link { place, source, .. }: &Link) -> Result<()> {
        let (directory, name) = place.split();
        let (parent, inode) = (self.directory(&directory).await?, self.find(source).await?);
        match self.entry(parent, &name).await? {
            Some(present) if present.id == inode.id => return Ok(()),
            Some(_) => remove(&self.fs, vec![(parent, name.clone())]).await?,
            None => {}
        }
        if !inode.is_directory() {
            return Ok(link(&self.fs, inode.id, parent, name).await?);
        }
        let staged = self.former(&source.anchor).await?.staged;
        Ok(self.fs.rename(self.staging().await?, &staged, parent, &name, RenameMode::NoReplace).await?)
    }

    /// Creates a node's inode, or finds it, and then also returns its state.
    pub(super) async fn obtain(&self, node: &Node) -> Result<(InodeId, Obtained)> {
        let (directory, name) = node.place.split();
        while node.place.is_new() {
            let parent = self.directory(&directory).await?;
            if let Some(Created { inode, flags, writer }) =
                create(&self.fs, (parent, &name), &attr_of(node), node.target.clone()).await?
            {
                if node.kind() == Kind::Directory {
                    self.remember(&node.place, inode);
                }
                self.set_storage(node, inode, flags).await?;
                return Ok((inode, Obtained::New(writer)));
            }
            if self.find(&node.place).await?.attr.kind == node.kind {
                break;
            }
            remove(&self.fs, vec![(parent, name.clone())]).await?;
        }
        let found = self.unprotected(&node.place).await?;
        if found.attr.kind != node.kind {
            return Err(Error::Missing);
        }
        self.set_storage(node, found.id, found.attr.flags).await?;
        Ok((found.id, Obtained::Found(found.attr)))
    }

    /// It precedes the data, which is then not rewritten.
    pub(super) async fn set_storage(&self, node: &Node, inode: InodeId, present_flags: u32) -> Result<()> {
        let (class, compression) = (self.classes.get(node.class as usize).copied().unwrap_or(0), node.compression());
        if Preference::of(present_flags) != (Preference { class, compression }) {
            self.fs.set_storage(&[inode], Some(class), Some(compression)).await?;
        }
        Ok(())
    }
}
