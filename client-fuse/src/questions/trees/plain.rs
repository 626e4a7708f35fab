//! A tree by ordinary system calls, which block.
//!
//! Each call reaches its directory anew from the open top, and follows no symbolic link. A directory that was moved away is not found.

use std::cell::RefCell;
use std::fs::{self, File, Metadata};
use std::future::ready;
use std::io::{self, ErrorKind};
use std::os::fd::AsRawFd as _;
use std::os::unix::ffi::OsStringExt as _;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};
use bytes::Bytes;
use holdfast_common::random_bytes;
use holdfast_proto::search::Facts;
use holdfast_proto::volume::query::Subject;
use holdfast_proto::volume::question::Request;
use holdfast_proto::volume::{Query, RemovedName, Report, TreeEntry, Usage};
use holdfast_volume::as_path;
use holdfast_volume::trees::{Entry, Listing, Pending, Tree, facts_in, facts_query};

use super::Purpose;
use crate::questions::{Channel, mount_id, open_directory};

const STAT_BLOCK_BYTES: u64 = 512;

pub(super) struct Plain {
    path: PathBuf,
    purpose: Purpose,
    file: File,
    top: Entry,
    mount: Option<u64>,
    /// Those below the top, each with the number of its parent. They are numbered from 1, and the top is 0.
    directories: RefCell<Vec<(u64, Entry)>>,
}

fn pin(path: &Path) -> io::Result<File> {
    File::options().read(true).custom_flags(libc::O_PATH | libc::O_NOFOLLOW).open(path)
}

/// A short path that leads to an open directory, wherever that is.
fn within(directory: &File) -> PathBuf {
    format!("/proc/self/fd/{}/", directory.as_raw_fd()).into()
}

fn entry_of(name: Bytes, cookie: u64, found: &Metadata) -> Entry {
    let (is_directory, has_other_names) = (found.is_dir(), !found.is_dir() && found.nlink() > 1);
    let usage = Some(Usage::of(is_directory, found.blocks().saturating_mul(STAT_BLOCK_BYTES), found.len()));
    let listed = TreeEntry { name, inode: 0, cookie, is_directory, has_other_names, usage, facts: None };
    Entry { listed, identity: (found.dev(), found.ino()) }
}

/// Without those that only a table knows. `path` leads to the inode.
fn facts_of(path: &Path, found: &Metadata) -> Facts {
    let time_ns = |seconds: i64, rest_ns: i64| seconds.saturating_mul(1_000_000_000).saturating_add(rest_ns);
    let (atime_ns, mtime_ns) = (time_ns(found.atime(), found.atime_nsec()), time_ns(found.mtime(), found.mtime_nsec()));
    let has_no_entries = || fs::read_dir(path).is_ok_and(|mut it| it.next().is_none());
    Facts {
        mode: found.mode(),
        uid: found.uid(),
        gid: found.gid(),
        links_count: found.nlink().try_into().unwrap_or(u32::MAX),
        size_bytes: found.len(),
        atime_ns,
        mtime_ns,
        ctime_ns: time_ns(found.ctime(), found.ctime_nsec()),
        is_empty: if found.is_dir() { has_no_entries() } else { found.is_file() && found.len() == 0 },
        used_ns: (!found.is_file()).then(|| atime_ns.max(mtime_ns)),
        ..Facts::default()
    }
}

/// Opens a path if it still leads to this entry.
fn pin_same(path: &Path, entry: &Entry) -> io::Result<File> {
    let file = pin(path)?;
    let found = file.metadata()?;
    if (found.dev(), found.ino()) == entry.identity { Ok(file) } else { Err(nix::Error::ENOENT.into()) }
}

fn remove(path: &Path, is_directory: bool) -> io::Result<()> {
    if is_directory { fs::remove_dir(path) } else { fs::remove_file(path) }
}

fn is_gone(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::NotFound | ErrorKind::StaleNetworkFileHandle)
}

impl Plain {
    pub(super) fn open(path: &Path, purpose: Purpose) -> Result<Self> {
        let file = pin(path)?;
        let (top, mount) = (entry_of(Bytes::new(), 0, &file.metadata()?), mount_id(&file)?);
        if purpose == Purpose::Remove {
            let bare = path.components().as_path();
            ensure!(!(top.listed.is_directory && bare.is_symlink()), "it is a symbolic link; omit the final '/'");
            let parent = pin(&bare.with_file_name("."))?;
            ensure!(bare.parent().is_some() && mount_id(&parent)? == mount, "it is a mount point");
        }
        Ok(Self { path: path.into(), purpose, file, top, mount, directories: RefCell::default() })
    }

    /// Opens the top, a directory, for questions to its mount.
    pub(super) fn channel(&self) -> io::Result<Channel> {
        let (top, (device, shown)) = (within(&self.file), self.top.identity);
        let (directory, inode) = (open_directory(&top)?.into(), crate::inode_of(&top, shown)?);
        Ok(Channel { top, inode, device, directory, ticket: random_bytes()? })
    }

