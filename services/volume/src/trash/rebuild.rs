//! Puts entries of the trash back into the tree, each directory before its contents.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

use crate::{Rest, walk};
use anyhow::{Context as _, Result};
use holdfast_common::InodeId;
use holdfast_proto::bucket::Role;
use holdfast_proto::volume::{Inspection, Restore};
use nix::libc;

use super::journals::database_of;
use super::mark::Mark;
use super::{Entry, Store};

/// The result of a restore.
#[derive(Default)]
pub struct Report {
    /// Entries that are back.
    pub restored_count: u64,
    /// Directories that were needed, but are not in the trash.
    pub created: Vec<PathBuf>,
    /// Skipped paths, with the reason. Their contents are skipped too.
    pub skipped: BTreeMap<PathBuf, &'static str>,
    /// Journals that stay in the trash, although they may belong to a restored database.
    pub doubtful: Vec<PathBuf>,
}

enum Outcome {
    Restored(InodeId),
    Created(InodeId),
    Found(InodeId),
    Skipped(&'static str),
}

enum Task<'a> {
    /// Puts a path into this directory.
    Put(InodeId, &'a Path, Option<&'a Entry>),
    All(Vec<Self>),
}

pub(super) struct Rebuild<'a, S> {
    store: &'a S,
    top: &'a Path,
    /// The user has chosen another place.
    is_moved: bool,
    /// By directory. A path without an entry is a directory that others need.
    children: BTreeMap<PathBuf, BTreeMap<PathBuf, Option<&'a Entry>>>,
}

impl<'a, S: Store> Rebuild<'a, S> {
    pub(super) fn new(store: &'a S, top: &'a Path, is_moved: bool) -> Self {
        Self { store, top, is_moved, children: BTreeMap::new() }
    }

    pub(super) fn add(&mut self, path: &Path, entry: &'a Entry) {
        for (child, parent) in path.ancestors().zip(path.ancestors().skip(1)) {
            self.children.entry(parent.into()).or_default().entry(child.into()).or_default();
        }
        self.offer(path, entry);
    }

    /// Uses an entry, if the path is needed and has none yet.
    pub(super) fn offer(&mut self, path: &Path, entry: &'a Entry) {
        if let Some(needed) = path.parent().and_then(|parent| self.children.get_mut(parent)?.get_mut(path)) {
            needed.get_or_insert(entry);
        }
    }

    /// `progress` is given the number of restored entries, and of all.
    pub(super) async fn run(&self, mark: &Mark, progress: impl FnMut(u64, u64)) -> Result<Report> {
        let (report, progress) = (RefCell::new(Report::default()), RefCell::new(progress));
        let total = self.children.values().flat_map(BTreeMap::values).flatten().count() as u64;
        let (report, progress) = (&report, &progress);
        let step = |task| async move {
            let (parent, path, entry) = match task {
                Task::All(children) => return Ok(Rest { children, then: None }),
                Task::Put(parent, path, entry) => (parent, path, entry),
            };
            let outcome = match path.file_name() {
                Some(name) => self
                    .put_back(parent, path, name.as_bytes(), entry)
                    .await
                    .or_else(skip)
                    .with_context(|| format!("{path:?}"))?,
                None => Outcome::Found(parent),
            };
            let inode = report.borrow_mut().note(path, &outcome);
            (*progress.borrow_mut())(report.borrow().restored_count, total);
            let Some((inode, below)) = inode.zip(self.children.get(path)) else { return Ok(Rest::NONE) };
            if path == self.top {
                self.store.set_mark(inode, path, Some(mark.encode().into())).await?;
            }
            // Journals go first, so that no program finds a database without them, even after an interruption.
            let tasks = below.iter().rev().map(|(path, entry)| Task::Put(inode, path, *entry));
            let (journals, others) =
                tasks.partition(|it| matches!(it, Task::Put(_, path, _) if database_of(path).is_some()));
            anyhow::Ok(Rest { children: journals, then: Some(Task::All(others)) })
        };
        walk(vec![Task::Put(self.store.top(), Path::new(""), None)], step).await?;
        if let Some(top) = self.store.find(self.top).await?.filter(|it| it.is_directory) {
            self.store.set_mark(top.inode, self.top, None).await?;
        }
        Ok(report.take())
    }