    /// Asks the mount about the name of a file in its directory, for what no system call tells.
    fn ask_about_top(&self, subject: Subject) -> io::Result<Report> {
        let name = self.path.file_name().filter(|_| !self.top.listed.is_directory);
        let name = name.ok_or_else(|| io::Error::other("--store needs batches; give the volume's address instead"))?;
        let channel = Self::open(&self.path.with_file_name("."), self.purpose).map_err(io::Error::other)?.channel()?;
        let query = facts_query(channel.inode.0, Bytes::copy_from_slice(name.as_encoded_bytes()));
        channel.ask(Request::Query(Query { subject: Some(subject), ..query }))
    }

    fn store_bytes(&self) -> io::Result<u64> {
        let mut entries = self.ask_about_top(Subject::TreeNames(true))?.listings.into_iter().flat_map(|it| it.entries);
        Ok(entries.next().and_then(|it| it.usage).map_or(0, |it| it.store_bytes))
    }

    /// A directory and those above it, without the top.
    fn upward(&self, directory: u64) -> Vec<Entry> {
        let all = self.directories.borrow();
        let find = |number: u64| all.get(usize::try_from(number.checked_sub(1)?).ok()?);
        std::iter::successors(find(directory), |it| find(it.0)).map(|it| it.1.clone()).collect()
    }

    fn reach(&self, upward: &[Entry]) -> io::Result<File> {
        let step = |above: File, it: &Entry| pin_same(&within(&above).join(as_path(&it.listed.name)), it);
        upward.iter().rev().try_fold(self.file.try_clone()?, step)
    }

    fn read(&self, directory: u64, needs_facts: bool, entries: &mut Vec<Entry>) -> io::Result<()> {
        let (upward, mut outcome) = (self.upward(directory), Ok(()));
        let file = self.reach(&upward)?;
        if self.purpose == Purpose::Remove && mount_id(&file)? != self.mount {
            return Err(io::Error::other("it is a mount point"));
        }
        for (cookie, listed) in (0..).zip(fs::read_dir(within(&file))?) {
            let listed = listed?;
            let entry = |found: Metadata| {
                let mut entry = entry_of(listed.file_name().into_vec().into(), cookie, &found);
                entry.listed.facts = needs_facts.then(|| facts_of(&listed.path(), &found).into());
                entry
            };
            match listed.metadata().map(entry) {
                Ok(entry) if self.is_skipped(&entry, &upward) => {}
                Ok(entry) => entries.push(self.numbered(directory, entry)),
                Err(error) if is_gone(&error) => {}
                Err(error) => outcome = Err(error),
            }
        }
        outcome
    }

    /// du(1) skips a bind mount of a directory within itself.
    fn is_skipped(&self, entry: &Entry, upward: &[Entry]) -> bool {
        match self.purpose {
            Purpose::Remove => false,
            Purpose::CountOneFileSystem if entry.identity.0 != self.top.identity.0 => true,
            _ => upward.iter().chain([&self.top]).any(|above| above.identity == entry.identity),
        }
    }

    fn numbered(&self, parent: u64, mut entry: Entry) -> Entry {
        if entry.listed.is_directory {
            let mut all = self.directories.borrow_mut();
            all.push((parent, entry.clone()));
            entry.listed.inode = all.len() as u64;
        }
        entry
    }

    fn remove_name(&self, name: &RemovedName) -> io::Result<()> {
        let parent = self.reach(&self.upward(name.parent))?;
        remove(&within(&parent).join(as_path(&name.name)), name.is_directory)
    }
}

impl Tree for Plain {
    fn top(&self) -> Entry {
        self.top.clone()
    }

    fn top_store_bytes(&self) -> Pending<'_, u64> {
        Box::pin(ready(self.store_bytes()))
    }

    fn top_facts(&self) -> Pending<'_, Facts> {
        let exact = self.ask_about_top(Subject::TreeSearch(true)).and_then(facts_in);
        Box::pin(ready(exact.or_else(|_| Ok(facts_of(&within(&self.file), &self.file.metadata()?)))))
    }

    fn list(&self, query: Query) -> Pending<'_, Vec<Listing>> {
        let needs_facts = query.grouping.is_some() || query.search.as_ref().is_some_and(|it| it.needs_facts);
        let first = query.positions.first().map(|position| {
            let mut entries = Vec::new();
            let error = self.read(position.directory, needs_facts, &mut entries).err().filter(|it| !is_gone(it));
            Listing { entries, error, ..Listing::default() }
        });
        Box::pin(after_yield(Vec::from_iter(first)))
    }

    fn remove(&self, names: Vec<RemovedName>) -> Pending<'_, Vec<i32>> {
        let errors = names.iter().map(|name| self.remove_name(name).err());
        let errnos = errors.map(|error| error.map_or(0, |it| it.raw_os_error().unwrap_or(libc::EIO)));
        Box::pin(after_yield(Vec::from_iter(errnos)))
    }

    fn remove_top(&self) -> Pending<'_, ()> {
        Box::pin(ready(pin_same(&self.path, &self.top).and_then(|_| remove(&self.path, self.top.listed.is_directory))))
    }
}

/// Lets the command notice a signal.
async fn after_yield<T>(value: T) -> io::Result<T> {
    tokio::task::yield_now().await;
    Ok(value)
}