    async fn put_back(&self, parent: InodeId, path: &Path, name: &[u8], entry: Option<&Entry>) -> Result<Outcome> {
        let Some(entry) = entry else { return self.provide_directory(parent, path).await };
        if !self.is_moved && !self.may_receive(parent, entry).await? {
            return Ok(Outcome::Skipped("its directory was replaced by one with another owner or permissions"));
        }
        let restore = Restore { id: entry.id, parent: parent.0, name: name.to_vec().into(), requester: None };
        match self.store.restore(restore).await {
            Err(error) if entry.is_directory && errno_of(&error) == Some(libc::EEXIST) => self.merge(path, entry).await,
            Err(error) if errno_of(&error) == Some(libc::ENOENT) => {
                Ok(Outcome::Skipped("it is no longer in the trash"))
            }
            done => done.map(|()| Outcome::Restored(entry.inode)),
        }
    }

    async fn merge(&self, path: &Path, entry: &Entry) -> Result<Outcome> {
        if let Some(found) = self.store.find(path).await?.filter(|it| it.is_directory)
            && let Some(new) = self.store.inspect(found.inode).await?
            && self.is_alike(&new, entry.inode).await?
        {
            return Ok(Outcome::Found(found.inode));
        }
        Ok(Outcome::Skipped("the name is taken, with another type, owner or permissions"))
    }

    async fn may_receive(&self, directory: InodeId, entry: &Entry) -> Result<bool> {
        if directory == entry.parent {
            return Ok(true);
        }
        let Some(new) = self.store.inspect(directory).await? else { return Ok(false) };
        let is_private = new.uid == nix::unistd::geteuid().as_raw() && new.mode & 0o777 == 0o700;
        Ok(is_private || self.is_alike(&new, entry.parent).await?)
    }

    /// Compares owners and permissions, because a recreated directory must not expose the former one's contents.
    async fn is_alike(&self, new: &Inspection, former: InodeId) -> Result<bool> {
        let Some(old) = self.store.inspect(former).await? else { return Ok(false) };
        Ok((new.is_directory, new.uid, new.gid, &new.acl) == (old.is_directory, old.uid, old.gid, &old.acl)
            && new.mode & !old.mode & 0o077 == 0)
    }

    /// A missing one is made private, because its permissions are unknown.
    async fn provide_directory(&self, parent: InodeId, path: &Path) -> Result<Outcome> {
        Ok(match self.store.find(path).await? {
            Some(found) if found.is_directory => Outcome::Found(found.inode),
            Some(_) => Outcome::Skipped("it is not a directory"),
            // A substitute would take the name from the real one, and so block the restores of all other users.
            None if S::IS_PERSONAL && !self.is_moved => {
                Outcome::Skipped("the directory is another user's; its owner or an administrator must restore it first")
            }
            None => Outcome::Created(self.store.create_private(parent, path).await?),
        })
    }
}

fn errno_of(error: &anyhow::Error) -> Option<i32> {
    let of_client = error.downcast_ref().map(holdfast_client::Error::errno);
    of_client.or_else(|| error.downcast_ref::<std::io::Error>()?.raw_os_error())
}

/// Goes on after a refusal that concerns only one path.
fn skip(error: anyhow::Error) -> Result<Outcome> {
    Ok(Outcome::Skipped(match errno_of(&error) {
        Some(libc::EEXIST) => "the name is taken",
        Some(libc::EMLINK) => "it has too many links",
        Some(libc::EPERM) => "it or its directory is immutable or append-only",
        // A session that is denied one path is denied all.
        Some(libc::EACCES) if error.is::<std::io::Error>() => "you have no permission to write to its directory",
        _ => return Err(error),
    }))
}

impl Report {
    /// Returns the inode that is now at the path, unless it was skipped.
    fn note(&mut self, path: &Path, outcome: &Outcome) -> Option<InodeId> {
        match *outcome {
            Outcome::Restored(inode) => {
                self.restored_count += 1;
                Some(inode)
            }
            Outcome::Created(inode) => {
                if Role::of(path.as_os_str().as_bytes(), true) == Role::Plain {
                    self.created.push(path.into());
                }
                Some(inode)
            }
            Outcome::Found(inode) => Some(inode),
            Outcome::Skipped(reason) => {
                self.skipped.insert(path.into(), reason);
                None
            }
        }
    }
}
